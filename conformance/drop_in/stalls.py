"""Curator's leaders stay in office through stalls that are shorter than syncLimit."""

import signal
import subprocess
import time
from argparse import Namespace
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path

from drop_in import scenario
from harness.deployment import VOTERS, Deployment
from harness.ensemble import SMALL_JVM
from migration.checks import expect_equal
from recipes.faults import CURATOR_JARS

# Below the 10 s of syncLimit, but above the 5 s after which a disk counts as hung.
STALL_SECONDS = 7
Fault = Callable[[int], AbstractContextManager[None]]


class Latches:
    def __init__(self, stack: ExitStack, endpoints: str) -> None:
        jars = ":".join(f"/usr/share/java/{name}.jar" for name in CURATOR_JARS)
        log_level = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
        source = Path(__file__).with_name("StalledLatches.java")
        command = ["java", "-Xmx200m", *SMALL_JVM, log_level, "-cp", jars, str(source)]
        self.process = subprocess.Popen(
            [*command, *endpoints.split(",")],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        stack.enter_context(self.process)
        stack.callback(self.process.kill)

    def ask(self, line: str) -> str:
        print(line, file=self.process.stdin, flush=True)
        return self.next_line()

    def next_line(self) -> str:
        assert self.process.stdout
        return self.process.stdout.readline().strip()


def faults_of(deployment: Deployment) -> dict[str, Fault]:
    @contextmanager
    def paused(node: int) -> Iterator[None]:
        deployment.zabkeeper.send_signal(node, signal.SIGSTOP)
        yield
        deployment.zabkeeper.send_signal(node, signal.SIGCONT)

    @contextmanager
    def stalled_disk(node: int) -> Iterator[None]:
        deployment.path(node, "stall").touch()
        yield
        deployment.path(node, "stall").unlink()

    return {
        "network": deployment.network.partitioned,
        "process": paused,
        "disk": stalled_disk,
    }


def groups_of(deployment: Deployment) -> dict[str, list[int]]:
    leader = scenario.find_leader(deployment)
    followers = [node for node in VOTERS if node != leader]
    return {
        "a follower": followers[:1],
        "the leader": [leader],
        "both followers": followers,
        "all servers": list(VOTERS),
    }


def main(stack: ExitStack, arguments: Namespace) -> str:
    deployment = Deployment(stack, arguments.zabkeeper, arguments.version)
    deployment.add_settings("syncLimit=5")
    source = Path(__file__).with_name("stalled_flush.c")
    library = Path("stalled_flush.so").resolve()
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    deployment.zabkeeper.command_line[:0] = ["env", f"LD_PRELOAD={library}"]
    deployment.take_over()
    latches = Latches(stack, deployment.endpoints)
    expect_equal("disturbances at the start", latches.ask("disturbances"), "[]")

    stall_count = 0
    for resource, fault in faults_of(deployment).items():
        for group in groups_of(deployment):
            with ExitStack() as stall:
                # The previous stall may have changed the leader.
                for node in groups_of(deployment)[group]:
                    stall.enter_context(fault(node))
                time.sleep(STALL_SECONDS)
            description = f"disturbances after a stall of the {resource} of {group}"
            expect_equal(description, latches.ask("disturbances"), "[]")
            print(f"no {description}")
            stall_count += 1

    cut_off, other = groups_of(deployment)["both followers"]
    servers = " ".join(deployment.zabkeeper.address(it) for it in (cut_off, other))
    expect_equal("the contender", latches.ask(f"succession {servers}"), "waiting")
    with deployment.network.partitioned(cut_off):
        expect_equal("after a lasting partition", latches.next_line(), "one leader")
    return f"no leader resigned in {stall_count} stalls of {STALL_SECONDS} s"


if __name__ == "__main__":
    scenario.run(main)
