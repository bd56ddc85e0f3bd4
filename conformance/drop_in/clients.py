"""Clients that run through all switches."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager, suppress

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import NodeExistsError
from wire import Flags, Request

from migration.checks import expect_equal, expect_eventually, retry, super_client
from migration.load import Writer

LOCK = "/contended"
CONTENDERS = 2
HOLD_SECONDS = 0.1
STEADY_PARENT = "/steady"
WRITE_INTERVAL_SECONDS = 0.01


class PersistentWriter(Writer):
    """Creates no node that a server could delete before the last round."""

    def create(self, flags: Flags) -> Request:
        transient = (Flags.CONTAINER, Flags.EPHEMERAL, Flags.EPHEMERAL_SEQUENTIAL)
        return super().create(Flags.PERSISTENT if flags in transient else flags)

    def short_session_paths(self, prefix: str) -> list[str]:
        return []


class SteadyWriter:
    """Creates one node after the other, and measures the pauses between them."""

    def __init__(self, client: KazooClient) -> None:
        self.client = client
        self.acknowledged = 0
        self.longest_pause = 0.0
        self.failure: Future[None] = Future()
        client.ensure_path(STEADY_PARENT)
        threading.Thread(target=self.write, daemon=True).start()

    def write(self) -> None:
        try:
            while True:
                began = time.monotonic()
                with suppress(NodeExistsError):
                    retry(self.client.create, f"{STEADY_PARENT}/{self.acknowledged}")
                self.longest_pause = max(self.longest_pause, time.monotonic() - began)
                self.acknowledged += 1
                time.sleep(WRITE_INTERVAL_SECONDS)
        except Exception as error:  # noqa: BLE001
            self.failure.set_exception(error)

    def expect_progress(self) -> None:
        target = self.acknowledged + 2
        expect_eventually(
            "a write succeeds",
            lambda: self.acknowledged >= target or self.failure.done(),
        )
        if self.failure.done():
            self.failure.result()

    def expect_acknowledged_writes(self, client: KazooClient) -> None:
        names = {str(number) for number in range(self.acknowledged)}
        retry(client.sync, STEADY_PARENT)
        lost = names - set(retry(client.get_children, STEADY_PARENT))
        expect_equal("lost writes", lost, set())


class Contenders:
    """Clients that take turns at one lock."""

    def __init__(self, stack: ExitStack, endpoints: str) -> None:
        # The czxid of each holder's node.
        self.tokens: list[int] = []
        self.states: list[str] = []
        self.critical_section = threading.Lock()
        self.may_contend = threading.Event()
        self.may_contend.set()
        self.idle: set[KazooClient] = set()
        self.failure: Future[None] = Future()
        for _ in range(CONTENDERS):
            client = stack.enter_context(super_client(endpoints))
            client.add_listener(self.states.append)
            threading.Thread(target=self.contend, args=[client], daemon=True).start()

    def contend(self, client: KazooClient) -> None:
        try:
            while True:
                if not self.may_contend.is_set():
                    self.idle.add(client)
                    self.may_contend.wait()
                self.take_turn(client)
        except Exception as error:  # noqa: BLE001
            if not self.failure.done():
                self.failure.set_exception(error)

    def take_turn(self, client: KazooClient) -> None:
        lock = client.Lock(LOCK)
        with lock:
            is_alone = self.critical_section.acquire(blocking=False)
            expect_equal("the lock has one holder", is_alone, True)
            time.sleep(HOLD_SECONDS)
            self.tokens.append(retry(client.exists, f"{LOCK}/{lock.node}").czxid)
            self.critical_section.release()

    def expect_progress(self) -> None:
        target = len(self.tokens) + CONTENDERS + 1
        expect_eventually(
            "the lock changes hands",
            lambda: len(self.tokens) >= target or self.failure.done(),
        )
        if self.failure.done():
            self.failure.result()
        expect_equal("expired sessions", self.states.count(KazooState.LOST), 0)
        tokens = self.tokens.copy()
        expect_equal("the fencing tokens", tokens, sorted(set(tokens)))

    @contextmanager
    def paused(self) -> Iterator[None]:
        self.idle.clear()
        self.may_contend.clear()
        expect_eventually("the contenders pause", lambda: len(self.idle) == CONTENDERS)
        yield
        self.may_contend.set()
