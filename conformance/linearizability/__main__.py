"""Runs one suite of `conformance/run linearizability`. See README.md."""

import argparse
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path
from random import Random

from harness.errors import SetupError
from harness.suites import CHECKER_TARGET
from linearizability import slow_disk
from linearizability.cluster import Cluster
from linearizability.faults import ROUND, Fault, Faults, schedule
from linearizability.workload import HISTORY
from migration.checks import Difference

CHECKER = CHECKER_TARGET / "debug/zabkeeper-history-checker"
# The checker's exit codes.
LINEARIZABLE = 0
NOT_LINEARIZABLE = 1
FAULT_LOG = Path("faults.txt")
CONTROLS: dict[str, list[Fault]] = {
    # Once in each quarter of its timeout, a session waits for the leader, and so reads
    # nothing stale. That cannot happen at the start of all three partitions.
    "no-sync": [Faults.isolate_follower] * 3,
    "old-disks": [Faults.restore_old_disks],
}
CONTROL_OPERATIONS = 1000
KILLED_ROLES = {"kill_leader": "leader", "kill_follower": "follower"}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(allow_abbrev=False)
    parser.add_argument("zabkeeper", type=Path, help="the program")
    parser.add_argument("suite", choices=["tables", "sled", *CONTROLS])
    for option in ("--seed", "--faults", "--operations"):
        parser.add_argument(option, type=int, required=True)
    arguments = parser.parse_args()
    if arguments.faults < len(ROUND):
        parser.error(f"--faults must be at least {len(ROUND)}, to include every kind")
    return arguments


def log_fault(text: str) -> None:
    # The history has the monotonic clock, and the nodes' logs have UTC.
    times = f"{time.monotonic_ns()} {time.strftime('%T', time.gmtime())}"
    with FAULT_LOG.open("a") as log:
        print(f"{times} {text}", file=log)


