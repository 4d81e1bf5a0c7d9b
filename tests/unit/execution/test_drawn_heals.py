"""Whole campaigns from all kinds of fault: a flaw that comes into play is never valid, and a sound protocol always."""

from collections import Counter
from contextlib import suppress

import pytest
from brownout import Lab
from brownout.checkers.analysis.run.run import Run
from brownout.config.faults.kinds import FOR_GOOD
from drawn_heals import (
    COMMON_KINDS,
    FLAW_EVENT,
    FORGETS,
    NEVER_REPAIRS,
    READINGS,
    SOUND,
    WAITS_FOR_LULL,
    draw_case,
    format_campaign,
)
from sim_runner import parse_campaign_text, run_on_sim

CASE_COUNT = 500
FLAWED_WAYS = FORGETS, WAITS_FOR_LULL, NEVER_REPAIRS


def run_case(seed):
    case = draw_case(seed)
    run = run_on_sim(parse_campaign_text(case.text), seed, traced=False)
    is_flaw_in_play = bool(run.history.received(FLAW_EVENT))
    assert not (is_flaw_in_play and (case.is_sound or run.verdict == "valid")), (seed, case.text)
    assert not (case.is_sound and run.verdict == "invalid"), (seed, case.text)
    return case, run, is_flaw_in_play


def can_bring_flaw_into_play(way, run):
    """Whether a healed cut or partition has kept a survivor from another. Only a restart makes a board forget."""
    index, kinds = Run(run.history), ("cut",) if way == FORGETS else COMMON_KINDS
    survivors = set(index.boards) - index.lost_boards
    for fault in run.history.plan["faults"]:
        if fault["kind"] in kinds and FOR_GOOD not in fault["parameters"]:
            cuts = fault["parameters"].get("cuts") or [[fault["parameters"].get("from", fault["boards"]), None]]
            for senders, receivers in cuts:
                receivers = fault["parameters"].get("to", receivers) or survivors - set(senders)
                if survivors & set(senders) and survivors & set(receivers):
                    return True
    return False


@pytest.mark.parametrize("seed", [*range(5), *(pytest.param(seed, marks=pytest.mark.rest) for seed in range(5, 20))])
def test_flaw_in_play_is_never_valid(seed):
    case, run, _is_flaw_in_play = run_case(seed)
    assert run.verdict == "valid" or not case.is_sound


@pytest.mark.long
@pytest.mark.minutes
def test_flaws_come_into_play_and_sound_protocols_pass():
    counts = Counter()
    for seed in range(CASE_COUNT):
        case, run, is_flaw_in_play = run_case(seed)
        counts["sound" if case.is_sound else "flawed", run.verdict] += 1
        if not case.is_sound and can_bring_flaw_into_play(case.way, run):
            counts[case.way, is_flaw_in_play] += 1
    print(sorted(counts.items(), key=str))
    assert counts["sound", "unknown"] * 50 <= counts["sound", "unknown"] + counts["sound", "valid"]
    assert counts["sound", "unknown"] + counts["flawed", "unknown"] <= CASE_COUNT // 50
    in_play, spared = (sum(counts[way, answer] for way in FLAWED_WAYS) for answer in (True, False))
    assert in_play >= 9 * spared and all(counts[way, True] >= 4 * counts[way, False] for way in FLAWED_WAYS)


@pytest.mark.parametrize("way", [SOUND, READINGS, NEVER_REPAIRS])
@pytest.mark.parametrize("leaves_fault_open", [False, True])
def test_closing_writes_of_a_lab_repair_nothing(way, leaves_fault_open, tmp_path):
    (tmp_path / "heals.toml").write_text(format_campaign(way))
    with suppress(AssertionError), Lab(tmp_path / "heals.toml", rig="sim", seed=1, out=tmp_path) as lab:
        fault = lab.power.off("b3")
        assert lab.request("b1", "drawn_add").ok
        if not leaves_fault_open:
            fault.heal()
    assert lab.result.verdict == ("invalid" if way == NEVER_REPAIRS else "valid")
