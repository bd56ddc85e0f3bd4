"""Kerberos on a node that runs from zoo.cfg and a JAAS file: `MODULE ZABKEEPER`."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest.mock import patch

from harness.ensemble import SASL_PROVIDER, ZOOKEEPER_JARS, Zabkeeper
from harness.errors import SetupError
from harness.ports import HOST, reserve_ports
from security import kdc
from security.checks import assert_equal, passes
from security.client import ALL, SESSION_TIMEOUT_SECONDS
from security.java_library import solr_jars
from security.kazoo_library import ACL, Id, KazooClient
from security.kdc import ALICE, BOB, FIRST_HDFS, FOREIGN_ALICE, SECOND_HDFS
from security.kerberos_tokens import TOKEN_CHECKS

ANONYMOUS = "-"
REMOVE_HOST = "kerberos.removeHostFromPrincipal=true"
KEY_TYPES = (
    "aes128-cts-hmac-sha1-96",
    "aes128-cts-hmac-sha256-128",
    "aes256-cts-hmac-sha384-192",
    "aes256-cts-hmac-sha1-96",
)


class Server(Zabkeeper):
    def command(self) -> list[str]:
        flags = "SERVER_JVMFLAGS=-Djava.security.auth.login.config=jaas.conf"
        return [
            "env",
            flags,
            str(self.program),
            "server",
            "--config",
            "zoo.cfg",
            "--watch-stdin",
        ]

    def restart(self, *settings: str, principal: str = kdc.SERVICE) -> None:
        self.stop(1)
        assert_equal(self.failures, [])
        directory = self.node_directory(1)
        directory.mkdir(exist_ok=True)
        lines = (
            "tickTime=2000",
            f"dataDir={directory}/data",
            f"clientPortAddress={HOST}",
            f"clientPort={self.port(1, 'zookeeper')}",
            f"zabkeeper.requestPort={self.port(1, 'request')}",
            "admin.enableServer=false",
            f"authProvider.1={SASL_PROVIDER}",
            *settings,
        )
        (directory / "zoo.cfg").write_text("\n".join(lines) + "\n")
        section = kdc.jaas_section("Server", kdc.SERVER_KEYTAB, principal)
        (directory / "jaas.conf").write_text(section)
        self.start(1)
        self.wait_until_serving()

    def log(self) -> str:
        return (self.node_directory(1) / "server.log").read_text()


class Java:
    def __init__(self, version: str, jars: tuple[str, ...], endpoint: str) -> None:
        self.version = version
        command = [*kdc.JAVA, "-cp", ":".join([".", *jars]), "KerberosDriver"]
        with open(f"java-{version}.log", "w") as log:
            self.process = subprocess.Popen(
                [*command, endpoint, str(kdc.CLIENT_KEYTAB)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )

    def run(
        self, user: str, action: str, name: str = "", service: str = kdc.SERVICE
    ) -> str:
        assert self.process.stdin and self.process.stdout
        path = f"/{self.version}-{name}"
        print(user, service, action, path, file=self.process.stdin, flush=True)
        return self.process.stdout.readline().strip()


def ids_are_full_names(java: Java) -> None:
    for user in (ALICE, FIRST_HDFS, FOREIGN_ALICE):
        assert_equal(java.run(user, "id"), user)
    assert_equal(java.run(ANONYMOUS, "id"), "none")


def only_the_creator_reads(java: Java) -> None:
    assert_equal(java.run(ALICE, "create", "alice"), f"sasl:{ALICE}")
    assert_equal(java.run(ALICE, "get", "alice"), "data")
    for user in (BOB, FOREIGN_ALICE, ANONYMOUS):
        assert_equal(java.run(user, "get", "alice"), "NOAUTH")


def other_service_in_the_keytab_is_refused(java: Java) -> None:
    assert_equal(java.run(ALICE, "id", service=kdc.OTHER_SERVICE), "refused")


def only_local_names_are_shortened(java: Java) -> None:
    assert_equal(java.run(FIRST_HDFS, "create", "hdfs"), "sasl:hdfs")
    assert_equal(java.run(SECOND_HDFS, "get", "hdfs"), "data")
    assert_equal(java.run(ALICE, "id"), "alice")
    assert_equal(java.run(FOREIGN_ALICE, "id"), FOREIGN_ALICE)
    assert_equal(java.run(ALICE, "get", "alice"), "NOAUTH")


def super_user_passes_acls(java: Java) -> None:
    assert_equal(java.run(BOB, "get", "alice"), "data")


def login_is_required(java: Java) -> None:
    assert_equal(java.run(ANONYMOUS, "get"), "SESSIONCLOSEDREQUIRESASLAUTH")


def new_keys_need_no_restart(java: Java) -> None:
    kdc.rotate_service_key(KEY_TYPES[0], Path("elsewhere.keytab"))
    assert_equal(java.run(ALICE, "id"), "refused")
    for key_type in KEY_TYPES:
        kdc.rotate_service_key(key_type, kdc.SERVER_KEYTAB)
        assert_equal(java.run(FIRST_HDFS, "id"), f"hdfs@{kdc.REALM}")


def kazoo_logs_in(server: Server) -> None:
    # Kazoo derives the service's principal from the host.
    endpoint = f"localhost:{server.port(1, 'zookeeper')}"
    options = {"mechanism": "GSSAPI", "service": "zookeeper"}
    client = KazooClient(endpoint, SESSION_TIMEOUT_SECONDS, sasl_options=options)
    client.start(SESSION_TIMEOUT_SECONDS)
    try:
        client.create("/kazoo", acl=[ACL(ALL, Id("auth", ""))])
        assert_equal(client.get_acls("/kazoo")[0], [ACL(ALL, Id("sasl", "alice"))])
    finally:
        client.stop()


def log_has_the_reason(server: Server) -> None:
    assert "Request is a replay" in server.log(), server.log()


def assert_start_fails(server: Server, principal: str, reason: str) -> None:
    try:
        server.restart(principal=principal)
    except SetupError as error:
        assert reason in str(error), error
        assert_equal(server.processes.pop(1).returncode, 2)
    else:
        raise AssertionError("the node has started")


def start_needs_the_key_and_a_replay_cache(server: Server) -> None:
    assert_start_fails(server, BOB, f"key of {BOB}")
    with patch.dict(os.environ, KRB5RCACHEDIR="absent"):
        assert_start_fails(server, kdc.SERVICE, "set KRB5RCACHEDIR")


def run_checks(server: Server) -> Iterator[bool]:
    endpoint = server.address(1)
    kdc.compile_java("KerberosDriver.java", ":".join(ZOOKEEPER_JARS))
    clients = [
        Java("3.8", ZOOKEEPER_JARS, endpoint),
        Java("3.9", solr_jars(), endpoint),
    ]

    def with_java(*checks: Callable[[Java], None]) -> list[bool]:
        return [
            passes(f"Java {it.version}", check, it)
            for it in clients
            for check in checks
        ]

    server.restart()
    yield from (passes("wire", check, endpoint) for check in TOKEN_CHECKS)
    yield from with_java(
        ids_are_full_names,
        only_the_creator_reads,
        other_service_in_the_keytab_is_refused,
    )
    server.restart(
        REMOVE_HOST,
        "kerberos.removeRealmFromPrincipal=true",
        "superUser=bob",
        "sessionRequireClientSASLAuth=true",
        principal=kdc.SERVICE.removesuffix(f"@{kdc.REALM}"),
    )
    yield passes("node", log_has_the_reason, server)
    yield passes("kazoo", kazoo_logs_in, server)
    yield from with_java(
        only_local_names_are_shortened, super_user_passes_acls, login_is_required
    )
    server.restart(REMOVE_HOST)
    yield from with_java(new_keys_need_no_restart)
    yield passes("node", start_needs_the_key_and_a_replay_cache, server)


def main() -> int:
    try:
        with kdc.running(), reserve_ports() as ports:
            server = Server(Path.cwd(), ports, 1, Path(sys.argv[1]))
            try:
                results = list(run_checks(server))
            finally:
                server.kill_all()
    except SetupError as error:
        print(error)
        return 2
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
