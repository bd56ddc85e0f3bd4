"""Measures the CPU time of Zabkeeper's event loop, the thread that serves requests."""

from .results import Record
from .servers import cpu_seconds_of_process, cpu_seconds_of_threads

# The thread is named after its node, such as "node n1".
THREAD_NAME = "node n"


class EventLoopMeter:
    """Create it just before a run of the generator."""

    def __init__(self, pids: list[int]) -> None:
        self.before = {pid: loop_and_process_seconds(pid) for pid in pids}

    def micros_per_op(self, output: Record) -> float:
        """The CPU time of the busiest event loop, per operation of the run."""
        # Only the generator knows when its warm-up ends, but it measures whole processes.
        micros = max(
            node["cpu_micros"] * self.share_of_process(int(node["node"]))
            for node in output["nodes"]
        )
        return micros / output["ops"]

    def share_of_process(self, pid: int) -> float:
        loop_before, process_before = self.before[pid]
        loop, process = loop_and_process_seconds(pid)
        if process == process_before:
            return 0
        return (loop - loop_before) / (process - process_before)


def loop_and_process_seconds(pid: int) -> tuple[float, float]:
    return cpu_seconds_of_threads(pid, THREAD_NAME), cpu_seconds_of_process(pid)
