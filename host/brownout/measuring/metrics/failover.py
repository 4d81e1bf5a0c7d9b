"""Measures fail-over: how long decisions and answers to clients took after the proposer lost power.

Only cuts that were aimed at the proposer count. A cut begins when the board was last known to have power; a planned
hand-over begins when it is requested. figures.py passes in events that are dated to when they happened. This
module gives no verdicts.

If it is another board's turn to propose anyway, the next decision comes at once, and the log stalls only at the dead
board's turn. So besides the next decision, the first height that needed a later round is reported.

A client that asked the dead board hears nothing until it gives up and asks another. While all clients wait like this,
no height begins and no board takes over. A client's wait is therefore split in two: until a running board accepted the
command, and from then until the answer.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from ...checkers.analysis.stats.distribution import Duration, summarise_distribution, summarise_durations
from ...checkers.analysis.stats.interval_index import IntervalIndex, RunningMaximum
from ...checkers.analysis.timeline.run_index import timing_setting
from ...config.faults.kinds import SPARED, kinds_where
from ...history.manifest import Manifest
from ...history.stored_plan import StoredPlan
from ...history.types import BoardEvent, FaultRecord, FaultStage, History, Operation, observed_changes
from ...protocols.operations import LOG_OPERATIONS

FAILOVER_KINDS = kinds_where(lambda kind: kind.measures_failover)


@dataclass(frozen=True)
class FailOver:
    """One power cut of a proposer. Durations are in ms of host time, and None if the thing never happened."""

    fault: str
    board: str
    cut_ns: int  # or when it was asked to hand over
    is_planned: bool
    in_flight: bool  # its last proposal was not known to be decided when the power went off
    commit_ms: float | None  # until the first height that no board had decided before the cut was decided
    takeover_ms: float | None  # the duration of the first height in the outage that needed a later round
    takeover_round: int | None  # that round
    client_gap_ms: float | None  # the longest time between two answers from the log that overlaps the outage
    asking_ms: float | None  # the longest that a client waited until a running board accepted its command
    log_wait_ms: float | None  # the longest wait from then to the answer, for commands accepted during the outage
    # If commit_ms or takeover_ms is None, the time that it would have exceeded:
    ran_on_ms: float | None = None  # from the cut until the run ended
    awaited_ms: float | None = None  # how long a height waited for the board, which came back and proposed it
    # The cut may have come a little later than `cut_ns`. That can move these two figures by so much:
    commit_error_ms: float = 0.0
    takeover_error_ms: float = 0.0
    has_heights: bool = True  # false for a protocol that only names its leader; see leaders.py
    touched_by: tuple[str, ...] = ()  # as in Duration

    @property
    def commit(self) -> Duration | None:
        return self._build_duration(self.commit_ms, self.ran_on_ms, self.commit_error_ms)

    @property
    def takeover(self) -> Duration | None:
        """None if it was never the board's turn while it was off."""
        return self._build_duration(self.takeover_ms, self.awaited_ms, self.takeover_error_ms)

    def _build_duration(self, measured_ms: float | None, bound_ms: float | None, error_ms: float) -> Duration | None:
        if measured_ms is not None:
            return Duration(measured_ms).with_error(error_ms).mark_touched_by(self.touched_by)
        return None if bound_ms is None else Duration(bound_ms, is_unfinished=True).mark_touched_by(self.touched_by)


def measure_failovers(history: History) -> list[FailOver]:
    """One entry per applied power cut that was aimed at the proposer, in time order."""
    if not any(history.received("decided")) and not any(history.received("proposed")):
        return []  # other protocols decide without these events, which must not be taken for a stall
    proposer_fault_ids = {fault["id"] for fault in StoredPlan.of(history).faults if fault.get("select") == "proposer"}
    proposer_fault_ids -= {record.id for record in history.faults if SPARED in record.evidence}  # these hit another
    answers_ns = log_answer_times_ns(history)
    heights = _HeightIndex(history)
    waits = ClientWaitIndex(history.operations, history.received("submitted"))
    return [
        _measure_failover(record, board, heights, answers_ns, waits, healed_ns, Manifest.of(history).ended_ns)
        for record, healed_ns in applied_faults_with_heal_times(history)
        if record.id in proposer_fault_ids and record.kind in FAILOVER_KINDS
        for board in record.boards
    ]


def applied_faults_with_heal_times(history: History) -> list[tuple[FaultRecord, int | None]]:
    """Each application of a fault, in order of time, with the time at which it was healed, if it was."""
    healed_ns_by_fault = {record.id: record.at_ns for record in history.faults if record.stage is FaultStage.HEALED}
    applied = (record for record in history.faults if record.stage is FaultStage.APPLIED)
    return [(record, healed_ns_by_fault.get(record.id)) for record in sorted(applied, key=lambda record: record.at_ns)]


def first_decision_per_height(history: History) -> list[BoardEvent]:
    """The first decision received for each height, in time order. Catching up does not count."""
    first_by_height: dict[int, BoardEvent] = {}
    for event in history.received("decided"):
        if not event.fields["caught_up"]:
            first_by_height.setdefault(int(event.fields["height"]), event)
    return list(first_by_height.values())


