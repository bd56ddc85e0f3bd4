"""The procedures of docs/kubernetes.md."""

import time
from functools import partial

from harness import Shell, manual, new_namespace, through_service

page = partial(manual, "kubernetes.md")
ZABKEEPER = "kubectl exec zk-zookeeper-0 -- zabkeeper"
UPGRADE = "helm upgrade zk contrib/helm/zabkeeper --reuse-values"
ROLLOUT = "kubectl rollout status statefulset/zk-zookeeper"
JAAS = (
    "Server { org.apache.zookeeper.server.auth.DigestLoginModule required "
    'user_app="secret"; };'
)


def install(shell: Shell, options: str = "") -> None:
    command, status = page("Install")
    started_at = time.monotonic()
    shell.run(f"{command} {options}")
    shell.log(f"install: ready after {time.monotonic() - started_at:.0f} s")
    shell.run(status)


def scaling() -> None:
    shell = new_namespace("scaling")
    install(shell)
    writer = through_service(shell, "zk-zookeeper:2181")
    grow, shrink = page("Scaling")
    with writer.step("3 to 5"):
        shell.run(grow)
        shell.wait_for_voters(ZABKEEPER, 5)
    with writer.step("5 to 3, and a restart right behind it"):
        shell.run(shrink, "kubectl delete pod zk-zookeeper-1")
        shell.wait_for_voters(ZABKEEPER, 3)
        shell.wait_until("! kubectl get pods | grep zookeeper-[34]")
    shell.expect_failure(f"{UPGRADE} --set replicaCount=1", "no majority of 3")
    shell.expect_failure(f"{UPGRADE} --set persistence.mountPath=/data", "mounted at")
    with writer.step("3 to 5 with the old claims"):
        shell.run(grow)
        shell.wait_for_voters(ZABKEEPER, 5)
    writer.stop()


def repairs() -> None:
    shell = new_namespace("repairs")
    install(shell)
    writer = through_service(shell, "zk-zookeeper:2181")
    with writer.step("a lost volume"):
        shell.run(*page("A lost volume"))
        shell.wait_for_voters(ZABKEEPER, 3)
    with writer.step("a rolling upgrade"):
        shell.run(*page("Upgrades and restarts"))
    writer.stop()


def restore() -> None:
    shell = new_namespace("restore")
    install(shell, "--set metrics.enabled=true,networkPolicy.enabled=true")
    metrics = "kubectl exec zk-zookeeper-0 -- curl -fsS zk-zookeeper-metrics"
    assert "znode_count" in shell.run(f"{metrics}:9141/metrics")
    assert "zabkeeper_up 1" in shell.run(f"{metrics}:5004/metrics")
    shell.run(f"{ZABKEEPER} set answer 42", *page("Backups"))
    new = "kubectl exec new-zookeeper-2 -- zabkeeper"
    shell.wait_for_voters(new, 3)
    assert shell.run(f"{new} get answer") == "42\n"
    shell.log("a backup is restored on one server, which grows to three")


def tls() -> None:
    shell = new_namespace("tls")
    shell.run(f"echo '{JAAS}' >jaas.conf", *page("TLS and logins"))
    shell.run("zabkeeper certs client admin", f"{ZABKEEPER} status")
    shell.expect_failure("kubectl exec zk-zookeeper-0 -- nc -vz localhost 2181", "2181")
    writer = through_service(
        shell,
        "zk-zookeeper:3181",
        use_ssl=True,
        ca="certs/ca.crt",
        certfile="certs/admin/client.crt",
        keyfile="certs/admin/client.key",
        sasl_options={
            "mechanism": "DIGEST-MD5",
            "username": "app",
            "password": "secret",
        },
    )
    with writer.step("a lost volume with TLS and SASL"):
        shell.run(*page("A lost volume"))
        shell.wait_for_voters(ZABKEEPER, 3)
    writer.stop()


def empty_dir() -> None:
    shell = new_namespace("empty-dir")
    install(shell, "--set persistence.enabled=false")
    writer = through_service(shell, "zk-zookeeper:2181")
    with writer.step("all pods replaced in turn"):
        shell.run("kubectl rollout restart statefulset/zk-zookeeper", ROLLOUT)
        shell.wait_for_voters(ZABKEEPER, 3)
    writer.stop()


def drain() -> None:
    """Runs alone, because it keeps other pods from the machines of their volumes."""
    shell = new_namespace("drain")
    install(shell, "--set persistence.enabled=false,podAntiAffinityPreset=hard")
    writer = through_service(shell, "zk-zookeeper:2181")
    machines = shell.run("kubectl get pods -o jsonpath='{..nodeName}'").split()
    # The pods of the other scenarios would block a drain, so it selects these.
    selector = "--pod-selector statefulset.kubernetes.io/pod-name,drained"
    command = f"kubectl drain --delete-emptydir-data {selector}"
    shell.run("kubectl label pods --all drained=true")
    with writer.step("two drained machines"):
        shell.run(f"{command} {machines[0]}")
        shell.expect_failure(f"{command} {machines[1]} --timeout 6s", "budget")
        shell.run(f"{command} {machines[1]}", ROLLOUT)
        shell.wait_for_voters(ZABKEEPER, 3)
    shell.run(f"kubectl uncordon {' '.join(machines)}")
    writer.stop()
