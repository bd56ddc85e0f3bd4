"""Runs the load generator, the program in bench/src."""

import json
import math
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

from ensemble import Trouble, end_with_parent

from .catalog import Load
from .results import Record

# The time that a command may need beyond its measurement, for example to create its keys.
OVERHEAD_SECONDS = 240
MIN_LARGE_WRITES_PER_SECOND = 5


@dataclass(frozen=True)
class Timing:
    warmup_seconds: float
    seconds: float
    # A load that writes large values continues until it has written this much.
    large_write_bytes: int = 0

    def min_requests(self, load: Load) -> int:
        if load.kind != "large-write" or not load.value_bytes:
            return 0
        return math.ceil(self.large_write_bytes / load.value_bytes)


@dataclass(frozen=True)
class Generator:
    """The load generator, with the options that select one port of an ensemble."""

    program: str
    protocol: str
    nodes: list[str]
    keys: int
    value_bytes: int
    large_data_bytes: int

    def fill(self) -> None:
        # A request creates 100 keys, except for etcd.
        outstanding = 32 if self.protocol == "etcd" else 4
        options = ["--connections=6", f"--outstanding={outstanding}"]
        run_json(self._command("fill", options), OVERHEAD_SECONDS + self.keys / 5_000)

    def measure(self, load: Load, timing: Timing, pids: list[int]) -> Record:
        timeout = OVERHEAD_SECONDS + 2 * (timing.warmup_seconds + timing.seconds)
        timeout += timing.min_requests(load) / MIN_LARGE_WRITES_PER_SECOND
        return run_json(self._load_command(load, timing, pids), timeout)

    @contextmanager
    def idle_sessions(
        self, load: Load, timing: Timing, pids: list[int]
    ) -> Iterator[Record]:
        """Measures idle sessions, and keeps them open until the block ends."""
        with subprocess.Popen(
            self._load_command(load, timing, pids),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as process:
            assert process.stdout is not None
            watchdog = threading.Timer(OVERHEAD_SECONDS + timing.seconds, process.kill)
            watchdog.start()
            try:
                first_line = process.stdout.readline()
                if not first_line:
                    raise Trouble(process.communicate()[1].strip() or "no result")
                yield json.loads(first_line)
                last_line, errors = process.communicate()
            finally:
                watchdog.cancel()
                process.kill()
        if process.returncode != 0:
            raise Trouble(errors.strip() or "the sessions were not closed")
        if broken_count := json.loads(last_line)["broken_connections"]:
            raise Trouble(f"{broken_count} connections broke")

    def kill_leader(self, pid: int, calm_seconds: float) -> int:
        """Returns the time until the next acknowledged write, in microseconds."""
        options = [f"--leader={pid}", f"--calm={calm_seconds}", "--timeout=30"]
        result = run_json(self._command("failover", options), OVERHEAD_SECONDS)
        return int(result["next_write"])

    def _load_command(self, load: Load, timing: Timing, pids: list[int]) -> list[str]:
        options = [
            f"--kind={load.kind}",
            f"--connections={load.connections}",
            f"--outstanding={load.outstanding}",
            f"--warmup={timing.warmup_seconds}",
            f"--seconds={timing.seconds}",
            f"--pids={','.join(map(str, pids))}",
        ]
        if load.value_bytes:
            options.append(f"--large-data={self.large_data_bytes}")
        if load.has_json_values:
            options.append("--json-values")
        if min_requests := timing.min_requests(load):
            options.append(f"--min-requests={min_requests}")
        sized = replace(self, value_bytes=load.value_bytes or self.value_bytes)
        return sized._command("load", options)

    def _command(self, name: str, options: list[str]) -> list[str]:
        return [
            self.program,
            name,
            f"--protocol={self.protocol}",
            f"--nodes={','.join(self.nodes)}",
            f"--keys={self.keys}",
            f"--value-size={self.value_bytes}",
            *options,
        ]


def run_json(command: list[str], timeout_seconds: float) -> Record:
    """Runs a program, and returns the JSON object that it prints."""
    finished = subprocess.run(
        command,
        capture_output=True,
        text=True,
        timeout=timeout_seconds,
        check=False,
        preexec_fn=end_with_parent,
    )
    if finished.returncode != 0:
        raise Trouble(finished.stderr.strip() or f"exit code {finished.returncode}")
    return json.loads(finished.stdout)


def percentiles(output: Record) -> Record:
    """Latency percentiles of all requests of a run, in microseconds."""
    return {name: output["latency"]["all"][name] for name in ("p50", "p99", "p99_9")}
