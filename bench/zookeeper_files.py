"""Writes a data directory in ZooKeeper's format."""

import struct
import zlib
from collections.abc import Iterator
from pathlib import Path

CHILDREN_PER_PARENT = 1_000
TIME_MILLIS = 1_800_000_000_000
OPEN_ACL_KEY = -1
CREATE_TXN = 1


def buffer(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def file_header(magic: bytes) -> bytes:
    return magic + struct.pack(">iq", 2, 0)


def znode(zxid: int) -> tuple[bytes, int]:
    """The path that this transaction creates, and the raw cversion of its parent afterwards."""
    parent, child = divmod(zxid - 1, CHILDREN_PER_PARENT + 1)
    if child == 0:
        return b"/parent-%06d" % parent, parent + 1
    return b"/parent-%06d/child-%010d" % (parent, child - 1), child


def snapshot_node(path: bytes, value: bytes, zxid: int, children: int, pzxid: int) -> bytes:
    stat = struct.pack(">qqqqiiiqq", zxid, zxid, TIME_MILLIS, TIME_MILLIS, 0, children, 0, 0, pzxid)
    return buffer(path) + buffer(value) + struct.pack(">q", OPEN_ACL_KEY) + stat


def snapshot_parts(last_zxid: int, value: bytes) -> Iterator[bytes]:
    # No sessions, and no ACLs but the open one.
    yield file_header(b"ZKSN") + struct.pack(">ii", 0, 0)
    parents = range(1, last_zxid + 1, CHILDREN_PER_PARENT + 1)
    yield snapshot_node(b"", b"", 0, len(parents), parents[-1])
    for zxid in range(1, last_zxid + 1):
        children = min(CHILDREN_PER_PARENT, last_zxid - zxid) if zxid in parents else 0
        yield snapshot_node(znode(zxid)[0], value, zxid, children, zxid + children)
    yield buffer(b"/")


def write_snapshot(directory: Path, last_zxid: int, value: bytes) -> None:
    checksum = zlib.adler32(b"")
    with (directory / f"snapshot.{last_zxid:x}").open("wb") as file:
        for part in snapshot_parts(last_zxid, value):
            checksum = zlib.adler32(part, checksum)
            file.write(part)
        file.write(struct.pack(">q", checksum) + buffer(b"/"))


def write_log(directory: Path, zxids: range, value: bytes) -> None:
    open_acl = struct.pack(">ii", 1, 31) + buffer(b"world") + buffer(b"anyone")
    with (directory / f"log.{zxids.start:x}").open("wb") as file:
        file.write(file_header(b"ZKLG"))
        for zxid in zxids:
            path, parent_cversion = znode(zxid)
            body = struct.pack(">qiqqi", 1, 0, zxid, TIME_MILLIS, CREATE_TXN)
            body += (
                buffer(path) + buffer(value) + open_acl + struct.pack(">?i", False, parent_cversion)
            )
            file.write(struct.pack(">q", zlib.adler32(body)) + buffer(body) + b"B")


def write_files(directory: Path, znodes: int, value: bytes) -> None:
    """Creates a `version-2` with nine tenths of the znodes in a snapshot, and the rest in a log."""
    directory.mkdir()
    snapshot_zxid = znodes * 9 // 10
    write_snapshot(directory, snapshot_zxid, value)
    write_log(directory, range(snapshot_zxid + 1, znodes + 1), value)
