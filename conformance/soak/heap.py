"""Counts the bytes that a node has allocated.

The resident memory would not show a leak until it has filled the free space that the
allocator keeps, which can be many times as large as the data.
"""

import subprocess
import sys
from contextlib import suppress
from pathlib import Path


def preload_command() -> list[str]:
    """Builds the counter, and returns the words that start a program with it."""
    library = Path("heap.so").resolve()
    source = Path(__file__).with_name("heap.c")
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, source], check=True)
    return ["env", f"LD_PRELOAD={library}"]


def allocated_bytes(pid: int) -> int | None:
    """None if the process has no counter, because it is starting or has exited."""
    with suppress(OSError):
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            if descriptor.readlink().name.startswith("memfd:allocated-bytes"):
                return int.from_bytes(
                    descriptor.read_bytes(), sys.byteorder, signed=True
                )
    return None
