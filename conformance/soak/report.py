"""Prints the verdict on the samples of a soak, and draws them.

Exit codes: 0 the run passed, 1 it failed.
"""

import argparse
import sys
from pathlib import Path

from soak.graph import draw
from soak.samples import COUNTS, INTERVALS, Samples
from soak.verdict import MIB, MIN_SECONDS_FOR_GROWTH, Growth, judge


def report(samples_file: Path, graph_file: Path) -> int:
    """Returns the exit code. The last line of output is a summary."""
    samples = Samples.read(samples_file)
    verdict = judge(samples)
    if samples.rows:
        graph_file.write_text(draw(samples))
        print_counts(samples)
    if verdict.growths:
        print_growths(verdict.growths)
    if verdict.problems:
        print("; ".join(verdict.problems))
        return 1
    operations = sum(map(samples.total, INTERVALS))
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
