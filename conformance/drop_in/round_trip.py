"""Switches to Zabkeeper and back, several times, and then to Zabkeeper again.

Before each switch, all servers are killed under load.
"""

from argparse import Namespace
from collections import deque
from contextlib import AbstractContextManager, ExitStack, closing

from wire import Op, Request

from drop_in import scenario
from drop_in.clients import LOCK, Contenders, PersistentWriter
from harness import wire
from harness.deployment import VOTERS, Deployment
from migration.checks import expect_equal, expect_eventually, retry, super_client
from migration.load import PARENTS, Load, open_session
from migration.servers import append_settings
from migration.survivor import Survivor
from migration.tree import read_tree

WRITES_PER_SWITCH = 200
UNCOMMITTED_WRITES = 20


class RoundTrips:
    def __init__(self, stack: ExitStack, deployment: Deployment, seed: int) -> None:
        self.stack = stack
        self.deployment = deployment
        self.client = stack.enter_context(super_client(deployment.endpoints))
        for path in PARENTS:
            self.client.ensure_path(path)
        self.load = Load(seed, PersistentWriter)
        self.contenders = Contenders(stack, deployment.endpoints)
        self.survivors: deque[Survivor] = deque()
        self.switches = 0
        self.late_servers_ahead = 0

    def under_load(self, without: int = 0) -> AbstractContextManager[None]:
        nodes = [node for node in self.deployment.nodes if node != without]
        endpoints = [self.deployment.zookeeper.address(it) for it in reversed(nodes)]
        return self.load.running(endpoints, WRITES_PER_SWITCH)

    def add_survivor(self) -> None:
        client = self.stack.enter_context(super_client(self.deployment.endpoints))
        self.survivors.append(Survivor(client, f"/survivor-{self.switches}"))

    def verify_oldest_survivor(self) -> None:
        survivor = self.survivors.popleft()
        survivor.expect_same_session(self.client)
        survivor.client.stop()

    def verify_switch(self) -> None:
        self.switches += 1
        self.contenders.expect_progress()
        self.load.expect_acknowledged_writes(retry(read_tree, self.client, LOCK))
        # Each one holds its lock through a switch in both directions.
        if len(self.survivors) == 2:
            self.verify_oldest_survivor()
        with self.contenders.paused():
            for node in self.deployment.nodes[1:]:
                servers = f"zk1:2181 zk{node}:2181"
                options = "--digest-file super --timeout 90s"
                self.deployment.run([1], f"zookeeper compare {servers} {options}")
        print(f"switch {self.switches}: {self.load.acknowledged()} writes")

    def take_over(self) -> None:
        self.add_survivor()
        self.deployment.check()
        with self.under_load():
            self.deployment.zookeeper.crash()
        self.deployment.take_over()
        self.verify_switch()

    def go_back(self) -> None:
        self.add_survivor()
        with self.under_load():
            self.deployment.zabkeeper.crash()
        self.deployment.revert()
        self.deployment.zookeeper.serve()
        self.verify_switch()

    def crash_with_partitioned_leader(self, others_continue: bool) -> int:
        """Returns the leader, which was sent writes that it could not commit."""
        nodes, network = self.deployment.zabkeeper, self.deployment.network
        leader = scenario.find_leader(self.deployment)
        follower = next(node for node in VOTERS if node != leader)
        address = nodes.address(leader)
        with ExitStack() as stack:
            connection = stack.enter_context(closing(open_session(address)))
            stack.enter_context(self.under_load())
            if not others_continue:
                stack.enter_context(network.partitioned(follower))
            stack.enter_context(network.partitioned(leader))
            paths = (f"/lost-{self.switches}-{it}" for it in range(UNCOMMITTED_WRITES))
            connection.send(*(Request(Op.CREATE, path) for path in paths))
            expect_eventually(
                "the leader resigns", lambda: wire.server_mode(address) != "leader"
            )
            if others_continue:
                stack.enter_context(self.under_load(without=leader))
            nodes.crash()
        return leader

    def go_back_after_partition(self, others_continue: bool) -> None:
        self.add_survivor()
        late = self.crash_with_partitioned_leader(others_continue)
        others = [node for node in self.deployment.nodes if node != late]
        self.deployment.revert()
        if self.snapshot_zxid(late) > max(map(self.snapshot_zxid, others)):
            self.late_servers_ahead += 1
        self.deployment.zookeeper.serve(others)
        self.contenders.expect_progress()
        self.deployment.zookeeper.serve()
        self.verify_switch()
        lost = [it for it in self.client.get_children("/") if it.startswith("lost-")]
        expect_equal("writes that only the partitioned node had", lost, [])

    def snapshot_zxid(self, node: int) -> int:
        (snapshot,) = self.deployment.path(node, "data/version-2").glob("snapshot.*")
        return int(snapshot.suffix[1:], 16)


def main(stack: ExitStack, arguments: Namespace) -> str:
    size = len(VOTERS) + arguments.observer
    deployment = Deployment(stack, arguments.zabkeeper, arguments.version, size)
    append_settings(deployment.path(2), {"dataLogDir": deployment.path(2, "logs")})
    deployment.zookeeper.serve()
    report = wire.four_letter_word("zk1:2181", "srvr")
    expect_equal(f"the version in {report}", arguments.version in report, True)
    trips = RoundTrips(stack, deployment, arguments.seed)
    for number in range(arguments.rounds):
        trips.take_over()
        if number % 3 == 0:
            trips.go_back()
        else:
            trips.go_back_after_partition(others_continue=number % 3 == 2)
    trips.take_over()
    trips.verify_oldest_survivor()
    return (
        f"{arguments.rounds} round trip(s): {trips.load.acknowledged()} writes, "
        f"{len(trips.contenders.tokens)} turns at a lock, "
        f"{trips.late_servers_ahead} late server(s) ahead of the others"
    )


if __name__ == "__main__":
    parser = scenario.argument_parser()
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--observer", action="store_true")
    scenario.run(main, parser)
