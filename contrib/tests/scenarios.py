"""Runs the procedures of docs/kubernetes.md and docs/containers.md with real processes.

Usage: scenarios.py PROGRAM DIRECTORY SCENARIO. `.ci/deploy` provides the namespaces.
"""

import http.client
import itertools
import json
import os
import shlex
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable
from pathlib import Path

from compose import Project
from kubernetes import Cluster
from sandbox import POLL_SECONDS, REPOSITORY, Container, Machine, wait_until

sys.path.append(str(REPOSITORY / "cli/tests/cli/docs"))

from page import read_sections

REMOVED = 8
LOST_DATA = 9


class Manual:
    """Runs the `sh` blocks that a page marks as run by .ci/deploy."""

    def __init__(self, page: str, program: Callable[[list[str], bytes], bytes]) -> None:
        self.text = (REPOSITORY / page).read_text()
        self.sections = read_sections(REPOSITORY / page, run_by=".ci/deploy")
        self.program = program
        self.files: dict[str, bytes] = {}

    def commands(self, heading: str) -> list[str]:
        return [command.text for command in self.sections[heading]]

    def follow(self, heading: str) -> None:
        self.run(*self.commands(heading))

    def run(self, *commands: str) -> None:
        for command in commands:
            print(time.strftime("%T"), command, flush=True)
            name, *words = shlex.split(command, comments=True)
            assert name == self.program.__name__, f"unknown program: {name}"
            match words:
                case [*arguments, ">", file]:
                    self.files[file] = self.program(arguments, b"")
                case [*arguments, "<", file]:
                    self.program(arguments, self.files[file])
                case arguments:
                    self.program(arguments, b"")


class Writer:
    """Writes new keys all the time, and remembers those that were acknowledged."""

    def __init__(self, machine: Machine, endpoints: str) -> None:
        self.client = Container(
            machine, "client", {"ZABKEEPER_ENDPOINTS": endpoints}, {}
        )
        self.acknowledged: list[str] = []
        threading.Thread(target=self._write).start()

    def _write(self) -> None:
        for number in itertools.count():
            key = f"/writes/{number}"
            command = ["zabkeeper", "set", key, key, "--timeout", "2s"]
            if self.client.execute(command).returncode == 0:
                self.acknowledged.append(key)
            time.sleep(2 * POLL_SECONDS)

    def wait_for_write(self) -> None:
        # The next acknowledgement may belong to a write that began before this call.
        count = len(self.acknowledged) + 2
        wait_until("a write is acknowledged", lambda: len(self.acknowledged) >= count)

    def check(self, nodes: Iterable[Container], voters: int) -> None:
        """Checks that writes succeed, and that every node has all acknowledged ones."""
        self.wait_for_write()
        keys = list(self.acknowledged)
        for node in nodes:
            assert_has_keys(node, keys)
            assert not node.exit_codes, f"{node.name} exited with {node.exit_codes}"
        command = ["zabkeeper", "member", "list", "--output", "json"]
        members = json.loads(node.check_output(command))["members"]
        assert [member["role"] for member in members] == ["voter"] * voters, members


def assert_has_keys(node: Container, keys: list[str]) -> None:
    command = [
        "zabkeeper",
        "list",
        "writes",
        "--values",
        "--endpoints",
        "127.0.0.1:5003",
    ]
    present = node.check_output(command).decode().splitlines()
    missing = {f"{key}\t{key}" for key in keys} - set(present)
    assert not missing, f"{node.name} has lost {sorted(missing)}"


def assert_waiting(cluster: Cluster, *names: str) -> None:
    """Checks that the pods wait to be added, and that no probe would end the wait."""
    for name in names:
        pod = cluster.pods[name]
        wait_for_log(pod, "waiting to be added")
        assert cluster.passes("livenessProbe", pod), name
        assert not cluster.is_ready(pod), name


def wait_for_log(container: Container, text: str) -> None:
    log = container.log
    wait_until(
        f"{log.name} says {text}", lambda: log.exists() and text in log.read_text()
    )


def assert_halted(container: Container, code: int) -> None:
    wait_for_log(container, "not restarting")
    assert set(container.exit_codes) == {code}, container.exit_codes
    lines = container.log.read_text().split("not restarting")[0].splitlines()
    assert lines.count(lines[-1]) == 2, f"the cause is not repeated: {lines}"


def first_start(machine: Machine) -> tuple[Cluster, Manual, Writer]:
    cluster = Cluster(machine)
    manual = Manual("docs/kubernetes.md", cluster.kubectl)
    cluster.check_session_addresses(manual.text)
    apply, *form = manual.commands("First start")
    manual.run(apply)
    assert_waiting(cluster, *cluster.pods)
    manual.run(*form)
    writer = Writer(machine, "zabkeeper:5003")
    writer.check(cluster.pods.values(), voters=3)
    return cluster, manual, writer


def restarts(machine: Machine) -> None:
    cluster, manual, writer = first_start(machine)
    old_pods = list(cluster.pods.values())
    manual.follow("Rolling restarts and upgrades")
    assert all(pod.exit_codes == [0] for pod in old_pods)
    writer.check(cluster.pods.values(), voters=3)

    # Each pod gets the address of another one, so old DNS records lead to the wrong node.
    first, second, third = (pod.ip for pod in cluster.pods.values())
    machine.next_addresses = [second, third, first]
    manual.run("kubectl delete pod zabkeeper-0 zabkeeper-1 zabkeeper-2")
    cluster.wait_until_ready(*cluster.pods)
    writer.check(cluster.pods.values(), voters=3)


