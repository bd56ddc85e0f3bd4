"""SASL DIGEST-MD5. Nodes 1 and 2 have users, node 3 has none, and none has TLS."""

import sys
from dataclasses import replace

from recipes.proxy import ClientNetwork
from security.checks import (
    Fixture,
    assert_equal,
    assert_ids,
    assert_readable,
    create,
    is_reference,
    login,
    refused,
    run_checks,
    wait_for_reconnect,
)
from security.client import CREATOR, OPEN, READ, Code, Entry, Login
from security.digest_md5 import NULL_TOKEN, Reply, Response, SaslSession

FIRST, SECOND, WITHOUT_USERS = sys.argv[1].split(",")
ALICE = login("alice")
ALICE_ONLY = Entry("sasl", "alice")
# The id of the credentials carol:password.
CAROL_DIGEST = "carol:Lz5oHhoMLnWMzPvtZLqhfaiM6UY="


def exchange_takes_two_requests() -> None:
    session = SaslSession(FIRST)
    response = Response(ALICE, session.request_nonce())
    assert_equal(session.sasl_users(), [])
    assert_equal(session.send_token(response.token()), response.success())
    assert_equal(session.sasl_users(), ["alice"])
    session.close()


def authzid_is_accepted() -> None:
    session = SaslSession(FIRST)
    response = Response(ALICE, session.request_nonce(), authzid="alice")
    assert_equal(session.send_token(response.token()), response.success())
    assert_equal(session.sasl_users(), ["alice"])
    session.close()


def wrong_credentials_close_the_connection() -> None:
    for wrong in (Login("alice", "wrong"), Login("alice", ""), Login("nobody", "")):
        session = SaslSession(FIRST)
        session.assert_refused(Response(wrong, session.request_nonce()).token())


def unknown_user_cannot_borrow_a_password() -> None:
    for user in ("alice", "nobody"):
        session = SaslSession(FIRST)
        response = Response(replace(ALICE, user=user), session.request_nonce())
        # ZooKeeper 3.8.0 compares with the password of the last known user.
        if user == "alice" or is_reference():
            assert_equal(session.send_token(response.token()), response.success())
            session.close()
        else:
            session.assert_refused(response.token())


def wrong_uri_closes_the_connection() -> None:
    session = SaslSession(FIRST)
    response = Response(ALICE, session.request_nonce(), uri="other/zk-sasl-md5")
    session.assert_refused(response.token())


def response_counts_only_on_its_connection() -> None:
    first, second = SaslSession(FIRST), SaslSession(FIRST)
    response = Response(ALICE, first.request_nonce())
    second.request_nonce()
    second.assert_refused(response.token())
    first.close()


def malformed_response_closes_the_connection() -> None:
    for token in (b"", b'username="alice', b'username="alice"'):
        session = SaslSession(FIRST)
        session.request_nonce()
        session.assert_refused(token)


def node_without_users_sends_a_null_token() -> None:
    session = SaslSession(WITHOUT_USERS)
    assert_equal(session.send_token(b""), Reply(0, 0, NULL_TOKEN))
    assert_equal(session.sasl_users(), [])
    session.close()


def user_becomes_an_id(fixture: Fixture) -> None:
    for user in ("alice", "punctuation", "app/host@EXAMPLE.ORG"):
        assert_ids(fixture.connect(FIRST, login(user)), f"sasl:{user}")


def non_ascii_credentials(fixture: Fixture) -> None:
    for user in ("cyrillic", "иван"):
        assert_ids(fixture.connect(FIRST, login(user)), f"sasl:{user}")


def latin_1_credentials(fixture: Fixture) -> None:
    for user in ("latin", "jürgen"):
        assert_ids(fixture.connect(FIRST, login(user)), f"sasl:{user}")


def wrong_password_is_refused(fixture: Fixture) -> None:
    with refused(Code.AUTH_FAILED):
        fixture.connect(FIRST, replace(ALICE, password=login("bob").password))


def unknown_user_is_refused(fixture: Fixture) -> None:
    with refused(Code.AUTH_FAILED):
        fixture.connect(FIRST, Login("nobody", "password"))


def client_gives_up_on_a_node_without_users(fixture: Fixture) -> None:
    with refused(Code.AUTH_FAILED):
        fixture.connect(WITHOUT_USERS, ALICE)


def sasl_entry_admits_only_its_user(fixture: Fixture) -> None:
    path = create(fixture.connect(FIRST, ALICE), ALICE_ONLY)
    assert_readable(fixture.connect(SECOND, ALICE), path)
    namesake = fixture.connect(FIRST)
    namesake.add_digest(f"alice:{ALICE.password}")
    bob = fixture.connect(SECOND, login("bob"))
    for stranger in (bob, namesake, fixture.connect(WITHOUT_USERS)):
        with refused(Code.NO_AUTH):
            stranger.get(path)
        with refused(Code.NO_AUTH):
            stranger.create(f"{path}/child", [OPEN])


