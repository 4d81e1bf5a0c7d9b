"""Brownout waits for a weak gateway instead of adding to its load, and still names one that is gone."""

from contextlib import suppress
from functools import partial
from random import Random

import pytest
from brownout import verdicts
from brownout.errors import GatewayToolError, RigError
from brownout.execution.session import RunSession
from brownout.hardware.gateway import patience
from brownout.hardware.gateway.connection import CONNECT_TIMEOUT_S, GatewayUnreachableError
from brownout.hardware.gateway.lock_session import LockSession
from brownout.labs.simulated.engine import SimEngine
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.tasks import VirtualClock
from sim_runner import SIM_RIG
from simulated_mishaps import make_plan
from weak_gateway import Machine, StandInGateway, WeakGatewayTestbed

CAMPAIGN = """
fault = [
    { kind = "isolate", select = ["b1"], at_s = 1, for_s = 3 },
    { kind = "cut", select = ["b2"], at_s = 14, for_s = 3 },
    { kind = "isolate", select = ["b3"], at_s = 30, for_s = 2 },
]
[campaign]
name = "weak"
duration_s = 34
voters = 3
[workload]
operations_per_s = 0.8
rumours_per_s = 0.5
[timing]
tick_ms = 100
[checks]
unjudged_faults_percent = 50
"""
# Each of the four connections has a login or its lasting program. Two faults may overlap, and the speed is checked.
MAX_PROCESSES = 4 + 2 + 1


def run_behind_weak_gateway(seed):
    """Returns the machine, and the run's history."""
    random = Random(seed)
    speed = random.uniform(0.25, 1.0)
    reboots = [
        (random.uniform(2, 20), random.uniform(2, 12), random.randint(4, 12), random.uniform(1, 3) * speed)
        for _ in range(random.randint(1, 2))
    ]
    run_plan = make_plan(CAMPAIGN, seed)
    testbed, record = WeakGatewayTestbed(run_plan, speed, reboots), InMemoryRunRecorder(run_plan)
    RunSession(run_plan, SIM_RIG, record, testbed).run()
    assert testbed.machine.boot_number == len(reboots)
    return testbed.machine, record.history()


@pytest.mark.parametrize("seed", range(40))
@pytest.mark.repeats(keep=2)
def test_run_recovers_from_drawn_reboots(seed):
    machine, history = run_behind_weak_gateway(seed)
    document = verdicts.check_history(history)
    assert history.manifest["finished"] and "unhealed" not in history.manifest
    assert not history.manifest["absences"]
    assert document["verdict"] != "invalid" and document["judged"]["faults"] >= 1
    assert machine.most_processes <= MAX_PROCESSES
    assert machine.started.count("keeper") <= 2 * (1 + machine.boot_number)

    # The clients begin nothing once the watch has seen that the gateway is away, which it asks twice a second.
    outages = [entry for entry in history.manifest["surroundings"] if entry["what"] == "gateway east"]
    longest = max(outages, key=lambda entry: entry["until_ns"] - entry["from_ns"])
    last_seconds_ns = range(longest["until_ns"] - 3 * 10**9, longest["until_ns"] - 10**9)
    assert not [operation for operation in history.operations if operation.invoked_ns in last_seconds_ns]


@pytest.mark.long
def test_stand_in_is_overloaded_by_fixed_limits(monkeypatch):
    """Otherwise the test above could not fail."""
    monkeypatch.setattr(patience, "MAX_SLOWNESS", 1.0)
    monkeypatch.setattr(patience, "MAX_OVERTIME_S", 0.0)
    monkeypatch.setattr(patience.Patience, "wait_for_turn", lambda _self, _gateway: None)
    with pytest.raises(RigError, match="out of reach|no board is left"):
        run_behind_weak_gateway(1)


def on_machine(test):
    """Runs the test in simulated time, with a machine at full speed and a connection to it."""

    def run_test():
        clock = VirtualClock(SimEngine())
        machine = Machine(clock, 1.0)
        try:
            clock.run(lambda: test(machine, StandInGateway(machine)))
        finally:
            clock.close()

    return run_test


def measure_failure_s(machine, gateway, program, error_class):
    started_ns = machine.clock.now_ns()
    with pytest.raises(error_class):
        gateway.run([program])
    return (machine.clock.now_ns() - started_ns) / 1e9


@on_machine
def test_tool_that_hangs_is_blamed_at_its_usual_limit(machine, gateway):
    gateway.run(["true"])
    for _ in range(2):
        assert measure_failure_s(machine, gateway, "hangs", GatewayToolError) == pytest.approx(10, abs=0.5)
        assert gateway.patience.in_trouble_since_ns is None


