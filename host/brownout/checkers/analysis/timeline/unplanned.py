"""Finds incidents on boards that no planned fault explains: a pulled plug, a restart, a hang.

A restart is planned if a fault affected the board's power or flash, or kept it from its broker for minutes, or if the
firmware announced it. A restart after a firmware error is skipped too, because the check `crashes` reports it. The
reset cause and the console tell a power loss, a brown-out and a watchdog apart. Silence counts only for boards that
send metrics regularly, which simulated boards do not. This module must not judge a run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise

from ....config.faults.kinds import ISOLATES_BOARDS, SUPPLY, WRAPS, kind_named, kinds_where
from ....history.consoles.parser import classify_reset_reason
from ....history.consoles.replica_console import BROWN_OUT, POWER_ON, WATCHDOG
from ....history.events import MQTT
from ....history.types import ANNOUNCED_RESTART, BoardEvent
from ..stats.interval_index import Span, duration_excluding_ns
from .boots import Boot
from .excuses import MAX_RECONNECT_NS, Excuse
from .run_index import TRIGGERED_POWER_OFF_KINDS, RunIndex

POWER_LOSS, RESTART, SILENCE = "loss of power", "restart", "silence"
NO_NETWORK = "no network"  # it was heard over its cable, but no longer through the broker
HEAL_GRACE_NS = 1_000_000_000  # a fault may still cause a boot this long after it was healed
SELF_RECOVERY_GRACE_NS = 15_000_000_000  # the same for flash and heap faults: the board itself checks if it can start
MIN_METRICS_EVENTS = 3  # how many metrics events a board must have sent for its silence to count
MIN_SILENT_PERIODS = 3
MIN_SILENCE_MS = 5000  # the minimum, however short the period
NO_BROKER = "no broker"  # the reset cause of a board that restarted because it could not reach its broker for minutes
# causes with which it kept its power
POWERED_RESET_CAUSES = ("soft", "hard", "wdt", "watchdog", "reset", "deepsleep", NO_BROKER)
WATCHDOG_CAUSES = ("wdt", "watchdog")
NETWORK_KINDS = frozenset(kinds_where(lambda kind: kind.group in ("link", "broker")))
CLOCK_KINDS = frozenset(kinds_where(lambda kind: kind.group == "clock"))
DEGRADING_KINDS = frozenset(kinds_where(lambda kind: kind.group in ("storage", "memory") or kind.handler == SUPPLY))
REBOOTING_KINDS = DEGRADING_KINDS | frozenset(kinds_where(lambda kind: kind.power_effect or kind.may_restart_boards))
# A split leaves a board its connection to the broker.
OWN_LINK_KINDS = frozenset(kinds_where(lambda kind: kind.group in ("link", "broker") and not kind.cuts_pairs))
ISOLATING_KINDS = frozenset(kinds_where(lambda kind: kind.separation == ISOLATES_BOARDS))
SILENCING_KINDS = REBOOTING_KINDS | CLOCK_KINDS | OWN_LINK_KINDS | ISOLATING_KINDS


@dataclass(frozen=True)
class UnplannedIncident:
    """from_ns: when the board was last heard from. until_ns: when it was back, or the end of the run."""

    kind: str
    board: str
    from_ns: int
    until_ns: int
    detail: str
    evidence: tuple[BoardEvent, ...]
    watchdog: str = ""  # if a watchdog has restarted the board: the console's line or the reset cause that says so

    @property
    def description(self) -> str:
        return f"{self.board} {self.detail}"


def find_incidents(run: RunIndex, fault_excuses: Sequence[Excuse]) -> list[UnplannedIncident]:
    """Returns all unplanned incidents, earliest first."""
    incidents = []
    metrics_counts = Counter(event.board for event in run.by_kind.get("metrics", ()))
    for board, boots in run.boots.items():
        faults = [fault for fault in fault_excuses if board in fault.boards]
        incidents += [
            _describe_unplanned_boot(run, previous_boot, boot)
            for previous_boot, boot in pairwise(boots)
            if not _is_boot_explained(run, previous_boot, boot, faults)
        ]
        if metrics_counts[board] >= MIN_METRICS_EVENTS:
            incidents += _find_silences(run, boots, faults)
            incidents += (loss for boot in boots for loss in _find_network_losses(run, boot, faults))
    incidents = [incident for incident in incidents if incident.until_ns >= run.past.horizon_ns]
    return sorted(incidents, key=lambda incident: (incident.from_ns, incident.board))


def _describe_unplanned_boot(run: RunIndex, previous_boot: Boot, boot: Boot) -> UnplannedIncident:
    """Describes a boot that no fault caused."""
    first_event = boot.events[0]
    earlier_events = [event for event in previous_boot.events if event.received_ns <= first_event.received_ns]
    last_event = max(earlier_events, key=lambda event: event.received_ns, default=first_event)
    cause = str(first_event.fields["reset_cause"]) if boot.start is not None else "unknown"
    degraded_events = [event for event in previous_boot.events if event.kind == "degraded"]
    start_ns = max(last_event.received_ns, min(boot.began_ns, first_event.received_ns))
    times_text = f"last heard at {run.moment(last_event.received_ns)}, started again at {run.moment(start_ns)}"
    incident = partial(UnplannedIncident, board=boot.board, from_ns=last_event.received_ns, until_ns=start_ns)
    incident = partial(incident, evidence=(last_event, first_event))
    lines = {
        reset["kind"]: reset["line"]
        for reset in run.manifest.console_resets
        if reset["board"] == boot.board
        and last_event.received_ns - HEAL_GRACE_NS <= reset["at_ns"] <= first_event.received_ns
    }
    if BROWN_OUT in lines:
        return incident(BROWN_OUT, detail=f"had a brown-out ({lines[BROWN_OUT]}), {times_text}")
    if degraded_events:
        return incident(
            RESTART, detail=f"restarted (it had given up: {degraded_events[-1].fields['reason']}), {times_text}"
        )
    if POWER_ON in lines and WATCHDOG not in lines:
        return incident(POWER_LOSS, detail=f"lost power, {times_text}")
    watchdog = lines.get(WATCHDOG) or (f"reset cause: {cause}" if cause in WATCHDOG_CAUSES else "")
    if watchdog or cause in POWERED_RESET_CAUSES:
        return incident(RESTART, detail=f"restarted (reset cause: {cause}), {times_text}", watchdog=watchdog)
    return incident(POWER_LOSS, detail=f"lost power, {times_text}")


def is_deep_sleep_wake(event: BoardEvent) -> bool:
    """Whether a user's own firmware gives that as the reason for its boot."""
    return event.kind == "reason" and classify_reset_reason(str(event.fields.get("reason"))) == "deep-sleep"


