"""Kills ZooKeeper under load, moves its data to Zabkeeper, and checks the result.

The expected tree comes from ZooKeeper itself, restarted on a copy of its files without
the fuzzy snapshots. A seed fixes the variant and the mix of writes, but not the moment
of the crash.
"""

import argparse
import json
import logging
import random
import shutil
import signal
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack, closing
from pathlib import Path

from kazoo.client import KazooClient
from wire import Flags, Op, Request

from harness.errors import CommandError, SetupError
from harness.ports import reserve_ports
from harness.successor import Successor
from migration import disk
from migration.checks import Difference, expect_equal, expect_eventually, super_client
from migration.load import PARENTS, Load, open_session
from migration.servers import Reference, Source, Variant, start_reference
from migration.survivor import Survivor
from migration.tree import Tree, expect_same_tree, read_tree

# Zabkeeper deletes the nodes below this one while the checks run.
EXPIRING = "/expiring"
DEAD_CLIENT_TIMEOUT_SECONDS = 6
SEQUENCE_SAMPLES = 30


def create_fixed_nodes(endpoint: str) -> None:
    requests = [Request(Op.CREATE, path) for path in (*PARENTS, EXPIRING)]
    requests.append(Request(Op.SET_DATA, "/", b"the root has data too"))
    # ZooKeeper's scan for expired nodes is too rare to delete it.
    requests.append(Request(Op.CREATE_TTL, f"{EXPIRING}/ttl", flags=Flags.TTL, ttl=1))
    with closing(open_session(endpoint)) as connection:
        errors = [result.error for result in connection.pipeline(requests)]
    expect_equal("the errors of the first writes", errors, [0] * len(requests))


