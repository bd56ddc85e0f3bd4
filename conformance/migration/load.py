"""A seeded mix of pipelined writes, and a record of those that were acknowledged."""

import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import replace

from connection import Connection, ConnectionClosed, Session, connect
from wire import (
    ALL,
    CREATES,
    OPEN_ACL,
    READ,
    SUPER_CREDENTIALS,
    Acl,
    AclEntry,
    Flags,
    Op,
    Request,
    Result,
    digest_id,
)

from harness.ensemble import MAX_SESSION_MILLIS
from migration.checks import expect_equal, expect_eventually
from migration.tree import Tree

PARENTS = ("/load", "/load/a", "/load/a/b", "/load/ü ñ")
WRITERS = 3
PIPELINE_DEPTH = 25
# Names repeat, so that nodes are deleted and created again.
NAMES_PER_PARENT = 100
TTL_MILLIS = 3_600_000
# Above the buffer of ZooKeeper's log, so that such a record takes several writes.
LARGE_VALUE_BYTES = 10_000
CREATE_OPS = {
    Flags.CONTAINER: Op.CREATE_CONTAINER,
    Flags.TTL: Op.CREATE_TTL,
    Flags.TTL_SEQUENTIAL: Op.CREATE_TTL,
}


def open_session(endpoint: str) -> Connection:
    connection = connect(endpoint, Session(timeout_millis=MAX_SESSION_MILLIS))
    connection.call(Request(Op.AUTH, data=SUPER_CREDENTIALS))
    return connection


