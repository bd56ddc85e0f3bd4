"""With a missing voter or a closed port, nothing serves, and ZooKeeper starts again."""

from argparse import Namespace
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from functools import partial

from connection import Connection, ConnectionClosed, Session

from drop_in import scenario
from harness import wire
from harness.deployment import VOTERS, Deployment
from migration import disk
from migration.checks import (
    DEADLINE_SECONDS,
    Difference,
    expect_equal,
    expect_eventually,
    super_client,
)
from migration.survivor import Survivor

HANDSHAKE_TIMEOUT_SECONDS = 2


@dataclass(frozen=True)
class Obstacle:
    """Something that is wrong with server 3."""

    protocol: str
    nodes: tuple[int, ...] = VOTERS
    firewall_rules: tuple[str, ...] = ()

    def is_named(self, output: str, *words: str) -> bool:
        words += ("server.3", self.protocol)
        return any(all(it in line for it in words) for line in output.splitlines())


OBSTACLES = (
    Obstacle("TCP", nodes=(1, 2)),
    Obstacle("UDP", firewall_rules=("INPUT -i eth0 -p udp",)),
    Obstacle("TCP", firewall_rules=("INPUT -i eth0 -p tcp --dport 5003",)),
)


def expect_check_fails(deployment: Deployment, obstacle: Obstacle) -> None:
    command = (*deployment.program, "zookeeper", "check", "zoo.cfg", "--wait", "8s")
    for exit_code, output in deployment.execute_together(obstacle.nodes, *command)[:2]:
        expect_equal(f"the exit code after {output}", exit_code, 1)
        expect_equal(f"{obstacle} is in {output}", obstacle.is_named(output), True)


def expect_no_session(address: str) -> None:
    with closing(Connection(address)) as connection:
        connection.socket.settimeout(HANDSHAKE_TIMEOUT_SECONDS)
        with suppress(ConnectionClosed, TimeoutError):
            session = connection.handshake(Session())
            raise Difference(f"{address} has answered a handshake with {session}")


def expect_nodes_wait(deployment: Deployment, obstacle: Obstacle) -> None:
    nodes = deployment.zabkeeper
    for node in reversed(obstacle.nodes):
        deployment.path(node, "server.log").unlink()
        nodes.start(node)
        address = nodes.address(node)
        expect_eventually(f"{address} listens", partial(wire.is_listening, address))
    expect_eventually(
        f"the nodes log {obstacle}",
        lambda: all(obstacle.is_named(deployment.log(it), "waiting") for it in (1, 2)),
    )
    for address in map(nodes.address, obstacle.nodes):
        expect_equal("ruok", wire.four_letter_word(address, "ruok"), "imok")
        expect_no_session(address)
        expect_equal(f"the mode of {address}", wire.server_mode(address), None)
    for node in obstacle.nodes:
        nodes.stop(node)
    expect_equal("failures of nodes", nodes.failures, [])


def expect_zookeeper_exits(deployment: Deployment) -> None:
    for node in VOTERS:
        deployment.path(node, "server.log").unlink()
        deployment.zookeeper.start(node)
    for node, process in deployment.zookeeper.processes.items():
        expect_equal("ZooKeeper fails", process.wait(DEADLINE_SECONDS) != 0, True)
        expect_equal(
            "it names the remedy",
            "zabkeeper zookeeper revert" in deployment.log(node),
            True,
        )


def main(stack: ExitStack, arguments: Namespace) -> str:
    deployment = Deployment(stack, arguments.zabkeeper, arguments.version)
    deployment.zookeeper.serve()
    survivor = Survivor(stack.enter_context(super_client(deployment.endpoints)))
    for obstacle in OBSTACLES:
        with deployment.network.dropping(3, *obstacle.firewall_rules):
            expect_check_fails(deployment, obstacle)
    deployment.check()
    for node in VOTERS:
        names = {path.name for path in deployment.path(node, "data").iterdir()}
        expect_equal("dataDir after the checks", names, {"myid", "version-2"})

    deployment.zookeeper.crash()
    directories = [deployment.path(node, "data/version-2") for node in VOTERS]
    files = list(map(disk.checksums, directories))
    for obstacle in OBSTACLES:
        with deployment.network.dropping(3, *obstacle.firewall_rules):
            expect_nodes_wait(deployment, obstacle)
        expect_equal("ZooKeeper's files", list(map(disk.checksums, directories)), files)
    deployment.zookeeper.serve()
    with super_client(deployment.endpoints) as client:
        client.create("/later", b"after the attempts")

    deployment.zookeeper.crash()
    deployment.take_over()
    with super_client(deployment.endpoints) as client:
        expect_equal("the last write", client.get("/later")[0], b"after the attempts")
        survivor.expect_same_session(client)
    deployment.zabkeeper.crash()
    expect_zookeeper_exits(deployment)
    return (
        f"ZooKeeper starts after {len(OBSTACLES)} obstacles, but not after a takeover"
    )


if __name__ == "__main__":
    scenario.run(main)
