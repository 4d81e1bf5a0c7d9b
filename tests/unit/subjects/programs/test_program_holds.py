"""A program's `holds` lines give its updates a spread."""

import brownout
import pytest
from brownout.config.campaign.toml_format import format_campaign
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


# `lock` is served only in a board's first life. Each `note` is an update of its own, which is sent once.
PARTS_PROGRAM = """
import json, sys

for text in sys.stdin:
    line, effects = json.loads(text), []
    if line["input"] == "boot":
        is_broken = bool(line["stored"])
        effects.append({"store": {"booted": 1}})
    elif line["input"] == "request":
        status = "busy" if is_broken and line["operation"] == "lock" else "ok"
        update = {"holds": line["value"], "kind": line["operation"] + "s"}
        effects += [update, {"send": "all", "body": update}] if status == "ok" else []
        effects.append({"reply": status, "client": line["client"], "request": line["request"]})
    elif line["input"] == "message":
        effects.append(line["body"])
    print(*map(json.dumps, effects), '"done"', sep="\\n", flush=True)
"""
PARTS_CAMPAIGN = """
campaign = { name = "parts", duration_s = 3, voters = 3 }
checks = { progress_within_s = 2, converge_within_s = 1, operations_at_least = 1 }
fault = [{ kind = "blackout", at_s = 1, for_s = 0.5 }]
[program]
run = ["python3", "parts.py"]
operations = ["note", "lock"]
[program.declare]
"""


@pytest.mark.rest
@pytest.mark.parametrize(("row", "verdict"), [("", "invalid"), (", may_stay_busy = true", "valid")])
def test_program_has_parts_like_a_protocol(row, verdict, tmp_path):
    (tmp_path / "parts.py").write_text(PARTS_PROGRAM, encoding="utf-8")
    (tmp_path / "parts.toml").write_text(f'{PARTS_CAMPAIGN}lock = {{ needs = "majority"{row} }}', encoding="utf-8")
    campaign = brownout.read_campaign(tmp_path / "parts.toml")
    run = run_on_sim(campaign)
    figures = measure_run(run.history)
    parts = figures.study_fault_rows[0]["parts"]
    assert run.verdict == verdict and set(figures.spreads_by_kind) == {"locks", "notes"}
    assert parts["downtime of lock"]["more_than"] and not parts["downtime of note"].get("more_than")
    assert not any(len(operation.tried) > 1 for operation in run.history.operations)

    (tmp_path / "saved.toml").write_text(format_campaign(campaign), encoding="utf-8")
    assert brownout.read_campaign(tmp_path / "saved.toml").program == campaign.program
