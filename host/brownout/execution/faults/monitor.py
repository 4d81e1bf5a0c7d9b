"""Checks that a proven fault is still in effect, by polling periodically and once just before it is healed.

A hub that restores power by itself, or a service manager that restarts a broker, ends a fault early, and the run then
tests less than was planned. Something that another fault of the same run restored does not count as ending early. Must
not act, or wait for anything but the fault's duration: polling must not change the run.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ...contracts import PowerState
from ...errors import RigError
from ...history.types import ENDED_EARLY
from ...util.clock import Signal
from .testbed import FaultTestbed

MAX_POLLS = 200  # the maximum number of polls per fault, since each may run a command on a gateway
BROKER_KEY_PREFIX = "brokers/"  # the key prefix for brokers, their bridges and boards' links to them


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
) -> None:
    """Waits for `for_s`, or until `stop` is set. If the fault ends early, calls `on_unproven` once with the evidence.

    A poll that fails is ignored, unless it is the last one: then it is unknown whether the fault lasted.
    started_ns: when `for_s` began; by default now.
    """
    started_ns = testbed.now_ns() if started_ns is None else started_ns
    deadline_ns = started_ns + int(for_s * 1e9)
    remaining_s = max(0.0, (deadline_ns - testbed.now_ns()) / 1e9)
    while not stop.wait(
        remaining_s if poll is None else min(remaining_s, max(testbed.poll_interval_s, for_s / MAX_POLLS))
    ):
        remaining_s = (deadline_ns - testbed.now_ns()) / 1e9
        if poll is not None and (evidence := _early_end_evidence(poll, started_ns, for_s, is_last=remaining_s <= 0)):
            on_unproven(evidence)
            poll = None
        if remaining_s <= 0:
            return


def _early_end_evidence(poll: RecoveryPoll, started_ns: int, for_s: float, *, is_last: bool) -> dict[str, str]:
    """Returns the evidence that the fault has ended early, or an empty dict while it is in effect."""
    try:
        recovery = poll()
    except RigError as error:
        return {"error": f"could not confirm that the fault lasted until its end: {error}"} if is_last else {}
    if recovery is None:
        return {}
    after_s = max(0.0, (recovery.since_ns - started_ns) / 1e9)
    return {ENDED_EARLY: f"{recovery.resource} came back after {after_s:.1f} s of {for_s:.1f} s"}


@dataclass
class PowerHolds:
    """Tracks which faults keep which boards off. A board is switched on again when the last fault releases it."""

    holders: dict[str, set[str]] = field(default_factory=dict)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def hold(self, fault: str, boards: Iterable[str]) -> list[str]:
        """Holds these boards for a fault. Returns those that no fault held before."""
        with self.lock:
            newly_held = [board for board in boards if not self.holders.get(board)]
            for board in boards:
                self.holders.setdefault(board, set()).add(fault)
            return newly_held

    def release(self, fault: str, boards: Iterable[str]) -> list[str]:
        """Releases a fault's hold on these boards. Returns those that are now free."""
        with self.lock:
            released = []
            for board in boards:
                holders = self.holders.get(board, set())
                if fault in holders:
                    holders.discard(fault)
                    if not holders:
                        released.append(board)
            return released

    def held_boards(self) -> set[str]:
        with self.lock:
            return {board for board, holders in self.holders.items() if holders}

    def boards_held_by(self, fault_id: str) -> list[str]:
        with self.lock:
            return [board for board, holders in self.holders.items() if fault_id in holders]


