"""Leader changes, lost quorums and restarts."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from threading import Event

from connection import POLL_SECONDS, ConnectionClosed, Session, wait_until
from fixture import PING, Client, Fixture, Phase, expect, pitfall
from wire import READ, AclEntry, Error, Flags, Op, Request, Result


def repeat_across_election(
    fixture: Fixture, leader: int, step: Callable[[], bool]
) -> None:
    """Repeats `step` while the leader stops, until it has succeeded under a new leader."""
    is_running, is_stopped, is_finished = Event(), Event(), Event()

    def stop_leader() -> None:
        is_running.wait()
        with fixture.stopped([leader]):
            is_stopped.set()
            is_finished.wait()

    with ThreadPoolExecutor(1) as pool:
        stopping = pool.submit(stop_leader)
        try:
            while not is_stopped.is_set() and not stopping.done():
                step()
                is_running.set()
            wait_until(step, "a request succeeds under the new leader")
        finally:
            is_running.set()
            is_finished.set()
        stopping.result()


@pitfall(4, Phase.STOPS_SERVERS)
def first_request_never_hangs_in_a_leader_change(fixture: Fixture) -> None:
    fixture.require_control()
    leader, *followers = fixture.leader_first()
    session = Session(timeout_millis=30_000)
    attempts = count()

    def open_and_write() -> bool:
        connection = fixture.raw(followers[next(attempts) % len(followers)])
        connection.socket.settimeout(session.timeout_millis / 3000 + 1)
        try:
            assert connection.handshake(session).id
            expect(connection.call(Request(Op.SET_DATA, fixture.base)).error, Error.OK)
            connection.call(Request(Op.CLOSE_SESSION))
            connection.session = Session()
            return True
        except ConnectionClosed:
            time.sleep(POLL_SECONDS)
            return False
        finally:
            connection.close()

    repeat_across_election(fixture, leader, open_and_write)


@pitfall(50, Phase.STOPS_SERVERS)
def server_without_a_quorum_disconnects_its_clients(fixture: Fixture) -> None:
    fixture.require_control()

    def is_disconnected() -> bool:
        with suppress(ConnectionClosed):
            expect(client.call(PING).error, Error.OK)
            return False
        return True

    # The remaining server is first the leader, and then a follower.
    for position in (0, 1):
        nodes = fixture.leader_first()
        survivor = nodes.pop(position)
        client = fixture.client(survivor, Session(timeout_millis=12_000))
        with fixture.stopped(nodes):
            started = time.monotonic()
            wait_until(is_disconnected, "the server closes the connection")
            assert time.monotonic() - started < client.session.timeout_millis / 1000
            connection = fixture.raw(survivor)
            connection.write(Session().packet())
            expect(connection.read_to_end(), [])


@pitfall(51, Phase.STOPS_SERVERS)
def restart_keeps_stats_counters_and_sessions(fixture: Fixture) -> None:
    fixture.require_control()
    owner = fixture.client()
    paths = [fixture.base]
    for op, flags in (
        (Op.CREATE, 2),
        (Op.CREATE, 3),
        (Op.CREATE_CONTAINER, 4),
        (Op.CREATE_TTL, 6),
    ):
        paths.append(
            owner.ok(op, fixture.path("n"), data=None, flags=flags, ttl=10**7).path
        )
    owner.ok(Op.DELETE, owner.create(fixture.path("deleted")))
    owner.ok(Op.SET_DATA, paths[1], data=b"")
    owner.ok(Op.SET_ACL, paths[2], acl=(AclEntry(READ, "ip", "0.0.0.0/0"),))

    def contents(client: Client) -> list[object]:
        replies = [
            client.fresh(op, it) for it in paths for op in (Op.GET_DATA, Op.GET_ACL)
        ]
        return [(it.error, it.data, it.acl, it.stat) for it in replies]

    before = contents(owner)
    with fixture.stopped(fixture.leader_first()):
        pass
    resumed = fixture.client(1, owner.session)
    expect(resumed.session, owner.session)
    for client in fixture.clients():
        expect(contents(client), before)
    created = resumed.ok(Op.CREATE, fixture.path("n"), flags=Flags.SEQUENTIAL)
    expect(created.path, fixture.path("n0000000005"))
    assert created.zxid > owner.connection.last_zxid


@pitfall(54, Phase.STOPS_SERVERS)
def simultaneous_creates_have_one_winner(fixture: Fixture) -> None:
    nodes = fixture.leader_first()
    racers = {node: fixture.client(nodes[node % len(nodes)]) for node in (1, 2)}
    # For each path, the replies of the racers whose connections have survived.
    races: dict[str, dict[int, Result]] = {}

    def race() -> bool:
        path = fixture.path(str(len(races)))
        replies = races[path] = {}
        for number, racer in racers.items():
            racer.connection.send(Request(Op.CREATE, path, b"%d" % number))
        for number, racer in racers.items():
            with suppress(ConnectionClosed):
                replies[number] = racer.connection.reply()
        for number in racers.keys() - replies.keys():
            racers[number] = fixture.client(nodes[number], racers[number].session)
        return len(replies) == 2

    expect([race() for _ in range(30)], [True] * 30)
    if fixture.control:
        repeat_across_election(fixture, nodes[0], race)
    reader = fixture.client()
    for path, replies in races.items():
        stored = reader.call(Request(Op.GET_DATA, path))
        for number, reply in replies.items():
            expect((path, stored.error), (path, Error.OK))
            has_won = stored.data == b"%d" % number
            expect(
                (path, reply.error), (path, Error.OK if has_won else Error.NODE_EXISTS)
            )
