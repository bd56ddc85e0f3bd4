"""The ensembles of the comparison, and their memory and CPU time."""

import json
import os
import re
import shutil
import socket
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from ensemble import (
    LOOPBACK,
    NODES,
    Ensemble,
    Host,
    Trouble,
    ZooCfgEnsemble,
    ZooKeeper,
    resident,
)

from .catalog import HTTP, NATIVE, ZOOKEEPER_3_9
from .results import Record
from .zones import CLIENT_ADDRESS

BASE_HEAP_BYTES = 1 << 30
# About four times the live heap of a key, so that the garbage collector has little work.
HEAP_BYTES_PER_KEY = 1_500
HEAP_BYTES_PER_VALUE_BYTE = 4
# ZooKeeper keeps its last transactions in memory.
RETAINED_TRANSACTIONS = 500
QUIET_WINDOW_SECONDS = 0.1
QUIET_CPU_SHARE = 0.25
# Positions among the ports of a node. Other systems serve clients at the first.
PORT_INDEXES = {HTTP: 3, NATIVE: 4}
# The distance between the native ports of servers on the same host.
NATIVE_PORT_STEP = 10
# Each ensemble continues the search, because ports in the zones are invisible from here.
REQUEST_PORTS = iter(range(15_003, 30_000, 100))


class MultiPortZabkeeper(ZooCfgEnsemble):
    """Zabkeeper with ZooKeeper's zoo.cfg, its other ports, and any further settings."""

    name = NATIVE
    ports_each = 4

    def __init__(
        self,
        root: str,
        program: str,
        systems: list[str],
        hosts: list[Host],
        settings: Record,
    ) -> None:
        super().__init__(root, hosts)
        self.program = program
        self.systems = systems
        self.settings = settings
        self.request_port = free_request_port(hosts)
        for ports, port in zip(self.ports, native_ports(hosts, self.request_port)):
            ports.append(port)

    def command(self, node: int) -> list[str]:
        settings: Record = {
            **self.settings,
            "AdminAddr": client_addresses(self, HTTP)[node],
            "AdminKeyApi": HTTP in self.systems,
        }
        if self.hosts != LOOPBACK:
            settings["RequestHosts"] = [CLIENT_ADDRESS]
        Path(self.directory(node), "ports.json").write_text(json.dumps(settings))
        self.write_zoo_cfg(
            node,
            f"zabkeeper.requestPort={self.request_port}",
            "zabkeeper.settings=ports.json",
        )
        return [self.program, "server", "--config=zoo.cfg"]


def native_ports(hosts: list[Host], request_port: int) -> list[int]:
    step = NATIVE_PORT_STEP if hosts == LOOPBACK else 0
    return [request_port + step * node for node in range(NODES)]


def free_request_port(hosts: list[Host]) -> int:
    for request_port in REQUEST_PORTS:
        with suppress(OSError):
            for port in native_ports(hosts, request_port):
                socket.create_server(("127.0.0.1", port)).close()
            return request_port
    raise Trouble("there are no free ports for the native protocol")


def ample_heap_bytes(keys: int, value_bytes: int, large_value_bytes: int = 0) -> int:
    data_bytes = keys * value_bytes + RETAINED_TRANSACTIONS * large_value_bytes
    return (
        BASE_HEAP_BYTES
        + keys * HEAP_BYTES_PER_KEY
        + HEAP_BYTES_PER_VALUE_BYTE * data_bytes
    )


class SizedZooKeeper(ZooKeeper):
    """ZooKeeper with this heap, or else with its default."""

    def __init__(
        self, root: str, heap_bytes: int | None, hosts: list[Host] = LOOPBACK
    ) -> None:
        super().__init__(root, hosts)
        if heap_bytes:
            # The collections that measure the live heap must not shrink it for later loads.
            self.java_options = [f"-Xmx{heap_bytes >> 20}m", "-XX:MaxHeapFreeRatio=100"]


class SolrZooKeeper(SizedZooKeeper):
    """ZooKeeper 3.9, from the result of `solr_jars`."""

    name = ZOOKEEPER_3_9

    def __init__(
        self, root: str, heap_bytes: int | None, hosts: list[Host], jars: list[str]
    ) -> None:
        super().__init__(root, heap_bytes, hosts)
        self.jars = jars


