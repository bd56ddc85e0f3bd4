"""Holds a ZooKeeper session in the lab, and writes five znodes a second.

Usage: writer.py HOSTS OPTIONS, where OPTIONS is JSON with further arguments for kazoo.
For each line of its input, it waits for one more write, and prints a report in JSON.
"""

import json
import logging
import sys
import threading
import time

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError, SequentialThreadingHandler

PARENT = "/writes"
ERRORS = (KazooException, KazooTimeoutError)


class Handler(SequentialThreadingHandler):
    """Kazoo would wait a whole session timeout for the address of a deleted pod."""

    def create_connection(self, *args: object, **kwargs: object) -> object:
        return super().create_connection(*args, **{**kwargs, "timeout": 1})


class Writer:
    def __init__(self, hosts: str, options: dict[str, object]) -> None:
        retry = {"max_tries": -1, "delay": 0.1, "backoff": 1, "max_jitter": 0.1}
        self.client = KazooClient(
            hosts, timeout=30, connection_retry=retry, handler=Handler(), **options
        )
        self.client.start(300)
        self.client.ensure_path(PARENT)
        self.sessions: set[int] = set()
        self.acknowledged: list[str] = []
        self.pause = 0.0

    def write(self) -> None:
        last = time.monotonic()
        while True:
            time.sleep(0.2)
            try:
                reply = self.client.create_async(f"{PARENT}/", sequence=True)
                name = reply.get(timeout=5).rpartition("/")[2]
            except ERRORS:
                continue
            self.pause = max(self.pause, time.monotonic() - last)
            last = time.monotonic()
            if client_id := self.client.client_id:
                self.sessions.add(client_id[0])
            self.acknowledged.append(name)

    def report(self) -> dict[str, float]:
        # The next acknowledgement may belong to a write that began before this call.
        count = len(self.acknowledged) + 2
        while len(self.acknowledged) < count:
            time.sleep(0.1)
        expected = self.acknowledged[:count]
        present = self.client.retry(self.client.get_children, PARENT)
        report = {
            "writes": count,
            # A tree that began again would repeat the sequence numbers.
            "lost": count - len(set(expected) & set(present)),
            "sessions": len(self.sessions),
            "pause": self.pause,
        }
        self.pause = 0.0
        return report


if __name__ == "__main__":
    logging.disable()
    writer = Writer(sys.argv[1], json.loads(sys.argv[2]))
    threading.Thread(target=writer.write, daemon=True).start()
    for _ in sys.stdin:
        print(json.dumps(writer.report()), flush=True)
