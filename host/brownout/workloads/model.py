"""What a model is made of, and what its judges have in common. Pure: operations in, problems out."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

from ..history.types import Operation, Outcome
from ..protocols.operations import ClientOperation, Turn

ONLY = "all"  # the key of models that have no keys
EVENTUAL, STRONG = "eventual", "strong"  # whether a read may miss what was acknowledged before it began


def only(_turn: Turn) -> str:
    return ONLY


@dataclass(frozen=True)
class Problem:
    """What no sound system answers. late: it may yet come right, if boards had no time to tell each other."""

    detail: str
    evidence: tuple[Operation, ...]
    late: bool = False


Judge = Callable[..., Iterator[Problem]]  # of a Sequence[Operation]


@dataclass(frozen=True)
class Model:
    """name: also of its check. operations: what clients may ask for. judge: finds what is wrong with the answers; None
    where checks of the operations themselves do. settles: boards come to the same answer in time, so that each of them
    is read at the end until they do; then the first operation writes, and the second one reads. levels: of consistency,
    of which a campaign may name one; the judge then takes it as `level`.
    """

    name: str
    operations: tuple[ClientOperation, ...]
    judge: Judge | None = None
    settles: bool = False
    levels: tuple[str, ...] = ()


def of_kind(operations: Iterable[Operation], *names: str) -> list[Operation]:
    """Those that have happened or may have."""
    return [item for item in operations if item.operation in names and item.outcome is not Outcome.FAIL]


def answered(operations: Iterable[Operation], *names: str) -> list[Operation]:
    return [item for item in operations if item.operation in names and item.outcome is Outcome.OK]


def ended_ns(item: Operation) -> int:
    """When it was over, as far as its client knows."""
    return item.invoked_ns if item.finished_ns is None else item.finished_ns


def closing(operations: Sequence[Operation], write: str, read: str) -> dict[str, list[Operation]]:
    """Board -> the reads that it answered after the last write had ended, in their order."""
    writes = [item for item in operations if item.operation == write]
    quiet_ns = max(map(ended_ns, writes), default=0)
    found: dict[str, list[Operation]] = {}
    for item in answered(operations, read):
        if item.invoked_ns >= quiet_ns:
            found.setdefault(item.answered or item.board, []).append(item)
    return found


def differing(last: dict[str, Operation], what: Callable[[Operation], object]) -> Iterator[Problem]:
    """Says that boards do not come to the same answer."""
    boards = sorted(last)
    for board in boards[1:]:
        if what(last[board]) != what(last[boards[0]]):
            told = f"{boards[0]} and {board} still answer differently at the end"
            yield Problem(told, (last[boards[0]], last[board]), late=True)
            return
