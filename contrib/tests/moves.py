"""The procedures of docs/moving-on-kubernetes.md."""

from functools import partial

from harness import Shell, Writer, manual, new_namespace

page = partial(manual, "moving-on-kubernetes.md")


def start_zookeeper(
    name: str, count: int = 3, install: str = "helm install zk {} --wait"
) -> tuple[Shell, Writer]:
    shell = new_namespace(name, standard="baseline")
    shell.setup += "\n" + "\n".join(page("Moving from ZooKeeper on Kubernetes"))
    shell.run(install.format(f"contrib/tests/zookeeper-chart --set servers={count}"))
    pods = [f"zk-zookeeper-{index}" for index in range(count)]
    for pod in pods:
        shell.wait_until(f"kubectl exec {pod} -- zkServer.sh status")
    hosts = [f"{pod}.zk-zookeeper-headless.$NS.svc.cluster.local" for pod in pods]
    writer = Writer(shell, "hub", ",".join(hosts))
    assert shell.run(*page("Check")).count("no obstacles on this server\n") == count
    return shell, writer


def expect_zookeeper(shell: Shell) -> None:
    pod = "kubectl exec zk-zookeeper-0 -c zookeeper --"
    assert shell.run(f"{pod} cat /proc/1/comm") == "java\n"


def claims() -> None:
    shell, writer = start_zookeeper("claims")
    save_values, write_values, upgrade, *rest = page("Taking over a release")
    shell.run(save_values, write_values)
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


def rendered() -> None:
    """A single server, whose objects Helm has only rendered."""
    install = "helm template zk {} | kubectl apply -f -"
    shell, writer = start_zookeeper("rendered", count=1, install=install)
    _, write_values, _, *rest = page("Taking over a release")
    with writer.step("the takeover", keeps_session=False):
        shell.run("touch values.yaml", write_values, *page("With helm template"), *rest)
    assert shell.run("kubectl get pods -o name") == "pod/zk-zookeeper-0\n"
    shell.wait_for_voters("kubectl exec zk-zookeeper-0 -- zabkeeper", 1)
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
