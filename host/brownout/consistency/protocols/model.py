"""What the models of all protocols share: what they know of a run, and how they judge an answer."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar

from ...history.types import Operation, Outcome
from ..workloads.model import WorkloadProblem
from .steps import CLOSING, Examiner

Report = Callable[[WorkloadProblem], None]
RequestId = tuple[int, int]  # client, request
NEVER_NS = 1 << 62
MAX_COUNTED_REQUESTS = 256  # more than half of any board's queue
MAX_LAG_NS = 2_000_000_000  # how much later than the first an undisturbed board may learn of a result
MAX_COUNTED_CLIENTS = 256  # more than any board keeps sessions for


@dataclass(frozen=True)
class Cluster:
    """The boards of a run, and how they are configured. A run's manifest has it.

    numbers, weights: board -> its number, and its voting weight.
    models: the names of the models that judge its answers.
    settings: the boards' timings and bounds. options: protocol -> its options, for each protocol that is loaded.
    has_own_protocols: a user's protocol runs beside them, and may use up their keys and sessions.
    has_repeats: clients send old requests again.
    own_operations: those of users' protocols in which every board answers.
    """

    numbers: Mapping[str, int]
    weights: Mapping[str, int]
    models: Sequence[str]
    settings: Mapping[str, int]
    options: Mapping[str, Mapping[str, int]]
    has_own_protocols: bool = False
    has_repeats: bool = False
    lost_boards: Sequence[str] = ()  # set only for the closing examination, which does not ask them
    own_operations: Sequence[str] = ()

    @property
    def boards(self) -> list[str]:
        return [board for board in self.weights if board not in self.lost_boards]


@dataclass(frozen=True)
class Needs:
    """What a board needs to answer a request: links to these boards, and to voters with more than this share of the
    weight. A share of 1 stands for all voters, and 0 for none."""

    share: float = 0.0
    boards: tuple[str, ...] = ()


class Circumstances:
    """What happened to the boards from outside. This class describes a run in which nothing did."""

    def was_disturbed(self, from_ns: int, until_ns: int) -> bool:
        """Whether a fault or a slow host, in that period or shortly before, may have held up any board."""
        return False

    def were_touched(self, boards: Collection[str], from_ns: int, until_ns: int) -> bool:
        """The same for these boards and the links between them."""
        return False

    def was_quiet_since(self, from_ns: int, until_ns: int) -> bool:
        """Whether nothing held up any board in just that period."""
        return True

    def was_short_of_room(self, board: str, from_ns: int, until_ns: int) -> bool:
        """Whether the board's flash or heap may have failed in that period."""
        return False

    def may_have_restarted(self, board: str, from_ns: int, until_ns: int) -> bool:
        """Whether the board may have restarted in that period, or its clock have jumped."""
        return False

    def was_malicious(self, board: str, until_ns: int) -> bool:
        return False

    def take_journal_losses(self, model: str, at_ns: int) -> Sequence[str]:
        """The boards that may have lost their journal since that model last asked."""
        return ()


def ignore_problem(_problem: WorkloadProblem) -> None:
    """Stands in for the report of a model that is paused."""


def answerer(operation: Operation) -> str:
    return operation.answered or operation.board


def request_id(operation: Operation) -> RequestId:
    return operation.client, operation.request


def _boards_asked(operation: Operation) -> set[str]:
    return {operation.board, *operation.tried, *(board for _at_ns, board in operation.repeated)}


def went_to_one_board(operation: Operation) -> bool:
    """Whether it was sent once, so that the board that answered cannot have known it from another."""
    ended_ns = operation.finished_ns or NEVER_NS
    return len(operation.tried) <= 1 and all(at_ns > ended_ns for at_ns, _board in operation.repeated)


def list_answering_boards(operation: Operation) -> list[str]:
    """The boards that have answered or refused it, and one that has passed it on to the board that answered."""
    boards = list(operation.refused_by)
    if operation.answered is not None:
        boards.append(operation.answered)
        if went_to_one_board(operation):
            boards.append(operation.board)
    return boards


