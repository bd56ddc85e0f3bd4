"""Hosts with a network namespace each, so that servers can use their default ports."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness.errors import SetupError

DEBIAN_PACKAGES = ("iproute2", "iptables")
# Precedes the command of a suite that creates a Network.
UNSHARE = (
    *("unshare", "--net", "--mount"),
    *(("--map-current-user", "--keep-caps") if os.geteuid() else ()),
)
SUBNET = "10.0.0"
HOSTS = range(1, 6)


def configure(*command: str, lines: str = "") -> str:
    result = subprocess.run(
        command,
        input=lines,
        env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"},
        capture_output=True,
        text=True,
        check=False,
    )
    if result.returncode != 0:
        raise SetupError(f"{' '.join(command)} failed: {result.stderr}")
    return result.stdout


class Network:
    """The hosts zk1 to zk5. The calling process is a further host, on their bridge."""

    def __init__(self, stack: ExitStack) -> None:
        if configure("ip", "link", "show", "up"):
            raise SetupError(f"start this suite with {' '.join(UNSHARE)}")
        bridge = f"""link set lo up
            link add bridge0 up address 02:00:00:00:00:01 type bridge
            address add {SUBNET}.100/24 dev bridge0"""
        configure("ip", "-batch", "-", lines=bridge)
        self.names: dict[int, str] = {}
        self.rename({host: f"zk{host}" for host in HOSTS})
        configure("mount", "--no-mtab", "--bind", "hosts", "/etc/hosts")
        self.namespaces: dict[int, str] = {}
        for host in HOSTS:
            self.add(stack, host)

    def rename(self, names: dict[int, str]) -> None:
        """The former names of these hosts no longer resolve."""
        self.names.update(names)
        lines = [f"127.0.0.1 localhost {os.uname().nodename}\n"]
        lines += [f"{SUBNET}.{host} {name}\n" for host, name in self.names.items()]
        Path("hosts").write_text("".join(lines))

    def add(self, stack: ExitStack, host: int) -> None:
        command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
        owner = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        )
        assert owner.stdout
        owner.stdout.readline()
        self.namespaces[host] = f"/proc/{owner.pid}/ns/net"
        link = f"link add zk{host} up master bridge0 type veth peer name eth0"
        configure("ip", *link.split(), "netns", str(owner.pid))
        inside = f"""link set lo up
            link set eth0 up
            address add {SUBNET}.{host}/24 dev eth0"""
        configure(*self.enter(host), "ip", "-batch", "-", lines=inside)

    def enter(self, host: int) -> list[str]:
        return ["nsenter", f"--net={self.namespaces[host]}"]

    @contextmanager
    def dropping(self, host: int, *rules: str) -> Iterator[None]:
        """Each rule is a chain of iptables, and the packets that it drops."""
        lines = ["*filter", *(f"-A {rule} -j DROP" for rule in rules), "COMMIT\n"]
        configure(*self.enter(host), "iptables-restore", lines="\n".join(lines))
        yield
        configure(*self.enter(host), "iptables", "--flush")

    @contextmanager
    def partitioned(self, host: int) -> Iterator[None]:
        """Only the calling process still reaches the host."""
        others = ",".join(f"{SUBNET}.{other}" for other in HOSTS if other != host)
        with self.dropping(host, f"INPUT -s {others}", f"OUTPUT -d {others}"):
            yield
