"""The procedures of docs/moving-from-zookeeper.md, with Debian's ZooKeeper and systemd."""

import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from harness import LAB_DIR, REPOSITORY, Shell, Writer, page

SHELLS = {f"zk{id}": Shell("systemd", f"zk{id}", "cd /root") for id in (1, 2, 3)}
FORM_ENSEMBLE = """systemctl stop zookeeper
hostname | tr -dc 0-9 >/etc/zookeeper/conf/myid
sed -i 's#^dataDir=.*#dataDir=/var/lib/zookeeper#' /etc/zookeeper/conf/zoo.cfg
for i in 1 2 3; do echo server.$i=zk$i:2888:3888; done >>/etc/zookeeper/conf/zoo.cfg
systemctl start zookeeper"""
# The programs that docs/install.md expects in a checkout.
PREPARE_INSTALLATION = """mkdir -p .cargo/bin && ln -s /lab/checkout/contrib .
cp /lab/checkout/target/dist/zabkeeper .cargo/bin
cp contrib/debian/zabkeeper.json ."""


def execute(command: page.Command, machine: str) -> None:
    if copy := re.fullmatch(r"scp -r (\w+):(\S+) (\S+)", command.text):
        disks = LAB_DIR / "machines"
        target = LAB_DIR / "share/copies" / copy[1]
        shutil.copytree(f"{disks}/{copy[1]}{copy[2]}", target, symlinks=True)
        SHELLS[machine].run(f"mv /lab/copies/{copy[1]} {copy[3]}")
        return
    output = SHELLS[machine].run(f"exec 2>&1\n{command.text}")
    # The guide leaves out the messages of systemctl.
    is_expected = command.text.startswith("systemctl ") or command.accepts(output)
    assert is_expected, f"{command.text}\n{output}"


def follow(commands: list[page.Command]) -> None:
    for command in commands:
        machines = [command.machine] if command.machine in SHELLS else list(SHELLS)
        with ThreadPoolExecutor() as pool:
            list(pool.map(partial(execute, command), machines))


def expect_program(name: str) -> None:
    follow([page.Command(0, "ss -Hltnp sport = :2181", [f'...(("{name}",...'])])


def systemd() -> None:
    guide = REPOSITORY / "docs/moving-from-zookeeper.md"
    reference = REPOSITORY / "docs/reference/zookeeper-tools.md"
    run_by = "conformance/migration/manual.py"
    sections = page.read_sections(guide, run_by) | page.read_sections(reference, run_by)
    # The guide says to install the unit, but not to start it yet.
    *install, _ = page.read_sections(REPOSITORY / "docs/install.md", None)[
        "As a service"
    ]
    follow(
        [
            page.Command(0, FORM_ENSEMBLE),
            page.Command(0, PREPARE_INSTALLATION),
            *install,
        ]
    )
    writer = Writer(Shell("systemd", "hub"), "hub", "zk1,zk2,zk3")
    follow(sections["1. Check"])
    with writer.step("the switch"):
        follow(sections["2. Switch"])
    expect_program("zabkeeper")
    with writer.step("the way back"):
        follow(sections["3. Go back, or stay"])
    expect_program("java")
    override = "/etc/systemd/system/zabkeeper.service.d"
    follow([page.Command(0, f"rm -r {override} && systemctl daemon-reload")])
    # For the switch, systemd gave this unused directory to ZooKeeper's user.
    follow([page.Command(0, "chown zabkeeper: /var/lib/zabkeeper")])
    with writer.step("the move to JSON", keeps_session=False):
        follow(sections["Moving to other machines"])
    expect_program("zabkeeper")
    writer.stop()
