"""Three nodes that run from zoo.cfg with TLS, and what can be measured on them."""

import json
import os
import ssl
import subprocess
import urllib.request
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path

from harness.credentials import key_of, write_key_store
from harness.deployment import VERSIONS, Deployment
from harness.errors import SetupError
from harness.network import SUBNET
from soak import heap
from soak.samples import HISTORY_BYTES

SECURE_PORT = 2281
ADMIN_PORT = 5004
METRICS_TIMEOUT_SECONDS = 3
BACKUP_TIMEOUT_SECONDS = 120
SETTINGS = {
    # With the defaults, the history and the journal would take hours to fill.
    "History": {"Hours": 1, "Bytes": HISTORY_BYTES},
    "Limits": {"CheckpointBytes": 2 << 20},
}
METRICS = {
    "keys": "zabkeeper_state_keys",
    "sessions": "zabkeeper_state_sessions",
    "watches": "zabkeeper_zookeeper_watches",
    "epoch": "zabkeeper_epoch",
    "expired_sessions": "zabkeeper_session_expired_total",
    "checkpoints": "zabkeeper_disk_checkpoints_total",
    "history_bytes": "zabkeeper_history_size_bytes",
    "history_oldest": "zabkeeper_history_oldest_seconds",
    "flushes": "zabkeeper_disk_fsync_seconds_count",
    "flush_seconds": "zabkeeper_disk_fsync_seconds_sum",
}
MEASUREMENTS = (
    *("memory_bytes", "descriptors", "threads", "disk_bytes", "cpu_seconds"),
    *METRICS,
)


class Nodes:
    def __init__(
        self,
        stack: ExitStack,
        program: Path,
        settings: Mapping[str, object] = SETTINGS,
        sled_node: int | None = None,
    ) -> None:
        # The deployment's ZooKeeper never starts, so its version does not matter.
        self.deployment = Deployment(stack, program, VERSIONS[0], java_flags=())
        self.service = self.deployment.zabkeeper
        authority = self.service.authority
        authority.create()
        settings = {"AdminAddr": f"0.0.0.0:{ADMIN_PORT}", **settings}
        for node in self.service.nodes:
            host = self.service.names[node]
            certificate = authority.issue(host, f"/CN={host}", "unrestricted")
            write_key_store(certificate, self.deployment.path(node, "key-store.pem"))
            storage = {"Storage": "sled"} if node == sled_node else {}
            settings_file = self.deployment.path(node, "settings.json")
            settings_file.write_text(json.dumps({**settings, **storage}))
        self.deployment.add_settings(
            f"secureClientPort={SECURE_PORT}",
            "sslQuorum=true",
            "ssl.keyStore.location=key-store.pem",
            "ssl.quorum.keyStore.location=key-store.pem",
            f"ssl.trustStore.location={authority.certificate}",
            f"ssl.quorum.trustStore.location={authority.certificate}",
            "ssl.trustStore.type=PEM",
            "ssl.quorum.trustStore.type=PEM",
            "zabkeeper.settings=settings.json",
        )
        self.client_certificate = authority.issue("client", "/CN=client")
        self.client_tls = ssl.create_default_context(cafile=authority.certificate)
        self.client_tls.load_cert_chain(
            self.client_certificate, key_of(self.client_certificate)
        )
        self.service.command_line[:0] = heap.preload_command()
        self.service.serve()
        if not self.allocated_bytes():
            raise SetupError("the soak needs a dynamically linked program")

    def allocated_bytes(self) -> dict[int, int]:
        """Leaves out the nodes that do not run."""
        return {
            node: count
            for node, process in self.service.processes.items()
            if (count := heap.allocated_bytes(process.pid)) is not None
        }

    def secure_address(self, node: int) -> str:
        return f"{self.service.names[node]}:{SECURE_PORT}"

    def back_up(self, node: int) -> None:
        command = ("backup", "backup.zkb", "--config", "zoo.cfg")
        subprocess.run(
            [*self.deployment.network.enter(node), *self.deployment.program, *command],
            cwd=self.deployment.path(node),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=BACKUP_TIMEOUT_SECONDS,
            check=True,
        )

    def failures(self) -> list[str]:
        """Describes the nodes that have exited by themselves, or would not stop."""
        return self.service.failures + [
            f"node {node} exited with {process.returncode}"
            for node, process in self.service.processes.items()
            if process.poll() is not None
        ]

    def measure(self, node: int) -> dict[str, float]:
        """Leaves out what a stopped or slow node does not reveal."""
        values = {"disk_bytes": disk_bytes(self.deployment.path(node, "data"))}
        with suppress(OSError, KeyError):
            values |= read_process(self.service.processes[node].pid)
            values |= read_metrics(f"http://{SUBNET}.{node}:{ADMIN_PORT}/metrics")
        return values


def disk_bytes(directory: Path) -> float:
    """The allocated space, as `du` counts it, without one preallocated log segment.

    That file exists only at times, and is four times as large as the tolerance. Any
    further such file would be a leak, and counts.
    """
    paths = list(directory.rglob("*"))
    if preallocated := [path for path in paths if path.match("spare-ahead-*.zkj")]:
        paths.remove(preallocated[0])
    blocks = 0
    for path in paths:
        with suppress(FileNotFoundError):
            blocks += path.stat().st_blocks
    return 512 * blocks


def read_process(pid: int) -> dict[str, float]:
    directory = Path(f"/proc/{pid}")
    lines = (directory / "status").read_text().splitlines()
    status = dict(line.split(":", 1) for line in lines)
    # The fields utime and stime, counted from the end of the program's name.
    ticks = (directory / "stat").read_text().rpartition(")")[2].split()[11:13]
    kibibytes = (int(status[name].split()[0]) for name in ("VmRSS", "VmSwap"))
    return {
        "memory_bytes": 1024 * sum(kibibytes),
        "descriptors": len(os.listdir(directory / "fd")),
        "threads": int(status["Threads"]),
        "cpu_seconds": sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK"),
    }


def read_metrics(url: str) -> dict[str, float]:
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with without_proxy.open(url, timeout=METRICS_TIMEOUT_SECONDS) as response:
        lines = response.read().decode().splitlines()
    found = dict(line.rpartition(" ")[::2] for line in lines)
    return {
        column: float(found[name]) for column, name in METRICS.items() if name in found
    }
