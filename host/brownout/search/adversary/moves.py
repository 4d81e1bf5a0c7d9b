"""Carries out an adversary's moves in a running simulation, and records each as a fault or an operation.

The record must give the same run when it is a campaign's script. So every move happens at a whole millisecond, as a
scripted one does, and two requests never share one. Must not decide anything.
"""

from __future__ import annotations

import itertools
import json
import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any, NamedTuple

from ...config.campaign.fault_spec import MIN_FAULT_S
from ...config.campaign.file import Campaign, FaultSpec
from ...config.campaign.planner import FaultPlanner
from ...config.campaign.workload import PlannedOperation
from ...config.faults.kinds import KINDS
from ...config.faults.planned import PlannedFault, link_rules
from ...execution.faults.links import link_evidence
from ...execution.load.requests import PendingOperation
from ...execution.session import RunSession
from ...history.types import FaultRecord, FaultStage, Outcome
from ...labs.simulated.testbed import SimTestbed
from ...on_gateway.links.rule import LinkRule
from ...on_gateway.links.rules import HOST
from .cues import MessageSort, read_message_sort

MS_NS = 1_000_000
MIN_FAULT_MS = round(1000 * MIN_FAULT_S)
MIN_DURATION_MS = 50  # of a campaign
PLACE = "adversary"


class Arrival(NamedTuple):
    """A message that has reached a board, or was dropped on the last step of its way."""

    at_ns: int
    source: str
    data: bytes
    deliver: Callable[[bytes], None]


@dataclass(eq=False)
class Move:
    """A fault. evidence: for one of links, what its rules have counted; None as long as it has met no message."""

    spec: FaultSpec
    from_ms: int
    until_ms: int
    planned: PlannedFault
    rules: list[LinkRule] = field(default_factory=list)
    evidence: dict[str, Any] | None = None


def make_fault(kind: str, sort: MessageSort | None = None, **fields: Any) -> FaultSpec:
    """A fault without its times. sort: limits it to such messages."""
    parameters = dict(fields.pop("parameters", {}))
    if sort is not None:
        parameters |= {"body": json.loads(sort.body)} if sort.body else {"kinds": (sort.kind,)}
    return FaultSpec(PLACE, kind, 0.0, 0.0, parameters=parameters, **fields)


