"""Looks up and derives the figures that the tables show."""

import statistics

from .catalog import IDLE_LOAD, LOADS, SYSTEMS
from .results import Record, Results, select


def load_rows(results: Results, keys: int) -> dict[str, dict[str, Record]]:
    """The medians with this number of keys, by load and system."""
    medians = select(results.medians(), keys=keys)
    rows = {
        name: {median["system"]: median for median in select(medians, load=name)}
        for name in LOADS
    }
    return {name: row for name, row in rows.items() if row}


def systems_of(records: list[Record]) -> list[str]:
    """The systems that occur in the records, in the order of the columns."""
    return [system for system in SYSTEMS if select(records, system=system)]


def format_rate(per_second: float) -> str:
    return f"{per_second:.1f}" if per_second < 100 else f"{per_second:,.0f}"


def event_loop_micros(results: Results, system: str, keys: int, load: str) -> float:
    """The median CPU time of the busiest event loop per request, or 0 if it is unknown."""
    runs = select(results.runs, system=system, keys=keys, load=load)
    return statistics.median(run.get("event_loop_cpu_per_op", 0) for run in runs)


def bytes_per_key(results: Results, system: str, keys: int, kind: str) -> float | None:
    """The growth of a node's `resident` memory or live `heap`, per key."""
    for record in select(results.memory, system=system, keys=keys):
        if kind in record["filled"]:
            return (record["filled"][kind] - record["empty"][kind]) / keys
    return None


def bytes_per_session(record: Record, kind: str) -> float | None:
    """The growth of all three nodes, because each stores every session."""
    if kind not in record["after"]:
        return None
    growth = 3 * (record["after"][kind] - record["before"][kind])
    return growth / LOADS[IDLE_LOAD].connections


def pauses_millis(results: Results, system: str, keys: int) -> list[float]:
    records = select(results.failovers, system=system, keys=keys)
    return [record["next_write"] / 1e3 for record in records]
