"""Checks that each working board of a user's protocol or program answers its clients, for the check `answers`.

It needs no model, and so knows neither what a board needs for an answer nor which answer is right. A refusal counts as
an answer, and so does one that another board gives in its place. A board that has answered before may need others, and
time to recover; so it owes an answer only after a calm. No board owes a kind of answer that no other board gives.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from itertools import permutations
from operator import attrgetter
from typing import NamedTuple

from ..consistency.protocols.model import Cluster, list_answering_boards, went_to_one_board
from ..history.finding_kinds import FindingKind
from ..history.piece import STATE_PREFIX
from ..history.types import Operation
from .analysis.run.run import Run
from .analysis.service.waiting import ATTEMPT_NS
from .analysis.timeline.link_faults import HOST
from .evidence import Findings
from .service import MAX_EVIDENCE_OPERATIONS, MIN_UNANSWERED, MIN_WAIT_NS, PROMPT_ANSWER_NS

STATE_KEY = f"{STATE_PREFIX}own_service"
ANY = ""  # stands for every kind of operation
PROTOCOL_ADVICE = 'declare ABOUT = {"only_leader_answers": True}'
PROGRAM_ADVICE = "set `only_leader_answers = true` in [program]"
Group = tuple[str, str]  # a board, and a kind of operation or ANY


class Silence(NamedTuple):
    """The requests that a board has ignored since its last answer. examples: the first few, and the last.

    settled_count: those before which no fault has touched any board or link for half of `progress_within_s`.
    """

    examples: tuple[Operation, ...] = ()
    request_count: int = 0
    settled_count: int = 0


@dataclass
class Service:
    """What one piece of a run passes on to the next."""

    silences: dict[Group, Silence] = field(default_factory=dict)
    answering: set[Group] = field(default_factory=set)
    # Clients send copies to a board that was silent, until it serves one itself. So a copy shows nothing about a board
    # that refuses requests, or passes them on.
    indirect_boards: set[str] = field(default_factory=set)
    has_reported: bool = False

    def copy(self) -> Service:
        return replace(
            self, silences=dict(self.silences), answering=set(self.answering), indirect_boards=set(self.indirect_boards)
        )


def report_ignored_clients(run: Run, cluster: Cluster, findings: Findings) -> int:
    """Returns the number of answers in the run's piece."""
    service: Service = run.piece.earlier_totals.get(STATE_KEY, Service()).copy()
    own_operations = (one for one in run.history.operations if one.operation in cluster.own_operations)
    operations = [one for one in own_operations if one.ended_ns and run.piece.has(one.ended_ns)]
    operations.sort(key=attrgetter("ended_ns"))
    for operation in operations:
        _note_indirect_answers(service, operation, cluster)
    for operation in operations:
        _note_answers(service, operation)
        for group in _list_ignoring_groups(service, operation, cluster):
            if _was_working(run, operation, group[0], cluster):
                is_settled = _were_all_settled(run, operation, cluster)
                silence = service.silences[group] = _extend(service.silences.get(group), operation, is_settled)
                if silence.settled_count >= MIN_UNANSWERED and _is_overdue(run, silence):
                    _report(run, service, group, silence, findings)

    if not run.piece.is_last:
        run.piece.totals.setdefault(STATE_KEY, service)
    elif not run.manifest.is_in_progress:
        # A board that has never answered is not just slow, even if the run was short or its faults left little calm.
        for group, silence in service.silences.items():
            is_proof = silence.settled_count >= MIN_UNANSWERED or _is_overdue(run, silence)
            if is_proof and group not in service.answering:
                _report(run, service, group, silence, findings)
    return sum(operation.answered is not None for operation in operations)


def _note_indirect_answers(service: Service, operation: Operation, cluster: Cluster) -> None:
    service.indirect_boards.update(operation.refused_by)
    if operation.answered is None:
        return
    if operation.status not in ("ok", "mismatch"):
        service.indirect_boards.add(operation.answered)
    if went_to_one_board(operation) and operation.answered != operation.board:
        service.indirect_boards.update(cluster.boards)


