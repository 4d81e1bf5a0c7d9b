"""Programs are asked for what the campaign's model has, and judged by it; answers may be long."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout import Campaign, load_rig, plan, read_campaign, simulate
from brownout.consistency.workloads import MODELS
from brownout.search.explore import explore_seeds
from register_nodes import apply_replacements
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

RIG = load_rig("sim")
PROGRAM_PATH = Path(__file__).parent / "own" / "models.py"
CAMPAIGN_TEMPLATE = """
[campaign]
name = "models"
duration_s = 5.0
voters = 3
[program]
run = ["python3", "models.py", "{model}"]
[workload]
model = "{model}"
operations_per_s = 40.0
[[fault]]
kind = "blackout"
at_s = 1.0
for_s = 1.0
[[fault]]
kind = "cut"
at_s = 2.5
for_s = 1.0
[[fault]]
kind = "split"
shape = "majority-minority"
at_s = 3.0
for_s = 1.0
"""


def make_model_campaign(folder: Path, model: str, *patches: tuple[str, str]) -> Campaign:
    (folder / "models.py").write_text(apply_replacements(PROGRAM_PATH.read_text(), *patches))
    path = folder / "models.toml"
    path.write_text(CAMPAIGN_TEMPLATE.format(model=model))
    return read_campaign(path)


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("model", ["counter", "set", "log", "kafka", "unique", "echo"])
def test_correct_program_stays_valid_under_faults(tmp_path: Path, model: str) -> None:
    search = explore_seeds(
        make_model_campaign(tmp_path, model), range(1, quick_or_long(2, 60) + 1), RIG, jobs=1, stop_at_first=False
    )
    assert [
        (seed_result.seed, seed_result.verdict, seed_result.detail)
        for seed_result in search.violations + search.unknown
    ] == []
    assert search.errors == []


def test_long_replies_are_not_truncated(tmp_path: Path) -> None:
    run = simulate(plan(make_model_campaign(tmp_path, "set"), RIG, 1), RIG)
    assert max(len(operation.result or "") for operation in run.history.operations) > 400
    assert {check["verdict"] for check in run.checks} == {"valid"}


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    ("model", "old", "new"),
    [
        ("set", ".append(int(value))\n        emit(store=stored)\n", ".append(int(value))\n"),
        ("counter", 'stored["adds"].update(newer_adds)', 'stored["adds"] = newer_adds'),
        ("log", 'if value not in stored["log"]:', "if True:"),
        ("log", "        emit(store=stored)\n        result", "        result"),
        ("kafka", '        emit(store={"topics": topics})\n', ""),
        ("unique", "{board_name}-{boot_number}-{issued_count}", "{board_name}-{issued_count}"),
        (
            "echo",
            "    else:\n        reply_to_client(client, request, value)",
            "    else:\n        reply_to_client(client, request, value[:6])",
        ),
    ],
)
def test_model_detects_planted_bug(tmp_path: Path, model: str, old: str, new: str) -> None:
    search = explore_seeds(make_model_campaign(tmp_path, model, (old, new)), range(1, 61), RIG, jobs=1)
    assert [MODELS[model].name in seed_result.violated for seed_result in search.violations] == [True]
