"""Machines on which ZooKeeper and Zabkeeper take turns, with the same zoo.cfg."""

import os
import signal
import subprocess
import time
from collections.abc import Container, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from harness.ensemble import (
    MAX_SESSION_MILLIS,
    SMALL_JVM,
    START_TIMEOUT_SECONDS,
    SUPER_DIGEST,
    ZOOKEEPER_JARS,
    Ensemble,
)
from harness.errors import CommandError, SetupError
from harness.network import Network

VERSIONS = ("3.8.0", "3.9.4")
VOTERS = (1, 2, 3)
PORTS = {"zookeeper": 2181, "message": 2888, "election": 3888, "request": 5003}
FENCE = "log.7fffffffffffffff"
JAVA_FLAGS = (
    "-Dzookeeper.extendedTypesEnabled=true",
    f"-Dzookeeper.DigestAuthenticationProvider.superDigest={SUPER_DIGEST}",
)
SETTINGS = (
    "tickTime=2000",
    "initLimit=30",
    "syncLimit=15",
    "clientPort=2181",
    f"maxSessionTimeout={MAX_SESSION_MILLIS}",
    "4lw.commands.whitelist=*",
    "admin.enableServer=false",
    "preAllocSize=64",
)


def solr_directory() -> Path:
    return Path(os.environ["SOLR9_DIR"], "env/libexec/apache-solr")


def class_path(version: str) -> str:
    if version == "3.8.0":
        return ":".join(ZOOKEEPER_JARS)
    names = (f"zookeeper*-{version}", "netty-*", "commons-io-*", "metrics-core-*")
    server = solr_directory() / "server"
    jars = [str(jar) for name in names for jar in server.rglob(f"{name}.jar")]
    debian = ("slf4j-api", "slf4j-simple", "snappy-java")
    return ":".join(jars + [f"/usr/share/java/{name}.jar" for name in debian])


class Service(Ensemble):
    """One of the two programs, on all machines."""

    def __init__(self, network: Network, size: int, command_line: list[str]) -> None:
        super().__init__(Path("machines").resolve(), range(0), size)
        self.names = network.names
        self.command_line = command_line

    def address(self, node: int, name: str = "zookeeper") -> str:
        return f"{self.names[node]}:{PORTS[name]}"

    def configure(self, node: int) -> None:
        self.write_files(node, self.nodes, set(self.nodes) - set(VOTERS))

    def write_files(
        self, node: int, servers: Iterable[int], observers: Container[int]
    ) -> None:
        directory = self.node_directory(node)
        (directory / "data/myid").write_text(f"{node}\n")
        lines = [*SETTINGS, f"dataDir={directory}/data"]
        for peer in servers:
            role = ":observer" if peer in observers else ""
            lines.append(f"server.{peer}={self.names[peer]}:2888:3888{role}")
        (directory / "zoo.cfg").write_text("\n".join(lines) + "\n")

    def command(self) -> list[str]:
        return ["nsenter", "--net=network", *self.command_line]

    def serve(self, nodes: Iterable[int] = ()) -> None:
        """Starts these nodes, or else all, and waits for them."""
        for node in nodes or self.nodes:
            self.start(node)
        try:
            self.wait_until_serving()
        except SetupError as error:
            # After `revert`, a ZooKeeper server exits once if it has an unacknowledged
            # write and misses the election. `revert` says to start it again.
            if "No log files found to truncate" not in str(error):
                raise
            for node, process in list(self.processes.items()):
                if process.poll() is not None:
                    del self.processes[node]
                    self.start(node)
            self.wait_until_serving()

    def crash(self) -> None:
        for node, process in self.processes.items():
            if process.poll() is not None:
                raise CommandError(f"node {node} exited with {process.returncode}")
        self.stop_together(signal.SIGKILL)


class Deployment:
    """Three voters. A fourth server is an observer."""

    def __init__(
        self,
        stack: ExitStack,
        program: Path,
        version: str,
        size: int = len(VOTERS),
        java_flags: tuple[str, ...] = JAVA_FLAGS,
    ) -> None:
        self.network = Network(stack)
        self.program = ["env", f"SERVER_JVMFLAGS={' '.join(java_flags)}", str(program)]
        java = ["java", "-Xmx1g", *SMALL_JVM, *java_flags, "-Dfile.encoding=UTF-8"]
        java += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
        java += ["-cp", class_path(version)]
        java += ["org.apache.zookeeper.server.quorum.QuorumPeerMain", "zoo.cfg"]
        self.zookeeper = Service(self.network, size, java)
        server = [*self.program, "server", "--config", "zoo.cfg"]
        self.zabkeeper = Service(self.network, size, server)
        self.nodes = self.zookeeper.nodes
        self.endpoints = self.zookeeper.endpoints()
        stack.callback(self.zookeeper.kill_all)
        stack.callback(self.zabkeeper.kill_all)
        for node in self.nodes:
            self.path(node, "data").mkdir(parents=True)
            self.path(node, "network").symlink_to(self.network.namespaces[node])
            self.path(node, "super").write_text("super:test\n")
            self.zookeeper.configure(node)

    def path(self, node: int, name: str = "") -> Path:
        return self.zookeeper.node_directory(node) / name

    def log(self, node: int) -> str:
        return self.path(node, "server.log").read_text(errors="replace")

    def add_settings(self, *lines: str) -> None:
        for node in self.nodes:
            with self.path(node, "zoo.cfg").open("a") as file:
                file.writelines(f"{line}\n" for line in lines)

    def has_fence(self, node: int) -> bool:
        return any(self.path(node).glob(f"*/version-2/{FENCE}"))

    def execute(self, node: int | None, *command: str) -> tuple[int, str]:
        """Returns the exit code and all output. None is a host outside the ensemble."""
        result = subprocess.run(
            [*self.network.enter(node), *command] if node else command,
            cwd=self.path(node) if node else None,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            check=False,
        )
        return result.returncode, result.stdout

    def execute_together(
        self, nodes: Iterable[int | None], *command: str
    ) -> list[tuple[int, str]]:
        with ThreadPoolExecutor(len(self.nodes)) as pool:
            return list(pool.map(lambda node: self.execute(node, *command), nodes))

    def run(self, nodes: Iterable[int | None], arguments: str) -> None:
        """Runs Zabkeeper's command line, which must succeed."""
        results = self.execute_together(nodes, *self.program, *arguments.split())
        for exit_code, output in results:
            if exit_code != 0:
                raise CommandError(f"{arguments} exited with {exit_code}: {output}")

    def members(self) -> list[list[str]]:
        """The rows of `member list`, or none while it fails."""
        command = ("member", "list", "--endpoints", self.zabkeeper.endpoints("request"))
        _, output = self.execute(1, *self.program, *command)
        return [line.split() for line in output.splitlines() if ":2888 " in line]

    def check(self) -> None:
        self.run(self.nodes, "zookeeper check zoo.cfg --wait 90s")

    def take_over(self) -> None:
        self.zabkeeper.serve()
        self.wait_for_members()

    def wait_for_members(self) -> None:
        roles = sorted("voter" if it in VOTERS else "learner" for it in self.nodes)
        deadline = time.monotonic() + START_TIMEOUT_SECONDS
        while sorted(row[1] for row in self.members()) != roles:
            if time.monotonic() > deadline:
                raise CommandError(f"the takeover is incomplete: {self.members()}")
            time.sleep(0.2)

    def revert(self) -> None:
        self.run(self.nodes, "zookeeper revert zoo.cfg")
