"""Prints the verdict on the samples of a soak, and draws them.

Exit codes: 0 the run passed, 1 it failed.
"""

import argparse
import sys
from pathlib import Path
from statistics import fmean

from soak.graph import draw
from soak.samples import (
    COUNTS,
    HISTORY_BYTES,
    OPERATIONS_PER_SECOND,
    SLED_NODE,
    STEADY_NODES,
    Samples,
)
from soak.verdict import MIB, MIN_SECONDS_FOR_GROWTH, Growth, judge

MEMORY_PERIODS = 8


def report(samples_file: Path, graph_file: Path) -> int:
    """Returns the exit code. The last line of output is a summary."""
    samples = Samples.read(samples_file)
    verdict = judge(samples)
    if samples.rows:
        graph_file.write_text(draw(samples))
        print_counts(samples)
        print_history(samples)
        print_memory(samples)
    if verdict.growths:
        print_growths(verdict.growths)
    print(describe_sled(verdict.growths, samples))
    if verdict.problems:
        print("; ".join(verdict.problems))
        return 1
    operations = sum(map(samples.total, OPERATIONS_PER_SECOND))
    result = "nothing keeps growing"
    if not verdict.growths:
        result = f"judging growth needs {MIN_SECONDS_FOR_GROWTH // 60} minutes"
    print(f"{operations:,} operations in {samples.seconds / 60:.0f} minutes; {result}")
    return 0


def print_counts(samples: Samples) -> None:
    for name in COUNTS:
        print(f"{name:20}{samples.total(name):10,}")
    for label, column in ("elections", "n1_epoch"), ("checkpoints", "n1_checkpoints"):
        values = samples.values(column) or [0]
        print(f"{label:20}{values[-1] - values[0]:10,.0f}")
    print()


def print_history(samples: Samples) -> None:
    for node in STEADY_NODES:
        largest = max(samples.values(f"n{node}_history_bytes"), default=0)
        beginnings = set(samples.values(f"n{node}_history_oldest"))
        print(
            f"history of node {node}: up to {largest / MIB:.1f} of "
            f"{HISTORY_BYTES // MIB} MiB; expiries seen: {max(0, len(beginnings) - 1)}"
        )
    print()


def print_memory(samples: Samples) -> None:
    """Shows whether a rise slows down, which two quarters alone cannot."""
    length = samples.seconds / MEMORY_PERIODS
    ends = [length * number for number in range(1, MEMORY_PERIODS + 1)]
    print("mean allocated memory in MiB")
    print(f"{'up to minute':20}" + "".join(f"{end / 60:7.1f}" for end in ends))
    for node in STEADY_NODES:
        label = f"node {node}, {'sled' if node == SLED_NODE else 'tables'}"
        cells = ""
        for end in ends:
            values = samples.between(end - length, end).values(f"n{node}_heap_bytes")
            cells += f"{fmean(values) / MIB:7.1f}" if values else f"{'-':>7}"
        print(f"{label:20}{cells}")
    print()


def describe_sled(growths: list[Growth], samples: Samples) -> str:
    for growth in growths:
        if growth.column == f"n{SLED_NODE}_heap_bytes":
            minutes = samples.seconds / 4 / 60
            slope = (growth.after - growth.before) / MIB / minutes
            result = "still rises" if growth.is_excessive else "has levelled off"
            return (
                f"the memory with sled {result}: {slope:+.3f} MiB a minute, "
                f"with a tolerance of {growth.tolerance / MIB / minutes:.3f}"
            )
    return "there are too few samples to say whether the memory with sled still rises"


def print_growths(growths: list[Growth]) -> None:
    print(f"{'series':20}{'3rd quarter':>13}{'4th quarter':>13}{'may rise by':>13}")
    for growth in growths:
        unit = MIB if growth.column.endswith("_bytes") else 1
        figures = (growth.before, growth.after, growth.tolerance)
        cells = "".join(f"{figure / unit:13.2f}" for figure in figures)
        remark = "  keeps growing" if growth.is_excessive else ""
        print(f"{growth.column.replace('_bytes', '_mib'):20}{cells}{remark}")
    print()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("samples", type=Path, help="the recorded CSV file")
    parser.add_argument("graph", type=Path, help="the SVG file to write")
    arguments = parser.parse_args()
    return report(arguments.samples, arguments.graph)


if __name__ == "__main__":
    sys.exit(main())
