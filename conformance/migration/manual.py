"""Runs the commands of docs/moving-from-zookeeper.md against three ZooKeeper servers.

The machines zk1 to zk3 are directories with a shell each. Paths and ports in the commands
are rewritten, and this script takes the place of systemd.
"""

import logging
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path

from connection import Connection, ConnectionClosed, Session
from kazoo.security import make_digest_acl
from page import Command, output_matches, read_sections

from harness import wire
from harness.ensemble import SMALL_JVM, Ensemble, ZooKeeper
from harness.ports import reserve_ports
from harness.successor import Successor
from harness.suites import ENSEMBLE_SIZE, FOLDER
from migration.checks import Difference, expect_equal, expect_eventually, super_client
from migration.survivor import Survivor
from migration.tree import expect_same_tree, read_tree

PAGE = FOLDER.parent / "docs/moving-from-zookeeper.md"
UNIT_FILE = FOLDER.parent / "contrib/zabkeeper.service"
# Their paths below the directory of a machine.
PATHS = {
    "/etc/zookeeper/conf/": "",
    "/var/lib/zookeeper": "data",
    "/etc/zabkeeper/": "",
    "/var/lib/zabkeeper": "zabkeeper",
}
PROMPTS = {"zk1": [1], "zk2": [2], "zk3": [3], "all": [1, 2, 3]}
REHEARSAL_PORTS = ("2182", "2183", "6001", "6002", "6003")
END_OF_OUTPUT = "exit code of the command: "
# `compare` prints this line if it takes longer than two seconds.
PROGRESS_LINE = re.compile(r"^zabkeeper: so far .*\n", re.MULTILINE)
SHELL_SETUP = """
scp() { cp "$@"; }
runuser() { "${@:4}"; }
chown() { test -d "${@: -1}"; }
"""


class Service(Successor):
    """Zabkeeper as the unit file starts it, with the files that the page has written."""

    def node_directory(self, node: int) -> Path:
        return self.predecessor.node_directory(node)

    def command(self) -> list[str]:
        unit = UNIT_FILE.read_text()
        line = unit.split("\nExecStart=")[1].splitlines()[0]
        for path, replacement in PATHS.items():
            line = line.replace(path, replacement)
        return [str(self.program), *shlex.split(line)[1:]]


