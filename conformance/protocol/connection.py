"""A blocking ZooKeeper connection that hides nothing: no pings, retries or reordering."""

from __future__ import annotations

import socket
import struct
import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass

from wire import (
    Event,
    Op,
    Packet,
    ProtocolError,
    Reader,
    Request,
    Result,
    buffer,
    decode,
)

DEADLINE_SECONDS = 60
POLL_SECONDS = 0.05
FIXED_XIDS: dict[int, int] = {
    Op.PING: -2,
    Op.AUTH: -4,
    Op.SET_WATCHES: -8,
    Op.SET_WATCHES2: -8,
}


class ConnectionClosed(Exception):
    """The server has closed or refused the connection."""


@dataclass(frozen=True)
class Session:
    """The contents of a handshake. The default asks for a new session."""

    id: int = 0
    password: bytes | None = bytes(16)
    timeout_millis: int = 40_000
    # None omits the field, as old clients do.
    read_only: bool | None = False

    def packet(self, last_zxid: int = 0) -> bytes:
        head = struct.pack(">iqiq", 0, last_zxid, self.timeout_millis, self.id)
        tail = b"" if self.read_only is None else bytes([self.read_only])
        return buffer(head + buffer(self.password) + tail)


class Connection:
    def __init__(self, endpoint: str) -> None:
        host, port = endpoint.rsplit(":", 1)
        try:
            self.socket = socket.create_connection(
                (host.strip("[]"), int(port)), DEADLINE_SECONDS
            )
        except ConnectionError as error:
            raise ConnectionClosed(f"{endpoint}: {error}") from error
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.endpoint = endpoint
        self.input = self.socket.makefile("rb")
        self.session = Session()
        self.last_zxid = 0
        self.next_xid = 1
        # The xid and opcode of each unanswered request.
        self.pending: deque[tuple[int, int]] = deque()
        # The events that `reply` has passed over.
        self.events: list[Event] = []

    def write(self, data: bytes) -> None:
        # If the server has closed the connection, its last replies can still be read.
        with suppress(ConnectionError):
            self.socket.sendall(data)

    def read_packet(self) -> bytes:
        return self._read(int.from_bytes(self._read(4), "big"))

    def _read(self, count: int) -> bytes:
        with suppress(ConnectionError):
            if len(data := self.input.read(count)) == count:
                return data
        raise ConnectionClosed(f"{self.endpoint} has closed the connection")

    def handshake(self, session: Session, last_zxid: int = 0) -> Session:
        self.write(session.packet(last_zxid))
        return self.read_handshake()

    def read_handshake(self) -> Session:
        reader = Reader(self.read_packet())
        version, timeout_millis, session_id = reader.unpack(">iiq")
        if version != 0:
            raise ProtocolError(f"handshake with protocol version {version}")
        password = reader.data()
        has_flag = reader.offset < len(reader.packet)
        read_only = reader.take(1) != b"\0" if has_flag else None
        reader.finish()
        self.session = Session(session_id, password, timeout_millis, read_only)
        return self.session

    def encode(self, request: Request, xid: int | None = None) -> bytes:
        """Returns the request's packet, which the caller must write."""
        if xid is None:
            xid = FIXED_XIDS.get(request.op, self.next_xid)
        self.next_xid += 1
        self.pending.append((xid, request.op))
        return request.packet(xid)

    def send(self, *requests: Request) -> None:
        self.write(b"".join(map(self.encode, requests)))

    def receive(self) -> Packet:
        data = self.read_packet()
        packet = decode(data, self.pending[0][1] if self.pending else None)
        if isinstance(packet, Result):
            xid, _ = self.pending.popleft()
            if packet.xid != xid:
                raise ProtocolError(f"expected the reply to xid {xid}, got {packet}")
            self.last_zxid = max(self.last_zxid, packet.zxid)
        return packet

    def drain(self) -> list[Packet]:
        """Returns the packets up to the last pending reply, or up to the connection's end."""
        packets = []
        with suppress(ConnectionClosed):
            while self.pending:
                packets.append(self.receive())
        return packets

    def reply(self) -> Result:
        while isinstance(packet := self.receive(), Event):
            self.events.append(packet)
        return packet

    def pipeline(self, requests: Iterable[Request]) -> list[Result]:
        self.send(*requests)
        return [self.reply() for _ in range(len(self.pending))]

    def call(self, request: Request) -> Result:
        return self.pipeline([request])[-1]

    def read_to_end(self) -> list[Packet]:
        """Returns the packets that arrive until the server closes the connection."""
        packets = []
        with suppress(ConnectionClosed):
            while True:
                packets.append(self.receive())
        self.close()
        return packets

    def hang_up(self) -> list[Packet]:
        """Ends the connection but not its session, and waits for the server to notice."""
        self.socket.shutdown(socket.SHUT_WR)
        return self.read_to_end()

    def close(self) -> None:
        self.input.close()
        self.socket.close()


def connect(endpoint: str, session: Session, last_zxid: int = 0) -> Connection:
    """Repeats the handshake while the server is behind `last_zxid` or has no leader."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        connection = None
        try:
            connection = Connection(endpoint)
            connection.handshake(session, last_zxid)
            return connection
        except ConnectionClosed:
            if connection:
                connection.close()
            if time.monotonic() > deadline:
                raise
        time.sleep(POLL_SECONDS)


def four_letter_word(endpoint: str, word: str) -> str:
    connection = Connection(endpoint)
    try:
        connection.write(word.encode())
        return connection.input.read().decode()
    finally:
        connection.close()


def wait_until(condition: Callable[[], object], description: str) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {DEADLINE_SECONDS} s until {description}")
        time.sleep(POLL_SECONDS)
