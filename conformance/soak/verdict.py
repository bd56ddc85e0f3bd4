"""Decides from the samples alone whether a run was complete, and whether it leaked."""

from collections.abc import Callable
from dataclasses import dataclass
from statistics import fmean

from soak.samples import (
    HISTORY_BYTES,
    NODES,
    OPERATIONS_PER_SECOND,
    RESTART_SECONDS,
    RESTARTED_NODE,
    SAMPLE_SECONDS,
    STEADY_NODES,
    Samples,
)

MIB = 1 << 20
# In a shorter run, sled's file has not levelled off when the second half begins.
MIN_SECONDS_FOR_GROWTH = 30 * 60
MIN_HEAVY_SECONDS_FOR_GROWTH = 20 * 60
# By then, even the slowest load that passes has filled the history.
MIN_SECONDS_FOR_HISTORY = 10 * 60
MIN_SHARE_OF_RATE = 0.95
PROGRESS_WINDOW_SECONDS = 300
MIN_SHARE_OF_PLAN = 0.25
MAX_SHARE_OF_ERRORS = 0.01
MIN_CHECKPOINTS = 10


def first_decile(values: list[float]) -> float:
    """Other work on the machine only adds latency, so the quiet moments count."""
    return sorted(values)[len(values) // 10]


@dataclass(frozen=True)
class Series:
    column: str
    # The level may rise by the larger of these two.
    tolerance: float
    relative_tolerance: float = 0
    level: Callable[[list[float]], float] = fmean


NODE_TOLERANCES = {
    "heap_bytes": MIB,
    "disk_bytes": 2 * MIB,
    "keys": 10,
    "sessions": 5,
    "watches": 5,
}
SERIES = [
    *(
        Series(f"n{node}_{name}", tolerance)
        for name, tolerance in NODE_TOLERANCES.items()
        for node in NODES
    ),
    # A leader has more of these than a follower, and the role may move at any time.
    Series("all_descriptors", 1),
    Series("all_threads", 1),
    # A latency that grows with each operation rises by a third or more between the
    # quarters.
    Series("write_median_ms", 1, 0.05, first_decile),
    Series("write_p99_ms", 5, 0.05, first_decile),
    Series("read_median_ms", 1, 0.05, first_decile),
    Series("read_p99_ms", 5, 0.05, first_decile),
]
HEAVY_SERIES = [
    Series(f"n{node}_{name}", 8 * MIB, 0.05)
    for name in ("memory_bytes", "disk_bytes")
    for node in NODES
]


@dataclass(frozen=True)
class Growth:
    """The levels of a series in the third and the fourth quarter of the run."""

    column: str
    before: float
    after: float
    tolerance: float

    @property
    def is_excessive(self) -> bool:
        return self.after - self.before > self.tolerance


@dataclass(frozen=True)
class Verdict:
    problems: list[str]
    # Empty if the run was incomplete, or too short.
    growths: list[Growth]


def judge(samples: Samples) -> Verdict:
    if not samples.rows:
        return Verdict(["there are no samples"], [])
    if samples.total("failed_nodes"):
        return Verdict([f"a node failed after {samples.seconds:.0f} s"], [])
    planned = samples.rows[0]["planned_seconds"]
    if samples.seconds < planned:
        return Verdict(
            [f"the run ends at {samples.seconds:.0f} of {planned:.0f} s"], []
        )
    problems = check_workload(samples)
    if planned >= MIN_SECONDS_FOR_HISTORY:
        problems += check_history(samples)
    if planned < MIN_SECONDS_FOR_GROWTH:
        return Verdict(problems, [])
    return judge_growth(samples, SERIES, problems)


def judge_heavy(samples: Samples, rate: int) -> Verdict:
    """The clients of the heavy load end the run at their first error."""
    if not samples.rows or samples.seconds < samples.rows[0]["planned_seconds"]:
        return Verdict(["a request failed, or a session lost its connection"], [])
    problems = []
    if (reached := samples.late_rate("requests")) <= MIN_SHARE_OF_RATE * rate:
        problems.append(f"only {reached:.0f} requests per second were answered")
    if samples.seconds < MIN_HEAVY_SECONDS_FOR_GROWTH:
        return Verdict(problems, [])
    problems += check_expiry(samples)
    return judge_growth(samples, HEAVY_SERIES, problems)


def judge_growth(
    samples: Samples, all_series: list[Series], earlier_problems: list[str]
) -> Verdict:
    problems = earlier_problems + check_checkpoints(samples)
    growths = []
    for series in all_series:
        growth = measure_growth(samples, series)
        if growth is None:
            problems.append(f"{series.column} has too few samples")
            continue
        growths.append(growth)
        if growth.is_excessive:
            problems.append(f"{series.column} keeps growing")
    return Verdict(problems, growths)


def check_workload(samples: Samples) -> list[str]:
    """An idle node does not leak, so a run counts only if its load lasted."""
    problems = []
    window_count = max(1, int(samples.seconds // PROGRESS_WINDOW_SECONDS))
    length = samples.seconds / window_count
    for name, rate in OPERATIONS_PER_SECOND.items():
        for start in (number * length for number in range(window_count)):
            done = samples.between(start, start + length).total(name)
            if done < MIN_SHARE_OF_PLAN * rate * length:
                problems.append(f"{name} stalled after {start:.0f} s")
                break
    operations = sum(map(samples.total, OPERATIONS_PER_SECOND))
    if samples.total("errors") > MAX_SHARE_OF_ERRORS * operations:
        problems.append(f"{samples.total('errors')} operations failed")
    if samples.total("restarts") < samples.seconds // RESTART_SECONDS - 1:
        problems.append(f"node {RESTARTED_NODE} was restarted too rarely")
    return problems


def check_history(samples: Samples) -> list[str]:
    """The history must expire because of its size, and not because of its age."""
    problems = check_expiry(samples)
    second_half = samples.between(samples.seconds / 2, samples.seconds)
    for node in STEADY_NODES:
        largest = max(second_half.values(f"n{node}_history_bytes"), default=0)
        # A node deletes whole files before it passes the limit, so samples show less.
        if largest < 0.75 * HISTORY_BYTES:
            problems.append(f"the history of node {node} did not reach its limit")
        elif largest > HISTORY_BYTES:
            problems.append(f"the history of node {node} exceeded its limit")
    return problems


def check_expiry(samples: Samples) -> list[str]:
    problems = []
    second_half = samples.between(samples.seconds / 2, samples.seconds)
    for node in STEADY_NODES:
        if len(set(second_half.values(f"n{node}_history_oldest"))) < 2:
            problems.append(f"the history of node {node} did not expire")
    return problems


def check_checkpoints(samples: Samples) -> list[str]:
    """The second half must include the work that frees space."""
    problems = []
    second_half = samples.between(samples.seconds / 2, samples.seconds)
    for node in STEADY_NODES:
        if len(set(second_half.values(f"n{node}_checkpoints"))) <= MIN_CHECKPOINTS:
            problems.append(f"node {node} wrote too few checkpoints")
    return problems


def measure_growth(samples: Samples, series: Series) -> Growth | None:
    """None if a quarter lacks more than half of its samples."""
    quarter = samples.seconds / 4
    levels = []
    for start in (2 * quarter, 3 * quarter):
        values = samples.between(start, start + quarter).values(series.column)
        if len(values) < quarter / SAMPLE_SECONDS / 2:
            return None
        levels.append(series.level(values))
    before, after = levels
    tolerance = max(series.tolerance, series.relative_tolerance * before)
    return Growth(series.column, before, after, tolerance)
