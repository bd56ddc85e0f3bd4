"""Stats, versions, names and the kinds of node."""

import time

from fixture import Fixture, expect, multi, pitfall
from wire import Error, Flags, Op, Request

HOUR_MILLIS = 3_600_000


@pitfall(13)
def change_of_a_child_leaves_the_parent_unchanged(fixture: Fixture) -> None:
    client = fixture.client()
    child = client.create(fixture.path("child"))
    before = client.stat(fixture.base)
    client.ok(Op.SET_DATA, child, data=b"new")
    client.ok(Op.SET_ACL, child)
    expect(client.stat(fixture.base), before)


@pitfall(14)
def deletion_counts_in_cversion_and_pzxid(fixture: Fixture) -> None:
    client = fixture.client()
    before = client.stat(fixture.base)
    expect(before.pzxid, before.czxid)
    created = client.ok(Op.CREATE, fixture.path("child"))
    expected = before._replace(cversion=1, num_children=1, pzxid=created.zxid)
    expect(client.stat(fixture.base), expected)
    deleted = client.ok(Op.DELETE, created.path)
    expect(client.stat(fixture.base), before._replace(cversion=2, pzxid=deleted.zxid))


@pitfall(15)
def sequence_number_counts_every_created_child(fixture: Fixture) -> None:
    client = fixture.client()
    client.pipeline(Request(op, fixture.path("x")) for op in (Op.CREATE, Op.DELETE) * 5)
    path = client.create(fixture.path("s-"), flags=Flags.SEQUENTIAL)
    expect(path, fixture.path("s-0000000005"))


@pitfall(16)
def failed_multi_uses_no_sequence_number(fixture: Fixture) -> None:
    create = Request(Op.CREATE, fixture.path("s-"), flags=Flags.SEQUENTIAL)
    failing = multi(create, create, Request(Op.CHECK, fixture.base, version=7))
    failed, created = fixture.client().pipeline([failing, create])
    expect(failed.results[2].error, Error.BAD_VERSION)
    expect(created.path, fixture.path("s-0000000000"))


@pitfall(17)
def containers_and_ttl_nodes_have_children_but_no_owner(fixture: Fixture) -> None:
    client = fixture.client()
    for op, flags in (
        (Op.CREATE_CONTAINER, Flags.CONTAINER),
        (Op.CREATE_TTL, Flags.TTL),
    ):
        path = client.ok(op, fixture.path(op.name), flags=flags, ttl=HOUR_MILLIS).path
        expect(client.stat(path).ephemeral_owner, 0)
        client.ok(Op.DELETE, client.create(path + "/child"))
    client.ok(Op.CREATE_CONTAINER, fixture.path("unused"), flags=Flags.CONTAINER)
    # Recipes create a container and its first child in separate requests.
    time.sleep(2)
    expect(client.stat(fixture.base).num_children, 3)


@pitfall(18)
def times_are_milliseconds(fixture: Fixture) -> None:
    client = fixture.client()
    client.ok(Op.SET_DATA, fixture.base)
    stat = client.stat(fixture.base)
    for millis in (stat.ctime, stat.mtime):
        assert abs(millis / 1000 - time.time()) < 600, stat


@pitfall(19)
def sequential_names_sort_in_order_of_creation(fixture: Fixture) -> None:
    create = Request(Op.CREATE, fixture.path("s-"), flags=Flags.SEQUENTIAL)
    paths = [it.path for it in fixture.client().pipeline([create] * 101)]
    expect(paths, [fixture.path(f"s-{it:010}") for it in range(101)])


@pitfall(48)
def ephemeral_node_has_no_children(fixture: Fixture) -> None:
    client = fixture.client()
    parent = client.create(fixture.path("owned"), flags=Flags.EPHEMERAL)
    for flags in range(4):
        error = client.error(Op.CREATE, parent + "/child", flags=flags)
        expect(error, Error.NO_CHILDREN_FOR_EPHEMERALS)


@pitfall(49)
def sequential_path_may_end_in_a_slash(fixture: Fixture) -> None:
    client = fixture.client()
    expect(client.error(Op.CREATE, fixture.path("")), Error.BAD_ARGUMENTS)
    expect(
        client.create(fixture.path(""), flags=Flags.SEQUENTIAL),
        fixture.path("0000000000"),
    )
    top_level = client.create("/", flags=Flags.EPHEMERAL_SEQUENTIAL)
    assert len(top_level) == 11 and top_level[1:].isdigit(), top_level
    root = client.ok(Op.GET_CHILDREN2, "")
    assert {top_level[1:], "zookeeper"} <= set(root.names), root
    expect(root.stat and root.stat.num_children, len(root.names))


@pitfall(52)
def only_version_minus_one_matches_every_version(fixture: Fixture) -> None:
    client = fixture.client()
    path = client.create(fixture.path("node"))
    for op in (Op.SET_DATA, Op.SET_ACL, Op.DELETE):
        for version in (2**31 - 1, -(2**31), -2):
            expect(client.error(op, path, version=version), Error.BAD_VERSION)
        client.ok(op, path, version=-1)


@pitfall(53)
def character_above_uffff_is_an_error_and_no_disconnect(fixture: Fixture) -> None:
    client = fixture.client()
    java_encoding = "\ud83d\ude00".encode(errors="surrogatepass").decode(
        errors="surrogateescape"
    )
    for name in ("\U0001f600", java_encoding, "\udcff", "\ue000", "\x7f"):
        expect(client.error(Op.CREATE, fixture.path(name)), Error.BAD_ARGUMENTS)
        expect(client.error(Op.SET_DATA, fixture.path(name)), Error.BAD_ARGUMENTS)
        expect(client.error(Op.GET_DATA, fixture.path(name)), Error.NO_NODE)
    names = ("E", "e", "e\u0301", "\xe9")
    for name in names:
        client.create(fixture.path(name))
    expect(client.ok(Op.GET_CHILDREN, fixture.base).names, names)
