"""The order of replies and events, and the kinds of watch."""

import re
import struct

from connection import four_letter_word, wait_until
from fixture import PING, SYNC, Fixture, Phase, expect, multi, pitfall
from wire import (
    ALL,
    READ,
    AclEntry,
    Change,
    Error,
    Event,
    Op,
    Packet,
    Request,
    WatchMode,
    WatchType,
)


def outline(packets: list[Packet]) -> list[Event | int]:
    """Replaces each reply by its opcode."""
    return [it if isinstance(it, Event) else it.op for it in packets]


@pitfall(20)
def pipelined_read_sees_exactly_the_earlier_writes(fixture: Fixture) -> None:
    for client in fixture.clients():
        path = client.create(fixture.path(str(client.session.id)))
        values = [b"%d" % it for it in range(200)]
        requests = [
            Request(op, path, it) for it in values for op in (Op.SET_DATA, Op.GET_DATA)
        ]
        expect([it.data for it in client.pipeline(requests)[1::2]], values)


@pitfall(21)
def replies_keep_the_order_of_any_requests(fixture: Fixture) -> None:
    write = Request(Op.SET_DATA, fixture.base)
    requests = [write, PING, write, Request(Op.SET_WATCHES, watches=((), (), ())), SYNC]
    requests += [Request(Op.GET_DATA, fixture.base), write, Request(Op.WHO_AM_I)]
    # ZooKeeper's reply to auth overtakes earlier replies.
    if not fixture.is_reference:
        requests += [write, Request(Op.AUTH, data=b"ann:secret")]
    for client in fixture.clients():
        # The connection itself checks the order of the xids.
        replies = client.pipeline(requests * 30)
        expect({it.error for it in replies}, {Error.OK})
        zxids = [it.zxid for it in replies if it.op != Op.AUTH]
        expect(zxids, sorted(zxids))


@pitfall(22)
def event_follows_the_read_that_set_its_watch(fixture: Fixture) -> None:
    for node in range(len(fixture.endpoints)):
        reader, writer = fixture.client(node), fixture.client(node + 1)
        for _ in range(10):
            writer.connection.send(*[Request(Op.SET_DATA, fixture.base)] * 3)
            seen = reader.ok(Op.GET_DATA, fixture.base, watch=True)
            expect(reader.connection.events, [])
            writer.ok(Op.SET_DATA, fixture.base)
            if seen.stat == writer.stat(fixture.base):
                writer.ok(Op.SET_DATA, fixture.base)
            expect(reader.take_events(), [Event(Change.DATA_CHANGED, fixture.base)])


@pitfall(23)
def event_precedes_the_reply_to_its_write(fixture: Fixture) -> None:
    requests = [
        Request(op, fixture.base, watch=True) for op in (Op.GET_DATA, Op.SET_DATA)
    ]
    expected = [Op.GET_DATA, Event(Change.DATA_CHANGED, fixture.base), Op.SET_DATA]
    for client in fixture.clients():
        client.connection.send(*requests * 50)
        expect(outline(client.connection.drain()), expected * 50)


@pitfall(24)
def server_invents_no_error(fixture: Fixture) -> None:
    missing = fixture.path("missing")
    for client in fixture.clients():
        expect(client.ok(Op.SYNC, missing).path, missing)
        reply = client.call(multi(Request(Op.DELETE, missing)))
        expect(
            [reply.error, *(it.error for it in reply.results)],
            [Error.OK, Error.NO_NODE],
        )


@pitfall(25)
def delete_reaches_every_kind_of_watch_once(fixture: Fixture) -> None:
    writer = fixture.client(0)
    path = writer.create(fixture.path("node"))
    deleted = Event(Change.DELETED, path)
    both = [deleted, Event(Change.CHILDREN_CHANGED, fixture.base)]
    reads = [
        Request(op, path, watch=True)
        for op in (Op.GET_DATA, Op.EXISTS, Op.GET_CHILDREN)
    ]
    recursive = Request(Op.ADD_WATCH, fixture.base, mode=WatchMode.RECURSIVE)
    scenarios = [([it], [deleted]) for it in (*reads, recursive)]
    scenarios += [
        ([*reads, recursive], [deleted]),
        ([*reads, Request(Op.GET_CHILDREN2, fixture.base, watch=True)], both),
        ([Request(Op.ADD_WATCH, it) for it in (path, fixture.base)], both),
    ]
    watchers = [fixture.client(node) for node in range(len(scenarios))]
    for watcher, (requests, _) in zip(watchers, scenarios):
        watcher.pipeline(requests)
    writer.ok(Op.DELETE, path)
    expect([it.take_events() for it in watchers], [events for _, events in scenarios])


@pitfall(26)
def set_watches_reports_missed_changes_before_its_reply(fixture: Fixture) -> None:
    writer = fixture.client(0)
    for op, persistent_lists in ((Op.SET_WATCHES, ()), (Op.SET_WATCHES2, ((), ()))):
        parent = writer.create(fixture.path(op.name))
        changed, gone, quiet = (writer.create(f"{parent}/{it}") for it in "abc")
        since = writer.connection.last_zxid
        writer.ok(Op.SET_DATA, changed)
        writer.ok(Op.DELETE, gone)
        new = writer.create(parent + "/new")
        lists = (
            (changed, gone, quiet),
            (new, gone),
            (parent, quiet),
            *persistent_lists,
        )
        client = fixture.client(1)
        client.connection.send(Request(op, since=since, watches=lists))
        missed = [Event(Change.DATA_CHANGED, changed), Event(Change.DELETED, gone)]
        missed += [Event(Change.CREATED, new), Event(Change.CHILDREN_CHANGED, parent)]
        expect(outline(client.connection.drain()), [*missed, op])
        writer.ok(Op.SET_DATA, quiet)
        writer.create(gone)
        writer.create(quiet + "/child")
        later = [Event(Change.DATA_CHANGED, quiet), Event(Change.CREATED, gone)]
        expect(client.take_events(), [*later, Event(Change.CHILDREN_CHANGED, quiet)])


