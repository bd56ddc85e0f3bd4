"""Kazoo's Lock, Election, LockingQueue and TreeCache, as a workload for `faults.py`."""

import itertools
import logging
import os
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import suppress

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import (
    ConnectionLoss,
    NodeExistsError,
    NoNodeError,
    SessionExpiredError,
    SessionMovedError,
)
from kazoo.recipe.cache import TreeCache

STEP_SECONDS = 0.1
CACHE_TIMEOUT_SECONDS = 60
RETRY_FOREVER = {"max_tries": -1, "delay": 0.1, "backoff": 1}
CONNECTION_ERRORS = (ConnectionLoss, SessionExpiredError, SessionMovedError)

# Makes a change of state and its event one step.
event_lock = threading.RLock()
finishing = threading.Event()


def emit(*words: object) -> None:
    with event_lock:
        print(*words, flush=True)


def exit_on_error(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def spawn(function: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=function, daemon=True)
    thread.start()
    return thread


def retry(function: Callable[..., object], *arguments: object) -> None:
    while True:
        with suppress(*CONNECTION_ERRORS):
            function(*arguments)
            return
        time.sleep(STEP_SECONDS)


class Participant:
    def __init__(self, number: int, endpoints: str, session_timeout: float) -> None:
        self.number = number
        self.is_connected = False
        self.held: set[str] = set()
        self.client = KazooClient(
            endpoints,
            timeout=session_timeout,
            connection_retry=RETRY_FOREVER,
            command_retry=RETRY_FOREVER,
        )
        self.client.add_listener(self.on_state)
        self.client.start(timeout=60)

    def start_cache(self) -> None:
        self.cache = TreeCache(self.client, "/cache")
        self.cache.listen_fault(self.on_cache_error)
        # If the connection is lost here, the cache loads after the reconnection.
        with suppress(*CONNECTION_ERRORS):
            self.cache.start()

    def on_cache_error(self, error: Exception) -> None:
        # After a reconnection, TreeCache iterates over children that another of its
        # threads may change. It then stops refreshing them, on ZooKeeper too.
        if "dictionary changed size" in str(error):
            print("replacing a cache after a race in kazoo", file=sys.stderr)
            self.cache.close()
            spawn(self.start_cache)

    def on_state(self, state: str) -> None:
        with event_lock:
            self.is_connected = state == KazooState.CONNECTED
            if not self.is_connected:
                self.release("lock")
                self.release("election")

    def acquire(self, recipe: str) -> None:
        with event_lock:
            if self.is_connected:
                self.held.add(recipe)
                emit("acquired", recipe, self.number)

    def release(self, recipe: str) -> None:
        with event_lock:
            if recipe in self.held:
                self.held.remove(recipe)
                emit("released", recipe, self.number)

    def contend_for_lock(self) -> None:
        lock = self.client.Lock("/lock")
        while not finishing.is_set():
            retry(lock.acquire)
            self.acquire("lock")
            time.sleep(STEP_SECONDS)
            # An isolated holder blocks here, and still relies on the lock.
            with suppress(*CONNECTION_ERRORS):
                self.client.set("/lock", b"")
            self.release("lock")
            retry(lock.release)

    def stand_for_election(self) -> None:
        def lead() -> None:
            self.acquire("election")
            while "election" in self.held and not finishing.wait(STEP_SECONDS):
                pass
            self.release("election")

        election = self.client.Election("/election")
        while not finishing.is_set():
            with suppress(*CONNECTION_ERRORS):
                election.run(lead)
            retry(election.lock.release)

    def produce(self) -> None:
        queue = self.client.LockingQueue("/queue")
        for count in itertools.count():
            if finishing.wait(4 * STEP_SECONDS):
                return
            item = f"{self.number}-{count}"
            emit("put", item)
            with suppress(*CONNECTION_ERRORS):
                queue.put(item.encode())
                emit("acked", item)

    def consume_one(self) -> None:
        # A new object, because a queue cannot forget an item whose lock has expired.
        queue = self.client.LockingQueue("/queue")
        if len(queue) > 0 and (item := queue.get(timeout=1)):
            emit("took", item.decode())
            queue.consume()

    def consume(self) -> None:
        while not finishing.wait(2 * STEP_SECONDS):
            with suppress(NoNodeError, *CONNECTION_ERRORS):
                self.consume_one()

    def write_tree(self, expected: dict[str, str]) -> None:
        """Changes each node at most twice, so no later event hides a missed one."""
        for step in itertools.count():
            if finishing.wait(2 * STEP_SECONDS):
                return
            with suppress(NodeExistsError):
                retry(self.client.create, f"/cache/{step}", b"created")
            expected[str(step)] = "created"
            earlier = str(step - 10)
            if earlier in expected and step % 3 == 0:
                retry(self.client.set, f"/cache/{earlier}", b"changed")
                expected[earlier] = "changed"
            elif earlier in expected and step % 3 == 1:
                with suppress(NoNodeError):
                    retry(self.client.delete, f"/cache/{earlier}")
                del expected[earlier]
            emit("wrote")

    def cached_tree(self) -> dict[str, str]:
        names = self.cache.get_children("/cache", ())
        nodes = {name: self.cache.get_data(f"/cache/{name}") for name in names}
        return {name: node.data.decode() for name, node in nodes.items() if node}


def report_caches(participants: list[Participant], expected: dict[str, str]) -> None:
    emit("expected", *map("=".join, expected.items()))
    deadline = time.monotonic() + CACHE_TIMEOUT_SECONDS
    for participant in participants:
        while participant.cached_tree() != expected and time.monotonic() < deadline:
            time.sleep(STEP_SECONDS)
        nodes = participant.cached_tree().items()
        emit("cached", participant.number, *map("=".join, nodes))


def main(session_timeout: str, *client_endpoints: str) -> None:
    # Kazoo logs a traceback for each lost connection.
    logging.disable(logging.ERROR)
    threading.excepthook = exit_on_error
    participants = [
        Participant(number, endpoints, float(session_timeout))
        for number, endpoints in enumerate(client_endpoints)
    ]
    participants[0].client.create("/cache")
    expected: dict[str, str] = {}
    threads = [spawn(lambda: participants[0].write_tree(expected))]
    for it in participants:
        it.start_cache()
        tasks = (it.contend_for_lock, it.stand_for_election, it.produce, it.consume)
        threads += [spawn(task) for task in tasks]

    sys.stdin.read()
    finishing.set()
    for thread in threads:
        thread.join()
    report_caches(participants, expected)
    # Closing the sessions frees items whose consumer missed the reply to its lock.
    for participant in participants:
        participant.cache.close()
        participant.client.stop()
    last = Participant(len(participants), client_endpoints[0], float(session_timeout))
    while len(last.client.LockingQueue("/queue")) > 0:
        last.consume_one()
    emit("done")


if __name__ == "__main__":
    main(*sys.argv[1:])
