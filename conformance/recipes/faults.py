"""Runs a library's recipes under faults: `faults ENDPOINTS kazoo|curator`.

A workload gets the session timeout in seconds, and the endpoints of each client. It
prints the events of `history.py`, and finishes when its input ends.
"""

import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from harness import wire
from harness.ensemble import SMALL_JVM
from recipes.history import CLIENT_COUNT, History
from recipes.proxy import ClientNetwork

# A client notices a lost connection after two thirds of this. The last third is the
# margin for delays in its own threads.
SESSION_TIMEOUT_SECONDS = 9
PROGRESS_TIMEOUT_SECONDS = 180
# The events of each kind that count as progress.
PROGRESS_EVENT_COUNT = 5
ROUND_COUNT = 2
CURATOR_JARS = (
    "curator-client",
    "curator-framework",
    "curator-recipes",
    "zookeeper",
    "zookeeper-jute",
    "guava",
    "slf4j-api",
    "slf4j-simple",
)


class NoProgressError(Exception):
    """The recipes or the ensemble did not recover."""


def workload_command(library: str) -> list[str]:
    if library == "kazoo":
        os.environ["PYTHONPATH"] += ":" + os.environ["KAZOO_DIR"]
        return [sys.executable, "-m", "recipes.kazoo_workload"]
    classpath = ":".join(f"/usr/share/java/{name}.jar" for name in CURATOR_JARS)
    source = Path(__file__).with_name("CuratorWorkload.java")
    log_level = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"
    return ["java", "-Xmx200m", *SMALL_JVM, log_level, "-cp", classpath, str(source)]


def control(verb: str, node: int) -> None:
    command = os.environ["SERVER_CTL"].format(verb=verb, i=node)
    subprocess.run(command, shell=True, check=True)


class FaultRun:
    def __init__(self, endpoints: list[str], library: str) -> None:
        self.endpoints = endpoints
        self.networks = [ClientNetwork(endpoints) for _ in range(CLIENT_COUNT)]
        self.history = History()
        self.fault_count = 0
        command = [*workload_command(library), str(SESSION_TIMEOUT_SECONDS)]
        self.workload = subprocess.Popen(
            command + [network.endpoints for network in self.networks],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        threading.Thread(target=self.read_events, daemon=True).start()

    def read_events(self) -> None:
        assert self.workload.stdout
        for line in self.workload.stdout:
            self.history.record(line)

    def wait_for(self, description: str, condition: Callable[[], object]) -> None:
        with self.history.changed:
            if not self.history.changed.wait_for(condition, PROGRESS_TIMEOUT_SECONDS):
                raise NoProgressError(f"timed out waiting for {description}")

    def wait_for_count(self, kind: str, count: int) -> None:
        self.wait_for(f"events '{kind}'", lambda: self.history.counts[kind] >= count)

    def wait_for_progress(self) -> None:
        before = self.history.counts.copy()
        for kind in ("lock", "acked", "took", "wrote"):
            self.wait_for_count(kind, before[kind] + PROGRESS_EVENT_COUNT)
        self.wait_for("an elected client", lambda: self.history.holders["election"])

    def leader(self) -> int:
        deadline = time.monotonic() + PROGRESS_TIMEOUT_SECONDS
        while (leader := wire.leader_number(self.endpoints)) is None:
            if time.monotonic() > deadline:
                raise NoProgressError("the ensemble has no leader")
            time.sleep(0.1)
        return leader

    def kill_leader(self) -> None:
        node = self.leader()
        control("kill", node)
        self.wait_for_progress()
        control("run", node)

    def kill_leader_and_follower(self) -> None:
        """Leaves clients on a node without a quorum."""
        leader = self.leader()
        follower = leader % len(self.endpoints) + 1
        control("kill", leader)
        control("kill", follower)
        time.sleep(SESSION_TIMEOUT_SECONDS / 2)
        control("run", follower)
        control("run", leader)

    def pause(self, node: int) -> None:
        """Lasts until the node's clients have moved, or their sessions have expired."""
        control("pause", node)
        time.sleep(SESSION_TIMEOUT_SECONDS + 1)
        self.wait_for_progress()
        control("resume", node)

    def pause_leader(self) -> None:
        self.pause(self.leader())

    def pause_follower(self) -> None:
        self.pause(self.leader() % len(self.endpoints) + 1)

    def cut_connections(self) -> None:
        for _ in range(5):
            for network in self.networks:
                network.cut()
                time.sleep(0.15)

    def isolate_holder(self, recipe: str) -> None:
        """Lasts until another client has taken over, normally after an expiry."""
        holders = self.history.holders[recipe]
        with self.history.changed:
            self.wait_for(f"a holder of the {recipe}", lambda: holders)
            network = self.networks[min(holders)]
            network.isolate()
            self.wait_for_count(recipe, self.history.counts[recipe] + 1)
        network.heal()

    def isolate_lock_holder(self) -> None:
        self.isolate_holder("lock")

    def isolate_elected_client(self) -> None:
        self.isolate_holder("election")

    def run(self) -> None:
        faults = [
            self.kill_leader,
            self.isolate_lock_holder,
            self.pause_leader,
            self.isolate_elected_client,
            self.pause_follower,
            self.kill_leader_and_follower,
            self.cut_connections,
        ]
        self.wait_for_progress()
        for fault in faults * ROUND_COUNT:
            started = time.monotonic()
            print(fault.__name__)
            fault()
            self.wait_for_progress()
            print(f"recovered after {time.monotonic() - started:.1f} s")
            self.fault_count += 1
        assert self.workload.stdin
        self.workload.stdin.close()
        self.wait_for_count("done", 1)
        self.history.check_final_state()


def main(endpoints: str, library: str) -> int:
    run = FaultRun(endpoints.split(","), library)
    history = run.history
    try:
        run.run()
    except NoProgressError as error:
        history.violations.append(str(error))
    finally:
        run.workload.kill()
        run.workload.wait()
    for violation in history.violations:
        print("FAIL", violation)
    counts = history.counts
    print(
        f"{run.fault_count} faults, {counts['lock']} locks, "
        f"{counts['election']} elections, {counts['acked']} items, "
        f"{counts['wrote']} cached changes: {len(history.violations)} violations"
    )
    return 1 if history.violations else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
