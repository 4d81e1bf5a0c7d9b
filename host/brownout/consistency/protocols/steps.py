"""The words in which a model describes its closing examination. execution/examination.py carries it out."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol

from ...history.types import CLOSING as CLOSING
from ...history.types import Operation

Acceptance = Callable[[Operation], bool]
MAX_KEY_BYTES, MAX_VALUE_BYTES = 32, 64
MAX_AMOUNT = 999_999_999
SPARSE_AMOUNT = 2**29 + 1  # too much for any account, but only 1 for firmware that drops its high bits
LIMIT_TURNS = 3  # one in so many brief examinations goes to the limits
MAX_CHEAP_KEYS = 32  # a larger store is costly to fill
FILLING_TURNS = 7  # the same for filling a table, which costs more
COSTLY_FILLING_TURNS = 4  # a large table is filled in only one of so many of those
FIRST_FILLING_TURNS = 4  # after so many, the same holds for a small table: filling it again seldom shows anything new
MAX_COPY_AGE_NS = 300_000_000


def is_ok(operation: Operation) -> bool:
    return operation.status == "ok"


def has_status(*statuses: str) -> Acceptance:
    return lambda operation: operation.status in statuses


def is_answered(operation: Operation) -> bool:
    return operation.answered is not None


@dataclass(frozen=True)
class Step:
    """A request to one board, which is made again until `accepts` is true of its answer, or the time is up.

    Whether an accepted answer is right is for the model to say.
    must: what the board has failed to do if the time is up, if that is more than to serve the operation.
    spreads: it waits for boards to converge, and gets the time for that. extra_s: further time that it may need.
    is_generated: the arguments that it leaves empty are made as for the load, and the request is not kept up for long.
    is_doubled: the board gets the request twice, and has to apply it once. Scripts that begin at the same time send
    their first requests between the two.
    is_from_new_client: the script goes on as a client that no board has heard of.
    follows_copy_of: the board first gets a late copy of that earlier request, which must change nothing.
    loses_first_answer: the client ignores the first answer and asks again, so the repetition's answer counts.
    """

    board: str
    operation: str
    key: str
    value: str | None = None
    expected: str | None = None
    accepts: Acceptance = is_ok
    must: str = ""
    spreads: bool = False
    extra_s: float = 0.0
    is_generated: bool = False
    is_doubled: bool = False
    is_from_new_client: bool = False
    follows_copy_of: Operation | None = None
    loses_first_answer: bool = False


Script = Generator[Step, Operation, None]  # one client's steps; it is sent each accepted answer


class Examiner(Protocol):
    """is_brief: a search runs thousands of examinations, so each does only a part, which depends on `seed`.
    is_night: the run was so long that a costly examination hardly adds to it.
    wiped_boards: those that have lost a journal in this run.
    has_converged: the boards' own reports say that they hold the same.
    """

    is_brief: bool
    is_night: bool
    seed: int
    wiped_boards: frozenset[str]
    has_converged: bool

    @property
    def sync_lap_s(self) -> float | None:
        """The time in which each board syncs its gossip store with every other; None if it need not, or cannot."""

    def run(self, scripts: Iterable[Script]) -> None:
        """Runs the scripts, several at a time. Does nothing once a step of the examination has failed."""

    def read_everywhere(self, reads: Sequence[tuple[str, str]], must_agree: bool) -> None:
        """Asks every board for each (operation, key), and again for those on which the boards differ."""


def own_key(board: str) -> str:
    """A key that only the examination of this board uses."""
    return f"exam-{board}"[:28]


def pick_limit_board(examiner: Examiner, boards: Sequence[str]) -> list[str]:
    """The one board that gets the longest keys and values, and the largest amounts. A search picks one now and then."""
    turn, is_skipped = divmod(examiner.seed, LIMIT_TURNS) if examiner.is_brief else (examiner.seed, 0)
    return [] if is_skipped else [boards[turn % len(boards)]]


def pick_filling_board(examiner: Examiner, boards: Sequence[str], is_costly: bool = False) -> list[str]:
    """The one board whose tables are filled to their limits. Only a search does so: an ESP32 lacks the memory."""
    turn, is_skipped = divmod(examiner.seed + 1, FILLING_TURNS)
    is_rationed = is_costly or turn > FIRST_FILLING_TURNS
    is_due = examiner.is_brief and not is_skipped and (not is_rationed or turn % COSTLY_FILLING_TURNS == 1)
    return [boards[turn % len(boards)]] if is_due else []


def write_over_late_copy(board: str, write: str, read: str, key: str, values: tuple[str, str]) -> Script:
    """Two clients write, and then a copy of the first request arrives. The read must not show it a second time."""
    first = yield Step(board, write, key, values[0], spreads=True)
    second = yield Step(board, write, key, values[1], is_from_new_client=True)
    # A board may forget its clients' requests when it restarts, and no restart fits into so short a time.
    if (second.finished_ns or 0) - first.invoked_ns < MAX_COPY_AGE_NS:
        yield Step(board, read, key, follows_copy_of=first)


def longest_texts(size: int) -> tuple[str, str]:
    """Two texts of that many bytes, which differ only in the last. They hold a separator, and a two-byte letter."""
    stem = "exam-µ:".ljust(size - 2, ".")
    return f"{stem}1", f"{stem}2"


LONGEST_KEYS, LONGEST_VALUES = longest_texts(MAX_KEY_BYTES), longest_texts(MAX_VALUE_BYTES)


def send_malformed(examiner: Examiner, board: str, operation: str, value: str | None, key: str = "") -> None:
    """One request that a board has to turn down, and survive."""

    def script() -> Script:
        yield Step(board, operation, key or own_key(board), value, accepts=is_answered)

    examiner.run([] if examiner.is_brief else [script()])


def next_board(boards: Sequence[str], board: str) -> str:
    return boards[(boards.index(board) + 1) % len(boards)]


def sample(examiner: Examiner, items: Sequence[str], count: int = 1) -> list[str]:
    """All of the items, or `count` of them in a brief examination."""
    if not examiner.is_brief or len(items) <= count:
        return list(items)
    return [items[(examiner.seed + offset) % len(items)] for offset in range(count)]
