"""Runs Zabkeeper or ZooKeeper on loopback. Nodes are numbered from 1."""

import json
import signal
import subprocess
import time
from abc import ABC, abstractmethod
from pathlib import Path

from harness import wire
from harness.errors import SetupError
from harness.ports import HOST

# The digest of super:test, with which the suites log in as the super user.
SUPER_DIGEST = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="
MIN_SESSION_MILLIS = 1_000
MAX_SESSION_MILLIS = 60_000
START_TIMEOUT_SECONDS = 120
STOP_TIMEOUT_SECONDS = 30
PORT_NAMES = ("zookeeper", "message", "election", "request")
SMALL_JVM = (
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",
    "-Djava.net.preferIPv4Stack=true",
)


class Ensemble(ABC):
    def __init__(self, directory: Path, ports: range, size: int) -> None:
        self.directory = directory
        self.ports = ports
        self.nodes = range(1, size + 1)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        # Nodes that ended by themselves, or did not stop when asked.
        self.failures: list[str] = []

    @abstractmethod
    def configure(self, node: int) -> None:
        """Writes the node's configuration into its directory."""

    @abstractmethod
    def command(self) -> list[str]:
        """The command that runs a node in its directory."""

    def node_directory(self, node: int) -> Path:
        return self.directory / f"node-{node}"

    def port(self, node: int, name: str) -> int:
        return self.ports[(node - 1) * len(PORT_NAMES) + PORT_NAMES.index(name)]

    def address(self, node: int, name: str = "zookeeper") -> str:
        return f"{HOST}:{self.port(node, name)}"

    def endpoints(self) -> str:
        return ",".join(self.address(node) for node in self.nodes)

    def start_all(self) -> None:
        for node in self.nodes:
            self.node_directory(node).mkdir(parents=True)
            self.configure(node)
            self.start(node)
        self.wait_until_serving()

    def start(self, node: int) -> None:
        if node in self.processes:
            return
        directory = self.node_directory(node)
        with open(directory / "server.log", "ab") as log:
            self.processes[node] = subprocess.Popen(
                self.command(),
                cwd=directory,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def wait_until_serving(self) -> None:
        """Waits until all running nodes serve clients, if they are a quorum."""
        if 2 * len(self.processes) <= len(self.nodes):
            return
        deadline = time.monotonic() + START_TIMEOUT_SECONDS
        for node, process in list(self.processes.items()):
            while wire.server_mode(self.address(node)) is None:
                if process.poll() is not None:
                    raise SetupError(f"node {node} exited with {process.returncode}")
                if time.monotonic() > deadline:
                    raise SetupError(f"node {node} does not serve clients")
                time.sleep(0.1)

    def send_signal(self, node: int, number: signal.Signals) -> None:
        self.processes[node].send_signal(number)

    def stop(self, node: int, number: signal.Signals = signal.SIGTERM) -> None:
        process = self.processes.pop(node, None)
        if process is None:
            return
        if process.poll() is not None:
            self.failures.append(f"node {node} exited with {process.returncode}")
        process.send_signal(number)
        try:
            process.wait(STOP_TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            self.failures.append(f"node {node} ignored {number.name}")
            process.kill()
        process.communicate()

    def stop_together(self, number: signal.Signals) -> None:
        """Leaves the last nodes no time to elect a leader."""
        processes = list(self.processes.values())
        for process in processes:
            process.send_signal(number)
        for process in processes:
            process.communicate(timeout=STOP_TIMEOUT_SECONDS)
        self.processes.clear()

    def kill_all(self) -> None:
        for node in self.nodes:
            self.stop(node, signal.SIGKILL)


class Zabkeeper(Ensemble):
    def __init__(self, directory: Path, ports: range, size: int, program: Path) -> None:
        super().__init__(directory, ports, size)
        self.program = program

    def peer(self, node: int) -> dict[str, str]:
        return {
            "ElectionAddr": self.address(node, "election"),
            "MessageAddr": self.address(node, "message"),
        }

    def configure(self, node: int) -> None:
        directory = self.node_directory(node)
        digest_file = directory / "super-digest"
        digest_file.touch(0o600)
        digest_file.write_text(SUPER_DIGEST + "\n")
        config = {
            "Host": {**self.peer(node), "RequestAddr": self.address(node, "request")},
            "Peer": [self.peer(other) for other in self.nodes if other != node],
            "DataDir": "data",
            "ZooKeeperAddr": self.address(node),
            "ZooKeeper": {
                "MinSessionMs": MIN_SESSION_MILLIS,
                "MaxSessionMs": MAX_SESSION_MILLIS,
                "Words": ["*"],
                "SuperDigestFile": str(digest_file),
            },
        }
        (directory / "node.json").write_text(json.dumps(config, indent=2))

    def command(self) -> list[str]:
        return [str(self.program), "server", "--config", "node.json", "--watch-stdin"]


class ZooKeeper(Ensemble):
    DEBIAN_PACKAGES = ("zookeeper", "libzookeeper-java")

    def configure(self, node: int) -> None:
        directory = self.node_directory(node)
        (directory / "data").mkdir()
        (directory / "data/myid").write_text(f"{node}\n")
        settings: dict[str, object] = {
            "tickTime": 500,
            "initLimit": 20,
            "syncLimit": 10,
            "minSessionTimeout": MIN_SESSION_MILLIS,
            "maxSessionTimeout": MAX_SESSION_MILLIS,
            "dataDir": directory / "data",
            "maxClientCnxns": 0,
            "4lw.commands.whitelist": "*",
            "reconfigEnabled": "true",
        }
        if len(self.nodes) == 1:
            settings["clientPortAddress"] = HOST
            settings["clientPort"] = self.port(node, "zookeeper")
        else:
            for peer in self.nodes:
                quorum = (
                    f"{self.address(peer, 'message')}:{self.port(peer, 'election')}"
                )
                settings[f"server.{peer}"] = f"{quorum};{self.address(peer)}"
        lines = (f"{key}={value}\n" for key, value in settings.items())
        (directory / "zoo.cfg").write_text("".join(lines))

    def command(self) -> list[str]:
        return [
            "java",
            "-Xmx400m",
            *SMALL_JVM,
            "-Dfile.encoding=UTF-8",
            # Enables TTL nodes.
            "-Dzookeeper.extendedTypesEnabled=true",
            "-Dzookeeper.forceSync=no",
            "-Dzookeeper.admin.enableServer=false",
            f"-Dzookeeper.DigestAuthenticationProvider.superDigest={SUPER_DIGEST}",
            # Containers and TTL nodes would otherwise vanish at unpredictable times.
            "-Dznode.container.checkIntervalMs=3600000",
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
            "-cp",
            "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar",
            "org.apache.zookeeper.server.quorum.QuorumPeerMain",
            "zoo.cfg",
        ]
