"""The ensembles of the comparison, and their memory and CPU time."""

import os
import re
import shutil
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from ensemble import Ensemble, Trouble, Zabkeeper, ZooKeeper, resident

from .catalog import HTTP, ZOOKEEPER_3_9, ZOOKEEPER_PORT
from .results import Record

BASE_HEAP_BYTES = 1 << 30
# About four times the live heap of a key, so that the garbage collector has little work.
HEAP_BYTES_PER_KEY = 1_500
HEAP_BYTES_PER_VALUE_BYTE = 4
QUIET_WINDOW_SECONDS = 0.1
QUIET_CPU_SHARE = 0.25
# Positions among the ports of a node. Other systems serve clients at the first.
PORT_INDEXES = {ZOOKEEPER_PORT: 3, HTTP: 4}


class MultiPortZabkeeper(Zabkeeper):
    """Zabkeeper with default settings, and the ports that are measured."""

    ports_each = 5

    def __init__(self, root: str, program: str | None, systems: list[str]) -> None:
        super().__init__(root, program)
        self.systems = systems

    def settings(self, node: int) -> Record:
        settings: Record = {}
        if ZOOKEEPER_PORT in self.systems:
            settings["ZooKeeperAddr"] = client_addresses(self, ZOOKEEPER_PORT)[node]
        if HTTP in self.systems:
            settings["AdminAddr"] = client_addresses(self, HTTP)[node]
            settings["AdminKeyApi"] = True
        return settings


class SizedZooKeeper(ZooKeeper):
    """ZooKeeper with enough heap for its keys."""

    def __init__(self, root: str, keys: int, value_bytes: int) -> None:
        super().__init__(root)
        key_bytes = HEAP_BYTES_PER_KEY + HEAP_BYTES_PER_VALUE_BYTE * value_bytes
        heap_mib = (BASE_HEAP_BYTES + keys * key_bytes) >> 20
        # The collections that measure the live heap must not shrink it for later loads.
        self.java_options = [f"-Xmx{heap_mib}m", "-XX:MaxHeapFreeRatio=100"]


class SolrZooKeeper(SizedZooKeeper):
    """ZooKeeper 3.9, from the result of `solr_jars`."""

    name = ZOOKEEPER_3_9

    def __init__(self, root: str, keys: int, value_bytes: int, jars: list[str]) -> None:
        super().__init__(root, keys, value_bytes)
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
    return [f"{ensemble.host}:{ports[index]}" for ports in ensemble.ports]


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
