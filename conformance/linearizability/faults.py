"""The faults. Each repairs what it has broken, and returns whether it took effect."""

import os
import shutil
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from random import Random

from harness.deployment import VOTERS
from harness.network import HOSTS, SUBNET
from linearizability.cluster import Cluster

MAX_HOLD_SECONDS = 1.5
MAX_DELAY_SECONDS = 0.3


class Faults:
    """For one fault. Its random choices are roles, since timing decides who leads."""

    def __init__(self, cluster: Cluster, random: Random) -> None:
        self.cluster = cluster
        self.nodes = cluster.nodes
        self.rollout = cluster.rollout
        self.random = random
        self.leader = cluster.leader()
        followers = cluster.servers_except(self.leader)
        random.shuffle(followers)
        self.follower = followers[0]
        voter_count = len(self.rollout.servers) - len(self.rollout.observers)
        minority_size = random.randint(1, (voter_count - 1) // 2)
        self.leaders_minority = [self.leader, *followers][:minority_size]
        self.followers_minority = followers[:minority_size]

    def hold(self) -> None:
        time.sleep(self.random.uniform(0, MAX_HOLD_SECONDS))

    def delay(self) -> None:
        time.sleep(self.random.uniform(0, MAX_DELAY_SECONDS))

    def go_on_without(self, victims: list[int]) -> int:
        """Returns a revision that the other servers have reached without these."""
        leader = self.cluster.leader(*victims)
        self.cluster.wait_for_writes()
        revision = self.cluster.revision(leader)
        self.cluster.wait_for_writes()
        self.hold()
        return revision

    def have_missed(self, victims: list[int], revision: int) -> bool:
        return all(self.cluster.revision(node) < revision for node in victims)

    def kill(self, victims: list[int]) -> bool:
        processes = [self.nodes.processes[node] for node in victims]
        for node in victims:
            self.nodes.stop(node, signal.SIGKILL)
        return all(process.returncode == -signal.SIGKILL for process in processes)

    def start(self, victims: list[int]) -> None:
        for node in victims:
            self.nodes.start(node)

    def kill_for_a_while(self, victims: list[int]) -> bool:
        were_killed = self.kill(victims)
        self.go_on_without(victims)
        self.start(victims)
        return were_killed

    def pause(self, victims: list[int]) -> bool:
        for node in victims:
            self.nodes.send_signal(node, signal.SIGSTOP)
        self.go_on_without(victims)
        flags = os.WSTOPPED | os.WNOHANG
        pids = [self.nodes.processes[node].pid for node in victims]
        have_stopped = all(os.waitid(os.P_PID, pid, flags) for pid in pids)
        for node in victims:
            self.nodes.send_signal(node, signal.SIGCONT)
        return have_stopped

    @contextmanager
    def separated(
        self, victims: list[int], others: list[int], *chains: str
    ) -> Iterator[None]:
        """The clients still reach all servers."""
        addresses = ",".join(f"{SUBNET}.{node}" for node in others)
        rules = {"in": f"INPUT -s {addresses}", "out": f"OUTPUT -d {addresses}"}
        network = self.cluster.deployment.network
        with ExitStack() as stack:
            for node in victims:
                selected = (rules[chain] for chain in chains or rules)
                stack.enter_context(network.dropping(node, *selected))
            yield

    def isolate(self, victims: list[int], *chains: str) -> bool:
        with self.separated(victims, self.cluster.servers_except(*victims), *chains):
            return self.have_missed(victims, self.go_on_without(victims))

    def kill_leader(self) -> bool:
        return self.kill_for_a_while(self.leaders_minority)

    def kill_follower(self) -> bool:
        return self.kill_for_a_while(self.followers_minority)

    def kill_all(self) -> bool:
        self.nodes.crash()
        have_ended = not any(map(self.cluster.revision, self.rollout.servers))
        self.start(self.rollout.servers)
        return have_ended

    def kill_two_leaders(self) -> bool:
        """The second leader dies while the first one rejoins."""
        first_was_killed = self.kill([self.leader])
        successor = self.cluster.leader(self.leader)
        self.start([self.leader])
        self.delay()
        return self.kill_for_a_while([successor]) and first_was_killed

    def kill_leader_of_stale_follower(self) -> bool:
        """A follower that lacks acknowledged writes takes part in the election."""
        victims = self.followers_minority
        with self.separated(victims, self.cluster.servers_except(*victims)):
            are_stale = self.have_missed(victims, self.go_on_without(victims))
            leader = self.cluster.leader(*victims)
            was_killed = self.kill([leader])
        self.go_on_without([leader])
        self.start([leader])
        return are_stale and was_killed

    def pause_leader(self) -> bool:
        return self.pause(self.leaders_minority)

    def pause_follower(self) -> bool:
        return self.pause(self.followers_minority)

    def isolate_leader(self) -> bool:
        return self.isolate(self.leaders_minority)

    def isolate_follower(self) -> bool:
        return self.isolate(self.followers_minority)

    def isolate_leader_one_way(self) -> bool:
        return self.isolate([self.leader], self.random.choice(["in", "out"]))

    def cut_one_link(self) -> bool:
        """The other servers still reach both the leader and this follower."""
        with self.separated([self.follower], [self.leader]):
            self.cluster.wait_for_writes()
            revision = self.cluster.revision(self.leader)
            self.cluster.wait_for_writes()
            has_missed = self.have_missed([self.follower], revision)
            self.hold()
            self.hold()
            return has_missed

    def replace(self, node: int, meanwhile: Callable[[], bool]) -> bool:
        old_voters = self.cluster.voter_ids()
        self.cluster.workload.hurry()
        self.rollout.destroy(node)
        self.rollout.start(node)
        took_effect = meanwhile()
        self.rollout.wait_until_ok(node)
        self.rollout.expect_listed_members()
        return took_effect and self.cluster.voter_ids() != old_voters

    def replace_leader(self) -> bool:
        return self.replace(self.leader, lambda: True)

    def kill_leader_during_replacement(self) -> bool:
        def restart_leader() -> bool:
            self.delay()
            was_killed = self.kill([self.leader])
            self.start([self.leader])
            return was_killed

        voters = self.cluster.servers_except(self.leader, *self.rollout.observers)
        return self.replace(self.random.choice(voters), restart_leader)

    def resize(self) -> bool:
        """Adds two voters or an observer, or removes them again."""
        old_members = self.cluster.wait_for("the members", self.rollout.members)
        if len(self.rollout.servers) > len(VOTERS):
            self.rollout.observers = set()
            self.rollout.scale(len(VOTERS))
        elif self.random.randrange(3) == 0:
            self.rollout.observers = {len(VOTERS) + 1}
            self.rollout.scale(len(VOTERS) + 1)
        else:
            self.rollout.scale(len(HOSTS))
        self.rollout.expect_listed_members()
        return len(old_members) != len(self.rollout.servers)

    def restore_old_disks(self) -> bool:
        """Loses acknowledged writes. No node can notice this, since all go back."""
        deployment, servers = self.cluster.deployment, self.rollout.servers
        self.nodes.crash()
        for node in servers:
            shutil.copytree(deployment.path(node, "data"), deployment.path(node, "old"))
        self.start(servers)
        self.cluster.wait_for_all_clients()
        self.cluster.wait_for_writes()
        self.nodes.crash()
        for node in servers:
            shutil.rmtree(deployment.path(node, "data"))
            deployment.path(node, "old").rename(deployment.path(node, "data"))
        self.start(servers)
        return True


Fault = Callable[[Faults], bool]
ROUND: tuple[Fault, ...] = (
    Faults.kill_leader,
    Faults.kill_follower,
    Faults.kill_all,
    Faults.kill_two_leaders,
    Faults.kill_leader_of_stale_follower,
    Faults.pause_leader,
    Faults.pause_follower,
    Faults.isolate_leader,
    Faults.isolate_follower,
    Faults.isolate_leader_one_way,
    Faults.cut_one_link,
    Faults.replace_leader,
    Faults.kill_leader_during_replacement,
    Faults.resize,
    Faults.resize,
)


def schedule(random: Random, count: int) -> list[Fault]:
    """Rounds in random order, so that even a short run has every kind of fault."""
    faults: list[Fault] = []
    while len(faults) < count:
        faults += random.sample(ROUND, len(ROUND))
    return faults[:count]
