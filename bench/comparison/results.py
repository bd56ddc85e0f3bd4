"""The figures of a comparison, and the file that receives each of them at once."""

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from subprocess import SubprocessError
from typing import Any

import report
from ensemble import Trouble, tell

Record = dict[str, Any]


@dataclass
class Results:
    """Each record of `runs`, `idle`, `memory` and `failovers` names its system and keys."""

    machine: Record
    seconds: float
    value_bytes: int
    has_zones: bool = False
    round_trip_ms: float = 2
    has_default_heap: bool = False
    # The role of the node with a slow disk.
    slow_disk: str | None = None
    large_data_bytes: int = 50_000_000
    large_write_bytes: int = 0
    # Further settings of Zabkeeper.
    settings: Record = field(default_factory=dict)
    versions: dict[str, str] = field(default_factory=dict)
    limits: dict[str, Record] = field(default_factory=dict)
    runs: list[Record] = field(default_factory=list)
    # The runs of another build, which alternated with `runs`.
    baseline_runs: list[Record] = field(default_factory=list)
    fixed_rate: list[Record] = field(default_factory=list)
    idle: list[Record] = field(default_factory=list)
    memory: list[Record] = field(default_factory=list)
    failovers: list[Record] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)

    @classmethod
    def load(cls, path: Path) -> "Results":
        try:
            fields = json.loads(path.read_text())
            del fields["medians"]
            return cls(**fields)
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise Trouble(f"{path} has no results of bench/compare: {error}") from error

    def save(self, path: Path) -> None:
        """Replaces the file in one step, so that it is complete after an interruption."""
        new_path = path.with_name(f"{path.name}.new")
        fields = {**asdict(self), "medians": self.medians()}
        new_path.write_text(json.dumps(fields, indent=1))
        os.replace(new_path, path)

    def medians(self) -> list[Record]:
        return report.medians(self.runs)

    def key_counts(self) -> list[int]:
        """The measured sizes, the largest first."""
        records = self.runs + self.idle + self.memory + self.failovers
        return sorted({record["keys"] for record in records}, reverse=True)


@dataclass
class Recorder:
    results: Results
    path: Path

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Saves the results after a step. If the step fails, the comparison continues."""
        try:
            yield
        except (Trouble, OSError, SubprocessError) as error:
            self.add_failure(f"{name}: {error}")
        finally:
            self.results.save(self.path)

    def add_failure(self, text: str) -> None:
        tell(f"failed: {text}")
        self.results.failures.append(text)


def select(records: list[Record], **fields: object) -> list[Record]:
    """The records that have all these values."""
    return [record for record in records if fields.items() <= record.items()]
