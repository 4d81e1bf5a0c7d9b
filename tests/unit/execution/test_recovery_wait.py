"""A random fault on boards waits for the catch-up after the last one, but only for a bounded time."""

from dataclasses import replace

from brownout import load_rig, plan, simulate
from brownout.execution.faults.recovery_wait import RecoveryWait
from brownout.history.types import BoardEvent
from brownout.measuring.metrics.figures import measure_run
from sim_runner import SIM_RIG, parse_campaign_text

SECOND = 10**9
HASTY = """
fault = [{ kind = "loss", percent = 1, at_s = 0.1, for_s = 0.2 }]
[campaign]
name = "hasty"
duration_s = 7
voters = 3
[workload]
operations_per_s = 4
rumours_per_s = 8
[nemesis]
kinds = ["cut", "isolate"]
every_s = [1.0, 1.1]
for_s = [0.8, 0.9]
[sim]
connect_ms = 400
[timing]
catch_up_early = 0
"""


def report(board, kind, **fields):
    return BoardEvent(board, 1, 1, 0, 0, kind, fields, 0, "serial")


def test_only_faults_of_the_nemesis_wait():
    run_plan = plan(parse_campaign_text(HASTY), load_rig("virtual"), 1)
    assert run_plan.random_faults == tuple(fault.id for fault in run_plan.faults if fault.kind != "loss")


def test_waiting_leaves_no_recovery_cut_short():
    """The simulator stands in for boards here, since only its plan's rung makes the session wait."""
    run_plan = plan(parse_campaign_text(HASTY), SIM_RIG, 1)
    cut_short_counts = []
    for rung in ("sim", "virtual"):
        rows = measure_run(simulate(replace(run_plan, rung=rung), SIM_RIG).history).fault_rows(())
        cut_short_counts.append(sum(row["states"]["recovery"] == "cut_short" for row in rows))
    assert cut_short_counts[0] >= 2 and cut_short_counts[1] == 0


def test_stuck_board_is_awaited_once():
    wait, boards = RecoveryWait(["f01"], 10), ["b1", "b2"]
    wait.on_events([report("b1", "decided", height=5), report("b2", "decided", height=3)])
    wait.on_fault_ended(0)
    assert wait.is_catching_up(boards, 9 * SECOND) and not wait.is_catching_up(["b1"], 9 * SECOND)
    assert not wait.is_catching_up(boards, 10 * SECOND)
    wait.on_fault_ended(20 * SECOND)
    assert not wait.is_catching_up(boards, 21 * SECOND)

    # Once it has moved, it counts again.
    wait.on_events([report("b2", "caught_up", next=6), report("b1", "written", key="g1", stamp=7)])
    wait.on_fault_ended(30 * SECOND)
    assert wait.is_catching_up(boards, 31 * SECOND)
    wait.on_events([report("b2", "merged", key="g1", stamp=7)])
    assert not wait.is_catching_up(boards, 31 * SECOND)
