"""Changes an ensemble whose nodes have a tenth of a core each, and slow disks."""

import os
import subprocess
import time
from argparse import Namespace
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from drop_in import scenario
from drop_in.rollout import Rollout
from harness.deployment import VOTERS, Deployment
from harness.network import HOSTS
from migration.checks import expect_equal, retry, super_client

CGROUPS = Path("/sys/fs/cgroup")
PERIOD_MICROS = 100_000
QUOTA_MICROS = PERIOD_MICROS // 10
# The working directory of each node has a link to its cgroup.
ENTER_CGROUP = ("sh", "-c", 'echo $$ > cgroup/cgroup.procs && exec "$@"', "sh")


def create_cgroup(stack: ExitStack, name: str) -> Path:
    is_version_2 = (CGROUPS / "cgroup.controllers").exists()
    cgroup = (CGROUPS if is_version_2 else CGROUPS / "cpu") / name
    cgroup.mkdir()
    stack.callback(cgroup.rmdir)
    if is_version_2:
        (cgroup / "cpu.max").write_text(f"{QUOTA_MICROS} {PERIOD_MICROS}")
    else:
        (cgroup / "cpu.cfs_period_us").write_text(str(PERIOD_MICROS))
        (cgroup / "cpu.cfs_quota_us").write_text(str(QUOTA_MICROS))
    return cgroup


def main(stack: ExitStack, arguments: Namespace) -> str:
    # A cgroup can be removed only after its node has ended, so they are created first.
    cgroups = [create_cgroup(stack, f"zabkeeper-{os.getpid()}-{it}") for it in HOSTS]
    deployment = Deployment(stack, arguments.zabkeeper, arguments.version, len(HOSTS))
    for node, cgroup in zip(deployment.nodes, cgroups, strict=True):
        deployment.path(node, "cgroup").symlink_to(cgroup)
    source, library = Path(__file__).with_name("slow_flush.c"), Path("slow_flush.so")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    preload = ("env", f"LD_PRELOAD={library.resolve()}")
    deployment.zabkeeper.command_line[:0] = [*ENTER_CGROUP, *preload]

    rollout = Rollout(deployment, VOTERS)
    for node in VOTERS:
        rollout.start(node)
    rollout.expect_listed_members()
    steps: dict[str, Callable[[], object]] = {
        "3 to 5 servers": lambda: rollout.scale(5),
        "5 to 3 servers": lambda: rollout.scale(3),
        "a machine replaced": lambda: rollout.replace(2),
    }
    for count, (name, step) in enumerate(steps.items(), start=1):
        with super_client("zk1:2181") as client:
            retry(client.ensure_path, f"/steps/{count}")
        began = time.monotonic()
        step()
        rollout.expect_listed_members()
        print(f"{name}: {time.monotonic() - began:.0f} s")
        for node in rollout.servers:
            with super_client(f"zk{node}:2181") as client:
                writes = retry(client.get_children, "/steps")
                expect_equal(f"the writes on server.{node}", len(writes), count)
    restarted = list(Path("machines").glob("*/data/zabkeeper/replaced-*"))
    expect_equal("directories of servers that had to join again", restarted, [])
    return f"{len(steps)} changes"


if __name__ == "__main__":
    scenario.run(main)
