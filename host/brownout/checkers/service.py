"""Checks that a board answers its clients whenever it, and what its protocol needs for an answer, are untouched.

This is part of the check `answers`. One request may be lost on any real network. So the rule is broken only by a
silence that goes on: for `progress_within_s`, at least half of the requests that were owed an answer got none. Requests
are counted for each board, for each kind of operation, and for each kind at each board, so that reads cannot hide lost
writes, nor sound boards a silent one. Where boards pass requests on, each kind is also counted for the board that it is
passed on to, which may be deaf to its peers and yet serve its own clients. The reasons for refusals are for the
protocols' models to judge.

The simulator loses nothing without a fault, so there a board must not drop requests even now and then.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from itertools import permutations
from typing import NamedTuple

from ..consistency.protocols.model import ProtocolModel, answerer
from ..consistency.workloads.model import end_time_ns
from ..history.finding_kinds import FindingKind
from ..history.piece import STATE_PREFIX
from ..history.types import CLOSING, Operation
from ..protocols.registry import MAJORITY
from ..util.plurals import format_count, join_names
from .analysis.run.run import Run
from .analysis.service.waiting import ATTEMPT_NS
from .analysis.timeline.board_lives import NEVER_NS
from .analysis.timeline.link_faults import HOST
from .analysis.timeline.stretches import overlaps_of
from .evidence import Findings, deadline
from .quorums import QuorumTimeline

STATE_KEY = f"{STATE_PREFIX}service"
MIN_UNANSWERED = 3
MAX_EVIDENCE_OPERATIONS = 6
MIN_WAIT_NS = 1_000_000_000  # a client that gives up sooner has not shown that there was no answer
PROMPT_ANSWER_NS = 300_000_000  # a board that answers a second try so soon had dropped the first, and was not slow
DROPS_WINDOW_NS = 60_000_000_000
MAX_REQUESTS_PER_S = 50  # of all clients; a chip may drop some of a higher load


class Group(NamedTuple):
    """Requests that are counted together. An empty field stands for "any"."""

    model: str
    board: str = ""  # the first that the client asked
    operation: str = ""
    peer: str = ""  # another board, which that one needs for its answer


def _list_groups(model: ProtocolModel, operation: Operation) -> list[Group]:
    board, kind = _first_board(operation), operation.operation
    groups = [Group(model.name, board, kind), Group(model.name, operation=kind), Group(model.name, board)]
    if model.passes_requests_on and (needs := model.find_needs(operation)):
        groups += [Group(model.name, operation=kind, peer=peer) for peer in sorted(set(needs.boards) - {board})]
    return groups


def _first_board(operation: Operation) -> str:
    return operation.tried[0] if operation.tried else operation.board


@dataclass(frozen=True)
class Silence:
    """A series of requests, of which at least half got no answer. It begins with one of those."""

    examples: tuple[Operation, ...]
    unanswered_count: int = 0
    request_count: int = 0
    last_answer_count: int = 0  # since the last request that got no answer

    def after_silence(self, operation: Operation) -> Silence:
        """The series with one more request that got no answer."""
        examples = (*self.examples[: MAX_EVIDENCE_OPERATIONS - 1], operation)
        return Silence(examples, self.unanswered_count + 1, self.request_count + 1)

    def after_answer(self, operation: Operation) -> Silence | None:
        """The series with one more request that was answered; None if that ends it."""
        if 2 * self.unanswered_count <= self.request_count:
            return None
        # Clients ask more often during an outage. So answers also end it once they have lasted as long as it has.
        first_ns, last_ns = self.examples[0].invoked_ns, self.examples[-1].invoked_ns
        has_lasted = operation.invoked_ns - last_ns > last_ns - first_ns + ATTEMPT_NS
        if has_lasted and self.last_answer_count >= MIN_UNANSWERED:
            return None
        return Silence(self.examples, self.unanswered_count, self.request_count + 1, self.last_answer_count + 1)


class ServiceState(NamedTuple):
    """What one piece of a run passes on to the next."""

    silences: dict[Group, Silence]
    # (model, board, a wait) -> its latest answer that took half as long. The board is empty for any.
    slow_answers_ns: dict[tuple[str, str, int], int]
    served_ns: dict[str, int]  # model -> when any board last served one of its requests
    drops: dict[str, tuple[Operation, ...]]  # model -> the latest requests that simulated boards dropped


def report_silent_boards(run: Run, models: Mapping[str, ProtocolModel], findings: Findings) -> None:
    """models: kind of operation -> the model of its protocol."""
    state = ServiceState(*map(dict, run.piece.earlier_totals.get(STATE_KEY, ({}, {}, {}, {}))))
    watch = _SilenceWatch(run, findings, state)
    ended = ((operation.finished_ns or operation.gave_up_ns, operation) for operation in run.history.operations)
    for ended_ns, operation in sorted((row for row in ended if row[0]), key=lambda row: row[0] or 0):
        model = models.get(operation.operation)
        if model is None or not ended_ns or not run.piece.has(ended_ns):
            continue
        watch.look_for_drop(model, operation, ended_ns)
        if operation.purpose != CLOSING:
            watch.follow(model, operation, ended_ns)
            watch.follow_probes(model, operation, ended_ns)
    if not run.piece.is_last:
        run.piece.totals.setdefault(STATE_KEY, state)


def _was_refused_at_first(model: ProtocolModel, operation: Operation, board: str) -> bool:
    """A client that has sent copies to several boards waits on after a refusal. That wait is no silence."""
    return board in operation.refused_by or (bool(operation.refused_by) and model.passes_requests_on)


class _SilenceWatch:
    def __init__(self, run: Run, findings: Findings, state: ServiceState) -> None:
        self._run, self._findings = run, findings
        self._silences, self._slow_answers_ns, self._served_ns, self._drops = state
        self._timeout_ns = round(run.plan.workload.operation_timeout_s * 1e9)
        self._has_reported = False
        has_own_links = run.has_slow_simulation or run.plan.network
        self._is_lossless = run.manifest.rung == "sim" and not has_own_links

    def follow(self, model: ProtocolModel, operation: Operation, ended_ns: int) -> None:
        board, groups = _first_board(operation), _list_groups(model, operation)
        is_from_first_board = answerer(operation) == board and not model.passes_requests_on
        if model.is_served(operation) and model.is_queued(operation):
            self._served_ns[model.name] = ended_ns
        if operation.status == "busy" and model.is_queued(operation):
            # A full queue is a reason to refuse. But a queue that nobody works off is a silence too.
            is_silent = ended_ns - self._served_ns.get(model.name, self._run.zero_ns) > self._timeout_ns
        elif operation.answered is not None and (is_from_first_board or len(operation.tried) <= 1):
            self._note_answer(model, groups, operation, ended_ns)
            is_silent = False
        else:
            is_silent = self._is_unanswered(model, operation, board, ended_ns)
        if is_silent and self._was_owed(model, operation, board, ended_ns):
            for group in groups:
                self._note_silence(model, group, operation, ended_ns)

    def follow_probes(self, model: ProtocolModel, operation: Operation, ended_ns: int) -> None:
        """Clients avoid a board that was silent, and send it a copy of a request now and then, until it serves one.

        So each such copy shows that the board has not served the one before.
        """
        # A copy can have other reasons, and another board's answer to one does not end the probing.
        if model.cluster.has_repeats or model.is_slow or model.passes_requests_on:
            return
        for _at_ns, board in operation.repeated:
            is_owed = self._was_owed(model, operation, board, ended_ns, ATTEMPT_NS)
            if is_owed and not self._was_slow_lately(model, operation, board, self._timeout_ns):
                self._note_silence(model, Group(model.name, board), operation, ended_ns)

    def look_for_drop(self, model: ProtocolModel, operation: Operation, ended_ns: int) -> None:
        """In the closing examination, where all is calm, one dropped request is too many. Under load, a few are."""
        is_second_try_served = len(operation.tried) == 2 and model.is_served(operation)
        is_prompt = ATTEMPT_NS <= ended_ns - operation.invoked_ns < ATTEMPT_NS + PROMPT_ANSWER_NS
        if not (self._is_lossless and is_second_try_served and is_prompt) or model.is_slow or self._has_reported:
            return
        is_closing, board = operation.purpose == CLOSING, operation.tried[0]
        # While others work on the same thing, a board may leave a request to them, or to its client's next try.
        if not is_closing and (model.passes_requests_on or model.cluster.has_repeats):
            return
        if _was_refused_at_first(model, operation, board):
            return
        calm_from_ns = max(self._run.zero_ns, operation.invoked_ns - (0 if is_closing else self._run.progress_ns // 2))
        if not overlaps_of(self._run.stretches.of_cluster, calm_from_ns, ended_ns, ended_ns - calm_from_ns):
            return
        if model.find_needs(operation) is None or self._was_slow_lately(model, operation, board, ATTEMPT_NS):
            return
        recent = [drop for drop in self._drops.get(model.name, ()) if ended_ns - drop.invoked_ns < DROPS_WINDOW_NS]
        # A stall may lose many requests. They count as one, unless the board has served another in between.
        group = Group(model.name, board)
        if recent and not (is_closing or self._has_served(model, group, recent[-1].invoked_ns, operation.invoked_ns)):
            return
        drops = self._drops[model.name] = (*recent[1 - MIN_UNANSWERED :], operation)
        if is_closing or (len(drops) >= MIN_UNANSWERED and not self._is_load_high(calm_from_ns, ended_ns)):
            self._has_reported = True
            others = f", and {format_count(len(drops) - 1, 'earlier request')} fared the same" * (len(drops) > 1)
            self._findings.wrong(
                f"{board} left {operation.operation} of {operation.key!r} unanswered while no fault touched any board"
                f" or link; a second try was answered at once{others}",
                *drops,
                kind=FindingKind.REFUSAL,
            )

    def _note_answer(self, model: ProtocolModel, groups: list[Group], operation: Operation, ended_ns: int) -> None:
        for wait_ns in (ATTEMPT_NS, self._timeout_ns):
            if 2 * (ended_ns - operation.invoked_ns) > wait_ns:
                for board in (answerer(operation), ""):
                    self._slow_answers_ns[model.name, board, wait_ns] = ended_ns
        for group in filter(self._silences.__contains__, groups):
            if silence := self._silences.pop(group).after_answer(operation):
                self._silences[group] = silence

    def _is_unanswered(self, model: ProtocolModel, operation: Operation, board: str, ended_ns: int) -> bool:
        """Whether the first board that was asked let its client wait in vain, although answers were coming quickly."""
        if _was_refused_at_first(model, operation, board):
            return False
        waited_ns = ended_ns - operation.invoked_ns
        was_overtaken = operation.answered is not None and not model.is_slow
        if waited_ns < MIN_WAIT_NS or not (was_overtaken or operation.status == "timeout"):
            return False
        has_timed_out = not was_overtaken and waited_ns > ATTEMPT_NS + MIN_WAIT_NS
        return not self._was_slow_lately(model, operation, board, self._timeout_ns if has_timed_out else ATTEMPT_NS)

    def _was_slow_lately(self, model: ProtocolModel, operation: Operation, board: str, wait_ns: int) -> bool:
        """If this board has lately taken half as long for an answer as it was given, it may be overloaded.

        Another board's slow answer says so only if the request needs other boards, and was waiting at about that time.
        """
        own_ns, any_ns = (self._slow_answers_ns.get((model.name, name, wait_ns), -NEVER_NS) for name in (board, ""))
        if operation.invoked_ns - (any_ns if model.is_slow else own_ns) <= self._run.progress_ns:
            return True
        needs = model.find_needs(operation)
        return needs is not None and bool(needs.share or needs.boards) and operation.invoked_ns - any_ns <= wait_ns

    def _note_silence(self, model: ProtocolModel, group: Group, operation: Operation, ended_ns: int) -> None:
        silence = self._silences[group] = self._silences.get(group, Silence(())).after_silence(operation)
        examples, limit_ns = silence.examples, self._run.progress_ns
        from_ns = examples[0].invoked_ns
        if silence.unanswered_count < MIN_UNANSWERED or self._has_reported:
            return
        _, board, name, peer = group
        end_ns = self._run.timeline.find_deadline_ns(from_ns, limit_ns, ())
        if operation.invoked_ns < end_ns - ATTEMPT_NS or self._is_load_high(from_ns, ended_ns):
            return
        if self._has_served(model, group, operation.invoked_ns, end_ns):  # it has worked again just in time
            return
        self._has_reported = True
        requests = f"{name} requests".strip() + (f" that needed {peer}" if peer else "")
        # A copy that probes a board only shows that an earlier request was not served, so its own kind says nothing.
        kinds = sorted({example.operation for example in examples if list(example.tried[:1]) == [board]})
        kinds_text = f", such as {join_names(kinds)}" if kinds and not name else ""
        self._findings.wrong(
            f"{board or 'the boards'} did not serve {silence.unanswered_count} of {silence.request_count}"
            f" {requests} from {self._run.moment(from_ns)} to {self._run.moment(ended_ns)}{kinds_text},"
            f" although no fault kept {'it' if board else 'them'} from that; the limit is {limit_ns / 1e9:g} s",
            *examples,
            causes=[deadline(end_ns - limit_ns, limit_ns)],
            kind=FindingKind.REFUSAL,
        )

    def _has_served(self, model: ProtocolModel, group: Group, from_ns: int, until_ns: int) -> bool:
        """Whether a request of that group was served in that period."""
        first, last = (bisect_right(self._served, at_ns, key=end_time_ns) for at_ns in (from_ns, until_ns))
        served = [one for one in self._served[first:last] if group.operation in ("", one.operation)]
        if group.peer:
            # A client whose first try failed may have gone to the peer itself, so only first tries count.
            return any(len(one.tried) <= 1 and group in _list_groups(model, one) for one in served)
        return any(group.board in ("", one.answered) for one in served)

    @cached_property
    def _served(self) -> list[Operation]:
        operations = self._run.history.operations
        return sorted((one for one in operations if one.status in ("ok", "mismatch")), key=end_time_ns)

    def _is_load_high(self, from_ns: int, until_ns: int) -> bool:
        from_ns = max(from_ns, until_ns - self._run.progress_ns)
        count = bisect_right(self._request_times_ns, until_ns) - bisect_right(self._request_times_ns, from_ns)
        return count > MAX_REQUESTS_PER_S * (until_ns - from_ns) / 1e9

    @cached_property
    def _request_times_ns(self) -> list[int]:
        return sorted(operation.invoked_ns for operation in self._run.history.operations)

    # What is owed.

    def _was_owed(self, model: ProtocolModel, operation: Operation, board: str, ended_ns: int, age_ns: int = 0) -> bool:
        """age_ns: how long before the operation the request was made that got no answer."""
        run, needs = self._run, model.find_needs(operation)
        if needs is None or board not in run.timeline.uptimes:
            return False
        # Boards that depend on each other get some time to recover from what came before the request.
        recovery_ns = run.progress_ns // 2 if needs.share else MIN_WAIT_NS
        from_ns = max(run.zero_ns, operation.invoked_ns - age_ns - recovery_ns)
        if needs.share and not age_ns:
            from_ns = max(from_ns, self._find_last_service_ns(model, board, operation.invoked_ns - MIN_WAIT_NS))
        if not run.stretches.were_untouched([board], [(HOST, board), (board, HOST)], from_ns, ended_ns):
            return False
        voters = self._find_voters(needs.share, from_ns, ended_ns) if needs.share else frozenset[str]()
        if needs.share and not voters:
            return False
        boards = {board, *voters, *needs.boards}
        links = set(permutations(boards, 2))
        has_links = not any(map(run.stretches.is_link_poor, links))
        return has_links and run.stretches.were_untouched(boards, links, from_ns, ended_ns)

    def _find_last_service_ns(self, model: ProtocolModel, board: str, by_ns: int) -> int:
        """When the latest request was sent that this board, with its peers, has served by then at the first try.

        Such an answer shows that the board has recovered, so it needs no more time for that.
        """
        for index in reversed(range(bisect_right(self._served, by_ns, key=end_time_ns))):
            earlier = self._served[index]
            if end_time_ns(earlier) < by_ns - self._run.progress_ns:
                break
            is_first_try = earlier.answered == board and len(earlier.tried) <= 1
            if is_first_try and earlier.operation in model.operations:
                needs = model.find_needs(earlier)
                if needs is not None and needs.share:
                    return earlier.invoked_ns
        return -NEVER_NS

    def _find_voters(self, share: float, from_ns: int, until_ns: int) -> frozenset[str]:
        """The voters that were connected, if they had more than that share of the weight, or all of it."""
        voters = self._quorums.members(from_ns, until_ns)
        for at_ns in (from_ns, until_ns):  # the log may have changed the weights meanwhile
            weights = self._run.weights_at(max(1, self._run.highest(at_ns))) or {}
            weight, total_weight = sum(weights.get(voter, 0) for voter in voters), sum(weights.values())
            if not weight or (weight < total_weight and weight <= share * total_weight):
                return frozenset()
        return voters

    @cached_property
    def _quorums(self) -> QuorumTimeline:
        return QuorumTimeline(self._run, MAJORITY)