def _note_answers(service: Service, operation: Operation) -> None:
    for board in list_answering_boards(operation):
        for group in ((board, ANY), (board, operation.operation)):
            service.answering.add(group)
            service.silences.pop(group, None)


def _list_ignoring_groups(service: Service, operation: Operation, cluster: Cluster) -> list[Group]:
    """The boards that let this request wait, although an answer takes no time elsewhere."""
    waited_ns = operation.ended_ns - operation.invoked_ns
    tried = operation.tried or [operation.board]
    if operation.answered is None:
        ignoring = tried[:1] if operation.status == "timeout" and waited_ns >= MIN_WAIT_NS else []
    else:
        is_prompt = waited_ns < (len(tried) - 1) * ATTEMPT_NS + PROMPT_ANSWER_NS
        ignoring = tried[:-1] if is_prompt and waited_ns >= ATTEMPT_NS else []
    groups = [(board, kind) for board in ignoring for kind in (ANY, operation.operation)]
    if not cluster.has_repeats:
        groups += [(board, ANY) for _at_ns, board in operation.repeated if board not in service.indirect_boards]
    return [group for group in dict.fromkeys(groups) if group[0] not in (operation.answered, *operation.refused_by)]


def _was_working(run: Run, operation: Operation, board: str, cluster: Cluster) -> bool:
    """Whether no fault touched this board or its links, from shortly before the request until its answer was due."""
    links = [link for link in permutations([HOST, *cluster.boards], 2) if board in link]
    from_ns, until_ns = max(run.zero_ns, operation.invoked_ns - MIN_WAIT_NS), _due_ns(operation)
    return board in run.timeline.uptimes and run.stretches.were_untouched([board], links, from_ns, until_ns)


def _were_all_settled(run: Run, operation: Operation, cluster: Cluster) -> bool:
    boards = [name for name in cluster.boards if name in run.timeline.uptimes]
    from_ns = max(run.zero_ns, operation.invoked_ns - run.progress_ns // 2)
    return run.stretches.were_untouched(boards, list(permutations(boards, 2)), from_ns, _due_ns(operation))


def _due_ns(operation: Operation) -> int:
    return min(operation.ended_ns, operation.invoked_ns + ATTEMPT_NS)


def _extend(earlier: Silence | None, operation: Operation, is_settled: bool) -> Silence:
    earlier = earlier or Silence()
    examples = (*earlier.examples[: MAX_EVIDENCE_OPERATIONS - 1], operation)
    return Silence(examples, earlier.request_count + 1, earlier.settled_count + is_settled)


def _is_overdue(run: Run, silence: Silence) -> bool:
    first, last = silence.examples[0], silence.examples[-1]
    return last.invoked_ns >= run.timeline.find_deadline_ns(first.invoked_ns, run.progress_ns, ())


def _report(run: Run, service: Service, group: Group, silence: Silence, findings: Findings) -> None:
    board, kind = group
    do_others_answer = any(other != board and other_kind == kind for other, other_kind in service.answering)
    if service.has_reported or silence.request_count < MIN_UNANSWERED or not do_others_answer:
        return
    service.has_reported = True
    requests = f"{kind} requests".strip()
    # The declaration would only silence the check if this board has answered before.
    advice = f"; if only a leader answers, {PROGRAM_ADVICE if run.plan.program else PROTOCOL_ADVICE}"
    advice = "" if group in service.answering else advice
    from_text, until_text = run.moment(silence.examples[0].invoked_ns), run.moment(silence.examples[-1].ended_ns)
    findings.wrong(
        f"{board} answered none of {silence.request_count} {requests} from {from_text} to {until_text}, although no"
        f" fault kept it from that{advice}",
        *silence.examples,
        kind=FindingKind.REFUSAL,
    )