def empty_volumes(machine: Machine) -> None:
    cluster, manual, writer = first_start(machine)
    commands = manual.commands("Replacing a lost volume")
    for pod, node in [("zabkeeper-0", "n1"), ("zabkeeper-2", "n3")]:
        own = [
            c.replace("zabkeeper-0", pod).replace(" n1 ", f" {node} ") for c in commands
        ]
        manual.run(*own[:2])
        assert_waiting(cluster, pod)
        writer.wait_for_write()
        manual.run(*own[2:])
        writer.check(cluster.pods.values(), voters=3)

    # This pod still has the configuration of the first start, but both its peers are new.
    manual.run("kubectl delete pod zabkeeper-1")
    cluster.wait_until_ready(*cluster.pods)
    writer.check(cluster.pods.values(), voters=3)


def lost_majority(machine: Machine) -> None:
    cluster, manual, writer = first_start(machine)
    keys = list(writer.acknowledged)
    manual.follow("Backups")

    # Even if an operator repeats the first start, two empty pods form nothing.
    empty = ["zabkeeper-0", "zabkeeper-1"]
    manual.run("kubectl delete pvc --wait=false data-zabkeeper-0 data-zabkeeper-1")
    cluster.delete_pods(*empty)
    assert_waiting(cluster, *empty)
    manual.run(*(f"kubectl exec {pod} -- touch /data/bootstrap" for pod in empty))
    cluster.delete_pods(*empty)
    for pod in [cluster.pods[name] for name in empty]:
        wait_for_log(pod, "refuses this node")
        # The pod has found the other empty one, and still lacks the third.
        wait_for_log(pod, "has not formed yet: waiting for n3")
        assert not cluster.is_ready(pod)

    # The writes after the backup are lost.
    writer.acknowledged = keys
    commands = manual.commands("Restoring a backup")
    manual.run(*commands[:2])
    assert_waiting(cluster, *cluster.pods)
    manual.run(*commands[2:])
    writer.check(cluster.pods.values(), voters=3)


def scaling(machine: Machine) -> None:
    cluster, manual, writer = first_start(machine)
    manual.follow("Scaling up")
    writer.check(cluster.pods.values(), voters=5)

    remove, scale, delete_claims = manual.commands("Scaling down")
    manual.run(remove)
    assert_halted(cluster.pods["zabkeeper-4"], REMOVED)
    manual.run(scale)
    writer.check(cluster.pods.values(), voters=3)

    # The volume of a removed node must not bring that node back.
    cluster.scale(4)
    assert_halted(cluster.pods["zabkeeper-3"], REMOVED)
    manual.run(scale, delete_claims)
    manual.follow("Scaling up")
    writer.check(cluster.pods.values(), voters=5)

    # The two remaining nodes have the data, so the first three must not start anew.
    first = [f"zabkeeper-{ordinal}" for ordinal in range(3)]
    manual.run(
        "kubectl delete pvc --wait=false " + " ".join(f"data-{p}" for p in first)
    )
    cluster.delete_pods(*first)
    assert_waiting(cluster, *first)


def compose(machine: Machine) -> None:
    project = Project(machine)
    manual = Manual("docs/containers.md", project.docker)
    manual.follow("Three nodes with Compose")
    writer = Writer(machine, "node1:5003,node2:5003,node3:5003")
    writer.check(project.containers.values(), voters=3)

    # Like the host, this client cannot resolve the names of the nodes.
    host = Container(machine, "host", {}, {"/etc": machine.volume("no-names")})
    for node in project.containers.values():
        host.check_output(
            ["zabkeeper", "set", "a", "1", "--endpoints", f"{node.ip}:5003"]
        )

    admin_port = http.client.HTTPConnection(node.ip, 5004)
    admin_port.request("GET", "/v1/kv/answer")
    assert admin_port.getresponse().read() == b"42"

    commands = manual.commands("Replacing a lost volume")
    manual.run(*commands[:2], "docker compose up --detach node1")
    assert_halted(project.containers["node1"], LOST_DATA)
    assert not project.is_healthy("node1")
    manual.run(*commands)
    project.wait_until_healthy()
    writer.check(project.containers.values(), voters=3)

    manual.follow("Stopping")
    manual.follow("Three nodes with Compose")
    writer.check(project.containers.values(), voters=3)


SCENARIOS = [restarts, empty_volumes, lost_majority, scaling, compose]


def main() -> int:
    program, directory, name = sys.argv[1:]
    [scenario] = [scenario for scenario in SCENARIOS if scenario.__name__ == name]
    os.umask(0o022)
    try:
        scenario(Machine(Path(directory), Path(program)))
    except Exception:  # noqa: BLE001
        for log in sorted(Path(directory).glob("*.log")):
            print(f"--- {log.name}", *log.read_text().splitlines()[-25:], sep="\n")
        traceback.print_exc(file=sys.stdout)
        return 1
    return 0


if __name__ == "__main__":
    exit_code = main()
    sys.stdout.flush()
    # Do not wait for the threads. The end of process 1 also ends all containers.
    os._exit(exit_code)