def entry_grants_only_its_permissions(fixture: Fixture) -> None:
    alice = fixture.connect(FIRST, ALICE)
    acl = [ALICE_ONLY, Entry("sasl", "bob", READ)]
    path = create(alice, *acl)
    assert_equal(alice.get_acl(path), acl)
    bob = fixture.connect(SECOND, login("bob"))
    assert_readable(bob, path)
    with refused(Code.NO_AUTH):
        bob.create(f"{path}/child", [OPEN])
    alice.create(f"{path}/child", [OPEN])


def auth_entry_names_the_user(fixture: Fixture) -> None:
    alice = fixture.connect(FIRST, ALICE)
    assert_equal(alice.get_acl(create(alice, CREATOR)), [ALICE_ONLY])
    alice.add_digest("carol:password")
    assert_ids(alice, "sasl:alice", "digest:carol")
    acl = alice.get_acl(create(alice, CREATOR))
    assert_equal(sorted(acl), [Entry("digest", CAROL_DIGEST), ALICE_ONLY])


def anonymous_client_can_name_a_user(fixture: Fixture) -> None:
    anonymous = fixture.connect(FIRST)
    assert_ids(anonymous)
    assert_readable(fixture.connect(FIRST, ALICE), create(anonymous, ALICE_ONLY))
    with refused(Code.INVALID_ACL):
        create(anonymous, CREATOR)


def x509_entry_needs_tls(fixture: Fixture) -> None:
    with refused(Code.INVALID_ACL):
        create(fixture.connect(FIRST), Entry("x509", "CN=alice"))


def user_super_matches_only_sasl_entries(fixture: Fixture) -> None:
    alice = fixture.connect(FIRST, ALICE)
    superuser = fixture.connect(SECOND, login("super"))
    assert_ids(superuser, "sasl:super")
    path = create(alice, Entry("sasl", "alice", READ))
    assert_readable(superuser, path)
    with refused(Code.NO_AUTH):
        superuser.create(f"{path}/child", [OPEN])
    path = create(alice, Entry("digest", CAROL_DIGEST))
    with refused(Code.NO_AUTH):
        superuser.get(path)


def client_logs_in_again_after_a_reconnect(fixture: Fixture) -> None:
    network = ClientNetwork([FIRST])
    alice = fixture.connect(network.endpoints, ALICE)
    session = alice.session()
    path = create(alice, ALICE_ONLY, is_ephemeral=True)
    network.cut()
    wait_for_reconnect(alice)
    assert_equal(alice.session(), session)
    assert_readable(alice, path)


def session_does_not_carry_the_user(fixture: Fixture) -> None:
    network = ClientNetwork([FIRST])
    alice = fixture.connect(network.endpoints, ALICE)
    session = alice.session()
    path = create(alice, ALICE_ONLY, is_ephemeral=True)
    # Otherwise the first client would take its session back.
    network.isolate()
    fixture.callback(network.heal)
    successor = fixture.connect(SECOND, session=session)
    assert_equal(successor.session(), session)
    assert_ids(successor)
    with refused(Code.NO_AUTH):
        successor.get(path)


WIRE_CHECKS = [
    exchange_takes_two_requests,
    authzid_is_accepted,
    wrong_credentials_close_the_connection,
    unknown_user_cannot_borrow_a_password,
    wrong_uri_closes_the_connection,
    response_counts_only_on_its_connection,
    malformed_response_closes_the_connection,
    node_without_users_sends_a_null_token,
]
CLIENT_CHECKS = [
    user_becomes_an_id,
    non_ascii_credentials,
    wrong_password_is_refused,
    unknown_user_is_refused,
    sasl_entry_admits_only_its_user,
    entry_grants_only_its_permissions,
    auth_entry_names_the_user,
    anonymous_client_can_name_a_user,
    x509_entry_needs_tls,
    user_super_matches_only_sasl_entries,
    client_logs_in_again_after_a_reconnect,
    session_does_not_carry_the_user,
]
JAVA_CHECKS = [
    # Kazoo hashes them as UTF-8, against the RFC, so ZooKeeper refuses it.
    latin_1_credentials,
    # Kazoo repeats its first token forever.
    client_gives_up_on_a_node_without_users,
]

if __name__ == "__main__":
    sys.exit(run_checks(WIRE_CHECKS, CLIENT_CHECKS, JAVA_CHECKS))
