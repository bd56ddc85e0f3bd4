"""Starts the ensembles one after the other, and measures them."""

import resource
import shutil
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from ensemble import Ensemble, Etcd, Trouble, ZooKeeper, tell

from .catalog import (
    ETCD,
    LIMITS,
    LOADS,
    NATIVE,
    ZABKEEPER_PORTS,
    ZOOKEEPER,
    ZOOKEEPER_3_9,
)
from .generator import OVERHEAD_SECONDS, percentiles, run_json
from .machine import output_of
from .measurement import EnsembleMeasurement, Plan
from .results import Recorder
from .servers import MultiPortZabkeeper, SizedZooKeeper, SolrZooKeeper, ample_heap_bytes

# etcd needs more than a minute to create a million keys.
MAX_ETCD_KEYS = 100_000
SPARE_FILE_COUNT = 100


@dataclass
class Schedule:
    plan: Plan
    recorder: Recorder
    data_dir: str
    # None unless a port of Zabkeeper is measured.
    zabkeeper_program: str | None
    # Empty unless ZooKeeper 3.9 is measured.
    solr_jars: list[str]

    def select_installed(self, names: list[str]) -> list[list[str]]:
        """Groups the installed systems by their ensemble, and records their versions."""
        versions = self.recorder.results.versions
        groups = []
        if self.zabkeeper_program:
            version = output_of(self.zabkeeper_program, "--version")
            if not version:
                raise Trouble(f"cannot run {self.zabkeeper_program}; check --zabkeeper")
            versions[NATIVE] = version.replace(" ", "-")
            groups.append([name for name in ZABKEEPER_PORTS if name in names])
        for name, kind in ((ZOOKEEPER, ZooKeeper), (ETCD, Etcd)):
            if name in names and kind.missing():
                tell(f"not installed: {name} (Debian: apt-get install {kind.package})")
            elif name in names:
                versions[name] = kind.version()
                groups.append([name])
        if self.solr_jars:
            versions[ZOOKEEPER_3_9] = Path(self.solr_jars[0]).stem
            groups.append([ZOOKEEPER_3_9])
        return groups

    def measure_limits(self) -> None:
        timing = self.plan.timing
        for description, arguments in LIMITS.items():
            command = [self.plan.generator_program, *arguments]
            command.append(f"--seconds={timing.seconds}")
            if arguments[0] == "disk":
                command.append(f"--dir={self.data_dir}")
            else:
                command.append(f"--warmup={timing.warmup_seconds}")
            with self.recorder.step(description):
                timeout = OVERHEAD_SECONDS + timing.seconds
                runs = [run_json(command, timeout) for _ in range(self.plan.runs)]
                median = sorted(runs, key=lambda run: run["per_second"])[len(runs) // 2]
                limit = {"per_second": median["per_second"], **percentiles(median)}
                self.recorder.results.limits[description] = limit
                tell(f"{description}: {limit['per_second']:,.0f}/s")

    def measure_ensemble(self, systems: list[str], keys: int) -> None:
        if systems == [ETCD] and keys > MAX_ETCD_KEYS:
            tell(f"etcd is measured with at most {MAX_ETCD_KEYS:,} keys")
            return
        label = f"{' and '.join(systems)}, {keys:,} keys"
        tell(f"{label}: starting three nodes")
        started_at = time.monotonic()
        root = tempfile.mkdtemp(dir=self.data_dir)
        with self.recorder.step(label), self.ensemble(systems, keys, root) as nodes:
            EnsembleMeasurement(self.plan, self.recorder, nodes, systems, keys).run()
        shutil.rmtree(root)
        tell(f"{label}: done after {time.monotonic() - started_at:.0f} s")

    def ensemble(self, systems: list[str], keys: int, root: str) -> Ensemble:
        plan, heap_bytes = self.plan, None
        if not plan.has_default_heap:
            large_bytes = max(LOADS[name].value_bytes or 0 for name in plan.loads)
            heap_bytes = ample_heap_bytes(keys, plan.value_bytes, large_bytes)
            if large_bytes:
                heap_bytes += 2 * plan.large_data_bytes
        if ZOOKEEPER in systems:
            return SizedZooKeeper(root, heap_bytes, plan.hosts)
        if ZOOKEEPER_3_9 in systems:
            return SolrZooKeeper(root, heap_bytes, plan.hosts, self.solr_jars)
        if ETCD in systems:
            return Etcd(root)
        assert self.zabkeeper_program
        return MultiPortZabkeeper(
            root, self.zabkeeper_program, systems, plan.hosts, plan.settings
        )


def raise_file_limit(load_names: list[str]) -> None:
    """Lets the generator and the nodes open the connections of the largest load."""
    needed = max(LOADS[name].connections for name in load_names) + SPARE_FILE_COUNT
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard_limit < needed:
        raise Trouble(
            f"the loads need {needed} open files, but the limit is {hard_limit}; "
            "raise it (ulimit -Hn), or choose other --loads"
        )
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
