"""What the tests of `pitfalls.py` share: their registry, clients, and control of servers."""

from __future__ import annotations

import os
import re
import secrets
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import Enum
from typing import Any

from connection import (
    Connection,
    ConnectionClosed,
    Session,
    connect,
    four_letter_word,
    wait_until,
)
from wire import SUPER_CREDENTIALS, Error, Event, Op, Request, Result, Stat

PING = Request(Op.PING)
SYNC = Request(Op.SYNC, "/")
SHORT_TIMEOUT_MILLIS = 4000


class Skipped(Exception):
    """The test cannot run on these servers."""


class Phase(Enum):
    CONCURRENT = 1
    # The test counts things on a whole server.
    ALONE = 2
    STOPS_SERVERS = 3
    # Last, because a long log makes restarts slow.
    HEAVY = 4


@dataclass(frozen=True)
class Case:
    number: int
    phase: Phase
    function: Callable[[Fixture], None]

    @property
    def name(self) -> str:
        return f"P{self.number} {self.function.__name__}"


CASES: list[Case] = []


def pitfall(
    number: int, phase: Phase = Phase.CONCURRENT
) -> Callable[[Callable[[Fixture], None]], None]:
    return lambda function: CASES.append(Case(number, phase, function))


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"expected {expected!r:.1000}, got {actual!r:.1000}")


def multi(*ops: Request) -> Request:
    return Request(Op.MULTI, ops=ops)


class Client:
    """A connection, with shorthands for requests that must succeed."""

    def __init__(self, connection: Connection, barrier: Request) -> None:
        self.connection = connection
        self.barrier = barrier
        self.session = connection.session
        self.call = connection.call
        self.pipeline = connection.pipeline

    def error(self, op: int, path: str | None = None, **fields: Any) -> int:
        return self.call(Request(op, path, **fields)).error

    def ok(self, op: int, path: str | None = None, **fields: Any) -> Result:
        reply = self.call(Request(op, path, **fields))
        assert not reply.error, f"{path}: {reply}"
        assert op != Op.MULTI or not any(it.error for it in reply.results), reply
        return reply

    def create(self, path: str, **fields: Any) -> str:
        return self.ok(Op.CREATE, path, **fields).path

    def fresh(self, op: int, path: str, **fields: Any) -> Result:
        """Reads a state that includes all writes that any client has seen."""
        return self.pipeline([self.barrier, Request(op, path, **fields)])[1]

    def stat(self, path: str) -> Stat:
        reply = self.fresh(Op.EXISTS, path)
        assert reply.stat, f"{path}: {reply}"
        return reply.stat

    def take_events(self) -> list[Event]:
        """Returns the new events, up to the last write that any client has seen."""
        self.call(self.barrier)
        events = self.connection.events
        self.connection.events = []
        return events


class Fixture:
    """The servers as one test sees them. The test owns the subtree `base`."""

    def __init__(self, endpoints: list[str], is_reference: bool) -> None:
        self.endpoints = endpoints
        self.is_reference = is_reference
        self.base = f"/pitfall-{secrets.token_hex(4)}"
        self.connections: list[Connection] = []
        self.control = os.environ.get("SERVER_CTL") if len(endpoints) >= 3 else None

    def path(self, name: str) -> str:
        return f"{self.base}/{name}"

    def endpoint(self, node: int) -> str:
        return self.endpoints[node % len(self.endpoints)]

    def raw(self, node: int = 0) -> Connection:
        connection = Connection(self.endpoint(node))
        self.connections.append(connection)
        return connection

    def client(self, node: int = 0, session: Session | None = None) -> Client:
        connection = connect(self.endpoint(node), session or Session())
        self.connections.append(connection)
        # On ZooKeeper's leader, sync can miss a write that a follower has already answered.
        return Client(connection, multi() if self.is_reference else SYNC)

    def clients(self) -> list[Client]:
        """One client on each server."""
        return [self.client(node) for node in range(len(self.endpoints))]

    def set_up(self) -> None:
        client = self.client()
        client.create(self.base)
        client.ok(Op.CLOSE_SESSION)

    def tear_down(self) -> None:
        for connection in self.connections:
            connection.close()
        for session in {it.session for it in self.connections if it.session.id}:
            with suppress(ConnectionClosed):
                self.client(session=session).call(Request(Op.CLOSE_SESSION))
        client = self.client()
        client.ok(Op.AUTH, data=SUPER_CREDENTIALS)
        paths: list[str] = []
        level = [self.base]
        while level:
            paths += level
            replies = client.pipeline(Request(Op.GET_CHILDREN, it) for it in level)
            level = [
                f"{path}/{name}"
                for path, it in zip(level, replies)
                for name in it.names
            ]
        replies = client.pipeline(Request(Op.DELETE, it) for it in reversed(paths))
        assert replies[-1].error in (Error.OK, Error.NO_NODE), replies[-1]
        client.ok(Op.CLOSE_SESSION)
        for connection in self.connections:
            connection.close()

    def mode(self, node: int) -> str | None:
        with suppress(ConnectionClosed, ConnectionError):
            text = four_letter_word(self.endpoint(node), "srvr")
            if found := re.search(
                r"^Mode: (leader|follower|standalone)$", text, re.MULTILINE
            ):
                return found[1]
        return None

    def leader_first(self) -> list[int]:
        """Waits until all servers are serving, and returns their numbers."""
        nodes = range(len(self.endpoints))
        wait_until(lambda: all(map(self.mode, nodes)), "all servers are serving")
        return sorted(nodes, key=lambda node: self.mode(node) != "leader")

    def require_control(self) -> None:
        if not self.control:
            raise Skipped("needs three servers and SERVER_CTL")

    def _control(self, verb: str, nodes: list[int]) -> None:
        def run(node: int) -> None:
            assert self.control
            command = self.control.replace("{verb}", verb).replace("{i}", str(node + 1))
            subprocess.run(command, shell=True, check=True, stdout=subprocess.DEVNULL)

        # A command may wait for its server to serve, which needs a quorum.
        with ThreadPoolExecutor(len(nodes)) as pool:
            list(pool.map(run, nodes))

    @contextmanager
    def stopped(self, nodes: list[int]) -> Iterator[None]:
        self._control("stop", nodes)
        try:
            yield
        finally:
            self._control("run", nodes)
            self.leader_first()
