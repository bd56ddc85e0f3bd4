"""The procedures of docs/moving-on-kubernetes.md."""

from functools import partial

from harness import Shell, Writer, manual, new_namespace

page = partial(manual, "moving-on-kubernetes.md")
HOSTS = ",".join(
    f"zk-zookeeper-{index}.zk-zookeeper-headless.$NS.svc.cluster.local"
    for index in range(3)
)


def start_zookeeper(name: str) -> tuple[Shell, Writer]:
    shell = new_namespace(name, standard="baseline")
    shell.run("helm install zk contrib/tests/zookeeper-chart --wait")
    for index in range(3):
        shell.wait_until(f"kubectl exec zk-zookeeper-{index} -- zkServer.sh status")
    writer = Writer(shell, "hub", HOSTS)
    assert shell.run(*page("Check")).count("no obstacles on this server\n") == 3
    return shell, writer


def expect_zookeeper(shell: Shell) -> None:
    pod = "kubectl exec zk-zookeeper-0 -c zookeeper --"
    assert shell.run(f"{pod} cat /proc/1/comm") == "java\n"


def claims() -> None:
    shell, writer = start_zookeeper("claims")
    save_values, upgrade, *rest = page("Taking over a release")
    shell.run(save_values)
    shell.expect_failure(f"{upgrade} --set fullnameOverride=other", "to that name")
    shell.expect_failure(f"{upgrade} --set replicaCount=5", "set replicaCount=3")
    with writer.step("the takeover", keeps_session=False):
        shell.run(upgrade)
        shell.wait_for_log("kubectl logs zk-zookeeper-2", "takeover needs all voters")
        shell.run(*rest)
    with writer.step("the way back", keeps_session=False):
        shell.run(*page("Back to ZooKeeper's chart"))
    expect_zookeeper(shell)
    writer.stop()


def statefulset() -> None:
    shell, writer = start_zookeeper("statefulset")
    commands = page("Switching a StatefulSet")
    with writer.step("the switch"):
        shell.run(*commands[:2])
    with writer.step("the rollout"):
        shell.run(*commands[2:])
    with writer.step("the way back", keeps_session=False):
        shell.run(*page("Back to ZooKeeper's image"))
    expect_zookeeper(shell)
    writer.stop()
