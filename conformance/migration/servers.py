"""The ZooKeeper that crashes, and the one that is started on a copy of its files."""

import random
import shutil
import signal
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from harness import wire
from harness.ensemble import ZooKeeper
from harness.ports import reserve_ports
from migration import disk

# With the default, each of the many logs would take 64 MB.
LOG_PREALLOCATION_KIB = 64
# Sessions expire only at the end of a tick.
ENDLESS_TICK_MILLIS = 2_000_000_000
MAX_PAUSES = 300


@dataclass(frozen=True)
class Variant:
    servers: int
    # ZooKeeper's name of the method, which is empty for none.
    compression: str
    has_log_directory: bool
    # Whether `convert` gets zoo.cfg instead of the directories.
    uses_zoo_cfg: bool
    # Whether the crash waits for a moment at which a record is half written.
    seeks_torn_record: bool
    snap_count: int

    @staticmethod
    def of(seed: int) -> "Variant":
        rng = random.Random(seed)
        return Variant(
            servers=3 if seed % 4 == 0 else 1,
            compression=("", "gz", "snappy")[seed % 3],
            has_log_directory=rng.random() < 0.5,
            uses_zoo_cfg=rng.random() < 0.3,
            seeks_torn_record=rng.random() < 0.5,
            snap_count=rng.choice((100, 300, 1000)),
        )

    def __str__(self) -> str:
        parts = [f"{self.servers} server(s)", self.compression or "uncompressed"]
        parts += ["dataLogDir"] if self.has_log_directory else []
        parts += ["zoo.cfg"] if self.uses_zoo_cfg else []
        return ", ".join(parts)


def append_settings(directory: Path, settings: dict[str, object]) -> None:
    """Of several equal keys, the last one applies."""
    with open(directory / "zoo.cfg", "a") as file:
        file.writelines(f"{key}={value}\n" for key, value in settings.items())


class Source(ZooKeeper):
    def __init__(self, directory: Path, ports: range, variant: Variant) -> None:
        super().__init__(directory, ports, variant.servers)
        self.variant = variant

    def configure(self, node: int) -> None:
        super().configure(node)
        directory = self.node_directory(node)
        settings: dict[str, object] = {
            "snapCount": self.variant.snap_count,
            "preAllocSize": LOG_PREALLOCATION_KIB,
            "snapshot.compression.method": self.variant.compression,
        }
        if self.variant.has_log_directory:
            settings["dataLogDir"] = directory / "logs"
        append_settings(directory, settings)

    def leader(self) -> int:
        return wire.leader_number(self.endpoints().split(",")) or 1

    def crash(self) -> None:
        if self.variant.seeks_torn_record:
            self.pause_within_record(self.leader())
        self.stop_together(signal.SIGKILL)

    def pause_within_record(self, node: int) -> None:
        for _ in range(MAX_PAUSES):
            self.send_signal(node, signal.SIGSTOP)
            time.sleep(0.001)
            if disk.has_torn_record(self.node_directory(node)):
                return
            self.send_signal(node, signal.SIGCONT)
            time.sleep(0.001)

    def convert_arguments(self, backup: Path) -> list[str | Path]:
        directories = [self.node_directory(node) for node in self.nodes]
        if self.variant.uses_zoo_cfg:
            return [*(directory / "zoo.cfg" for directory in directories), backup]
        arguments: list[str | Path] = [directory / "data" for directory in directories]
        arguments.append(backup)
        if self.variant.has_log_directory:
            for directory in directories:
                arguments += ["--log-dir", directory / "logs"]
        return arguments


class Reference(ZooKeeper):
    """A standalone server on a copy of one server's files. It deletes nothing itself."""

    def __init__(self, directory: Path, ports: range, original: Path) -> None:
        super().__init__(directory, ports, 1)
        self.original = original

    def configure(self, node: int) -> None:
        super().configure(node)
        directory = self.node_directory(node)
        for files in self.original.glob("*/version-2"):
            shutil.copytree(files, directory / "data/version-2", dirs_exist_ok=True)
        # ZooKeeper 3.8.0 mishandles nodes whose ACL is missing from the table of a fuzzy
        # snapshot: it exits, or cannot read them. So it replays from an exact snapshot.
        for snapshot in disk.newest_first(directory, "snapshot"):
            if disk.is_fuzzy(snapshot) is False:
                break
            snapshot.unlink()
        # It also exits if the crash has left a new log without its header.
        for log in disk.newest_first(directory, "log"):
            if log.stat().st_size < disk.FILE_HEADER_BYTES:
                log.unlink()
        append_settings(
            directory,
            {"tickTime": ENDLESS_TICK_MILLIS, "preAllocSize": LOG_PREALLOCATION_KIB},
        )

    def vote(self) -> tuple[int, int]:
        """The epoch and zxid with which this server would enter an election."""
        epoch_file = self.original / "data/version-2/currentEpoch"
        epoch = int(epoch_file.read_text()) if epoch_file.exists() else 0
        report = wire.four_letter_word(self.address(1), "srvr")
        return epoch, int(report.split("Zxid: ")[1].split()[0], 16)


def start_reference(stack: ExitStack, directory: Path, source: Source) -> Reference:
    """Lets ZooKeeper load the files of each server, and keeps the one that would lead."""
    candidates = []
    for node in source.nodes:
        ports = stack.enter_context(reserve_ports())
        original = source.node_directory(node)
        candidate = Reference(directory / f"reference-{node}", ports, original)
        stack.callback(candidate.kill_all)
        candidate.start_all()
        candidates.append(candidate)
    winner = max(candidates, key=Reference.vote)
    for candidate in candidates:
        if candidate is not winner:
            candidate.kill_all()
    return winner
