"""Goes back from a violation, along the messages and the boards' own steps that led to it. Must not simulate."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from functools import cached_property
from typing import Any

from brownout_node.core import codec, schema
from brownout_node.core.errors import MessageError

from ....config.faults.kinds import KINDS
from ....config.faults.planned import PlannedFault
from ....history.causes import CauseStep
from ....history.evidence_types import EvidenceType, acting_board, evidence_time_s, evidence_type
from ....history.types import FaultStage, History
from ....protocols.registry import MESSAGES, OPERATIONS
from ....util.value_changes import describe_differing_values, describe_value_changes, format_value, has_shrunk
from .trace import LostMessage, Trace, TracedStep, Values

ROUNDING_NS = 1000  # of the times in evidence
MAX_BUSY_NS = 60_000_000  # a message may wait so long for a board that is erasing its flash
MAX_LOST_KINDS = 2  # so many kinds of message are named for a fault
MAX_SENDERS = 2  # the path shows so many of the messages that led to each other


class CausalPath:
    """check: the one that failed, as in verdict.json. `steps` are those that can have influenced its violation."""

    def __init__(
        self, trace: Trace, history: History, faults: Sequence[PlannedFault], check: Mapping[str, Any]
    ) -> None:
        self._trace, self._history, self._faults = trace, history, faults
        self._zero_ns: int = history.manifest["began_ns"]
        self._finding, proof = check["earliest"], check["first"].get("proof", ())
        self._is_overdue = any(evidence_type(entry) is EvidenceType.DEADLINE for entry in proof)
        own_entries = [entry for entry in proof if acting_board(entry) == self._finding["board"]]
        last_entry = max(own_entries, key=evidence_time_s, default=None)
        self.offence = None if self._is_overdue or last_entry is None else self._find_step(last_entry)
        until_ns = self.offence.at_ns if self.offence else self._to_ns(check["first"]["at_s"])
        self._earlier_steps = [step for step in trace.steps if step.at_ns <= until_ns]
        self._losses = [loss for loss in trace.losses if loss.at_ns <= until_ns]
        # Where something did not happen, any board may be the reason.
        boards = {*map(acting_board, proof)} if self.offence else {*history.board_names().values()}
        self.steps = self._list_causal_past(boards)

    def _to_ns(self, at_s: float) -> int:
        return self._zero_ns + round(at_s * 1e9) + ROUNDING_NS

    def _to_s(self, at_ns: int) -> float:
        return round((at_ns - self._zero_ns) / 1e9, 6)

    def _has_effect(self, step: TracedStep) -> bool:
        return step.has_output or bool(step.changed_names)

    def _find_step(self, entry: Mapping[str, Any]) -> TracedStep | None:
        """The step that a piece of evidence shows. An answer has none, since only its arrival is dated."""
        steps = [step for step in self._trace.steps if step.board == acting_board(entry) and self._has_effect(step)]
        if evidence_type(entry) is EvidenceType.EVENT and entry.get("sequence"):
            of_boot = (step for step in steps if step.last_event[0] == entry.get("boot"))
            return next((step for step in of_boot if step.last_event[1] >= entry["sequence"]), None)
        at_ns = self._to_ns(evidence_time_s(entry))
        steps = [step for step in steps if 0 <= at_ns - step.at_ns <= 2 * ROUNDING_NS]
        observed = [step for step in steps if not self._trace.observed_names.isdisjoint(step.changed_names)]
        return next(reversed(steps if "error" in entry else observed or steps), None)

    def _list_causal_past(self, boards: Collection[str]) -> list[TracedStep]:
        """The latest first. A message that had no effect on its receiver leads no further."""
        horizons = dict.fromkeys(boards, len(self._trace.steps))  # by board: the index of its last step that counts
        past = []
        for step in reversed(self._earlier_steps):
            if step.index <= horizons.get(step.board, -1) and self._has_effect(step):
                past.append(step)
                if step.sender is not None:
                    horizons[step.sender.board] = max(horizons.get(step.sender.board, -1), step.sender.index)
        return past

    # The faults on the path.

    def list_effects(self) -> list[CauseStep]:
        """The boots and the copies of messages on the path, the most unusual first."""
        effects = (step for step in self.steps if step.is_repeat or self._find_fault(step))
        return [self.describe(step) for step in sorted(effects, key=self._rank_by_rarity)]

    def _rank_by_rarity(self, step: TracedStep) -> tuple[bool, bool, int]:
        """A bug is more likely in a step that takes an observed value back, or that has few like it in the run."""
        sort = self._describe_sort(step)
        return not self._trace.list_changes(step), not self._is_setback(step), self._sort_counts[sort]

    def _is_setback(self, step: TracedStep) -> bool:
        observed = self._trace.observed_names.intersection(step.changed_names)
        return any(has_shrunk(step.old[name], step.new[name]) for name in observed)

    def _describe_sort(self, step: TracedStep) -> tuple[object, ...]:
        changes = ((name, has_shrunk(step.old[name], step.new[name])) for name in self._trace.list_changes(step))
        return _read_message(step.trigger)[0], *changes

    @cached_property
    def _sort_counts(self) -> Counter[tuple[object, ...]]:
        return Counter(self._describe_sort(step) for step in self._earlier_steps if self._trace.list_changes(step))

    def _find_fault(self, step: TracedStep) -> str:
        if not step.trigger:
            restarts = (
                record.id
                for record in reversed(self._history.faults)
                if record.stage is FaultStage.APPLIED and KINDS[record.kind].power_effect
                if step.board in record.boards and record.at_ns <= step.at_ns
            )
            return next(restarts, "")
        due_ns = self._trace.due_times_ns.get((step.board, step.trigger))
        if step.sender is None or due_ns is None or not (step.is_repeat or step.at_ns > due_ns):
            return ""
        # Of the faults that were copying such messages then, it is the one whose copy was due just before this step.
        kind, waits_ns = _read_message(step.trigger)[0], {}
        for fault in (fault for fault in self._faults if fault.kind == "duplicate"):
            filters = ("from", step.sender.board), ("to", step.board), ("kinds", kind)
            late_ns = fault.parameters.get("late_ms", 0) * 1_000_000
            if (
                fault.at_s <= self._to_s(due_ns) <= fault.at_s + fault.for_s
                and all(value in (fault.parameters.get(key) or [value]) for key, value in filters)
                and (late_ns or step.is_repeat)
                and 0 <= step.at_ns - due_ns - late_ns <= MAX_BUSY_NS
            ):
                waits_ns[fault.id] = step.at_ns - due_ns - late_ns
        return min(waits_ns, key=waits_ns.__getitem__, default="")

    # The messages that did not come.

    def list_exposing_faults(self, ids: Collection[str]) -> list[str]:
        """For each of the closest steps: the last of these faults that kept a message from its board or its sender."""
        exposing_ids = []
        for step in filter(None, (*self.closest_steps[:1], self.offence, *self.closest_steps[1:])):
            boards = step.board, (step.sender or step).board
            hits = (loss.fault for loss in self._list_losses_before(step, ids) if loss.target in boards)
            exposing_ids.append(self.find_parting_fault(step, ids) or next(hits, ""))
        return list(dict.fromkeys(filter(None, exposing_ids)))

    def find_parting_fault(self, step: TracedStep, ids: Collection[str]) -> str:
        """The last of these faults that lost a message between the step's board and its sender; empty if none did."""
        pair = {step.board, (step.sender or step).board}
        return next((one.fault for one in self._list_losses_before(step, ids) if {one.source, one.target} == pair), "")

    def _list_losses_before(self, step: TracedStep, ids: Collection[str]) -> list[LostMessage]:
        """The latest first."""
        return [one for one in reversed(self._losses) if one.fault and one.fault in ids and one.at_ns <= step.at_ns]

    def describe_losses(self) -> dict[str, str]:
        """By fault: `b2 missed vote, decide`, for the board that is closest to the violation. Rare kinds come first."""
        kind_counts = Counter(_read_message(step.trigger)[0] for step in self._earlier_steps if step.sender)
        texts = {}
        for fault in dict.fromkeys(loss.fault for loss in self._losses if loss.fault):
            losses = self._select_closest_losses(fault)
            kinds = sorted(dict.fromkeys(_read_message(loss.data)[0] for loss in losses), key=kind_counts.__getitem__)
            more = " and more" if len(kinds) > MAX_LOST_KINDS else ""
            texts[fault] = f"{losses[0].target} missed {', '.join(kinds[:MAX_LOST_KINDS])}{more}"
        return texts

    def describe_random_loss(self) -> CauseStep | None:
        if not (losses := self._select_closest_losses("")):
            return None
        last = losses[-1]
        missed_step = TracedStep(-1, last.target, last.at_ns, last.data, {}, {}, (0, 0), has_output=False)
        return {**self.describe(missed_step), "source": last.source}

    def _select_closest_losses(self, fault: str) -> list[LostMessage]:
        """The fault's losses on the way to one board: the closest to the violation that it has hit."""
        losses = [loss for loss in self._losses if loss.fault == fault]
        targets = [loss.target for loss in losses]
        boards = [*(step.board for step in self.closest_steps[:1]), self._finding["board"], *targets]
        closest = next((board for board in boards if board in targets), None)
        return [loss for loss in losses if loss.target == closest]

    # The steps that are worth telling.

    @cached_property
    def closest_steps(self) -> list[TracedStep]:
        """The rarest setback, the step that last set what the offence changes, and those whose messages led to it."""
        list_changes = self._trace.list_changes
        own_steps = [step for step in self.steps if step.board == self._finding["board"]]
        setbacks = (step for step in self.steps if step.trigger and self._is_setback(step))
        closest = sorted(setbacks, key=self._rank_by_rarity)[:1]
        if self.offence is None:
            return closest
        # Of several values, the one that changes most rarely says most.
        own_steps = [step for step in own_steps if step.index < self.offence.index]
        counts = Counter(name for step in own_steps for name in step.changed_names)
        rarest = min((name for name in list_changes(self.offence) if counts[name]), key=counts.__getitem__, default="")
        closest += [step for step in own_steps if rarest in step.changed_names][:1]
        sender = self.offence.sender
        for _ in range(MAX_SENDERS):
            if sender is not None:
                closest.append(sender)
                sender = sender.sender
        return [step for step in dict.fromkeys(closest) if step.sender or list_changes(step)]

    def describe_values(self) -> dict[str, str]:
        """For a time limit that ran out: what the late board showed then, as far as it differs from its peer's."""
        last_values = {step.board: step.new for step in self._earlier_steps}
        boards = [self._finding["board"], *self._finding["peers"][:1]]
        if not self._is_overdue or not all(board in last_values for board in boards):
            return {}
        own, *others = (last_values[board] for board in boards)
        state_names = {name for step in self._earlier_steps for name in self._trace.list_changes(step)}
        observed = self._trace.observed_names
        names = [name for name in own if name in state_names | observed]
        if others:
            names = [name for name in names if own[name] != others[0].get(name)]
            names = [name for name in names if name in observed] or names
        names = self._sort_for_reading(names, own)
        sides = [{name: last_values[board].get(name) for name in names} for board in boards]
        return dict(zip(boards, describe_differing_values(sides), strict=True)) if names else {}

    def _sort_for_reading(self, names: Sequence[str], *sides: Values) -> list[str]:
        """A screen may cut the list short, so observed values come first, and then the short ones."""
        observed = self._trace.observed_names
        lengths = {name: 0 if name in observed else sum(len(repr(side[name])) for side in sides) for name in names}
        return sorted(names, key=lengths.__getitem__)

    def describe(self, step: TracedStep) -> CauseStep:
        trigger, fields = _read_message(step.trigger)
        names = self._sort_for_reading(self._trace.list_changes(step), step.old, step.new)
        fault = self._find_fault(step)
        old, new = ({name: values[name] for name in names} for values in (step.old, step.new))
        return {
            "board": step.board,
            "at_s": self._to_s(step.at_ns),
            "trigger": trigger,
            "fields": fields,
            "source": step.sender.board if step.sender else "",
            "sent_s": self._to_s(step.sender.at_ns) if step.sender else None,
            "is_copy": step.sender is not None and (step.is_repeat or bool(fault)),
            "changes": describe_value_changes(old, new),
            "is_setback": self._is_setback(step),
            "fault": fault,
        }


def _read_message(trigger: bytes | str) -> tuple[str, str]:
    """Its kind and its fields, in words."""
    if isinstance(trigger, str):
        return trigger, ""
    try:
        *_header, kind, fields = codec.decode_message(trigger)
    except MessageError:
        return "a malformed message", ""
    if kind == schema.COMMAND:
        return f"the request {OPERATIONS.get(fields[1], fields[1])} {fields[2]}", ""
    names = [declaration.partition(":")[0] for declaration in MESSAGES[kind][2].split()]
    pairs = zip(names, fields, strict=False)
    return MESSAGES[kind][1], ", ".join(f"{name} {format_value(value)}" for name, value in pairs)