def _is_boot_explained(run: RunIndex, previous_boot: Boot, boot: Boot, faults: Sequence[Excuse]) -> bool:
    """faults: those on this board."""
    first_received_ns = boot.events[0].received_ns
    start_ns = min(boot.began_ns, first_received_ns)
    if first_received_ns <= run.zero_ns:
        return True  # while the rig came up
    if any(previous_boot.began_ns <= at_ns <= first_received_ns for at_ns in run.crashed_ns.get(boot.board, ())):
        return True
    if boot.start is not None and boot.start.fields["reset_cause"] == ANNOUNCED_RESTART:
        return True
    if any(map(is_deep_sleep_wake, boot.events)):
        return True
    if boot.start is not None and boot.start.fields["reset_cause"] == NO_BROKER:
        network_faults = (fault for fault in faults if fault.cause in NETWORK_KINDS)
        if any(fault.from_ns <= start_ns <= fault.until_ns + SELF_RECOVERY_GRACE_NS for fault in network_faults):
            return True
    if any(
        event.kind == "power" and event.channel == "host" and event.fields["there"] for event in previous_boot.events
    ):
        return True  # users' own firmware: the host has switched it on, and it may take any time to show that
    return any(_may_have_caused_boot(run, fault, previous_boot, boot) for fault in faults)


def _may_have_caused_boot(run: RunIndex, fault: Excuse, previous_boot: Boot, boot: Boot) -> bool:
    first_received_ns = boot.events[0].received_ns
    if fault.cause not in REBOOTING_KINDS or fault.from_ns > first_received_ns:
        return False
    kind = kind_named(fault.cause)
    if kind.interrupts_write and first_received_ns < fault.in_place[0]:
        return False  # the cut was only armed
    if kind.clock_effect == WRAPS and previous_boot.began_ns > fault.in_place[0]:
        return False  # it starts the board once; a restart at the wrap is the board's own
    grace_ns = SELF_RECOVERY_GRACE_NS if fault.cause in DEGRADING_KINDS or kind.leaves_command else HEAL_GRACE_NS
    may_still_fire = fault.cause in TRIGGERED_POWER_OFF_KINDS and fault.fault not in run.proven
    if may_still_fire or min(boot.began_ns, first_received_ns) <= fault.until_ns + grace_ns:
        return True
    # The board may have had its power again without having booted when the fault was recorded as healed.
    last_ns = max(event.received_ns for event in previous_boot.events)
    evidence = fault.records[-1].evidence.get(boot.board) if fault.records else None
    return last_ns <= fault.until_ns and isinstance(evidence, dict) and evidence.get("booted") is False


def _list_stalls(run: RunIndex, board: str) -> list[Span]:
    """The periods in which the surroundings may have held up this board, or its events."""
    failures = (failure for failure in run.failures if failure.what == board or failure.what not in run.boots)
    failures_ns = ((failure.from_ns, failure.until_ns) for failure in failures)
    return [*run.late_ns, *run.starved_ns, *run.slow_ns, *failures_ns]


