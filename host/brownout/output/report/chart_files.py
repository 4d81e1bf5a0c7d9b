"""Writes the charts of a run as SVG files that stand alone: each has its title, its legend and its colours.

Must not know what a chart shows.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from textwrap import wrap
from typing import NamedTuple

from markupsafe import Markup

from ...util.atomic_write import write_text
from . import svg
from .svg import CHART_WIDTH, LEFT_GUTTER
from .templates import TEMPLATE_FOLDER

CHARTS_FOLDER = "charts"
TITLE_HEIGHT, ROW_HEIGHT, LETTER_WIDTH, SWATCH_WIDTH = 34, 20, 7, 28
MAX_ROW_LETTERS = (CHART_WIDTH - LEFT_GUTTER) // LETTER_WIDTH
OWN_STYLE = "text{font-family:Helvetica,Arial,sans-serif} svg text.title{font-size:15px;fill:#1d1f22}"

# The swatches of a legend, each 22 by 12 units.
DOT = Markup('<path class="point {}" d="M11 6h0" stroke-width="8" stroke-linecap="round"/>')
LINE = Markup('<path class="curve {}" d="M0 6h22"/>')
BOX = Markup('<rect class="{}" width="22" height="12"/>')
Legend = Sequence[tuple[Markup, str]]  # a swatch, and what it stands for


class Chart(NamedTuple):
    """drawing: as `svg.chart` returns it."""

    title: str
    drawing: Markup
    legend: Legend = ()
    note: str = ""


def write_chart_files(folder: Path, charts: Mapping[str, Chart]) -> None:
    """charts: by the stems of their files."""
    for stem, chart in charts.items():
        (folder / CHARTS_FOLDER).mkdir(exist_ok=True)
        write_text(folder / CHARTS_FOLDER / f"{stem}.svg", f"{_render_chart(chart)}\n")


def _render_chart(chart: Chart) -> Markup:
    parsed = re.fullmatch(r'<svg viewBox="0 0 \d+ (\d+)"[^>]*>(.*)</svg>', chart.drawing, re.DOTALL)
    assert parsed is not None
    drawing = Markup(re.sub(r"</?a\b[^>]*>", "", parsed[2]))  # its links lead to sections of the page
    legend, bottom = _draw_legend(chart, TITLE_HEIGHT + int(parsed[1]) + ROW_HEIGHT)
    title = svg.text(16, 22, chart.title, "title")
    content = Markup("").join([title, _move(drawing, 0, TITLE_HEIGHT), *legend])
    style = Markup("<style>{} {}</style>").format(_select_styles(content), OWN_STYLE)
    sheet = Markup('<rect width="{}" height="{}" fill="#fff"/>').format(CHART_WIDTH, bottom)
    return svg.chart(bottom, chart.title, [style, sheet, content])


def _move(part: Markup, x: float, y: float) -> Markup:
    return Markup('<g transform="translate({} {})">{}</g>').format(x, y, part)


def _draw_legend(chart: Chart, y: int) -> tuple[list[Markup], int]:
    """Returns its parts, and where the chart ends."""
    parts, x = [], LEFT_GUTTER
    for swatch, name in chart.legend:
        width = SWATCH_WIDTH + LETTER_WIDTH * (len(name) + 2)
        if x > LEFT_GUTTER and x + width > CHART_WIDTH:
            x, y = LEFT_GUTTER, y + ROW_HEIGHT
        parts += [_move(swatch, x, y - 10), svg.text(x + SWATCH_WIDTH, y, name, "label")]
        x += width
    y += ROW_HEIGHT if chart.legend else 0
    for line in wrap(chart.note, MAX_ROW_LETTERS):
        parts.append(svg.text(LEFT_GUTTER, y, line))
        y += ROW_HEIGHT
    return parts, y


def _select_styles(content: str) -> str:
    """The rules of the page's style sheet that apply to this drawing."""
    classes = {name for names in re.findall(r'class="([^"]*)"', content) for name in names.split()}
    rules = _read_drawing_rules()
    return " ".join(f"{selector}{{{body}}}" for selector, body in rules if classes.issuperset(selector.split(".")[1:]))


@cache
def _read_drawing_rules() -> list[tuple[str, str]]:
    """(selector, declarations) in the colours of the light theme. Many drawing programs know no CSS variables."""
    sheet = (TEMPLATE_FOLDER / "style.css").read_text(encoding="utf-8")
    colours = dict(re.findall(r"(--[\w-]+): (#\w+)", sheet[: sheet.index("}")]))
    rules = []
    for selectors, body in re.findall(r"([^{}]+)\{([^{}]*)\}", sheet):
        if "fill" in body or "stroke" in body or "svg text" in selectors:
            plain_body = re.sub(r"var\((--[\w-]+)\)", lambda found: colours[found[1]], body.strip())
            plain_body = plain_body.replace("font-family: inherit;", "")
            for selector in map(str.strip, selectors.split(",")):
                if re.fullmatch(r"(svg text|line)?(\.[\w-]+)*", selector):
                    rules.append((selector, plain_body))
    return rules
