"""A model of three zones of a cloud, with a network namespace and a slow disk for each."""

import ctypes
import fcntl
import os
import struct
import subprocess
from contextlib import ExitStack
from pathlib import Path

from ensemble import NODES, Ensemble, Host, Trouble, end_with_parent

SUBNET = "10.77.0"
CLIENT_ADDRESS = f"{SUBNET}.9"
DEFAULT_ROUND_TRIP_MS = 2.0
# With much more, the nodes' default timeouts would expire.
MAX_ROUND_TRIP_MS = 500
SLOW_DISKS = {
    "follower": "One follower's flushes take 100 ms, and loads with one connection run there. ",
    "leader": "The leader's flushes take 100 ms, and loads with one connection run at a follower. ",
}
CLONE_NEWNET = 0x4000_0000
TUNSETIFF = 0x4004_54CA
IFF_TUN_NO_PI = 0x1001


def describe(round_trip_ms: float) -> str:
    return (
        f"The nodes have round trips of {round_trip_ms:g} ms between them, "
        "and each has a disk with 125 MB/s and flushes of 1 ms. "
    )


def enter(stack: ExitStack, directory: str, round_trip_ms: float) -> list[Host]:
    """Moves this process into a new network, where it reaches the zones without delay."""
    if ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
        raise Trouble("--zones needs root, to create network namespaces")
    sources = Path(__file__).parent
    delay, disk = f"{directory}/delay", f"{directory}/disk.so"
    run("cc", "-O2", "-o", delay, f"{sources}/delay.c")
    run("cc", "-O2", "-shared", "-fPIC", "-o", disk, f"{sources}/disk.c")
    run("ip", "link", "set", "lo", "up")
    hosts, devices = [], []
    for number in range(1, NODES + 1):
        address = f"{SUBNET}.{number}"
        devices.append(os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK))
        stack.callback(os.close, devices[-1])
        prefix = add_zone(stack, address, devices[-1])
        hosts.append(Host(address, (*prefix, "env", f"LD_PRELOAD={disk}")))
    carrier = subprocess.Popen(
        [delay, str(round(round_trip_ms * 500_000)), *map(str, devices)],
        pass_fds=devices,
        preexec_fn=end_with_parent,  # noqa: PLW1509 (no other thread runs yet)
    )
    stack.enter_context(carrier)
    stack.callback(carrier.kill)
    return hosts


def add_zone(stack: ExitStack, address: str, device: int) -> tuple[str, ...]:
    """Returns the words that run a command in the new zone."""
    command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
    owner = stack.enter_context(
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    )
    assert owner.stdout
    owner.stdout.readline()
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"zones", IFF_TUN_NO_PI))
    link = f"zone{owner.pid}"
    outside = f"""link set zones netns {owner.pid}
        link add {link} up type veth peer name eth0 netns {owner.pid}
        address add {CLIENT_ADDRESS}/32 dev {link}
        route add {address} dev {link}"""
    inside = f"""link set lo up
        link set eth0 up
        link set zones mtu 65000 up
        address add {address}/24 dev zones
        route add {CLIENT_ADDRESS} dev eth0"""
    prefix = ("nsenter", "--net", f"--target={owner.pid}")
    run("ip", "-batch", "-", lines=outside)
    run(*prefix, "ip", "-batch", "-", lines=inside)
    return prefix


def check_disks(pids: list[int]) -> None:
    """A static program ignores LD_PRELOAD, and would be measured with a fast disk."""
    if any("/disk.so" not in Path(f"/proc/{pid}/maps").read_text() for pid in pids):
        raise Trouble("--zones needs a dynamically linked program")


def set_slow_disk(ensemble: Ensemble, slow_node: int) -> None:
    for node in range(NODES):
        marker = Path(ensemble.directory(node), "slow-disk")
        if node == slow_node:
            marker.touch()
        else:
            marker.unlink(missing_ok=True)


def run(*command: str, lines: str = "") -> None:
    result = subprocess.run(
        command, input=lines, capture_output=True, text=True, check=False
    )
    if result.returncode != 0:
        raise Trouble(f"{' '.join(command)} failed: {result.stderr}")
