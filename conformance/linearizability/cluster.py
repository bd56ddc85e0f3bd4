"""The servers and their clients, and what can be observed of them."""

import json
import re
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import TypeVar

from drop_in.rollout import Rollout
from harness import wire
from harness.deployment import VERSIONS, VOTERS, Deployment
from harness.network import HOSTS
from linearizability import slow_disk
from linearizability.workload import Workload
from migration.checks import expect_equal, expect_eventually

# With these limits, a few seconds are enough for a checkpoint, and for a follower to
# need a snapshot. Otherwise, the storage engine would hardly take part.
LIMITS = {"CheckpointEntries": 500, "RetainEntries": 100, "JournalBytes": 65_536}
PROGRESS_WRITES = 20
PROBE_TIMEOUT_SECONDS = 1
T = TypeVar("T")


class Cluster:
    def __init__(
        self, stack: ExitStack, program: Path, storage: str, uses_sync: bool
    ) -> None:
        self.deployment = Deployment(stack, program, VERSIONS[0], len(HOSTS))
        self.nodes = self.deployment.zabkeeper
        slow_disk.preload(self.deployment)
        settings = Path("settings.json").resolve()
        settings.write_text(json.dumps({"Storage": storage, "Limits": LIMITS}))
        self.rollout = Rollout(self.deployment, VOTERS)
        self.rollout.settings += ["tickTime=500", f"zabkeeper.settings={settings}"]
        for node in VOTERS:
            self.rollout.start(node)
        self.nodes.wait_until_serving()
        self.workload = Workload(stack, self.endpoints(HOSTS), uses_sync)

    def endpoints(self, nodes: Iterable[int]) -> list[str]:
        return [self.nodes.address(node) for node in nodes]

    def servers_except(self, *excluded: int) -> list[int]:
        return [node for node in self.rollout.servers if node not in excluded]

    def expect_no_crash(self) -> None:
        exits = [
            f"node {node} exited with {process.returncode}"
            for node, process in self.nodes.processes.items()
            if process.poll() is not None
        ]
        expect_equal("failures of nodes", self.nodes.failures + exits, [])

    def wait_for(self, description: str, condition: Callable[[], T | None]) -> T:
        def check() -> T | None:
            self.expect_no_crash()
            return condition()

        return expect_eventually(description, check)

    def leader(self, *excluded: int) -> int:
        servers = self.servers_except(*excluded)
        endpoints = self.endpoints(servers)
        position = self.wait_for("one leader", lambda: wire.leader_number(endpoints))
        return servers[position - 1]

    def revision(self, node: int) -> int:
        """The node's zxid, or 0 if it does not serve clients."""
        address = self.nodes.address(node)
        try:
            report = wire.four_letter_word(address, "srvr", PROBE_TIMEOUT_SECONDS)
        except OSError:
            return 0
        match = re.search(r"^Zxid: (\w+)", report, re.MULTILINE)
        return int(match[1], 16) if match else 0

    def voter_ids(self) -> set[str]:
        rows = self.wait_for("a list of the members", self.deployment.members)
        return {row[0] for row in rows if row[1] == "voter"}

    def wait_for_writes(self) -> None:
        target = self.workload.counters()["writes"] + PROGRESS_WRITES
        self.wait_for(
            "writes succeed", lambda: self.workload.counters()["writes"] >= target
        )

    def wait_for_all_clients(self) -> None:
        """Waits until each server has answered the clients that stay with it."""
        endpoints = self.endpoints(self.rollout.servers)
        clients = [f"{role}@{at}" for role in ("reader", "writer") for at in endpoints]
        before = self.workload.counters()

        def are_served() -> bool:
            answered = self.workload.counters() - before
            return all(answered[client] for client in clients)

        self.wait_for("every server answers its clients", are_served)

    def hurry_until(self, operations: int) -> None:
        """Returns while the clients still run at full speed."""
        while True:
            self.workload.hurry()
            self.wait_for_writes()
            if self.workload.counters()["operations"] >= operations:
                self.workload.hurry()
                return
