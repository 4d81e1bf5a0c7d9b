"""Downtimes and deadlines are held to stalls that a seed has drawn. known_stalls.py has the draws and their truth."""

from collections import defaultdict
from dataclasses import replace
from statistics import median

import known_stalls
import pytest
from brownout.execution.session import RunSession
from brownout.history.finding_kinds import Remedy
from brownout.history.folder import RunFolder
from brownout.output.report.outage_text import list_outage_sentences
from brownout.verdicts import check_history
from brownout.verdicts.streaming.stored import judge_in_pieces
from known_stalls import BROKER_FLOOD, FLOOD, MANNERS, PROBED_LOAD, Draw, Stall, format_fault, simulate_draw
from sim_runner import SIM_RIG
from simulated_mishaps import BROKER_STALL, HOST_STALL, Mishap

BOARDS = known_stalls.name_boards(3)
BUSY_LOAD = "operations_per_s = 8"


def judge_stall(stall, *mishaps, load=PROBED_LOAD, faults=""):
    duration_s = max(stall.at_s + stall.for_s, *(one.at_s + one.for_s for one in mishaps), 0) + 2
    return check_history(simulate_draw(Draw(3, duration_s, load, faults, [stall], mishaps)))


def find_check(document, name):
    return next(check for check in document["checks"] if check["name"] == name)


def assert_within_error(stated, true_ms, max_error_ms=250):
    assert abs(stated["ms"] - true_ms) <= stated["error_ms"] + 10 <= max_error_ms + 10, stated


# Downtimes.


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(0, 2 * len(known_stalls.FAULTS), 3))
def test_drawn_downtime_lies_within_its_error(seed):
    draw, stated, is_right = known_stalls.measure_downtime(seed)
    assert is_right, (draw, stated)


@pytest.mark.long
def test_drawn_downtimes_are_right_and_narrow():
    hits, errors_ms = defaultdict(list), defaultdict(list)
    for draw, stated, is_right in map(known_stalls.measure_downtime, range(300)):
        hits[draw.stalls[0].manner].append(is_right)
        errors_ms[draw.kind] += [stated["error_ms"]] if draw.load.startswith(PROBED_LOAD) else []
    assert all(sum(hits[manner]) >= 0.95 * len(hits[manner]) > 0 for manner in MANNERS), hits
    assert all(median(errors_ms[kind]) <= 250 for kind in known_stalls.FAULTS), errors_ms


@pytest.mark.parametrize("manner", MANNERS)
@pytest.mark.parametrize(("at_s", "for_s"), [(1.6, 0.8), (4.0, 3.0)], ids=["in the fault", "after the heal"])
def test_stall_belongs_to_the_fault_that_it_follows(manner, at_s, for_s):
    document = judge_stall(Stall(BOARDS, manner, at_s, for_s), faults=format_fault("isolate", 1, 2))
    (row,) = document["metrics"]["faults"]
    assert_within_error(row["during"]["outage"]["log"], for_s * 1e3)
    assert "outages_without_fault" not in document["metrics"]


def test_stall_after_a_later_fault_is_not_the_earlier_ones():
    faults = format_fault("isolate", 1, 1) + format_fault("isolate", 3.5, 1)
    metrics = judge_stall(Stall(BOARDS, "ignore", 5.2, 2), faults=faults)["metrics"]
    for row, true_ms in zip(metrics["faults"], (0, 2000), strict=True):
        assert_within_error(row["during"]["outage"]["log"], true_ms)
    (sentence,) = list_outage_sentences(metrics)
    assert "1 of 2 faults" in sentence and "f02 isolate" in sentence


@pytest.mark.parametrize("manner", MANNERS)
def test_outage_without_a_fault_is_listed(manner):
    metrics = judge_stall(Stall(BOARDS, manner, 3, 6))["metrics"]
    (outage,) = metrics["outages_without_fault"]
    assert_within_error(outage, 6000, max_error_ms=3000)
    (sentence,) = list_outage_sentences(metrics)
    assert sentence.startswith("1 outage followed no fault")


@pytest.mark.parametrize("manner", MANNERS)
def test_stall_of_some_boards_is_no_outage(manner):
    assert not list_outage_sentences(judge_stall(Stall(BOARDS[:2], manner, 1, 5), load=BUSY_LOAD)["metrics"])


def test_pause_of_the_only_board_is_a_downtime():
    draw = Draw(1, 4, "operations_per_s = 0.8", format_fault("pause", 1, 2), [])
    (row,) = check_history(simulate_draw(draw))["metrics"]["faults"]
    assert 1990 <= row["during"]["outage"]["log"]["ms"] <= 2100


@pytest.mark.rest
@pytest.mark.parametrize("cut_boards", [("b1", "b1", "b1"), ("b1", "b2", "b3")], ids=["one board", "each in turn"])
@pytest.mark.parametrize("seed", range(3))
def test_load_asks_every_board_during_an_outage(seed, cut_boards):
    """Without probes, only the load can show that none of the boards serves."""
    cuts = zip((0.5, 4.5, 8.5), cut_boards, strict=True)
    faults = "".join(format_fault("cut", at_s, 2.5).replace("b1", board) for at_s, board in cuts)
    stalls = [Stall(BOARDS, "ignore", at_s, 0.8) for at_s in (1.2, 5.2, 9.2)]
    history = simulate_draw(Draw(3, 12, "operations_per_s = 20", faults, stalls), seed)
    downtimes = [row["during"]["outage"]["log"] for row in check_history(history)["metrics"]["faults"]]
    for downtime in downtimes:
        assert_within_error(downtime, 800, max_error_ms=600)


