"""A simulated failure's story has the faults that led to it, with what they did."""

import shutil

import brownout
import pytest
from brownout.history.causes import CAUSES_FILE
from brownout.output.story import read_story
from sim_runner import SIM_RIG
from small_election import KEEPS_VOTE, ONE_VOTE, write_election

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


def test_story_has_the_restart_and_the_copy(failure):
    story = read_story(failure.document, failure.folder)
    steps = {step.fault.id: step for step in story.steps if step.fault and not step.is_aside}
    assert story.board == "b3" and not {"f04", "f06"} & {*steps}
    assert steps["f05"].text == "restarted (f05 reset): voted 1 → 0"
    copy = steps["f03"]
    assert copy.is_offence and copy.text.startswith("on a copy (f03) of poll_ask(term 1), sent by b2 at ")
    assert copy.at_s - copy.cause["sent_s"] == pytest.approx(1.2, abs=0.01)
    assert steps["f05"].text in (failure.folder / "report.html").read_text(encoding="utf-8")


def test_story_says_what_is_enough_and_was_lost(failure):
    story = read_story(failure.document, failure.folder)
    assert "of its 6 faults" in story.enough_faults and "reset f05" in story.enough_faults
    assert "f04" not in story.enough_faults and "f06" not in story.enough_faults
    assert any(step.text.startswith("f01 drop") and step.text.endswith("b3 missed poll_ask") for step in story.steps)


def test_small_campaign_shows_every_fault(failure, tmp_path):
    untraced = shutil.copytree(failure.folder, tmp_path / "run", ignore=shutil.ignore_patterns(CAUSES_FILE))
    for folder in (failure.folder, untraced):
        assert len(read_story(failure.document, folder).fault_ids) == len(FAULTS)


def test_large_campaign_leaves_needless_faults_out(tmp_path):
    needless = [f'kind = "duplicate"; kinds = ["poll_beat"]; at_s = 1.0{digit}; for_s = 0.1' for digit in (1, 2, 3)]
    faults = "".join("\n[[fault]]\n" + fault.replace("; ", "\n") for fault in (*FAULTS, *needless))
    result = brownout.run(write_election(tmp_path, check=ONE_VOTE, more=faults), SIM_RIG, 5, tmp_path)
    story = read_story({**result.document, "campaign": "shrunk-poll"}, result.folder)  # its name says nothing
    assert {"f03", "f05"} <= story.fault_ids <= {"f01", "f02", "f03", "f05"}


def test_offence_that_takes_a_value_back_is_told_once(tmp_path):
    check = KEEPS_VOTE + '        assert board["voted"] >= before[name]["voted"] or not before[name]["leads"]\n'
    isolations = [f'kind = "isolate"; select = ["b{one}"]; at_s = {one * 0.7:.1f}; for_s = 0.69' for one in (1, 2, 3)]
    faults = "".join("\n[[fault]]\n" + fault.replace("; ", "\n") for fault in isolations)
    result = brownout.run(write_election(tmp_path, check=check, more=faults), SIM_RIG, 5, tmp_path)
    steps = read_story(result.document, result.folder).steps
    (offence,) = (step for step in steps if step.is_offence)
    assert offence.cause["is_setback"] and offence.cause["source"]
    assert [step for step in steps if (step.at_s, step.boards) == (offence.at_s, offence.boards)] == [offence]


def test_damaged_causes_leave_the_plain_story(failure, tmp_path):
    (tmp_path / "manifest.json").write_bytes((failure.folder / "manifest.json").read_bytes())
    (tmp_path / CAUSES_FILE).write_text('{"check": "inv', encoding="utf-8")
    assert read_story(failure.document, tmp_path).board == "b3"
