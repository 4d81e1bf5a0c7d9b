"""Boot: one board from a start until it stops. Outage: which boards one fault affected, and when."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cached_property

from brownout_node.core import schema

from ....history.events import decode_omitted_events
from ....history.types import BoardEvent, FaultRecord, ObservedChange, TrimmedBoot

LEFT_OUT_KINDS = frozenset(("left_out",))


@dataclass
class Boot:
    """The events that the host received from one boot of a board."""

    board: str
    number: int
    order: int  # 0 is the board's first
    events: list[BoardEvent]
    anew: bool = False  # the journal was lost, so the boot number does not follow from the previous one
    _of: dict[frozenset[str], list[BoardEvent]] = field(default_factory=dict, repr=False)
    trimmed: TrimmedBoot = TrimmedBoot()  # in a piece of a long run: the part of it that `events` mostly lacks

    def of(self, kinds: frozenset[str]) -> list[BoardEvent]:
        """The events of these kinds, in the board's own order; cached."""
        events = self._of.get(kinds)
        if events is None:
            events = self._of[kinds] = [event for event in self.events if event.kind in kinds]
        return events

    @cached_property
    def start(self) -> BoardEvent | None:
        """The boot event, or None if it never arrived."""
        first = self.events[0]
        return first if first.kind == "boot" else None

    @cached_property
    def lost_journal(self) -> bool:
        """Whether the journal was lost at this boot, or at an earlier boot of which no event arrived."""
        return self.anew or (self.start is not None and self.start.fields["journal"] != schema.JOURNAL_VALID)

    @cached_property
    def began_ns(self) -> int:
        """When the board started, at the latest."""
        return min(event.received_ns - event.now_ms * 1_000_000 for event in self.events)

    def done_ns(self, event: BoardEvent) -> int:
        """The latest host time at which one of this boot's events can have happened."""
        return self.began_ns + event.now_ms * 1_000_000

    @cached_property
    def left_out(self) -> dict[int, str]:
        """Number -> kind of the events that the board dropped for lack of room. No safety check needs them."""
        kind_by_sequence = {}
        for event in self.of(LEFT_OUT_KINDS):
            kind_by_sequence.update(decode_omitted_events(event.sequence, event.fields["events"]))
        return kind_by_sequence

    @cached_property
    def heard(self) -> frozenset[int]:
        """The numbers of the events that arrived, or were left out."""
        return frozenset(event.sequence for event in self.events) | self.left_out.keys()

    @cached_property
    def whole_until(self) -> int:
        """The number of the last event before the first gap; 0 if event 1 is missing."""
        last_sequence, left_out = self.trimmed.whole_until, self.left_out
        if last_sequence < self.trimmed.last_sequence:
            return last_sequence
        for event in self.recent_events:
            while last_sequence + 1 in left_out:
                last_sequence += 1
            if event.sequence != last_sequence + 1:
                break
            last_sequence = event.sequence
        return last_sequence

    @cached_property
    def recent_events(self) -> list[BoardEvent]:
        """The events after the part that was trimmed."""
        last_sequence = self.trimmed.last_sequence
        return [event for event in self.events if event.sequence > last_sequence] if last_sequence else self.events

    @property
    def is_whole(self) -> bool:
        """Whether no event is missing before the last one that arrived."""
        return self.whole_until >= self.events[-1].sequence

    def whole_after(self, sequence: int) -> bool:
        """Whether at least one event after `sequence` arrived, and none up to it is missing."""
        return self.whole_until > sequence


@dataclass(frozen=True)
class Outage:
    """The boards that one fault affected, and when. until_ns is None if the fault was never healed."""

    fault: str
    kind: str
    boards: frozenset[str]
    from_ns: int
    until_ns: int | None
    applied: FaultRecord
    cut_pairs: frozenset[tuple[str, str]] = field(default_factory=frozenset)  # directed links, proven cut by counters
    silenced: frozenset[str] = field(default_factory=frozenset)  # boards that were proven to have no link at all
    changes: tuple[ObservedChange, ...] = ()  # on rigs that run in real time: when it really took and returned things

    @cached_property
    def stops(self) -> dict[str, list[ObservedChange]]:
        """Board -> the changes that stopped it, in order."""
        stops: dict[str, list[ObservedChange]] = {}
        for change in self.changes:
            if change.is_taken and change.stops_or_starts_board:
                stops.setdefault(change.board, []).append(change)
        return stops

    def start_error_ms(self, board: str | None = None) -> float:
        """How much later than it is dated the fault may have begun: on that board, if it stopped it, or on any."""
        first_stops = [stops[0] for name, stops in self.stops.items() if board in (None, name)]
        changes = first_stops or [change for change in self.changes if change.is_taken]
        return max((change.width_ms for change in changes), default=0.0)

    def power_return_error_ms(self) -> float:
        """How much earlier than it is dated a board may have got its power back, and so begun its boot."""
        returns = (change for change in self.changes if not change.is_taken and change.resource == "power")
        return max((change.width_ms for change in returns), default=0.0)

    def overlaps(self, from_ns: int, until_ns: int) -> bool:
        return self.from_ns <= until_ns and (self.until_ns is None or self.until_ns >= from_ns)

    def span(self) -> tuple[int, int | None]:
        return self.from_ns, self.until_ns
