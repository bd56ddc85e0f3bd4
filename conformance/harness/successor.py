"""Replaces a ZooKeeper ensemble with Zabkeeper at the same addresses."""

import json
import shutil
import signal
import subprocess
import time
from pathlib import Path

from harness import wire
from harness.ensemble import START_TIMEOUT_SECONDS, Ensemble, Zabkeeper
from harness.errors import CommandError, SetupError


class Successor(Zabkeeper):
    """Its first node is restored from a backup, and the others join."""

    def __init__(self, directory: Path, predecessor: Ensemble, program: Path) -> None:
        super().__init__(directory, predecessor.ports, len(predecessor.nodes), program)
        self.predecessor = predecessor
        directory.mkdir()

    def configure(self, node: int) -> None:
        super().configure(node)
        path = self.node_directory(node) / "node.json"
        config = json.loads(path.read_text())
        # For `zabkeeper backup`. The last ports of the block belong to no node.
        config["AdminAddr"] = str(self.ports[-node])
        others = [other for other in self.nodes if other != node]
        if others:
            del config["Peer"]
            config["Join"] = [self.address(other, "request") for other in others]
        path.write_text(json.dumps(config, indent=2))

    def run(self, *arguments: str | Path) -> str:
        """Runs the program in the first node's directory, and returns all its output."""
        result = subprocess.run(
            [self.program, *arguments],
            cwd=self.node_directory(1),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        if result.returncode != 0:
            command = " ".join(map(str, arguments))
            raise CommandError(f"zabkeeper {command} failed: {result.stdout}")
        return result.stdout

    def prepare(self) -> None:
        """Gives each node a directory with nothing but its configuration."""
        for node in self.nodes:
            shutil.rmtree(self.node_directory(node), ignore_errors=True)
            self.node_directory(node).mkdir()
            self.configure(node)

    def start_from(self, backup: Path) -> None:
        self.run("restore", backup, "--config", "node.json")
        for node in self.nodes:
            self.start(node)
        joining = [self.address(node, "request") for node in self.nodes[1:]]
        for node in self.nodes[1:]:
            self.wait_until_listening(node)
        if joining:
            self.run("member", "add", *joining, "--config", "node.json")
        self.wait_until_serving()

    def wait_until_listening(self, node: int) -> None:
        deadline = time.monotonic() + START_TIMEOUT_SECONDS
        while not wire.is_listening(self.address(node, "request")):
            if self.processes[node].poll() is not None or time.monotonic() > deadline:
                raise SetupError(f"node {node} does not listen")
            time.sleep(0.02)

    def take_over(self) -> None:
        self.prepare()
        self.predecessor.stop_together(signal.SIGTERM)
        sources = [self.predecessor.node_directory(it) / "data" for it in self.nodes]
        backup = self.directory / "zookeeper.zkb"
        self.run("zookeeper", "convert", *sources, backup)
        self.start_from(backup)
