"""A minimal ZooKeeper client, for the scripts' own look at the servers."""

import io
import socket
import ssl
import struct

CREATE = 1
EXISTS = 3
GET_DATA = 4
GET_ACL = 6
GET_CHILDREN = 8
CLOSE_SESSION = -11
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


def encode_int(value: int) -> bytes:
    return struct.pack("!i", value)


def encode_buffer(data: bytes) -> bytes:
    return encode_int(len(data)) + data


def read_int(reader: io.BytesIO) -> int:
    return int.from_bytes(reader.read(4), "big", signed=True)


def read_string(reader: io.BytesIO) -> str:
    return reader.read(max(read_int(reader), 0)).decode(errors="replace")


class Session:
    def __init__(self, endpoint: str, tls: ssl.SSLContext | None = None) -> None:
        self.socket = socket.create_connection(
            address(endpoint), SOCKET_TIMEOUT_SECONDS
        )
        if tls:
            host, _port = address(endpoint)
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.input = self.socket.makefile("rb")
        self.last_xid = 0
        header = struct.pack("!iqiq", 0, 0, SESSION_TIMEOUT_MILLIS, 0)
        reply = self.exchange(header + encode_buffer(bytes(16)) + b"\0")
        self.id: int = struct.unpack("!iiQ", reply.read(16))[2]

    def exchange(self, packet: bytes) -> io.BytesIO:
        self.socket.sendall(encode_buffer(packet))
        length = self.input.read(4)
        if len(length) < 4:
            raise ConnectionError("the server closed the connection")
        return io.BytesIO(self.input.read(int.from_bytes(length, "big")))

    def request(self, opcode: int, path: str, rest: bytes = b"") -> io.BytesIO:
        self.last_xid += 1
        header = encode_int(self.last_xid) + encode_int(opcode)
        reply = self.exchange(header + encode_buffer(path.encode()) + rest)
        _xid, _zxid, error = struct.unpack("!iqi", reply.read(16))
        if error:
            raise ServerError(error)
        return reply

    def create_ephemeral(self, path: str) -> None:
        anyone = encode_buffer(b"world") + encode_buffer(b"anyone")
        open_acl = encode_int(1) + encode_int(31) + anyone
        self.request(CREATE, path, encode_buffer(b"") + open_acl + encode_int(1))

    def watch(self, path: str) -> None:
        self.request(EXISTS, path, b"\1")

    def get(self, path: str) -> str:
        return read_string(self.request(GET_DATA, path, b"\0"))

    def origin(self, path: str) -> tuple[int, int]:
        """The node's czxid and ephemeralOwner."""
        stat = self.request(EXISTS, path, b"\0").read()
        return struct.unpack_from("!q36xQ", stat)

    def children(self, path: str) -> list[str]:
        reply = self.request(GET_CHILDREN, path, b"\0")
        return sorted(read_string(reply) for _ in range(read_int(reply)))

    def acl(self, path: str) -> list[str]:
        """The entries as scheme:id:permissions."""
        reply = self.request(GET_ACL, path)
        entries = []
        for _ in range(read_int(reply)):
            permissions = read_int(reply)
            entries.append(f"{read_string(reply)}:{read_string(reply)}:{permissions}")
        return entries

    def close(self) -> None:
        with self.socket, self.input:
            self.exchange(encode_int(self.last_xid + 1) + encode_int(CLOSE_SESSION))
