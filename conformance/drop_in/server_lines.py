"""Changes an ensemble under load, without any command of Zabkeeper."""

import shutil
import signal
from argparse import Namespace
from collections.abc import Callable
from contextlib import ExitStack, closing

from wire import Op, Request

from drop_in import scenario
from drop_in.clients import SteadyWriter
from drop_in.rollout import Rollout
from harness import wire
from harness.deployment import VOTERS, Deployment
from harness.network import HOSTS, SUBNET
from migration.checks import expect_equal, expect_eventually, retry, super_client
from migration.load import open_session
from migration.survivor import Survivor

ZNODES_PER_PARENT = 1000
# The running clients must not find ZooKeeper, whose later writes are discarded.
TRIAL_PORT = 2182


def populate(endpoint: str, parents: int) -> None:
    with closing(open_session(endpoint)) as connection:
        for parent in range(parents):
            children = (f"/{parent}/{it}" for it in range(ZNODES_PER_PARENT - 1))
            paths = (f"/{parent}", *children)
            ops = tuple(Request(Op.CREATE, path, b"x" * 100) for path in paths)
            result = connection.call(Request(Op.MULTI, ops=ops))
            expect_equal("the last znode", result.results[-1].path, paths[-1])


class Changes:
    def __init__(self, stack: ExitStack, rollout: Rollout, parents: int) -> None:
        self.rollout = rollout
        self.deployment = rollout.deployment
        self.parents = parents
        endpoints = ",".join(f"{SUBNET}.{host}:2181" for host in self.deployment.nodes)
        self.writer = SteadyWriter(stack.enter_context(super_client(endpoints)))
        self.survivor = Survivor(stack.enter_context(super_client(endpoints)))

    def expect_all_data(self, port: int) -> None:
        for node in self.rollout.servers:
            with super_client(f"{SUBNET}.{node}:{port}") as client:
                self.writer.expect_acknowledged_writes(client)
                paths = (f"/{it}" for it in range(self.parents))
                counts = {retry(client.exists, it).numChildren for it in paths}
                expect_equal("the children", counts, {ZNODES_PER_PARENT - 1})

    def verify(self, step: str) -> None:
        self.rollout.expect_listed_members()
        self.writer.expect_progress()
        print(f"{step}: writes paused for {self.writer.longest_pause:.2f} s")
        self.expect_all_data(2181)

    def try_the_way_back(self) -> None:
        """Runs ZooKeeper on copies, so that the next step meets the same members."""
        deployment, servers = self.deployment, self.rollout.servers
        deployment.zabkeeper.crash()
        for node in servers:
            shutil.copytree(deployment.path(node, "data"), f"copy-{node}")
            self.rollout.write_files(node, f"clientPort={TRIAL_PORT}")
        deployment.run(servers, "zookeeper revert zoo.cfg")
        for node in servers:
            deployment.zookeeper.start(node)
        self.expect_all_data(TRIAL_PORT)
        deployment.zookeeper.crash()
        for node in servers:
            shutil.rmtree(deployment.path(node, "data"))
            shutil.move(f"copy-{node}", deployment.path(node, "data"))
            self.rollout.start(node)
        self.rollout.expect_listed_members()

    def replace_all(self) -> None:
        for node in self.rollout.servers:
            print(f"server.{node} votes after {self.rollout.replace(node):.2f} s")
            members = self.rollout.members()
            expect_equal("its role at imok", members[f"server.{node}"][0], "voter")

    def replace_with_late_network(self) -> None:
        self.rollout.destroy(2)
        with self.deployment.network.partitioned(2):
            self.rollout.start(2)
            address = self.deployment.zabkeeper.address(2)
            expect_eventually("it listens", lambda: wire.is_listening(address))
            expect_equal("imok without a network", self.rollout.is_ok(2), False)
        self.rollout.wait_until_ok(2)

    def replace_without_certificate(self) -> None:
        self.rollout.destroy(3)
        self.rollout.write_files(3, "zabkeeper.settings=empty.json")
        self.deployment.path(3, "empty.json").write_text("{}")
        logged = len(self.deployment.log(3))
        self.deployment.zabkeeper.start(3)
        expect_eventually(
            "it is refused", lambda: "TLS" in self.deployment.log(3)[logged:]
        )
        expect_equal("imok without a certificate", self.rollout.is_ok(3), False)
        self.rollout.restart([3])

    def add_observer(self) -> None:
        self.rollout.observers = {4}
        self.rollout.scale(4)

    def promote_observer(self) -> None:
        self.rollout.observers = set()
        self.rollout.restart(self.rollout.servers)

    def rename_one_host(self) -> None:
        self.deployment.zabkeeper.stop(2)
        self.deployment.network.rename({2: "renamed2"})
        self.rollout.restart([2, 1, 3, 4])

    def rename_all_hosts(self) -> None:
        self.deployment.zabkeeper.stop_together(signal.SIGTERM)
        self.deployment.network.rename({host: f"moved{host}" for host in HOSTS})
        self.rollout.restart(self.rollout.servers)


def main(stack: ExitStack, arguments: Namespace) -> str:
    servers = VOTERS if arguments.only_replace else (1,)
    size = len(VOTERS if arguments.only_replace else HOSTS)
    deployment = Deployment(stack, arguments.zabkeeper, arguments.version, size)
    rollout = Rollout(deployment, servers)
    if arguments.secured:
        rollout.require_certificates_and_logins()
    for node in servers:
        rollout.write_files(node)
        deployment.zookeeper.start(node)
    expect_eventually("ZooKeeper serves", lambda: wire.has_started("zk1:2181"))
    parents = arguments.znodes // ZNODES_PER_PARENT
    populate("zk1:2181", parents)
    changes = Changes(stack, rollout, parents)
    deployment.zookeeper.crash()
    rollout.restart(servers)

    steps: dict[str, Callable[[], None]] = {
        "1 to 3 servers": lambda: rollout.scale(3),
        "3 to 5 servers": lambda: rollout.scale(5),
        "5 to 3 servers": lambda: rollout.scale(3),
        "all machines replaced": changes.replace_all,
        "a late network": changes.replace_with_late_network,
        "an observer added": changes.add_observer,
        "the observer promoted": changes.promote_observer,
        "one host renamed": changes.rename_one_host,
        "all hosts renamed": changes.rename_all_hosts,
    }
    if arguments.only_replace:
        steps = {"all machines replaced": changes.replace_all}
    if arguments.secured:
        steps["a missing certificate"] = changes.replace_without_certificate
    for name, step in steps.items():
        changes.writer.expect_progress()
        changes.writer.longest_pause = 0
        step()
        changes.verify(name)
        changes.try_the_way_back()
    changes.survivor.expect_same_session(changes.writer.client)
    return f"{len(steps)} change(s) during {changes.writer.acknowledged} writes"


if __name__ == "__main__":
    parser = scenario.argument_parser()
    parser.add_argument("--znodes", type=int, default=100_000)
    parser.add_argument("--secured", action="store_true", help="TLS, and logins")
    parser.add_argument("--only-replace", action="store_true", help="three machines")
    scenario.run(main, parser)
