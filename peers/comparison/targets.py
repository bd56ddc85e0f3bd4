"""Compares the results with the project's targets for speed and memory."""

from dataclasses import dataclass

from report import table

from . import figures
from .catalog import (
    LOADS,
    LOOPBACK_LIMIT,
    NATIVE,
    PIPELINED_LOAD,
    SYSTEMS,
    ZOOKEEPER,
    ZOOKEEPER_PORT,
)
from .results import Record, Results


@dataclass(frozen=True)
class Target:
    bound: float
    is_minimum: bool

    def __str__(self) -> str:
        return f"{'≥' if self.is_minimum else '≤'} {self.bound:.2f}"

    def cell(
        self, value: float | None, reference: float | None, note: str = "missed"
    ) -> str:
        """The ratio of two figures, with a note if it misses the target."""
        if value is None or reference is None or reference <= 0:
            return ""
        ratio = value / reference
        is_met = ratio >= self.bound if self.is_minimum else ratio <= self.bound
        return f"{ratio:.2f}" if is_met else f"{ratio:.2f} ({note})"


NATIVE_THROUGHPUT = Target(0.85, is_minimum=True)
ZOOKEEPER_THROUGHPUT = Target(3, is_minimum=True)
CPU_TIME = Target(1 / 4, is_minimum=False)
MEMORY_PER_KEY = Target(1 / 3, is_minimum=False)
FAILOVER_PAUSE = Target(1 / 10, is_minimum=False)
LARGE_TREE_THROUGHPUT = Target(0.55, is_minimum=True)


def load_table(results: Results, keys: int) -> str | None:
    rows = []
    for name, row in figures.load_rows(results, keys).items():
        if ZOOKEEPER_PORT in row and (NATIVE in row or ZOOKEEPER in row):
            rows.append([LOADS[name].description, *load_cells(results, name, row)])
    head = [
        "ZooKeeper port",
        f"throughput ÷ native port's ({NATIVE_THROUGHPUT})",
        f"throughput ÷ ZooKeeper's ({ZOOKEEPER_THROUGHPUT})",
        f"CPU time ÷ ZooKeeper's ({CPU_TIME})",
    ]
    return table(head, rows, 1) if rows else None


def load_cells(results: Results, name: str, row: dict[str, Record]) -> list[str]:
    port, native, zookeeper = (
        row.get(system, {}) for system in (ZOOKEEPER_PORT, NATIVE, ZOOKEEPER)
    )
    rate = port["per_second"]
    is_limited = exceeds_loopback(results, name, zookeeper.get("per_second", 0))
    return [
        NATIVE_THROUGHPUT.cell(rate, native.get("per_second")),
        ZOOKEEPER_THROUGHPUT.cell(
            rate,
            zookeeper.get("per_second"),
            "loopback limit" if is_limited else "missed",
        ),
        CPU_TIME.cell(port["nodes_cpu_per_op"], zookeeper.get("nodes_cpu_per_op")),
    ]


def exceeds_loopback(results: Results, name: str, zookeeper_rate: float) -> bool:
    """True if servers that only echo would miss the target too."""
    limit = results.limits.get(LOOPBACK_LIMIT)
    # Pipelined requests share their packets, so the limit does not apply to them.
    if limit is None or LOADS[name].outstanding > 1:
        return False
    return bool(ZOOKEEPER_THROUGHPUT.bound * zookeeper_rate > limit["per_second"])


def other_table(results: Results, keys: int) -> str | None:
    """The targets that concern no single load."""
    own_memory = figures.bytes_per_key(results, NATIVE, keys, "resident")
    comparisons = [
        (
            f"resident memory per key ÷ ZooKeeper's {label}",
            MEMORY_PER_KEY,
            own_memory,
            figures.bytes_per_key(results, ZOOKEEPER, keys, kind),
        )
        for kind, label in (("resident", "resident memory"), ("heap", "live heap"))
    ]
    comparisons.append(
        (
            "pause after the leader is killed ÷ ZooKeeper's",
            FAILOVER_PAUSE,
            figures.median_pause_millis(results, ZOOKEEPER_PORT, keys),
            figures.median_pause_millis(results, ZOOKEEPER, keys),
        )
    )
    fewest_keys = min(results.key_counts())
    for system in (ZOOKEEPER_PORT, NATIVE) if keys > fewest_keys else ():
        comparisons.append(
            (
                f"{SYSTEMS[system]}: pipelined writes ÷ those with {fewest_keys:,} keys",
                LARGE_TREE_THROUGHPUT,
                pipelined_rate(results, system, keys),
                pipelined_rate(results, system, fewest_keys),
            )
        )
    rows = [
        [label, cell, str(target)]
        for label, target, value, reference in comparisons
        if (cell := target.cell(value, reference))
    ]
    return table(["Zabkeeper", "ratio", "target"], rows, 1) if rows else None


def pipelined_rate(results: Results, system: str, keys: int) -> float | None:
    row = figures.load_rows(results, keys).get(PIPELINED_LOAD, {})
    return row.get(system, {}).get("per_second")
