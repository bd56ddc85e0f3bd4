"""A write that a takeover acknowledges while one machine is down must be on two disks."""

import shutil
import time
from argparse import Namespace
from contextlib import ExitStack
from itertools import product

from drop_in import scenario
from drop_in.crashes import NEW_NODE, interrupt, moments, prepare_files, try_write
from drop_in.rollout import Rollout
from harness import wire
from harness.deployment import VOTERS, Deployment
from migration.checks import expect_equal, retry, super_client
from migration.tree import read_tree

# Before the last fence, the others rightly wait for the failed machine.
WRITE_SECONDS = 3


def write_to_leader(deployment: Deployment) -> int | None:
    """Returns the leader if it has acknowledged a write."""
    deadline = time.monotonic() + WRITE_SECONDS
    while time.monotonic() < deadline:
        for node in deployment.zabkeeper.processes:
            address = deployment.zabkeeper.address(node)
            if wire.server_mode(address) == "leader" and try_write(address):
                return node
        time.sleep(0.01)
    return None


def main(stack: ExitStack, arguments: Namespace) -> str:
    deployment = Deployment(stack, arguments.zabkeeper, arguments.version)
    rollout = Rollout(deployment, VOTERS)
    load = prepare_files(deployment)
    cases = list(product(moments(deployment), VOTERS))
    lost_disks = 0
    for moment, victim in cases:
        interrupt(deployment, moment, (victim,))
        leader = write_to_leader(deployment)
        print(f"{moment}: without server.{victim}, the leader is {leader}")
        deployment.zabkeeper.crash()
        if leader:
            rollout.destroy(leader)
            rollout.write_files(leader)
            lost_disks += 1
        deployment.take_over()
        with super_client(deployment.endpoints) as client:
            tree = retry(read_tree, client)
        load.expect_acknowledged_writes(tree)
        expect_equal("the write is lost", bool(leader) and NEW_NODE not in tree, False)
        deployment.zabkeeper.crash()
        for node in VOTERS:
            shutil.rmtree(deployment.path(node, "data"))
    expect_equal("two machines have ever served", lost_disks > 0, True)
    return f"{len(cases)} takeovers; {lost_disks} of them also lost the leader's disk"


if __name__ == "__main__":
    scenario.run(main)
