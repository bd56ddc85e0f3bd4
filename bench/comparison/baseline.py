"""Compares the CPU time of two builds of Zabkeeper in alternating runs.

The speed of a machine drifts, so each run is compared only with its neighbour.
"""

import os
import statistics
import tempfile
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from report import table

from .catalog import IDLE_LOAD, LOADS, SYSTEMS
from .measurement import EnsembleMeasurement, Plan
from .results import Record, Recorder, Results, select
from .servers import MultiPortZabkeeper


def measure(
    plan: Plan,
    recorder: Recorder,
    programs: tuple[str, str],
    systems: list[str],
    keys: int,
    data_dir: str,
) -> None:
    """Runs an ensemble of each program. The second one is the baseline."""
    results = recorder.results
    baseline = replace(results, runs=results.baseline_runs, memory=[])
    recorders = [recorder, Recorder(baseline, Path(data_dir, "baseline.json"))]
    with ExitStack() as stack:
        sides = []
        for program, own_recorder in zip(programs, recorders):
            root = stack.enter_context(tempfile.TemporaryDirectory(dir=data_dir))
            nodes = MultiPortZabkeeper(
                root, os.path.abspath(program), systems, plan.hosts, plan.settings
            )
            stack.enter_context(nodes)
            sides.append(EnsembleMeasurement(plan, own_recorder, nodes, systems, keys))
            sides[-1].fill()
        for _ in range(plan.runs):
            for name in plan.loads:
                for side in sides if name != IDLE_LOAD else []:
                    side.measure_load(name)
            sides.reverse()


def render(results: Results, keys: int) -> str | None:
    rows = []
    for name, load in LOADS.items():
        for system, heading in SYSTEMS.items():
            fields: Record = {"keys": keys, "load": name, "system": system}
            own, baseline = (
                [run["nodes_cpu_per_op"] for run in select(runs, **fields)]
                for runs in (results.runs, results.baseline_runs)
            )
            if changes := [100 * (new / old - 1) for new, old in zip(own, baseline)]:
                medians = [f"{statistics.median(it):,.1f}" for it in (baseline, own)]
                change = f"{statistics.median(changes):+.0f} %"
                spread = f"{min(changes):+.0f} to {max(changes):+.0f} %"
                rows.append([load.description, heading, *medians, change, spread])
    head = ["load", "port", "baseline", "this build", "median change", "range"]
    return table(head, rows, 2) if rows else None
