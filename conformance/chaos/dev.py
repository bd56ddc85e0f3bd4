"""Runs `dev --chaos=manual`, and calls its control URL."""

import json
import subprocess
from contextlib import ExitStack
from typing import Any
from urllib.request import Request, urlopen

from kazoo.client import KazooClient

from harness.ensemble import STOP_TIMEOUT_SECONDS
from migration.checks import DEADLINE_SECONDS

RETRY_FOREVER = {"max_tries": -1, "delay": 0.02, "max_delay": 0.2}


class Dev(ExitStack):
    def __init__(self, *options: str) -> None:
        super().__init__()
        command = ["zabkeeper", "dev", "--chaos=manual", "--output=json"]
        self.process = subprocess.Popen(
            [*command, "--watch-stdin", *options],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        self.callback(self.stop)
        assert self.process.stdout
        self.ready = json.loads(self.process.stdout.readline())
        self.endpoints: str = self.ready["zookeeper"]
        self.control_url: str = self.ready["chaos"]["control"]

    def stop(self) -> None:
        if self.process.returncode is None:
            output, _ = self.process.communicate(timeout=STOP_TIMEOUT_SECONDS)
            events = [json.loads(line) for line in output.splitlines()]
            assert all(event["event"] != "ended" for event in events), events
            assert self.process.returncode == 0

    def connect(
        self, timeout_seconds: int = 40, node: int | None = None
    ) -> KazooClient:
        client = KazooClient(
            self.endpoints if node is None else self.endpoints.split(",")[node],
            timeout=timeout_seconds,
            connection_retry=RETRY_FOREVER,
            command_retry=RETRY_FOREVER,
        )
        client.start(DEADLINE_SECONDS)
        self.callback(client.close)
        self.callback(client.stop)
        return client

    def call(self, method: str, body: bytes | None = None, **headers: str) -> Any:
        request = Request(self.control_url, body, headers, method=method)
        with urlopen(request, timeout=DEADLINE_SECONDS) as reply:
            return json.load(reply)

    def inject(self, fault: str, **fields: object) -> None:
        self.call("POST", json.dumps({"fault": fault, **fields}).encode())

    def fired(self, *fields: str) -> list[tuple[Any, ...]]:
        """These fields of each fault so far."""
        return [tuple(map(fault.get, fields)) for fault in self.call("GET")["fired"]]

    def reset(self) -> None:
        self.call("DELETE")


def current_children(client: KazooClient, path: str) -> list[str]:
    client.retry(client.sync, path)
    return client.retry(client.get_children, path)
