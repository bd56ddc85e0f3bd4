"""Kills nodes at several moments of a takeover, which must complete after their restart."""

import shutil
import signal
from argparse import Namespace
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from itertools import product

from connection import Connection, ConnectionClosed, Session
from wire import Op, Request

from drop_in import scenario
from drop_in.clients import PersistentWriter
from harness import wire
from harness.deployment import VOTERS, Deployment
from migration.checks import expect_equal, expect_eventually, retry, super_client
from migration.load import PARENTS, Load
from migration.tree import expect_same_tree, read_tree

WRITES = 500
POLL_SECONDS = 0.002
# Server 1 has outdated files, so one of the others converts its own.
VICTIMS = ((1,), (2,), (3,), VOTERS)
NEW_NODE = "/written-during-takeover"


def prepare_files(deployment: Deployment) -> Load:
    servers = deployment.zookeeper
    servers.serve()
    with super_client(deployment.endpoints) as client:
        for path in PARENTS:
            client.ensure_path(path)
    servers.stop(1, signal.SIGKILL)
    scenario.find_leader(deployment)
    load = Load(1, PersistentWriter)
    with load.running([servers.address(2), servers.address(3)], WRITES):
        servers.crash()
    for node in VOTERS:
        deployment.path(node, "data").rename(f"original-{node}")
    return load


def try_write(address: str) -> bool:
    if not wire.has_started(address):
        return False
    with suppress(ConnectionClosed), closing(Connection(address)) as connection:
        connection.handshake(Session())
        connection.call(Request(Op.CREATE, NEW_NODE))
        return not connection.call(Request(Op.SET_DATA, NEW_NODE, b"")).error
    return False


def moments(deployment: Deployment) -> dict[str, Callable[[], bool]]:
    addresses = deployment.endpoints.split(",")
    return {
        "all nodes listen": lambda: all(map(wire.is_listening, addresses)),
        "one fence": lambda: any(map(deployment.has_fence, VOTERS)),
        "all fences": lambda: all(map(deployment.has_fence, VOTERS)),
        "the first write": lambda: any(map(try_write, addresses)),
        "two nodes serve": lambda: sum(map(wire.has_started, addresses)) >= 2,
    }


def interrupt(deployment: Deployment, moment: str, victims: tuple[int, ...]) -> None:
    nodes = deployment.zabkeeper
    for node in VOTERS:
        shutil.copytree(f"original-{node}", deployment.path(node, "data"))
        nodes.start(node)
    expect_eventually(moment, moments(deployment)[moment], POLL_SECONDS)
    for node in victims:
        nodes.stop(node, signal.SIGKILL)
    has_served = moment in ("the first write", "two nodes serve")
    if has_served or any(wire.has_started(nodes.address(it)) for it in VOTERS):
        unfenced = [node for node in VOTERS if not deployment.has_fence(node)]
        expect_equal("machines on which ZooKeeper could start", unfenced, [])


def main(stack: ExitStack, arguments: Namespace) -> str:
    deployment = Deployment(stack, arguments.zabkeeper, arguments.version)
    load = prepare_files(deployment)
    cases = list(product(moments(deployment), VICTIMS))
    for moment, victims in cases:
        print(f"{moment}: killing {victims}")
        interrupt(deployment, moment, victims)
        deployment.take_over()
        trees = []
        for address in deployment.endpoints.split(","):
            with super_client(address) as client:
                trees.append(retry(read_tree, client))
            expect_same_tree(trees[-1], trees[0])
        load.expect_acknowledged_writes(trees[0])
        expect_equal(NEW_NODE, NEW_NODE in trees[0], moment == "the first write")
        scenario.find_leader(deployment)
        deployment.zabkeeper.crash()
        expect_equal("failures of nodes", deployment.zabkeeper.failures, [])
        for node in VOTERS:
            shutil.rmtree(deployment.path(node, "data"))
    return f"{len(cases)} interrupted takeovers completed"


if __name__ == "__main__":
    scenario.run(main)
