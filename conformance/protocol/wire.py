"""The client's side of ZooKeeper's encoding. It shares no code with the server's codec."""

from __future__ import annotations

import base64
import hashlib
import struct
from collections.abc import Callable, Iterable
from dataclasses import dataclass, fields
from enum import IntEnum
from typing import Any, NamedTuple, TypeVar

T = TypeVar("T")

MAX_PACKET_BYTES = 0xFFFFF
EVENT_XID = -1
READ, WRITE, CREATE, DELETE, ADMIN, ALL = 1, 2, 4, 8, 16, 31
SUPER_CREDENTIALS = b"super:test"


class ProtocolError(Exception):
    """The server has sent bytes that are not a valid packet."""


class Op(IntEnum):
    ERROR = -1
    CREATE = 1
    DELETE = 2
    EXISTS = 3
    GET_DATA = 4
    SET_DATA = 5
    GET_ACL = 6
    SET_ACL = 7
    GET_CHILDREN = 8
    SYNC = 9
    PING = 11
    GET_CHILDREN2 = 12
    CHECK = 13
    MULTI = 14
    CREATE2 = 15
    RECONFIG = 16
    CHECK_WATCHES = 17
    REMOVE_WATCHES = 18
    CREATE_CONTAINER = 19
    CREATE_TTL = 21
    MULTI_READ = 22
    AUTH = 100
    SET_WATCHES = 101
    SASL = 102
    GET_EPHEMERALS = 103
    GET_ALL_CHILDREN_NUMBER = 104
    SET_WATCHES2 = 105
    ADD_WATCH = 106
    WHO_AM_I = 107
    CLOSE_SESSION = -11


class Error(IntEnum):
    OK = 0
    RUNTIME_INCONSISTENCY = -2
    MARSHALLING = -5
    UNIMPLEMENTED = -6
    BAD_ARGUMENTS = -8
    NO_NODE = -101
    NO_AUTH = -102
    BAD_VERSION = -103
    NO_CHILDREN_FOR_EPHEMERALS = -108
    NODE_EXISTS = -110
    NOT_EMPTY = -111
    SESSION_EXPIRED = -112
    INVALID_ACL = -114
    AUTH_FAILED = -115
    NO_WATCHER = -121
    RECONFIG_DISABLED = -123


class Flags(IntEnum):
    PERSISTENT = 0
    EPHEMERAL = 1
    SEQUENTIAL = 2
    EPHEMERAL_SEQUENTIAL = 3
    CONTAINER = 4
    TTL = 5
    TTL_SEQUENTIAL = 6


class Change(IntEnum):
    CREATED = 1
    DELETED = 2
    DATA_CHANGED = 3
    CHILDREN_CHANGED = 4


class WatchMode(IntEnum):
    """The `mode` of addWatch."""

    PERSISTENT = 0
    RECURSIVE = 1


class WatchType(IntEnum):
    """The `mode` of checkWatches and removeWatches."""

    CHILDREN = 1
    DATA = 2
    ANY = 3
    PERSISTENT = 4
    RECURSIVE = 5


def name_of(kind: type[IntEnum], number: int) -> str:
    return next((it.name for it in kind if it == number), str(number))


class AclEntry(NamedTuple):
    permissions: int
    scheme: str
    id: str


Acl = tuple[AclEntry, ...]
Paths = tuple[str, ...]
OPEN_ACL: Acl = (AclEntry(ALL, "world", "anyone"),)


def digest_id(credentials: bytes) -> str:
    digest = base64.b64encode(hashlib.sha1(credentials).digest())
    return (credentials.split(b":")[0] + b":" + digest).decode()


class Stat(NamedTuple):
    czxid: int
    mzxid: int
    ctime: int
    mtime: int
    version: int
    cversion: int
    aversion: int
    ephemeral_owner: int
    data_length: int
    num_children: int
    pzxid: int


CREATES = (Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL)
WRITES = (*CREATES, Op.DELETE, Op.SET_DATA, Op.SET_ACL, Op.MULTI)
SET_WATCHES = (Op.SET_WATCHES, Op.SET_WATCHES2)