class Moves:
    """Create it when the campaign begins. All times are milliseconds since then."""

    def __init__(
        self, campaign: Campaign, session: RunSession, testbed: SimTestbed, excluded_kinds: frozenset[str]
    ) -> None:
        self._excluded_kinds = excluded_kinds
        self.boards = testbed.names
        self.active_cuts: list[Move] = []
        self.arrivals: dict[str, dict[MessageSort, list[Arrival]]] = {board: {} for board in self.boards}
        self.started_requests: list[tuple[PlannedOperation, PendingOperation]] = []
        self.workload = session.workload
        self._campaign, self._session, self._testbed = campaign, session, testbed
        self._engine, self._network = testbed.engine, testbed.world.network
        self._began_ns: int = session.manifest["began_ns"]
        self._planner = FaultPlanner(campaign, session.plan.boards, Random(0))
        self._moves: list[Move] = []
        self._operations = list(campaign.workload.operations)
        self._repeats: dict[float, dict[str, float]] = {}  # an operation's `at_s` -> its `again`
        self._request_times_ms = {math.ceil(round(1000 * entry.at_s, 3)) for entry in self._operations}
        self._late_times_ms: set[int] = set()
        self._network.arrival_listener = self._on_arrival
        self.workload.scripted.on_start = lambda entry, pending: self.started_requests.append((entry, pending))

    @property
    def next_ms(self) -> int:
        """The earliest time for a move."""
        return (self._engine.now_ns - self._began_ns) // MS_NS + 1

    @property
    def last_move_ms(self) -> int:
        return max([0, *self._request_times_ms, *(move.until_ms for move in self._moves)])

    @property
    def served_count(self) -> int:
        """How many requests have succeeded."""
        return self._session.answers.ok_count

    @property
    def request_count(self) -> int:
        return len(self._operations)

    def call_at(self, at_ms: int, function: Callable[..., None], *arguments: Any) -> None:
        self._engine.call_at(self._began_ns + at_ms * MS_NS + 1, function, *arguments)

    # Links.

    def cut(self, spec: FaultSpec, for_ms: int, after_ms: int = 0) -> None:
        """Applies a fault of links. Without `after_ms`, it meets what a board is sending in this step."""
        if spec.kind in self._excluded_kinds:
            return
        from_ms = self.next_ms + after_ms
        move = self._add_move(spec, from_ms, from_ms + max(MIN_FAULT_MS, for_ms))
        move.rules = link_rules(move.planned, move.planned.boards, self.boards)
        self.active_cuts.append(move)
        self.call_at(from_ms, self._network.apply_link_rules, move.rules)
        self.call_at(move.until_ms, self._lift, move)

    def heal(self) -> None:
        """Ends all cuts, as soon as each has lasted as long as a fault must."""
        for move in self.active_cuts:
            until_ms = max(self.next_ms, move.from_ms + MIN_FAULT_MS)
            if until_ms < move.until_ms:
                move.until_ms = until_ms
                self.call_at(until_ms, self._lift, move)
        self.active_cuts.clear()

    def _lift(self, move: Move) -> None:
        rule_ids = [rule.id for rule in move.rules]
        counts = self._testbed.link.counts(rule_ids)
        if any(count.matched for count in counts):
            move.evidence = link_evidence(counts)
        self._network.clear_link_rules(rule_ids)
        if move in self.active_cuts:
            self.active_cuts.remove(move)

    def _add_move(self, spec: FaultSpec, from_ms: int, until_ms: int) -> Move:
        planned = self._planner.plan_fault(with_times(spec, from_ms, until_ms))
        self._moves.append(Move(spec, from_ms, until_ms, replace(planned, id=f"move{len(self._moves)}")))
        return self._moves[-1]

    # Messages of the past.

    def _on_arrival(self, source: str, target: str, data: bytes, deliver: Callable[[bytes], None]) -> None:
        if source != HOST and target != HOST and (sort := read_message_sort(data)) is not None:
            self.arrivals[target].setdefault(sort, []).append(Arrival(self._engine.now_ns, source, data, deliver))

    def list_old_arrivals(self, target: str, sort: MessageSort) -> list[Arrival]:
        """Those that are old enough for `copy_late`."""
        limit_ns = self._began_ns + (self.next_ms - MIN_FAULT_MS) * MS_NS
        return [arrival for arrival in self.arrivals[target][sort] if arrival.at_ns < limit_ns]

    def copy_late(self, target: str, sort: MessageSort, original: Arrival, sources: Sequence[str]) -> None:
        """Delivers again what these boards sent together with an earlier message.

        The record has it as a fault at the time of the originals, which could not change the run until now.
        """
        from_ms = (original.at_ns - self._began_ns) // MS_NS
        until_ms = from_ms + MIN_FAULT_MS
        if from_ms < 1 or until_ms >= self.next_ms:
            return
        from_ns, until_ns = (self._began_ns + at_ms * MS_NS for at_ms in (from_ms, until_ms))
        # A fault selects a program's messages by their body, or else takes them all.
        originals = [
            arrival
            for other_sort, arrivals in self.arrivals[target].items()
            if other_sort == sort or (other_sort.kind == sort.kind and not sort.body)
            for arrival in arrivals
            if from_ns <= arrival.at_ns < until_ns and arrival.source in sources
        ]
        # Copies with the same delay could arrive in the same nanosecond, and then in another order than in the script.
        late_ms = reserve_next(self._late_times_ms, self.next_ms - from_ms)
        for arrival in originals:
            self._network.deliver_late_copy(arrival.at_ns, late_ms, arrival.deliver, arrival.data)
        senders = tuple(sorted({arrival.source for arrival in originals}))
        parameters = {"from": senders, "to": (target,), "copies": 1, "late_ms": late_ms}
        self._add_move(make_fault("duplicate", sort, parameters=parameters), from_ms, until_ms).evidence = {}

    # Power.

    def restart(self, boards: Sequence[str], kind: str) -> None:
        """kind: a fault of power, which lasts as briefly as it can."""
        for_ms = MIN_FAULT_MS if KINDS[kind].has_duration else 0
        move = self._add_move(make_fault(kind, select=tuple(boards)), self.next_ms, self.next_ms + for_ms)
        self._session.injector.schedule_fault(move.planned)

    # Clocks.

    def disturb_clock(self, spec: FaultSpec) -> None:
        """spec: has its times, which may lie ahead."""
        from_ms = max(self.next_ms, round(1000 * spec.at_s))
        for_ms = max(MIN_FAULT_MS, round(1000 * spec.for_s)) if KINDS[spec.kind].has_duration else 0
        if spec.kind not in self._excluded_kinds:
            self._session.injector.schedule_fault(self._add_move(spec, from_ms, from_ms + for_ms).planned)

    # Clients.

    def request(self, client: int, operation: str, key: str, board: str) -> None:
        at_ms = reserve_next(self._request_times_ms, self.next_ms)
        self._operations.append(PlannedOperation(at_ms / 1e3, client, operation, key, boards=(board,)))
        self.workload.extend_script(self._operations[-1])

    def repeat_request(self, entry: PlannedOperation, pending: PendingOperation, board: str) -> None:
        """Sends an earlier request to a board again, unless it was refused: it might then succeed after all."""
        delays_s = self._repeats.setdefault(entry.at_s, {})
        if pending.has_ended and pending.operation.outcome is not Outcome.FAIL and board not in delays_s:
            at_ms = reserve_next(self._request_times_ms, self.next_ms)
            delays_s[board] = round(at_ms / 1e3 - entry.at_s, 3)
            self.workload.repeat_request(pending, board, delays_s[board])

    # The record.

    def _list_effective_moves(self) -> list[Move]:
        """In the order of a plan. A cut that has met no message has changed nothing."""
        moves = (move for move in self._moves if move.evidence is not None or not move.rules)
        return sorted(moves, key=lambda move: move.from_ms)

    def finish(self) -> Campaign:
        """Returns the record. If the run has ended before its adversary, the cuts that remain end now."""
        for move in self._moves:
            if move.rules and move.until_ms >= self.next_ms:
                move.until_ms = max(self.next_ms, move.from_ms + MIN_FAULT_MS)
                self._lift(move)
        operations = [replace(entry, again=self._repeats.get(entry.at_s, entry.again)) for entry in self._operations]
        operations.sort(key=lambda entry: entry.at_s)
        faults = tuple(with_times(move.spec, move.from_ms, move.until_ms) for move in self._list_effective_moves())
        duration_ms = max(round((self._engine.now_ns - self._began_ns) / MS_NS), self.last_move_ms, MIN_DURATION_MS)
        return replace(self._campaign.doing(operations), faults=faults, duration_s=duration_ms / 1e3)

    def iter_fault_records(
        self, faults: Sequence[PlannedFault], injected: Sequence[FaultRecord]
    ) -> Iterator[FaultRecord]:
        """The records that the script would give. faults: those of its plan. injected: this run's records."""
        for move, fault in zip(self._list_effective_moves(), faults, strict=True):
            if move.evidence is None:
                yield from (replace(record, id=fault.id) for record in injected if record.id == move.planned.id)
                continue
            from_ns, until_ns = (self._began_ns + at_ms * MS_NS for at_ms in (move.from_ms, move.until_ms))
            support = str(self._testbed.support(fault.kind))
            for stage, at_ns, evidence in (
                (FaultStage.PLANNED, from_ns, {}),
                (FaultStage.APPLIED, from_ns, {}),
                (FaultStage.PROVEN, until_ns, move.evidence),
                (FaultStage.HEALED, until_ns, {}),
            ):
                yield FaultRecord(fault.id, fault.kind, stage, at_ns, from_ns, fault.boards, support, evidence)


def with_times(spec: FaultSpec, from_ms: int, until_ms: int) -> FaultSpec:
    return replace(spec, at_s=from_ms / 1e3, for_s=(until_ms - from_ms) / 1e3)


def reserve_next(reserved: set[int], lowest: int) -> int:
    """Returns the lowest number from this one up that is not reserved yet, and reserves it."""
    number = next(number for number in itertools.count(lowest) if number not in reserved)
    reserved.add(number)
    return number