class Machines:
    def __init__(self, stack: ExitStack, program: Path) -> None:
        ports = stack.enter_context(reserve_ports())
        self.zookeeper = ZooKeeper(Path("machines").resolve(), ports, ENSEMBLE_SIZE)
        self.zabkeeper = Service(Path("service"), self.zookeeper, program)
        stack.callback(self.zookeeper.kill_all)
        stack.callback(self.zabkeeper.kill_all)
        self.zookeeper.start_all()
        self.shells = {
            node: stack.enter_context(self.shell(node)) for node in self.zookeeper.nodes
        }
        self.sections = read_sections(PAGE, run_by="conformance/migration/manual.py")
        self.executed = 0

    @contextmanager
    def shell(self, node: int) -> Iterator[subprocess.Popen[str]]:
        home = self.zookeeper.node_directory(node) / "home"
        (home / "bin").mkdir(parents=True)
        (home / "bin/zabkeeper").symlink_to(self.zabkeeper.program)
        environment = {
            "PATH": f"{home}/bin:/usr/share/zookeeper/bin:/usr/bin:/bin",
            "JMXDISABLE": "true",
            "SERVER_JVMFLAGS": " ".join(SMALL_JVM),
        }
        with subprocess.Popen(
            ["bash", "-o", "pipefail"],
            cwd=home,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as shell:
            send(shell, SHELL_SETUP)
            yield shell

    def localize(self, text: str, node: int) -> str:
        """Rewrites the paths and ports of the page for the machine `node`."""
        ensemble = self.zookeeper
        ports = dict(zip(REHEARSAL_PORTS, count(int(os.environ["FIRST_PORT"]))))
        names = {"2181": "zookeeper", "5003": "request"}

        def replace(match: re.Match[str]) -> str:
            machine = int(match["machine"] or node)
            if match["path"]:
                return f"{ensemble.node_directory(machine)}/{PATHS[match['path']]}"
            if text[: match.start()].endswith(" :"):
                return str(ensemble.port(machine, names[match["port"]]))
            if match["port"] in names:
                return ensemble.address(machine, names[match["port"]])
            return str(ports[match["port"]])

        any_port = "|".join([*names, *ports])
        target = rf"(?P<path>{'|'.join(PATHS)})|\b(?P<port>{any_port})\b"
        return re.sub(rf"(?:zk(?P<machine>\d):)?(?:{target})", replace, text)

    def localize_configuration(self, node: int) -> None:
        """Replaces the client ports that `zookeeper config` picks with reserved ones."""
        path = self.zookeeper.node_directory(node) / "zabkeeper.json"
        text = re.sub(
            r':50(\d)3"',
            lambda match: f':{self.zookeeper.port(int(match[1]) + 1, "request")}"',
            path.read_text(),
        )
        # The last ports of the block belong to no node.
        path.write_text(re.sub(r':50\d4"', f':{self.zookeeper.ports[-node]}"', text))

    def systemctl(self, command: Command, nodes: list[int]) -> None:
        *options, unit = command.text.split()[1:]
        units = {"zookeeper": self.zookeeper, "zabkeeper": self.zabkeeper}
        ensemble: Ensemble = units[unit]
        for node in nodes:
            match options:
                case ["enable", "--now"]:
                    ensemble.start(node)
                case ["disable", "--now"]:
                    ensemble.stop(node)
                case _:
                    raise Difference(f"this test cannot run {command.text}")
        if ensemble is self.zabkeeper and "enable" in options:
            for node in nodes:
                self.zabkeeper.wait_until_listening(node)

    def execute(self, command: Command, node: int) -> None:
        text = self.localize(command.text, node)
        if "zookeeper compare" in text and "--digest-file" in text:
            # In the rehearsal, the page tells its reader to wait for the servers.
            for address in re.findall(r"127\.0\.0\.1:\d+", text):
                wait_until_serving(address)
        status, output = send(self.shells[node], text)
        print(f"zk{node}$ {command.text}\n{output}", end="")
        expect_equal("the exit code", status, 0)
        if not output_matches(command.output or [], PROGRESS_LINE.sub("", output)):
            raise Difference(f"the page shows this output: {command.output}")
        if "zookeeper config" in text:
            self.localize_configuration(node)

    def follow(self, title: str) -> None:
        for command in self.sections.pop(title):
            self.executed += 1
            nodes = PROMPTS[command.machine]
            if command.text.startswith("systemctl "):
                self.systemctl(command, nodes)
                continue
            for node in nodes:
                self.execute(command, node)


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


def wait_until_serving(address: str) -> None:
    expect_eventually(f"{address} serves", lambda: wire.has_started(address))


def accepts_client(address: str, last_zxid: int) -> bool:
    connection = Connection(address)
    try:
        connection.handshake(Session(), last_zxid)
    except ConnectionClosed:
        return False
    finally:
        connection.close()
    return True


def follow_page(machines: Machines) -> float:
    """Returns the seconds from the stop of ZooKeeper until three nodes serve."""
    endpoints = machines.zookeeper.endpoints()
    (machines.zookeeper.node_directory(1) / "super").write_text("super:test\n")
    with super_client(endpoints) as client:
        survivor = Survivor(client)
        client.create("/app/config", b"before the move", makepath=True)
        client.create("/app/job-", ephemeral=True, sequence=True)
        client.create("/private", acl=[make_digest_acl("super", "test", all=True)])
        expected = read_tree(client)
        machines.follow("1. Check")
        machines.follow("2. Rehearse on a copy")
        began = time.monotonic()
        machines.follow("3. Stop, convert and start")
        stop_seconds = time.monotonic() - began
        machines.follow("4. Verify")
        with super_client(endpoints) as other:
            expect_same_tree(read_tree(other), expected)
            survivor.expect_same_session(other)
        last_zxid = client.last_zxid
        machines.follow("Going back")
    machines.zookeeper.wait_until_serving()
    with super_client(endpoints) as newcomer:
        expect_same_tree(read_tree(newcomer), expected)
    machines.follow("Copying from a running server")
    accepted = accepts_client(machines.zookeeper.address(1), last_zxid)
    expect_equal("ZooKeeper accepts a client that has used Zabkeeper", accepted, False)
    expect_equal("sections that were not run", list(machines.sections), [])
    expect_equal("failures of nodes", machines.zabkeeper.failures, [])
    return stop_seconds


def main(program: str) -> int:
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    # Unwinds the stack, which ends the servers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    with ExitStack() as stack:
        machines = Machines(stack, Path(program))
        try:
            stop_seconds = follow_page(machines)
        except Difference as error:
            print(f"{error}\nfailed at command {machines.executed} of {PAGE.name}")
            return 1
    print(f"{machines.executed} commands work; the move took {stop_seconds:.1f} s")
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
