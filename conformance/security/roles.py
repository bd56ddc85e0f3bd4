"""The certificates of `dev --tls`, and roles on the TLS port: `roles PROGRAM`."""

import sys

from security.checks import (
    Fixture,
    assert_equal,
    assert_readable,
    create,
    refused,
    run_checks,
    wait_for_reconnect,
)
from security.client import CREATOR, OPEN, Client, Code, Tls
from security.dev_ensemble import DIRECTORY, DevEnsemble

dev = DevEnsemble()


def turn_access_on() -> None:
    for command in (
        "set billing/open 1",
        "set shared/open 1",
        "role add billing read,write,watch:/billing read:/shared",
        "user add billing --role billing --no-token",
        "certs client billing",
        "certs client stranger",
        "access on",
    ):
        dev.run_as_admin(command)


def connect(fixture: Fixture, user: str, version: str | None = None) -> Client:
    directory = DIRECTORY / "certs" / user
    tls = Tls(directory / "ca.crt", directory / "client.crt", version)
    return fixture.connect(dev.ready["zookeeper_tls"], tls=tls)


def certificate_of_admin_works(fixture: Fixture) -> None:
    for version in (None, "1.2", "1.3"):
        admin = connect(fixture, "admin", version)
        assert_readable(admin, create(admin, CREATOR))


def role_limits_its_user(fixture: Fixture) -> None:
    outside = create(connect(fixture, "admin"), OPEN)
    billing = connect(fixture, "billing")
    assert_readable(billing, create(billing, OPEN, parent="/billing"))
    assert_equal(billing.get("/shared/open"), "1")
    with refused(Code.NO_AUTH):
        create(billing, OPEN, parent="/shared")
    with refused(Code.NO_AUTH):
        billing.get(outside)


def role_does_not_bypass_an_acl(fixture: Fixture) -> None:
    billing = connect(fixture, "billing")
    admin = connect(fixture, "admin")
    for owner, other in ((admin, billing), (billing, admin)):
        path = create(owner, CREATOR, parent="/billing")
        assert_readable(owner, path)
        with refused(Code.NO_AUTH):
            other.get(path)


def certificate_without_a_user_is_refused(fixture: Fixture) -> None:
    with refused(Code.CONNECTION_LOSS):
        connect(fixture, "stranger")


def revocation_reaches_an_open_connection(fixture: Fixture) -> None:
    dev.run_as_admin("role grant billing read:/granted")
    dev.run_as_admin("set granted 1")
    billing = connect(fixture, "billing")
    session = billing.session()
    assert_equal(billing.get("/granted"), "1")
    dev.run_as_admin("role revoke billing read:/granted")
    wait_for_reconnect(billing)
    assert_equal(billing.session(), session)
    with refused(Code.NO_AUTH):
        billing.get("/granted")


CLIENT_CHECKS = [
    certificate_of_admin_works,
    role_limits_its_user,
    role_does_not_bypass_an_acl,
    certificate_without_a_user_is_refused,
    revocation_reaches_an_open_connection,
]

if __name__ == "__main__":
    turn_access_on()
    status = run_checks([], CLIENT_CHECKS)
    dev.process.communicate()
    sys.exit(status)
