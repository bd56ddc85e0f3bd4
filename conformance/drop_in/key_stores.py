"""Moves an ensemble with TLS for clients and servers, and renews its stores."""

import shutil
import subprocess
from argparse import Namespace
from collections.abc import Iterable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from drop_in import scenario
from drop_in.java_stores import (
    KEY_PASSWORD,
    TRUST_PASSWORD,
    IssuedStores,
    SelfSignedStores,
    Stores,
)
from drop_in.rollout import Rollout
from harness import wire
from harness.deployment import VOTERS, Deployment, class_path
from harness.ensemble import SMALL_JVM
from harness.network import SUBNET
from migration.checks import expect_equal, expect_eventually

KINDS = {"jks": SelfSignedStores, "pkcs12": IssuedStores}
SECURE_PORT = 2281
TLS_PORTS = (SECURE_PORT, 2888, 5003)
NEW_SERVER = 4
OLD_KEYS = {node: f"old-{node}" for node in VOTERS}
NEW_KEYS = {node: f"new-{node}" for node in (*VOTERS, NEW_SERVER)}


def store_settings(prefix: str, key_store: Path, trust_store: Path) -> list[str]:
    return [
        f"{prefix}.keyStore.location={key_store}",
        f"{prefix}.keyStore.password={KEY_PASSWORD}",
        f"{prefix}.trustStore.location={trust_store}",
        f"{prefix}.trustStore.password={TRUST_PASSWORD}",
    ]


def create_stores(stores: Stores) -> None:
    stores.create_key_store("client", "application")
    for node, name in (*OLD_KEYS.items(), *NEW_KEYS.items()):
        stores.create_key_store(name, f"zk{node}")
    stores.create_trust_store("trust-old", ["client", *OLD_KEYS.values()])
    shutil.copy(stores.path("trust-old"), stores.path("trust-both"))
    if isinstance(stores, SelfSignedStores):
        stores.create_trust_store("trust-both", NEW_KEYS.values())
    stores.create_trust_store("trust-new", ["client", *NEW_KEYS.values()])


