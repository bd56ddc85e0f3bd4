"""Authentication and ACLs."""

from fixture import Fixture, expect, pitfall
from wire import (
    ALL,
    DELETE,
    READ,
    SUPER_CREDENTIALS,
    AclEntry,
    Error,
    Flags,
    Op,
    Request,
    digest_id,
)

ANN, BOB = b"ann:secret", b"bob:secret"


def only(credentials: bytes) -> AclEntry:
    return AclEntry(ALL, "digest", digest_id(credentials))


def anyone(permissions: int) -> AclEntry:
    return AclEntry(permissions, "world", "anyone")


@pitfall(38)
def world_entry_keeps_its_permissions_and_position(fixture: Fixture) -> None:
    owner, other = fixture.client(0), fixture.client(1)
    owner.ok(Op.AUTH, data=ANN)
    acl = (only(BOB), anyone(READ), only(ANN))
    path = owner.create(fixture.path("node"), acl=acl)
    expect(owner.ok(Op.GET_ACL, path).acl, acl)
    masked = (
        AclEntry(ALL, "digest", "bob:x"),
        anyone(READ),
        AclEntry(ALL, "digest", "ann:x"),
    )
    expect(other.fresh(Op.GET_ACL, path).acl, masked)
    expect(other.error(Op.SET_DATA, path), Error.NO_AUTH)


@pitfall(39)
def invalid_acl_is_refused(fixture: Fixture) -> None:
    client = fixture.client()
    ids = [
        ("unknown", "a"),
        ("digest", "ann"),
        ("digest", "a:b:c"),
        ("auth", ""),
        ("ip", "host"),
    ]
    for acl in [None, (), *((anyone(ALL), AclEntry(ALL, *it)) for it in ids)]:
        expect(
            client.error(Op.CREATE, fixture.path("node"), acl=acl), Error.INVALID_ACL
        )
        expect(client.error(Op.SET_ACL, fixture.base, acl=acl), Error.INVALID_ACL)
    # ZooKeeper accepts IPv6 only in later releases.
    error = client.error(
        Op.SET_ACL, fixture.base, acl=(AclEntry(ALL, "ip", "::1/128"),)
    )
    expect(error, Error.INVALID_ACL if fixture.is_reference else Error.OK)


@pitfall(40)
def all_servers_expand_auth_entries_alike(fixture: Fixture) -> None:
    writer = fixture.client(1)
    acl = (AclEntry(ALL, "auth", ""),)
    create = Request(Op.CREATE, fixture.path(""), acl=acl, flags=Flags.SEQUENTIAL)
    users = [b"user%d:secret" % it for it in range(8)]
    writer.connection.send(
        *(it for user in users for it in (Request(Op.AUTH, data=user), create))
    )
    # ZooKeeper's replies to auth overtake the others, so they are not decoded.
    for _ in range(2 * len(users)):
        writer.connection.read_packet()
    for reader in fixture.clients():
        reader.ok(Op.AUTH, data=SUPER_CREDENTIALS)
        for index in range(len(users)):
            stored = reader.fresh(Op.GET_ACL, fixture.path(f"{index:010}")).acl
            expect(sorted(stored), [only(it) for it in users[: index + 1]])


@pitfall(41)
def delete_needs_permission_on_the_parent_only(fixture: Fixture) -> None:
    client = fixture.client()
    client.ok(Op.DELETE, client.create(fixture.path("closed"), acl=(anyone(0),)))
    parent = client.create(fixture.path("parent"), acl=(anyone(ALL - DELETE),))
    expect(client.error(Op.DELETE, client.create(parent + "/open")), Error.NO_AUTH)


@pitfall(42)
def digest_acl_needs_no_authentication_as_its_user(fixture: Fixture) -> None:
    client = fixture.client()
    path = client.create(fixture.path("node"))
    client.ok(Op.SET_ACL, path, acl=(only(ANN),))
    for credentials, error in ((b"ann:wrong", Error.NO_AUTH), (ANN, Error.OK)):
        client.ok(Op.AUTH, data=credentials)
        expect(client.error(Op.GET_DATA, path), error)
    # An id counts only for later requests. ZooKeeper would reorder these replies.
    if not fixture.is_reference:
        requests = [Request(op, path) for op in (Op.SET_DATA, Op.GET_DATA)]
        replies = fixture.client().pipeline(
            [*requests, Request(Op.AUTH, data=ANN), *requests]
        )
        expect([it.error for it in replies], [Error.NO_AUTH] * 2 + [Error.OK] * 3)


@pitfall(43)
def odd_credentials_and_acls_do_no_harm(fixture: Fixture) -> None:
    client = fixture.client()
    for credentials in (
        b"",
        b"no-colon",
        b"a:b:c",
        b"\xff\0:\xfe",
        b"a:" + bytes(10_000),
    ):
        client.ok(Op.AUTH, data=credentials)
    # ZooKeeper closes the connection after either of these.
    if not fixture.is_reference:
        client.ok(Op.AUTH, data=None)
        expect(client.error(Op.AUTH, data=b"a:b", missing_bytes=1), Error.MARSHALLING)
    acl = (anyone(-1), *(AclEntry(it, "ip", f"10.0.{it}.0/24") for it in range(200)))
    client.ok(Op.SET_ACL, fixture.base, acl=acl)
    expect(client.ok(Op.GET_ACL, fixture.base).acl, acl)
    expect(client.error(Op.AUTH, scheme="unknown"), Error.AUTH_FAILED)
    expect(client.connection.read_to_end(), [])
    expect(fixture.client(0, client.session).stat(fixture.base).aversion, 1)
