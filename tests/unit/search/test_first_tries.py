"""What `explore` tries before a seed's own variation: the campaign as written, and the quick loop."""

import json
from dataclasses import replace

import pytest
from brownout import read_campaign
from brownout.search import first_tries
from brownout.search.explore import explore_seeds
from brownout.search.one_seed import try_seed
from brownout.search.seed_runs import draw_run_for_rig
from cli_runner import run_brownout
from quick_searches import EVENTS, NOT_STORED, OWN, search_quickly, write_desk, write_own, write_published
from sim_runner import SIM_RIG, run_on_sim
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

# Like NOT_STORED, it does not show without a restart, and these campaigns have none.
DEAD_AFTER_BOOT = (
    "        rows = [row for",
    "        if self.node.boot > 1:\n            return client, request, schema.BUSY, None\n        rows = [row for",
)
VOTE_NOT_STORED = ("self.voted = source\n            self._save()", "self.voted = source")
ONE_LEADER = """
def always(boards, before):
    epochs = [board["epoch"] for board in boards.values() if board["leads"]]
    assert len(epochs) == len(set(epochs))
"""


def test_first_seed_finds_what_the_campaign_as_written_shows(monkeypatch):
    monkeypatch.delitem(first_tries.STEP_COUNTS, 1)  # the quick loop comes first, and would find it too
    campaign = read_campaign(OWN / "revoked.toml")
    result = try_seed(campaign, SIM_RIG, 1)
    assert (result.violated, result.settings) == (("digests",), ())
    assert draw_run_for_rig(SIM_RIG, campaign, 1).campaign.faults == campaign.faults


def test_first_seed_does_not_wait_for_boards_that_chatter(tmp_path, monkeypatch):
    monkeypatch.delitem(first_tries.STEP_COUNTS, 1)
    runs, simulate = [], first_tries.simulate
    monkeypatch.setattr(first_tries, "simulate", lambda *some, **more: runs.append(simulate(*some, **more)) or runs[-1])
    first_tries.try_first(write_published(tmp_path, "commit-stops-at-older-term"), SIM_RIG, 1)
    (written,) = runs
    assert not written.history.manifest["finished"] and written.calls < 2 * first_tries.MAX_FIRST_CALLS


def test_finding_names_a_smaller_number_of_keys(tmp_path):
    campaign = write_desk(tmp_path, "", ("next",), NOT_STORED, check=EVENTS)
    result = try_seed(replace(campaign, workload=replace(campaign.workload, keys=200)), SIM_RIG, 2)
    assert any(setting.startswith("keys 200 → ") for setting in result.settings)


@pytest.mark.parametrize(
    ("bug", "tables"),
    [
        (NOT_STORED, ""),
        (DEAD_AFTER_BOOT, ""),
        pytest.param(NOT_STORED, 'explore_without = ["drop"]', marks=pytest.mark.long),
    ],
)
def test_seed_repeats_a_find_with_few_steps_that_sound_code_passes(tmp_path, bug, tables):
    campaign = write_desk(tmp_path / "planted", "", ("next",), bug, check=EVENTS, campaign=tables)
    found = try_seed(campaign, SIM_RIG, 1)
    short = draw_run_for_rig(SIM_RIG, campaign, 1).campaign
    assert found.is_violation and 0 < len(short.steps) <= 12
    assert run_on_sim(short).verdict == "invalid"
    sound = write_desk(tmp_path / "sound", "", ("next",), check=EVENTS)
    assert run_on_sim(replace(short, sources=sound.sources)).verdict != "invalid"


@pytest.mark.parametrize("seed", range(1, quick_or_long(1, 4) + 1))
def test_find_of_an_invariant_is_shortened_and_passes_with_sound_code(tmp_path, seed):
    """The rule breaks in the middle of a trial, where other messages have been left out."""
    planted = write_own(tmp_path / "planted", "ticket", VOTE_NOT_STORED, workload='model = "unique"', check=ONE_LEADER)
    short = search_quickly(planted, 120_000, seed).shorten().campaign
    assert len(short.steps) <= 15 and run_on_sim(short).verdict == "invalid"
    sound = write_own(tmp_path / "sound", "ticket", workload='model = "unique"', check=ONE_LEADER)
    assert run_on_sim(replace(short, sources=sound.sources)).verdict == "valid"


@pytest.mark.long
def test_saved_find_is_an_ordinary_campaign_with_a_short_story(tmp_path):
    write_published(tmp_path, "read-tag-reused")
    found = json.loads(
        run_brownout("explore", "campaign.toml", "--jobs", "1", "--json", code=1, folder=tmp_path).stdout
    )
    seed = str(found["violations"][0]["seed"])
    screen = run_brownout("explore", "campaign.toml", "--seed", seed, "--plain", code=1, folder=tmp_path).stdout
    assert len(screen.splitlines()) < 110
    (saved,) = tmp_path.glob("runs/*/campaign.toml")
    run_brownout("run", str(saved), "--rig", "sim", code=1, folder=tmp_path)


@pytest.mark.long
def test_any_number_of_processes_finds_the_same(tmp_path):
    campaign = write_published(tmp_path, "read-tag-reused")
    results = [explore_seeds(campaign, range(6, 200), SIM_RIG, jobs=jobs) for jobs in (1, 2, 3)]
    finds = [(result.tried, result.calls, [one.detail for one in result.violations]) for result in results]
    assert finds[0][2] and finds == [finds[0]] * 3


def test_last_screen_says_what_the_quick_loop_has_left_out(tmp_path, monkeypatch):
    monkeypatch.setitem(first_tries.STEP_COUNTS, 2, 3000)
    write_desk(tmp_path, "", ("next",), check="def check(run):\n    assert run.outages is not None\n")
    screen = run_brownout("explore", "own.toml", "--seeds", "2-2", "--jobs", "1", code=0, folder=tmp_path).stdout
    assert "the quick loop has left out check.py, since it asks for run.outages" in " ".join(screen.split())


@pytest.mark.long
def test_endless_loop_in_the_quick_loop_is_a_crash(tmp_path):
    loop = ("        rows = [row for", "        while self.node.boot > 1:\n            pass\n        rows = [row for")
    result = try_seed(write_desk(tmp_path, "", ("next",), loop), SIM_RIG, 1)
    assert "crashes" in result.violated and result.has_hang
