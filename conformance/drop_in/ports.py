"""A node that runs from zoo.cfg gives nobody access whom ZooKeeper would refuse."""

import json
from argparse import Namespace
from contextlib import ExitStack, closing
from pathlib import Path

from kazoo.client import KazooClient

from drop_in import scenario
from harness import wire
from harness.credentials import write_key_store
from harness.deployment import VOTERS, Deployment
from harness.ensemble import DIGEST_LOGIN_MODULE, SASL_PROVIDER
from migration.checks import (
    DEADLINE_SECONDS,
    expect_equal,
    expect_eventually,
    super_client,
)

VALUE = "a value that needs protection"
STRANGER = None
CURL = ("curl", "--silent", "--fail", "--noproxy", "*", "--max-time", "60")
METRICS_PROVIDER = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"
# The callers, and the host at which each of them addresses node 1.
CALLERS = {
    "loopback": (1, "127.0.0.1"),
    "member": (2, "zk1"),
    "stranger": (STRANGER, "zk1"),
}


def expect_access(deployment: Deployment, *expected: str) -> None:
    """Of all anonymous attempts to get the data, exactly these must succeed."""
    for caller, (node, host) in CALLERS.items():
        timeout = "60s" if f"{caller} native" in expected else "2s"
        get = f"get /key --endpoints {host}:5003 --timeout {timeout}"
        commands = {"native": (*deployment.program, *get.split())}
        for port in (5004, 7000, 8080):
            commands[f"backup {port}"] = (*CURL, f"{host}:{port}/v1/backup")
            commands[f"keys {port}"] = (*CURL, f"{host}:{port}/v1/kv/key")
        for name, command in commands.items():
            attempt = f"{caller} {name}"
            exit_code, output = deployment.execute(node, *command)
            description = f"{attempt} succeeds ({output!r:.300})"
            expect_equal(description, exit_code == 0, attempt in expected)
    for page in ("8080/commands/ruok", "7000/metrics"):
        exit_code, _ = deployment.execute(STRANGER, *CURL, f"zk1:{page}")
        expect_equal(f"the exit code of curl for {page}", exit_code, 0)
    expect_equal("the admin port is public", wire.is_listening("zk1:5004"), False)


def restart(deployment: Deployment, settings: dict[str, object]) -> None:
    deployment.zabkeeper.crash()
    for node in VOTERS:
        deployment.path(node, "settings.json").write_text(json.dumps(settings))
        deployment.zabkeeper.start(node)
    probe = (*CURL, "127.0.0.1:5004/readyz")
    expect_eventually(
        "the nodes are ready",
        lambda: all(deployment.execute(node, *probe)[0] == 0 for node in VOTERS),
    )


def expect_only_users_read() -> None:
    login = {"mechanism": "DIGEST-MD5", "username": "ann", "password": "secret"}
    with closing(KazooClient("zk1:2181", sasl_options=login)) as client:
        client.start(DEADLINE_SECONDS)
        value, _ = client.get("/key")
        client.stop()
    expect_equal("a user reads", value.decode(), VALUE)
    try:
        reply = wire.Session("zk1:2181").get("/key")
    except wire.ServerError as error:
        reply = f"error {error}"
    expect_equal("an anonymous client reads", reply, "error -124")


def require_certificates_instead_of_login(deployment: Deployment) -> None:
    authority = deployment.zabkeeper.authority
    authority.create()
    key_store = Path("key-store.pem").resolve()
    write_key_store(authority.issue("node", "/CN=node", "server", "ec"), key_store)
    for node in VOTERS:
        config = deployment.path(node, "zoo.cfg")
        config.write_text(config.read_text().replace("clientPort", "secureClientPort"))
    deployment.add_settings(
        "sessionRequireClientSASLAuth=false",
        f"ssl.keyStore.location={key_store}",
        f"ssl.trustStore.location={authority.certificate}",
        "ssl.trustStore.type=PEM",
    )


def main(stack: ExitStack, arguments: Namespace) -> str:
    jaas = Path("jaas.conf").resolve()
    jaas.write_text(f'Server {{ {DIGEST_LOGIN_MODULE} required user_ann="secret"; }};')
    flags = (f"-Djava.security.auth.login.config={jaas}",)
    deployment = Deployment(
        stack, arguments.zabkeeper, arguments.version, java_flags=flags
    )
    deployment.add_settings(
        "quorumListenOnAllIPs=true",
        "admin.enableServer=true",
        f"metricsProvider.className={METRICS_PROVIDER}",
        f"authProvider.1={SASL_PROVIDER}",
    )
    deployment.take_over()
    with super_client("zk1:2181") as client:
        client.create("/key", VALUE.encode())
    by_default = ("loopback native", "member native")
    expect_access(deployment, *by_default)

    print("with RequestHosts and AdminKeyApi")
    deployment.add_settings("zabkeeper.settings=settings.json")
    opened: dict[str, object] = {"RequestHosts": ["*"], "AdminKeyApi": True}
    restart(deployment, opened)
    expect_access(deployment, *by_default, "stranger native", "loopback keys 5004")

    print("with a required login")
    deployment.add_settings("sessionRequireClientSASLAuth=true")
    for settings in ({}, opened):
        restart(deployment, settings)
        expect_only_users_read()
        expect_access(deployment)

    print("with required certificates")
    require_certificates_instead_of_login(deployment)
    restart(deployment, {})
    expect_access(deployment)
    return "loopback, a member and a stranger get only what the configuration allows"


if __name__ == "__main__":
    scenario.run(main)
