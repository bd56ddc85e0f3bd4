"""The procedures of docs/kubernetes.md."""

import subprocess
import time
from functools import partial

from harness import LAB_DIR, REPOSITORY, Shell, manual, new_namespace, through_service

page = partial(manual, "kubernetes.md")
ZABKEEPER = "kubectl exec zk-zookeeper-0 -- zabkeeper"
UPGRADE = "helm upgrade zk contrib/helm/zabkeeper --reuse-values"
ROLLOUT = "kubectl rollout status statefulset/zk-zookeeper"
READY_PODS = "kubectl get statefulset zk-zookeeper -o jsonpath={.status.readyReplicas}"
JAAS = (
    "Server { org.apache.zookeeper.server.auth.DigestLoginModule required "
    'user_app="secret"; };'
)


def install(shell: Shell, options: str = "") -> None:
    command, *checks = page("Install")
    started_at = time.monotonic()
    shell.run(f"{command} {options}")
    shell.log(f"install: ready after {time.monotonic() - started_at:.0f} s")
    shell.run(*checks)


def stop_node(shell: Shell, pod: str) -> None:
    annotate, wait, *_ = page("Stopping a node for a repair")
    shell.run(*(command.replace("zk-zookeeper-0", pod) for command in (annotate, wait)))


def lose_two_volumes(shell: Shell) -> None:
    """Then runs the remedy that the log of the remaining pod prints."""
    # If a pod came back before the other one has gone, it would get the data.
    stop_node(shell, "zk-zookeeper-1")
    shell.run(
        "kubectl delete pvc --wait=false data-zk-zookeeper-{1,2}",
        "kubectl delete pod zk-zookeeper-{1,2}",
    )
    commands = page("Stopping a node for a repair")
    remedy = commands[2].splitlines()[1].strip()
    shell.wait_for_log("kubectl logs zk-zookeeper-0", remedy)
    shell.run(*commands)
    shell.wait_for_voters(ZABKEEPER, 3)


def scaling() -> None:
    shell = new_namespace("scaling")
    install(shell, "--set resources.limits.cpu=250m,resources.limits.memory=512Mi")
    writer = through_service(shell, "zk-zookeeper:2181")
    grow, shrink = page("Scaling")
    with writer.step("3 to 5"):
        shell.run(grow)
        shell.wait_for_voters(ZABKEEPER, 5)
    with writer.step("no shrinking with a pod down, or with a rollout"):
        stop_node(shell, "zk-zookeeper-1")
        shell.wait_until(f"[ $({READY_PODS}) = 4 ]")
        shell.expect_failure(shrink, "4 of 5 are ready")
        shell.run("kubectl annotate pod zk-zookeeper-1 zabkeeper/stop-", ROLLOUT)
        shell.expect_failure(f"{shrink} --set tickTime=1000", "shrink afterwards")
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
        shell.run(*page("Upgrades and restarts"), ROLLOUT)
    writer.stop()


def lost_majority() -> None:
    shell = new_namespace("lost-majority")
    install(shell)
    writer = through_service(shell, "zk-zookeeper:2181")
    with writer.step("two lost volumes", keeps_session=False):
        lose_two_volumes(shell)
    pods = "kubectl get pod zk-zookeeper-{0,1,2} -o jsonpath='{.items[*].metadata.uid}'"
    with writer.step("a larger volume"):
        _, _, upgrade = commands = page("A larger volume")
        shell.expect_failure(upgrade, "--cascade=orphan")
        before = shell.run(pods)
        assert shell.run(*commands, ROLLOUT, pods) == before
    writer.stop()


