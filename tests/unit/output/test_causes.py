"""A simulated failure's story is the few steps that break the same rule."""

import json
import re
import shutil
import subprocess
import sys

import brownout
import pytest
from brownout.cli import main
from brownout.config.campaign.plan_file import parse_plan
from brownout.history.causes import CAUSES_FILE
from brownout.history.folder import load_history
from brownout.output.story import read_story
from brownout.shrinking.causes import add_last_changes, find_causes
from patched_firmware import copy_firmware_with_bug
from sim_runner import SIM_RIG
from small_election import ONE_VOTE, write_election

# b1 and b2 both stand in term 1. b3 votes for b1, restarts, and then gets a copy of b2's request, which was dropped.
FAULTS = [
    'kind = "drop"; from = ["b2"]; at_s = 0; for_s = 2',
    'kind = "drop"; to = ["b2"]; at_s = 0.001; for_s = 2',
    'kind = "duplicate"; from = ["b2"]; to = ["b3"]; late_ms = 1200; at_s = 0.002; for_s = 0.6',
    'kind = "duplicate"; kinds = ["poll_beat"]; at_s = 0.7; for_s = 0.2',
    'kind = "reset"; select = ["b3"]; at_s = 1',
    'kind = "reset"; select = ["b2"]; at_s = 1.1',
]


@pytest.fixture(scope="module")
def failure(tmp_path_factory):
    folder = tmp_path_factory.mktemp("causes")
    faults = "".join("\n[[fault]]\n" + fault.replace("; ", "\n") for fault in FAULTS)
    return brownout.run(write_election(folder, check=ONE_VOTE, more=faults), SIM_RIG, 5, folder)


def test_story_has_the_two_votes_and_the_restart_between_them(failure):
    story = read_story(failure.document, failure.folder)
    own_steps = [step for step in story.steps if step.boards == ("b3",)]
    assert story.board == "b3" and len(story.steps) <= 12
    first_vote, restart, second_vote = (step.text for step in own_steps if "voted" in step.text)
    assert "voted 0 → " in first_vote and "voted 0 → 2" not in first_vote
    assert restart.startswith("restarts: finds stored 0x30000 = (1, 0); voted ")
    assert second_vote.startswith("gets poll_ask(term 1)") and "from b2: voted 0 → 2; stores" in second_vote
    assert restart in (failure.folder / "report.html").read_text(encoding="utf-8")


def test_own_error_while_shrinking_is_told_and_spares_the_run(failure, monkeypatch):
    monkeypatch.setattr("brownout.shrinking.causes.Recording", lambda *_arguments: 1 / 0)
    history = load_history(failure.folder)
    with pytest.warns(UserWarning, match="ZeroDivisionError"):
        assert find_causes(parse_plan(dict(history.plan)), SIM_RIG, None, failure.document, history.manifest) is None


def test_without_steps_a_small_campaign_shows_every_fault(failure, tmp_path):
    folder = shutil.copytree(failure.folder, tmp_path / "run", ignore=shutil.ignore_patterns(CAUSES_FILE))
    assert len(read_story(failure.document, folder).fault_ids) == len(FAULTS)


def test_causes_of_an_earlier_release_are_still_told(failure, tmp_path):
    folder = shutil.copytree(failure.folder, tmp_path / "run")
    causes = json.loads((folder / CAUSES_FILE).read_text(encoding="utf-8"))
    del causes["shrunk"]
    boot = {"board": "b3", "at_s": 1.1, "trigger": "", "fields": "", "source": "", "sent_s": None, "is_copy": False}
    effect = {**boot, "changes": "voted 1 → 0", "is_setback": True, "fault": "f05"}
    causes |= {"faults": ["f05"], "enough": ["f05"], "effects": [effect]}
    (folder / CAUSES_FILE).write_text(json.dumps(causes), encoding="utf-8")
    story = read_story(failure.document, folder)
    assert story.heading == "it also fails with only 1 of its 6 faults: reset f05"
    assert "restarted (f05 reset): voted 1 → 0" in [step.text for step in story.steps]


