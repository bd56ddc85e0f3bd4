#!/usr/bin/env python3
"""Runs the commands of the manual, and prints how many ran in which way. See README.md."""

import argparse
import json
import os
import pickle
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

sys.dont_write_bytecode = True

import sandbox
from page import PageError, Scenario, parse_page
from scenario import Outcome

CHECKOUT = Path(__file__).resolve().parents[4]
READMES = [CHECKOUT / "README.md", CHECKOUT / "contrib/kubernetes/README.md"]


@dataclass
class Job:
    page: Path
    scenario: Scenario
    outcomes: list[Outcome] = field(default_factory=list)
    error: str = ""
    seconds: float = 0.0


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("pages", nargs="*", type=Path, help="default: the whole manual")
    program = os.environ.get("ZABKEEPER", CHECKOUT / "target/debug/zabkeeper")
    add("--zabkeeper", type=Path, default=program, help="default: %(default)s")
    add("--jobs", type=int, default=2 * len(os.sched_getaffinity(0)))
    add("--parse-only", action="store_true", help="check syntax and markers")
    add("--verbose", action="store_true", help="list what did not run as written")
    return parser.parse_args()


def run_in_sandbox(job: Job, program: Path) -> Job:
    start = time.monotonic()
    script = Path(__file__).with_name("scenario.py")
    result = subprocess.run(
        [*sandbox.UNSHARE, sys.executable, "-B", script, CHECKOUT, program],
        input=pickle.dumps(job.scenario),
        capture_output=True,
        check=False,
    )
    job.seconds = time.monotonic() - start
    if result.returncode == 0:
        job.outcomes = [Outcome(value) for value in json.loads(result.stdout)]
    else:
        job.error = result.stderr.decode() or f" exit code {result.returncode}"
    return job


def report(job: Job, verbose: bool) -> None:
    page = os.path.relpath(job.page)
    status = "FAILED" if job.error else "ok"
    where = f"{page}:{job.scenario.blocks[0].line} ({job.scenario.setup})"
    print(f"{status:6} {job.seconds:5.1f} s  {where}", flush=True)
    if job.error:
        print(f"\n{page}:{job.error}", flush=True)
    commands = [command for block in job.scenario.blocks for command in block.commands]
    for command, outcome in zip(commands, job.outcomes):
        if verbose and outcome != Outcome.RUN:
            print(f"{'':16}{outcome.value}: {command.text.splitlines()[0]}")


def report_other_tests(jobs: list[Job]) -> None:
    counts: Counter[str] = Counter()
    for job in jobs:
        for block in job.scenario.blocks:
            if block.markers.run_by and not job.scenario.is_repetition:
                counts[block.markers.run_by] += len(block.commands)
    for test, count in sorted(counts.items()):
        print(f"left to {test}: {count}")


def main() -> int:
    options = parse_arguments()
    program = options.zabkeeper.resolve()
    failures = 0
    jobs: list[Job] = []
    for page in options.pages or [*READMES, *sorted(CHECKOUT.glob("docs/**/*.md"))]:
        try:
            jobs += [Job(page, scenario) for scenario in parse_page(page)]
        except PageError as error:
            print(f"{os.path.relpath(page)}:{error}")
            failures += 1
    if options.parse_only:
        return int(failures > 0)
    if not program.is_file():
        sys.exit(f"{program} does not exist: build it, or set --zabkeeper")
    counts: Counter[Outcome] = Counter()
    with ThreadPoolExecutor(options.jobs) as pool:
        for job in pool.map(lambda job: run_in_sandbox(job, program), jobs):
            report(job, options.verbose)
            failures += bool(job.error)
            if not job.scenario.is_repetition:
                counts.update(job.outcomes)
    report_other_tests(jobs)
    summary = ", ".join(f"{counts[outcome]} {outcome.value}" for outcome in Outcome)
    print(f"{counts.total()} commands: {summary}")
    if failures:
        print(f"{failures} scenarios failed, and their commands are not counted")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
