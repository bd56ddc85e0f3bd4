"""What the scenarios of this package share."""

import argparse
import logging
import signal
import sys
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from harness import wire
from harness.deployment import VERSIONS, Deployment
from migration.checks import expect_eventually


def argument_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(allow_abbrev=False)
    parser.add_argument("zabkeeper", type=Path, help="the program")
    parser.add_argument("version", choices=VERSIONS, help="of ZooKeeper")
    return parser


def run(
    scenario: Callable[[ExitStack, argparse.Namespace], str],
    parser: argparse.ArgumentParser | None = None,
) -> None:
    """Prints the summary that the scenario returns."""
    arguments = (parser or argument_parser()).parse_args()
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)

    def unwind(*_: object) -> None:
        # Shows where a suite hangs when its time is up.
        traceback.print_stack()
        sys.exit(2)

    signal.signal(signal.SIGTERM, unwind)
    with ExitStack() as stack:
        summary = scenario(stack, arguments)
    print(summary)


def find_leader(deployment: Deployment) -> int:
    endpoints = deployment.endpoints.split(",")
    return expect_eventually("one leader", lambda: wire.leader_number(endpoints))
