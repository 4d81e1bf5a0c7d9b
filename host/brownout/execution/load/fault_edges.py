"""Foresees when each fault will act and when it will end, so that the probes are dense there and nowhere else.

    records        planned                 applied                              healed
    a slow switch     |----------|acts|-------|           |----------|boots|------|
    dense probes               xxxxxxxxxxx                              xxxxxxxxxxxxxx

A record comes after the change that it reports, and on a bench the change may come a second after its command. Asking
densely for all that time would wear the flash. So each edge is expected as late as the last one of its kind on the same
boards, and is corrected when its record comes. Must not send anything.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, field, replace

from ...config.campaign.workload import ONSET_LEAD_S
from ...config.faults.kinds import OFF_WHEN_TRIGGERED, kind_named
from ...config.faults.planned import PlannedFault
from ...history.fault_dates import date_beginning, date_end
from ...history.types import FaultRecord, FaultStage, observed_changes
from .onset_pace import Edge
from .requests import RequestLoop

MAX_SWITCHING_S = 3.0  # dense probes wait no longer for a switch whose speed is not known yet
SWITCH_JITTER_S = 0.05  # a switch may be this much slower than it was the last time
MAX_END_DOUBT_S = 0.15  # a bench dates a boot to within this time
BEGINNING, END = "beginning", "end"
EdgeName = tuple[str, str]  # the fault's id, and one of those


@dataclass
class FollowedFault:
    """A fault whose end the probes still wait for.

    planned_s: when its switching began. due_end_s: when its duration is over; None until it has acted.
    """

    planned_s: float
    avoided_boards: Collection[str]
    due_end_s: float | None = None
    records: list[FaultRecord] = field(default_factory=list)


class FaultEdges:
    """The follower of the faults' records. Its methods run in the clients' task, and its times are that task's.

    on_edge: is called with an edge's name whenever the probes should be dense for it from now on.
    """

    def __init__(self, loop: RequestLoop, on_edge: Callable[[EdgeName, Edge], None]) -> None:
        self._loop = loop
        self._on_edge = on_edge
        self._faults: dict[str, FollowedFault] = {}  # those that have begun, and are not healed
        # (kind, board) -> how long after its command the last fault acted there, at the earliest and at the latest.
        self._switch_delays_s: dict[tuple[str, str], tuple[float, float]] = {}
        # (kind, board) -> how long after its duration the last fault ended there, as with a boot.
        self._end_delays_s: dict[tuple[str, str], float] = {}

    def expect_fault(self, fault: PlannedFault, due_s: float) -> None:
        def ask_unless_begun() -> None:
            if fault.id not in self._faults:
                self._note_edge((fault.id, BEGINNING), acts_s, fault.boards)

        earliest_s, _latest_s = self._foresee_switch_s(fault.kind, fault.boards)
        acts_s = due_s + earliest_s
        self._call_ahead_of(acts_s, ask_unless_begun)

    def follow_record(self, fault: PlannedFault, record: FaultRecord) -> None:
        if record.stage is FaultStage.PLANNED:
            avoided_boards = find_avoided_boards(describe_as_applied(fault, record))
            self._faults[fault.id] = FollowedFault(self._to_task_s(record.at_ns), avoided_boards)
        if (followed := self._faults.get(fault.id)) is None:
            return
        followed.records.append(record)

        # Applying a fault such as a trap only arms it. It has acted when it is proven.
        is_triggered = kind_named(fault.kind).power_effect == OFF_WHEN_TRIGGERED
        acting_stages = (FaultStage.PROVEN, FaultStage.UNPROVEN) if is_triggered else (FaultStage.APPLIED,)
        if record.stage is FaultStage.PLANNED:
            self._expect_switch(fault, followed, record.boards)
        elif record.stage in acting_stages and followed.due_end_s is None:
            acted_s = self._to_task_s(record.at_ns) if is_triggered else self._learn_switch(fault, followed)
            self._note_edge((fault.id, BEGINNING), acted_s, followed.avoided_boards)
            self._expect_end(fault, followed, record)
        elif record.stage is FaultStage.HEALED:
            self._note_end(fault, self._faults.pop(fault.id), record.boards)

    # The beginning.

    def _foresee_switch_s(self, kind: str, boards: Collection[str]) -> tuple[float, float]:
        """How long after its command the fault will act on the first of its boards, at the earliest and the latest."""
        delays_s = [self._switch_delays_s.get((kind, board), (0.0, MAX_SWITCHING_S)) for board in boards or [""]]
        return min(earliest_s for earliest_s, _ in delays_s), min(latest_s for _, latest_s in delays_s)

    def _expect_switch(self, fault: PlannedFault, followed: FollowedFault, boards: Collection[str]) -> None:
        def ask_unless_acted() -> None:
            if fault.id in self._faults and followed.due_end_s is None:
                acts_s = followed.planned_s + latest_s + SWITCH_JITTER_S
                self._note_edge((fault.id, BEGINNING), acts_s, followed.avoided_boards)

        earliest_s, latest_s = self._foresee_switch_s(fault.kind, boards)
        self._call_ahead_of(followed.planned_s + earliest_s, ask_unless_acted)

    def _learn_switch(self, fault: PlannedFault, followed: FollowedFault) -> float:
        """Keeps the delays of a fault that has just been applied. Returns when it had surely begun."""
        applied = followed.records[-1]
        spans_ns = dict.fromkeys(applied.boards or [""], (followed.records[0].at_ns, applied.at_ns))
        spans_ns |= {change.board: (change.earliest_ns, change.latest_ns) for change in observed_changes([applied])}
        for board, span_ns in spans_ns.items():
            earliest_s, latest_s = (self._to_task_s(at_ns) - followed.planned_s for at_ns in span_ns)
            self._switch_delays_s[fault.kind, board] = max(0.0, earliest_s), min(MAX_SWITCHING_S, latest_s)
        beginning = date_beginning(followed.records, is_triggered=False)
        return self._to_task_s(beginning.latest_ns if beginning else applied.at_ns)

    # The end.

    def _expect_end(self, fault: PlannedFault, followed: FollowedFault, record: FaultRecord) -> None:
        def ask_unless_healed() -> None:
            if fault.id in self._faults:
                self._note_edge((fault.id, END), end_s + doubt_s, followed.avoided_boards)

        # The duration counts from the last switch.
        in_effect_ns = max((change.latest_ns for change in observed_changes([record])), default=record.at_ns)
        followed.due_end_s = self._to_task_s(in_effect_ns) + fault.held_s
        delay_s = max(self._end_delays_s.get((fault.kind, board), 0.0) for board in record.boards or [""])
        end_s = followed.due_end_s + delay_s

        # A rig that is slow to begin a fault is less sure of its end, too.
        doubt_s = min(MAX_END_DOUBT_S, self._to_task_s(record.at_ns) - followed.planned_s)
        self._call_ahead_of(end_s - (doubt_s if delay_s > doubt_s else 0.0), ask_unless_healed)

    def _note_end(self, fault: PlannedFault, followed: FollowedFault, boards: Collection[str]) -> None:
        """The record may come long after the end, since some heals take time to confirm."""
        end = date_end(followed.records)
        assert end is not None
        self._note_edge((fault.id, END), self._to_task_s(end.latest_ns), followed.avoided_boards)
        if followed.due_end_s is None:
            return

        # A fault on several boards ends with the slowest, and so says little about each of them.
        delay_s = max(0.0, self._to_task_s(end.earliest_ns) - followed.due_end_s)
        for board in boards or [""]:
            known_s = self._end_delays_s.get((fault.kind, board), delay_s)
            self._end_delays_s[fault.kind, board] = min(known_s, delay_s) if len(boards) > 1 else delay_s

    # Time.

    def _to_task_s(self, at_ns: int) -> float:
        return self._loop.task.now_s() - (self._loop.now_ns() - at_ns) / 1e9

    def _call_ahead_of(self, edge_s: float, action: Callable[[], None]) -> None:
        self._loop.task.call_at(edge_s - ONSET_LEAD_S - self._loop.lead_s, action)

    def _note_edge(self, name: EdgeName, acts_s: float, avoided_boards: Collection[str]) -> None:
        self._on_edge(name, Edge(self._loop.task.now_s(), acts_s, avoided_boards))


def describe_as_applied(fault: PlannedFault, record: FaultRecord) -> PlannedFault:
    """The fault with the boards that it has hit, which a selector or the absence of others may have decided."""
    return replace(fault, boards=record.boards, parameters=record.evidence.get("parameters", fault.parameters))


def find_avoided_boards(fault: PlannedFault) -> set[str]:
    """The boards that the fault may keep from answering."""
    groups = fault.parameters.get("groups")
    return set(fault.boards) - set(max(groups, key=len) if groups else ())