class JavaClient:
    def __init__(self, stack: ExitStack, version: str, stores: Stores) -> None:
        settings = [
            "client.secure=true",
            "clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty",
            *store_settings("ssl", stores.path("client"), stores.path("trust-both")),
        ]
        command = ["java", "-Xmx200m", *SMALL_JVM, "-cp", class_path(version)]
        command += [f"-Dzookeeper.{setting}" for setting in settings]
        command.append("-Dorg.slf4j.simpleLogger.defaultLogLevel=error")
        command.append(str(Path(__file__).with_name("SecureSession.java")))
        command.append(",".join(f"zk{node}:{SECURE_PORT}" for node in NEW_KEYS))
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        stack.enter_context(self.process)
        stack.callback(self.process.kill)

    def expect_session_and_writes(self, step: str) -> None:
        assert self.process.stdout
        print(file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline().strip()
        expect_equal(f"the Java client {step}", answer, "intact")
        print(f"the session and the writes are intact {step}", flush=True)


class SecuredEnsemble:
    def __init__(self, deployment: Deployment, stores: Stores) -> None:
        self.deployment = deployment
        self.stores = stores
        self.rollout = Rollout(deployment, VOTERS)
        self.key_store = Path(f"keystore.{stores.SUFFIX}")
        self.trust_store = Path(f"truststore.{stores.SUFFIX}")
        self.rollout.settings += [
            f"secureClientPort={SECURE_PORT}",
            "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
            "sslQuorum=true",
            "ssl.quorum.hostnameVerification=true",
            *store_settings("ssl", self.key_store, self.trust_store),
            *store_settings("ssl.quorum", self.key_store, self.trust_store),
        ]
        for node in VOTERS:
            self.install(node, OLD_KEYS[node], self.key_store)
            self.install(node, "trust-old", self.trust_store)
            self.rollout.write_files(node)

    def install(self, node: int, name: str, target: Path) -> None:
        """Overwrites the file in place, as `cp` does."""
        shutil.copyfile(self.stores.path(name), self.deployment.path(node) / target)

    def files(self) -> list[bytes]:
        names = ("zoo.cfg", self.key_store, self.trust_store)
        directories = (self.deployment.path(node) for node in VOTERS)
        return [(path / name).read_bytes() for path in directories for name in names]

    def run(self, nodes: Iterable[int], arguments: str, expected_code: int = 0) -> None:
        """Runs Zabkeeper's command line, which must print no password."""
        command = (*self.deployment.program, *arguments.split())
        for exit_code, output in self.deployment.execute_together(nodes, *command):
            expect_no_password(arguments, output)
            description = f"the exit code of {arguments}: {output}"
            expect_equal(description, exit_code, expected_code)

    def serves(self, node: int, port: int, name: str) -> bool:
        # The native port is open only to the hosts of servers.
        command = ("openssl", "s_client", "-connect", f"{SUBNET}.{node}:{port}")
        _, output = self.deployment.execute(node, *command)
        return self.stores.certificate(name) in output

    def expect_certificates(self, keys: dict[int, str]) -> None:
        for node in self.rollout.servers:
            for port in TLS_PORTS:
                serves = partial(self.serves, node, port, keys[node])
                expect_eventually(f"zk{node}:{port} serves {keys[node]}", serves, 0.5)

    def take_over(self) -> None:
        self.run(VOTERS, "zookeeper check zoo.cfg --wait 90s")
        self.deployment.zookeeper.crash()
        self.deployment.zabkeeper.serve(VOTERS)
        self.rollout.expect_listed_members()

    def go_back(self) -> None:
        self.deployment.zabkeeper.crash()
        self.run(self.rollout.servers, "zookeeper revert zoo.cfg")
        self.deployment.zookeeper.serve(self.rollout.servers)

    def renew(self) -> None:
        """All servers trust the new certificates before one of them is used."""
        self.expect_certificates(OLD_KEYS)
        for node in VOTERS:
            self.install(node, "trust-both", self.trust_store)
        for node in VOTERS:
            self.install(node, NEW_KEYS[node], self.key_store)
        self.expect_certificates(NEW_KEYS)
        for node in VOTERS:
            self.install(node, "trust-new", self.trust_store)
        self.rollout.expect_listed_members()
        # The followers of a new leader need new connections.
        self.run([1], "leader move --config zoo.cfg")
        self.rollout.expect_listed_members()

    def replace_last_server(self) -> None:
        self.rollout.destroy(VOTERS[-1])
        self.rollout.servers[-1] = NEW_SERVER
        self.install(NEW_SERVER, NEW_KEYS[NEW_SERVER], self.key_store)
        self.install(NEW_SERVER, "trust-new", self.trust_store)
        self.rollout.restart(reversed(self.rollout.servers))
        self.rollout.expect_listed_members()
        self.expect_certificates(NEW_KEYS)

    def expect_no_password_in_reports(self) -> None:
        self.run([1], "status --config zoo.cfg")
        self.run([1], "server --check --config zoo.cfg")
        # A configuration in JSON has no counterpart of sslQuorum.
        self.run([1], "zookeeper config zoo.cfg", expected_code=2)
        for word in ("conf", "envi"):
            expect_no_password(word, wire.four_letter_word("zk1:2181", word))


def expect_no_password(description: str, text: str) -> None:
    found = [password in text for password in (KEY_PASSWORD, TRUST_PASSWORD)]
    expect_equal(f"a password in {description}", any(found), False)


def main(stack: ExitStack, arguments: Namespace) -> str:
    stores = KINDS[arguments.kind](Path("stores").resolve())
    create_stores(stores)
    deployment = Deployment(stack, arguments.zabkeeper, arguments.version, NEW_SERVER)
    # In its default mode for FIPS, ZooKeeper 3.9 verifies no host names in the quorum.
    deployment.zookeeper.command_line.insert(1, "-Dzookeeper.fips-mode=false")
    ensemble = SecuredEnsemble(deployment, stores)
    files = ensemble.files()
    deployment.zookeeper.serve(VOTERS)
    client = JavaClient(stack, arguments.version, stores)
    client.expect_session_and_writes("on ZooKeeper")

    ensemble.take_over()
    client.expect_session_and_writes("after the takeover")
    ensemble.go_back()
    client.expect_session_and_writes("after the way back")
    ensemble.take_over()
    client.expect_session_and_writes("after the second takeover")
    expect_equal("the files are unchanged", ensemble.files() == files, True)

    ensemble.renew()
    client.expect_session_and_writes("after the renewal")
    ensemble.replace_last_server()
    client.expect_session_and_writes("after the replacement")
    ensemble.expect_no_password_in_reports()
    ensemble.go_back()
    client.expect_session_and_writes("on ZooKeeper with the new stores")
    for node in deployment.nodes:
        expect_no_password(f"the log of zk{node}", deployment.log(node))
    return "one session through 2 round trips, a renewal and a replacement"


if __name__ == "__main__":
    parser = scenario.argument_parser()
    parser.add_argument("kind", choices=KINDS, help="of the stores")
    scenario.run(main, parser)
