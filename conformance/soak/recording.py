"""Runs the workload, restarts one node, and writes a line of CSV for each sample."""

import csv
import math
import os
import signal
import time
from contextlib import ExitStack
from pathlib import Path
from typing import TextIO

from soak.nodes import MEASUREMENTS, Nodes
from soak.samples import (
    COUNTS,
    RESTART_SECONDS,
    RESTARTED_NODE,
    SAMPLE_SECONDS,
    SLED_NODE,
)
from soak.workload import Workload

PERCENTILES = {"median": 0.5, "p99": 0.99}
LATENCIES = ("write", "read")
HEAP_POLL_SECONDS = 0.1


def record(stack: ExitStack, program: Path, seconds: int, path: Path) -> None:
    """Ends early if a node fails."""
    nodes = Nodes(stack, program, sled_node=SLED_NODE)
    workload = Workload(nodes)
    stack.callback(workload.stopped.set)
    workload.start()
    with path.open("w", buffering=1) as file:
        record_samples(nodes, workload, seconds, file)


def record_samples(
    nodes: Nodes, workload: Workload, seconds: int, file: TextIO
) -> None:
    writer = csv.DictWriter(file, columns(nodes), lineterminator="\n")
    writer.writeheader()
    began = time.monotonic()
    for due in range(SAMPLE_SECONDS, seconds + SAMPLE_SECONDS, SAMPLE_SECONDS):
        sample = lowest_heaps_until(nodes, began + due)
        sample |= {"seconds": time.monotonic() - began, "planned_seconds": seconds}
        sample |= take_sample(nodes, workload)
        writer.writerow({name: f"{round(sample[name], 3):.15g}" for name in sample})
        if sample["failed_nodes"]:
            print("; ".join(nodes.failures()))
            return
        if RESTARTED_NODE not in nodes.service.processes:
            nodes.service.start(RESTARTED_NODE)
            workload.count("restarts")
        # After the last sample, nothing would start the node again.
        elif due % RESTART_SECONDS == 0 and due < seconds:
            is_crash = due // RESTART_SECONDS % 2 == 0
            nodes.service.stop(
                RESTARTED_NODE, signal.SIGKILL if is_crash else signal.SIGTERM
            )


def lowest_heaps_until(nodes: Nodes, deadline: float) -> dict[str, float]:
    """A leak raises the minimum, whereas the buffers of passing work do not."""
    lowest: dict[str, float] = {}
    while True:
        for node, count in nodes.allocated_bytes().items():
            column = f"n{node}_heap_bytes"
            lowest[column] = min(count, lowest.get(column, count))
        remaining = deadline - time.monotonic()
        if remaining <= 0:
            return lowest
        time.sleep(min(remaining, HEAP_POLL_SECONDS))


def columns(nodes: Nodes) -> list[str]:
    return [
        *("seconds", "planned_seconds", "failed_nodes", "load", "client_cpu_seconds"),
        *COUNTS,
        *(f"{kind}_{name}_ms" for kind in LATENCIES for name in PERCENTILES),
        *(f"n{node}_{name}" for node in nodes.service.nodes for name in MEASUREMENTS),
        *(f"n{node}_heap_bytes" for node in nodes.service.nodes),
    ]


def take_sample(nodes: Nodes, workload: Workload) -> dict[str, float]:
    tally = workload.take_tally()
    sample = {
        "failed_nodes": len(nodes.failures()),
        "load": os.getloadavg()[0],
        "client_cpu_seconds": time.process_time(),
        **{name: tally.counts[name] for name in COUNTS},
    }
    for kind, latencies in tally.latencies.items():
        latencies.sort()
        for name, share in PERCENTILES.items():
            rank = math.ceil(share * len(latencies))
            sample[f"{kind}_{name}_ms"] = 1000 * latencies[rank - 1]
    for node in nodes.service.nodes:
        for name, value in nodes.measure(node).items():
            sample[f"n{node}_{name}"] = value
    return sample