def wrong_setting() -> None:
    shell = new_namespace("wrong-setting")
    install(shell)
    writer = through_service(shell, "zk-zookeeper:2181")
    shell.expect_failure(f"{UPGRADE} --set clusterDomain=cluster.locl", "all of them")
    with writer.step("a wrong setting, a restart and a deleted pod"):
        shell.run(f"{UPGRADE} --set settings.Limits.Client=10000")
        shell.wait_for_log("kubectl logs zk-zookeeper-2", "keeps its previous settings")
        shell.wait_until(
            "kubectl exec zk-zookeeper-0 -- grep Client /conf/settings.json"
        )
        shell.run("kubectl exec zk-zookeeper-0 -- bash -c 'kill 1'")
        shell.wait_for_log("kubectl logs zk-zookeeper-0", "has not reached this pod")
        # Kubernetes may still count the pod as ready from before its restart.
        shell.wait_until("kubectl exec zk-zookeeper-0 -- curl -f localhost:5004/readyz")
        shell.run("kubectl wait pod/zk-zookeeper-0 --for condition=Ready --timeout 5m")
        shell.run("kubectl delete pod zk-zookeeper-1")
        shell.wait_for_log("kubectl logs zk-zookeeper-1", "keeps its previous settings")
        shell.wait_until("kubectl exec zk-zookeeper-1 -- curl -f localhost:5004/readyz")
    assert shell.run(READY_PODS) == "1"
    with writer.step("the rollback"):
        shell.run(*page("After a wrong value"))
    # Pod 0 still runs from its saved settings, but must follow the list of servers.
    with writer.step("3 to 4"):
        shell.run(f"{UPGRADE} --set replicaCount=4 --wait")
        shell.wait_for_log("kubectl logs zk-zookeeper-0", "now lists 4 servers")
        shell.wait_for_voters(ZABKEEPER, 4)
    writer.stop()


def unusable_setting() -> None:
    """Mistakes that a check cannot find, or that commands stumble over too."""
    shell = new_namespace("unusable-setting")
    install(shell, "--set replicaCount=1")
    shell.run(f"{ZABKEEPER} set answer 42")
    shell.expect_failure(f"{UPGRADE} --set persistence.existingClaim=a", "in the claim")
    shell.expect_failure(f"{UPGRADE} --set extraConfig=dataDir=/tmp", "find no data")
    for setting, text in [
        ("settings.AdminAddr=192.0.2.1:5004", "ended before it served"),
        ("settings.AdminAddr=0.0.0.0:5004,extraConfig=maxCnxns=many", "maxCnxns"),
    ]:
        shell.run(f"{UPGRADE} --set {setting}")
        shell.wait_for_log("kubectl logs zk-zookeeper-0", text)
        shell.wait_until(f"{ZABKEEPER} get answer | grep -x 42")
        assert "0/1" in shell.run("kubectl get statefulset zk-zookeeper")
    shell.run("helm rollback zk 1", ROLLOUT)
    shell.log("the node keeps its settings, and the pod is not ready")


def released_chart(shell: Shell) -> str:
    """Copies the chart of the previous release into the lab, and returns its path."""
    _, commit = (REPOSITORY / ".ci/previous-release").read_text().split()
    tree = f"{commit}:contrib/helm/zabkeeper"
    archive = ["git", "archive", "--prefix=zabkeeper/", "--format=tgz", tree]
    chart = subprocess.check_output(archive, cwd=REPOSITORY)
    name = f"{shell.name}-{commit}.tgz"
    (LAB_DIR / "share" / name).write_bytes(chart)
    return f"/lab/{name}"


def upgrade_adds_no_policy() -> None:
    """A new policy could open ports that the user's own policies have closed."""
    shell = new_namespace("policy")
    # Only the objects matter, so no machine runs the pods.
    values = "--set nodeSelector.machine=none,persistence.enabled=false"
    upgrade = f"helm upgrade --install zk contrib/helm/zabkeeper {values}"
    policies = "kubectl get networkpolicies -o jsonpath={.items[*].spec}"
    install_released = f"helm install zk {released_chart(shell)} {values}"

    shell.run(f"{install_released},networkPolicy.enabled=false")
    for preparation in "true", "true", "kubectl delete statefulset zk-zookeeper":
        notes = shell.run(preparation, upgrade)
        assert shell.run(policies) == ""
        assert "has no NetworkPolicy" in notes
    shell.run(f"{upgrade} --set networkPolicy.allowExternal=false")
    assert "zk-zookeeper-client" in shell.run(policies)

    shell.run("helm uninstall zk --wait")
    shell.run(install_released)
    released = shell.run(policies)
    assert "endPort" in released
    for preparation in "true", "helm uninstall zk --wait":
        assert "denies by default" in shell.run(preparation, upgrade)
        assert shell.run(policies) == released
    shell.log("an upgrade keeps a policy, but adds none")