def crash_under_load(source: Source, seed: int, writes: int) -> Load:
    load = Load(seed)
    writes = random.Random(seed).randint(writes // 2, writes)
    if len(source.nodes) > 1:
        # This leaves a server with outdated files, and a log with two epochs.
        with load.running(source.endpoints().split(","), writes // 2):
            source.stop(source.leader(), signal.SIGKILL)
        source.wait_until_serving()
    endpoints = [source.address(node) for node in source.processes]
    with (
        load.running(endpoints, writes),
        super_client(",".join(endpoints), DEAD_CLIENT_TIMEOUT_SECONDS) as dead_client,
    ):
        dead_client.create(f"{EXPIRING}/ephemeral", ephemeral=True)
        source.crash()
    return load


def compare(successor: Successor, reference: Reference, path: str) -> set[str]:
    """The paths for which `zabkeeper zookeeper compare` reports a difference."""
    digest_file = successor.directory / "digest"
    digest_file.touch(0o600)
    digest_file.write_text("super:test\n")
    command: list[str | Path] = [successor.program, "zookeeper", "compare"]
    command += [reference.address(1), successor.address(1), "--path", path]
    command += ["--digest-file", digest_file, "--output", "json"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    events = [json.loads(line) for line in result.stdout.splitlines()]
    paths = {event["path"] for event in events if event["event"] == "difference"}
    description = f"the exit code of compare ({result.stderr.strip()})"
    expect_equal(description, result.returncode, 1 if paths else 0)
    return paths


def expect_compare_agrees(
    successor: Successor, reference: Reference, client: KazooClient, victim: str
) -> None:
    expect_equal("compare reports", compare(successor, reference, "/load"), set())
    client.set(victim, b"planted")
    paths = compare(successor, reference, "/")
    lasting = {path for path in paths if not path.startswith(EXPIRING)}
    expect_equal("after a planted change, compare reports", lasting, {victim})


def expect_same_sequence_numbers(
    client: KazooClient, oracle: KazooClient, tree: Tree
) -> None:
    used = [path for path, node in sorted(tree.items()) if node.stat.cversion]
    for parent in dict.fromkeys(["/", *PARENTS, *used[:SEQUENCE_SAMPLES]]):
        prefix = f"{parent.rstrip('/')}/next-"
        actual = client.create(prefix, sequence=True)
        expected = oracle.create(prefix, sequence=True)
        expect_equal("the next sequential node", actual, expected)


def expect_expiry(client: KazooClient, oracle: KazooClient) -> None:
    children, before = oracle.get_children(EXPIRING, include_data=True)
    expect_equal(f"{EXPIRING} in ZooKeeper", sorted(children), ["ephemeral", "ttl"])
    expect_eventually(
        f"{children} in {EXPIRING} expire", lambda: not client.get_children(EXPIRING)
    )
    # Nodes that `convert` had dropped would leave no trace here.
    after = client.exists(EXPIRING)
    expect_equal("their deletions", after.cversion - before.cversion, len(children))
    expect_equal("they were deleted after the move", after.pzxid > before.pzxid, True)


def run(program: Path, directory: Path, seed: int, writes: int) -> Counter[str]:
    with ExitStack() as stack:
        ports = stack.enter_context(reserve_ports())
        source = Source(directory / "source", ports, Variant.of(seed))
        stack.callback(source.kill_all)
        source.start_all()
        create_fixed_nodes(source.address(1))
        survivor = Survivor(stack.enter_context(super_client(source.endpoints())))
        load = crash_under_load(source, seed, writes)
        files = disk.checksums(source.directory)

        reference = start_reference(stack, directory, source)
        oracle = stack.enter_context(super_client(reference.address(1)))
        expected = read_tree(oracle, EXPIRING)

        successor = Successor(directory / "successor", source, program)
        stack.callback(successor.kill_all)
        successor.prepare()
        backup = directory / "zookeeper.zkb"
        successor.run("zookeeper", "convert", *source.convert_arguments(backup))
        successor.start_from(backup)
        client = stack.enter_context(super_client(successor.endpoints()))

        tree = read_tree(client, EXPIRING)
        expect_same_tree(tree, expected)
        load.expect_acknowledged_writes(tree)
        # A later check reads the contenders of the lock from the data of its nodes.
        paths = [it for it in sorted(tree) if not it.startswith("/survivor/lock/")]
        victim = random.Random(seed).choice(paths)
        expect_compare_agrees(successor, reference, client, victim)
        expect_same_sequence_numbers(client, oracle, tree)
        expect_expiry(client, oracle)
        survivor.expect_same_session(client)
        changed = files.items() ^ disk.checksums(source.directory).items()
        expect_equal("changed files of the source", changed, set())

        successor.run("backup", backup, "--config", "node.json")
        successor.kill_all()
        successor.prepare()
        successor.start_from(backup)
        survivor.expect_lost_session()
        successor.kill_all()
        expect_equal("failures of nodes", successor.failures, [])
    return Counter(
        {
            "nodes": len(tree),
            "acknowledged writes": load.acknowledged(),
            "fuzzy snapshots": int(disk.has_fuzzy_snapshot(reference.original)),
            "torn records": int(disk.has_torn_record(reference.original)),
        }
    )


def describe(counts: Counter[str]) -> str:
    return ", ".join(f"{count} {name}" for name, count in counts.items())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("zabkeeper", type=Path, help="the program")
    parser.add_argument("--runs", type=int, default=20)
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("--writes", type=int, default=4000, help="at most, per run")
    arguments = parser.parse_args()
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    # Unwinds the stack, which ends the servers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    totals: Counter[str] = Counter()
    for seed in range(arguments.first_seed, arguments.first_seed + arguments.runs):
        directory = Path(f"seed-{seed}").resolve()
        title = f"seed {seed} ({Variant.of(seed)})"
        try:
            counts = run(arguments.zabkeeper, directory, seed, arguments.writes)
        except (Difference, SetupError) as error:
            print(f"{error}\n{title} failed")
            return 1 if isinstance(error, Difference | CommandError) else 2
        print(f"{title}: {describe(counts)}")
        totals.update(counts)
        shutil.rmtree(directory)
    print(f"{arguments.runs} crashes moved: {describe(totals)}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
