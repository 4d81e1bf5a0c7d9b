"""Unchanged firmware is never blamed in a generated, ordinary campaign, and seldom left without a verdict."""

from __future__ import annotations

import re

import pytest
from brownout.history.finding_kinds import FindingKind
from brownout.history.types import NOTHING_TO_ACT_ON, Check, History, Verdict
from brownout.protocols.registry import PROTOCOLS, custom_protocols
from ordinary_campaigns import HARD_SEEDS, SIM_KINDS, generate_campaign_text
from sim_runner import parse_campaign_text, run_on_sim

CAMPAIGN_COUNT = 1000
BATCH_SIZE = 250
MAX_UNKNOWN_SHARE = 0.02
SEED_THAT_LOSES_THE_STAKE = 353
PROGRESS_CHECKS = ("examination", "liveness", "majority")


def has_lost_half_of_the_stake(history: History) -> bool:
    """Clients can bond half of all stake to one board. If that board loses its journal, the log rightly stops."""
    stake_events = [event for event in history.events if event.kind == "staked"]
    stake_events.sort(key=lambda event: event.fields["height"])
    last_stakes = {f"b{event.fields['board']}": event.fields["stake"] for event in stake_events}
    booted_with_vote = {event.board: event.fields["may_vote"] for event in history.events if event.kind == "boot"}
    lost_stake = sum(stake for board, stake in last_stakes.items() if not booted_with_vote[board])
    return lost_stake > 0 and 2 * lost_stake >= sum(last_stakes.values())


def says_only_that_the_log_stopped(check: Check) -> bool:
    if check.name == "recovery":
        # The finding of a lost majority sets this metric. Any further finding is about something else.
        return "recoverable_below_height" in check.metrics and check.finding_count == 1
    return check.name in PROGRESS_CHECKS and {check.kind, *check.kinds} <= {FindingKind.LATE, FindingKind.REFUSAL}


def find_unknown_seeds(seeds: range) -> list[int]:
    """Those that are unknown for another reason than a fault with nothing to act on. None may be invalid."""
    unknown_seeds = []
    for seed in seeds:
        run = run_on_sim(parse_campaign_text(generate_campaign_text(seed)), seed, traced=False)
        violations = [check for check in run.found if check.verdict == "invalid"]
        if violations and has_lost_half_of_the_stake(run.history):
            assert [check.detail for check in violations if not says_only_that_the_log_stopped(check)] == [], seed
            continue
        assert run.verdict != "invalid", (seed, [check.detail for check in violations])
        doubts = [check for check in run.found if check.verdict == "unknown"]
        if any(len(check.metrics.get(NOTHING_TO_ACT_ON, ())) < len(check.findings) for check in doubts):
            unknown_seeds.append(seed)
    return unknown_seeds


def test_campaigns_have_every_protocol_and_fault() -> None:
    text = "".join(map(generate_campaign_text, range(1, CAMPAIGN_COUNT + 1)))
    assert set(re.findall(r'kind = "(\w+)"', text)) == set(SIM_KINDS)
    assert all(f"'{name}'" in text for name in PROTOCOLS if not custom_protocols([name]))


@pytest.mark.parametrize(
    ("name", "kinds"),
    [
        ("agreement", [FindingKind.CONTRADICTION]),
        ("durability", [FindingKind.LOST]),
        ("gossip", [FindingKind.LATE]),
        ("examination", [FindingKind.LATE, FindingKind.CONTRADICTION]),
        ("recovery", [FindingKind.CONTRADICTION]),
    ],
)
def test_lost_stake_excuses_no_other_violation(name: str, kinds: list[FindingKind]) -> None:
    violation = Check(name, Verdict.INVALID, "", kind=kinds[0], kinds=kinds, finding_count=len(kinds))
    assert not says_only_that_the_log_stopped(violation)


@pytest.mark.rest
def test_lost_stake_stops_the_log_and_breaks_nothing_else() -> None:
    seed = SEED_THAT_LOSES_THE_STAKE
    run = run_on_sim(parse_campaign_text(generate_campaign_text(seed)), seed, traced=False)
    assert run.verdict == "invalid" and has_lost_half_of_the_stake(run.history)
    assert all(says_only_that_the_log_stopped(check) for check in run.found if check.verdict == "invalid")


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(1, 4))
def test_transfers_may_stay_in_doubt_if_the_log_that_decides_them_has_lost_its_quorum(seed: int) -> None:
    text = """
        campaign = { name = "stopped", duration_s = 3, voters = 3, learners = 3, protocols = ["vote", "commit"] }
        workload = { operations_per_s = 30, mix = { transfer = 1 } }
        protocol.commit.non_blocking = 1
        fault = [{ kind = "isolate", select = ["b2", "b3"], at_s = 0.5, jitter_s = 0.3, for_good = true }]
    """
    (check,) = (
        check for check in run_on_sim(parse_campaign_text(text), seed, traced=False).found if check.name == "commit"
    )
    assert check.verdict == "valid" and check.metrics["blocked_longest_ms"] > 5000, check


@pytest.mark.long
def test_sample_of_ordinary_campaigns_is_valid() -> None:
    assert find_unknown_seeds(range(1, 16)) == []


@pytest.mark.long
@pytest.mark.parametrize("first_seed", range(1, CAMPAIGN_COUNT, BATCH_SIZE))
def test_ordinary_campaigns_raise_no_false_alarm(first_seed: int) -> None:
    assert len(find_unknown_seeds(range(first_seed, first_seed + BATCH_SIZE))) <= MAX_UNKNOWN_SHARE * BATCH_SIZE


@pytest.mark.rest
@pytest.mark.parametrize("seed", HARD_SEEDS)
def test_campaign_that_once_raised_a_false_alarm(seed: int) -> None:
    assert find_unknown_seeds(range(seed, seed + 1)) == []
