"""A program's `holds` lines give its updates a spread."""

import brownout
import pytest
from brownout.measuring.metrics.figures import measure_run
from sim_runner import run_on_sim

# A board that is asked to add an element passes it on after a fixed time.
PROGRAM = """
import json, sys

for text in sys.stdin:
    line, effects = json.loads(text), []
    if line["input"] == "boot":
        elements = []
    elif line["input"] == "request":
        if line["operation"] == "add":
            elements.append(line["value"])
            effects += [{"holds": line["value"]}, {"wake_ms": 600}]
        effects.append({"reply": "ok", "client": line["client"], "request": line["request"], "value": elements})
    elif line["input"] == "wake":
        effects.append({"send": "all", "body": elements[-1]})
    else:
        elements.append(line["body"])
        effects.append({"holds": line["body"]})
    print(*map(json.dumps, effects), '"done"', sep="\\n", flush=True)
"""
CAMPAIGN = """
campaign = { name = "late", duration_s = 2, voters = 3 }
program = { run = ["python3", "late.py"] }
workload = { model = "set" }
operation = [{ at_s = 0.5, operation = "add", key = "all", value = "7", boards = ["b1"] }]
checks = { converge_within_s = 1.0, operations_at_least = 0 }
"""


def test_spread_is_the_time_until_the_last_board_holds_the_update(tmp_path):
    (tmp_path / "late.py").write_text(PROGRAM, encoding="utf-8")
    (tmp_path / "late.toml").write_text(CAMPAIGN, encoding="utf-8")
    history = run_on_sim(brownout.read_campaign(tmp_path / "late.toml")).history
    first_spread = measure_run(history).samples["spread_ms"][0]
    assert first_spread.ms == pytest.approx(625, abs=35)  # a timer is rounded up to the next tick of 50 ms
