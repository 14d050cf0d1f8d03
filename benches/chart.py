#!/usr/bin/env python3
"""Draws docs/beside-serf.svg from the table "Crashes and false alarms" in docs/benchmarks.md.

A cell is a time ("185 ms", "3.69 s", "none") or a count ("0 of 50"). All times share one linear scale, and a count fills its share of a frame.
The right half of the chart begins with the first count.
"""

import re
import sys
from dataclasses import dataclass
from html import escape
from pathlib import Path

DOCS = Path(__file__).resolve().parents[1] / "docs"
MARKER = "<!-- benches/chart.py draws the chart from this table. -->"
# By column of the table.
COLOURS = ["#2059bd", "#84909f"]

# In pixels.
MARGIN = 20
PANEL_WIDTH = 420
NAME_WIDTH = 64
BAR_WIDTH = 260
BAR_HEIGHT = 16
LINE = 22
ROW_HEIGHT = 80
FIRST_ROW = 62


@dataclass
class Bar:
    system: str
    text: str
    # Seconds, or the share of a count.
    value: float
    is_time: bool


@dataclass
class Row:
    title: str
    bars: list[Bar]


def read_bar(system: str, cell: str) -> Bar:
    if cell == "none":
        return Bar(system, cell, 0, is_time=True)
    if time := re.fullmatch(r"(\d+(?:\.\d+)?) (ms|s)", cell):
        return Bar(system, cell, float(time[1]) / (1000 if time[2] == "ms" else 1), is_time=True)
    if count := re.fullmatch(r"(\d+) of ([1-9]\d*)", cell):
        return Bar(system, cell, int(count[1]) / int(count[2]), is_time=False)
    sys.exit(f"cannot draw {cell!r}; write a time such as '185 ms', or a count such as '0 of 50'")


def read_table(page: str) -> tuple[str, list[Row]]:
    """The first cell of the table's head, and its rows."""
    table = page.partition(MARKER)[2].strip().partition("\n\n")[0]
    if not table.startswith("|"):
        sys.exit(f"benchmarks.md has no table after {MARKER}")

    head, _, *lines = ([cell.strip() for cell in line.strip("|").split("|")] for line in table.splitlines())
    rows = [Row(title, [read_bar(*pair) for pair in zip(head[1:], cells, strict=True)]) for title, *cells in lines]
    return head[0], rows


def text(x: float, y: float, words: str, attributes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}"{attributes}>{escape(words)}</text>'


def panel(left: int, heading: str, rows: list[Row], slowest: float) -> list[str]:
    """The elements of one half of the chart. A bar with the time `slowest` has the whole width."""
    elements = [text(left, 32, heading, ' font-size="16" font-weight="600"')]
    start = left + NAME_WIDTH
    for number, row in enumerate(rows):
        y = FIRST_ROW + number * ROW_HEIGHT
        elements.append(text(left, y, row.title))

        for bar, colour in zip(row.bars, COLOURS, strict=True):
            y += LINE
            width = BAR_WIDTH * bar.value / (slowest if bar.is_time else 1)
            place = f'x="{start}" y="{y - BAR_HEIGHT + 3}" height="{BAR_HEIGHT}"'
            elements.append(text(left, y, bar.system, ' fill="#4a5665"'))
            if not bar.is_time:
                elements.append(f'<rect {place} width="{BAR_WIDTH}" fill="none" stroke="#d5dae1"/>')
            if width > 0:
                elements.append(f'<rect {place} width="{width:.1f}" fill="{colour}"/>')
            elements.append(text(start + width + 8, y, bar.text, ' font-weight="600"'))
    return elements


def chart(cluster: str, rows: list[Row]) -> str:
    first_count = next(number for number, row in enumerate(rows) if not row.bars[0].is_time)
    reactions, alarms = rows[:first_count], rows[first_count:]
    slowest = max(bar.value for row in rows for bar in row.bars if bar.is_time)
    width = MARGIN + 2 * PANEL_WIDTH
    height = FIRST_ROW + max(len(reactions), len(alarms)) * ROW_HEIGHT - BAR_HEIGHT

    size = f'width="{width}" height="{height}"'
    font = 'font-family="system-ui, sans-serif" font-size="14" fill="#1c2430"'
    elements = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" {size} {font}>',
        f'<rect {size} fill="#fff"/>',
        *panel(MARGIN, f"Time to react, {cluster}", reactions, slowest),
        *panel(MARGIN + PANEL_WIDTH, "False alarms", alarms, slowest),
        "</svg>",
    ]
    return "\n".join(elements) + "\n"


if __name__ == "__main__":
    picture = chart(*read_table((DOCS / "benchmarks.md").read_text(encoding="utf-8")))
    (DOCS / "beside-serf.svg").write_text(picture, encoding="utf-8")
