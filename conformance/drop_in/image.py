"""The image's scripts take over three servers that have only ZOO_ variables."""

import os
import shutil
import subprocess
from argparse import Namespace
from contextlib import ExitStack
from pathlib import Path

from drop_in import scenario
from harness.deployment import VOTERS, Deployment
from harness.suites import FOLDER
from migration.checks import DEADLINE_SECONDS, expect_equal, super_client
from migration.survivor import Survivor

# Runs a command with the variables of the machine's container.
IN_CONTAINER = ["sh", "-ac", '. ./variables; exec docker-entrypoint.sh "$@"', "sh"]
ZK_SERVER = [*IN_CONTAINER, "zkServer.sh"]


def describe_container(deployment: Deployment, node: int) -> None:
    hosts = {it: "0.0.0.0" if it == node else f"zk{it}" for it in VOTERS}
    servers = (f"server.{it}={host}:2888:3888;2181" for it, host in hosts.items())
    variables = {
        "PATH": f"{Path.cwd()}/bin:{os.environ['PATH']}",
        "ZOO_MY_ID": node,
        "ZOO_SERVERS": " ".join(servers),
        "ZOO_INIT_LIMIT": 30,
        "ZOO_SYNC_LIMIT": 15,
        "ZOO_4LW_COMMANDS_WHITELIST": "*",
        "ZOO_CFG_EXTRA": "preAllocSize=64 maxSessionTimeout=60000",
    }
    for name in ("conf", "data", "data_log", "log"):
        deployment.path(node, name).mkdir(exist_ok=True)
        variables[f"ZOO_{name.upper()}_DIR"] = deployment.path(node, name)
    lines = (f"{name}='{value}'\n" for name, value in variables.items())
    deployment.path(node, "variables").write_text("".join(lines))
    deployment.path(node, "zoo.cfg").unlink()
    deployment.path(node, "data/myid").unlink()


def run_script(deployment: Deployment, *arguments: str, exit_code: int = 0) -> str:
    results = deployment.execute_together(VOTERS, *ZK_SERVER, *arguments)
    for actual, output in results:
        expect_equal(f"the exit code of {arguments} ({output})", actual, exit_code)
    return "".join(output for _, output in results)


def expect_other_images_refused(deployment: Deployment) -> None:
    for name in ("ZOO_SERVER_ID", "ZOO_ENABLE_AUTH", "ZOOKEEPER_SERVER_ID"):
        code, output = deployment.execute(1, "env", f"{name}=2", *ZK_SERVER, "version")
        expect_equal(f"{name} is refused", (code, name in output), (2, True))
    expect_equal("written files", list(deployment.path(1, "conf").iterdir()), [])
    for harmless in (
        "ZOOKEEPER_CLIENT_PORT=tcp://zk1:2181",
        "ZOOKEEPER_CLIENT_PORT=2181",
        "ALLOW_ANONYMOUS_LOGIN=yes",
        "ZOO_ENABLE_AUTH=no",
        "ZOO_SERVER_ID=1",
    ):
        code, output = deployment.execute(1, "env", harmless, *ZK_SERVER, "version")
        expect_equal(f"the exit code with {harmless} ({output})", code, 0)


def expect_other_volume_stops_only_an_empty_server() -> None:
    mount = "mount -t tmpfs none /var/lib && mkdir -p /var/lib/zookeeper/version-2"
    with_volume = ("unshare", "-rm", "sh", "-c", f'{mount} && exec "$@"', "sh")
    for data, exit_code in (("other", 2), ("zabkeeper", 0), ("version-2", 0)):
        home = Path(f"volume-test-{data}").resolve()
        (home / data).mkdir(parents=True)
        (home / data / "file").touch()
        names = ("CONF", "DATA", "DATA_LOG", "LOG")
        variables = [f"ZOO_{name}_DIR={home}" for name in names]
        command = ("env", *variables, *with_volume, "bin/docker-entrypoint.sh", "true")
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        description = f"the exit code with files in {data} ({result.stderr})"
        expect_equal(description, result.returncode, exit_code)


def expect_java_env_counts(deployment: Deployment) -> None:
    file = deployment.path(1, "conf/java.env")
    file.write_text('JVMFLAGS="$UNSET -Dzookeeper.enforceQuota=true"\n')
    code, output = deployment.execute(1, *ZK_SERVER, "start-foreground")
    expect_equal(f"a refusal in {output}", (code, "enforceQuota" in output), (2, True))
    file.unlink()


def expect_fence_without_log_volume(deployment: Deployment) -> None:
    """A rolled-back container may get a new /datalog, but has the old snapshots."""
    shutil.rmtree(deployment.path(1, "data_log/version-2"))
    command = ("timeout", str(DEADLINE_SECONDS), *deployment.zookeeper.command_line)
    code, output = deployment.execute(1, *command)
    is_fenced = "zabkeeper zookeeper revert" in output
    expect_equal(f"ZooKeeper fails ({output!r:.600})", (code, is_fenced), (1, True))


def main(stack: ExitStack, arguments: Namespace) -> str:
    deployment = Deployment(
        stack, arguments.zabkeeper, arguments.version, java_flags=()
    )
    # The image's user may be unable to read the checkout.
    shutil.copytree(FOLDER.parent / "contrib/zookeeper-image", "bin")
    shutil.copy(arguments.zabkeeper, "bin/zabkeeper")
    for node in VOTERS:
        describe_container(deployment, node)
    zookeeper, zabkeeper = deployment.zookeeper, deployment.zabkeeper
    java = zookeeper.command_line[:-1]
    zookeeper.command_line = [*IN_CONTAINER, *java, "conf/zoo.cfg"]
    zabkeeper.command_line = [*ZK_SERVER, "start-foreground"]
    expect_other_images_refused(deployment)
    expect_other_volume_stops_only_an_empty_server()

    zookeeper.serve()
    first = Survivor(stack.enter_context(super_client(deployment.endpoints)), "/first")
    run_script(deployment, "check", "--wait", "90s")
    expect_java_env_counts(deployment)
    zookeeper.crash()
    run_script(deployment, "status", exit_code=1)
    for node in VOTERS:
        # A new container keeps only the volumes.
        deployment.path(node, "conf/zoo.cfg").unlink()
    deployment.take_over()
    # At a restart, the other nodes make no offers that could name the own host.
    zabkeeper.crash()
    zabkeeper.serve()
    status = run_script(deployment, "status")
    modes = status.count("Mode: leader\n"), status.count("Mode: follower\n")
    expect_equal(f"leaders and followers in {status}", modes, (1, 2))
    owner = deployment.path(1, "data/zabkeeper").stat().st_uid
    expect_equal("the node's user", owner, os.geteuid() or 1000)
    second = Survivor(
        stack.enter_context(super_client(deployment.endpoints)), "/second"
    )

    zabkeeper.crash()
    expect_fence_without_log_volume(deployment)
    run_script(deployment, "revert")
    zookeeper.serve()
    with super_client(deployment.endpoints) as client:
        first.expect_same_session(client)
        second.expect_same_session(client)
    return "three servers with 0.0.0.0 in their own lines moved there and back"


if __name__ == "__main__":
    scenario.run(main)
