"""The Raft that ships as an example: sound under every fault of its campaign, and found out with its bugs."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout.config.campaign.file import Campaign, read_campaign
from brownout.errors import UsageError
from brownout.search.explore import explore_seeds
from brownout.search.shrink.shrink import violated_checks
from brownout.subjects.protocols.examples import create_example, read_example_bugs
from sim_runner import SIM_RIG, run_on_sim
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

SCRIPT_BY_BUG = {"older-term-committed": "figure-8", "cuts-at-each-append": "late-append"}
# The manual searches for the two others, and test_manual.py does what it says.
QUICKLY_DETECTED_BUGS = quick_or_long(
    ("log-not-compared", "wiped-board-votes"),
    ("wiped-board-votes", "votes-twice", "log-not-compared", "saved-too-late"),
)


def make_raft_example(folder: Path, campaign: str = "raft", bug: str | None = None) -> Campaign:
    create_example("raft", folder / "raft", bug)
    return read_campaign(folder / "raft" / f"{campaign}.toml")


def write_short_campaign(folder: Path) -> Path:
    """The example's campaign with a light load, up to the end of its first fault: the cut of the leader."""
    make_raft_example(folder)
    path = folder / "raft" / "raft.toml"
    settings, first_fault, *_later_faults = path.read_text(encoding="utf-8").split("[[fault]]")
    settings = settings.replace("duration_s = 11.0", "duration_s = 2.5").replace("per_s = 40.0", "per_s = 5.0")
    path.write_text(f"{settings}[[fault]]{first_fault}", encoding="utf-8")
    return path


@pytest.mark.long
def test_correct_raft_has_no_violations(tmp_path: Path) -> None:
    seed_count = quick_or_long(8, 100)
    search = explore_seeds(make_raft_example(tmp_path), range(1, seed_count + 1), SIM_RIG, jobs=1)
    assert (search.verdict, search.tried, search.errors) == ("valid", seed_count, [])


@pytest.mark.long
@pytest.mark.parametrize("bug", QUICKLY_DETECTED_BUGS)
def test_search_detects_planted_bugs(bug: str, tmp_path: Path) -> None:
    assert explore_seeds(make_raft_example(tmp_path, bug=bug), range(1, 101), SIM_RIG, jobs=1).violations


@pytest.mark.parametrize(("bug", "script"), SCRIPT_BY_BUG.items())
def test_scripted_campaigns_expose_deep_bugs(bug: str, script: str, tmp_path: Path) -> None:
    assert violated_checks(run_on_sim(make_raft_example(tmp_path / "sound", script))) == []
    assert "raft" in violated_checks(run_on_sim(make_raft_example(tmp_path / "broken", script, bug)))


def test_wiped_board_recovers_log(tmp_path: Path) -> None:
    make_raft_example(tmp_path)
    campaign = tmp_path / "raft" / "raft.toml"
    before, fault_header, after = campaign.read_text(encoding="utf-8").partition("[[fault]]")
    wipes = "".join(
        f'{fault_header}\nkind = "wipe"\nselect = ["{board}"]\nat_s = {at_s}\nfor_s = 0.1\n\n'
        for board, at_s in (("b1", 2.0), ("b2", 4.0))  # one of which does not lead
    )
    campaign.write_text(before + wipes + "[checks]\n", encoding="utf-8")
    assert violated_checks(run_on_sim(campaign)) == []


DEPOSED_LEADER = """
operation = [
    { at_s = 0.1, operation = "raft_lead", key = "-", boards = ["b1"] },
    { at_s = 0.7, operation = "raft_lead", key = "-", boards = ["b2"] },
    { at_s = 2.2, operation = "put", key = "k0", boards = ["b1"] },
]
fault = [
    { kind = "split", groups = [["b1"], ["b2", "b3"]], at_s = 0.5, for_s = 1.5 },
    { kind = "split", groups = [["b1", "b3"], ["b2"]], at_s = 1.1, for_s = 2 },
    { kind = "wipe", select = ["b3"], at_s = 1.2, for_s = 0.1 },
]
campaign = { name = "deposed", duration_s = 3.5, voters = 3, protocols = ["raft.py"] }
protocol.raft.election_ms = 60000
checks.file = "check_raft.py"
"""


@pytest.mark.parametrize("counts_every_copy", [False, True])
def test_deposed_leader_cannot_commit_with_a_wiped_board(tmp_path: Path, counts_every_copy: bool) -> None:
    make_raft_example(tmp_path)
    source, campaign = tmp_path / "raft" / "raft.py", tmp_path / "raft" / "deposed.toml"
    if counts_every_copy:
        source.write_text(source.read_text(encoding="utf-8").replace("if counts:", "if True:"), encoding="utf-8")
    campaign.write_text(DEPOSED_LEADER, encoding="utf-8")
    assert ("invariants" in violated_checks(run_on_sim(campaign))) == counts_every_copy


def test_timing_seed_fixes_election_timeouts(tmp_path: Path) -> None:
    campaign = write_short_campaign(tmp_path)
    distinct_first_candidates = {}
    for timing in ("", "\n[timing]\nseed = 5\n"):
        campaign.write_text(campaign.read_text(encoding="utf-8") + timing, encoding="utf-8")
        runs = [run_on_sim(campaign, seed).history for seed in (1, 2)]
        candidacies = [[event for event in run.events if event.kind == "raft_stood"] for run in runs]
        earliest = [min(events, key=lambda event: event.received_ns) for events in candidacies]
        distinct_first_candidates[timing] = len({(event.board, event.now_ms) for event in earliest})
    assert list(distinct_first_candidates.values()) == [2, 1]


def test_proposer_fault_targets_current_leader(tmp_path: Path) -> None:
    cut_leaders = set()
    for seed in range(1, quick_or_long(4, 5)):
        history = run_on_sim(write_short_campaign(tmp_path / str(seed)), seed).history
        cut = next(record for record in history.faults if record.kind == "cut" and record.stage == "applied")
        leaders = [
            event.board for event in history.events if event.kind == "raft_led" and event.received_ns < cut.at_ns
        ]
        assert cut.boards == (leaders[-1],)
        cut_leaders.add(leaders[-1])
    assert len(cut_leaders) > 1


def test_each_bug_patch_applies_and_compiles(tmp_path: Path) -> None:
    create_example("raft", tmp_path / "sound")
    original = (tmp_path / "sound" / "raft.py").read_text(encoding="utf-8")
    for bug in read_example_bugs("raft"):
        create_example("raft", tmp_path / bug, bug)
        patched = (tmp_path / bug / "raft.py").read_text(encoding="utf-8")
        assert patched != original
        compile(patched, "raft.py", "exec")


def test_unknown_example_or_bug_lists_choices(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="allowed: .*raft"):
        create_example("paxos", tmp_path / "new")
    with pytest.raises(UsageError, match="allowed: votes-twice"):
        create_example("raft", tmp_path / "new", "none")
    assert not (tmp_path / "new").exists()
