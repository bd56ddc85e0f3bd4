#!/usr/bin/env python3
"""Sends the same random pipelines to ZooKeeper 3.8.0 and to Zabkeeper, and compares them.

Exits with 0 if they agree, 1 on a difference, and 2 if a server cannot be reached.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections import Counter
from collections.abc import Callable

from comparison import Difference
from connection import Connection, ConnectionClosed
from planted import FAULTS, Planter
from scenario import Scenario, Server, Tamperer
from wire import ProtocolError

MAX_SEEDS_PER_FAULT = 100
MAX_FAILED_SEEDS = 10
DEFAULT_TRACE_LINES = 100

ScenarioFactory = Callable[[int, Tamperer], Scenario]


def print_coverage(coverage: Counter[tuple[str, str]]) -> None:
    for group in sorted({group for group, _ in coverage}):
        counts = [
            f"{key[1]} {count}"
            for key, count in sorted(coverage.items())
            if key[0] == group
        ]
        print(f"{group}: {', '.join(counts)}")


def compare_seeds(
    new_scenario: ScenarioFactory, seeds: range, trace_lines: int
) -> bool:
    started = time.monotonic()
    coverage: Counter[tuple[str, str]] = Counter()
    failed = []
    for seed in seeds:
        scenario = new_scenario(seed, list)
        try:
            scenario.run()
        except (Difference, ProtocolError, ConnectionClosed, OSError) as error:
            failed.append(seed)
            print(
                *scenario.trace[max(0, len(scenario.trace) - trace_lines) :], sep="\n"
            )
            print(
                f"seed {seed} differs: {error}\nRepeat it with --from {seed} --seeds 1\n"
            )
            if len(failed) == MAX_FAILED_SEEDS or not isinstance(error, Difference):
                break
        coverage += scenario.coverage
        for allowance, count in scenario.subject_model.applied.items():
            coverage += Counter({("allowances", allowance.name): count})
    print_coverage(coverage)
    verdict = (
        f"differences in seeds {failed}"
        if failed
        else f"no difference in {len(seeds)} seeds"
    )
    print(f"{verdict} ({time.monotonic() - started:.1f} s)")
    return not failed


def notices(
    new_scenario: ScenarioFactory, seeds: range, planter: Planter
) -> int | None:
    """Returns the seed that has noticed the planted fault."""
    for seed in seeds:
        try:
            new_scenario(seed, planter).run()
        except Difference:
            return seed if planter.is_planted else None
        if planter.is_planted:
            break
    return None


def self_test(new_scenario: ScenarioFactory, first_seed: int) -> bool:
    seeds = range(first_seed, first_seed + MAX_SEEDS_PER_FAULT)
    noticing_seeds = []
    for name, fault in FAULTS.items():
        planter = Planter(fault)
        seed = notices(new_scenario, seeds, planter)
        if seed is None:
            print(f"{name}: {'NOT NOTICED' if planter.is_planted else 'NOT PLANTED'}")
        else:
            print(f"{name}: noticed in seed {seed}")
            noticing_seeds.append(seed)
    # A seed that differs anyway would seem to notice every fault.
    used_seeds = range(first_seed, max(noticing_seeds, default=first_seed) + 1)
    is_clean = compare_seeds(new_scenario, used_seeds, DEFAULT_TRACE_LINES)
    print(f"noticed {len(noticing_seeds)} of {len(FAULTS)} planted wrong answers")
    return is_clean and len(noticing_seeds) == len(FAULTS)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add(
        "--reference",
        required=True,
        metavar="HOST:PORT",
        help="a standalone ZooKeeper 3.8.0",
    )
    add(
        "--subject",
        required=True,
        metavar="ENDPOINTS",
        help="HOST:PORT, separated by commas",
    )
    add(
        "--seeds",
        type=int,
        default=20,
        metavar="N",
        help="number of seeds (default: 20)",
    )
    add(
        "--from",
        type=int,
        default=0,
        dest="first",
        metavar="S",
        help="first seed (default: 0)",
    )
    add(
        "--self-test",
        action="store_true",
        help="check that planted wrong answers are noticed",
    )
    add(
        "--exact",
        action="store_true",
        help="the subject is another standalone ZooKeeper",
    )
    add(
        "--trace",
        type=int,
        default=DEFAULT_TRACE_LINES,
        metavar="N",
        help="lines of each trace",
    )
    arguments = parser.parse_args()
    if arguments.seeds < 1:
        parser.error("--seeds must be at least 1")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    endpoints = arguments.subject.split(",")
    try:
        for endpoint in [arguments.reference, *endpoints]:
            Connection(endpoint).close()
    except (ConnectionClosed, OSError, ValueError) as error:
        print(
            f"cannot connect to HOST:PORT; is the server running? {error}",
            file=sys.stderr,
        )
        return 2

    def new_scenario(seed: int, tamper: Tamperer) -> Scenario:
        reference = Server([arguments.reference], is_zookeeper=True)
        return Scenario(seed, reference, Server(endpoints, arguments.exact), tamper)

    if arguments.self_test:
        return 0 if self_test(new_scenario, arguments.first) else 1
    seeds = range(arguments.first, arguments.first + arguments.seeds)
    return 0 if compare_seeds(new_scenario, seeds, arguments.trace) else 1


if __name__ == "__main__":
    sys.exit(main())
