"""The procedures of docs/moving-from-zookeeper.md, with Debian's ZooKeeper and systemd."""

import re
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

from harness import LAB, LAB_DIR, REPOSITORY, Shell, Writer, page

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
# Many guides put the unit there, where it cannot be masked.
MOVE_UNIT_TO_ETC = """unit=$(systemctl cat zookeeper)
printf '%s\\n' "$unit" [Install] WantedBy=multi-user.target >/etc/systemd/system/zookeeper.service
systemctl enable zookeeper"""
# The dependencies that the guide says to change, and how systemd lists them.
HARMFUL_DEPENDENCIES = {
    "Requires": "RequiredBy",
    "Requisite": "RequisiteOf",
    "BindsTo": "BoundBy",
    "PartOf": "ConsistsOf",
    "StopPropagatedFrom": "PropagatesStopTo",
    "Upholds": "UpheldBy",
}
DEPENDENCIES = [*HARMFUL_DEPENDENCIES, "Wants", "After"]
APPLICATIONS = " ".join(f"app-{kind}.service" for kind in DEPENDENCIES)
START_APPLICATIONS = f"""for kind in {" ".join(DEPENDENCIES)}; do
    printf '%s\\n' [Unit] $kind=zookeeper.service After=zookeeper.service \\
        [Service] 'ExecStart=sleep infinity' [Install] WantedBy=multi-user.target \\
        >/etc/systemd/system/app-$kind.service
done
systemctl enable --now {APPLICATIONS}"""
# What the guide's table tells the operator to do in an editor.
EDIT_APPLICATIONS = f"""cd /etc/systemd/system
sed -Ei 's/^(Requires|BindsTo|Upholds)=/Wants=/' {APPLICATIONS}
sed -Ei '/^({"|".join(HARMFUL_DEPENDENCIES)})=/s/zookeeper.service//' {APPLICATIONS}
sed -i '/^After=/s/$/ zabkeeper.service/' {APPLICATIONS}"""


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


def start_times(shell: Shell, units: str) -> list[int]:
    """Fails unless all these units are active."""
    show = f"systemctl show {units} --value -p"
    states = shell.run(f"{show} ActiveState").split()
    assert set(states) == {"active"}, f"{shell.machine}: {units}: {states}"
    return list(map(int, shell.run(f"{show} ActiveEnterTimestampMonotonic").split()))


@contextmanager
def applications_keep_running() -> Iterator[None]:
    before = [start_times(shell, APPLICATIONS) for shell in SHELLS.values()]
    yield
    after = [start_times(shell, APPLICATIONS) for shell in SHELLS.values()]
    assert after == before, "an application has restarted"


def prepare_dependent_units(commands: list[page.Command]) -> None:
    listing, *others = commands
    before = SHELLS["zk1"].run(listing.text).splitlines()
    follow([page.Command(0, EDIT_APPLICATIONS), *others])
    after = SHELLS["zk1"].run(listing.text).splitlines()
    for kind, name in HARMFUL_DEPENDENCIES.items():
        assert f"{name}=app-{kind}.service" in before, before
        assert f"{name}=" in after, after
    # These applications must still start a disabled ZooKeeper at a boot before the switch.
    wanted_by = SHELLS["zk1"].run("systemctl show zookeeper --value -p WantedBy")
    for kind in ("Requires", "BindsTo", "Upholds"):
        assert f"app-{kind}.service" in wanted_by.split(), wanted_by


def expect_boot(starts: str, skips: str) -> None:
    """Cuts the power of all machines, and checks which of two units they then start."""
    hub = Shell("systemd", "hub")
    for machine in SHELLS:
        # The kernel would free this name only some time after the machine has ended.
        hub.run(f"ip link delete to-{machine}")
        subprocess.run([LAB, "off", machine], check=True)
    subprocess.run([LAB, "up", "systemd"], check=True)
    # The machines have new hardware addresses.
    hub.run("ip neighbour flush all")
    for shell in SHELLS.values():
        [ready_at] = start_times(shell, starts)
        assert ready_at <= min(start_times(shell, APPLICATIONS)), f"{starts} came late"
        show = f"systemctl show {skips} --value -p InactiveExitTimestampMonotonic"
        assert int(shell.run(show)) == 0, f"{shell.machine} has started {skips}"
        shell.wait_for_log("echo srvr | nc -w 5 localhost 2181", "Mode")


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
            page.Command(0, MOVE_UNIT_TO_ETC, machine="zk3"),
            page.Command(0, START_APPLICATIONS),
        ]
    )
    writer = Writer(Shell("systemd", "hub"), "hub", "zk1,zk2,zk3")
    follow(sections["1. Check"])
    with applications_keep_running():
        prepare_dependent_units(sections["Dependent units"])
    with applications_keep_running(), writer.step("the switch"):
        follow(sections["2. Switch"])
    expect_program("zabkeeper")
    # The guide warns that this command succeeds, but starts nothing.
    for shell in SHELLS.values():
        shell.run("systemctl start zookeeper")
        result = shell.run("systemctl show zookeeper --value -p ConditionResult")
        assert result.strip() == "no", f"{shell.machine} has started ZooKeeper"
    with writer.step("a boot after the switch", keeps_session=False):
        expect_boot(starts="zabkeeper", skips="zookeeper")
    with applications_keep_running(), writer.step("the way back"):
        follow(sections["3. Go back, or stay"])
    expect_program("java")
    with writer.step("a boot after the way back", keeps_session=False):
        expect_boot(starts="zookeeper", skips="zabkeeper")
    override = "/etc/systemd/system/zabkeeper.service.d"
    follow([page.Command(0, f"rm -r {override} && systemctl daemon-reload")])
    # For the switch, systemd gave this unused directory to ZooKeeper's user.
    follow([page.Command(0, "chown zabkeeper: /var/lib/zabkeeper")])
    with (
        applications_keep_running(),
        writer.step("the move to JSON", keeps_session=False),
    ):
        follow(sections["Moving to other machines"])
    expect_program("zabkeeper")
    writer.stop()
