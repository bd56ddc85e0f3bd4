"""One slow disk, which lasts while another fault happens."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.deployment import Deployment
from harness.errors import SetupError
from harness.suites import FOLDER

SOURCE = FOLDER.parent / "bench/comparison/disk.c"


def preload(deployment: Deployment) -> None:
    library = Path("disk.so").resolve()
    options = ("-shared", "-fPIC", "-DFLUSH_NANOS=0")
    subprocess.run(["cc", *options, "-o", library, SOURCE], check=True)
    deployment.zabkeeper.command_line[:0] = ["env", f"LD_PRELOAD={library}"]


@contextmanager
def slowed(deployment: Deployment, node: int) -> Iterator[Path]:
    """Yields a file that grows by one byte for each slow flush."""
    pid = deployment.zabkeeper.processes[node].pid
    if "/disk.so" not in Path(f"/proc/{pid}/maps").read_text():
        raise SetupError("the slow disk needs a dynamically linked program")
    marker = deployment.path(node, "slow-disk")
    marker.touch()
    try:
        yield marker
    finally:
        marker.unlink()
