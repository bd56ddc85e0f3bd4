"""Java's client and kazoo read through a partition, and write again after it."""

import subprocess
from argparse import Namespace
from contextlib import ExitStack
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.exceptions import NotReadOnlyCallError
from kazoo.retry import KazooRetry

from drop_in import scenario
from harness import wire
from harness.deployment import JAVA_FLAGS, Deployment, class_path
from harness.ensemble import SMALL_JVM
from migration.checks import (
    DEADLINE_SECONDS,
    expect_equal,
    expect_eventually,
    retry,
    super_client,
)


class JavaClient:
    def __init__(self, stack: ExitStack, server: str, version: str) -> None:
        log_level = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"
        source = Path(__file__).with_name("ReadOnlyClient.java")
        java = ["java", "-Xmx200m", *SMALL_JVM, log_level, "-cp", class_path(version)]
        self.process = subprocess.Popen(
            [*java, str(source), server],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        stack.enter_context(self.process)
        stack.callback(self.process.kill)

    def ask(self, line: str) -> str:
        assert self.process.stdout
        print(line, file=self.process.stdin, flush=True)
        return self.process.stdout.readline().strip()


def start_kazoo(stack: ExitStack, server: str) -> KazooClient:
    reconnect = KazooRetry(max_tries=-1, max_delay=0.2)
    client = KazooClient(server, timeout=30, read_only=True, connection_retry=reconnect)
    client.start(DEADLINE_SECONDS)
    stack.callback(client.close)
    stack.callback(client.stop)
    return client


def try_create(client: KazooClient, path: str) -> str:
    try:
        return str(client.create(path))
    except NotReadOnlyCallError:
        return "NOTREADONLY"


def read_only_reports(deployment: Deployment, node: int) -> tuple[bool, bool]:
    """Whether the status and the metric show read-only mode."""
    status = deployment.execute(
        node, *deployment.program, "status", "--config", "zoo.cfg"
    )
    metrics = deployment.execute(node, "curl", "--silent", "127.0.0.1:5004/metrics")
    return "read-only mode" in status[1], "zookeeper_read_only 1\n" in metrics[1]


def main(stack: ExitStack, arguments: Namespace) -> str:
    flags = (*JAVA_FLAGS, "-Dreadonlymode.enabled=true")
    deployment = Deployment(
        stack, arguments.zabkeeper, arguments.version, java_flags=flags
    )
    deployment.add_settings("syncLimit=2", "localSessionsEnabled=true")
    deployment.take_over()
    leader = scenario.find_leader(deployment)
    server = deployment.zabkeeper.address(leader)
    other_server = deployment.zabkeeper.address(leader % 3 + 1)

    java = JavaClient(stack, server, arguments.version)
    kazoo = start_kazoo(stack, server)

    def expect_states(java_state: str, kazoo_state: str) -> None:
        expect_eventually(java_state, lambda: java.ask("state") == java_state)
        expect_eventually(kazoo_state, lambda: kazoo.client_state == kazoo_state)

    expect_states("CONNECTED", "CONNECTED")
    retry(kazoo.create, "/config", b"old")
    with deployment.network.partitioned(leader):
        # The leader stores this write, but can never commit it.
        kazoo.create_async("/dropped")
        expect_states("CONNECTEDREADONLY", "CONNECTED_RO")
        with super_client(other_server) as writer:
            retry(writer.set, "/config", b"new")
        expect_equal("isro", wire.four_letter_word(server, "isro"), "ro")
        expect_equal("the reports", read_only_reports(deployment, leader), (True, True))
        expect_equal("the mode in srvr", wire.server_mode(server), None)
        expect_equal("Java's read", java.ask("get /config"), "old")
        expect_equal("kazoo's read", kazoo.get("/config")[0], b"old")
        expect_equal("the uncommitted write", java.ask("get /dropped"), "NONODE")
        expect_equal("Java's write", java.ask("create /java"), "NOTREADONLY")
        expect_equal("kazoo's write", try_create(kazoo, "/kazoo"), "NOTREADONLY")
        handle_count = java.ask("handles")

    expect_states("CONNECTED", "CONNECTED")
    expect_equal("Java's later write", java.ask("create /java"), "/java")
    expect_equal("kazoo's later write", try_create(kazoo, "/kazoo"), "/kazoo")
    expect_equal("Java's later read", java.ask("get /config"), "new")
    expect_equal("Java's handles", java.ask("handles"), handle_count)
    expect_equal("the reports", read_only_reports(deployment, leader), (False, False))
    return "both clients read during the partition, and wrote after it"


if __name__ == "__main__":
    scenario.run(main)
