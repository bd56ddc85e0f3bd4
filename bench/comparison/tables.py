"""Formats the results as Markdown for docs/reference/performance.md."""

import json
import statistics
import textwrap
from collections.abc import Callable, Iterator

import report
from report import millis, table

from . import baseline, chart, figures, zones
from .catalog import (
    FIXED_RATE_LOAD,
    LOADS,
    NATIVE,
    SYSTEMS,
    ZABKEEPER_PORTS,
    ZOOKEEPER_PORT,
    ZOOKEEPERS,
)
from .results import Record, Results, select

LINE_WIDTH = 120
# All ports belong to the same nodes.
ENSEMBLES = {**SYSTEMS, NATIVE: "Zabkeeper"}
EVENT_LOOP_LOADS = ("one-node-64", "children-64", "write-64", "write-16x64")


def render(results: Results) -> str:
    blocks = [introduction(results)]
    for keys in results.key_counts():
        blocks.append(f"### {keys:,} keys")
        for caption, content in size_tables(results, keys):
            if content:
                blocks += [textwrap.fill(caption, LINE_WIDTH), content]
    if results.limits:
        blocks += ["### Limits of the machine", report.limits(results.limits)]
    if results.failures:
        lines = (f"- {failure.splitlines()[0]}" for failure in results.failures)
        blocks += ["### Failures", "\n".join(lines)]
    return "\n\n".join(block.rstrip() for block in blocks)


def introduction(results: Results) -> str:
    machine = results.machine
    run_count = max((median["runs"] for median in results.medians()), default=1)
    runs = "one run" if run_count == 1 else f"the median of {run_count} runs"
    text = (
        f"Commit {machine['commit']}, {machine['date']}. "
        f"Processor: {machine['processor']}, {machine['cpus']} cores. "
        f"Memory: {machine['memory_bytes'] / 2**30:.0f} GiB. "
        f"Disk: {machine['disk']}, with {machine['filesystem']}. {machine['kernel']}. "
        f"Versions: {', '.join(results.versions.values()) or 'none'}. "
        f"{zones.describe(results.round_trip_ms) if results.has_zones else ''}"
        f"{zones.SLOW_DISKS[results.slow_disk] if results.slow_disk else ''}"
        f"Each figure is {runs} of {results.seconds:g} s. "
        f"Values have {results.value_bytes} bytes. Unless a row says otherwise, "
        "64 connections have one unanswered request each, and reads are local."
    )
    if any(LOADS[run["load"]].value_bytes for run in results.runs):
        text += f" The large values have up to {results.large_data_bytes / 1e6:g} MB in all."
    has_large_writes = any(
        LOADS[run["load"]].kind == "large-write" for run in results.runs
    )
    if has_large_writes and results.large_write_bytes:
        text += f" A run writes at least {results.large_write_bytes / 1e6:g} MB of them."
    if results.settings:
        text += f" Zabkeeper has the settings `{json.dumps(results.settings)}`."
    return textwrap.fill(text, LINE_WIDTH, break_on_hyphens=False)


def size_tables(results: Results, keys: int) -> Iterator[tuple[str, str | None]]:
    yield "Requests per second:", load_table(results, keys, throughput_cell)
    yield (
        "The ZooKeeper port relative to the faster ZooKeeper:",
        ratio_table(results, keys),
    )
    yield (
        "Bytes that one node writes to its disk per request:",
        load_table(results, keys, disk_cell),
    )
    caption = "CPU time per request in µs, of all three nodes (and of the generator)"
    caption += f"{compiler_note(results, keys)}:"
    yield caption, load_table(results, keys, cpu_cell)
    yield "The same against --baseline, run by run:", baseline.render(results, keys)
    yield "Latency in ms, p50 and p99:", load_table(results, keys, latency_cell)
    yield (
        f"Latency in ms from the scheduled start, at {FIXED_RATE_LOAD.description}:",
        fixed_rate_table(results, keys),
    )
    yield (
        "The busiest node's event loop. The ceiling is extrapolated to a whole core:",
        event_loop_table(results, keys),
    )
    yield "Memory of one node:", memory_table(results, keys)
    yield "10,000 idle sessions, three nodes together:", idle_table(results, keys)
    yield (
        "Time from killing the leader to the next acknowledged write, in ms:",
        failover_table(results, keys),
    )


def compiler_note(results: Results, keys: int) -> str:
    """Shows whether the warm-up was long enough."""
    runs = [
        run for run in select(results.runs, keys=keys) if run["system"] in ZOOKEEPERS
    ]
    shares = [100 * run["compiler_cpu_share"] for run in runs]
    if not shares:
        return ""
    return (
        ". ZooKeeper's figures exclude Java's compiler, which used "
        f"{statistics.median(shares):.0f} % of its CPU time in the median load, "
        f"and at most {max(shares):.0f} %"
    )


