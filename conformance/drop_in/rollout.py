"""Treats an ensemble as ZooKeeper's automation does: edits files, restarts, and asks `ruok`."""

import json
import shutil
import signal
import time
from collections.abc import Iterable
from functools import partial

from harness import wire
from harness.deployment import Deployment
from migration.checks import expect_equal, expect_eventually

SECURITY_SETTINGS = (
    "zabkeeper.settings=settings.json",
    "enforce.auth.enabled=true",
    "enforce.auth.schemes=digest",
)


class Rollout:
    def __init__(self, deployment: Deployment, servers: Iterable[int]) -> None:
        self.deployment = deployment
        self.nodes = deployment.zabkeeper
        self.servers = list(servers)
        self.observers: set[int] = set()
        self.settings: list[str] = []

    def require_certificates_and_logins(self) -> None:
        for arguments in ("init", "node", "client admin"):
            self.deployment.run([1], f"certs {arguments}")
        certs = self.deployment.path(1, "certs")
        files = {"Ca": "ca.crt", "Cert": "node/node.crt", "Key": "node/node.key"}
        tls = {field: str(certs / name) for field, name in files.items()}
        settings = json.dumps({"Tls": {**tls, "Mode": "require-internode"}})
        for node in self.deployment.nodes:
            self.deployment.path(node, "settings.json").write_text(settings)
        self.deployment.program.insert(1, f"ZABKEEPER_TLS={certs}/admin")
        self.settings += SECURITY_SETTINGS

    def write_files(self, node: int, *settings: str) -> None:
        self.nodes.write_files(node, self.servers, self.observers)
        with self.deployment.path(node, "zoo.cfg").open("a") as file:
            file.writelines(f"{line}\n" for line in (*self.settings, *settings))

    def is_ok(self, node: int) -> bool:
        try:
            return wire.four_letter_word(self.nodes.address(node), "ruok") == "imok"
        except OSError:
            return False

    def start(self, node: int) -> None:
        self.write_files(node)
        self.nodes.start(node)

    def wait_until_ok(self, node: int) -> None:
        expect_eventually(f"server.{node} answers imok", lambda: self.is_ok(node))

    def restart(self, nodes: Iterable[int]) -> None:
        for node in nodes:
            self.nodes.stop(node)
            self.start(node)
            self.wait_until_ok(node)

    def destroy(self, node: int) -> None:
        self.nodes.stop(node, signal.SIGKILL)
        shutil.rmtree(self.deployment.path(node, "data"))
        self.deployment.path(node, "data").mkdir()

    def replace(self, node: int) -> float:
        """Returns the seconds from the start of the empty server until `imok`."""
        self.destroy(node)
        began = time.monotonic()
        self.restart([node])
        return time.monotonic() - began

    def scale(self, size: int) -> None:
        """Like a StatefulSet: creates or deletes servers, and then restarts the others."""
        old, self.servers = self.servers, list(range(1, size + 1))
        for node in reversed(old[size:]):
            self.nodes.stop(node)
            self.destroy(node)
        self.restart([*self.servers[len(old) :], *reversed(old[:size])])

    def members(self) -> dict[str, tuple[str, str]]:
        """The role and host of each member, by its name. Empty if no node answers."""
        command = ("member", "list", "--config", "zoo.cfg")
        _, output = self.deployment.execute(1, *self.deployment.program, *command)
        rows = (line.split() for line in output.splitlines() if ":2888 " in line)
        return {row[-1]: (row[1], row[-2].split(":")[0]) for row in rows}

    def expect_listed_members(self) -> None:
        listed = {
            f"server.{node}": (
                "learner" if node in self.observers else "voter",
                self.nodes.names[node],
            )
            for node in self.servers
        }
        expect_eventually(f"the members {listed}", lambda: self.members() == listed)
        for node in self.servers:
            address = self.nodes.address(node)
            expect_eventually(f"{address} serves", partial(wire.has_started, address))
        expect_equal("failures of nodes", self.nodes.failures, [])
