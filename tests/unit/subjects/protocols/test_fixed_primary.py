"""A user's store with a fixed primary: what a split proves, and how a write that it loses is told and shrunk."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout.output.story.steps import Role, select_steps
from cli_runner import run_in_process
from sim_runner import find_check, run_on_sim
from true_stories import require_true_story

SOUND_SOURCE = (Path(__file__).parent / "own" / "primary.py").read_text(encoding="utf-8")
FORGETFUL_SOURCE = SOUND_SOURCE.replace("STORES_EVERY_WRITE = True", "STORES_EVERY_WRITE = False")
CAMPAIGN = """
[campaign]
name = "primary"
duration_s = 4
voters = 3
protocols = ["primary.py"]
[workload]
operations_per_s = 15
keys = 2
mix = { put = 1, get = 3 }
[[fault]]
kind = "split"
groups = [["b1", "b2"], ["b3"]]
at_s = 0.5
for_s = 1
[[fault]]
kind = "cut"
select = ["b1"]
at_s = 2.5
for_s = 1
"""


def write_campaign(folder: Path, source: str) -> Path:
    (folder / "primary.py").write_text(source, encoding="utf-8")
    (folder / "primary.toml").write_text(CAMPAIGN, encoding="utf-8")
    return folder / "primary.toml"


def test_split_is_proven_although_two_boards_never_talk(tmp_path: Path) -> None:
    run = run_on_sim(write_campaign(tmp_path, SOUND_SOURCE))
    proof = next(record for record in run.history.faults if record.kind == "split" and record.stage == "proven")
    assert set(proof.evidence) == {"b3 -> b1"}
    assert run.document["verdict"] == "valid"


def test_durability_counts_only_the_writes_that_can_be_read_back(tmp_path: Path) -> None:
    run = run_on_sim(write_campaign(tmp_path, SOUND_SOURCE))
    writes = [one for one in run.history.operations if one.operation == "put" and one.outcome == "ok"]
    detail = find_check(run, "durability")["detail"]
    assert detail.startswith(f"of {len(writes)} acknowledged writes, the last on each key (2) could still be verified")


@pytest.mark.parametrize("seed", range(1, 4))
def test_story_of_a_lost_write_is_true(seed: int, tmp_path: Path) -> None:
    run = run_on_sim(write_campaign(tmp_path, FORGETFUL_SOURCE), seed)
    story = require_true_story(run.document, run.history)
    assert story.kind == "lost"
    assert (story.check, story.board, story.named_boards) == ("linearizability", "b1", ["b1"])
    answers = [step for step in story.steps if step.role is Role.OPERATION]
    assert not any(story.fault.from_s < step.shown_s < story.fault.from_s + 1 for step in answers), "b1 was off"
    times_s = [step.shown_s for step in story.steps]
    assert times_s == sorted(times_s) and times_s[-1] == story.at_s

    # On the smallest screen, what is left is the answer and the newer value that it contradicts.
    newer, offence = select_steps(story.steps, 2)
    assert offence.is_offence and newer.until_s < offence.at_s
    assert newer.entry["result"] != offence.entry["result"]


@pytest.mark.long
def test_shrunk_campaign_is_valid_once_the_bug_is_mended(tmp_path: Path) -> None:
    write_campaign(tmp_path, FORGETFUL_SOURCE)
    assert run_in_process("run", "primary.toml", "--rig", "sim", "--seed", "1", folder=tmp_path).returncode == 1
    assert run_in_process("shrink", folder=tmp_path).returncode == 1
    write_campaign(tmp_path, SOUND_SOURCE)
    result = run_in_process("run", "minimal.toml", "--rig", "sim", "--seed", "1", folder=tmp_path)
    assert result.returncode == 0, result.stdout


def test_stall_without_the_primary_names_the_weaker_promise(tmp_path: Path) -> None:
    path = write_campaign(tmp_path, SOUND_SOURCE)
    text = CAMPAIGN.replace("duration_s = 4", "duration_s = 9").replace("2.5\nfor_s = 1", "2.5\nfor_s = 6")
    path.write_text(text + '[checks]\nprogress_needs = "majority"\nprogress_within_s = 2\n', encoding="utf-8")
    remedy = find_check(run_on_sim(path), "majority")["earliest"]["remedy"]
    assert "with b1 back" in remedy and 'progress_needs = "all"' in remedy
