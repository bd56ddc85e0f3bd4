"""Calculates medians of several runs, and formats them as markdown tables."""

import statistics

FIGURES = [
    "per_second", "p50", "p99", "p99_9", "nodes_cpu_per_op", "generator_cpu_per_op", "rss",
]


def medians(runs):
    """Combines the runs of each load, system and number of keys: medians of the figures, and the sum of errors."""
    groups = {}
    for run in runs:
        groups.setdefault((run["load"], run["system"], run["keys"]), []).append(run)
    results = []
    for (load, system, keys), group in groups.items():
        result = {"load": load, "system": system, "keys": keys, "runs": len(group)}
        for figure in FIGURES:
            result[figure] = statistics.median(run[figure] for run in group)
        if all("disk_bytes_per_op" in run for run in group):
            # A median would ignore the few runs with a snapshot or a checkpoint.
            result["disk_bytes_per_op"] = statistics.mean(run["disk_bytes_per_op"] for run in group)
        result["errors"] = sum(run["errors"] for run in group)
        results.append(result)
    return results


def limits(measured):
    """Table of the limits of the machine."""
    rows = []
    for words, limit in measured.items():
        times = [millis(limit[name]) for name in ("p50", "p99", "p99_9")]
        rows.append([words, f"{limit['per_second']:,.0f}", *times])
    return table(["limit", "done/s", "p50 ms", "p99 ms", "p99.9 ms"], rows, 1)


def table(head, rows, left):
    """A markdown table. The first `left` columns are aligned to the left, all others to the right."""
    rule = ["---" if index < left else "---:" for index in range(len(head))]
    return "".join(f"| {' | '.join(row)} |\n" for row in [head, rule, *rows])


def millis(micros):
    """Converts microseconds to milliseconds, with about three significant digits."""
    value = micros / 1e3
    return f"{value:.2f}" if value < 10 else f"{value:.1f}" if value < 100 else f"{value:.0f}"
