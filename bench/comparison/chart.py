"""Draws the throughput of the ZooKeeper port as a multiple of ZooKeeper's, in SVG."""

import math
from collections.abc import Iterator
from html import escape

from ensemble import Trouble

from . import figures
from .catalog import LOADS, ZOOKEEPER_PORT, ZOOKEEPERS
from .results import Record, Results

# The medians of one load, by system.
Row = dict[str, Record]

WIDTH = 880
MARGIN = 24
BARS_LEFT = 336
ROWS_TOP = 116
ROW_HEIGHT = 28
BAR_HEIGHT = 18
COLUMN_WIDTH = 82
RATIO_LABEL_WIDTH = 44
FOOTER_HEIGHT = 60
TITLE = "Throughput of Zabkeeper's ZooKeeper port, relative to ZooKeeper"
# The chart has its own background, because a page's theme may differ from the browser's.
STYLE = """
text { font: 13px system-ui, Helvetica, Arial, sans-serif; fill: #1f2328 }
.title { font-size: 17px }
.title, .strong { font-weight: 600 }
.muted { fill: #59636e }
.background { fill: #fff; stroke: #d1d9e0 }
.stripe { fill: #818b98; opacity: 0.1 }
.faster { fill: #388bfd }
.slower { fill: #db6d28 }
line { stroke: #1f2328; stroke-dasharray: 3 3 }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc }
  .muted { fill: #9198a1 }
  .background { fill: #0d1117; stroke: #3d444d }
  line { stroke: #f0f6fc }
}
"""


def render(results: Results) -> str:
    """The chart for the largest number of keys with which both systems were measured."""
    for keys in results.key_counts():
        rows = {
            name: row
            for name, row in figures.load_rows(results, keys).items()
            if ZOOKEEPER_PORT in row and row.keys() & ZOOKEEPERS
        }
        if rows:
            return "\n".join(Chart(results, keys, rows).elements()) + "\n"
    raise Trouble(f"--chart needs a load that ran on {ZOOKEEPER_PORT} and on ZooKeeper")


class Chart:
    def __init__(self, results: Results, keys: int, rows: dict[str, Row]) -> None:
        self.results = results
        self.keys = keys
        self.rows = rows
        measured = {system for row in rows.values() for system in row}
        self.peers = [system for system in ZOOKEEPERS if system in measured]
        systems = [ZOOKEEPER_PORT, *self.peers]
        table_left = WIDTH - MARGIN - COLUMN_WIDTH * len(systems)
        self.column_ends = {
            system: table_left + COLUMN_WIDTH * number
            for number, system in enumerate(systems, 1)
        }
        largest_ratio = math.ceil(max(map(ratio, rows.values())))
        self.unit_width = (table_left - RATIO_LABEL_WIDTH - BARS_LEFT) / largest_ratio
        self.rows_bottom = ROWS_TOP + ROW_HEIGHT * len(rows)

    def elements(self) -> Iterator[str]:
        height = self.rows_bottom + FOOTER_HEIGHT
        yield (
            f'<svg xmlns="http://www.w3.org/2000/svg" role="img" width="{WIDTH}" '
            f'height="{height}" viewBox="0 0 {WIDTH} {height}">'
        )
        yield f"<title>{TITLE}</title>"
        yield f"<style>{STYLE}</style>"
        yield rectangle(0.5, 0.5, WIDTH - 1, height - 1, "background")
        yield from self.header()
        for index, (name, row) in enumerate(self.rows.items()):
            yield from self.row(index, name, row)
        yield from self.reference_line()
        yield from self.footer()
        yield "</svg>"

    def header(self) -> Iterator[str]:
        yield text(MARGIN, 36, TITLE, "title")
        zones = f"with round trips of {self.results.round_trip_ms:g} ms"
        place = zones if self.results.has_zones else "on loopback"
        if self.results.slow_disk:
            place += f" (slow {self.results.slow_disk} disk)"
        subtitle = (
            f"Three nodes {place}, with {self.keys:,} keys of {self.results.value_bytes} bytes. "
            "The columns show operations per second."
        )
        yield text(MARGIN, 58, subtitle, "muted")
        x = self.column_ends[ZOOKEEPER_PORT]
        yield text(x, ROWS_TOP - 10, "Zabkeeper", "strong", "end")
        for system in self.peers:
            x = self.column_ends[system]
            version = self.results.versions[system].removeprefix("zookeeper-")
            yield text(x, ROWS_TOP - 26, "ZooKeeper", "muted", "end")
            yield text(x, ROWS_TOP - 10, version, "muted", "end")

    def row(self, index: int, name: str, row: Row) -> Iterator[str]:
        top = ROWS_TOP + ROW_HEIGHT * index
        baseline = top + ROW_HEIGHT / 2 + 4.5
        if index % 2 == 0:
            yield rectangle(MARGIN / 2, top, WIDTH - MARGIN, ROW_HEIGHT, "stripe")
        yield text(MARGIN, baseline, LOADS[name].description)
        width = self.unit_width * ratio(row)
        bar_top = top + (ROW_HEIGHT - BAR_HEIGHT) / 2
        colour = "faster" if ratio(row) >= 1 else "slower"
        yield rectangle(BARS_LEFT, bar_top, width, BAR_HEIGHT, colour)
        label_left = BARS_LEFT + max(width, self.unit_width) + 6
        yield text(label_left, baseline, f"{ratio(row):.1f}×", "strong")
        for system, x in self.column_ends.items():
            if system in row:
                rate = figures.format_rate(row[system]["per_second"])
                style = "strong" if system == ZOOKEEPER_PORT else "muted"
                yield text(x, baseline, rate, style, "end")

    def reference_line(self) -> Iterator[str]:
        x = round(BARS_LEFT + self.unit_width, 1)
        yield f'<line x1="{x}" y1="{ROWS_TOP - 4}" x2="{x}" y2="{self.rows_bottom}"/>'
        peer = "the faster ZooKeeper" if len(self.peers) > 1 else "ZooKeeper"
        yield text(x, ROWS_TOP - 10, f"1× = {peer}", "muted", "middle")

    def footer(self) -> Iterator[str]:
        machine = self.results.machine
        method = (
            "64 connections unless a row says otherwise. "
            f"The nodes and the load generator share {machine['cpus']} cores."
        )
        origin = f"{machine['processor']}, commit {machine['commit']}."
        yield text(MARGIN, self.rows_bottom + 24, method, "muted")
        yield text(MARGIN, self.rows_bottom + 42, origin, "muted")


def ratio(row: Row) -> float:
    fastest = max(row[system]["per_second"] for system in ZOOKEEPERS if system in row)
    return row[ZOOKEEPER_PORT]["per_second"] / fastest


def text(x: float, y: float, words: str, style: str = "", anchor: str = "start") -> str:
    position = f'x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}"'
    return f'<text {position} class="{style}">{escape(words)}</text>'


def rectangle(x: float, y: float, width: float, height: float, style: str) -> str:
    size = f'width="{width:.1f}" height="{height:.1f}"'
    return f'<rect x="{x:.1f}" y="{y:.1f}" {size} rx="3" class="{style}"/>'
