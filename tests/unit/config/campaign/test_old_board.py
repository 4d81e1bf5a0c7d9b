"""`soak` never restarts one board, and draws all else as it would without that."""

from dataclasses import replace

import pytest
from brownout import load_campaign, plan
from brownout.config.campaign.fit import with_duration
from brownout.config.campaign.old_board import choose_old_board
from brownout.measuring.metrics.failover import measure_failovers
from sim_runner import SIM_RIG, run_on_sim

SOAK = load_campaign("soak")


def plan_night(seed, voter_count, is_spared):
    campaign = replace(SOAK, voters=voter_count, nemesis=replace(SOAK.nemesis, spares_one_board=is_spared))
    return plan(with_duration(campaign, 900), SIM_RIG, seed)


def test_seed_chooses_one_board_that_no_cut_hits():
    old_boards = set()
    for seed in range(12):
        spared, plain = (plan_night(seed, 3 + 2 * (seed % 2), is_spared) for is_spared in (True, False))
        old_boards.add(old_board := choose_old_board([board.name for board in spared.boards], seed))
        assert any(old_board in fault.boards for fault in plain.faults if fault.kind == "cut")
        for fault, drawn in zip(spared.faults, plain.faults, strict=True):
            if fault.kind == "cut":
                assert old_board not in fault.boards and len(fault.boards) == len(drawn.boards)
                assert replace(fault, boards=drawn.boards, parameters={}) == drawn
            else:
                assert fault == drawn
    assert len(old_boards) >= 4


@pytest.mark.rest
def test_cut_of_the_proposer_passes_the_old_board_by_and_is_then_no_fail_over():
    nemesis = replace(SOAK.nemesis, kinds=("cut",), every_s=(1.5, 2.0), for_s=(0.4, 0.5))
    history = run_on_sim(
        replace(SOAK, voters=3, duration_s=50.0, nemesis=nemesis), checked=False, examined=False
    ).history
    old_board = choose_old_board(["b1", "b2", "b3"], 1)
    moved_ids = {record.id for record in history.faults if record.evidence.get("spared") == old_board}
    assert moved_ids and len({event.boot for event in history.events if event.board == old_board}) == 1
    assert moved_ids.isdisjoint(failover.fault for failover in measure_failovers(history))