def upgrade_from_previous_release() -> None:
    """Only the chart is that of the release. Both run the present program."""
    shell = new_namespace("upgrade")
    chart = released_chart(shell)
    values = (
        "image.repository=registry.example.com/zabkeeper-zookeeper,image.tag=NEW_VERSION,"
        "persistence.labels.team=a,persistence.annotations.owner=b,"
        "commonLabels.team=a,commonAnnotations.owner=b,persistence.size=8192Mi,"
        "extraEnvVars[0].name=ZOO_LOG_LEVEL,extraEnvVars[0].value=INFO,heapSize=256"
    )
    shell.run(f"helm install zk {chart} --set '{values}' --wait")
    writer = through_service(shell, "zk-zookeeper:2181")
    with writer.step("the upgrade"):
        # The claims keep what the values no longer name, because they cannot change.
        removed = "persistence.labels.team=null,persistence.annotations.owner=null"
        upgrade = f"{UPGRADE} --set commonLabels.tier=c,{removed}"
        shell.run(upgrade, ROLLOUT, "helm test zk")
    with writer.step("the rollback"):
        shell.run("helm rollback zk", ROLLOUT)
    writer.stop()


def restore() -> None:
    shell = new_namespace("restore")
    install(shell, "--set metrics.enabled=true,networkPolicy.enabled=true")
    metrics = "kubectl exec zk-zookeeper-0 -- curl -fsS zk-zookeeper-metrics"
    assert "znode_count" in shell.run(f"{metrics}:9141/metrics")
    assert "zabkeeper_up 1" in shell.run(f"{metrics}:5004/metrics")
    shell.run(f"{ZABKEEPER} set answer 42", *page("Backups"))

    install_new, wait, send, finish = page("Restoring")
    shell.expect_failure(send.replace("new-", "zk-"), "restore=true")
    shell.run(install_new, wait, "head -c -20 today.zkb >short.zkb; touch empty.zkb")
    for damaged in "short.zkb", "empty.zkb":
        shell.expect_failure(send.replace("today.zkb", damaged), "restore.zkb")
    shell.run(*page("On a schedule"))
    assert "saved revision" in shell.run("kubectl logs job/first-backup")
    # That rollout has taken far longer than an empty ensemble needs to become ready.
    assert "0/3" in shell.run("kubectl get statefulset new-zookeeper")
    shell.expect_failure("helm test new", "failed")
    shell.run(send, finish)
    new = "kubectl exec new-zookeeper-2 -- zabkeeper"
    shell.wait_for_voters(new, 3)
    assert shell.run(f"{new} get answer") == "42\n"
    shell.log("damaged backups are refused, and a whole one is restored")


def failed_restore() -> None:
    """The chart also restores a file that was put on the volume without any check."""
    shell = new_namespace("failed-restore")
    install(shell, "--set replicaCount=1")
    shell.run(f"{ZABKEEPER} set answer 42", *page("Backups"), f"{ZABKEEPER} rm answer")
    copy = "kubectl exec -i zk-zookeeper-0 -- sh -c 'cat >$MOUNT_PATH/restore.zkb'"
    shell.run(f"head -c -20 today.zkb | {copy}", "kubectl delete pod zk-zookeeper-0")
    shell.run(f"{UPGRADE} --set replicaCount=3")
    restarts = "kubectl get pod zk-zookeeper-0 -o jsonpath={..restartCount}"
    shell.wait_until(f'[ "$({restarts})" -ge 4 ]')
    assert "0/3" in shell.run("kubectl get statefulset zk-zookeeper")
    shell.wait_for_log("kubectl logs zk-zookeeper-0", "the restore has failed")

    stop_node(shell, "zk-zookeeper-0")
    shell.run("kubectl exec -i zk-zookeeper-0 -- bash /conf/restore <today.zkb")
    shell.run("kubectl annotate pod zk-zookeeper-0 zabkeeper/stop-", ROLLOUT)
    shell.wait_for_voters(ZABKEEPER, 3)
    assert shell.run(f"{ZABKEEPER} get answer") == "42\n"
    shell.log("a failed restore leaves no pod ready, and can be repeated")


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
    with writer.step("two lost volumes with TLS and SASL", keeps_session=False):
        lose_two_volumes(shell)
    shell.run("helm test zk --logs")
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
