"""The TLS port. ClientAuth is need on node 1 (RSA), want on 2, and none on 3 (EC)."""

import itertools
import os
import socket
import ssl
import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from harness import wire
from harness.credentials import Authority, key_of
from harness.ports import HOST
from recipes.proxy import ClientNetwork
from security.checks import (
    Fixture,
    assert_equal,
    assert_ids,
    assert_readable,
    create,
    login,
    refused,
    run_checks,
    wait_for_reconnect,
)
from security.client import CREATOR, OPEN, READ, Code, Entry, Login, Tls
from security.digest_md5 import Response, SaslSession
from security.subjects import SUBJECTS

PLAIN = sys.argv[1].split(",")[0]
NEED, WANT, NONE = os.environ["TLS_ENDPOINTS"].split(",")
VERSIONS = {"1.2": ssl.TLSVersion.TLSv1_2, "1.3": ssl.TLSVersion.TLSv1_3}
ALICE_ONLY = Entry("x509", "CN=alice,O=Example")
ALICE_ID = f"x509:{ALICE_ONLY.id}"

authority = Authority(Path(os.environ["AUTHORITY_DIR"]))
# It has the same name as the real one, so that Java offers its certificates.
foreign_authority = Authority(Path("foreign-authority").absolute())
foreign_authority.create()


def identity(certificate: Path | None) -> Tls:
    return Tls(authority.certificate, certificate)


ALICE_SUBJECT = "/O=Example/CN=alice"
ANONYMOUS = identity(None)
ALICE = identity(authority.issue("alice", ALICE_SUBJECT))
ALICE_RSA = identity(authority.issue("alice-rsa", ALICE_SUBJECT, key_type="rsa"))
BOB = identity(authority.issue("bob", "/O=Example/CN=bob", "unrestricted"))
FOREIGN = identity(foreign_authority.issue("foreign", ALICE_SUBJECT))
EXPIRED = identity(authority.issue("expired", ALICE_SUBJECT, is_expired=True))
SERVER_ONLY = identity(authority.issue("server-only", ALICE_SUBJECT, "server"))
INVALID = (FOREIGN, EXPIRED, SERVER_ONLY)
UNUSUAL_SUBJECTS = {
    subject.x509_id: authority.issue(f"subject-{number}", subject.request)
    for number, subject in enumerate(SUBJECTS)
}


def context(tls: Tls, version: str) -> ssl.SSLContext:
    result = ssl.create_default_context(cafile=tls.ca)
    result.minimum_version = VERSIONS[version]
    result.maximum_version = VERSIONS[version]
    if tls.certificate:
        result.load_cert_chain(tls.certificate, key_of(tls.certificate))
    return result


def assert_no_session(endpoint: str, tls: ssl.SSLContext) -> None:
    # Whether the alert arrives before the connection is reset depends on timing.
    try:
        wire.Session(endpoint, tls).close()
    except (ssl.SSLError, ConnectionError):
        return
    raise AssertionError(f"{endpoint} has opened a session with {tls.maximum_version}")


def both_versions_are_served() -> None:
    for endpoint, version in itertools.product((NEED, WANT, NONE), VERSIONS):
        session = wire.Session(endpoint, context(ALICE, version))
        assert isinstance(session.socket, ssl.SSLSocket)
        assert_equal(session.socket.version(), f"TLSv{version}")
        session.close()


def invalid_certificate_ends_the_handshake() -> None:
    for endpoint, tls, version in itertools.product((NEED, WANT), INVALID, VERSIONS):
        assert_no_session(endpoint, context(tls, version))


def missing_certificate_ends_the_handshake() -> None:
    for version in VERSIONS:
        assert_no_session(NEED, context(ANONYMOUS, version))


def wrong_password_is_answered_before_the_close() -> None:
    for version in VERSIONS:
        session = SaslSession(NEED, context(ALICE, version))
        response = Response(Login("bob", "wrong"), session.request_nonce())
        session.assert_refused(response.token())


def four_letter_word_works_inside_tls() -> None:
    connection = socket.create_connection(
        wire.address(NEED), wire.SOCKET_TIMEOUT_SECONDS
    )
    with context(ALICE, "1.3").wrap_socket(connection, server_hostname=HOST) as stream:
        stream.sendall(b"ruok")
        assert_equal(stream.makefile("rb").read(), b"imok")


def plain_text_gets_at_most_an_alert() -> None:
    with socket.create_connection(
        wire.address(NONE), wire.SOCKET_TIMEOUT_SECONDS
    ) as connection:
        connection.sendall(b"ruok\n")
        with suppress(ConnectionResetError):
            reply = connection.makefile("rb").read()
            assert reply == b"" or reply.startswith(b"\x15\x03"), reply


def default_settings_work_with_host_names(fixture: Fixture) -> None:
    for endpoint in (NEED, WANT):
        by_name = endpoint.replace(HOST, "localhost")
        assert_ids(fixture.connect(by_name, tls=ALICE), ALICE_ID)


def all_versions_and_key_types_work(fixture: Fixture) -> None:
    cases = itertools.product((NEED, WANT), (ALICE, ALICE_RSA), VERSIONS)
    for endpoint, tls, version in cases:
        client = fixture.connect(endpoint, tls=replace(tls, version=version))
        assert_ids(client, ALICE_ID)


def want_admits_a_client_without_a_certificate(fixture: Fixture) -> None:
    for version in VERSIONS:
        client = fixture.connect(WANT, tls=replace(ANONYMOUS, version=version))
        assert_ids(client)
        with refused(Code.INVALID_ACL):
            create(client, CREATOR)


