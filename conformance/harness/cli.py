"""Tests the ZooKeeper port with real clients and applications.

Exit codes: 0 all suites passed, 1 a suite found a difference, 2 a suite could not run.
"""

import argparse
import json
import random
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import suites
from harness.errors import SetupError
from harness.lint import lint
from harness.runner import Outcome, Result, Runner
from harness.suites import FOLDER, QUICK_SUITES, Suite


def parse_arguments() -> argparse.Namespace:
    groups = dict.fromkeys(suite.name.split("/")[0] for suite in suites.select("all"))
    parser = argparse.ArgumentParser(
        prog="conformance/run", description=__doc__, allow_abbrev=False
    )
    parser.add_argument(
        "suites",
        nargs="*",
        default=["all"],
        metavar="SUITE",
        help="all (the default), quick, lint, soak, upstream, apps, "
        f"{', '.join(groups)}; or one row of the summary, such as kafka/failover",
    )
    server = parser.add_mutually_exclusive_group()
    server.add_argument(
        "--zabkeeper",
        type=Path,
        metavar="PROGRAM",
        help="test this program (default: make a debug build)",
    )
    server.add_argument(
        "--reference", action="store_true", help="test Apache ZooKeeper instead"
    )
    parser.add_argument(
        "--storage",
        choices=["tables", "sled"],
        help="the storage engine of the nodes that do not run from zoo.cfg",
    )
    parser.add_argument(
        "--cache",
        type=Path,
        default=FOLDER.parent / "target/conformance",
        metavar="DIR",
        help="where to install packages (default: target/conformance)",
    )
    parser.add_argument(
        "--install-only", action="store_true", help="install, but run no suite"
    )
    parser.add_argument(
        "--keep", action="store_true", help="keep the logs and data of each suite"
    )
    parser.add_argument(
        "--verbose", action="store_true", help="also print the output of passed suites"
    )
    size = parser.add_argument_group("linearizability")
    size.add_argument(
        "--seed",
        type=int,
        default=random.randrange(10**9),
        metavar="N",
        help="selects the faults (default: a new one)",
    )
    size.add_argument(
        "--faults",
        type=int,
        default=15,
        metavar="N",
        help="for each storage engine (default and minimum: %(default)s)",
    )
    size.add_argument(
        "--operations",
        type=int,
        default=20_000,
        metavar="N",
        help="the minimum for each storage engine (default: %(default)s)",
    )
    soak = parser.add_argument_group("soak")
    soak.add_argument(
        "--minutes", type=int, default=30, help="the duration (default: 30)"
    )
    soak.add_argument(
        "--rate",
        type=int,
        metavar="N",
        help="send N requests of mixed sizes per second; 0 finds the maximum",
    )
    soak.add_argument(
        "--results",
        type=Path,
        default=FOLDER.parent / "target/soak",
        metavar="DIR",
        help="for the samples and the graph (default: target/soak)",
    )
    upstream = parser.add_argument_group("upstream")
    upstream.add_argument(
        "--classes",
        default="",
        metavar="REGEX",
        help="run only the classes whose names contain a match (default: all)",
    )
    upstream.add_argument(
        "--jobs",
        type=int,
        default=4,
        metavar="N",
        help="run N classes at the same time (default: %(default)s)",
    )
    arguments = parser.parse_args()
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    if arguments.minutes < 1:
        parser.error("--minutes must be at least 1")
    if (arguments.rate or 0) < 0:
        parser.error("--rate must not be negative")
    for name in arguments.suites:
        if name not in ("lint", "soak", "upstream") and not suites.select(name):
            parser.error(f"there is no suite {name}; --help lists the suites")
    return arguments


def build_zabkeeper() -> Path:
    command = ["cargo", "build", "--locked", "-p", "zabkeeper", "--bin", "zabkeeper"]
    command.append("--message-format=json-render-diagnostics")
    build = subprocess.run(
        command, cwd=FOLDER.parent, stdout=subprocess.PIPE, check=False
    )
    if build.returncode != 0:
        raise SetupError("cargo could not build zabkeeper")
    messages = [json.loads(line) for line in build.stdout.splitlines()]
    return next(Path(it["executable"]) for it in messages if it.get("executable"))


def program_under_test(arguments: argparse.Namespace) -> Path | None:
    if arguments.reference:
        return None
    if arguments.install_only:
        return Path("zabkeeper")
    program: Path = arguments.zabkeeper or build_zabkeeper()
    if not program.is_file():
        raise SetupError(f"{program} does not exist; give --zabkeeper a program's path")
    return program.resolve()


def install_all(runner: Runner, selected: list[Suite]) -> list[Result]:
    """Returns a result for each suite whose installation failed."""
    errors = []
    for suite in selected:
        try:
            runner.install(suite)
        except (SetupError, OSError) as error:
            print(f"{suite.name}: {error}", flush=True)
            errors.append(Result(suite, Outcome.ERROR, 0, "the installation failed"))
    return errors


def run_all(runner: Runner, selected: list[Suite], verbose: bool) -> list[Result]:
    def run(suite: Suite) -> Result:
        if runner.cancelled.is_set():
            return Result(suite, Outcome.ERROR, 0, "interrupted")
        print(f"running {suite.name}\n", end="", flush=True)
        result = runner.run(suite)
        if verbose or runner.keep_files or result.outcome is not Outcome.PASSED:
            print(f"=== {suite.name}\n{result.output}\n", end="", flush=True)
        return result

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda *_: runner.cancelled.set())
    # The quick suites mostly wait, so they can share the processors.
    quick = [suite for suite in selected if suite in QUICK_SUITES]
    with ThreadPoolExecutor(len(QUICK_SUITES)) as pool:
        results = list(pool.map(run, quick))
    return results + [run(suite) for suite in selected if suite not in quick]


def print_summary(results: list[Result]) -> None:
    width = max(len(result.suite.name) for result in results)
    print(f"\n{'suite':{width}}  result  seconds  summary")
    for result in results:
        print(
            f"{result.suite.name:{width}}  {result.outcome.name.lower():6}  "
            f"{result.seconds:7.0f}  {result.summary}"
        )


def execute(arguments: argparse.Namespace) -> int:
    cache = arguments.cache.resolve()
    if "lint" in arguments.suites and not lint(cache):
        return Outcome.FAILED.value
    matches = (suite for name in arguments.suites for suite in suites.select(name))
    size = (arguments.seed, arguments.faults, arguments.operations)
    selected = [suites.with_size(suite, *size) for suite in dict.fromkeys(matches)]
    if "soak" in arguments.suites:
        selected.append(
            suites.soak(arguments.minutes, arguments.results.resolve(), arguments.rate)
        )
    if "upstream" in arguments.suites:
        selected.append(suites.upstream(arguments.classes, arguments.jobs))
    if arguments.reference:
        selected = [suite for suite in selected if not suite.needs_zabkeeper]
    if not selected:
        return Outcome.PASSED.value
    program = program_under_test(arguments)
    runner = Runner(
        program, cache, arguments.keep, threading.Event(), arguments.storage
    )
    results = install_all(runner, selected)
    if not arguments.install_only:
        not_installed = [result.suite for result in results]
        installed = [suite for suite in selected if suite not in not_installed]
        results += run_all(runner, installed, arguments.verbose)
        print_summary(results)
    return max((result.outcome.value for result in results), default=0)


def main() -> int:
    try:
        return execute(parse_arguments())
    except (SetupError, OSError) as error:
        print(f"conformance/run: {error}", file=sys.stderr)
        return Outcome.ERROR.value