@dataclass
class VoltageRequests:
    """Tracks the supply voltage that each fault requests for each board. The lowest request wins."""

    nominal_v: dict[str, float] = field(default_factory=dict)  # board -> its voltage without a fault
    requested_v: dict[str, dict[str, float]] = field(default_factory=dict)  # board -> fault -> volts
    lock: threading.Lock = field(default_factory=threading.Lock)

    def request_voltages(self, fault_id: str, volts: Mapping[str, float]) -> dict[str, float]:
        """Records the voltages that a fault now requests. Returns the new voltage of each board that must change."""
        changed_voltages = {}
        with self.lock:
            for board, requested_v in volts.items():
                requests = self.requested_v.setdefault(board, {})
                before_v = min(requests.values(), default=self.nominal_v[board])
                requests[fault_id] = requested_v
                if requested_v >= self.nominal_v[board]:
                    del requests[fault_id]
                new_v = min(requests.values(), default=self.nominal_v[board])
                if new_v != before_v:
                    changed_voltages[board] = new_v
        return changed_voltages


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


def track_halted_boards(
    testbed: FaultTestbed, boards: Sequence[str], states: Mapping[str, PowerState]
) -> tuple[dict[str, str], Callable[[], list[str]]]:
    """Returns `removed` and `list_present` for boards that a trap has halted. They are silent until restarted.

    states: each switch's state when the fault was proven.
    A restart is detected by a boot event, or by the switch if it counts starts.
    """
    initial_boots, boards_by_key = (
        testbed.cluster_state.boot_numbers(boards),
        dict(zip(restoration_keys_for_restart(boards), boards, strict=True)),
    )

    def list_restarted() -> list[str]:
        current_boots, current_states = testbed.cluster_state.boot_numbers(boards), testbed.power.state(boards)
        return [
            key
            for key, board in boards_by_key.items()
            if current_boots.get(board) != initial_boots.get(board)
            or current_states[board].evidence.get("starts") != states[board].evidence.get("starts")
        ]

    return {key: f"{board}, which was halted," for key, board in boards_by_key.items()}, list_restarted


def restoration_keys_for_restart(boards: Iterable[str]) -> list[str]:
    """Returns the keys that count as restored when these boards restart, which also ends a halt."""
    return [f"lives/{board}/" for board in boards]


# Brokers, bridges, links to brokers, cables and halts. If several faults remove the same resource, the first one to
# heal restores it.


@dataclass
class RestorationLog:
    """The resources that faults have restored, in order, as keys such as brokers/north/ and cables/b1/."""

    keys: list[str] = field(default_factory=list)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def record(self, keys: Iterable[str]) -> None:
        """Must be called before the resources are restored, because a poll may see them come back at once."""
        with self.lock:
            self.keys += keys

    def count(self) -> int:
        with self.lock:
            return len(self.keys)

    def was_restored_since(self, baseline_count: int, key: str) -> bool:
        """Whether a restoration after the first `baseline_count` covered this resource, its part or its parent."""
        with self.lock:
            return any(
                key.startswith(restored_key) or restored_key.startswith(key)
                for restored_key in self.keys[baseline_count:]
            )


def make_removal_poll(
    testbed: FaultTestbed,
    restoration_log: RestorationLog,
    removed: Mapping[str, str],
    list_present: Callable[[], Iterable[str]],
    count_at_removal: int | None,
) -> RecoveryPoll:
    """Polls resources that a fault has removed, to detect any that return early.

    removed: maps each resource's key to a readable name.
    list_present: returns the keys of those that have reappeared.
    count_at_removal: `restoration_log.count()` when the fault began, if a restoration from that time may only become
    visible later.
    """
    baseline_count = restoration_log.count() if count_at_removal is None else count_at_removal

    def poll() -> EarlyRecovery | None:
        reappeared = [key for key in list_present() if not restoration_log.was_restored_since(baseline_count, key)]
        return EarlyRecovery(", ".join(removed[key] for key in reappeared), testbed.now_ns()) if reappeared else None

    return poll


def is_broker_serving(before: Mapping[str, Any], current: Mapping[str, Any]) -> bool:
    """Whether a killed or stalled broker is serving again, or has been restarted in the meantime."""
    return bool(current.get("running") and not current.get("stalled")) or before.get("starts") != current.get("starts")
