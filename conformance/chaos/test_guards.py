"""Bad input is refused, and no node outlives `dev`."""

import json
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.error import HTTPError

import pytest

from chaos.dev import Dev
from harness import wire
from migration.checks import DEADLINE_SECONDS, expect_eventually

MAX_MILLIS = 120_000


@contextmanager
def refused(status: int, hint: str = "") -> Iterator[None]:
    with pytest.raises(HTTPError) as refusal:
        yield
    assert refusal.value.code == status
    assert hint in json.load(refusal.value)["error"]


@pytest.mark.parametrize(
    ("arguments", "hint"),
    [
        ("server --chaos", "--chaos"),
        ("dev --chaos=sometimes", "manual"),
        ("dev --chaos --data-dir data", "--data-dir"),
        ("dev --chaos --tls", "--tls"),
        ("dev --chaos --nodes 5", "--nodes"),
        ("dev --chaos --set ZooKeeperAddr=127.0.0.1:2182", "is no setting"),
        ("dev --chaos=manual --seed 7", "--seed"),
        ("dev --seed 7", "--chaos"),
    ],
)
def test_wrong_options_are_refused(arguments: str, hint: str) -> None:
    command = ["zabkeeper", *arguments.split(), "--watch-stdin"]
    result = subprocess.run(command, input=b"", capture_output=True, check=False)
    assert result.returncode == 2
    assert hint in result.stderr.decode()


@pytest.mark.parametrize(
    ("rule", "hint"),
    [
        ({"fault": "lose"}, "lose-reply"),
        ({"fault": "lose-reply", "path": "/a"}, "under"),
        ({"fault": "lose-reply", "op": "put"}, "create"),
        ({"fault": "lose-reply", "under": "locks"}, "/"),
        ({"fault": "lose-reply", "skip": -1}, "skip"),
        ({"fault": "disconnect", "op": "set"}, "session"),
        ({"fault": "delay"}, "ms"),
        ({"fault": "pause", "ms": MAX_MILLIS + 1}, str(MAX_MILLIS)),
        ({"fault": "random", "rate": 2}, "rate"),
    ],
)
def test_a_wrong_rule_gets_a_hint(dev: Dev, rule: object, hint: str) -> None:
    with refused(400, hint):
        dev.call("POST", json.dumps(rule).encode())
    assert dev.call("GET") == {"requests": 0, "pending": [], "fired": []}


def test_malformed_and_large_bodies_are_refused(dev: Dev) -> None:
    with refused(400):
        dev.call("POST", b"{")
    with refused(413):
        dev.call("POST", b'{"fault": "disconnect"}'.ljust(64 * 1024 + 1))


def test_an_unknown_session_is_refused(dev: Dev) -> None:
    with refused(404, "session"):
        dev.inject("expire", session="0x123456")


def test_a_second_fault_of_nodes_is_refused(dev: Dev) -> None:
    dev.inject("pause", ms=MAX_MILLIS)
    with refused(409):
        dev.inject("kill-leader")


def test_requests_of_web_pages_are_refused(dev: Dev) -> None:
    with refused(403):
        dev.call("GET", Origin="http://example.test")
    with refused(403):
        dev.call("GET", Host="example.test")


def test_pending_rules_are_limited(dev: Dev) -> None:
    for _ in range(1000):
        dev.inject("lose-reply")
    with refused(429):
        dev.inject("lose-reply")


@pytest.mark.parametrize("packet", [b"\xff\xff\xff\xff", b"\0\0\0\1x"])
def test_a_malformed_packet_closes_only_its_connection(dev: Dev, packet: bytes) -> None:
    client = dev.connect()
    states: list[str] = []
    client.add_listener(states.append)
    for address in map(wire.address, dev.endpoints.split(",")):
        with socket.create_connection(address, DEADLINE_SECONDS) as connection:
            connection.sendall(packet)
            with suppress(ConnectionResetError):
                assert connection.recv(1) == b""
    assert client.exists("/")
    assert states == []


def node_states(dev: Dev) -> list[str]:
    """The kernel's letter for each node that is alive."""
    states = []
    for node in dev.ready["nodes"]:
        with suppress(FileNotFoundError, ProcessLookupError):
            stat = Path(f"/proc/{node['pid']}/stat").read_text()
            states.append(stat.rpartition(") ")[2][0])
    return [state for state in states if state != "Z"]


@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM", "SIGKILL"])
def test_ending_dev_during_a_pause_leaves_no_node(name: str) -> None:
    with Dev() as dev:
        dev.inject("pause", ms=MAX_MILLIS)
        expect_eventually("stopped nodes", lambda: node_states(dev) == ["T"] * 3)
        dev.process.send_signal(signal.Signals[name])
        dev.process.wait(DEADLINE_SECONDS)
        expect_eventually("no node is left", lambda: not node_states(dev))
