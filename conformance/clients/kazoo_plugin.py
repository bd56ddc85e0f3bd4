"""A pytest plugin that points kazoo's test harness at running servers."""

import json
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest
from kazoo.testing import harness

from harness.credentials import Authority, key_of

CONTROL_TIMEOUT_SECONDS = 180
OUT_OF_SCOPE = {
    "TestReadOnlyMode": "needs nodes that run from zoo.cfg; see drop-in/read-only",
    "TestSASLGSSAPIAuthentication": "needs Kerberos",
    "TestBuildEnvironment": "checks kazoo's own build",
    "test_connection_dropped": "races a reply against the client's own disconnect",
    # These test only the client, and would reach whatever runs at their addresses.
    "test_slow_connect": "connects to port 2181",
    "test_connection_timeout": "connects to port 9",
    "test_invalid_hostname": "connects to the host nosuchhost",
}
TESTS_OF_SECURED_SERVERS = (
    "TestSSLClient",
    "TestLegacySASLDigestAuthentication",
    "TestSASLDigestAuthentication",
)
TESTS_THAT_STOP_SERVERS = (
    "test_update_host_list",
    "test_request_queuing_session_recovered",
    "test_request_queuing_session_expired",
)


@dataclass
class Server:
    number: int
    address: str
    secure_address: str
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

    def get_ssl_client_configuration(self) -> dict[str, bytes]:
        authority = Authority(Path(os.environ["AUTHORITY_DIR"]))
        certificate = authority.directory / "kazoo.crt"
        if not certificate.exists():
            authority.issue("kazoo", "/CN=kazoo")
        return {
            "client_key": key_of(certificate).read_bytes(),
            "client_cert": certificate.read_bytes(),
            "ca_cert": authority.certificate.read_bytes(),
        }


def pytest_configure() -> None:
    endpoints = zip(
        os.environ["ENDPOINTS"].split(","),
        os.environ["TLS_ENDPOINTS"].split(","),
        strict=True,
    )
    cluster = Cluster(Server(number, *pair) for number, pair in enumerate(endpoints, 1))
    harness.get_global_cluster = lambda: cluster


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items[:] = items[int(os.environ["SHARD"]) :: int(os.environ["SHARD_COUNT"])]
    reasons = dict(OUT_OF_SCOPE)
    if "SERVER_CTL" not in os.environ:
        reasons.update(dict.fromkeys(TESTS_THAT_STOP_SERVERS, "stops a server"))
    if "AUTHORITY_DIR" not in os.environ:
        reasons.update(dict.fromkeys(TESTS_OF_SECURED_SERVERS, "needs TLS or SASL"))
    for item in items:
        for part in reasons.keys() & item.nodeid.split("::"):
            item.add_marker(pytest.mark.skip(reason=f"out of scope: {reasons[part]}"))


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.passed and report.when != "call":
        return
    record = [report.nodeid.rsplit("/", 1)[-1], report.outcome, report.longreprtext]
    with open("results.jsonl", "a") as results:
        results.write(json.dumps(record) + "\n")