def _max_silence_ns(run: RunIndex) -> int:
    return max(MIN_SILENCE_MS, MIN_SILENT_PERIODS * run.setting("metrics_period_ms")) * 1_000_000


def _find_network_losses(run: RunIndex, boot: Boot, faults: Sequence[Excuse]) -> Iterator[UnplannedIncident]:
    """Yields the periods in which a board that had reached its broker went on working, but only its cable showed that.

    A board that does not come back from a fault of its network is not meant: the other checks judge that.
    """
    events = sorted(boot.recent_events, key=lambda event: event.received_ns)
    starts = [index for index, event in enumerate(events) if event.channel == MQTT]
    troubles = [(fault.from_ns, fault.until_ns) for fault in faults] + _list_stalls(run, boot.board)
    for start, end in pairwise([*starts, len(events)]):
        last_heard, last_by_cable = events[start], events[end - 1]
        from_ns, limit_ns = last_heard.received_ns, _max_silence_ns(run)
        if last_by_cable.received_ns - from_ns <= 2 * limit_ns or from_ns < run.zero_ns:
            continue
        if not any(
            start_ns <= from_ns + limit_ns and from_ns <= end_ns + MAX_RECONNECT_NS for start_ns, end_ns in troubles
        ):
            until_ns = events[end].received_ns if end < len(events) else last_by_cable.received_ns
            detail = f"lost its network at {run.moment(from_ns)}, and was heard only over its cable"
            yield UnplannedIncident(NO_NETWORK, boot.board, from_ns, until_ns, detail, (last_heard, last_by_cable))


def _find_silences(run: RunIndex, boots: list[Boot], faults: Sequence[Excuse]) -> Iterator[UnplannedIncident]:
    """Yields the periods in which a running board sent no events: within a boot, and from its last event on."""
    board, happened_ns = boots[0].board, run.times.happened_ns
    max_silence_ns = _max_silence_ns(run)
    # A network stack may block while the board's own link is cut, and a stopped board sends nothing.
    excused = [(fault.from_ns, fault.until_ns) for fault in faults if fault.cause in SILENCING_KINDS]
    excused += _list_stalls(run, board)
    for boot, next_boot in zip(boots, [*boots[1:], None], strict=True):
        for before, after in pairwise(boot.events):
            # Events that never arrived may have been spread over that time.
            limit_ns = max_silence_ns * (after.sequence - before.sequence)
            if (after.now_ms - before.now_ms) * 1_000_000 <= limit_ns or before.sequence < boot.trimmed.last_sequence:
                continue
            from_ns, until_ns = max(happened_ns(before), run.zero_ns), happened_ns(after)
            if duration_excluding_ns(from_ns, until_ns, excused) > limit_ns:
                detail = f"was unresponsive from {run.moment(from_ns)} to {run.moment(until_ns)}"
                yield UnplannedIncident(SILENCE, board, from_ns, until_ns, detail, (before, after))
        yield from _find_final_silence(run, boot, next_boot, faults, max_silence_ns)


def _find_final_silence(
    run: RunIndex, boot: Boot, next_boot: Boot | None, faults: Sequence[Excuse], max_silence_ns: int
) -> Iterator[UnplannedIncident]:
    """Yields the silence of a board that hung until the run ended, or until a fault restarted it."""
    last_ns = max(run.zero_ns, *(event.received_ns for event in boot.events))
    next_ns = run.ended_ns if next_boot is None else next_boot.events[0].received_ns
    stops_ns = [fault.from_ns for fault in faults if fault.cause in REBOOTING_KINDS and fault.until_ns >= last_ns]
    until_ns = min([next_ns, *stops_ns])
    if next_boot is None and not stops_ns:
        if (run.piece.is_last and not run.finished) or run.is_dark_at_end(boot.board):
            return
    elif until_ns == next_ns and next_boot is not None:
        return  # the boot that follows is an incident itself, unless something explains it
    if any(last_ns - HEAL_GRACE_NS <= at_ns <= next_ns for at_ns in run.crashed_ns.get(boot.board, ())):
        return
    # Here its events may only have been held up, until it had connected again.
    excused = [(fault.from_ns, fault.until_ns) for fault in faults if fault.cause in SILENCING_KINDS]
    excused = [(from_ns, end_ns + MAX_RECONNECT_NS) for from_ns, end_ns in excused] + _list_stalls(run, boot.board)
    is_known = last_ns >= run.past.horizon_ns or next_boot is None  # older faults are forgotten
    if is_known and duration_excluding_ns(last_ns, until_ns, excused) > max_silence_ns:
        detail = f"was not heard from after {run.moment(last_ns)}"
        yield UnplannedIncident(SILENCE, boot.board, last_ns, until_ns, detail, (boot.events[-1],))
