"""Faults that were proven without happening, that ended each other, or that happened and stayed unproven."""

from __future__ import annotations

import pytest
from brownout import load_campaign, plan
from brownout.config.campaign.fit import with_duration
from brownout.config.campaign.plan_file import parse_plan
from brownout.history.types import NOTHING_TO_ACT_ON
from brownout.labs.simulated.board import SimBoard
from brownout.labs.simulated.conditions import SimConditions
from brownout.measuring.metrics.figures import measure_run
from brownout.verdicts import check_history
from brownout_node.core import schema
from counted_downtime import assert_downtimes_are_counted
from observed_runs import observe_run
from sim_runner import SIM_RIG, find_check, parse_schedule, run_on_sim
from true_faults import WatchedTestbed, watch_run
from true_figures import Truth, summarise

pytestmark = pytest.mark.rest

GOSSIP = 'protocols = ["membership", "gossip"]\n'
TWO_SITES = '[sites]\nboards = { north = ["b1", "b2", "b3"], south = ["b4", "b5"] }\n'


def make_campaign(header, *faults, name="c", duration_s=8):
    """Each fault is its keys, separated by semicolons."""
    tables = "".join("[[fault]]\n" + fault.replace("; ", "\n") + "\n" for fault in faults)
    return parse_schedule(f'[campaign]\nname = "{name}"\nduration_s = {duration_s}\n{header}\n{tables}')


def first_fault_row(run):
    return measure_run(run.history).fault_rows()[0]


def test_short_broker_kill_does_not_end_a_long_one():
    faults = ('kind = "broker_kill"; at_s = 1; for_s = 10', 'kind = "broker_kill"; at_s = 2; for_s = 0.5')
    run = run_on_sim(make_campaign("", *faults, name="brk", duration_s=12))
    assert run.verdict == "valid"
    (_figure, at_least_ms, _at_most_ms), _short_kill = assert_downtimes_are_counted(run.history, ("put", "get", "cas"))
    assert at_least_ms > 9950


def test_bridge_lasts_as_planned_and_has_membership_figures():
    header = f"voters = 5\n[workload]\ndeletes = 0\noperations_per_s = 5\n{TWO_SITES}latency_ms = 30"
    fault = 'kind = "bridge"; at_s = 2; for_s = 3.5; between = ["north", "south"]'
    row = first_fault_row(run_on_sim(make_campaign(header, fault, name="bridge")))
    assert row["lasted_ms"] == pytest.approx(3500, abs=15)
    assert row["membership"]["fault"]["first"] == {
        "ms": pytest.approx(688, abs=2),
        "error_ms": 2.0,
        "more_than": False,
        "uncertain": False,
    }


def test_bridge_is_proven_while_a_broker_at_its_end_is_down():
    bridge = 'kind = "bridge"; between = ["north", "south"]'
    faults = (
        f"{bridge}; at_s = 3.4; for_s = 1; jitter_s = 0.5",
        'kind = "broker"; at_s = 2.5; for_s = 8; site = "south"',
        f"{bridge}; at_s = 6.3; for_s = 3",
    )
    run = run_on_sim(
        make_campaign(f"voters = 5\n[workload]\noperations_per_s = 5\n{TWO_SITES}", *faults, duration_s=12)
    )
    assert (run.verdict, find_check(run, "faults")["metrics"]["proven"]) == ("valid", 3)


DRIFT = 'kind = "drift"; at_s = 2; for_s = 1; ppm = 200000; select = "all"'
IDLE = "[workload]\nrumours_per_s = 10\nfull_s = 2\nquiet_s = 12"


@pytest.mark.parametrize(
    ("header", "faults"),
    [
        ("voters = 5", [DRIFT]),
        (f"{GOSSIP}{IDLE}", ['kind = "skew"; at_s = 4; for_s = 1; ms = 500']),
        (GOSSIP, [DRIFT, 'kind = "jump"; at_s = 2.5; ms = 2000; select = ["b1"]']),
        (GOSSIP, [DRIFT, 'kind = "cycle"; at_s = 2.3; select = ["b1"]']),
    ],
    ids=["drift of all", "skew of an idle board", "jump inside a drift", "restart inside a drift"],
)
def test_clock_fault_that_happened_is_proven(header, faults):
    run = run_on_sim(make_campaign(header, *faults, duration_s=16 if IDLE in header else 5))
    assert (run.verdict, find_check(run, "faults")["metrics"]["proven"]) == ("valid", len(faults))
    applied, proven = (
        record for record in run.history.faults if record.id == "f01" and record.stage in ("applied", "proven")
    )
    assert (proven.at_ns - applied.at_ns) / 1e9 == pytest.approx(1, abs=0.001)


class StuckClocks(SimConditions):
    def clock(self, boards, *, ppm, ms):
        """Changes nothing."""


class StuckClockTestbed(WatchedTestbed):
    def __init__(self, run_plan):
        super().__init__(run_plan)
        self.conditions = StuckClocks(self.world.boards)


@pytest.mark.parametrize(
    "fault", ['kind = "jump"; at_s = 1; ms = 20', 'kind = "skew"; at_s = 1; for_s = 1; ms = 25', DRIFT]
)
def test_clock_that_did_not_move_proves_nothing(fault):
    history, _ = watch_run(make_campaign(GOSSIP, fault, duration_s=3), 1, StuckClockTestbed)
    (check,) = (check for check in check_history(history)["checks"] if check["name"] == "faults")
    assert check["verdict"] == "unknown" and "could not be proven" in check["detail"]
    assert NOTHING_TO_ACT_ON not in check["metrics"]


CUT_B2 = 'kind = "cut"; select = ["b2"]; at_s = 1.5; for_s = 2'
NO_LOAD = "[workload]\nfull_s = 0.2\nquiet_s = 30"