class ProtocolModel:
    """A subclass follows the requests in `begin` and `end`, and gives the reasons for refusals in `can_refuse`."""

    name: ClassVar[str]
    operations: tuple[str, ...]
    needs: ClassVar[Needs] = Needs()
    passes_requests_on: ClassVar[bool] = False  # the answer may come from another board than the one that was asked
    is_slow: ClassVar[bool] = False  # a sound board may take seconds for an answer
    served_statuses: ClassVar[Mapping[str, Sequence[str]]] = {}  # operation -> its results, if there is more than `ok`

    def __init__(self, cluster: Cluster, circumstances: Circumstances, report: Report) -> None:
        self.cluster, self.circumstances, self._report = cluster, circumstances, report
        self.pending: dict[RequestId, Operation] = {}  # oldest first
        # The latest requests that a board may have queued, with their ends, and when the last one that each board
        # served was made.
        self._queued: deque[tuple[int, Operation]] = deque(maxlen=MAX_COUNTED_REQUESTS)
        self._last_served_ns: dict[str, int] = {}
        self._clients: set[int] = set()
        self.journal_lost_ns: dict[str, int] = {}  # board -> the latest time at which it may have lost its journal
        self.answer_counts: Counter[str] = Counter()  # by status
        self.now_ns = 0
        self._closing_reads: dict[tuple[str, str], dict[str, Operation]] = {}  # (operation, key) -> board -> its last

    def on_request(self, operation: Operation) -> None:
        self._advance_to(operation.invoked_ns)
        if len(self._clients) < MAX_COUNTED_CLIENTS:
            self._clients.add(operation.client)
        self.pending[request_id(operation)] = operation
        self.begin(operation)

    def on_end(self, operation: Operation, at_ns: int) -> None:
        self._advance_to(at_ns)
        if operation.status not in ("timeout", "unsent", None):
            self.answer_counts[operation.status or ""] += 1
            if not self.is_served(operation) and not self._is_refusal_explained(operation):
                self.wrong(operation, f"{operation.status}, and neither the clients' requests nor a fault explain that")
        self.end(operation)
        if self.is_served(operation) and self.is_queued(operation):
            self._last_served_ns[answerer(operation)] = operation.invoked_ns
        if self.is_queued(operation) and (self.is_served(operation) or operation.outcome is not Outcome.FAIL):
            self._queued.append((at_ns, operation))
        del self.pending[request_id(operation)]

    def pause_at(self, at_ns: int) -> None:
        self._advance_to(at_ns)
        self.circumstances, self._report = Circumstances(), ignore_problem

    def _advance_to(self, at_ns: int) -> None:
        self.now_ns = at_ns
        for board in self.circumstances.take_journal_losses(self.name, at_ns):
            self.journal_lost_ns[board] = at_ns
            self.forget_board(board)

    def is_served(self, operation: Operation) -> bool:
        return operation.status in self.served_statuses.get(operation.operation, ("ok",))

    def _is_refusal_explained(self, operation: Operation) -> bool:
        board, circumstances = answerer(operation), self.circumstances
        may_have_stopped = operation.status in ("busy", "full") and not operation.height
        return (
            self.can_refuse(operation)
            or (may_have_stopped and circumstances.was_short_of_room(board, operation.invoked_ns, self.now_ns))
            or circumstances.was_malicious(board, self.now_ns)
        )

    @property
    def client_count(self) -> int:
        return len(self._clients)

    @property
    def horizon_ns(self) -> int:
        """When the oldest pending request was made. What ended before that concerns no answer that is still to come."""
        return next(iter(self.pending.values())).invoked_ns if self.pending else self.now_ns

    def is_kept(self, operation: Operation) -> bool:
        """Whether it succeeded at a board whose journal has been safe since the request."""
        lost_ns = self.journal_lost_ns.get(answerer(operation), -1)
        return operation.outcome is Outcome.OK and lost_ns < operation.invoked_ns

    def is_queued(self, operation: Operation) -> bool:
        """Whether such a request waits in the boards' queues."""
        return True

    def shares_queues(self, operation: Operation) -> bool:
        """Whether requests to other boards may have counted towards the limit that made the board refuse this one."""
        return True

    def has_worked_off(self, board: str, operation: Operation, ended_ns: int) -> bool:
        """Whether the board no longer holds a request that ended then. Most boards work off their queue in order."""
        return ended_ns <= self._last_served_ns.get(board, -1)

    def may_be_crowded(self, operation: Operation, limit: int) -> bool:
        """Whether `limit` requests may have been waiting at the board. A fault alone is no reason to think so."""
        board = answerer(operation)
        # A board also lets go of a request soon after another has served it, unless a fault keeps that news from it.
        known_ns = -1 if self.was_disturbed(operation) else operation.invoked_ns - MAX_LAG_NS
        held = [
            other
            for ended_ns, other in self._queued
            if not self.has_worked_off(board, other, ended_ns) and (ended_ns > known_ns or not self.is_served(other))
        ]
        held += self.pending.values()
        is_shared = self.shares_queues(operation)
        held_count = sum(is_shared or board in _boards_asked(other) for other in held)
        # Boards queue some commands of their own, and old requests that come again. So half the limit is enough.
        return 2 * held_count >= limit or self.cluster.has_own_protocols

    def was_disturbed(self, operation: Operation) -> bool:
        return self.circumstances.was_disturbed(operation.invoked_ns, self.now_ns)

    def wrong(self, operation: Operation, answer: str, *evidence: Operation | None) -> None:
        """Reports an answer. answer: what the board said, and why that is wrong."""
        detail = f"{answerer(operation)} answered {operation.operation} of {operation.key!r} with {answer}"
        self._report(WorkloadProblem(detail, (*filter(None, evidence), operation)))

    def is_common_answer(self, read: Operation) -> bool:
        """Notes a read. Returns whether all boards have now given this answer in the closing examination."""
        if read.purpose != CLOSING:
            return False
        reads = self._closing_reads.setdefault((read.operation, read.key), {})
        reads[answerer(read)] = read
        return len(reads) == len(self.cluster.weights) and all(
            (other.result, other.height) == (read.result, read.height) for other in reads.values()
        )

    # For subclasses.

    def begin(self, operation: Operation) -> None:
        """Notes a request. Must not look at its outcome."""

    def end(self, operation: Operation) -> None:
        """Judges an answer, and notes its effect. Also called for a timeout."""

    def can_refuse(self, operation: Operation) -> bool:
        """Whether there is a reason for this status, which is not one of the operation's results."""
        return False

    def find_needs(self, operation: Operation) -> Needs | None:
        """What the board needs to answer this request; None if it never has to."""
        return self.needs

    def forget_board(self, board: str) -> None:
        """Stops relying on what this board has stored."""

    def examine(self, examiner: Examiner) -> None:
        """Asks every board for every key and every kind of operation. The model has seen the load by then."""
        raise NotImplementedError
