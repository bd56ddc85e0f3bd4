"""Draws the samples as an SVG image with six panels."""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from statistics import fmean, median

from soak.samples import NODES, RESTARTED_NODE, SAMPLE_SECONDS, SLED_NODE, Samples

WIDTH, HEIGHT = 880, 500
PANEL_WIDTH, PANEL_HEIGHT = 228, 140
COLUMNS = 3
MAX_POINTS = 125
STYLE = """<style>
text { font: 12px system-ui, Helvetica, Arial, sans-serif; fill: #59636e }
.title { font-size: 17px }
.title, .strong { font-weight: 600; fill: #1f2328 }
.background { fill: #fff; stroke: #d1d9e0 }
.judged { fill: #818b98; opacity: 0.1 }
.grid { stroke: #818b98; opacity: 0.3 }
polyline { fill: none; stroke-width: 1.4; stroke-linejoin: round }
@media (prefers-color-scheme: dark) {
  text { fill: #9198a1 }
  .title, .strong { fill: #f0f6fc }
  .background { fill: #0d1117; stroke: #3d444d }
}
</style>"""
NODE_COLOURS = ("#388bfd", "#db6d28", "#818b98")
NODE_REMARKS = {SLED_NODE: ", sled", RESTARTED_NODE: ", restarted regularly"}
LATENCY_COLOURS = ("#2da44e", "#a371f7")


@dataclass(frozen=True)
class Line:
    column: str
    colour: str
    label: str = ""


@dataclass(frozen=True)
class Panel:
    title: str
    lines: list[Line]
    unit: float = 1
    # Merges the samples that share a point.
    merge: Callable[[list[float]], float] = fmean
    is_logarithmic: bool = False


def node_panel(title: str, name: str, unit: float = 1) -> Panel:
    lines = [Line(f"n{node}_{name}", NODE_COLOURS[node - 1]) for node in NODES]
    # The steady nodes are drawn last, since they matter most.
    return Panel(title, lines[::-1], unit)


def latency_panel(kind: str) -> Panel:
    lines = [
        Line(f"{kind}_{name}_ms", colour, name)
        for name, colour in zip(("median", "p99"), LATENCY_COLOURS)
    ]
    return Panel(
        f"{kind.capitalize()} latency, ms", lines, merge=median, is_logarithmic=True
    )


PANELS = [
    node_panel("Allocated memory, MiB", "heap_bytes", 1 << 20),
    node_panel("File descriptors", "descriptors"),
    latency_panel("write"),
    node_panel("Disk space, MiB", "disk_bytes", 1 << 20),
    node_panel("Threads", "threads"),
    latency_panel("read"),
]


def draw(samples: Samples) -> str:
    title = f"Three nodes under a steady load for {samples.seconds / 60:.0f} minutes"
    size = f'width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}"'
    frame = f'x="0.5" y="0.5" width="{WIDTH - 1}" height="{HEIGHT - 1}" rx="3"'
    elements = [
        f'<svg xmlns="http://www.w3.org/2000/svg" role="img" {size}>',
        f"<title>{title}</title>",
        STYLE,
        f'<rect {frame} class="background"/>',
        f'<text x="24" y="36" class="title">{title}</text>',
    ]
    for node, colour in zip(NODES, NODE_COLOURS):
        remark = NODE_REMARKS.get(node, "")
        elements += legend(24 + 110 * (node - 1), 60, colour, f"node {node}{remark}")
    note = "Time in minutes. Nothing may keep growing in the shaded half."
    elements.append(text(WIDTH - 24, 60, note, "end"))
    for number, panel in enumerate(PANELS):
        row, column = divmod(number, COLUMNS)
        position = f"{52 + 286 * column} {112 + 208 * row}"
        elements.append(f'<g transform="translate({position})">')
        elements += draw_panel(samples, panel)
        elements.append("</g>")
    return "\n".join([*elements, "</svg>\n"])


def draw_panel(samples: Samples, panel: Panel) -> Iterator[str]:
    curves = {line: list(points(samples, panel, line)) for line in panel.lines}
    values = [value for curve in curves.values() for _minute, value in curve]
    ticks = logarithmic_ticks(values) if panel.is_logarithmic else linear_ticks(values)
    minutes = samples.seconds / 60
    x_scale = PANEL_WIDTH / minutes

    def y_of(value: float) -> float:
        share = value / ticks[-1]
        if panel.is_logarithmic:
            share = math.log(value / ticks[0], ticks[-1] / ticks[0])
        return PANEL_HEIGHT * (1 - share)

    yield f'<text x="-28" y="-16" class="strong">{panel.title}</text>'
    half = PANEL_WIDTH // 2
    yield f'<rect x="{half}" width="{half}" height="{PANEL_HEIGHT}" class="judged"/>'
    for value in ticks:
        y = y_of(value)
        yield f'<path d="M0 {y:.1f}h{PANEL_WIDTH}" class="grid"/>'
        yield text(-6, y + 4, f"{value:g}", "end")
    for minute in range(0, int(minutes) + 1, math.ceil(round_up(minutes / 7))):
        yield text(minute * x_scale, PANEL_HEIGHT + 17, str(minute), "middle")
    for number, (line, curve) in enumerate(curves.items()):
        coordinates = " ".join(
            f"{minute * x_scale:.1f},{y_of(value):.1f}" for minute, value in curve
        )
        yield f'<polyline stroke="{line.colour}" points="{coordinates}"/>'
        if line.label:
            yield from legend(110 + 75 * number, -16, line.colour, line.label)


def points(samples: Samples, panel: Panel, line: Line) -> Iterator[tuple[float, float]]:
    """Pairs of the minute and the value."""
    size = math.ceil(samples.seconds / SAMPLE_SECONDS / MAX_POINTS)
    for first in range(0, len(samples.rows), size):
        group = Samples(samples.rows[first : first + size])
        if values := group.values(line.column):
            yield group.seconds / 60, panel.merge(values) / panel.unit


def linear_ticks(values: list[float]) -> list[float]:
    highest = max([1, *values])
    step = round_up(highest / 4)
    return [number * step for number in range(math.ceil(highest / step) + 1)]


def logarithmic_ticks(values: list[float]) -> list[float]:
    exponents = [math.log10(value) for value in (1, 10, *values)]
    lowest, highest = math.floor(min(exponents)), math.ceil(max(exponents))
    return [10.0**exponent for exponent in range(lowest, highest + 1)]


def round_up(value: float) -> float:
    """Rounds to 1, 2 or 5 times a power of ten."""
    power = 10.0 ** math.floor(math.log10(value))
    return next(factor * power for factor in (1, 2, 5, 10) if factor * power >= value)


def legend(x: int, y: int, colour: str, label: str) -> list[str]:
    mark = f'<path d="M{x} {y - 4}h14" stroke="{colour}" stroke-width="3"/>'
    return [mark, text(x + 19, y, label, "start")]


def text(x: float, y: float, content: str, anchor: str) -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}">{content}</text>'
