"""Runs the manual's procedures for leaving ZooKeeper against three of its servers.

The machines zk1 to zk3 have a network namespace, a directory and a shell each. Paths in
commands and output are rewritten, and this script takes the place of systemd.
"""

import logging
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from kazoo.security import make_digest_acl
from page import Command, read_sections

from harness import wire
from harness.deployment import VOTERS, Deployment
from harness.suites import FOLDER
from migration.checks import (
    Difference,
    expect_equal,
    expect_eventually,
    retry,
    super_client,
)
from migration.survivor import Survivor
from migration.tree import expect_same_tree, read_tree

GUIDE = FOLDER.parent / "docs/moving-from-zookeeper.md"
REFERENCE = FOLDER.parent / "docs/reference/zookeeper-tools.md"
UNIT_FILE = FOLDER.parent / "contrib/zabkeeper.service"
# Their paths below the directory of a machine.
PATHS = {
    "/etc/zookeeper/conf/": "",
    "/var/lib/zookeeper": "data",
    "/etc/systemd/system/": "",
    "/etc/zabkeeper/": "",
    "/var/lib/zabkeeper": "zabkeeper",
}
# The reverse, for the output. Of two names with the same beginning, the longer is first.
PATHS_IN_OUTPUT = {
    "zoo.cfg": "/etc/zookeeper/conf/zoo.cfg",
    "data": "/var/lib/zookeeper",
    "zabkeeper.json": "/etc/zabkeeper/zabkeeper.json",
    "zabkeeper": "/var/lib/zabkeeper",
}
PROMPTS = {"zk1": [1], "zk2": [2], "zk3": [3], "all": [1, 2, 3]}
OVERRIDE_FILE = "zabkeeper.service.d/zoo.conf"
END_OF_OUTPUT = "exit code of the command: "
SHELL_SETUP = """
scp() { cp "$@"; }
runuser() { "${@:4}"; }
chown() { test -d "${@: -1}"; }
"""


