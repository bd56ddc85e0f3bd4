"""One seed of the differential test.

A seed is a series of rounds. In each, one session sends a pipeline, and then all others sync
to collect their events. So every packet has exactly one correct place.
"""

from __future__ import annotations

import secrets
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from itertools import zip_longest

from allowances import Allowance, pause_between, substitution
from comparison import Comparison, Difference, require_equal
from connection import Connection, Session, connect
from generator import Generator
from model import Client, Kind, Model
from wire import (
    CREATES,
    LAYOUTS,
    SET_WATCHES,
    SUPER_CREDENTIALS,
    Error,
    Event,
    Flags,
    Op,
    Packet,
    Request,
    Result,
    name_of,
)

SESSION_COUNT = 3
ROUND_COUNT = 30
SYNC = Request(Op.SYNC, "/")

Tamperer = Callable[[list[Packet]], list[Packet]]


class Server:
    """The connections to the reference or to the subject."""

    def __init__(self, endpoints: list[str], is_zookeeper: bool) -> None:
        self.endpoints = endpoints
        self.is_zookeeper = is_zookeeper
        self.connections: dict[int, Connection] = {}

    def connect(self, session: int, node: int, handshake: Session) -> Connection:
        last_zxid = self.connections[session].last_zxid if handshake.id else 0
        connection = connect(
            self.endpoints[node % len(self.endpoints)], handshake, last_zxid
        )
        connection.last_zxid = last_zxid
        return connection

    def with_own_zxid(self, session: int, requests: list[Request]) -> list[Request]:
        since = self.connections[session].last_zxid
        return [
            replace(it, since=since) if it.op in SET_WATCHES else it for it in requests
        ]

    def _must_pause(self, previous: Request, request: Request) -> bool:
        if self.is_zookeeper:
            return pause_between(previous, request) is not None
        # On both servers, a new id may or may not count for the events of earlier requests.
        return request.op == Op.AUTH and request.scheme == "digest"

    def exchange(self, session: int, requests: list[Request]) -> list[Packet]:
        connection = self.connections[session]
        packets = []
        batch: list[Request] = []
        for request in self.with_own_zxid(session, requests):
            if batch and self._must_pause(batch[-1], request):
                connection.send(*batch)
                batch = []
                packets += connection.drain()
            batch.append(
                SYNC if self.is_zookeeper and substitution(request) else request
            )
        connection.send(*batch)
        packets += connection.drain()
        if self.is_zookeeper and is_last(requests[-1]) and substitution(requests[-1]):
            return packets + connection.hang_up()
        return packets + (connection.read_to_end() if is_last(requests[-1]) else [])


def is_last(request: Request) -> bool:
    if request.op == Op.AUTH:
        return request.scheme not in ("digest", "ip")
    return request.op in (Op.CLOSE_SESSION, Op.CHECK) or request.op not in LAYOUTS


def sort_events(packets: list[Packet]) -> list[Packet]:
    events = sorted(it for it in packets if isinstance(it, Event))
    return [events.pop(0) if isinstance(it, Event) else it for it in packets]


