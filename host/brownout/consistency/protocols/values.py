"""The values that a key can have, given the answers so far. Each class keeps a bounded state.

A write that got no answer may take effect at any later time, or never.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from ...history.types import Operation, Outcome
from .model import NEVER_NS, RequestId, answerer, request_id

MAX_WRITES = 128  # per key. If more can be read, the oldest is dropped and values that are not known go unjudged
MAX_SUMS = 512  # beyond this many possible sums, any number between the lowest and the highest passes


@dataclass(eq=False)
class Write:
    """operation: None for the state in which a key begins. replaced_ns: since when no read can return it."""

    value: str | None
    operation: Operation | None = None
    acknowledged_ns: int = NEVER_NS
    replaced_ns: int = NEVER_NS
    held_ns: dict[str, int] = field(default_factory=dict)  # board -> since when it is known to have had this write
    beaten: dict[str, tuple[int, Operation]] = field(default_factory=dict)  # board -> since when it has a newer one


class WriteList:
    def __init__(self) -> None:
        self.writes = [Write(None, acknowledged_ns=-1)]
        self.has_overflowed = False

    def begin_write(self, operation: Operation, value: str | None) -> None:
        self.writes.append(Write(value, operation))
        if len(self.writes) > MAX_WRITES:
            del self.writes[0]
            self.has_overflowed = True

    def settle_write(self, operation: Operation) -> Write | None:
        """Drops a write that has failed. Returns one that is acknowledged."""
        write = next((write for write in reversed(self.writes) if write.operation is operation), None)
        if write is not None and operation.outcome is Outcome.FAIL:
            self.writes.remove(write)
        return write if operation.outcome is Outcome.OK else None


class StrongRegister(WriteList):
    """A key of a log: a read returns the last write that ended before it began, or one that overlaps either."""

    def end_write(self, operation: Operation, now_ns: int, horizon_ns: int) -> None:
        if (write := self.settle_write(operation)) is not None:
            write.acknowledged_ns = now_ns
            for other in self.writes:
                if other.acknowledged_ns < operation.invoked_ns:
                    other.replaced_ns = min(other.replaced_ns, now_ns)
            self.writes = [other for other in self.writes if other.replaced_ns >= horizon_ns]

    def can_hold(self, value: str | None, since_ns: int) -> bool:
        return self.has_overflowed or any(
            write.value == value and write.replaced_ns > since_ns for write in self.writes
        )

    def can_be_set(self, since_ns: int) -> bool:
        return self.has_overflowed or any(
            write.value is not None and write.replaced_ns >= since_ns for write in self.writes
        )


class EventualRegister(WriteList):
    """A key that every board writes by itself, and of whose writes the latest by the boards' clocks wins.

    Clients do not know those clocks. They know that a board's write beats all that the board had, and that a board
    never goes back.
    """

    def __init__(self, boards: Iterable[str]) -> None:
        super().__init__()
        self.writes[0].held_ns = dict.fromkeys(boards, -1)

    def end_write(self, operation: Operation, now_ns: int, is_kept: bool) -> None:
        if (write := self.settle_write(operation)) is not None and is_kept:
            self._note_held(write, operation, now_ns)

    def _note_held(self, write: Write, operation: Operation, now_ns: int) -> None:
        board = answerer(operation)
        for other in self.writes:
            if other is not write and other.held_ns.get(board, NEVER_NS) <= operation.invoked_ns:
                other.beaten.setdefault(board, (now_ns, operation))
        write.held_ns.setdefault(board, now_ns)

    def forget_board(self, board: str) -> None:
        """A board without its journal may hold anything again, and what it wrote may come back after a delete."""
        for write in self.writes:
            write.beaten.pop(board, None)
            write.held_ns.pop(board, None)
            if write.operation is not None and write.operation.board == board:
                write.beaten.clear()

    def judge_read(
        self, read: Operation, now_ns: int, is_kept: bool, is_final: bool
    ) -> tuple[str, Operation | None] | None:
        """Returns why the result is wrong, and the operation that shows it. is_final: all boards have returned it."""
        writes = [write for write in self.writes if write.value == read.result]
        if self.has_overflowed and (read.result is None or not writes):
            return None
        if not writes:
            return "which no client has written there", None
        board, newer = answerer(read), None
        for write in writes:
            beaten = write.beaten.values() if is_final else filter(None, (write.beaten.get(board),))
            newer = next((operation for since_ns, operation in beaten if since_ns <= read.invoked_ns), None)
            if newer is None:
                if len(writes) == 1 and is_kept and read.result is not None:
                    self._note_held(write, read, now_ns)
                return None
        assert newer is not None
        return f"although {answerer(newer)} had replaced that", newer


class Sums:
    """All sums of some of the amounts that were added."""

    def __init__(self) -> None:
        self.lowest = self.highest = 0
        self.values: set[int] | None = {0}  # None if there are too many

    def add(self, amount: int) -> None:
        self.lowest, self.highest = self.lowest + min(0, amount), self.highest + max(0, amount)
        if self.values is not None:
            self.values |= {value + amount for value in self.values}
            self.values = self.values if len(self.values) <= MAX_SUMS else None

    def __contains__(self, total: int) -> bool:
        return self.lowest <= total <= self.highest if self.values is None else total in self.values


class Tally:
    """A number to which operations add amounts, each at one instant between its request and its answer."""

    def __init__(self, initial: int = 0) -> None:
        self.settled = initial
        self.in_doubt = Sums()
        self._recent: dict[RequestId, tuple[int, int]] = {}  # -> (amount, when it was acknowledged)

    def begin_change(self, operation: Operation, amount: int) -> None:
        self._recent[request_id(operation)] = amount, NEVER_NS

    def end_change(self, operation: Operation, now_ns: int, horizon_ns: int) -> None:
        amount, _ = self._recent.pop(request_id(operation))
        if operation.outcome is Outcome.OK:
            self._recent[request_id(operation)] = amount, now_ns
        elif operation.outcome is Outcome.INFO:
            self.in_doubt.add(amount)
        for key in [key for key, (_, acknowledged_ns) in self._recent.items() if acknowledged_ns < horizon_ns]:
            self.settled += self._recent.pop(key)[0]

    def _seen_by(self, operation: Operation) -> tuple[int, Sums]:
        """What the operation must see, and what it may see besides. Its own amount is left out."""
        certain, overlapping = self.settled, Sums()
        for key, (amount, acknowledged_ns) in self._recent.items():
            if acknowledged_ns <= operation.invoked_ns:
                certain += amount
            elif key != request_id(operation):
                overlapping.add(amount)
        return certain, overlapping

    def bounds(self, operation: Operation) -> tuple[int, int]:
        certain, overlapping = self._seen_by(operation)
        return (
            certain + overlapping.lowest + self.in_doubt.lowest,
            certain + overlapping.highest + self.in_doubt.highest,
        )

    def can_be(self, value: int, operation: Operation) -> bool:
        certain, overlapping = self._seen_by(operation)
        if overlapping.values is None:
            lowest, highest = self.bounds(operation)
            return lowest <= value <= highest
        return any(value - certain - part in self.in_doubt for part in overlapping.values)

    def pending_sums(self) -> Sums:
        sums = Sums()
        for amount, acknowledged_ns in self._recent.values():
            sums.add(amount if acknowledged_ns == NEVER_NS else 0)
        return sums

    def forget_acknowledged(self) -> None:
        """Starts again from 0, with only the operations that are pending."""
        self.settled, self.in_doubt = 0, Sums()
        self._recent = {key: change for key, change in self._recent.items() if change[1] == NEVER_NS}

    def settle_at(self, value: int) -> None:
        """Takes a value that was read when no earlier operation could take effect any more."""
        self.settled, self.in_doubt, self._recent = value, Sums(), {}


def parse_integer(text: str | None) -> int | None:
    digits = (text or "").removeprefix("-")
    return int(text or "") if digits.isascii() and digits.isdigit() else None


def parse_amount(text: str | None) -> int | None:
    """An amount in a request: a whole number of up to nine digits."""
    return parse_integer(text) if len((text or "").removeprefix("-")) <= 9 else None


def describe_range(lowest: int, highest: int) -> str:
    return str(lowest) if lowest == highest else f"certain values from {lowest} to {highest}"
