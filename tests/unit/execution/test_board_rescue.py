"""What a run does about real boards that have gone, tried on simulated ones."""

from functools import partial

import pytest
from brownout import verdicts
from brownout.errors import RigError
from brownout.execution.board_rescue import MAX_POWER_CYCLES
from brownout.execution.session import RunSession
from brownout.labs.simulated.runs import InMemoryRunRecorder
from sim_runner import SIM_RIG
from simulated_mishaps import (
    BOARD_AWAY,
    BOARD_DIES,
    GATEWAY_AWAY,
    HOST_STALL,
    SECOND,
    Mishap,
    UnluckyTestbed,
    make_plan,
)

pytestmark = pytest.mark.rest
NIGHT = """
[campaign]
name = "night"
duration_s = {duration_s}
voters = 3
[workload]
operations_per_s = 1
rumours_per_s = 0.2
[checks]
lost_boards_at_most = {lost_count}
"""


def run_night(*mishaps, duration_s=25, lost_count=1, wedged=()):
    """wedged: the boards that drop off their bus, and come back with their next power. Returns verdict and absences."""
    run_plan = make_plan(NIGHT.format(duration_s=duration_s, lost_count=lost_count))
    testbed, record = UnluckyTestbed(run_plan, mishaps), InMemoryRunRecorder(run_plan)
    for board in wedged:
        testbed.engine.call_at(2 * SECOND, partial(testbed.world.boards[board].power_off, "wedged"))
    session = RunSession(run_plan, SIM_RIG, record, testbed)
    session.watch.has_real_boards = True
    session.run()
    return verdicts.check_history(record.history()), session.manifest["absences"]


@pytest.mark.parametrize(("lost_count", "verdict"), [(0, "unknown"), (1, "valid")])
def test_wedged_board_comes_back_and_still_counts_as_lost(lost_count, verdict):
    document, (absence,) = run_night(wedged=["b3"], lost_count=lost_count)
    assert len(absence["power_cycles_ns"]) == 1 and absence["until_ns"]
    assert (document["verdict"], document["judged"]["lost_boards"]) == (verdict, ["b3"])


def test_dead_board_gets_only_a_few_cycles():
    document, (absence,) = run_night(Mishap(BOARD_DIES, 2), duration_s=130)
    assert (document["verdict"], len(absence["power_cycles_ns"])) == ("valid", MAX_POWER_CYCLES)
    (deletions,) = (check for check in document["checks"] if check["name"] == "deletions")
    assert not deletions["tested"] and "keep deleted keys for the lost b1" in deletions["detail"]


def test_run_waits_for_all_its_boards():
    document, absences = run_night(*(Mishap(BOARD_AWAY, 2, 8, board) for board in ("b1", "b2", "b3")))
    assert document["verdict"] == "valid" and not any(absence["power_cycles_ns"] for absence in absences)


def test_supply_is_not_blamed_without_evidence():
    with pytest.raises(RigError, match="all boards have gone") as error:
        run_night(*(Mishap(BOARD_DIES, 2, 0, board) for board in ("b1", "b2", "b3")))
    assert "supply" not in str(error.value)


def test_sleep_does_not_use_up_the_patience_for_a_gateway():
    document, _absences = run_night(Mishap(HOST_STALL, 2, 125), Mishap(GATEWAY_AWAY, 2, 130))
    assert document["verdict"] != "invalid"