@pitfall(27)
def persistent_watches_stay_and_keep_to_their_paths(fixture: Fixture) -> None:
    writer = fixture.client(0)
    path, sibling = (writer.create(fixture.path(it)) for it in ("a", "ab"))
    child = path + "/child"
    persistent, recursive = fixture.client(1), fixture.client(2)
    persistent.ok(Op.ADD_WATCH, path, mode=WatchMode.PERSISTENT)
    recursive.ok(Op.ADD_WATCH, path, mode=WatchMode.RECURSIVE)
    requests = [Request(Op.SET_DATA, it) for it in (path, sibling, fixture.base)]
    requests += [Request(op, child) for op in (Op.CREATE, Op.DELETE)]
    writer.pipeline(requests * 100)
    changed, children = (
        Event(Change.DATA_CHANGED, path),
        Event(Change.CHILDREN_CHANGED, path),
    )
    expect(persistent.take_events(), [changed, children, children] * 100)
    below = [Event(Change.CREATED, child), Event(Change.DELETED, child)]
    expect(recursive.take_events(), [changed, *below] * 100)


@pitfall(28, Phase.ALONE)
def no_watch_is_left_behind(fixture: Fixture) -> None:
    def watch_count() -> int:
        text = four_letter_word(fixture.endpoint(0), "mntr")
        return int(re.findall(r"^zk_watch_count\t(\d+)$", text, re.MULTILINE)[0])

    wait_until(lambda: watch_count() == 0, "no other client has a watch")
    for ending in ("fire", "remove", "disconnect", "close", "move"):
        client = fixture.client(0)
        path = client.create(fixture.path(ending))
        for op in (Op.GET_DATA, Op.EXISTS, Op.GET_CHILDREN):
            client.ok(op, path, watch=True)
        expect(watch_count(), 2)
        if ending == "fire":
            client.ok(Op.DELETE, path)
        else:
            for mode in WatchMode:
                client.ok(Op.ADD_WATCH, f"{path}/{mode.name}", mode=mode)
        if ending == "remove":
            for suffix in ("", "/PERSISTENT", "/RECURSIVE"):
                client.ok(Op.REMOVE_WATCHES, path + suffix, mode=WatchType.ANY)
        elif ending == "disconnect":
            client.connection.close()
        elif ending == "close":
            client.ok(Op.CLOSE_SESSION)
        elif ending == "move":
            fixture.client(0, client.session)
            client.connection.send(PING)
        wait_until(lambda: watch_count() == 0, f"the watches are gone after {ending}")


@pitfall(29)
def watch_does_not_wait_for_stalled_clients(fixture: Fixture) -> None:
    half_sent, not_reading, watcher = (fixture.client(0) for _ in range(3))
    path = watcher.create(fixture.path("large"), data=bytes(200_000))
    write = half_sent.connection.encode(Request(Op.SET_DATA, path))
    half_sent.connection.write(write[:-1])
    not_reading.connection.send(*[Request(Op.GET_DATA, path, watch=True)] * 50)
    watcher.ok(Op.EXISTS, path, watch=True)
    half_sent.connection.write(write[-1:])
    expect(half_sent.connection.reply().error, Error.OK)
    expect(watcher.take_events(), [Event(Change.DATA_CHANGED, path)])
    expect(not_reading.call(PING).error, Error.OK)


@pitfall(30)
def event_has_the_zxid_of_its_change(fixture: Fixture) -> None:
    watcher = fixture.client()
    watcher.ok(Op.GET_DATA, fixture.base, watch=True)
    written = fixture.client(1).ok(Op.SET_DATA, fixture.base)
    header = struct.unpack_from(">iqiii", watcher.connection.read_packet())
    # The reference is older than ZooKeeper 3.9.
    zxid = -1 if fixture.is_reference else written.zxid
    expect(header, (-1, zxid, Error.OK, Change.DATA_CHANGED, 3))


@pitfall(31)
def unreadable_node_shows_no_stat_and_no_event(fixture: Fixture) -> None:
    writer, watcher = fixture.client(0), fixture.client(1)
    secret, public = fixture.path("secret"), fixture.path("public")
    watcher.ok(Op.ADD_WATCH, fixture.base, mode=WatchMode.RECURSIVE)
    writer.create(secret, acl=(AclEntry(ALL - READ, "world", "anyone"),))
    # ZooKeeper checks exists only since 3.8.4.
    expected = Error.OK if fixture.is_reference else Error.NO_AUTH
    expect(watcher.fresh(Op.EXISTS, secret).error, expected)
    expect(watcher.error(Op.GET_DATA, secret), Error.NO_AUTH)
    writer.ok(Op.SET_DATA, secret)
    writer.ok(Op.DELETE, secret)
    writer.create(public)
    expect(watcher.take_events(), [Event(Change.CREATED, public)])