@on_machine
def test_overload_is_not_blamed_on_the_tool(machine, gateway):
    gateway.run(["true"])
    machine.start_services(40, 1.0)
    measure_failure_s(machine, gateway, "tool", GatewayUnreachableError)
    assert gateway.patience.in_trouble_since_ns is not None
    assert gateway.run(["tool"]).duration_ms > 10_000
    assert machine.started.count("login") == 1

    machine.clock.sleep(60)
    gateway.check_speed()
    assert (gateway.patience.in_trouble_since_ns, gateway.patience.slowness) == (None, 1)


@on_machine
def test_login_that_was_given_up_serves_the_next_attempt(machine, gateway):
    machine.speed = 0.02
    assert measure_failure_s(machine, gateway, "true", GatewayUnreachableError) == pytest.approx(CONNECT_TIMEOUT_S)
    other_gateway = StandInGateway(machine)
    measure_failure_s(machine, other_gateway, "true", GatewayUnreachableError)
    while not gateway.commands:
        with suppress(GatewayUnreachableError):
            gateway.run(["true"])
    assert machine.started == ["login", "true"]


@on_machine
def test_slow_keeper_is_waited_for(machine, gateway):
    gateway.run(["true"])
    machine.speed = 0.01
    assert LockSession(gateway, "lock.json").request("hold")["granted"]
    assert machine.started == ["login", "true", "keeper"]


@on_machine
def test_slow_gateway_that_goes_is_named_as_soon_as_a_quick_one(machine, gateway):
    gateway.run(["true"])
    machine.speed = 0.05
    gateway.check_speed()
    assert gateway.patience.slowness == patience.MAX_SLOWNESS
    machine.reboot(0, 0, 0)
    machine.is_up = False
    assert measure_failure_s(machine, gateway, "true", GatewayUnreachableError) == pytest.approx(CONNECT_TIMEOUT_S)


@on_machine
def test_gateway_that_stays_slow_is_used_again(machine, gateway):
    gateway.run(["true"])
    machine.speed = 0.02
    troubles = []
    for _ in range(patience.MAX_SLOW_CHECKS + 1):
        gateway.check_speed()
        troubles.append(gateway.patience.in_trouble_since_ns is not None)
    assert troubles == [True] * (patience.MAX_SLOW_CHECKS - 1) + [False] * 2


@on_machine
def test_trouble_begins_no_earlier_than_the_last_quick_answer(machine, gateway):
    """An attempt hangs on a connection that has died, while others are answered on a new one."""
    clock = machine.clock

    def hang(limit_s):
        with suppress(patience.OverdueError):
            gateway.patience.attempt("a lost command", lambda: clock.sleep(limit_s + 2), limit_s, lambda: False)

    for seed in range(10):
        random = Random(seed)
        limit_s, started_ns = random.uniform(10, 90), clock.now_ns()
        clock.start(partial(hang, limit_s), "hangs")
        clock.sleep(random.uniform(0, limit_s - 5))
        gateway.run(["true"])
        answered_ns = clock.now_ns()
        clock.sleep(limit_s + 1 - (answered_ns - started_ns) / 1e9)
        assert gateway.patience.in_trouble_since_ns == answered_ns, seed
        clock.sleep(2)
        gateway.check_speed()
        assert gateway.patience.in_trouble_since_ns is None, seed


@on_machine
def test_trouble_lasts_as_long_as_an_attempt_is_overdue(machine, gateway):
    """Commands that began before the attempt passed its limit may still end quickly. That ends no trouble."""
    clock, shared_patience = machine.clock, gateway.patience

    def attempt(duration_s, limit_s):
        shared_patience.attempt("a command", lambda: clock.sleep(duration_s), limit_s, lambda: True)

    for seed in range(10):
        random = Random(seed)
        limit_s, overtime_s, quick_s = random.uniform(5, 30), random.uniform(2, 60), random.uniform(0.02, 0.9)
        started_ns = clock.now_ns()
        clock.start(partial(attempt, limit_s + overtime_s, limit_s), "is overdue")

        # The quick command begins just before the other's limit, and ends just after it.
        clock.sleep(limit_s - quick_s / 2)
        attempt(quick_s, limit_s)
        assert shared_patience.in_trouble_since_ns == started_ns, seed

        clock.sleep(overtime_s)
        attempt(quick_s, limit_s)
        assert shared_patience.in_trouble_since_ns is None, seed
