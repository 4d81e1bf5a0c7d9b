"""The planner: deterministic, within bounds, and it refuses what a rig cannot do before anything starts."""

from __future__ import annotations

import dataclasses
import json
import os
import subprocess
import sys
from random import Random
from typing import Any

import pytest
from brownout.config.campaign.file import Campaign, load_campaign
from brownout.config.campaign.planner import Plan, plan
from brownout.config.faults import partitions
from brownout.config.faults.kinds import KINDS, NEMESIS_KINDS
from brownout.config.faults.planned import PlannedFault, link_rules
from brownout.config.rig.file import load_rig
from brownout.contracts import Support
from brownout.errors import UsageError
from brownout.on_gateway.links.rules import expand_to_pairs, parse_rule
from brownout.protocols.registry import MESSAGES
from brownout.util import resources
from hypothesis import given
from hypothesis import strategies as st
from sim_runner import parse_campaign_text

VIRTUAL_RIG = load_rig("virtual")
CAMPAIGN_NAMES = list(resources.bundled_campaigns())
HEADER = '[campaign]\nname = "x"\nduration_s = 10.0\n'
BOARDS = [f"b{number}" for number in range(1, 6)]


def campaign_from_text(text: str) -> Campaign:
    return parse_campaign_text(HEADER + text, "x.toml")


def plan_single_fault(text: str, seed: int = 1) -> PlannedFault:
    faults = plan(campaign_from_text("[[fault]]\nat_s = 1.0\nfor_s = 1.0\n" + text), VIRTUAL_RIG, seed).faults
    assert len(faults) == 1
    return faults[0]


def blocked_pairs(fault: PlannedFault, names: list[str]) -> set[tuple[str, str]]:
    """The directed pairs that the rules of a fault drop, as the proxy of the virtual lab reads them."""
    pairs = set()
    for rule in link_rules(fault, fault.boards, names):
        assert rule.action == "drop"
        assert parse_rule({**dataclasses.asdict(rule)}, names, MESSAGES) == rule
        pairs |= set(expand_to_pairs(rule, names))
    return pairs


def unblocked_senders(dropped_pairs: set[tuple[str, str]], board: str, names: list[str]) -> set[str]:
    return {other for other in names if (other, board) not in dropped_pairs}


@pytest.mark.parametrize("name", CAMPAIGN_NAMES)
def test_plan_is_deterministic_per_seed(name: str) -> None:
    bundled = load_campaign(name)
    texts = [json.dumps(plan(bundled, VIRTUAL_RIG, seed).to_document()) for seed in (1, 1, 2)]
    assert texts[0] == texts[1]
    assert texts[0] != texts[2]
    json.loads(texts[0])


@pytest.mark.rest
def test_plan_is_independent_of_hash_seed() -> None:
    program = (
        "import json; from brownout import load_campaign, load_rig, plan;"
        "rig = load_rig('virtual');"
        f"print(json.dumps([plan(load_campaign(name), rig, 7).to_document() for name in {CAMPAIGN_NAMES}]))"
    )
    child = subprocess.run(
        [sys.executable, "-c", program],
        env={**os.environ, "PYTHONHASHSEED": "4242"},
        check=True,
        capture_output=True,
        text=True,
        timeout=60,
    )
    # pytest has a hash seed of its own
    local_plans = [plan(load_campaign(name), VIRTUAL_RIG, 7).to_document() for name in CAMPAIGN_NAMES]
    assert child.stdout == json.dumps(local_plans) + "\n"


@pytest.mark.parametrize("name", CAMPAIGN_NAMES)
def test_bundled_plans_stay_within_campaign_bounds(name: str) -> None:
    bundled = load_campaign(name)
    for seed in range(1, 6):
        planned = plan(bundled, VIRTUAL_RIG, seed)
        names = [board.name for board in planned.boards]
        assert [fault.id for fault in planned.faults] == [
            f"f{number:02}" for number in range(1, len(planned.faults) + 1)
        ]
        assert [fault.at_s for fault in planned.faults] == sorted(fault.at_s for fault in planned.faults)
        for fault in planned.faults:
            assert 0 <= fault.at_s <= fault.at_s + fault.for_s <= bundled.duration_s
            assert set(fault.boards) <= set(names)
            assert bool(fault.boards) != (
                fault.select == "proposer" or KINDS[fault.kind].group in ("broker", "message")
            )


