"""Handshakes, timeouts and the end of sessions."""

import time
from dataclasses import replace

from connection import Session, four_letter_word, wait_until
from fixture import PING, SHORT_TIMEOUT_MILLIS, Fixture, Phase, expect, multi, pitfall
from wire import Change, Error, Event, Flags, Op, Request

REFUSAL = Session(0, bytes(16), 0)


@pitfall(1)
def ended_session_is_refused_and_not_replaced(fixture: Fixture) -> None:
    client = fixture.client()
    client.ok(Op.CLOSE_SESSION)
    for node in range(len(fixture.endpoints)):
        for session in (client.session, replace(client.session, id=2**62 + 12345)):
            connection = fixture.client(node, session).connection
            expect(connection.session, REFUSAL)
            expect(connection.read_to_end(), [])


@pitfall(2)
def session_survives_its_connection(fixture: Fixture) -> None:
    owner = fixture.client(0)
    path = owner.create(fixture.path("lock"), flags=Flags.EPHEMERAL)
    owner.connection.close()
    expect(fixture.client(2).stat(path).ephemeral_owner, owner.session.id)
    wrong = replace(owner.session, password=b"wrong password!!")
    expect(fixture.client(1, wrong).session, REFUSAL)
    resumed = fixture.client(1, owner.session)
    expect(resumed.session, owner.session)
    expect(resumed.ok(Op.GET_EPHEMERALS, "/").names, (path,))
    # ZooKeeper closes the session's connection before it checks the password.
    if not fixture.is_reference:
        expect(fixture.client(1, wrong).session, REFUSAL)
        resumed.ok(Op.SET_DATA, path)


@pitfall(3)
def pings_or_reads_alone_keep_a_session(fixture: Fixture) -> None:
    session = Session(timeout_millis=SHORT_TIMEOUT_MILLIS)
    requests = (PING, Request(Op.EXISTS, "/"))
    nodes = range(len(fixture.endpoints))
    clients = [(fixture.client(node, session), it) for node in nodes for it in requests]
    timeout = clients[0][0].session.timeout_millis / 1000
    end = time.monotonic() + 2 * timeout
    while time.monotonic() < end:
        for client, request in clients:
            expect(client.call(request).error, Error.OK)
        time.sleep(timeout / 10)
    for client, _ in clients:
        client.create(fixture.path("alive-"), flags=Flags.EPHEMERAL_SEQUENTIAL)


@pitfall(5)
def client_from_the_future_gets_no_reply(fixture: Fixture) -> None:
    for node, client in enumerate(fixture.clients()):
        for session in (Session(), client.session):
            connection = fixture.raw(node)
            connection.write(session.packet(last_zxid=2**62))
            expect(connection.read_to_end(), [])


@pitfall(6)
def handshake_has_the_read_only_field_only_if_asked(fixture: Fixture) -> None:
    for read_only, lengths in ((None, (44, 36)), (False, (45, 37)), (True, (45, 37))):
        connection = fixture.raw()
        packet = Session(read_only=read_only).packet()
        connection.write(packet)
        expect((len(packet) - 4, len(connection.read_packet())), lengths)
        expect(connection.call(Request(Op.CLOSE_SESSION)).error, Error.OK)


@pitfall(7)
def timeout_is_clamped_and_decides_the_expiry(fixture: Fixture) -> None:
    lines = four_letter_word(fixture.endpoint(0), "conf").splitlines()
    settings = dict(it.split("=", 1) for it in lines if "=" in it)
    shortest, longest = (int(settings[f"{it}SessionTimeout"]) for it in ("min", "max"))
    observer = fixture.client(0, Session(timeout_millis=2**31 - 1))
    expect(observer.session.timeout_millis, longest)
    # The timeout of the latest handshake applies.
    extended = fixture.client(1, Session(timeout_millis=1)).session
    survivor = fixture.client(2, replace(extended, timeout_millis=longest))
    owner = fixture.client(0, Session(timeout_millis=1))
    expect(owner.session.timeout_millis, shortest)
    started = time.monotonic()
    path = owner.create(fixture.path("lock"), flags=Flags.EPHEMERAL)
    observer.fresh(Op.EXISTS, path, watch=True)
    wait_until(lambda: observer.error(Op.EXISTS, path), "the session expires")
    elapsed_millis = (time.monotonic() - started) * 1000
    assert shortest <= elapsed_millis < shortest + 15_000, elapsed_millis
    expect(observer.take_events(), [Event(Change.DELETED, path)])
    expect(fixture.client(0, owner.session).session, REFUSAL)
    survivor.ok(Op.SET_DATA, fixture.base)


