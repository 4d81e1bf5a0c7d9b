"""Boards recover unaided, so a recovery is the protocol's, whatever the load and the probes are."""

import re
from dataclasses import replace

import pytest
from brownout import load_campaign, plan
from brownout.config.campaign.quiet_heals import choose_quiet_heals
from brownout.config.campaign.toml_format import format_campaign
from brownout.config.faults.planned import PlannedFault
from brownout.config.rig.sim_timing import SimSettings
from brownout.history.types import QUIET_FROM_NS, Operation, Outcome
from brownout.labs.simulated.board import MAX_BOOT_JITTER_MS
from brownout.measuring.metrics.figures import measure_run
from brownout.subjects.servers.catch_up import MARKER_KEY, MarkerHistory
from known_repairs import PROTOCOL_FILE, SLACK_MS, Repair, draw_repair, find_median, is_within_error
from sim_runner import SIM_RIG, parse_campaign_text, run_on_sim

SCRIPT = f"""
fault = [{{ kind = "isolate", select = ["b3"], at_s = 0.5, for_s = 1 }}]
operation = [{{ at_s = 1, operation = "late_set", key = "k", boards = ["b1"] }}, LATER]
[campaign]
name = "script"
duration_s = 3
voters = 3
protocols = ["{PROTOCOL_FILE}"]
[protocol.late_repair]
delay_ms = DELAY
[checks]
operations_at_least = 1
converge_within_s = 2
"""


def run_repair(repair, seed=1, **options):
    run = run_on_sim(parse_campaign_text(repair.format_campaign(**options)), seed, traced=False)
    return run, measure_run(run.history).fault_rows(())


def list_states(rows):
    return [row["states"]["recovery"] for row in rows]


@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=pytest.mark.rest if seed < 10 else pytest.mark.long) for seed in range(100)]
)
def test_recovery_is_the_drawn_delay(seed):
    repair = draw_repair(seed)
    run, rows = run_repair(repair, seed)
    assert run.verdict == ("valid" if repair.delay_ms else "invalid"), repair
    if not repair.delay_ms:
        return
    least_ms, most_ms = repair.delay_ms, repair.delay_ms + SLACK_MS
    if repair.kind == "cut":
        start_ms = SimSettings().boot_ms + SimSettings().connect_ms
        least_ms, most_ms = least_ms + start_ms, most_ms + start_ms + MAX_BOOT_JITTER_MS
    assert is_within_error(find_median(rows, "recovery"), least_ms, most_ms), repair


@pytest.mark.rest
def test_repair_just_after_the_deadline_is_a_violation():
    repairs = (Repair(delay_ms, 20, "around_faults_per_s = 2.5", "isolate") for delay_ms in (900, 1200))
    assert [run_repair(repair, fault_count=1, converge_s=1)[0].verdict for repair in repairs] == ["valid", "invalid"]


@pytest.mark.rest
def test_heals_under_load_give_no_recovery():
    repair = Repair(700, 20, "", "isolate")
    run, rows = run_repair(repair, workload="quiet_heals = 0")
    assert set(list_states(rows)) == {"under_load"} and find_median(rows, "recovery") is None
    assert not any(QUIET_FROM_NS in record.evidence for record in run.history.faults)
    _, rows = run_repair(repair, workload="quiet_heals = 0.01")
    assert list_states(rows) == ["under_load"] * 3 + ["measured"]
    assert [row["is_quiet"] for row in rows] == [False] * 3 + [True]


@pytest.mark.parametrize(
    ("delay_ms", "has_later_write", "verdict", "state"),
    [(300, False, "valid", "measured"), (0, False, "invalid", "measured"), (0, True, "valid", "under_load")],
)
def test_script_runs_as_written(delay_ms, has_later_write, verdict, state):
    later = '{ at_s = 2, operation = "late_set", key = "k", boards = ["b1"] }' * has_later_write
    run = run_on_sim(parse_campaign_text(SCRIPT.replace("LATER", later).replace("DELAY", str(delay_ms))))
    assert (run.verdict, list_states(measure_run(run.history).fault_rows(()))) == (verdict, [state])
    assert len([one for one in run.history.operations if not one.purpose]) == 1 + has_later_write


@pytest.mark.rest
def test_all_heals_of_the_demo_are_quiet_and_measured():
    rows = measure_run(run_on_sim("demo").history).fault_rows(())
    assert [(row["is_quiet"], row["states"]["recovery"]) for row in rows] == [(True, "measured")] * 3


def test_most_heals_of_a_night_are_quiet():
    night = plan(replace(load_campaign("soak"), duration_s=3600), SIM_RIG, 1)
    heals = choose_quiet_heals(night.faults, len(night.boards), night.workload["quiet_heals"], night.seed)
    assert 0.6 < len(heals) / len(night.faults) < 0.9


@pytest.mark.parametrize(
    ("faults", "quiet"),
    [
        ([("cut", 1, 1), ("split", 2.5, 1)], [[1]]),  # the second is meant to hit the recovery
        ([("cut", 1, 9), ("split", 2, 1)], [[0]]),
        ([("loss", 1, 9), ("split", 2, 1)], [[1], [0]]),
        ([("cut", 1, 2), ("split", 2, 1)], [[0, 1]]),
        ([("drift", 1, 2)], []),
    ],
)
def test_only_heals_that_leave_the_boards_alone_are_quiet(faults, quiet):
    planned = [PlannedFault(str(index), *fault, ("b1",)) for index, fault in enumerate(faults)]
    assert [[int(fault.id) for fault in heal] for heal in choose_quiet_heals(planned, 3, 1.0, 1)] == quiet
    assert choose_quiet_heals(planned, 1, 1.0, 1) == [], "a single board has nobody to agree with"


@pytest.mark.parametrize("is_compact", [False, True])
def test_written_campaign_keeps_its_heals(is_compact):
    soak = load_campaign("soak")
    for share in (0.0, 0.75):
        campaign = replace(soak, workload=replace(soak.workload, quiet_heals=share), chance={"seed": 1})
        text = format_campaign(campaign, is_compact=is_compact)
        assert parse_campaign_text(text).workload.quiet_heals == share
    of_earlier_release = re.sub(r"quiet_heals = .*\n", "", text)
    assert parse_campaign_text(of_earlier_release).workload.quiet_heals == 0


def test_markers_that_overlap_may_take_effect_in_any_order():
    def put(number, invoked_ns, finished_ns):
        operation = Operation(0, 1, number, "put", MARKER_KEY, str(number), None, "b1", invoked_ns)
        return replace(operation, outcome=Outcome.OK, status="ok", finished_ns=finished_ns)

    markers = MarkerHistory([put(1, 10, 20), put(2, 30, 70), put(3, 40, 50)])
    assert [markers.was_replaced(number, 100) for number in range(4)] == [True, True, False, False]