class Machines:
    def __init__(self, stack: ExitStack, program: Path) -> None:
        self.program = program
        self.deployment = Deployment(stack, program, "3.8.0", java_flags=())
        self.deployment.zookeeper.serve()
        self.shells = {node: stack.enter_context(self.shell(node)) for node in VOTERS}
        run_by = "conformance/migration/manual.py"
        self.sections = read_sections(GUIDE, run_by) | read_sections(REFERENCE, run_by)
        self.executed = 0

    @contextmanager
    def shell(self, node: int) -> Iterator[subprocess.Popen[str]]:
        home = self.deployment.path(node, "home")
        (home / "bin").mkdir(parents=True)
        (home / "bin/zabkeeper").symlink_to(self.program)
        with subprocess.Popen(
            [*self.deployment.network.enter(node), "bash", "-o", "pipefail"],
            cwd=home,
            env={"PATH": f"{home}/bin:/usr/bin:/bin"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as shell:
            send(shell, SHELL_SETUP)
            yield shell

    def localize(self, text: str, node: int) -> str:
        """Rewrites the paths of the page for the machine `node`."""

        def replace(match: re.Match[str]) -> str:
            return f"{self.deployment.path(int(match[1] or node))}/{PATHS[match[2]]}"

        return re.sub(rf"(?:zk(\d):)?({'|'.join(PATHS)})", replace, text)

    def start_zabkeeper(self, nodes: list[int]) -> None:
        """Runs the command of the unit file, or of the override that the page wrote."""
        service = self.deployment.zabkeeper
        for node in nodes:
            override = self.deployment.path(node, OVERRIDE_FILE)
            unit = self.localize(UNIT_FILE.read_text(), node)
            unit += override.read_text() if override.exists() else ""
            line = unit.split("\nExecStart=")[-1].splitlines()[0]
            service.command_line = [str(self.program), *shlex.split(line)[1:]]
            service.start(node)
        for address in service.endpoints("request").split(","):
            expect_eventually(f"{address} listens", partial(wire.is_listening, address))
        if override.exists():
            expect_eventually("the takeover is complete", self.has_taken_over)
            service.wait_until_serving()

    def has_taken_over(self) -> bool:
        logs = map(self.deployment.log, VOTERS)
        return any("the takeover is complete" in log for log in logs)

    def systemctl(self, command: Command, nodes: list[int]) -> None:
        match command.text.split()[1:]:
            case ["daemon-reload"] | ["enable" | "disable", "zookeeper"] | ["show", *_]:
                pass
            case ["enable", "--now", "zabkeeper"]:
                self.start_zabkeeper(nodes)
            case ["start", "zookeeper"]:
                self.deployment.zookeeper.serve(nodes)
            case ["disable", "--now", "zabkeeper" as unit] | ["stop", unit]:
                for node in nodes:
                    getattr(self.deployment, unit).stop(node)
            case _:
                raise Difference(f"this test cannot run {command.text}")

    def execute(self, command: Command, node: int) -> None:
        status, output = send(self.shells[node], self.localize(command.text, node))
        for name, path in PATHS_IN_OUTPUT.items():
            output = output.replace(str(self.deployment.path(node, name)), path)
        print(f"zk{node}$ {command.text}\n{output}", end="")
        expect_equal("the exit code", status, 0)
        if not command.accepts(output):
            raise Difference(f"the page shows this output: {command.output}")

    def follow(self, title: str) -> None:
        for command in self.sections.pop(title):
            self.executed += 1
            nodes = PROMPTS[command.machine]
            if command.text.startswith("systemctl "):
                self.systemctl(command, nodes)
                continue
            with ThreadPoolExecutor(len(nodes)) as pool:
                list(pool.map(partial(self.execute, command), nodes))


def send(shell: subprocess.Popen[str], command: str) -> tuple[int, str]:
    """Returns the command's exit code and output."""
    assert shell.stdin and shell.stdout
    shell.stdin.write(f"{command}\necho {END_OF_OUTPUT}$?\n")
    shell.stdin.flush()
    output = ""
    for line in shell.stdout:
        text, found, status = line.partition(END_OF_OUTPUT)
        output += text
        if found:
            return int(status), output
    raise Difference(f"the shell has exited: {output}")


def expect_nothing_lost(machines: Machines, *titles: str) -> None:
    """Follows these sections, while a client holds a lock."""
    endpoints = machines.deployment.endpoints
    root = f"/before-command-{machines.executed}"
    with super_client(endpoints) as client:
        survivor = Survivor(client, root)
        client.create(f"{root}/job-", b"data", ephemeral=True, sequence=True)
        owner = make_digest_acl("super", "test", all=True)
        client.create(f"{root}/private", acl=[owner])
        expected = retry(read_tree, client)
        for title in titles:
            machines.follow(title)
        with super_client(endpoints) as other:
            expect_same_tree(retry(read_tree, other), expected)
            survivor.expect_same_session(other)


def follow_page(machines: Machines) -> None:
    deployment = machines.deployment
    machines.follow("Dependent units")
    expect_nothing_lost(machines, "Rehearsing with your data", "1. Check", "2. Switch")
    expect_nothing_lost(machines, "3. Go back, or stay")
    for node in VOTERS:
        deployment.path(node, OVERRIDE_FILE).unlink()
    expect_nothing_lost(machines, "Moving to other machines")
    expect_equal("all have a fence", all(map(deployment.has_fence, VOTERS)), True)
    expect_equal("sections that were not run", list(machines.sections), [])
    expect_equal("failures of nodes", deployment.zabkeeper.failures, [])


def main(program: str) -> int:
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    # Unwinds the stack, which ends the servers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    with ExitStack() as stack:
        machines = Machines(stack, Path(program))
        try:
            follow_page(machines)
        except Difference as error:
            print(f"{error}\nfailed at command {machines.executed} of the manual")
            return 1
    print(f"{machines.executed} commands work")
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