def test_error_names_missing_boards_or_faults() -> None:
    limited_rig = dataclasses.replace(
        VIRTUAL_RIG, support={**VIRTUAL_RIG.support, "wipe": Support.ABSENT, "cut": Support.ABSENT}
    )
    with pytest.raises(
        UsageError, match=r"virtual\.toml: campaign 'wiped-voter' needs the faults cut, wipe, which rig"
    ):
        plan(load_campaign("wiped-voter"), limited_rig, 1)
    small_rig = VIRTUAL_RIG.with_place(most_boards=9)
    with pytest.raises(UsageError, match=r"campaign 'fifty-boards' needs 50 boards \(7 voters, 43 learners\)"):
        plan(load_campaign("fifty-boards"), small_rig, 1)
    with pytest.raises(UsageError, match="needs the faults power_flap"):
        nemesis = campaign_from_text("[nemesis]\nkinds = ['power_flap']\nevery_s = [1, 2]\nfor_s = [1, 2]")
        plan(
            nemesis, dataclasses.replace(VIRTUAL_RIG, support={**VIRTUAL_RIG.support, "power_flap": Support.ABSENT}), 1
        )


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("kind = 'cut'\nselect = ['b9']", "x.toml: fault[0].select: unknown board 'b9'"),
        ("kind = 'cut'\nselect = 'random:6'", "x.toml: fault[0].select: 6 of 5 boards; allowed: up to random:5"),
        ("kind = 'cut'\nselect = 'learners'", "x.toml: fault[0].select: 'learners' selects no board; allowed: a sel"),
        ("kind = 'split'\ngroups = [['b1'], ['b7']]", "x.toml: fault[0].groups[1]: unknown board 'b7'"),
        ("kind = 'one_way'\nfrom = ['b1']\nto = ['gateway']", "x.toml: fault[0].to: unknown board 'gateway'"),
    ],
)
def test_selected_boards_must_exist(text: str, message: str) -> None:
    with pytest.raises(UsageError) as raised:
        plan_single_fault(text)
    assert message in str(raised.value)


def test_split_shapes_require_enough_voters() -> None:
    text = "voters = 3\n[[fault]]\nkind = 'split'\nat_s = 1\nfor_s = 1\nshape = 'ring'"
    with pytest.raises(UsageError, match="'ring' needs 4 voters; there are 3"):
        plan(campaign_from_text(text), VIRTUAL_RIG, 1)
    text = "voters = 1\n[nemesis]\nkinds = ['split']\nevery_s = [1, 2]\nfor_s = [1, 2]"
    with pytest.raises(UsageError, match="x.toml: nemesis.kinds: 'split' needs 2 boards; there is only 1"):
        plan(campaign_from_text(text), VIRTUAL_RIG, 1)


@pytest.mark.parametrize(
    ("select", "count"), [("one", 1), ("minority", 2), ("majority", 3), ("all", 5), ("random:4", 4), ("voters", 5)]
)
def test_selector_picks_expected_board_count(select: str, count: int) -> None:
    selections = {plan_single_fault(f"kind = 'cut'\nselect = '{select}'", seed).boards for seed in range(30)}
    assert {len(boards) for boards in selections} == {count}
    assert len(selections) == 1 if count == 5 else len(selections) > 3


def test_proposer_selector_is_resolved_at_run_time() -> None:
    fault = plan_single_fault("kind = 'cut'\nselect = 'proposer'\nwhen = 'proposal in flight'")
    assert (fault.boards, fault.select, fault.when) == ((), "proposer", "proposal in flight")


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("select = 'proposer'", "fault[0].select: the proposer is unknown: no VOTES row of membership, mirror is a"),
        ("when = 'proposal in flight'", "fault[0].when: no loaded protocol has a log"),
    ],
)
def test_proposer_selector_requires_voting_protocol(fault: str, message: str) -> None:
    text = f"protocols = ['membership', 'mirror']\n[[fault]]\nkind = 'cut'\nat_s = 1\nfor_s = 1\n{fault}"
    with pytest.raises(UsageError) as raised:
        plan(campaign_from_text(text), VIRTUAL_RIG, 1)
    assert message in str(raised.value)


# Partitions.


def test_split_groups_reach_only_their_members() -> None:
    for shape, sizes in (("halves", {2, 3}), ("majority-minority", {2, 3})):
        for seed in range(20):
            fault = plan_single_fault(f"kind = 'split'\nshape = '{shape}'", seed)
            groups = fault.parameters["groups"]
            assert {len(group) for group in groups} == sizes
            pairs = blocked_pairs(fault, BOARDS)
            for group in groups:
                for board in group:
                    assert unblocked_senders(pairs, board, BOARDS) == set(group)
            assert not any("host" in pair for pair in pairs)


