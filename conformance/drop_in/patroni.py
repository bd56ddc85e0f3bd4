"""Runs apps/patroni.sh with a takeover, the way back, and another takeover."""

import os
import subprocess
from argparse import Namespace
from contextlib import ExitStack
from pathlib import Path

from drop_in import scenario
from harness.control_server import serve
from harness.deployment import Deployment
from harness.suites import FOLDER
from migration.checks import expect_equal

SWITCHES = 3


def switch(deployment: Deployment) -> None:
    if deployment.zookeeper.processes:
        deployment.zookeeper.crash()
        deployment.take_over()
    else:
        deployment.zabkeeper.crash()
        deployment.revert()
        deployment.zookeeper.serve()


def main(stack: ExitStack, arguments: Namespace) -> str:
    deployment = Deployment(stack, arguments.zabkeeper, arguments.version)
    deployment.zookeeper.serve()
    control = stack.enter_context(serve(Path.cwd(), lambda _: switch(deployment)))
    variables = {"MOVE_CTL": f"{control} move all", "MOVE_COUNT": str(SWITCHES)}
    command = ["bash", str(FOLDER / "apps/patroni.sh"), deployment.endpoints]
    with subprocess.Popen(command, env=os.environ | variables) as script:
        expect_equal("the exit code of patroni.sh", script.wait(), 0)
    deployment.zabkeeper.crash()
    return f"Patroni kept its primary through {SWITCHES} switches"


if __name__ == "__main__":
    scenario.run(main)
