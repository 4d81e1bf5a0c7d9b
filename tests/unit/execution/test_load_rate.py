"""The experiment is the one that was planned: the load keeps its rate during a fault."""

import pytest
from sim_runner import parse_campaign_text, run_on_sim

pytestmark = pytest.mark.rest

CUT = 'kind = "cut"\nselect = ["b1", "b2"]'
NO_MAJORITY = 'kind = "split"\ngroups = [["b1", "b2"], ["b3", "b4"], ["b5"]]'


def simulate_load(fault, workload):
    text = f"""[campaign]\nname = "load"\nduration_s = 8\nvoters = 5\nprotocols = ["vote"]
    [workload]\nquiet_heals = 0\n{workload}\n[[fault]]\n{fault}\nat_s = 1\nfor_s = 6"""
    return run_on_sim(parse_campaign_text(text), traced=False)


def planned_starts_s(history):
    starts_ns = (operation.planned_ns or operation.invoked_ns for operation in history.operations)
    return sorted(round((at_ns - history.manifest["began_ns"]) / 1e9, 3) for at_ns in starts_ns)


@pytest.mark.parametrize("fault", [CUT, NO_MAJORITY, 'kind = "broker_kill"'])
@pytest.mark.repeats(keep=1)
def test_fault_leaves_the_schedule_unchanged(fault):
    workload = "clients = 2\noperations_per_s = 20"
    disturbed = simulate_load(fault, workload)
    calm = simulate_load('kind = "duplicate"\nkinds = ["fetch"]', workload)
    during_fault = [
        [at_s for at_s in planned_starts_s(result.history) if 1 <= at_s < 7] for result in (disturbed, calm)
    ]
    assert during_fault[0] == pytest.approx(during_fault[1], abs=0.002) and len(during_fault[0]) > 90
    late = [operation for operation in disturbed.history.operations if operation.planned_ns]
    healed_ns = disturbed.history.manifest["began_ns"] + 7e9
    assert max(op.invoked_ns - op.planned_ns for op in late if op.planned_ns < healed_ns) <= 0.11e9
    # In the recovery, a late answer restarts the clients' patience of 0.1 s, so an operation can wait for it twice.
    assert max(op.invoked_ns - op.planned_ns for op in late) <= 0.21e9
    assert disturbed.verdict == "valid"


def test_without_spare_clients_waiting_clients_send_nothing():
    history = simulate_load(NO_MAJORITY, "clients = 2\noperations_per_s = 20\nspare_clients = 0").history
    assert len([at_s for at_s in planned_starts_s(history) if 1.1 <= at_s < 7]) <= 4


def test_spare_clients_are_bounded():
    history = simulate_load(NO_MAJORITY, "clients = 2\noperations_per_s = 50\nspare_clients = 5").history
    spans = [(op.invoked_ns, op.finished_ns or op.gave_up_ns) for op in history.operations]
    load_spans = [span for span in spans if span[0] < history.manifest["healed_ns"]]
    assert max(sum(start <= at_ns < end for start, end in spans) for at_ns, _ in load_spans) == 7


@pytest.mark.long
def test_slow_boards_get_no_spare_clients():
    history = simulate_load('kind = "duplicate"\nkinds = ["fetch"]', "clients = 1\noperations_per_s = 400").history
    load = [op for op in history.operations if op.invoked_ns < history.manifest["healed_ns"]]
    assert {op.process for op in load} == {0} and load[-1].invoked_ns - load[-1].planned_ns > 1e9