# For each opcode, the fields of its request and of its reply.
LAYOUTS: dict[int, tuple[str, str]] = {
    Op.CREATE: ("path data acl flags", "path"),
    Op.DELETE: ("path version", ""),
    Op.EXISTS: ("path watch", "stat"),
    Op.GET_DATA: ("path watch", "data stat"),
    Op.SET_DATA: ("path data version", "stat"),
    Op.GET_ACL: ("path", "acl stat"),
    Op.SET_ACL: ("path acl version", "stat"),
    Op.GET_CHILDREN: ("path watch", "names"),
    Op.SYNC: ("path", "path"),
    Op.PING: ("", ""),
    Op.GET_CHILDREN2: ("path watch", "names stat"),
    Op.CHECK: ("path version", ""),
    Op.MULTI: ("ops", "results"),
    Op.CREATE2: ("path data acl flags", "path stat"),
    Op.RECONFIG: ("members config_id", "data stat"),
    Op.CHECK_WATCHES: ("path mode", ""),
    Op.REMOVE_WATCHES: ("path mode", ""),
    Op.CREATE_CONTAINER: ("path data acl flags", "path stat"),
    Op.CREATE_TTL: ("path data acl flags ttl", "path stat"),
    Op.MULTI_READ: ("ops", "results"),
    Op.AUTH: ("mode scheme data", ""),
    Op.SET_WATCHES: ("since watches", ""),
    Op.SASL: ("data", "data"),
    Op.GET_EPHEMERALS: ("path", "names"),
    Op.GET_ALL_CHILDREN_NUMBER: ("path", "number"),
    Op.SET_WATCHES2: ("since watches", ""),
    Op.ADD_WATCH: ("path mode", "number"),
    Op.WHO_AM_I: ("", "ids"),
    Op.CLOSE_SESSION: ("", ""),
}


def _describe(record: Request | Result, title: str, names: Iterable[str]) -> str:
    def show(value: object) -> str:
        text = repr(value)
        is_long = isinstance(value, (str, bytes)) and len(value) > 100
        return f"{text[:60]}... ({len(text)} characters)" if is_long else text

    return f"{title}({', '.join(f'{it}={show(getattr(record, it))}' for it in names)})"


@dataclass(frozen=True, repr=False)
class Request:
    """A request, or an operation of a multi. `LAYOUTS` says which fields are sent."""

    op: int
    path: str | None = None
    data: bytes | None = b""
    acl: Acl | None = OPEN_ACL
    flags: int = 0
    ttl: int = 0
    version: int = -1
    watch: bool = False
    mode: int = 0
    scheme: str = "digest"
    ops: tuple[Request, ...] = ()
    members: tuple[str | None, ...] = (None, None, None)
    config_id: int = -1
    since: int = 0
    # Data, exist and child watches; for setWatches2 also persistent and recursive ones.
    watches: tuple[Paths, ...] = ()
    missing_bytes: int = 0
    extra_bytes: int = 0

    def layout(self) -> list[str]:
        return LAYOUTS.get(self.op, ("", ""))[0].split()

    def record(self) -> bytes:
        record = b"".join(_ENCODERS[it](getattr(self, it)) for it in self.layout())
        return record[: len(record) - self.missing_bytes] + bytes(self.extra_bytes)

    def packet(self, xid: int) -> bytes:
        return buffer(struct.pack(">ii", xid, self.op) + self.record())

    def __repr__(self) -> str:
        damage = [it for it in ("missing_bytes", "extra_bytes") if getattr(self, it)]
        return _describe(self, name_of(Op, self.op), self.layout() + damage)


def buffer(value: bytes | None) -> bytes:
    return _int(-1) if value is None else _int(len(value)) + value


_int = struct.Struct(">i").pack
_long = struct.Struct(">q").pack


def _string(value: str | None) -> bytes:
    return buffer(None if value is None else value.encode(errors="surrogateescape"))


def _acl(acl: Acl | None) -> bytes:
    if acl is None:
        return _int(-1)
    entries = (_int(it.permissions) + _string(it.scheme) + _string(it.id) for it in acl)
    return _int(len(acl)) + b"".join(entries)


def _paths(paths: Paths) -> bytes:
    return _int(len(paths)) + b"".join(map(_string, paths))


def _ops(ops: tuple[Request, ...]) -> bytes:
    records = (struct.pack(">i?i", it.op, False, -1) + it.record() for it in ops)
    return b"".join(records) + struct.pack(">i?i", -1, True, -1)


