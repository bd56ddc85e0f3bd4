"""A pytest plugin that points kazoo's test harness at running servers."""

import json
import os
import subprocess
from dataclasses import dataclass

import pytest
from kazoo.testing import harness

CONTROL_TIMEOUT_SECONDS = 180
OUT_OF_SCOPE = {
    "TestReadOnlyMode": "needs read-only mode",
    "TestSSLClient": "needs TLS",
    "TestLegacySASLDigestAuthentication": "needs SASL",
    "TestSASLDigestAuthentication": "needs SASL",
    "TestSASLGSSAPIAuthentication": "needs Kerberos",
    "TestBuildEnvironment": "checks kazoo's own build",
    "test_connection_dropped": "races a reply against the client's own disconnect",
    # These test only the client, and would reach whatever runs at their addresses.
    "test_slow_connect": "connects to port 2181",
    "test_connection_timeout": "connects to port 9",
    "test_invalid_hostname": "connects to the host nosuchhost",
}
TESTS_THAT_STOP_SERVERS = (
    "test_update_host_list",
    "test_request_queuing_session_recovered",
    "test_request_queuing_session_expired",
)


@dataclass
class Server:
    number: int
    address: str
    running: bool = True

    def control(self, verb: str) -> None:
        command = os.environ["SERVER_CTL"].format(verb=verb, i=self.number)
        subprocess.run(command, shell=True, check=True, timeout=CONTROL_TIMEOUT_SECONDS)

    def stop(self) -> None:
        self.control("stop")

    def run(self) -> None:
        self.control("run")


class Cluster(list[Server]):
    """Kazoo's harness starts and ends its cluster, but ours outlives the tests."""

    def start(self) -> None:
        pass

    def terminate(self) -> None:
        pass

    def get_logs(self) -> list[str]:
        return []


def pytest_configure() -> None:
    endpoints = enumerate(os.environ["ENDPOINTS"].split(","), 1)
    cluster = Cluster(Server(number, address) for number, address in endpoints)
    harness.get_global_cluster = lambda: cluster


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items[:] = items[int(os.environ["SHARD"]) :: int(os.environ["SHARD_COUNT"])]
    reasons = dict(OUT_OF_SCOPE)
    if "SERVER_CTL" not in os.environ:
        reasons.update(dict.fromkeys(TESTS_THAT_STOP_SERVERS, "stops a server"))
    for item in items:
        for part in reasons.keys() & item.nodeid.split("::"):
            item.add_marker(pytest.mark.skip(reason=f"out of scope: {reasons[part]}"))


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.passed and report.when != "call":
        return
    record = [report.nodeid.rsplit("/", 1)[-1], report.outcome, report.longreprtext]
    with open("results.jsonl", "a") as results:
        results.write(json.dumps(record) + "\n")
