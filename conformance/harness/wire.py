"""A minimal ZooKeeper client, for the scripts' own look at the servers."""

import socket
import ssl
import struct

from wire import Flags, Op, Reader, Request, buffer

SESSION_TIMEOUT_MILLIS = 30_000
SOCKET_TIMEOUT_SECONDS = 20
# A ZooKeeper that is just starting can leave a four-letter word unanswered forever.
STARTUP_PROBE_TIMEOUT_SECONDS = 1


class ServerError(Exception):
    """The server answered with an error code."""


def address(endpoint: str) -> tuple[str, int]:
    host, port = endpoint.rsplit(":", 1)
    return host, int(port)


def is_listening(endpoint: str) -> bool:
    with socket.socket() as sock:
        return sock.connect_ex(address(endpoint)) == 0


def four_letter_word(
    endpoint: str, word: str, timeout_seconds: int = SOCKET_TIMEOUT_SECONDS
) -> str:
    with socket.create_connection(address(endpoint), timeout_seconds) as sock:
        sock.sendall(word.encode())
        return sock.makefile("rb").read().decode()


def server_mode(
    endpoint: str, timeout_seconds: int = SOCKET_TIMEOUT_SECONDS
) -> str | None:
    """The mode that `srvr` reports, or None if the server is not serving."""
    try:
        lines = four_letter_word(endpoint, "srvr", timeout_seconds).splitlines()
    except OSError:
        return None
    modes = (line.split()[1] for line in lines if line.startswith("Mode: "))
    return next(modes, None)


def has_started(endpoint: str) -> bool:
    """For polling: a slow server counts as not started."""
    return server_mode(endpoint, STARTUP_PROBE_TIMEOUT_SECONDS) is not None


def leader_number(endpoints: list[str]) -> int | None:
    """The position of the leader in `endpoints`, counted from 1."""
    modes = [server_mode(endpoint) for endpoint in endpoints]
    return modes.index("leader") + 1 if modes.count("leader") == 1 else None


class Session:
    def __init__(
        self,
        endpoint: str,
        tls: ssl.SSLContext | None = None,
        timeout_millis: int = SESSION_TIMEOUT_MILLIS,
    ) -> None:
        self.socket = socket.create_connection(
            address(endpoint), SOCKET_TIMEOUT_SECONDS
        )
        if tls:
            host, _port = address(endpoint)
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.input = self.socket.makefile("rb")
        self.last_xid = 0
        header = struct.pack("!iqiq", 0, 0, timeout_millis, 0)
        reply = self.exchange(header + buffer(bytes(16)) + b"\0")
        self.id = reply.unpack("!iiQ")[2]

    def exchange(self, packet: bytes) -> Reader:
        self.socket.sendall(buffer(packet))
        length = self.input.read(4)
        if len(length) < 4:
            raise ConnectionError("the server closed the connection")
        return Reader(self.input.read(int.from_bytes(length, "big")))

    def send(self, request: Request) -> Reader:
        self.last_xid += 1
        header = struct.pack("!ii", self.last_xid, request.op)
        return self.exchange(header + request.record())

    def request(self, request: Request) -> Reader:
        reply = self.send(request)
        _xid, _zxid, error = reply.unpack("!iqi")
        if error:
            raise ServerError(error)
        return reply

    def create_ephemeral(self, path: str) -> None:
        self.request(Request(Op.CREATE, path, flags=Flags.EPHEMERAL))

    def watch(self, path: str) -> None:
        self.request(Request(Op.EXISTS, path, watch=True))

    def get(self, path: str) -> str:
        data = self.request(Request(Op.GET_DATA, path)).data()
        return (data or b"").decode(errors="replace")

    def origin(self, path: str) -> tuple[int, ...]:
        """The node's czxid and ephemeralOwner."""
        return self.request(Request(Op.EXISTS, path)).unpack("!q36xQ")

    def children(self, path: str) -> list[str]:
        return list(self.request(Request(Op.GET_CHILDREN, path)).names())

    def acl(self, path: str) -> list[str]:
        entries = self.request(Request(Op.GET_ACL, path)).acl()
        return [f"{it.scheme}:{it.id}:{it.permissions}" for it in entries]

    def close(self) -> None:
        with self.socket, self.input:
            self.send(Request(Op.CLOSE_SESSION))
