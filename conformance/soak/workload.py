"""A steady mix of operations, on data of a constant size with ever new names."""

import logging
import os
import random
import sys
import threading
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import count

from harness import wire
from harness.credentials import key_of
from soak.nodes import Nodes
from soak.samples import OPERATIONS_PER_SECOND

sys.path.append(os.environ["KAZOO_DIR"])

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import NoNodeError
from kazoo.security import OPEN_ACL_UNSAFE, make_digest_acl

VALUE_COUNT = 125
VALUE_BYTES = 8192
# A node records its history only while all data fits into a quarter of its limit.
LARGE_VALUE_BYTES = (900_000, 100_000, 100_000, 100_000, 100_000, 100_000)
ITEM_COUNT = 500
ITEM_BYTES = 256
RECENT_COUNT = 10
SESSION_TIMEOUT_SECONDS = 30
# Abandoned sessions remain until they expire. With a long timeout, their number would
# follow the machine's speed by more than the verdict tolerates.
SHORT_SESSION_TIMEOUT_MILLIS = 4000
WAIT_SECONDS = 60
LOCK_HOLD_SECONDS = 0.1


@dataclass
class Tally:
    """What has happened since the last sample."""

    counts: Counter[str] = field(default_factory=Counter)
    latencies: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))


class RecentPaths:
    """Hands out new paths, and deletes the old ones, whatever a failure left there."""

    def __init__(self, client: KazooClient, parent: str, size: int) -> None:
        client.ensure_path(parent)
        self.parent = parent
        self.size = size
        self.numbers = count()
        self.paths: deque[str] = deque()

    def next(self, client: KazooClient) -> str:
        while len(self.paths) >= self.size:
            with suppress(NoNodeError):
                client.delete(self.paths[0], recursive=True)
            self.paths.popleft()
        self.paths.append(f"{self.parent}/{next(self.numbers):010}")
        return self.paths[-1]


