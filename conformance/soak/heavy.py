"""The soak at a high rate, with mixed sizes and the default limits."""

import csv
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

from harness.ensemble import ZOOKEEPER_JARS
from soak.nodes import MEASUREMENTS, Nodes
from soak.report import print_growths
from soak.samples import NODES, Samples
from soak.verdict import MIN_HEAVY_SECONDS_FOR_GROWTH, judge_heavy

SAMPLE_SECONDS = 5
COLUMNS = [
    *("seconds", "planned_seconds", "requests"),
    *(f"n{node}_{name}" for node in NODES for name in MEASUREMENTS),
]


def record(
    stack: ExitStack, program: Path, seconds: int, rate: int, path: Path
) -> None:
    """Ends early if the clients fail, as they do when a node exits."""
    nodes = Nodes(stack, program, settings={})
    nodes.deployment.wait_for_members()
    command = ["java", "-Xmx500m", "-XX:+UseSerialGC", "-cp", ":".join(ZOOKEEPER_JARS)]
    command += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
    command += [str(Path(__file__).with_name("HeavyLoad.java")), str(rate)]
    command += nodes.service.endpoints().split(",")
    clients = subprocess.Popen(
        command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    stack.callback(clients.kill)
    file = stack.enter_context(path.open("w", buffering=1))
    writer = csv.DictWriter(file, COLUMNS, lineterminator="\n")
    writer.writeheader()
    # The first answer comes when the load has begun.
    count_requests(clients)
    began = time.monotonic()
    for due in range(SAMPLE_SECONDS, seconds + SAMPLE_SECONDS, SAMPLE_SECONDS):
        time.sleep(max(0, began + due - time.monotonic()))
        requests = count_requests(clients)
        if requests is None:
            print("; ".join(["the clients have failed", *nodes.failures()]))
            return
        sample = {
            "seconds": time.monotonic() - began,
            "planned_seconds": seconds,
            "requests": requests,
        }
        for node in NODES:
            for name, value in nodes.measure(node).items():
                sample[f"n{node}_{name}"] = value
        writer.writerow(sample)


def count_requests(clients: subprocess.Popen[bytes]) -> int | None:
    """None if the clients have exited."""
    assert clients.stdin and clients.stdout
    try:
        clients.stdin.write(b"\n")
    except BrokenPipeError:
        return None
    line = clients.stdout.readline()
    return int(line) if line else None


def report(path: Path, rate: int) -> int:
    """Returns the exit code. The last line of output is a summary."""
    samples = Samples.read(path)
    verdict = judge_heavy(samples, rate)
    result = f"judging growth needs {MIN_HEAVY_SECONDS_FOR_GROWTH // 60} minutes"
    if verdict.growths:
        print_growths(verdict.growths)
        result = "nothing keeps growing"
    if verdict.problems:
        print("; ".join(verdict.problems))
        return 1
    print(
        f"{samples.late_rate('requests'):.0f} requests per second in the second half; "
        f"no session lost its connection; {result}"
    )
    return 0