def test_damaged_causes_leave_the_plain_story(failure, tmp_path):
    (tmp_path / "manifest.json").write_bytes((failure.folder / "manifest.json").read_bytes())
    (tmp_path / CAUSES_FILE).write_text('{"check": "inv', encoding="utf-8")
    assert read_story(failure.document, tmp_path).board == "b3"


@pytest.mark.rest
def test_failure_that_needs_only_a_silence_has_a_story_in_the_order_of_time(tmp_path):
    firmware = copy_firmware_with_bug(tmp_path / "firmware", "suspect-never-refuted")
    (tmp_path / "apart.toml").write_text("""
        campaign = { name = "apart", duration_s = 4, voters = 3, protocols = ["membership"] }
        fault = [{ kind = "isolate", select = ["b1"], at_s = 0.2, for_s = 3 }]
        checks = { converge_within_s = 2 }
        timing = { catch_up_early = 0 }
    """)
    arguments = ("apart.toml", "--rig", "sim", "--firmware", str(firmware), "--seed", "1")
    command = [sys.executable, "-m", "brownout", "run", *arguments]  # a process can import only one firmware
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, encoding="utf-8", check=False).stdout
    story = output.partition("these steps alone break the same rule")[2]
    assert "b1  hears nobody until" in story
    times_s = [float(text) for text in re.findall(r"^[ >]+([\d.]+) s  ", story, re.MULTILINE)]
    assert len(times_s) >= 4 and times_s == sorted(times_s)


def tell_again(failure, tmp_path):
    """The story that the run would have had under the limits that a test has set."""
    folder, history = shutil.copytree(failure.folder, tmp_path / "run"), load_history(failure.folder)
    causes = find_causes(parse_plan(dict(history.plan)), SIM_RIG, None, failure.document, history.manifest)
    causes = causes if "shrunk" in causes else add_last_changes(causes, history, failure.document)
    (folder / CAUSES_FILE).write_text(json.dumps(causes), encoding="utf-8")
    return read_story(failure.document, folder)


def test_story_whose_budget_ends_has_the_restart_and_the_last_changes(failure, tmp_path, monkeypatch):
    for name, limit in (("causes.FIRST_TRIAL_CALLS", 1), ("causes.MAX_TRIAL_CALLS", 1), ("telling.MAX_TOLD_STEPS", 10)):
        monkeypatch.setattr(f"brownout.shrinking.{name}", limit)
    story = tell_again(failure, tmp_path)
    assert story.is_cut_short and "the last faults and changes" in story.heading and len(story.steps) < 35
    texts = [step.text for step in story.steps if step.boards == ("b3",)]
    restart = next(index for index, text in enumerate(texts) if text.startswith("restarts"))
    assert any("voted 0 → 2" in text for text in texts[restart:])


@pytest.mark.rest
def test_story_without_steps_names_no_needless_fault(failure, tmp_path, monkeypatch):
    monkeypatch.setattr("brownout.shrinking.causes.shrink_steps", lambda *_arguments: None)
    story = tell_again(failure, tmp_path)
    assert "f05" in story.fault_ids and story.fault_ids.isdisjoint({"f04", "f06"})
    assert "f04" not in story.headline and "f06" not in story.headline


@pytest.mark.rest
def test_shrink_gives_steps_and_tells_no_more_than_the_run(failure, tmp_path, capsys):
    assert main(["shrink", str(failure.folder), "--out", str(tmp_path / "minimal.toml")]) == 1
    output = capsys.readouterr().out
    step_lines = re.findall(r"^[ >]+[\d.]+ s  ", output, re.MULTILINE)
    assert 3 <= len(step_lines) <= len(read_story(failure.document, failure.folder).steps)
    assert "in 30 of 30 simulated runs with fresh seeds" in output
    assert brownout.read_campaign(tmp_path / "minimal.toml").steps