def none_ignores_certificates(fixture: Fixture) -> None:
    for tls in (ANONYMOUS, ALICE, FOREIGN):
        assert_ids(fixture.connect(NONE, tls=tls))


def missing_certificate_is_refused(fixture: Fixture) -> None:
    with refused(Code.CONNECTION_LOSS):
        fixture.connect(NEED, tls=ANONYMOUS)


def invalid_certificates_are_refused(fixture: Fixture) -> None:
    for tls in INVALID:
        with refused(Code.CONNECTION_LOSS):
            fixture.connect(NEED, tls=tls)


def plain_text_is_refused(fixture: Fixture) -> None:
    with refused(Code.CONNECTION_LOSS):
        fixture.connect(NONE)


def client_verifies_the_server(fixture: Fixture) -> None:
    with refused(Code.CONNECTION_LOSS):
        fixture.connect(NONE, tls=Tls(foreign_authority.certificate))


def x509_entry_admits_only_its_subject(fixture: Fixture) -> None:
    path = create(fixture.connect(NEED, tls=ALICE), ALICE_ONLY)
    assert_readable(fixture.connect(WANT, tls=ALICE_RSA), path)
    strangers = (
        fixture.connect(NEED, tls=BOB),
        fixture.connect(WANT, tls=ANONYMOUS),
        fixture.connect(NONE, tls=ALICE),
        fixture.connect(PLAIN, login("super")),
    )
    for stranger in strangers:
        with refused(Code.NO_AUTH):
            stranger.get(path)
        with refused(Code.NO_AUTH):
            stranger.create(f"{path}/child", [OPEN])


def x509_entry_is_compared_as_text(fixture: Fixture) -> None:
    plain = fixture.connect(PLAIN)
    alice = fixture.connect(NEED, tls=ALICE)
    assert_readable(alice, create(plain, Entry("x509", ALICE_ONLY.id, READ)))
    for spelling in ("CN=alice, O=Example", "cn=alice,o=Example", "CN=alice"):
        path = create(plain, Entry("x509", spelling))
        with refused(Code.NO_AUTH):
            alice.get(path)
    with refused(Code.INVALID_ACL):
        create(plain, Entry("x509", "alice"))


def auth_entry_names_the_subject(fixture: Fixture) -> None:
    for x509_id, certificate in UNUSUAL_SUBJECTS.items():
        client = fixture.connect(WANT, tls=identity(certificate))
        assert_ids(client, f"x509:{x509_id}")
        entry = Entry("x509", x509_id)
        assert_equal(client.get_acl(create(client, CREATOR)), [entry])
        assert_readable(client, create(client, entry))


def sasl_works_inside_tls(fixture: Fixture) -> None:
    assert_ids(fixture.connect(NONE, login("bob"), ANONYMOUS), "sasl:bob")
    client = fixture.connect(NEED, login("bob"), ALICE)
    assert_ids(client, "sasl:bob", ALICE_ID)
    acl = client.get_acl(create(client, CREATOR))
    assert_equal(sorted(acl), [Entry("sasl", "bob"), ALICE_ONLY])


def certificate_does_not_excuse_a_wrong_password(fixture: Fixture) -> None:
    # Over TLS, the Java client may notice the closed connection before the reply.
    with refused(Code.AUTH_FAILED, Code.CONNECTION_LOSS):
        fixture.connect(NEED, Login("bob", "wrong"), ALICE)


def ids_return_after_a_reconnect(fixture: Fixture) -> None:
    for version in VERSIONS:
        network = ClientNetwork([NEED])
        tls = replace(ALICE, version=version)
        client = fixture.connect(network.endpoints, login("bob"), tls)
        session = client.session()
        path = create(client, ALICE_ONLY, is_ephemeral=True)
        network.cut()
        wait_for_reconnect(client)
        assert_equal(client.session(), session)
        assert_ids(client, "sasl:bob", ALICE_ID)
        assert_readable(client, path)


def session_moves_to_the_plain_port_without_its_subject(fixture: Fixture) -> None:
    network = ClientNetwork([WANT])
    alice = fixture.connect(network.endpoints, tls=ALICE)
    session = alice.session()
    path = create(alice, ALICE_ONLY, is_ephemeral=True)
    # Otherwise the first client would take its session back.
    network.isolate()
    fixture.callback(network.heal)
    successor = fixture.connect(PLAIN, session=session)
    assert_equal(successor.session(), session)
    with refused(Code.NO_AUTH):
        successor.get(path)


WIRE_CHECKS = [
    both_versions_are_served,
    invalid_certificate_ends_the_handshake,
    missing_certificate_ends_the_handshake,
    wrong_password_is_answered_before_the_close,
    four_letter_word_works_inside_tls,
    plain_text_gets_at_most_an_alert,
]
CLIENT_CHECKS = [
    default_settings_work_with_host_names,
    all_versions_and_key_types_work,
    want_admits_a_client_without_a_certificate,
    none_ignores_certificates,
    missing_certificate_is_refused,
    invalid_certificates_are_refused,
    plain_text_is_refused,
    client_verifies_the_server,
    x509_entry_admits_only_its_subject,
    x509_entry_is_compared_as_text,
    auth_entry_names_the_subject,
    sasl_works_inside_tls,
    certificate_does_not_excuse_a_wrong_password,
    ids_return_after_a_reconnect,
    session_moves_to_the_plain_port_without_its_subject,
]

if __name__ == "__main__":
    sys.exit(run_checks(WIRE_CHECKS, CLIENT_CHECKS))