def log_answer_times_ns(history: History) -> list[int]:
    """The sorted times at which clients received successful answers from the log."""
    log_operations = (operation for operation in history.operations if operation.operation in LOG_OPERATIONS)
    return sorted(at_ns for operation in log_operations if (at_ns := operation.succeeded_ns) is not None)


def _measure_failover(
    record: FaultRecord,
    board: str,
    heights: _HeightIndex,
    answers_ns: list[int],
    waits: ClientWaitIndex,
    healed_ns: int | None,
    ended_ns: int | None,
) -> FailOver:
    stops = [change for change in observed_changes([record]) if change.board == board]
    cut_ns, latest_cut_ns = (stops[0].earliest_ns, stops[0].latest_ns) if stops else (record.at_ns, record.at_ns)
    if "asked_ns" in record.evidence:
        cut_ns = latest_cut_ns = int(record.evidence["asked_ns"])
    decided_height = heights.decided.highest_until(cut_ns - 1)
    proposed_height = (
        heights.proposed_by_board[board].highest_until(cut_ns - 1) if board in heights.proposed_by_board else 0
    )
    commit_ns, latest_commit_ns = heights.find_next_commit_ns(cut_ns), heights.find_next_commit_ns(latest_cut_ns)
    error_ms = (latest_cut_ns - cut_ns) / 1e6
    takeover_ms, takeover_round = _measure_takeover(heights.first_decisions_from(cut_ns), cut_ns, healed_ns) or (
        None,
        None,
    )
    commit_ms = None if commit_ns is None else (commit_ns - cut_ns) / 1e6
    waits_ms = longest_gap_ms(answers_ns, cut_ns, healed_ns), *waits.longest_waits_ms(board, cut_ns, healed_ns)
    is_planned, had_proposal_in_flight = "handed_over" in record.evidence, proposed_height > decided_height
    return FailOver(
        record.id,
        board,
        cut_ns,
        is_planned,
        had_proposal_in_flight,
        commit_ms,
        takeover_ms,
        takeover_round,
        *waits_ms,
        ran_on_ms=None if ended_ns is None else max(0, ended_ns - cut_ns) / 1e6,
        awaited_ms=None if healed_ns is None else heights.measure_wait_for_board_ms(board, cut_ns, healed_ns),
        commit_error_ms=max(error_ms, ((latest_commit_ns or ended_ns or 0) - commit_ns) / 1e6 if commit_ns else 0.0),
        takeover_error_ms=error_ms,
    )


class _HeightIndex:
    """Finds the highest heights that were proposed and decided by a given time."""

    def __init__(self, history: History) -> None:
        proposed: dict[str, list[tuple[int, int]]] = defaultdict(list)
        for event in history.received("proposed"):
            proposed[event.board].append((event.received_ns, int(event.fields["height"])))
        self._openings = {
            (event.board, event.fields["height"]) for event in history.received("proposed") if not event.fields["round"]
        }
        self.proposed_by_board = {board: RunningMaximum(timed_heights) for board, timed_heights in proposed.items()}
        self.decided = RunningMaximum(
            (event.received_ns, int(event.fields["height"])) for event in history.received("decided")
        )
        self._first_decisions = first_decision_per_height(history)
        self._times_ns = [event.received_ns for event in self._first_decisions]

    def find_next_commit_ns(self, cut_ns: int) -> int | None:
        """When the first height was decided that no board had decided before that time."""
        decided_height = self.decided.highest_until(cut_ns - 1)
        decisions = self.first_decisions_from(cut_ns)
        return next((event.received_ns for event in decisions if int(event.fields["height"]) > decided_height), None)

    def measure_wait_for_board_ms(self, board: str, cut_ns: int, healed_ns: int) -> float | None:
        """How long the height that was open at the heal had waited, if the board then proposed it in round 0."""
        index = bisect_left(self._times_ns, healed_ns)
        if index == len(self._times_ns) or (board, self._first_decisions[index].fields["height"]) not in self._openings:
            return None
        return (healed_ns - max([cut_ns, *self._times_ns[max(0, index - 1) : index]])) / 1e6

    def first_decisions_from(self, from_ns: int) -> Iterator[BoardEvent]:
        """The first decision received for each height, from `from_ns` on, in time order."""
        return (
            self._first_decisions[index]
            for index in range(bisect_left(self._times_ns, from_ns), len(self._first_decisions))
        )


def _measure_takeover(decisions: Iterable[BoardEvent], cut_ns: int, healed_ns: int | None) -> tuple[float, int] | None:
    """Returns (duration in ms, round) for the first height in the outage that needed a later round.

    The duration counts from the previous decision, or from the cut if that came later. decisions: since the cut.
    """
    start_ns = cut_ns
    for event in decisions:
        if healed_ns is not None and start_ns >= healed_ns:
            return None
        if event.fields["round"]:
            return (event.received_ns - start_ns) / 1e6, int(event.fields["round"])
        start_ns = event.received_ns
    return None


