"""The part of a run that the judge holds in memory: all that is recent, and of the rest what still matters.

Like a compacted log, it keeps from before its horizon only the latest event of each thing that a board has promised or
holds: its boot, its votes, each key, each view of another board. So the checks need no second form of their state, and
a promise that is broken after hours is still shown with the event that made it. Gives no verdicts.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from ...checkers.analysis.run.run import Run, implied_next_height
from ...checkers.analysis.timeline.boots import Boot
from ...checkers.analysis.timeline.unplanned import CLOCK_KINDS, MIN_METRICS_EVENTS
from ...checkers.gossip_store import UPDATE_KINDS
from ...checkers.judged_share import PLANNED_FAULT_COUNT_KEY
from ...checkers.register import select_lasting_operations
from ...config.faults.kinds import OFF_WHEN_TRIGGERED, kind_named
from ...history.events import decode_omitted_events
from ...history.examination import split_off_examination
from ...history.folder import sort_events
from ...history.held_versions import HELD_KIND
from ...history.outliers import select_genuine_events
from ...history.piece import FOREVER_NS, Piece
from ...history.reader import Recorded
from ...history.types import (
    BOOT_SERIES_GAP,
    BoardEvent,
    FaultRecord,
    FaultStage,
    Gap,
    History,
    Operation,
    Past,
    TrimmedBoot,
    fault_end_ns,
)
from ...protocols.operations import LOG_OPERATIONS

# Of these kinds, the latest event of a boot is kept for each value of the field.
STATE_FIELDS = {
    "member": "board",
    "admitted": "board",
    "digest": "protocol",
    **dict.fromkeys((*UPDATE_KINDS, HELD_KIND), "key"),
}
# Of these, none is kept; of any other kind, the latest of a boot.
PASSING_KINDS = frozenset(("applied", "submitted", "proposed", "flight", "metrics"))
JOINING_EVENT_COUNT = 2  # the last ones before the horizon stay too, or a later one would look like an outlier


class RunWindow:
    def __init__(self, plan: Mapping[str, Any]) -> None:
        self.events: list[BoardEvent] = []
        self.faults: dict[str, list[FaultRecord]] = {}
        self.past = Past()
        self._operations: list[Operation] = []
        self._plan = plan
        self._planned_faults = {entry["id"]: entry for entry in plan.get("faults", ()) if "id" in entry}
        self._coming_fault_ids = dict.fromkeys(self._planned_faults)

    def add(self, recorded: Recorded) -> None:
        self.events += recorded.events
        self._operations += recorded.operations
        for record in recorded.faults:
            self.faults.setdefault(record.id, []).append(record)
            self._coming_fault_ids.pop(record.id, None)

    @property
    def size(self) -> int:
        """The number of its events, or of its operations if they are more, as with servers, which report nothing."""
        return max(len(self.events), len(self._operations))

    @property
    def has_faults_to_come(self) -> bool:
        return bool(self._coming_fault_ids) or any(fault_end_ns(records) is None for records in self.faults.values())

    def start_of_faults_ns(self, at_ns: int) -> int:
        """When the oldest fault began that was not over by then; that time itself if there was none."""
        lasting = (records for records in self.faults.values() if (fault_end_ns(records) or FOREVER_NS) >= at_ns)
        return min([at_ns, *(records[0].at_ns for records in lasting)])

    def build_history(self, manifest: Mapping[str, Any], gaps: Iterable[Gap], piece: Piece) -> History:
        self.events = sort_events(self.events)
        events, outlier_gaps = select_genuine_events(self.events, manifest)
        fault_ids = [*self.faults, *(self._coming_fault_ids if piece.is_last else ())]
        planned_faults = [self._planned_faults[name] for name in fault_ids if name in self._planned_faults]
        records = sorted((record for records in self.faults.values() for record in records), key=lambda r: r.at_ns)
        history = History(
            list(self._operations),
            events,
            records,
            [*_select_gaps(gaps, events), *outlier_gaps],
            manifest,
            {**self._plan, "faults": planned_faults, PLANNED_FAULT_COUNT_KEY: len(self._planned_faults)},
            piece=piece,
            past=self.past,
        )
        return split_off_examination(history)

    def trim(self, run: Run, horizon_ns: int) -> None:
        """Forgets what happened before the horizon. run: the index of the History that was built last."""
        if horizon_ns <= self.past.horizon_ns:
            return
        past = replace(self.past, horizon_ns=horizon_ns, boots={}, wiped_boards=set(self.past.wiped_boards))
        self.events = [event for event in self.events if event.received_ns >= horizon_ns]
        for boots in run.boots.values():
            self.events += (event for event in _trim_boots(boots, past) if event.received_ns < horizon_ns)
        self._trim_operations(past)
        self._trim_faults(horizon_ns)
        self.past = past

    def _trim_operations(self, past: Past) -> None:
        recent, old = [], []
        for operation in self._operations:
            is_pending = operation.status is None
            if is_pending or (operation.finished_ns or operation.gave_up_ns or operation.invoked_ns) >= past.horizon_ns:
                recent.append(operation)
            elif operation.operation in LOG_OPERATIONS:
                old.append(operation)
                past.last_requests[operation.client] = operation.request
                past.next_height = max(past.next_height, (operation.height or 0) + 1)
        self._operations, past.operations = recent, select_lasting_operations([*past.operations, *old])

    def _trim_faults(self, horizon_ns: int) -> None:
        ends_ns = {name: fault_end_ns(records) or FOREVER_NS for name, records in self.faults.items()}
        old_ids = sorted((name for name in ends_ns if ends_ns[name] < horizon_ns), key=ends_ns.__getitem__)
        lasting_ids = {effect: name for name in old_ids for effect in _iter_lasting_effects(self.faults[name])}
        for name in set(old_ids) - set(lasting_ids.values()):
            del self.faults[name]


def _iter_lasting_effects(records: Sequence[FaultRecord]) -> Iterator[Hashable]:
    """What a fault may explain long after its end. The latest fault with each effect is kept."""
    last, kind = records[-1], kind_named(records[0].kind)
    stages = {record.stage for record in records}
    if FaultStage.APPLIED not in stages:
        return
    yield "last heal"
    if last.kind in CLOCK_KINDS:  # their changes add up
        yield last.id
    is_still_armed = kind.power_effect == OFF_WHEN_TRIGGERED and FaultStage.PROVEN not in stages
    if kind.journal_effect or kind.damages_flash or is_still_armed:
        yield from ((last.kind, board) for record in records for board in record.boards)
    if kind.power_effect:  # the board may be slow to start again
        yield from (("power", board) for board in last.boards)


def _trim_boots(boots: Sequence[Boot], past: Past) -> Iterator[BoardEvent]:
    """Yields the events to keep of one board, and notes the rest in `past`."""
    old_counts = [
        next((index for index, event in enumerate(boot.events) if event.received_ns >= past.horizon_ns), None)
        for boot in boots
    ]
    oldest = boots[0]  # a boot event repeats the board's promises, so the boots before it can go
    for boot in boots:
        if boot.start is not None and old_counts[boot.order] != 0:
            oldest = boot
        if old_counts[boot.order] is not None:
            break
    inherited: list[BoardEvent] = []
    for boot, old_count in zip(boots, old_counts, strict=True):
        old_events = boot.events[:old_count]
        state_events = _select_state_events(old_events)
        next_height = max(map(implied_next_height, state_events), default=0)
        past.next_height = max(past.next_height, next_height)
        inherited = [] if boot.lost_journal else [*inherited, *boot.trimmed.inherited]
        if boot.order < oldest.order:
            inherited = _select_state_events([*inherited, *boot.of(UPDATE_KINDS)])
            past.wiped_boards.update([boot.board] if boot.lost_journal else ())
            continue
        if old_events:
            last_sequence = max(old_events[-1].sequence, boot.trimmed.last_sequence)
            past.boots[boot.board, boot.number] = TrimmedBoot(
                last_sequence, min(boot.whole_until, last_sequence), next_height, boot.anew, tuple(inherited)
            )
        inherited = []
        metrics = [event for event in old_events if event.kind == "metrics"][-MIN_METRICS_EVENTS:]
        join = [event for event in old_events if event.kind == "connected"][:1]
        lasting = (*old_events[:1], *join, *state_events, *metrics, *old_events[-JOINING_EVENT_COUNT:])
        yield from {event.sequence: event for event in lasting}.values()
        yield from boot.events[len(old_events) :]


def _select_state_events(events: Sequence[BoardEvent]) -> list[BoardEvent]:
    """The latest event about each thing, in the same order."""
    indexes: dict[Hashable, int] = {}
    for index, event in enumerate(events):
        kind = event.kind
        if kind in STATE_FIELDS:
            indexes[kind, event.fields[STATE_FIELDS[kind]]] = index
        elif kind == "left_out":
            indexes[kind, "member" in decode_omitted_events(event.sequence, event.fields["events"]).values()] = index
        elif kind not in PASSING_KINDS:
            indexes[kind, event.fields.get("value_id") is None] = index  # a vote for nothing leaves the lock as it is
    return [events[index] for index in sorted(indexes.values())]


def _select_gaps(gaps: Iterable[Gap], events: Sequence[BoardEvent]) -> Iterator[Gap]:
    """The gaps in and between the boots of these events, and before the last of each."""
    last_sequences = {(event.board, event.boot): event.sequence for event in events} if gaps else {}
    for gap in gaps:
        distances = [boot - gap.boot for board, boot in last_sequences if board == gap.board]
        is_between = all(any(0 < side * step < BOOT_SERIES_GAP for step in distances) for side in (1, -1))
        if gap.first <= last_sequences.get((gap.board, gap.boot), 0 if is_between else -1):
            yield gap
