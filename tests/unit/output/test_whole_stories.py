"""A story tells what did not arrive, and each change up to the violation with the input that made it."""

import json
import shutil
from dataclasses import replace
from pathlib import Path

import brownout
import pytest
from brownout.cli import main
from brownout.output.story import read_story
from brownout.output.story.causes import read_causes
from brownout.output.story.commands import list_next_commands
from brownout.search.assumptions import list_changed_settings
from sim_runner import SIM_RIG

pytestmark = pytest.mark.rest

FOLDER = Path(__file__).parents[1] / "search" / "timeouts"
HEAD = """
    campaign = { name = "c", duration_s = 2.5, voters = 3, protocols = ["guard.py"] }
    workload = { clients = 0, is_brief = true }
    checks = { file = "check_guard.py" }
"""


def write_campaign(folder, text, *changes):
    shutil.copytree(FOLDER, folder, dirs_exist_ok=True)
    source = (FOLDER / "guard.py").read_text(encoding="utf-8")
    for old, new in changes:
        assert old in source
        source = source.replace(old, new)
    (folder / "guard.py").write_text(source, encoding="utf-8")
    (folder / "c.toml").write_text(text + HEAD, encoding="utf-8")
    return brownout.read_campaign(folder / "c.toml")


def tell(campaign, folder):
    run = brownout.run(campaign, SIM_RIG, 1, folder / "runs")
    story = read_story(run.document, run.folder)
    # The tests give times as the steps count them, which the story has moved to the clock of the run.
    later_s = story.steps[0].at_s - read_causes(run.folder)["shrunk"]["steps"][0]["at_s"]
    lines = [f"{step.at_s - later_s:.3f} {' '.join(step.boards)} {step.text}" for step in story.steps]
    return story, [story.clock.restate_moments(line, -later_s) for line in lines], run.folder


def test_silence_is_told_with_what_was_missed_and_what_followed(tmp_path):
    steps = """
        step = [{ wait_ms = 150 }, { wait_ms = 400, faulty_links = ["b1>b3", "b2>b3"] }]
        leading = { arrive_within_ms = 2 }
    """
    _story, lines, _folder = tell(write_campaign(tmp_path, steps, ('BUG = ""', 'BUG = "gap"')), tmp_path)
    missed = "misses 4 × guard_beat(count 2) to (count 5) from each of b1 and b2"
    assert f"0.200 b3 hears nobody until 0.550 s, and {missed}" in lines
    later = "\n".join(lines).partition("the boards run freely")[2]
    assert "b3 gets guard_beat(count 6) from b" in later and "ignored set() → {" in later
    assert "b3 runs its timers" not in later and "stopped False → True" in later
    assert "× timer 'beat' of b3" in later  # its count has gone up at each beat


def test_late_messages_are_told_as_late(tmp_path):
    steps = """
        step = [{ wait_ms = 150 }, { wait_ms = 1500, faulty_links = ["b1>b3"] }]
        leading = { arrive_within_ms = 2, link = [{ name = "b1>b3", arrive_within_ms = 400 }] }
    """
    _story, lines, _folder = tell(write_campaign(tmp_path, steps, ('BUG = ""', 'BUG = "suspicion"')), tmp_path)
    assert [line for line in lines if "hears" in line or "miss" in line] == [
        "0.200 b3 hears nothing from b1 until 0.600 s, and is kept waiting for 4 × guard_beat(count 2) to (count 5)"
    ]
    assert "0.352 b3 runs its timer -1: ignored set() → {1}" in lines


@pytest.mark.parametrize("first_ms", [100, 300])
def test_of_two_timers_that_are_due_together_the_one_that_acts_is_named(tmp_path, first_ms):
    """The timer that only sends expires before the other, or after it."""
    beat = 'node.set_timer("beat", BEAT_MS, self._beat)\n\n    def observe'
    timers = f'node.set_timer("beat", {first_ms}, self._beat)\n        node.set_timer("end", 300, self._stop)'
    changes = (beat, f"{timers}\n\n    def observe"), ("        self.count += 1\n", "")
    _story, lines, _folder = tell(write_campaign(tmp_path, "step = [{ wait_ms = 301 }]", *changes), tmp_path)
    assert [line for line in lines if "timer" in line] == ["0.300 b1 runs its timer 'end': stopped False → True"]