@given(st.integers(4, 7), st.integers(0, 2**32))
def test_ring_gives_each_board_distinct_majority(voter_count: int, seed: int) -> None:
    names = [f"b{number}" for number in range(1, voter_count + 1)]
    pairs = {
        (source, target)
        for sources, targets in partitions.ring_cuts(names, Random(seed))
        for source in sources
        for target in targets
    }
    assert pairs == {(target, source) for source, target in pairs}
    neighbourhoods = [frozenset(unblocked_senders(pairs, board, names)) for board in names]
    assert len(set(neighbourhoods)) == voter_count
    assert all(2 * len(group) > voter_count for group in neighbourhoods)
    assert pairs


@given(st.integers(3, 7), st.integers(0, 6), st.integers(0, 2**32))
def test_bridge_board_connects_both_halves(voter_count: int, learner_count: int, seed: int) -> None:
    names = [f"b{number}" for number in range(1, voter_count + 1)]
    learners = [f"l{number}" for number in range(learner_count)]
    cuts, bridge_board = partitions.bridge_cuts(names, learners, Random(seed))
    pairs = {(source, target) for sources, targets in cuts for source in sources for target in targets}
    assert unblocked_senders(pairs, bridge_board, names + learners) == set(names + learners)
    groups = {
        frozenset(unblocked_senders(pairs, board, names + learners))
        for board in names + learners
        if board != bridge_board
    }
    assert len(groups) == 2
    assert frozenset.intersection(*groups) == {bridge_board}


def test_isolation_blocks_every_link_of_board() -> None:
    fault = plan_single_fault("kind = 'isolate'\nselect = ['b1', 'b2']")
    pairs = blocked_pairs(fault, BOARDS)
    endpoints = {*BOARDS, "host"}
    assert pairs == {
        pair for board in ("b1", "b2") for other in endpoints - {board} for pair in ((board, other), (other, board))
    }


def test_one_way_fault_blocks_single_direction() -> None:
    fault = plan_single_fault("kind = 'one_way'\nfrom = ['b1']\nto = ['b2', 'host']")
    assert blocked_pairs(fault, BOARDS) == {("b1", "b2"), ("b1", "host")}
    assert fault.boards == ("b1", "b2")


def test_link_degradation_spares_host_links() -> None:
    for kind, parameter, amount in (
        ("loss", "percent", 20.0),
        ("delay", "ms", 50.0),
        ("bandwidth", "bytes_per_s", 4e3),
    ):
        fault = plan_single_fault(f"kind = '{kind}'\n{parameter} = {amount}\nselect = ['b2']")
        pairs: set[Any] = set()
        for rule in link_rules(fault, fault.boards, BOARDS):
            assert (rule.action, rule.amount) == (kind, amount)
            pairs |= set(expand_to_pairs(rule, BOARDS))
        others = set(BOARDS) - {"b2"}
        assert pairs == {("b2", other) for other in others} | {(other, "b2") for other in others}


def test_message_fault_rule_keeps_match_criteria() -> None:
    fault = plan_single_fault("kind = 'duplicate'\nkinds = ['prevote']\nheight = 3\nnth = 2\nfrom = ['b1']\ncopies = 4")
    (rule,) = link_rules(fault, (), BOARDS)
    assert (rule.kinds, rule.height, rule.nth, rule.amount) == (("prevote",), 3, 2, 4.0)
    assert (rule.sources, rule.targets) == (("b1",), tuple(BOARDS))
    assert rule.id == "f01.1"
    with pytest.raises(ValueError, match="not a link fault"):
        link_rules(plan_single_fault("kind = 'cut'"), (), BOARDS)


# The nemesis.


@given(
    st.lists(st.sampled_from(NEMESIS_KINDS), min_size=1, max_size=5, unique=True),
    st.integers(1, 7),
    st.integers(0, 2**63 - 1),
)
def test_nemesis_generates_only_plannable_faults(kinds: list[str], voter_count: int, seed: int) -> None:
    text = f"voters = {voter_count}\n[nemesis]\nkinds = {kinds}\nevery_s = [0.5, 1.0]\nfor_s = [0.1, 2.0]"
    if voter_count == 1 and "split" in kinds:
        return  # nothing to split: refused, see below
    planned: Plan = plan(campaign_from_text(text), VIRTUAL_RIG, seed)
    names = [board.name for board in planned.boards]
    assert planned.faults
    for fault in planned.faults:
        assert fault.kind in kinds
        assert fault.at_s + fault.for_s <= 10.0
        if KINDS[fault.kind].group == "link":
            assert link_rules(fault, fault.boards or ("b1",), names) or voter_count == 1
