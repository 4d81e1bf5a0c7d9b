"""The longer studies of the tutorial end as its page says. test_manual.py runs the shorter commands."""

import csv
from collections import defaultdict
from pathlib import Path
from statistics import median

import pytest
from manual_examples import COMMANDS_TIMEOUT_S, code_blocks, run_commands, split_shell_commands

pytestmark = [pytest.mark.long, pytest.mark.minutes, pytest.mark.timeout(COMMANDS_TIMEOUT_S + 60)]

PAGE = Path(__file__).resolve().parents[3] / "docs" / "tutorials/measure-convergence.md"


def run_examples(names, folder):
    """Runs the commands of the blocks that name these examples, and returns what they printed."""
    blocks = [block for _tag, block in code_blocks(PAGE, "sh") if any(name in block for name in names)]
    results = run_commands([command for block in blocks for command in split_shell_commands(block)], folder)
    assert {code for code, _output, _seconds in results} == {0}, results
    return "".join(output for _code, output, _seconds in results)


def read_medians(study, metric, *settings):
    values = defaultdict(list)
    with (study / "runs.csv").open(encoding="utf-8", newline="") as file:
        for row in csv.DictReader(file):
            values[tuple(row[name] for name in settings)].append(float(row[metric]))
    return {cell: median(cell_values) for cell, cell_values in values.items()}


def test_loss_slows_the_line_more_and_averaging_keeps_a_third(tmp_path):
    run_examples(("trickle", "averaging"), tmp_path)
    spread_ms = read_medians(tmp_path / "loss", "spread_ms", "network.topology", "network.loss_percent")
    added_ms = {topology: spread_ms[topology, "30"] - spread_ms[topology, "0"] for topology in ("line", "grid")}
    assert added_ms["line"] > 3 * added_ms["grid"]
    assert read_medians(tmp_path / "mean", "factor", "network.topology")["mesh",] == pytest.approx(0.3, abs=0.05)


def test_study_of_faults_prints_the_table_of_its_page(tmp_path):
    output = run_examples(("catch-up-by-fault",), tmp_path)
    (table,) = [block for tag, block in code_blocks(PAGE, "text") if not tag]
    assert set(table.splitlines()) <= set(output.splitlines()), output
