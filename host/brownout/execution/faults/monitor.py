"""Checks that a proven fault is still in effect, by polling periodically and once just before it is healed.

A hub that restores power by itself, or a service manager that restarts a broker, ends a fault early, and the run then
tests less than was planned. Must not act, or wait for anything but the fault's duration: polling must not change the
run.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ...contracts import PowerState
from ...errors import RigError
from ...history.types import ENDED_EARLY
from ...util.clock import Signal
from .testbed import FaultTestbed

MAX_POLLS = 200  # the maximum number of polls per fault, since each may run a command on a gateway
MAX_POLLING_SHARE = 0.25  # of the time; a slow gateway needs the rest for the boards' messages
PROLONG_POLL_S = 0.2
END_POLL_S = 0.05  # how often it is asked whether a fault that has no fixed end is over


@dataclass(frozen=True)
class EarlyRecovery:
    """A resource that came back early, and the latest time at which that can have happened."""

    resource: str
    since_ns: int


RecoveryPoll = Callable[[], EarlyRecovery | None]


def hold_fault(
    testbed: FaultTestbed,
    stop: Signal,
    for_s: float,
    poll: RecoveryPoll | None,
    on_unproven: Callable[[Mapping[str, Any]], None],
    started_ns: int | None = None,
    *,
    is_over: Callable[[], bool] | None = None,
    should_prolong: Callable[[], bool] = lambda: False,
    on_error: Callable[[RigError, bool], None] = lambda _error, _is_last: None,
    wait_for_turn: Callable[[float], bool] = lambda _timeout_s: True,
) -> None:
    """Waits for `for_s`, or until `stop` is set. If the fault ends early, calls `on_unproven` once with the evidence.

    A poll that fails goes to `on_error`. If it was the last one, it is unknown whether the fault lasted.
    started_ns: when `for_s` began; by default now.
    is_over: ends the wait before `for_s`. should_prolong: extends it, and the polls, for as long as it is true.
    wait_for_turn: extends it likewise, until a script lets the fault end.
    """
    started_ns = testbed.now_ns() if started_ns is None else started_ns
    deadline_ns = started_ns + int(for_s * 1e9)
    poll_interval_s = shortest_interval_s = max(testbed.poll_interval_s, for_s / MAX_POLLS)
    polled_ns = testbed.now_ns()
    wait_s = max(0.0, (deadline_ns - polled_ns) / 1e9)
    while not stop.wait(min(wait_s, poll_interval_s if poll else wait_s, END_POLL_S if is_over else wait_s)):
        if is_over is not None and is_over():
            return
        wait_s = (deadline_ns - testbed.now_ns()) / 1e9
        awaits_turn = wait_s <= 0 and not wait_for_turn(PROLONG_POLL_S)
        is_last = wait_s <= 0 and not awaits_turn and not should_prolong()
        if poll is not None and (is_last or (testbed.now_ns() - polled_ns) / 1e9 >= poll_interval_s):
            polled_ns = testbed.now_ns()
            try:
                evidence = _early_end_evidence(poll(), started_ns, for_s)
            except RigError as error:
                on_error(error, is_last)
                evidence = (
                    {"error": f"could not confirm that the fault lasted until its end: {error}"} if is_last else {}
                )
            poll_interval_s = max(shortest_interval_s, (testbed.now_ns() - polled_ns) / 1e9 / MAX_POLLING_SHARE)
            if evidence:
                on_unproven(evidence)
                poll = None
        if is_last:
            return
        wait_s = max(0.0, (deadline_ns - testbed.now_ns()) / 1e9) if wait_s > 0 or awaits_turn else PROLONG_POLL_S


def _early_end_evidence(recovery: EarlyRecovery | None, started_ns: int, for_s: float) -> dict[str, str]:
    """Returns the evidence that the fault has ended early, or an empty dict while it is in effect."""
    if recovery is None:
        return {}
    after_s = max(0.0, (recovery.since_ns - started_ns) / 1e9)
    return {ENDED_EARLY: f"{recovery.resource} came back after {after_s:.1f} s of {for_s:.1f} s"}


def make_power_poll(testbed: FaultTestbed, boards: Sequence[str], off_states: Mapping[str, PowerState]) -> RecoveryPoll:
    """Polls the boards that a fault keeps off, to detect power that returns early.

    off_states: each switch's state when the fault was proven.
    A boot event also counts, because power can come and go between two polls, and not every switch can be read.
    """
    initial_boots = testbed.cluster_state.boot_numbers(boards)
    baseline_boots: dict[str, int] = {}  # the boots at the first poll; events from before the cut may arrive until then

    def poll() -> EarlyRecovery | None:
        nonlocal baseline_boots
        now_ns, current_boots = testbed.now_ns(), testbed.cluster_state.boot_numbers(boards)
        baseline_boots = baseline_boots or current_boots
        states = testbed.power.state(boards)
        recovered_boards = [
            board
            for board in boards
            if has_regained_power(off_states.get(board), states[board])
            or current_boots.get(board) != baseline_boots.get(board)
        ]
        if not recovered_boards:
            return None
        boot_events = [
            testbed.cluster_state.last_boot_event(board)
            for board in recovered_boards
            if current_boots.get(board) != initial_boots.get(board)
        ]
        return EarlyRecovery(
            f"power of {', '.join(recovered_boards)}",
            min([now_ns, *(boot.received_ns for boot in boot_events if boot)]),
        )

    return poll


def has_regained_power(before: PowerState | None, current: PowerState) -> bool:
    """Whether a board that was off has power now, or has had it in the meantime.

    Its switch may have reported "on" all along, because a board can cut its own power. A switch that has changed from
    "off" to "on" is powering a board that is about to start.
    """
    if current.on or before is None:
        return current.on
    was_switched_on = (before.evidence.get("switch"), current.evidence.get("switch")) == ("off", "on")
    return was_switched_on or before.evidence.get("starts") != current.evidence.get("starts")


def make_removal_poll(testbed: FaultTestbed, list_present: Callable[[], Iterable[str]]) -> RecoveryPoll:
    """Polls something other than power. list_present: names what is back, such as "the cable of b1"."""

    def poll() -> EarlyRecovery | None:
        present = ", ".join(list_present())
        return EarlyRecovery(present, testbed.now_ns()) if present else None

    return poll
