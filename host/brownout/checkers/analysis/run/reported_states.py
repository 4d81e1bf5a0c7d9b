"""What each board showed when, by its reports of `observe`, with the error of each time. Gives no verdicts.

A board's life is a list of changes. Each happened between an earliest and a latest time, so near a change the board may
have been in either state:

    b1   leads ......[~~~~]...... follows ............[~~]... off
    b2   follows ..............[~~~~]...... leads ...............
                     too close to tell: ~~~~
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from ....history.observation_reports import ALL_NAMES, ReportedObservation
from ....history.observation_reports import LOST_TAIL_NS as LOST_TAIL_NS
from ....protocols.hooks import OBSERVED_EVENT
from ..holdings.state_part import StatePart
from ..stats.interval_index import Span, duration_excluding_ns
from ..timeline.board_lives import NEVER_NS, Uptime
from ..timeline.boots import Boot
from ..timeline.clocks import CHANGE_SLACK_NS, bound_event_times, first_send_times
from .run import Run

MIN_STEADY_EVENTS = 20  # after a clock fault; among fewer, even the quickest may have been slow


@dataclass(frozen=True)
class StateChange:
    """shown: the board's observation from then on; None if it is off.

    before: for a report, what `always` gets as the board's earlier observation. None if the board has stopped, or if
        only less is known of it from then on.
    skipped: what is known of the observations between those two, if there were any.
    """

    board: str
    earliest_ns: int
    latest_ns: int
    shown: ReportedObservation | None
    before: ReportedObservation | None = None
    skipped: ReportedObservation | None = None


@dataclass(frozen=True)
class ReportedStates:
    """changes: board -> its changes, in order. pauses: board -> when it may have been frozen."""

    changes: Mapping[str, Sequence[StateChange]]
    pauses: Mapping[str, Sequence[Span]]

    def measure_unsure_share(self, from_ns: int, until_ns: int) -> float:
        """The share of that time in which the state of some board is not known for certain."""
        spans = []
        for changes in self.changes.values():
            for change, following in zip(changes, [*changes[1:], None], strict=False):
                is_blurred = change.shown is not None and change.before is None
                spans.append((change.earliest_ns, (following if is_blurred and following else change).latest_ns))
        sure_ns = duration_excluding_ns(from_ns, until_ns, spans)
        return 1 - sure_ns / (until_ns - from_ns) if until_ns > from_ns else 0.0


def read_reported_states(run: Run) -> ReportedStates:
    transit_ns = run.times.max_transit_ns
    subject = StatePart.of(run.subject)
    delay_ns = subject.find_sampling_delay_ns()
    send_times = first_send_times(run.history.operations)
    changes_by_board: dict[str, list[StateChange]] = {}
    for board, uptimes in run.timeline.uptimes.items():
        changes = changes_by_board[board] = []
        for uptime, following in zip(uptimes, [*uptimes[1:], None], strict=False):
            if board in run.times.clock_changes:
                bounds = _bound_disturbed_times(run, uptime.boot, send_times, transit_ns)
            else:
                bounds = bound_event_times(uptime.boot.events, send_times, transit_ns)
            bounds = [(earliest_ns - delay_ns, latest_ns) for earliest_ns, latest_ns in bounds]
            last_report = next((change.shown for change in reversed(changes) if change.before is not None), None)
            if reports := list(_iter_reports(run, uptime, bounds, last_report)):
                next_boot_ns = following.from_ns if following else NEVER_NS
                changes += [*reports, *_iter_ending(run, uptime, reports[-1], bounds[-1][0], next_boot_ns)]
        _keep_times_in_order(changes)
    pauses = {board: subject.list_outdated_spans(run, board) for board in changes_by_board}
    for fault in run.timeline.link_faults:
        for board in fault.frozen:
            pauses.setdefault(board, []).append((fault.from_ns - transit_ns, fault.until_ns + LOST_TAIL_NS))
    return ReportedStates(changes_by_board, pauses)


def _bound_disturbed_times(
    run: Run, boot: Boot, send_times: Mapping[tuple[Any, Any], int], transit_ns: int
) -> list[Span]:
    """For a board whose clock has had faults. The bounds are wide until the last of those is over."""
    error_ns = CHANGE_SLACK_NS + transit_ns
    bounds = [(run.times.happened_ns(event) - error_ns, event.received_ns) for event in boot.events]
    changes = run.times.clock_changes[boot.board]
    if sum(change.ppm for change in changes):
        return bounds
    # A clock that was set back stands still for that long.
    steady_ns = changes[-1].at_ns - sum(min(0, change.jump_ns) for change in changes)
    first = next((index for index, (earliest_ns, _) in enumerate(bounds) if earliest_ns > steady_ns), len(bounds))
    if len(bounds) - first < MIN_STEADY_EVENTS:
        return bounds
    return [*bounds[:first], *bound_event_times(boot.events[first:], send_times, transit_ns)]


def _iter_reports(
    run: Run, uptime: Uptime, bounds: Sequence[Span], earlier: ReportedObservation | None
) -> Iterator[StateChange]:
    """bounds: for each event of the boot. earlier: the last report of the boots before."""
    boot, last = uptime.boot, None
    for event, (earliest_ns, latest_ns) in zip(boot.events, bounds, strict=True):
        if event.kind != OBSERVED_EVENT:
            continue
        report, skipped = ReportedObservation(event), None
        if last is None or last.shown is None:
            # A board that has lost its journal owes nothing to its past.
            before = report if earlier is None or boot.lost_journal else earlier
        else:
            before = last.shown
            has_gap = _may_lack_reports(run, boot, before.event.sequence, event.sequence)
            if mask := ALL_NAMES if has_gap else report.waiting_mask:
                meanwhile = before.without_values(mask)
                yield StateChange(boot.board, last.earliest_ns, last.latest_ns, meanwhile)
                skipped = meanwhile if has_gap or event.fields["changes"] > 1 else None
        last = StateChange(boot.board, earliest_ns, latest_ns, report, before, skipped)
        yield last


def _iter_ending(
    run: Run, uptime: Uptime, last: StateChange, heard_ns: int, next_boot_ns: int
) -> Iterator[StateChange]:
    """After a boot's last report, its values become unknown, and then it is off. heard_ns: of its last event."""
    assert last.shown is not None
    boot, end_ns = uptime.boot, min(uptime.until_ns, run.ended_ns) - LOST_TAIL_NS
    if _may_lack_reports(run, boot, last.shown.event.sequence, boot.events[-1].sequence):
        end_ns = last.latest_ns
    elif not run.finished or run.was_late(heard_ns, end_ns, boot.board) or _may_be_mute(run, uptime, end_ns):
        end_ns = min(end_ns, heard_ns)
    end_ns = max(end_ns, last.latest_ns)
    yield StateChange(boot.board, end_ns, end_ns, last.shown.without_values(ALL_NAMES))
    if uptime.until_ns != NEVER_NS:
        stops = (stop for outage in run.outages for stop in outage.stops.get(boot.board, ()))
        ends_ns = (stop.latest_ns for stop in stops if stop.earliest_ns <= uptime.until_ns <= stop.latest_ns)
        latest_ns = max(ends_ns, default=uptime.until_ns) if uptime.is_end_known else next_boot_ns
        yield StateChange(boot.board, uptime.until_ns, min(latest_ns, next_boot_ns), None)


def _may_lack_reports(run: Run, boot: Boot, from_sequence: int, until_sequence: int) -> bool:
    if boot.heard.issuperset(range(from_sequence, until_sequence)):
        return False
    gaps = (gap for gap in run.history.gaps if (gap.board, gap.boot) == (boot.board, boot.number))
    return any(gap.has_safety_events and gap.first < until_sequence and from_sequence < gap.last for gap in gaps)


def _may_be_mute(run: Run, uptime: Uptime, at_ns: int) -> bool:
    """Whether a fault may have kept the board's last reports from leaving it."""
    return run.disturbed(uptime.boot.board, at_ns, at_ns)


def _keep_times_in_order(changes: list[StateChange]) -> None:
    """Widens the bounds where estimates contradict the board's own order."""
    for index in range(1, len(changes)):
        if changes[index].latest_ns < changes[index - 1].latest_ns:
            changes[index] = replace(changes[index], latest_ns=changes[index - 1].latest_ns)
    for index in reversed(range(1, len(changes))):
        if changes[index - 1].earliest_ns > changes[index].earliest_ns:
            changes[index - 1] = replace(changes[index - 1], earliest_ns=changes[index].earliest_ns)