class Run:
    def __init__(self, arguments: argparse.Namespace) -> None:
        self.arguments = arguments
        self.is_control = arguments.suite in CONTROLS
        self.random = Random(f"{arguments.seed} {arguments.suite}")
        if self.is_control:
            self.faults = CONTROLS[arguments.suite]
            self.operations = CONTROL_OPERATIONS
        else:
            self.faults = schedule(self.random, arguments.faults)
            self.operations = arguments.operations
        self.injected: Counter[str] = Counter()
        self.effective: Counter[str] = Counter()
        self.counters: Counter[str] = Counter()
        self.slow_disks: Counter[str] = Counter()
        self.slow_flushes = 0
        self.problems: list[str] = []

    def inject_faults(self, cluster: Cluster) -> None:
        for number, fault in enumerate(self.faults, 1):
            cluster.wait_for_all_clients()
            faults = Faults(cluster, Random(self.random.random()))
            role = self.choose_slow_role(fault.__name__)
            with self.one_slow_disk(faults, role) if role else nullcontext():
                cluster.hurry_until(self.operations * number // len(self.faults))
                roles = f"servers {cluster.rollout.servers}, leader {faults.leader}"
                log_fault(f"{fault.__name__}: {roles}")
                self.injected[fault.__name__] += 1
                self.effective[fault.__name__] += fault(faults)

    def choose_slow_role(self, kind: str) -> str | None:
        if self.is_control:
            return None
        # Even the shortest run must kill a slow leader and a slow follower.
        if kind in KILLED_ROLES and self.injected[kind] % 2 == 0:
            return KILLED_ROLES[kind]
        return self.random.choice(["leader", "follower", None, None])

    @contextmanager
    def one_slow_disk(self, faults: Faults, role: str) -> Iterator[None]:
        cluster = faults.cluster
        node = faults.leader if role == "leader" else faults.follower
        with slow_disk.slowed(cluster.deployment, node) as marker:
            log_fault(f"slow disk: {role} {node}")
            cluster.wait_for(
                f"node {node} flushes slowly", lambda: marker.stat().st_size
            )
            self.slow_disks[role] += 1
            # The disk needs time to fall behind before the fault begins.
            faults.hold()
            yield
            # A node that was killed must also rejoin with its slow disk.
            cluster.wait_for_all_clients()
            self.slow_flushes += marker.stat().st_size
        log_fault(f"normal disk: node {node}")

    def record(self, stack: ExitStack) -> None:
        suite = self.arguments.suite
        storage = "tables" if self.is_control else suite
        cluster = Cluster(stack, self.arguments.zabkeeper, storage, suite != "no-sync")
        try:
            self.inject_faults(cluster)
            # Old disks rightly refuse the sessions that have seen newer data.
            if not self.is_control:
                cluster.wait_for_all_clients()
        except Difference as difference:
            self.problems.append(str(difference))
        healthy = [] if self.problems else cluster.rollout.servers
        self.counters = cluster.workload.finish(cluster.endpoints(healthy))
        cluster.expect_no_crash()

    def check_coverage(self) -> None:
        for kind, count in sorted(self.injected.items()):
            print(f"{kind}: {self.effective[kind]} of {count} took effect")
            if not self.effective[kind]:
                self.problems.append(f"{kind} never took effect")
        print(
            f"slow disks: {self.slow_disks['leader']} at a leader and "
            f"{self.slow_disks['follower']} at a follower, "
            f"with {self.slow_flushes} slow flushes"
        )
        counters = self.counters
        print(
            f"{counters['writes']} writes, {counters['reads']} reads "
            f"({counters['moved']} at another server than their sync), "
            f"{counters['sessions']} sessions"
        )
        print(
            f"{counters['behind-syncs']} reads behind unanswered syncs, "
            f"of which a session had up to {counters['most-syncs']}"
        )
        if not self.is_control and not counters["behind-syncs"]:
            self.problems.append("no read was sent behind unanswered syncs")
        if counters["operations"] < self.operations:
            self.problems.append(f"fewer than {self.operations} operations")

    def judge(self) -> str:
        """Returns the checker's summary."""
        checker = subprocess.run(
            [CHECKER, HISTORY], stdout=subprocess.PIPE, text=True, check=False
        )
        print(checker.stdout, end="")
        if self.is_control and checker.returncode != NOT_LINEARIZABLE:
            self.problems.append("the checker has missed the control's violation")
        if not self.is_control and checker.returncode != LINEARIZABLE:
            self.problems.append("the checker has not accepted the history")
        return checker.stdout.strip().rpartition("\n")[2]

    def keep_evidence(self) -> None:
        arguments = self.arguments
        prefix = f"failed-{arguments.suite}-{arguments.seed}-"
        directory = Path(tempfile.mkdtemp(prefix=prefix, dir=CHECKER_TARGET))
        for file in Path().glob("*.txt"):
            shutil.copy(file, directory)
        for log in Path().glob("machines/*/server.log"):
            shutil.copy(log, directory / f"{log.parent.name}.log")
        print(f"the history, the faults and the logs are in {directory}")
        print(f"to judge the history again: {CHECKER} {directory / HISTORY}")
        print(
            f"to repeat the faults: conformance/run linearizability/{arguments.suite} "
            f"--zabkeeper {arguments.zabkeeper} --seed {arguments.seed} "
            f"--faults {arguments.faults} --operations {arguments.operations}"
        )


def main() -> int:
    run = Run(parse_arguments())
    print(f"seed {run.arguments.seed}")
    # The nodes must end too when the suite is interrupted or its time is up.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    try:
        with ExitStack() as stack:
            run.record(stack)
    except (Difference, SetupError) as error:
        if not run.injected and isinstance(error, SetupError):
            print(error)
            return 2
        run.problems.append(str(error))
    run.check_coverage()
    verdict = run.judge()
    if run.problems:
        run.keep_evidence()
    elif run.is_control:
        verdict += ", as this control must show"
    counts = (
        f"seed {run.arguments.seed}: {run.effective.total()} faults, "
        f"{run.slow_disks.total()} slow disks, "
        f"{run.counters['operations']} operations and "
        f"{run.counters['unknown']} unknown outcomes"
    )
    print("; ".join([*run.problems, counts, verdict]))
    return 1 if run.problems else 0


if __name__ == "__main__":
    sys.exit(main())
