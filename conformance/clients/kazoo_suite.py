"""Runs kazoo's own tests: `kazoo_suite ENDPOINTS [--quick] [--shards] [--reference]`.

On ZooKeeper 3.8.0, all tests pass that `kazoo_plugin` does not skip. That is the
baseline.
"""

import json
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

TEST_COUNT = 493
QUICK_TEST_COUNT = 232
# The tests of the client and its recipes, without the copies for gevent and eventlet.
QUICK_MODULES = (
    "barrier",
    "cache",
    "client",
    "counter",
    "election",
    "lease",
    "lock",
    "partitioner",
    "party",
    "queue",
    "watchers",
)
TEST_TIMEOUT_SECONDS = 240
# Zabkeeper answers reconfig with "disabled".
EXPECTED_DIFFERENCE = "::TestReconfig::"


def start_pytest(
    endpoints: str, tls_endpoints: str, modules: list[str], shard: int, shard_count: int
) -> subprocess.Popen[bytes]:
    directory = Path(f"shard-{shard}")
    directory.mkdir()
    environment = dict(
        os.environ,
        ENDPOINTS=endpoints,
        TLS_ENDPOINTS=tls_endpoints,
        SHARD=str(shard),
        SHARD_COUNT=str(shard_count),
        PYTHONPATH=f"{os.environ['PYTHONPATH']}:{os.environ['KAZOO_DIR']}",
        PYTEST_DISABLE_PLUGIN_AUTOLOAD="1",
        # Kazoo would look for the settings of its own CI.
        CI="",
    )
    command = [sys.executable, "-m", "pytest", "--quiet", "--tb=short"]
    # Without --rootdir, pytest would name the tests after the cache directory.
    command += ["--rootdir", os.environ["KAZOO_DIR"], "-p", "no:cacheprovider"]
    command += ["-p", "clients.kazoo_plugin", "-p", "pytest_timeout"]
    command += [f"--timeout={TEST_TIMEOUT_SECONDS}", "--timeout-method=signal"]
    with open(directory / "pytest.log", "w") as log:
        return subprocess.Popen(
            [*command, "--pyargs", *modules],
            cwd=directory,
            env=environment,
            stdout=log,
            stderr=log,
        )


def classify(test: str, outcome: str, details: str, is_reference: bool) -> str:
    if outcome == "skipped":
        return "out of scope" if "out of scope" in details else "failed"
    if EXPECTED_DIFFERENCE in test and not is_reference:
        return (
            "expected differences" if "ReconfigDisabledError" in details else "failed"
        )
    return outcome


def read_outcomes(is_reference: bool) -> dict[str, str]:
    outcomes: dict[str, str] = {}
    for results in Path().glob("shard-*/results.jsonl"):
        for line in results.read_text().splitlines():
            test, outcome, details = json.loads(line)
            # A test that has passed has a second record if its teardown fails.
            outcomes[test] = classify(test, outcome, details, is_reference)
            if outcomes[test] == "failed":
                print(f"FAIL {test} ({outcome})\n{details[-2000:]}")
    return outcomes


def main(endpoints: str, *options: str) -> int:
    tls_endpoints = os.environ.get("TLS_ENDPOINTS", endpoints)
    if "--shards" in options:
        # Some tests expect one client to see another's write without a sync. Only
        # clients of the same node can rely on that, so each shard uses one node.
        shards = list(zip(endpoints.split(","), tls_endpoints.split(","), strict=True))
    else:
        shards = [(endpoints, tls_endpoints)]
    if "--quick" in options:
        modules = [f"kazoo.tests.test_{name}" for name in QUICK_MODULES]
        expected_count = QUICK_TEST_COUNT
    else:
        modules = ["kazoo.tests"]
        expected_count = TEST_COUNT
    processes = [
        start_pytest(*shard_endpoints, modules, shard, len(shards))
        for shard, shard_endpoints in enumerate(shards)
    ]
    statuses = [process.wait() for process in processes]
    outcomes = read_outcomes("--reference" in options)
    if len(outcomes) != expected_count or not set(statuses) <= {0, 1}:
        for log in Path().glob("shard-*/pytest.log"):
            print(log.read_text()[-2000:])
        print(f"pytest ran {len(outcomes)} of {expected_count} tests, exit {statuses}")
        return 2
    counts = Counter(outcomes.values())
    kinds = ("passed", "failed", "expected differences", "out of scope")
    print(", ".join(f"{counts[kind]} {kind}" for kind in kinds))
    return 1 if counts["failed"] else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