def test_ordinary_wait_after_the_next_fault_cuts_no_downtime_short():
    faults = "".join(format_fault("isolate", 1 + 2 * index, 1.7) for index in range(12))
    rows = check_history(simulate_draw(Draw(3, 26, "operations_per_s = 1", faults, [])))["metrics"]["faults"]
    downtimes = [downtime for row in rows if (downtime := row["during"]["outage"]["log"])]
    assert downtimes and not any("cut_short_after_ms" in downtime for downtime in downtimes)


# Deadlines.


@pytest.mark.rest
@pytest.mark.repeats(keep=24)
@pytest.mark.parametrize("seed", range(300))
def test_drawn_stall_gets_no_false_verdict(seed):
    draw, document = known_stalls.judge_deadline(seed)
    assert document["verdict"] != ("valid" if known_stalls.is_beyond_limit(draw) else "invalid"), draw


@pytest.mark.parametrize(("for_s", "verdict"), [(15, "invalid"), (11, "valid")])
def test_deadline_goes_on_after_a_standstill(for_s, verdict):
    document = judge_stall(Stall(BOARDS, "queue", 1, for_s), Mishap(BROKER_STALL, 5, 2.5), load="operations_per_s = 3")
    assert document["verdict"] == verdict


@pytest.mark.long
def test_deadline_goes_on_across_the_pieces_of_a_long_run(tmp_path):
    draw = Draw(3, 120, "operations_per_s = 2", "", [Stall(BOARDS, "ignore", 1, 54)], (Mishap(BROKER_STALL, 8, 40),))
    run_plan, folder = known_stalls.make_plan(draw), RunFolder.create(tmp_path, "", 1, name="run")
    folder.write_plan(run_plan.to_document())
    RunSession(run_plan, SIM_RIG, folder, known_stalls.StallingTestbed(run_plan, draw)).run()
    document = judge_in_pieces(folder.path, should_cut=lambda _window, _share: True)
    assert document["pieces"] > 2 and find_check(document, "majority")["verdict"] == "invalid"


@pytest.mark.parametrize("kind", [FLOOD, BROKER_FLOOD])
def test_flood_excuses_no_stall(kind):
    document = judge_stall(Stall(BOARDS, "queue", 1, 15), Mishap(kind, 2, 13), load="operations_per_s = 3")
    majority = find_check(document, "majority")
    assert (majority["verdict"], majority["remedy"]) == ("unknown", Remedy.SEND_LESS)
    assert "2,700 messages a second" in majority["detail"]


def test_short_standstills_of_the_host_count_together():
    standstills = [Mishap(HOST_STALL, 2 + 1.85 * index, 1.6) for index in range(9)]
    document = judge_stall(Stall(BOARDS, "queue", 1.5, 17), *standstills, load="operations_per_s = 3")
    assert document["verdict"] != "invalid"
    assert [mishap["subject"] for mishap in document["mishaps"]] == ["host"] * 9


def test_single_short_standstill_neither_convicts_nor_acquits():
    document = judge_stall(Stall(BOARDS, "queue", 1, 11.2), Mishap(HOST_STALL, 5, 1.8), load=BUSY_LOAD)
    assert (document["verdict"], document["mishaps"]) == ("unknown", [])
    assert "this computer stalled" in find_check(document, "majority")["detail"]


@pytest.mark.parametrize("seed", range(5))
def test_only_serving_board_is_soon_asked_after_the_heal(seed):
    """All others refuse. The one that serves was silent during its fault, so clients have come to avoid it."""
    stall = Stall(known_stalls.name_boards(5)[1:], "refuse", 0, 20)
    history = simulate_draw(Draw(5, 4, "operations_per_s = 4", format_fault("cut", 0.5, 3), [stall]), seed)
    healed_ns = history.faults[-1].at_ns
    statuses = [operation.status for operation in history.operations if operation.invoked_ns > healed_ns]
    assert statuses.index("ok") <= 5


def test_board_that_nobody_asked_misses_no_deadline():
    stall = Stall(BOARDS[1:], "refuse", 0, 30)
    history = simulate_draw(Draw(3, 16, "operations_per_s = 3", format_fault("isolate", 0.5, 1), [stall]))
    kept = [one for one in history.operations if one.board != "b1" or not 1 < one.invoked_ns / 1e9 < 14]
    liveness = find_check(check_history(replace(history, operations=kept)), "liveness")
    assert liveness["verdict"] == "unknown" and "no client had asked b1" in liveness["detail"]


@pytest.mark.parametrize("manner", MANNERS)
@pytest.mark.parametrize(("for_s", "verdict"), [(14, "invalid"), (8.5, "valid")])
def test_stall_across_the_end_of_the_campaign_counts_whole(manner, for_s, verdict):
    draw = Draw(3, 10, "operations_per_s = 3", format_fault("isolate", 0.5, 1), [Stall(BOARDS, manner, 3.5, for_s)])
    assert check_history(simulate_draw(draw))["verdict"] == verdict
