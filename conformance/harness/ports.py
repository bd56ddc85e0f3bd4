"""Finds free loopback ports."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager

from harness.errors import SetupError

HOST = "127.0.0.1"
# Below the kernel's ephemeral ports, so that no outgoing connection takes the port of
# a stopped node.
PORT_RANGE = range(25000, 26000)
PORTS_PER_BLOCK = 20


def is_free(port: int) -> bool:
    with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
        tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            tcp.bind((HOST, port))
            udp.bind((HOST, port))
        except OSError:
            return False
    return True


@contextmanager
def reserve_ports() -> Iterator[range]:
    """A block of free ports. Its first port stays bound, as a lock for other runs."""
    for first in PORT_RANGE[::PORTS_PER_BLOCK]:
        with socket.socket() as lock:
            try:
                lock.bind((HOST, first))
            except OSError:
                continue
            ports = range(first + 1, first + PORTS_PER_BLOCK)
            if all(is_free(port) for port in ports):
                yield ports
                return
    raise SetupError(f"too few free ports from {PORT_RANGE[0]} to {PORT_RANGE[-1]}")