@pitfall(8)
def session_ids_are_unique_and_no_markers(fixture: Fixture) -> None:
    ids = [fixture.client(node).session.id for node in range(12)]
    expect(len(set(ids)), len(ids))
    expect([it for it in ids if it == 0 or it >> 56 == -1], [])


@pitfall(9)
def ephemeral_nodes_vanish_together(fixture: Fixture) -> None:
    owner, reader = fixture.client(0), fixture.client(1)
    parents = [owner.create(fixture.path(it)) for it in "ab"]
    create = Request(Op.CREATE, flags=Flags.EPHEMERAL_SEQUENTIAL)
    owner.ok(Op.MULTI, ops=tuple(replace(create, path=it + "/") for it in parents * 20))
    before = reader.stat(parents[0])
    owner.connection.send(Request(Op.CLOSE_SESSION))
    reads = tuple(Request(Op.GET_CHILDREN, it) for it in parents)

    def all_are_gone() -> bool:
        replies = reader.pipeline([Request(Op.MULTI_READ, ops=reads)] * 50)
        counts = [[len(it.names) for it in reply.results] for reply in replies]
        expect([it for it in counts if it not in ([20, 20], [0, 0])], [])
        return counts[-1] == [0, 0]

    wait_until(all_are_gone, "the nodes are deleted")
    closing_zxid = owner.connection.reply().zxid
    first, second = map(reader.stat, parents)
    assert before.pzxid < first.pzxid == second.pzxid <= closing_zxid
    expect(first, before._replace(cversion=40, num_children=0, pzxid=first.pzxid))
    for parent in parents:
        reader.ok(Op.DELETE, parent)


@pitfall(10, Phase.HEAVY)
def session_with_100000_ephemeral_nodes_can_close(fixture: Fixture) -> None:
    # ZooKeeper lists the nodes in one transaction, which must fit into a packet.
    count = 10_000 if fixture.is_reference else 100_000
    owner = fixture.client()
    create = Request(Op.CREATE, fixture.path(""), flags=Flags.EPHEMERAL_SEQUENTIAL)
    for _ in range(count // 2000):
        owner.ok(Op.MULTI, ops=(create,) * 2000)
    expect(owner.stat(fixture.base).num_children, count)
    if not fixture.is_reference:
        expect(owner.call(create).error, Error.BAD_ARGUMENTS)
    owner.ok(Op.CLOSE_SESSION)
    for client in fixture.clients():
        stat = client.stat(fixture.base)
        expect((stat.num_children, stat.cversion), (0, 2 * count))


@pitfall(11)
def old_connection_of_a_moved_session_cannot_write(fixture: Fixture) -> None:
    create = Request(Op.CREATE, fixture.path("stale"))
    for node in range(len(fixture.endpoints)):
        for request in (create, multi(create)):
            old = fixture.client(node)
            new = fixture.client(node + 1, old.session)
            expect(new.session, old.session)
            old.connection.send(request)
            expect(old.connection.read_to_end(), [])
            expect(new.stat(fixture.base).cversion, 0)


@pitfall(12)
def close_is_answered_after_earlier_requests(fixture: Fixture) -> None:
    for client in fixture.clients():
        create = Request(Op.CREATE, fixture.path(""), flags=Flags.SEQUENTIAL)
        created, closed = client.pipeline([create, Request(Op.CLOSE_SESSION)])
        expect((created.error, closed.error), (Error.OK, Error.OK))
        assert closed.zxid > created.zxid
        expect(client.connection.read_to_end(), [])