def throughput_cell(median: Record) -> str:
    errors = f" ({median['errors']:,} errors)" if median["errors"] else ""
    return figures.format_rate(median["per_second"]) + errors


def ratio_table(results: Results, keys: int) -> str | None:
    rows = [
        [LOADS[name].description, f"{chart.ratio(row):.2f}"]
        for name, row in figures.load_rows(results, keys).items()
        if ZOOKEEPER_PORT in row and row.keys() & ZOOKEEPERS
    ]
    return table(["load", "ratio of the rates"], rows, 1) if rows else None


def disk_cell(median: Record) -> str:
    return number(median.get("disk_bytes_per_op"))


def cpu_cell(median: Record) -> str:
    return f"{median['nodes_cpu_per_op']:,.1f} ({median['generator_cpu_per_op']:,.1f})"


def latency_cell(median: Record) -> str:
    return f"{millis(median['p50'])}, {millis(median['p99'])}"


def fixed_rate_table(results: Results, keys: int) -> str | None:
    rows = [
        [
            SYSTEMS[record["system"]],
            *(millis(record[name]) for name in ("p50", "p99", "p99_9", "max")),
            f"{record['stolen_seconds']:.1f}",
        ]
        for record in select(results.fixed_rate, keys=keys)
    ]
    head = ["system", "p50", "p99", "p99.9", "max", "stolen CPU time, s"]
    return table(head, rows, 1) if rows else None


def load_table(
    results: Results, keys: int, cell: Callable[[Record], str]
) -> str | None:
    systems = figures.systems_of(select(results.runs, keys=keys))
    rows = []
    for name, row in figures.load_rows(results, keys).items():
        cells = [cell(row[system]) if system in row else "" for system in systems]
        rows.append([LOADS[name].description, *cells])
    head = ["load", *(SYSTEMS[system] for system in systems)]
    return table(head, rows, 1) if rows else None


def event_loop_table(results: Results, keys: int) -> str | None:
    medians = figures.load_rows(results, keys)
    rows = [
        [
            LOADS[name].description,
            SYSTEMS[system],
            number(median["per_second"]),
            f"{micros:.1f}",
            number(100 * micros * median["per_second"] / 1e6),
            number(1e6 / micros),
        ]
        for name in EVENT_LOOP_LOADS
        for system, median in medians.get(name, {}).items()
        if (micros := figures.event_loop_micros(results, system, keys, name))
    ]
    head = ["load", "port", "requests/s", "µs per request", "% of one core"]
    return table([*head, "ceiling, requests/s"], rows, 2) if rows else None


def memory_table(results: Results, keys: int) -> str | None:
    rows = []
    for record in select(results.memory, keys=keys):
        system = record["system"]
        runs = select(results.runs, keys=keys)
        ports = ZABKEEPER_PORTS if system == NATIVE else (system,)
        totals = [run["rss"] for run in runs if run["system"] in ports]
        heap = ", default heap" if results.has_default_heap else ", enlarged heap"
        rows.append(
            [
                ENSEMBLES[system] + (heap if system in ZOOKEEPERS else ""),
                number(record["empty"]["resident"] / 1e6),
                number(record["filled"]["resident"] / 1e6),
                number(max(totals) / 3e6 if totals else None),
                number(figures.bytes_per_key(results, system, keys, "resident")),
                number(figures.bytes_per_key(results, system, keys, "heap")),
            ]
        )
    head = ["system", "empty, MB", "with the keys, MB", "highest after a load, MB"]
    head += ["resident bytes per key", "live heap bytes per key"]
    return table(head, rows, 1) if rows else None


def idle_table(results: Results, keys: int) -> str | None:
    rows = [
        [
            SYSTEMS[record["system"]],
            f"{100 * record['cpu_share']:.1f}",
            number(figures.bytes_per_session(record, "resident")),
            number(figures.bytes_per_session(record, "heap")),
        ]
        for record in select(results.idle, keys=keys)
    ]
    head = ["system", "% of one core"]
    head += ["resident bytes per session", "live heap bytes per session"]
    return table(head, rows, 1) if rows else None


def failover_table(results: Results, keys: int) -> str | None:
    rows = []
    for system in figures.systems_of(select(results.failovers, keys=keys)):
        pauses = figures.pauses_millis(results, system, keys)
        values = [len(pauses), min(pauses), statistics.median(pauses), max(pauses)]
        rows.append([SYSTEMS[system], *map(number, values)])
    head = ["system", "leaders killed", "minimum", "median", "maximum"]
    return table(head, rows, 1) if rows else None


def number(value: float | None) -> str:
    return "" if value is None else f"{value:,.0f}"
