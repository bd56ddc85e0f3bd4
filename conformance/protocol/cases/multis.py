"""multi and multiRead."""

from dataclasses import replace

from fixture import PING, Fixture, expect, multi, pitfall
from wire import READ, AclEntry, Error, Flags, Op, Request, Result, buffer


def types_and_errors(reply: Result) -> list[tuple[int, int]]:
    expect(reply.error, Error.OK)
    return [(it.op, it.error) for it in reply.results]


@pitfall(32)
def failed_multi_has_a_result_for_each_operation(fixture: Fixture) -> None:
    client = fixture.client()
    locked = client.create(
        fixture.path("locked"), acl=(AclEntry(READ, "world", "anyone"),)
    )
    before = client.stat(fixture.base)
    creates = [Request(Op.CREATE, fixture.path(it)) for it in "abc"]
    for failing, error in (
        (Request(Op.SET_DATA, locked), Error.NO_AUTH),
        (Request(Op.CREATE, locked), Error.NODE_EXISTS),
        (Request(Op.CREATE, fixture.path("d"), acl=()), Error.INVALID_ACL),
    ):
        reply = client.call(multi(*creates[:2], failing, creates[2], failing))
        expect(
            types_and_errors(reply), [(Op.ERROR, it) for it in (0, 0, error, -2, -2)]
        )
    expect(client.stat(fixture.base), before)


@pitfall(33)
def header_of_a_failed_multi_has_no_error(fixture: Fixture) -> None:
    reply = fixture.client().call(multi(Request(Op.CHECK, fixture.base, version=1)))
    expect(types_and_errors(reply), [(Op.ERROR, Error.BAD_VERSION)])


@pitfall(34)
def multi_creates_and_deletes_every_kind_of_node(fixture: Fixture) -> None:
    client = fixture.client()
    create2_result = Op.CREATE if fixture.is_reference else Op.CREATE2
    kinds = [(Op.CREATE, flags, Op.CREATE) for flags in range(4)]
    kinds += [(Op.CREATE2, flags, create2_result) for flags in range(4)]
    kinds += [
        (op, Flags.CONTAINER, Op.CREATE2) for op in (Op.CREATE, Op.CREATE_CONTAINER)
    ]
    kinds += [
        (Op.CREATE_TTL, flags, Op.CREATE2)
        for flags in (Flags.TTL, Flags.TTL_SEQUENTIAL)
    ]
    for index, (op, flags, result_type) in enumerate(kinds):
        is_sequential = flags in (2, 3, Flags.TTL_SEQUENTIAL)
        path = fixture.path(f"n{index:010}" if is_sequential else "n")
        create = Request(op, fixture.path("n"), flags=flags, ttl=60_000)
        reply = client.call(multi(create, Request(Op.DELETE, path)))
        expect(
            types_and_errors(reply), [(result_type, Error.OK), (Op.DELETE, Error.OK)]
        )
        expect(reply.results[0].path, path)


@pitfall(35)
def multi_read_reports_errors_like_multi(fixture: Fixture) -> None:
    client = fixture.client()
    read = Request(Op.GET_DATA, fixture.base)
    ops = (
        replace(read, path=fixture.path("missing")),
        read,
        replace(read, op=Op.GET_CHILDREN),
    )
    expected = [(Op.ERROR, Error.NO_NODE), (Op.GET_DATA, 0), (Op.GET_CHILDREN, 0)]
    expect(types_and_errors(client.ok(Op.MULTI_READ, ops=ops)), expected)
    for op in (Op.MULTI, Op.MULTI_READ):
        expect(
            client.error(op, ops=(read, replace(read, op=Op.SET_DATA))),
            Error.MARSHALLING,
        )
    expect(client.stat(fixture.base).version, 0)


@pitfall(36)
def malformed_multi_is_an_error(fixture: Fixture) -> None:
    client = fixture.client()
    create = Request(Op.CREATE, fixture.path("a"))
    valid = multi(create, Request(Op.DELETE, fixture.path("a")))
    requests = [
        replace(valid, missing_bytes=it + 1) for it in range(len(valid.record()))
    ]
    requests += [
        multi(create, it)
        for it in (valid, PING, Request(999), Request(Op.SET_ACL, "/a"))
    ]
    expect({it.error for it in client.pipeline(requests)}, {Error.MARSHALLING})
    huge_path = client.connection.encode(valid)[4:21] + b"\x7f\xff\xff\xff"
    client.connection.write(buffer(huge_path))
    expect(client.connection.reply().error, Error.MARSHALLING)
    expect(client.stat(fixture.base).cversion, 0)
