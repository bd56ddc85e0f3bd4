"""The procedures of contrib/kubernetes/README.md."""

from functools import partial

from harness import Shell, Writer, manual, new_namespace, through_service

page = partial(manual, "../contrib/kubernetes/README.md")
ZABKEEPER = "kubectl exec zabkeeper-1 -- zabkeeper"


def wait_for_empty_pods(shell: Shell, *indexes: int) -> None:
    for index in indexes:
        shell.wait_for_log(f"kubectl logs zabkeeper-{index}", "waiting to be added")


def first_start(name: str) -> tuple[Shell, Writer]:
    shell = new_namespace(name)
    apply, *form = page("First start")
    shell.run(apply)
    wait_for_empty_pods(shell, 0, 1, 2)
    shell.run(*form)
    return shell, through_service(shell, "zabkeeper:2181")


def manifests_scaling() -> None:
    shell, writer = first_start("manifests-scaling")
    with writer.step("3 to 5"):
        scale, *add = page("Scaling up")
        shell.run(scale)
        wait_for_empty_pods(shell, 3, 4)
        shell.run(*add)
        shell.wait_for_voters(ZABKEEPER, 5)
    with writer.step("5 to 3"):
        remove, *scale_down = page("Scaling down")
        shell.run(remove)
        shell.wait_for_log("kubectl logs zabkeeper-4", "not restarting")
        shell.run(*scale_down)
        shell.wait_for_voters(ZABKEEPER, 3)
    with writer.step("a rolling restart"):
        shell.run(*page("Rolling restarts and upgrades"))
    writer.stop()


def manifests_repairs() -> None:
    shell, writer = first_start("manifests-repairs")
    with writer.step("a lost volume"):
        commands = page("Replacing a lost volume")
        shell.run(*commands[:2])
        wait_for_empty_pods(shell, 0)
        shell.run(*commands[2:])
        shell.wait_for_voters(ZABKEEPER, 3)
    writer.stop()

    shell.run(f"{ZABKEEPER} set answer 42", *page("Backups"))
    commands = page("Restoring a backup")
    shell.run(*commands[:2])
    wait_for_empty_pods(shell, 0, 1, 2)
    shell.run(*commands[2:-2])
    shell.wait_until("kubectl exec zabkeeper-0 -- zabkeeper get answer")
    shell.run(*commands[-2:])
    shell.wait_for_voters(ZABKEEPER, 3)
    assert shell.run(f"{ZABKEEPER} get answer") == "42\n"
    shell.log("a backup is restored")
