"""Finds out what a crash has left in ZooKeeper's files. It shares no code with `convert`."""

import gzip
import hashlib
import io
import zlib
from pathlib import Path

from wire import ProtocolError, Reader

FILE_HEADER_BYTES = 16
SNAPPY_HEADER_BYTES = 16
END_OF_RECORD = b"B"


def checksums(directory: Path) -> dict[Path, tuple[int, str]]:
    """The time of the last change and the digest of everything below `directory`."""
    return {
        path: (
            path.stat().st_mtime_ns,
            hashlib.sha256(path.read_bytes()).hexdigest() if path.is_file() else "",
        )
        for path in (directory, *directory.rglob("*"))
    }


def first_zxid(path: Path) -> int:
    return int(path.name.split(".")[1], 16)


def newest_first(directory: Path, kind: str) -> list[Path]:
    return sorted(directory.glob(f"*/version-2/{kind}.*"), key=first_zxid, reverse=True)


def has_torn_record(directory: Path) -> bool:
    """Whether the newest log of this server ends within a record."""
    log = newest_first(directory, "log")[0].read_bytes()
    offset = FILE_HEADER_BYTES
    while any(header := log[offset : offset + 12]):
        offset += 12 + int.from_bytes(header[8:], "big") + 1
        if log[offset - 1 : offset] != END_OF_RECORD:
            return True
    return False


def decompress_snappy_block(block: bytes) -> bytes:
    source = io.BytesIO(block)
    # The block begins with its uncompressed length, as a varint.
    while source.read(1) >= b"\x80":
        pass
    output = bytearray()

    def number(size: int) -> int:
        return int.from_bytes(source.read(size), "little")

    while tag := source.read(1):
        size, kind = divmod(tag[0], 4)
        if kind == 0:
            output += source.read(1 + (size if size < 60 else number(size - 59)))
            continue
        if kind == 1:
            length, distance = 4 + size % 8, size // 8 * 256 + number(1)
        else:
            length, distance = 1 + size, number(2 if kind == 2 else 4)
        for _ in range(length):
            output.append(output[-distance])
    return bytes(output)


def decompress(path: Path) -> bytes:
    content = path.read_bytes()
    if path.suffix == ".gz":
        return gzip.decompress(content)
    if path.suffix != ".snappy":
        return content
    reader = Reader(content)
    reader.take(SNAPPY_HEADER_BYTES)
    blocks = []
    while reader.offset < len(content):
        blocks.append(decompress_snappy_block(reader.take(reader.number())))
    return b"".join(blocks)


def highest_zxid(snapshot: bytes) -> int:
    """The latest change that a snapshot contains. Raises an error if it is incomplete."""
    reader = Reader(snapshot)
    reader.take(FILE_HEADER_BYTES)
    reader.vector(lambda: reader.take(12))
    reader.vector(lambda: (reader.take(8), reader.acl()))
    highest = 0
    while reader.path() != "/":
        reader.data()
        _acl, _czxid, mzxid, *_, pzxid = reader.unpack(">qqqqqiiiqq")
        highest = max(highest, mzxid, pzxid)
    _checksum = reader.take(8)
    reader.path()
    return highest


def is_fuzzy(snapshot: Path) -> bool | None:
    """Whether it contains changes from after its start, or None if it is incomplete."""
    try:
        return highest_zxid(decompress(snapshot)) > first_zxid(snapshot)
    except (ProtocolError, EOFError, zlib.error):
        return None


def has_fuzzy_snapshot(directory: Path) -> bool:
    """Whether the newest complete snapshot of this server is fuzzy."""
    answers = map(is_fuzzy, newest_first(directory, "snapshot"))
    return next((answer for answer in answers if answer is not None), False)
