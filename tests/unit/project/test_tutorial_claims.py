"""The tutorials' charts show the numbers of their tables, and the bench's campaign has the metric that it promises.

test_manual.py and test_study_tutorials.py compare those tables with what the commands print.
"""

import re
from pathlib import Path
from xml.etree import ElementTree

import pytest
from cli_runner import run_brownout
from manual_examples import code_blocks, read_page

DOCS = Path(__file__).resolve().parents[3] / "docs"
PAGE = DOCS / "tutorials" / "measure-convergence.md"


def read_chart(name):
    """Maps (the name of a curve, the label on the x axis) to the value that a reader finds by the grid."""
    elements = list(ElementTree.parse(DOCS / "pictures" / name).iter())
    grid = [
        (float(line.get("y1")), float(label.text))
        for line, label in zip(elements, elements[1:], strict=False)
        if line.get("class") == "grid"
    ]
    (low_y, low), (high_y, high) = grid[0], grid[-1]
    x_labels = {float(one.get("x")): one.text for one in elements if one.get("class") == "" and one.text.isdecimal()}
    values = {}
    for curve in (one for one in elements if re.fullmatch(r"s\d trace", one.get("class", ""))):
        for point in curve.get("points").split():
            x, y = map(float, point.split(","))
            nearest_x = min(x_labels, key=lambda label_x, x=x: abs(label_x - x))
            values[curve[0].text, x_labels[nearest_x]] = low + (y - low_y) * (high - low) / (high_y - low_y)
    return values


def read_table(first_heading):
    """The rows of a table in the page, with its heading, and without the intervals."""
    table = re.search(rf"(?m)^{first_heading}  .*\n(?:[^`\n].*\n)+", read_page(PAGE))[0]
    return [[cell.partition(" [")[0] for cell in re.split(" {2,}", line)] for line in table.splitlines()]


def read_spreads():
    header, *rows = read_table("boards")
    return {(header[place], row[0]): float(row[place]) for row in rows for place in range(1, len(header))}


def read_catch_ups(kind):
    return {(f"{row[2]} % loss", row[1]): float(row[3]) for row in read_table("fault") if row[0] == kind}


def test_each_chart_shows_the_numbers_of_its_table():
    tables = {
        "fan-out.svg": read_spreads(),
        "catch-up-by-fault.svg": read_catch_ups("cut"),
        "catch-up-after-partition.svg": read_catch_ups("split"),
    }
    assert set(tables) == set(re.findall(r"pictures/([\w.-]+)", read_page(PAGE)))
    for name, table in tables.items():
        assert table and read_chart(name) == pytest.approx(table, rel=0.01, abs=1), name


@pytest.mark.rest
@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", range(1, 6))
def test_campaign_of_the_bench_tutorial_has_a_recovery(seed, tmp_path):
    commands = "".join(block for _tag, block in code_blocks(DOCS / "tutorials" / "bench-tutorial.md", "sh"))
    (campaign,) = re.findall(r"brownout run (\S+)", commands)
    arguments = ("run", campaign, "--rig", "sim", "--seed", str(seed), "--set", "sim.pace_of=esp32")
    output = run_brownout(*arguments, folder=tmp_path, code=0).stdout
    assert re.search(r"(?m)^fault +recovery", output), output
    assert re.search(r"(?m)^f\d+ \w+ \(further round, [\d.]+ s\) +\d", output), output