def solr_jars(directory: Path) -> list[str]:
    """The class path of ZooKeeper 3.9, with its own jar first."""
    jars = []
    for name in (
        "zookeeper-3.9.",
        "zookeeper-jute",
        "netty",
        "commons-io",
        "metrics-core",
    ):
        found = sorted(directory.resolve().glob(f"**/server/**/{name}*.jar"))
        if not found:
            raise Trouble(f"{directory} has no {name}*.jar; --solr needs Solr 9.10")
        jars += [str(jar) for jar in found]
    if ZooKeeper.missing():
        raise Trouble(
            "--solr needs libraries of Debian's package: apt-get install zookeeper"
        )
    debian = ("slf4j-api", "slf4j-simple", "snappy-java")
    return jars + [f"/usr/share/java/{name}.jar" for name in debian]


def client_addresses(ensemble: Ensemble, system: str) -> list[str]:
    index = PORT_INDEXES.get(system, 0)
    return [ensemble.address(node, index) for node in range(NODES)]


def memory_per_node(ensemble: Ensemble) -> Record:
    """The mean resident memory of a node and, for Java, its live heap, in bytes."""
    pids = ensemble.pids()
    memory = {"resident": statistics.mean(map(resident, pids))}
    if isinstance(ensemble, ZooKeeper) and shutil.which("jcmd"):
        with ThreadPoolExecutor() as pool:
            memory["heap"] = statistics.mean(pool.map(live_heap_bytes, pids))
    return memory


def live_heap_bytes(pid: int) -> int:
    """The size of all objects that survive a full garbage collection."""
    command = ["jcmd", str(pid), "GC.class_histogram"]
    output = subprocess.run(
        command, capture_output=True, text=True, timeout=120, check=False
    )
    total = re.search(r"^Total +\d+ +(\d+)$", output.stdout, re.MULTILINE)
    if total is None:
        raise Trouble(f"jcmd reported no heap: {output.stdout[-200:]}{output.stderr}")
    return int(total[1])


def wait_until_quiet(ensemble: Ensemble, max_seconds: float) -> None:
    """Waits for the work that a load has left behind, such as a snapshot."""
    deadline = time.monotonic() + max_seconds
    while time.monotonic() < deadline:
        before = cpu_seconds(ensemble)
        time.sleep(QUIET_WINDOW_SECONDS)
        if cpu_seconds(ensemble) - before < QUIET_CPU_SHARE * QUIET_WINDOW_SECONDS:
            return


def cpu_seconds(ensemble: Ensemble) -> float:
    return sum(map(cpu_seconds_of_process, ensemble.pids()))


def compiler_cpu_seconds(ensemble: Ensemble) -> float:
    """The CPU time of Java's just-in-time compilers."""
    return sum(cpu_seconds_of_threads(pid, " CompilerThre") for pid in ensemble.pids())


def cpu_seconds_of_process(pid: int) -> float:
    return parse_cpu_seconds(Path(f"/proc/{pid}/stat").read_text())


def cpu_seconds_of_threads(pid: int, part_of_name: str) -> float:
    seconds = 0.0
    for thread in Path(f"/proc/{pid}/task").iterdir():
        # A thread may end at any time.
        with suppress(FileNotFoundError, ProcessLookupError):
            stat = (thread / "stat").read_text()
            if part_of_name in stat:
                seconds += parse_cpu_seconds(stat)
    return seconds


def parse_cpu_seconds(stat: str) -> float:
    user_ticks, kernel_ticks = stat.rpartition(")")[2].split()[11:13]
    return (int(user_ticks) + int(kernel_ticks)) / os.sysconf("SC_CLK_TCK")


def restart_ended_nodes(ensemble: Ensemble) -> list[str]:
    """Restarts the nodes that have ended by themselves. Returns the ends of their logs."""
    logs = []
    for node, process in enumerate(ensemble.processes):
        if process.poll() is not None:
            logs.append(ensemble.log_end(node))
            ensemble.restart(node)
    if logs:
        ensemble.wait_for_all()
    return logs