class Workload:
    def __init__(self, nodes: Nodes) -> None:
        logging.getLogger("kazoo").setLevel(logging.CRITICAL)
        # Kazoo would otherwise parse all of the system's CAs for each connection.
        os.environ["SSL_CERT_FILE"] = str(nodes.service.authority.certificate)
        self.nodes = nodes
        self.mutex = threading.Lock()
        self.tally = Tally()
        self.stopped = threading.Event()
        self.clients = {node: self.connect(node) for node in nodes.service.nodes}
        client = self.clients[1]
        client.ensure_path("/values")
        client.ensure_path("/sessions")
        for number in range(VALUE_COUNT):
            client.create(f"/values/{number}", random.randbytes(VALUE_BYTES))
        for number, size in enumerate(LARGE_VALUE_BYTES):
            client.create(f"/large/{number}", random.randbytes(size), makepath=True)
        self.items = RecentPaths(client, "/items", ITEM_COUNT)
        self.groups = RecentPaths(client, "/groups", RECENT_COUNT)
        self.watched = RecentPaths(client, "/watched", RECENT_COUNT)
        self.locks = RecentPaths(client, "/locks", RECENT_COUNT)

    def connect(self, node: int) -> KazooClient:
        """The client stays with its node, so that each node keeps its share."""
        client = KazooClient(
            self.nodes.secure_address(node),
            SESSION_TIMEOUT_SECONDS,
            connection_retry={"max_tries": -1, "max_delay": 1},
            use_ssl=True,
            check_hostname=True,
            ca=self.nodes.service.authority.certificate,
            certfile=self.nodes.client_certificate,
            keyfile=key_of(self.nodes.client_certificate),
        )
        client.start(WAIT_SECONDS)
        client.add_listener(self.count_loss)
        return client

    def count_loss(self, state: str) -> None:
        if state == KazooState.SUSPENDED:
            self.count("lost_connections")
        elif state == KazooState.LOST:
            self.count("lost_sessions")

    def count(self, name: str) -> None:
        with self.mutex:
            self.tally.counts[name] += 1

    @contextmanager
    def timed(self, name: str) -> Iterator[None]:
        began = time.monotonic()
        yield
        with self.mutex:
            self.tally.latencies[name].append(time.monotonic() - began)

    def take_tally(self) -> Tally:
        with self.mutex:
            tally, self.tally = self.tally, Tally()
        return tally

    def start(self) -> None:
        operations = {
            "sets": self.set_value,
            "gets": self.get_value,
            "large_values": self.set_and_get_large_value,
            "replacements": self.replace_item,
            "multis": self.commit_multi,
            "watches": self.fire_watches,
            "locks": self.hand_over_lock,
            "closed_sessions": self.close_session,
            "abandoned_sessions": self.abandon_session,
            "backups": self.back_up,
        }
        for job in operations.items():
            threading.Thread(target=self.repeat, args=job, daemon=True).start()

    def repeat(self, name: str, operation: Callable[[], None]) -> None:
        while not self.stopped.is_set():
            # Random intervals keep the operations from falling into step.
            interval = random.uniform(0.5, 1.5) / OPERATIONS_PER_SECOND[name]
            due = time.monotonic() + interval
            try:
                operation()
                self.count(name)
            except Exception as error:  # noqa: BLE001
                if self.stopped.is_set():
                    return
                self.count("errors")
                print(f"{time.strftime('%T')} {name}: {error!r}\n", end="")
            time.sleep(max(0, due - time.monotonic()))

    def pick_node(self) -> int:
        connected = [node for node, client in self.clients.items() if client.connected]
        return random.choice(connected or list(self.clients))

    def pick_client(self) -> KazooClient:
        return self.clients[self.pick_node()]

    def set_value(self) -> None:
        path = f"/values/{random.randrange(VALUE_COUNT)}"
        with self.timed("write"):
            self.pick_client().set(path, random.randbytes(VALUE_BYTES))

    def get_value(self) -> None:
        with self.timed("read"):
            self.pick_client().get(f"/values/{random.randrange(VALUE_COUNT)}")

    def set_and_get_large_value(self) -> None:
        client = self.pick_client()
        number = random.randrange(len(LARGE_VALUE_BYTES))
        client.set(f"/large/{number}", random.randbytes(LARGE_VALUE_BYTES[number]))
        client.get(f"/large/{number}")

    def replace_item(self) -> None:
        """Each item has an ACL of its own, since servers share equal ones."""
        client = self.pick_client()
        path = self.items.next(client)
        acl = [*OPEN_ACL_UNSAFE, make_digest_acl(path, "password", read=True)]
        client.create(path, random.randbytes(ITEM_BYTES), acl)

    def commit_multi(self) -> None:
        client = self.pick_client()
        path = self.groups.next(client)
        multi = client.transaction()
        multi.create(path)
        multi.create(f"{path}/child")
        multi.check(path, 0)
        multi.set_data(path, random.randbytes(ITEM_BYTES))
        multi.delete(f"{path}/child")
        for result in multi.commit():
            if isinstance(result, Exception):
                raise result

    def fire_watches(self) -> None:
        watcher, writer = self.pick_client(), self.pick_client()
        path = self.watched.next(writer)
        created, has_child = threading.Event(), threading.Event()
        watcher.exists(path, lambda _event: created.set())
        writer.create(path)
        expect_event(created)
        watcher.get_children(path, lambda _event: has_child.set())
        writer.create(f"{path}/child")
        expect_event(has_child)

    def hand_over_lock(self) -> None:
        holder, waiter = self.pick_client(), self.pick_client()
        path = self.locks.next(holder)
        held, awaited = holder.Lock(path), waiter.Lock(path)

        def release() -> None:
            # After a failure, the waiter times out, which counts as the error.
            with suppress(Exception):
                held.release()

        held.acquire(timeout=WAIT_SECONDS)
        threading.Timer(LOCK_HOLD_SECONDS, release).start()
        awaited.acquire(timeout=WAIT_SECONDS)
        awaited.release()

    def open_session(self) -> wire.Session:
        """The session has an ephemeral node, and a watch that never fires."""
        address = self.nodes.secure_address(self.pick_node())
        session = wire.Session(
            address, self.nodes.client_tls, SHORT_SESSION_TIMEOUT_MILLIS
        )
        session.create_ephemeral(f"/sessions/{session.id:x}")
        # The reply is NoNode, but the watch is set.
        with suppress(wire.ServerError):
            session.watch(f"/absent/{session.id:x}")
        return session

    def close_session(self) -> None:
        self.open_session().close()

    def abandon_session(self) -> None:
        session = self.open_session()
        session.input.close()
        session.socket.close()

    def back_up(self) -> None:
        self.nodes.back_up(self.pick_node())


def expect_event(event: threading.Event) -> None:
    if not event.wait(WAIT_SECONDS):
        raise TimeoutError("the watch did not fire")