def longest_gap_ms(answers_ns: Sequence[int], from_ns: int, until_ns: int | None) -> float | None:
    """The longest time between two successive answers that overlaps from..until; None if there is no such pair.

    answers_ns: in time order. The time after the last answer is not a gap, because the workload may have ended.
    """
    start_index = max(0, bisect_left(answers_ns, from_ns) - 1)  # include one more answer on each side
    end_index = len(answers_ns) if until_ns is None else bisect_left(answers_ns, until_ns) + 1
    pairs = [(earlier, later) for earlier, later in pairwise(answers_ns[start_index:end_index]) if later > from_ns]
    gaps_ns = [later - earlier for earlier, later in pairs if until_ns is None or earlier < until_ns]
    return max(gaps_ns) / 1e6 if gaps_ns else None


class ClientWaitIndex:
    """Finds how long clients waited for the log. submissions: `submitted` events in order of time."""

    def __init__(self, operations: Iterable[Operation], submissions: Iterable[BoardEvent]) -> None:
        self._submissions: dict[tuple[int, int], list[BoardEvent]] = defaultdict(list)
        for event in submissions:
            self._submissions[int(event.fields["client"]), int(event.fields["request"])].append(event)
        answered = [
            operation
            for operation in operations
            if operation.operation in LOG_OPERATIONS and operation.finished_ns is not None
        ]
        self._operations = IntervalIndex(answered, lambda operation: (operation.invoked_ns, operation.finished_ns))

    def longest_waits_ms(self, board: str, cut_ns: int, healed_ns: int | None) -> tuple[float | None, float | None]:
        """Returns (accept, log): the longest waits of operations that were pending while `board` was off.

        accept: until another board accepted the command, or this board did after it came back. If none did, because the
            command had already been decided, until the answer.
        log: from then until the answer, for commands accepted during the outage.
        """
        accept_waits_ns, log_waits_ns = [], []
        for operation in self._operations.iter_overlapping(cut_ns, math.inf if healed_ns is None else healed_ns - 1):
            assert operation.finished_ns is not None
            accepted_ns = operation.finished_ns
            for event in self._submissions.get((operation.client, operation.request), ()):
                if event.board != board or (healed_ns is not None and event.received_ns >= healed_ns):
                    accepted_ns = min(event.received_ns, accepted_ns)
                    break
            from_ns = max(operation.invoked_ns, cut_ns)
            accept_waits_ns.append(max(0, accepted_ns - from_ns))
            if healed_ns is None or accepted_ns < healed_ns:  # otherwise it may be waiting through the next outage
                log_waits_ns.append(operation.finished_ns - max(accepted_ns, from_ns))
        return max(accept_waits_ns) / 1e6 if accept_waits_ns else None, max(
            log_waits_ns
        ) / 1e6 if log_waits_ns else None


def propose_timeout_ms(manifest: Mapping[str, Any]) -> int:
    """How long round 0 waits for a proposal: as the campaign sets it, or the firmware's default."""
    return timing_setting(manifest, "propose_timeout_ms")


def failover_metrics(history: History, failovers: list[FailOver] | None = None) -> dict[str, Any]:
    """The metric `failover` of a verdict, in ms and in units of the proposal time-out, which a take-over waits for.

    The key `planned` holds the same figures for planned hand-overs, if there were any.
    """
    failovers = measure_failovers(history) if failovers is None else failovers
    timeout_ms = propose_timeout_ms(history.manifest)
    planned_failovers = [failover for failover in failovers if failover.is_planned]
    metrics = _summarise_failovers([failover for failover in failovers if not failover.is_planned], timeout_ms)
    return metrics | ({"planned": _summarise_failovers(planned_failovers, timeout_ms)} if planned_failovers else {})


def _summarise_failovers(failovers: list[FailOver], timeout_ms: int) -> dict[str, Any]:
    commits = [failover.commit for failover in failovers if failover.commit]
    takeovers = [failover.takeover for failover in failovers if failover.takeover]
    has_heights = all(failover.has_heights for failover in failovers)
    return {
        "cuts": len(failovers),
        **({} if has_heights else {"of_leader": True}),
        "in_flight": sum(failover.in_flight for failover in failovers),
        "without_commit": sum(has_heights and failover.commit_ms is None for failover in failovers),
        "without_takeover": sum(failover.takeover_ms is None for failover in failovers),
        "propose_timeout_ms": timeout_ms,
        "commit_ms": summarise_durations(commits),
        "commit_in_timeouts": summarise_durations(time._replace(ms=time.ms / timeout_ms) for time in commits),
        "takeover_ms": summarise_durations(takeovers),
        "takeover_in_timeouts": summarise_durations(
            time._replace(ms=time.ms / timeout_ms) for time in takeovers if has_heights
        ),
        "commit_within_ms": round(max((failover.commit_error_ms for failover in failovers), default=0.0), 1),
        "takeover_within_ms": round(max((failover.takeover_error_ms for failover in failovers), default=0.0), 1),
        "client_gap_ms": summarise_distribution(failover.client_gap_ms for failover in failovers),
        "asking_ms": summarise_distribution(failover.asking_ms for failover in failovers),
        "log_wait_ms": summarise_distribution(failover.log_wait_ms for failover in failovers),
    }