class Writer:
    """Changes only nodes that it has created, so it knows their state."""

    def __init__(self, name: str, rng: random.Random) -> None:
        self.name = name
        self.rng = rng
        self.acknowledged = 0
        # The data and ACL of each node, or None after its deletion.
        self.nodes: dict[str, tuple[bytes | None, Acl | None] | None] = {}
        # Paths whose latest request got no reply.
        self.uncertain: set[str | None] = set()
        self.created: list[str] = []

    def data(self) -> bytes | None:
        size = self.rng.choices(
            (None, 0, self.rng.randrange(200), LARGE_VALUE_BYTES), (10, 10, 77, 3)
        )[0]
        return None if size is None else self.rng.randbytes(size)

    def acl(self) -> Acl:
        # New ACLs keep appearing, so that a fuzzy snapshot lacks some in its table.
        user = digest_id(b"user%d:password" % self.rng.randrange(1000))
        owner = AclEntry(self.rng.randint(1, ALL), "digest", user)
        network = AclEntry(ALL, "ip", f"127.{self.rng.randrange(9)}.0.0/16")
        readers = AclEntry(READ, "world", "anyone")
        return self.rng.choice(
            (OPEN_ACL, OPEN_ACL, (owner,), (readers, owner, network))
        )

    def own_path(self) -> str:
        return self.rng.choice(self.created or [f"/load/{self.name}"])

    def create(self, flags: Flags) -> Request:
        is_nested = self.rng.random() < 0.3
        parent = self.own_path() if is_nested else self.rng.choice(PARENTS)
        path = f"{parent}/{self.name}-{self.rng.randrange(NAMES_PER_PARENT)}"
        op = CREATE_OPS.get(flags) or self.rng.choice((Op.CREATE, Op.CREATE2))
        return Request(op, path, self.data(), self.acl(), flags, TTL_MILLIS)

    def change(self) -> Request:
        op = self.rng.choices((Op.CREATE, Op.SET_DATA, Op.DELETE), (5, 3, 2))[0]
        if op == Op.CREATE:
            return self.create(self.rng.choice((Flags.PERSISTENT, *Flags)))
        return Request(op, self.own_path(), self.data())

    def request(self) -> Request:
        op = self.rng.choices((Op.MULTI, Op.SET_ACL, None), (15, 10, 75))[0]
        if op == Op.SET_ACL:
            return Request(op, self.own_path(), acl=self.acl())
        if op == Op.MULTI:
            ops = [self.change() for _ in range(self.rng.randint(1, 4))]
            if self.rng.random() < 0.3:
                ops.append(Request(Op.CHECK, self.own_path(), version=0))
            return Request(op, ops=tuple(ops))
        return self.change()

    def record(self, request: Request, result: Result) -> None:
        if result.error or result.op in (Op.ERROR, Op.CHECK):
            return
        if request.op == Op.MULTI:
            for op, op_result in zip(request.ops, result.results, strict=True):
                self.record(op, op_result)
            return
        self.acknowledged += 1
        path = result.path or request.path or ""
        if request.op in CREATES:
            self.nodes[path] = (request.data, request.acl)
            self.created.append(path)
        elif request.op == Op.DELETE:
            self.nodes[path] = None
        elif node := self.nodes.get(path):
            data = request.data if request.op == Op.SET_DATA else node[0]
            acl = request.acl if request.op == Op.SET_ACL else node[1]
            self.nodes[path] = (data, acl)

    def send(self, connection: Connection, requests: list[Request]) -> None:
        connection.send(*requests)
        for position, request in enumerate(requests):
            try:
                self.record(request, connection.reply())
            except ConnectionClosed:
                for unanswered in requests[position:]:
                    self.uncertain |= {it.path for it in (unanswered, *unanswered.ops)}
                raise

    def short_session_paths(self, prefix: str) -> list[str]:
        return [f"{prefix}-{it}" for it in range(self.rng.randrange(4))]

    def run_short_session(self, endpoint: str) -> None:
        """Creates ephemeral nodes, and then closes or abandons their session."""
        with closing(Connection(endpoint)) as connection:
            connection.handshake(Session(timeout_millis=MAX_SESSION_MILLIS))
            prefix = f"{self.rng.choice(PARENTS)}/{self.name}-{connection.session.id}"
            paths = self.short_session_paths(prefix)
            create = Request(Op.CREATE, data=self.data(), flags=Flags.EPHEMERAL)
            known = len(self.created)
            self.send(connection, [replace(create, path=path) for path in paths])
            del self.created[known:]
            if self.rng.random() < 0.7:
                self.uncertain.update(paths)
                connection.call(Request(Op.CLOSE_SESSION))
                self.uncertain.difference_update(paths)
                self.nodes.update(dict.fromkeys(paths))

    def run(self, connection: Connection) -> None:
        """Writes until the server closes the connection."""
        with closing(connection), suppress(ConnectionClosed):
            while True:
                self.send(connection, [self.request() for _ in range(PIPELINE_DEPTH)])
                if self.rng.random() < 0.5:
                    self.run_short_session(connection.endpoint)


class Load:
    def __init__(self, seed: int, writer_type: type[Writer] = Writer) -> None:
        self.writer_type = writer_type
        self.seed = seed
        self.writers: list[Writer] = []

    def acknowledged(self) -> int:
        return sum(writer.acknowledged for writer in self.writers)

    @contextmanager
    def running(self, endpoints: list[str], writes: int) -> Iterator[None]:
        """Enters after `writes` more writes. The body must end the connections."""
        target = self.acknowledged() + writes
        pool = ThreadPoolExecutor(WRITERS)
        tasks = []
        for number in range(WRITERS):
            name = f"w{len(self.writers)}"
            writer = self.writer_type(name, random.Random(f"{self.seed} {name}"))
            self.writers.append(writer)
            connection = open_session(endpoints[number % len(endpoints)])
            tasks.append(pool.submit(writer.run, connection))
        pool.shutdown(wait=False)
        expect_eventually(
            "the servers acknowledge the load",
            lambda: self.acknowledged() >= target or all(it.done() for it in tasks),
        )
        yield
        for task in tasks:
            task.result()

    def expect_acknowledged_writes(self, tree: Tree) -> None:
        for writer in self.writers:
            for path, expected in writer.nodes.items():
                if path not in writer.uncertain:
                    node = tree.get(path)
                    actual = (node.data, node.acl) if node else None
                    expect_equal(f"the last write to {path}", actual, expected)
