"""The plan of a run, and the file that it records."""

import csv
from dataclasses import dataclass
from pathlib import Path

STEADY_NODES = (1, 2)
SLED_NODE = 2
RESTARTED_NODE = 3
NODES = (*STEADY_NODES, RESTARTED_NODE)
SAMPLE_SECONDS = 5
RESTART_SECONDS = 60
HISTORY_BYTES = 16 << 20
OPERATIONS_PER_SECOND = {
    "sets": 75,
    "gets": 75,
    "large_values": 5,
    "replacements": 30,
    "multis": 15,
    "watches": 7.5,
    "locks": 5,
    "closed_sessions": 15,
    "abandoned_sessions": 7.5,
    "backups": 0.5,
}
COUNTS = (
    *OPERATIONS_PER_SECOND,
    "restarts",
    "errors",
    "lost_connections",
    "lost_sessions",
)


@dataclass(frozen=True)
class Samples:
    """A row lacks the columns that could not be measured at its time."""

    rows: list[dict[str, float]]

    @staticmethod
    def read(path: Path) -> "Samples":
        with path.open() as file:
            rows = [
                {column: float(text) for column, text in row.items() if text}
                for row in csv.DictReader(file)
            ]
        return Samples(rows)

    @property
    def seconds(self) -> float:
        return self.rows[-1]["seconds"]

    def between(self, start: float, end: float) -> "Samples":
        return Samples([row for row in self.rows if start < row["seconds"] <= end])

    def values(self, column: str) -> list[float]:
        """The column all_NAME is the sum over the nodes, whenever all of them run."""
        if column.startswith("all_"):
            parts = [column.replace("all", f"n{node}", 1) for node in NODES]
            rows = (row for row in self.rows if row.keys() >= set(parts))
            return [sum(row[part] for part in parts) for row in rows]
        return [row[column] for row in self.rows if column in row]

    def total(self, column: str) -> int:
        return round(sum(self.values(column)))

    def late_rate(self, column: str) -> float:
        """The rise of a counter per second, in the second half of the run."""
        middle, last = self.rows[len(self.rows) // 2], self.rows[-1]
        return (last[column] - middle[column]) / (last["seconds"] - middle["seconds"])
