#!/usr/bin/env python3
"""Tests for the mistakes that other servers of ZooKeeper's protocol have made.

If SERVER_CTL is a command with {verb} (stop or run) and {i} (1, 2, ... in the order of
ENDPOINTS), the tests that stop servers run too.

Exits with 0 if all tests pass, 1 if one fails, and 2 if they cannot run.
"""

from __future__ import annotations

import argparse
import sys
import time
import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import cases  # noqa: F401 - registers the tests
from connection import Connection, ConnectionClosed
from fixture import CASES, Case, Fixture, Phase, Skipped

THREAD_COUNT = 12


def run_case(case: Case, endpoints: list[str], is_reference: bool) -> str:
    started = time.monotonic()
    fixture = Fixture(endpoints, is_reference)
    outcome, details = "passed", ""
    try:
        fixture.set_up()
        try:
            case.function(fixture)
        finally:
            fixture.tear_down()
    except Skipped as reason:
        outcome, details = "skipped", f": {reason}"
    except Exception:  # noqa: BLE001 - any exception fails only its own test
        outcome, details = "FAILED", "\n" + traceback.format_exc()
    sys.stdout.write(
        f"{outcome:7} {time.monotonic() - started:5.1f} s  {case.name}{details}\n"
    )
    sys.stdout.flush()
    return outcome


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("endpoints", metavar="ENDPOINTS", help="HOST:PORT, separated by commas")
    add(
        "-k",
        default="",
        metavar="WORD",
        help="only tests with this label, or word in their name",
    )
    add("--reference", action="store_true", help="the servers are ZooKeeper 3.8.0")
    arguments = parser.parse_args()
    if not __debug__:
        parser.error("the tests need assertions; unset PYTHONOPTIMIZE")
    selected = [it for it in CASES if arguments.k in it.function.__name__]
    selected += [it for it in CASES if arguments.k == f"P{it.number}"]
    if not selected:
        parser.error(f"no test matches {arguments.k}")
    endpoints = arguments.endpoints.split(",")
    try:
        for endpoint in endpoints:
            Connection(endpoint).close()
    except (ConnectionClosed, OSError, ValueError) as error:
        print(
            f"cannot connect to HOST:PORT; is the server running? {error}",
            file=sys.stderr,
        )
        return 2

    started = time.monotonic()
    outcomes: Counter[str] = Counter()
    for phase in Phase:
        due = sorted(
            (it for it in selected if it.phase == phase), key=lambda it: it.number
        )
        with ThreadPoolExecutor(
            THREAD_COUNT if phase == Phase.CONCURRENT else 1
        ) as pool:
            outcomes.update(
                pool.map(lambda it: run_case(it, endpoints, arguments.reference), due)
            )
    summary = ", ".join(
        f"{count} {outcome}" for outcome, count in outcomes.most_common()
    )
    print(f"{summary} ({time.monotonic() - started:.1f} s)")
    return 1 if outcomes["FAILED"] else 0


if __name__ == "__main__":
    sys.exit(main())