def test_story_and_shrunk_file_use_the_names_and_times_of_a_log(tmp_path):
    (tmp_path / "log.csv").write_text("""time,device,event
        2026-03-01 23:00:00,barn,online
        2026-03-01 23:10:00,porch,disconnected
        2026-03-01 23:15:00,porch,connected
        2026-03-01 23:16:00,barn,reboot
        2026-03-01 23:17:00,hub,reboot
    """)
    campaign = write_campaign(tmp_path, 'outages = { file = "log.csv", speed = 1000 }', ('BUG = ""', 'BUG = "gap"'))
    story, lines, folder = tell(campaign, tmp_path)
    (line,) = [line for line in lines if "miss" in line]
    assert "porch" in line and line.endswith("[log.csv:3, 2026-03-01 23:10:00 to 23:15:00]")
    assert not any(f"b{number}" in text for number in (1, 2, 3) for text in (*lines, story.headline))
    assert f"--board {story.board_on_rig} " in list_next_commands(story, folder)["replay"]
    assert main(["shrink", str(folder), "--rig", "virtual", "--out", str(tmp_path / "minimal.toml")]) == 1
    _story, lines, _folder = tell(brownout.read_campaign(tmp_path / "minimal.toml"), tmp_path)
    assert any("porch" in line and "miss" in line for line in lines)


def test_search_names_only_the_changed_settings_that_a_protocol_reads(tmp_path):
    timing = {"tick_ms": 20, "resend_ms": 40, "catch_up_early": 0}
    campaign = write_campaign(tmp_path, "")
    assert list_changed_settings(campaign, replace(campaign, timing=timing)) == ()
    reading = "    def on_tick(self):\n        self.wait_ms = self.node.config.resend_ms\n\n    def observe"
    campaign = write_campaign(tmp_path, "", ("    def observe", reading))
    assert list_changed_settings(campaign, replace(campaign, timing=timing)) == (
        "tick_ms 50 → 20",
        "resend_ms 150 → 40",
    )


@pytest.mark.long
def test_shrink_takes_what_explore_has_just_found(tmp_path, monkeypatch, capsys):
    write_campaign(tmp_path, "", ('BUG = ""', 'BUG = "gap"'))
    monkeypatch.chdir(tmp_path)
    assert main(["run", "c.toml", "--rig", "sim"]) == 0
    capsys.readouterr()
    assert main(["explore", "c.toml", "--jobs", "1", "--json"]) == 1
    (find,) = json.loads(capsys.readouterr().out)["violations"]
    assert main(["shrink", "--rig", "virtual"]) == 1
    assert f"from seed {find['seed']} of c" in (tmp_path / "minimal.toml").read_text(encoding="utf-8")

    # A run that is made after the search is newer than its find.
    assert main(["explore", "c.toml", "--jobs", "1"]) == 1
    assert main(["run", "c.toml", "--rig", "sim"]) == 0
    assert main(["shrink"]) == 2
    assert "nothing to shrink" in capsys.readouterr().err


GAP = """
    step = [{ wait_ms = 150 }, { wait_ms = 400, faulty_links = ["b1>b3"] }%s]
    leading = { arrive_within_ms = 2 }
"""


@pytest.mark.parametrize("later_steps", ["", ", { wait_ms = 1000 }"])
def test_message_that_is_ignored_after_a_gap_is_told_once(tmp_path, later_steps):
    """The board ignores it during the steps, or after them."""
    remember = "        self.newest[source] = count\n"
    ignore = f"        if count > newest + 1:\n            return\n{remember}"
    _story, lines, _folder = tell(write_campaign(tmp_path, GAP % later_steps, (remember, ignore)), tmp_path)
    (line,) = [line for line in lines if "nothing changes" in line]
    assert line.startswith("0.60") and line.endswith("b3 gets guard_beat(count 6) from b1: nothing changes")


def test_last_input_that_puts_off_a_timer_is_told_with_the_count(tmp_path):
    """The beat at 100 ms starts the timer, and those at 200, 300 and 400 ms do nothing but set it again."""
    steps = """
        step = [{ wait_ms = 450 }, { wait_ms = 1000, faulty_links = ["b1>b3"] }]
        leading = { arrive_within_ms = 2 }
    """
    _story, lines, _folder = tell(
        write_campaign(tmp_path, steps, ("        self.newest[source] = count\n", "")), tmp_path
    )
    assert [line for line in lines if "puts off its timer 1" in line] == [
        "0.402 b3 gets guard_beat(count 4) from b1: puts off its timer 1 (the last of 3 times)"
    ]


@pytest.mark.parametrize("bug", ["restart", "gap"])
def test_headline_names_the_fault_that_the_steps_need(tmp_path, bug):
    """A harmless fault comes later, and lasts through the violation."""
    needed = {"restart": 'kind = "cut", select = ["b1"]', "gap": 'kind = "one_way", from = ["b1"], to = ["b3"]'}[bug]
    harmless = 'kind = "delay", select = ["b3"], ms = 2, at_s = 1.0, for_s = 1.0'
    faults = f"fault = [{{ {needed}, at_s = 0.3, for_s = 0.3 }}, {{ {harmless} }}]"
    story, _lines, _folder = tell(write_campaign(tmp_path, faults, ('BUG = ""', f'BUG = "{bug}"')), tmp_path)
    assert story.is_shrunk and story.fault.id == "f01"
    assert "f01" in story.headline and "f02" not in story.headline