class Scenario:
    def __init__(
        self, seed: int, reference: Server, subject: Server, tamper: Tamperer
    ) -> None:
        self.reference = reference
        self.subject = subject
        self.servers = (reference, subject)
        self.tamper = tamper
        self.exact_model = Model(has_allowances=False)
        self.subject_model = Model(has_allowances=not subject.is_zookeeper)
        self.models = (self.exact_model, self.subject_model)
        self.base = f"/diff-{secrets.token_hex(4)}"
        self.generator = Generator(seed, self.base, self.exact_model)
        self.random = self.generator.random
        self.comparison = Comparison()
        # The watches of the sessions that have no connection.
        self.disconnected: dict[int, list[tuple[Kind, str]]] = {}
        self.coverage: Counter[tuple[str, str]] = Counter()
        self.trace: list[str] = []

    def run(self) -> None:
        try:
            for session in range(SESSION_COUNT):
                self._open(session)
            self._round(0, [Request(Op.CREATE, self.base)])
            for _ in range(ROUND_COUNT):
                self._step(self.random.randrange(SESSION_COUNT))
            self._audit()
        finally:
            for server in self.servers:
                for connection in server.connections.values():
                    connection.close()

    def _step(self, session: int) -> None:
        choice = self.random.random()
        if session in self.disconnected:
            self._resume(session)
        elif choice < 0.05:
            self._close(session)
            self._open(session)
        elif choice < 0.10:
            self._move(session)
        elif choice < 0.15:
            self._disconnect(session)
            for server in self.servers:
                require_equal("last packets", [], server.connections[session].hang_up())
        elif choice < 0.20:
            self._round(
                session, [*self.generator.pipeline(), self.generator.last_request()]
            )
            self._disconnect(session)
        else:
            self._round(session, self.generator.pipeline())

    def _handshake(
        self, session: int, what: str, requests: list[Session]
    ) -> list[Connection]:
        node = self.random.randrange(2**16)
        connections = [
            it.connect(session, node, sent) for it, sent in zip(self.servers, requests)
        ]
        self.trace.append(f"session {session}: {what} at {connections[1].endpoint}")
        self.coverage["handshakes", what] += 1
        wanted, got = (it.session for it in connections)
        if what == "open":
            self.comparison.session_ids[wanted.id] = got.id
            require_equal("length of the password", 16, len(got.password or b""))
            wanted = replace(wanted, password=got.password)
        elif wanted.id:
            wanted = replace(wanted, password=requests[1].password)
        require_equal(
            what, replace(wanted, id=self.comparison.session_ids[wanted.id]), got
        )
        return connections

    def _attach(self, session: int, connections: list[Connection]) -> None:
        for server, connection in zip(self.servers, connections):
            server.connections[session] = connection
        for model in self.models:
            model.clients[session] = Client(connections[0].socket.getsockname()[0])

    def _sessions(self, session: int) -> list[Session]:
        return [it.connections[session].session for it in self.servers]

    def _refuse(self, session: int, what: str, requests: list[Session]) -> None:
        for connection in self._handshake(session, what, requests):
            require_equal(
                "packets after a refused handshake", [], connection.read_to_end()
            )

    def _open(self, session: int) -> None:
        handshake = Session(
            password=self.random.choice([None, b"", bytes(16)]),
            timeout_millis=self.random.randint(30_000, 40_000),
            read_only=self.random.choice([None, False, True]),
        )
        self._attach(session, self._handshake(session, "open", [handshake] * 2))
        self._round(session, self._greeting())

    def _greeting(self) -> list[Request]:
        return [self.generator.auth() for _ in range(self.random.randrange(3))] + [SYNC]

    def _close(self, session: int) -> None:
        self._round(session, [Request(Op.CLOSE_SESSION)])
        for model in self.models:
            del model.clients[session]
        self._refuse(session, "resume after close", self._sessions(session))

    def _disconnect(self, session: int) -> None:
        self.trace.append(f"session {session}: disconnects")
        watches = self.subject_model.clients[session].watches
        unique = {
            (kind, path) for (_, path), kinds in watches.items() for kind in kinds
        }
        self.disconnected[session] = sorted(unique, key=lambda it: (it[0].value, it[1]))
        for model in self.models:
            del model.clients[session]

    def _resume(self, session: int, what: str = "resume") -> None:
        handshakes = self._sessions(session)
        if what == "resume" and self.generator.chance(0.2):
            wrong = [replace(it, password=b"wrong password!!") for it in handshakes]
            self._refuse(session, "wrong password", wrong)
        self._attach(session, self._handshake(session, what, handshakes))
        restore = self.generator.set_watches(self.disconnected.pop(session))
        self._round(session, [*self._greeting(), restore])

    def _move(self, session: int) -> None:
        old_connections = [it.connections[session] for it in self.servers]
        self._disconnect(session)
        self._resume(session, "move")
        for connection in old_connections:
            connection.send(Request(Op.CREATE, self.base + "/stale"))
            require_equal(
                "packets after the session has moved", [], connection.read_to_end()
            )

    def _audit(self) -> None:
        """Compares all nodes, and removes them."""
        for session in list(self.disconnected):
            self._resume(session)
        paths = sorted(self.exact_model.nodes, reverse=True)
        ops = (Op.GET_DATA, Op.GET_ACL, Op.GET_CHILDREN2, Op.DELETE)
        requests = [Request(op, path) for op in ops for path in paths]
        self._round(0, [Request(Op.AUTH, data=SUPER_CREDENTIALS), *requests])
        for session in range(SESSION_COUNT):
            self._close(session)

    def _round(self, actor: int, requests: list[Request]) -> None:
        is_unordered = requests[-1].op == Op.CLOSE_SESSION
        self._exchange(actor, requests, is_unordered)
        for session in self.exact_model.clients:
            if session != actor:
                self._exchange(session, [SYNC], is_unordered)

    def _exchange(
        self, session: int, requests: list[Request], is_unordered: bool
    ) -> None:
        sent = self.reference.with_own_zxid(session, requests)
        observed = self.reference.exchange(session, requests)
        actual = self.tamper(self.subject.exchange(session, requests))
        if requests != [SYNC] or len(observed) > 1 or len(actual) > 1:
            self.trace += [f"session {session} sends {it}" for it in requests]
            self.trace += [
                f"  ZooKeeper {index}: {it}" for index, it in enumerate(observed)
            ]
            self.trace += [
                f"  subject   {index}: {it}" for index, it in enumerate(actual)
            ]
        replies = [it for it in observed if isinstance(it, Result)]
        if len(replies) != len(requests):
            raise Difference("the reference has closed the connection")
        for request, reply in zip(sent, replies):
            for model in self.models:
                model.apply(session, request, reply)
        modelled, expected = (it.take_packets(session) for it in self.models)
        if is_unordered:
            observed, modelled = sort_events(observed), sort_events(modelled)
            expected, actual = sort_events(expected), sort_events(actual)
        for wanted, got in zip_longest(observed, modelled):
            require_equal("the model does not match the reference", wanted, got)
        if not self.subject.is_zookeeper:
            remaining = iter(requests)
            actual = [
                self._without_new_stats(next(remaining, SYNC), it)
                if isinstance(it, Result)
                else it
                for it in actual
            ]
        self.comparison.compare(session, expected, actual)
        self._count(requests, actual)

    def _without_new_stats(self, request: Request, reply: Result) -> Result:
        """Checks the Stats of create2 in a multi, and removes them, because 3.8.0 sends none."""
        results = list(reply.results)
        for index, (op, result) in enumerate(zip(request.ops, reply.results)):
            if op.op == Op.CREATE2 and op.flags < Flags.CONTAINER and result.path:
                stat = result.stat
                require_equal(
                    f"czxid and length of {result}",
                    (reply.zxid, len(op.data or b"")),
                    stat and (stat.czxid, stat.data_length),
                )
                results[index] = replace(result, op=Op.CREATE, stat=None)
                self.subject_model.applied[Allowance.CREATE2_IN_MULTI] += 1
        return replace(reply, results=tuple(results))

    def _count(self, requests: list[Request], packets: list[Packet]) -> None:
        for event in packets:
            if isinstance(event, Event):
                self.coverage["events", event.change.name] += 1
        replies = [it for it in packets if isinstance(it, Result)]
        for index, (request, reply) in enumerate(zip(requests, replies)):
            opcode = name_of(Op, request.op) if request.op in LAYOUTS else "unknown"
            self.coverage["requests", opcode] += 1
            self.coverage["results", name_of(Error, reply.error)] += 1
            if request.missing_bytes:
                self.coverage["requests", "truncated"] += 1
            if index and (allowance := pause_between(requests[index - 1], request)):
                self.subject_model.applied[allowance] += not self.subject.is_zookeeper
            for result in reply.results:
                outcome = name_of(
                    Error if result.error else Op, result.error or result.op
                )
                self.coverage["results in multis", outcome] += 1
            for op, result in [(request, reply), *zip(request.ops, reply.results)]:
                if op.op in CREATES and result.path:
                    self.coverage["created nodes", name_of(Flags, op.flags)] += 1
