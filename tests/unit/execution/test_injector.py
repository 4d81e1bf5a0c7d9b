"""Faults that meet the same board: who holds it and what its switch does stay one step."""

from __future__ import annotations

import threading
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

from brownout.config.faults.planned import PlannedFault
from brownout.errors import PortClosedError
from brownout.execution.faults.boards import set_board_behaviour
from brownout.execution.faults.injector import FaultInjector
from brownout.execution.faults.lifecycle import ActiveFault
from brownout.labs.simulated.engine import SimEngine
from brownout.labs.simulated.tasks import VirtualClock
from brownout.util.clock import WallClock
from sim_runner import SIM_RIG

TIMEOUT_S = 10.0
BLOCKED_WAIT_S = 0.3


def make_testbed(clock: Any, **parts: Any) -> SimpleNamespace:
    return SimpleNamespace(
        clock=clock, now_ns=clock.now_ns, rig=SIM_RIG, names=(), narrow_change=lambda _change: None, **parts
    )


def make_blackout(injector: FaultInjector, name: str) -> ActiveFault:
    return ActiveFault(injector, PlannedFault(id=name, kind="blackout", at_s=0.0, for_s=1.0, boards=("b1", "b2")))


class SlowPower:
    """Switching on takes until somebody lets it; what was done is kept in its order."""

    def __init__(self) -> None:
        self.actions: list[str] = []
        self.switch_on_started, self.switch_on_may_finish = threading.Event(), threading.Event()

    def off(self, boards: Sequence[str]) -> None:
        self.actions.append(f"off {' '.join(boards)}")

    def on(self, boards: Sequence[str]) -> None:
        self.switch_on_started.set()
        assert self.switch_on_may_finish.wait(TIMEOUT_S)
        self.actions.append(f"on {' '.join(boards)}")


def test_starting_fault_waits_for_busy_switch() -> None:
    power = SlowPower()
    testbed: Any = make_testbed(WallClock(), power=power)
    injector = FaultInjector(testbed, [], lambda _record: None, 0)
    first, second = make_blackout(injector, "f01"), make_blackout(injector, "f02")
    first.power_off(["b1", "b2"])
    healing_thread = threading.Thread(target=first.power_on, args=(["b1", "b2"],))
    healing_thread.start()
    assert power.switch_on_started.wait(TIMEOUT_S)
    injecting_thread = threading.Thread(target=second.power_off, args=(["b2"],))
    injecting_thread.start()
    injecting_thread.join(BLOCKED_WAIT_S)
    assert power.actions == ["off b1 b2"], "it switched a board whose switch was at work"
    make_blackout(injector, "f03").power_off(["b3"])  # boards of nobody wait for nobody
    assert power.actions == ["off b1 b2", "off b3"]
    power.switch_on_may_finish.set()
    for thread in (healing_thread, injecting_thread):
        thread.join(TIMEOUT_S)
        assert not thread.is_alive()
    assert power.actions == ["off b1 b2", "off b3", "on b1 b2", "off b2"]


def test_behaviour_command_is_retried_while_board_off() -> None:
    sent_behaviours: list[int] = []

    def send_behaviour(board: str, behaviour: int, _split: Sequence[str]) -> None:
        sent_behaviours.append(behaviour)
        if len(sent_behaviours) < 3:
            raise PortClosedError(f"{board} is off")

    watch = SimpleNamespace(wait_for_behaviour=lambda _board, _behaviour, _timeout_s: len(sent_behaviours) == 3)
    groups = SimpleNamespace(firmware=SimpleNamespace(set_behaviour=send_behaviour))
    testbed: Any = make_testbed(WallClock(), groups=groups, cluster_state=watch)
    assert set_board_behaviour(make_blackout(FaultInjector(testbed, [], lambda _record: None, 0), "f01"), "b1", 2, ())
    assert sent_behaviours == [2, 2, 2]


def test_switch_access_is_serialized_in_virtual_time() -> None:
    engine = SimEngine()
    clock = VirtualClock(engine)
    log: list[str] = []
    testbed: Any = make_testbed(clock)
    injector = FaultInjector(testbed, [], lambda _record: None, 0)

    def use_switch(name: str) -> None:
        with injector.lock_switches(["b1"]):
            log.append(f"{name} in")
            clock.sleep(1.0)
            log.append(f"{name} out")

    def main() -> None:
        for task in [clock.start(lambda name=name: use_switch(name), name) for name in "xyz"]:  # type: ignore[misc]
            task.join()

    clock.run(main)
    assert [entry.split()[1] for entry in log] == ["in", "out"] * 3
    assert {entry.split()[0] for entry in log} == set("xyz")