_ENCODERS: dict[str, Callable[[Any], bytes]] = {
    "path": _string,
    "data": buffer,
    "acl": _acl,
    "flags": _int,
    "ttl": _long,
    "version": _int,
    "watch": struct.Struct("?").pack,
    "mode": _int,
    "scheme": _string,
    "ops": _ops,
    "members": lambda members: b"".join(map(_string, members)),
    "config_id": _long,
    "since": _long,
    "watches": lambda lists: b"".join(map(_paths, lists)),
}


@dataclass(frozen=True, repr=False)
class Result:
    """A reply, or a result within a multi. Lists without a defined order are sorted."""

    op: int
    error: int = 0
    xid: int = 0
    zxid: int = 0
    path: str = ""
    data: bytes | None = None
    stat: Stat | None = None
    names: Paths = ()
    acl: Acl = ()
    number: int = 0
    ids: tuple[tuple[str, str], ...] = ()
    results: tuple[Result, ...] = ()

    def __repr__(self) -> str:
        names = [
            it.name for it in fields(self)[2:] if getattr(self, it.name) != it.default
        ]
        title = f"{name_of(Op, self.op)} -> {name_of(Error, self.error)}"
        return _describe(self, title, names)


class Event(NamedTuple):
    change: Change
    path: str

    def __repr__(self) -> str:
        return f"event {self.change.name} {self.path!r}"


Packet = Result | Event


class Reader:
    """Decodes one packet. It rejects null strings and vectors, which break some clients."""

    def __init__(self, packet: bytes) -> None:
        self.packet = packet
        self.offset = 0

    def take(self, count: int) -> bytes:
        if not 0 <= count <= len(self.packet) - self.offset:
            raise ProtocolError(f"invalid length {count} in {self.packet[:200]!r}")
        self.offset += count
        return self.packet[self.offset - count : self.offset]

    def unpack(self, layout: str) -> tuple[int, ...]:
        return struct.unpack(layout, self.take(struct.calcsize(layout)))

    def number(self) -> int:
        return self.unpack(">i")[0]

    def data(self) -> bytes | None:
        length = self.number()
        return None if length == -1 else self.take(length)

    def path(self) -> str:
        return self.take(self.number()).decode(errors="surrogateescape")

    def vector(self, element: Callable[[], T]) -> tuple[T, ...]:
        count = self.number()
        if count < 0:
            raise ProtocolError(f"null vector in {self.packet[:200]!r}")
        return tuple(element() for _ in range(count))

    def stat(self) -> Stat:
        return Stat(*self.unpack(">qqqqiiiqiiq"))

    def names(self) -> Paths:
        return tuple(sorted(self.vector(self.path)))

    def acl(self) -> Acl:
        return self.vector(lambda: AclEntry(self.number(), self.path(), self.path()))

    def ids(self) -> tuple[tuple[str, str], ...]:
        return tuple(sorted(self.vector(lambda: (self.path(), self.path()))))

    def results(self) -> tuple[Result, ...]:
        results = []
        while (header := self.unpack(">ibi")) != (-1, 1, -1):
            op, done, error = header
            if op == Op.ERROR and not done and self.number() == error:
                results.append(Result(op, error))
            elif op in LAYOUTS and not done and not error:
                results.append(Result(op, **self.record(op)))
            else:
                raise ProtocolError(f"invalid result {header} in a multi")
        return tuple(results)

    def record(self, op: int) -> dict[str, Any]:
        return {it: getattr(self, it)() for it in LAYOUTS.get(op, ("", ""))[1].split()}

    def finish(self) -> None:
        if self.offset != len(self.packet):
            raise ProtocolError(f"bytes after the end of {self.packet[:200]!r}")


def decode(packet: bytes, op: int | None) -> Packet:
    """Decodes an event, or the reply to the oldest unanswered request, whose opcode is `op`."""
    reader = Reader(packet)
    xid, zxid, error = reader.unpack(">iqi")
    if xid == EVENT_XID:
        change, state = reader.unpack(">ii")
        if zxid < -1 or (error, state) != (0, 3) or change not in list(Change):
            raise ProtocolError(f"invalid event {packet!r}")
        event = Event(Change(change), reader.path())
        reader.finish()
        return event
    if op is None:
        raise ProtocolError(f"reply without a request: {packet[:200]!r}")
    record = {} if error else reader.record(op)
    # ZooKeeper 3.8.0 appends an empty result to the error of a multiRead.
    if not (error and op == Op.MULTI_READ):
        reader.finish()
    return Result(op, error, xid, zxid, **record)