@pytest.mark.repeats(keep=6)
@pytest.mark.parametrize(
    ("header", "faults"),
    [
        ("", ['kind = "trap"; select = ["b2"]; count = 1000000; at_s = 1', CUT_B2]),
        (f"{GOSSIP}{NO_LOAD}", ['kind = "trap"; select = ["b2"]; count = 1000000; action = "halt"; at_s = 1']),
        (GOSSIP, ['kind = "cut_mid_write"; select = ["b2"]; operation = 100000; at_s = 1', CUT_B2]),
        (GOSSIP, [CUT_B2, 'kind = "reset"; select = ["b2"]; at_s = 2']),
        (GOSSIP, [CUT_B2, 'kind = "power_flap"; select = ["b2"]; at_s = 2']),
        (GOSSIP, ['kind = "drop"; kinds = ["proposal"]; at_s = 1; for_s = 1']),
        (NO_LOAD, ['kind = "cycle"; at_s = 2; when = "proposal in flight"']),
    ],
    ids=["trap and cut", "halt of an idle board", "armed cut and cut", "reset", "flap", "no message", "no moment"],
)
def test_fault_that_found_nothing_to_act_on_says_so(header, faults):
    run = run_on_sim(make_campaign(header, *faults, duration_s=4))
    check = find_check(run, "faults")
    (idle_id,) = check["metrics"][NOTHING_TO_ACT_ON]
    assert run.verdict == "unknown" and check["metrics"]["proven"] == len(faults) - 1
    assert check["detail"].startswith(f"fault {idle_id} (") and ") found nothing to act on: " in check["detail"]


def test_light_loss_that_hits_nothing_is_valid_with_a_note():
    fault = 'kind = "loss"; at_s = 2; for_s = 2; percent = 1; select = ["b1"]'
    campaign = make_campaign(f"voters = 3\n{GOSSIP}", fault, name="light-loss", duration_s=10)
    runs = [run_on_sim(campaign, seed) for seed in (1, 2, 3)]
    assert {run.verdict for run in runs} == {"valid"}
    assert "found nothing to act on: by chance" in find_check(runs[1], "faults")["detail"]


def test_rolling_blackout_stops_each_board_at_its_own_time():
    header = 'voters = 4\nlearners = 36\nprotocols = ["gossip"]\n[workload]\ndeletes = 0\nrumours_per_s = 5'
    header += "\nquiet_heals = 0"  # a last write would be stale on all learners
    fault = 'kind = "blackout"; select = "learners"; stagger_s = 0.035; at_s = 1; for_s = 3'
    observation = observe_run(make_campaign(header, fault, name="stagger", duration_s=9), 1)
    overall, truth = measure_run(observation.history).overall, Truth(observation)
    assert overall["spread_ms"]["p90"] == pytest.approx(summarise(truth.spreads[1])["p90"], abs=2)
    assert overall["spread_ms"]["p90"] < 700 and overall["staleness"]["after_1000_ms"] < 0.002


def test_board_that_a_sag_stops_is_timed_until_it_is_suspected():
    header = f"voters = 5\n{GOSSIP}[workload]\ndeletes = 0\nrumours_per_s = 5"
    fault = 'kind = "sag"; at_s = 2; for_s = 3.5; to_v = 1.5; select = ["b2"]'
    row = first_fault_row(run_on_sim(make_campaign(header, fault, name="sag")))
    assert row["membership"]["fault"]["first"]["ms"] == pytest.approx(769, abs=2)


def test_verdict_names_the_faults_that_a_shorter_run_leaves_out():
    campaign = load_campaign("split-brain")
    run = run_on_sim(with_duration(campaign, 2))
    check = find_check(run, "faults")
    assert "left out of the campaign: split at 1 s (the run ends at 2 s)" in check["detail"]
    assert len(check["metrics"]["left_out"]) == len(campaign.faults)
    assert len(parse_plan(dict(run.history.plan)).left_out) == len(campaign.faults)
    assert with_duration(campaign, 1.5 * campaign.duration_s).left_out == ()


def test_hold_delivers_more_than_a_thousand_messages():
    run = run_on_sim(make_campaign(f"voters = 9\n{GOSSIP}", 'kind = "hold"; at_s = 1; for_s = 10', duration_s=12))
    assert run.history.manifest["sim_counts"]["lost"] == 0


def test_worn_sectors_lie_in_a_small_journal():
    campaign = make_campaign("[bounds]\njournal_blocks = 8", 'kind = "worn"; at_s = 1; for_s = 1; sectors = 6')
    for seed in range(5):
        sectors = plan(campaign, SIM_RIG, seed).faults[0].parameters["which"]
        assert len(sectors) == 6 and max(sectors) < 8


def test_trap_of_a_board_that_only_falls_asleep_is_proven_by_its_outlet(monkeypatch):
    """An ESP32 cannot cut its own power, and its serial port stays."""
    halt = SimBoard.trapped
    monkeypatch.setattr(SimBoard, "trapped", lambda board, _action: halt(board, schema.HALT))
    run = run_on_sim(make_campaign("", 'kind = "trap"; select = ["b2"]; count = 3; at_s = 1; for_s = 2'))
    assert run.verdict == "valid" and find_check(run, "faults")["metrics"]["proven"] == 1
    trapped, boot = [
        event for event in run.history.events if event.board == "b2" and event.kind in ("trapped", "boot")
    ][1:]
    assert (trapped.kind, boot.fields["reset_cause"]) == ("trapped", "power")
    assert first_fault_row(run)["lasted_ms"] == pytest.approx((boot.received_ns - trapped.received_ns) / 1e6, abs=100)
