"""Containers without an engine: namespaces, a read-only root, and a network with slow DNS.

The process must be root in its own network, mount and PID namespaces. Their end removes
everything that is created here.
"""

import itertools
import os
import queue
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
TIMEOUT_SECONDS = 120
POLL_SECONDS = 0.1
DNS_DELAY_SECONDS = 0.5
RESTART_DELAY_SECONDS = 0.5
IMAGE_USER = 999


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True)


def wait_until(description: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {description}"
        time.sleep(POLL_SECONDS)


class Machine:
    """The image, the volumes and the network that containers share."""

    def __init__(self, directory: Path, program: Path) -> None:
        self.directory = directory
        self.serials = itertools.count(2)
        self.next_addresses: list[str] = []
        self.records: dict[str, list[str]] = {}
        self.changes: queue.Queue[tuple[float, dict[str, list[str]]]] = queue.Queue()
        self.programs = directory / "bin"
        self.programs.mkdir()
        (self.programs / "zabkeeper").touch()
        run("mount", "--bind", program, self.programs / "zabkeeper")
        shutil.copy(
            REPOSITORY / "contrib/start-node", self.programs / "zabkeeper-start-node"
        )
        self.etc = directory / "etc"
        self.etc.mkdir()
        (self.etc / "nsswitch.conf").write_text("hosts: files\n")
        (self.etc / "host.conf").write_text("multi on\n")
        self._set_records({})
        threading.Thread(target=self._apply_changes).start()
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "bridge0", "up", "type", "bridge")
        run("ip", "address", "add", "10.88.0.1/24", "dev", "bridge0")

    def volume(self, name: str) -> Path:
        """Returns the volume, which is created like a new ext4 file system if necessary."""
        path = self.directory / "volumes" / name
        if not path.exists():
            (path / "lost+found").mkdir(mode=0o700, parents=True)
        return path

    def publish(self, names: list[str], addresses: list[str]) -> None:
        """Changes DNS records. Until the delay has passed, lookups get the old answer."""
        records = dict.fromkeys(names, addresses)
        self.changes.put((time.monotonic() + DNS_DELAY_SECONDS, records))

    def _apply_changes(self) -> None:
        """One thread applies all changes, so that an older one cannot come last."""
        while True:
            due_at, records = self.changes.get()
            time.sleep(max(0.0, due_at - time.monotonic()))
            self._set_records(records)

    def _set_records(self, records: dict[str, list[str]]) -> None:
        self.records.update(records)
        lines = [f"{ip} {name}\n" for name, ips in self.records.items() for ip in ips]
        (self.etc / "hosts.new").write_text("".join(lines))
        (self.etc / "hosts.new").replace(self.etc / "hosts")


class Container:
    """A root directory and a new IP address. `mounts` are the only writable paths."""

    def __init__(
        self,
        machine: Machine,
        name: str,
        environment: dict[str, str],
        mounts: dict[str, Path],
        user: tuple[int, int] = (IMAGE_USER, IMAGE_USER),
    ) -> None:
        serial = next(machine.serials)
        self.name = name
        self.ip = f"10.88.0.{serial}"
        if machine.next_addresses:
            self.ip = machine.next_addresses.pop(0)
        self.namespace = f"net{serial}"
        self.environment = {"PATH": "/usr/local/bin:/usr/bin:/usr/sbin", **environment}
        self.root = machine.directory / f"root{serial}"
        self.log = machine.directory / f"{serial:03}-{name}.log"
        self.user = user
        self.exit_codes: list[int] = []
        self.is_stopping = threading.Event()
        self.supervisor: threading.Thread | None = None
        self._mount_root(machine, mounts)
        self._connect()

    def _mount_root(self, machine: Machine, mounts: dict[str, Path]) -> None:
        image = {
            "/usr": Path("/usr"),
            "/usr/local/bin": machine.programs,
            "/etc": machine.etc,
            "/dev": Path("/dev"),
        }
        (self.root / "proc").mkdir(parents=True)
        for name in ["bin", "lib", "lib64"]:
            (self.root / name).symlink_to(f"usr/{name}")
        for path, source in (image | mounts).items():
            target = self.root / path.lstrip("/")
            target.mkdir(exist_ok=True)
            run("mount", "-o", "rbind,ro" if path in image else "bind", source, target)

    def _connect(self) -> None:
        name = self.namespace
        outside = f"""netns add {name}
            link add {name} up master bridge0 type veth peer name eth0 netns {name}"""
        # ARP caches stay valid if another container gets the same IP address.
        mac = f"02:00:00:00:00:{int(self.ip.split('.')[3]):02x}"
        inside = f"""link set lo up
            link set eth0 address {mac} up
            address add {self.ip}/24 dev eth0"""
        for options, commands in [([], outside), (["-netns", name], inside)]:
            batch = ["ip", *options, "-batch", "-"]
            subprocess.run(batch, input=commands, text=True, check=True)

    def _enter(self, command: list[str]) -> list[str]:
        return [
            *["nsenter", f"--net=/run/netns/{self.namespace}"],
            *["unshare", "--pid", "--fork", "--mount-proc", f"--root={self.root}"],
            *[f"--setuid={self.user[0]}", f"--setgid={self.user[1]}", *command],
        ]

    def execute(
        self, command: list[str], stdin: bytes = b""
    ) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run(
            self._enter(command),
            env=self.environment | {"ZABKEEPER_TIMEOUT": f"{TIMEOUT_SECONDS}s"},
            input=stdin,
            capture_output=True,
            check=False,
        )

    def check_output(self, command: list[str], stdin: bytes = b"") -> bytes:
        result = self.execute(command, stdin)
        assert result.returncode == 0, f"{self.name}: {result}"
        return result.stdout

    def start(self, command: list[str]) -> None:
        """Runs `command` as process 1, and restarts it whenever it exits."""
        self.supervisor = threading.Thread(target=self._supervise, args=[command])
        self.supervisor.start()

    def _supervise(self, command: list[str]) -> None:
        while not self.is_stopping.is_set():
            with self.log.open("ab") as log:
                process = subprocess.Popen(
                    self._enter(command), env=self.environment, stdout=log, stderr=log
                )
            is_signalled = False
            while process.poll() is None:
                if self.is_stopping.is_set() and not is_signalled:
                    is_signalled = terminate_init(process.pid)
                time.sleep(POLL_SECONDS / 2)
            self.exit_codes.append(process.returncode)
            self.is_stopping.wait(RESTART_DELAY_SECONDS)

    def remove(self) -> None:
        """Stops the container with SIGTERM. Packets to its address are lost afterwards."""
        self.is_stopping.set()
        if self.supervisor:
            self.supervisor.join(TIMEOUT_SECONDS)
            assert not self.supervisor.is_alive(), f"{self.name} ignores SIGTERM"
        run("ip", "link", "set", self.namespace, "down")


def terminate_init(parent: int) -> bool:
    """Sends SIGTERM to the child of `unshare`. Returns false if it has no handler yet."""
    try:
        for child in Path(f"/proc/{parent}/task/{parent}/children").read_text().split():
            status = Path(f"/proc/{child}/status").read_text()
            caught_signals = int(status.split("SigCgt:")[1].split()[0], 16)
            if caught_signals & 1 << signal.SIGTERM - 1:
                os.kill(int(child), signal.SIGTERM)
                return True
    except (FileNotFoundError, ProcessLookupError):
        pass
    return False
