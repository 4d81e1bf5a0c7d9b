"""Checks that no board of a user's protocol stays `busy` for good after the faults, for `liveness`.

The others may go on serving, and so hide it. A board owes an operation only if it has served it, and if several boards
have done so side by side. So a former leader may refuse. Only a random load asks the boards evenly enough to show that.
"""

from __future__ import annotations

from typing import NamedTuple

from ..history.finding_kinds import FindingKind
from ..history.piece import STATE_PREFIX
from ..history.shared_service import SharedService, list_busy_boards
from ..history.types import Operation
from ..util.plurals import format_count
from .analysis.run.run import Run
from .dead_operations import list_undue_operations, list_unfit_boards
from .evidence import Findings, deadline

STATE_KEY = f"{STATE_PREFIX}busy_boards"
MIN_REFUSALS = 3


class Refusals(NamedTuple):
    """The requests for one operation that one board has answered with `busy`, since the last heal and in a row."""

    first: Operation
    last: Operation
    request_count: int


Services = dict[str, SharedService]  # by operation
RefusalsByPlace = dict[tuple[str, str], Refusals]  # by operation and board


def report_busy_boards(run: Run, findings: Findings) -> None:
    if run.plan.workload.operations or run.manifest.steps:
        return
    services, refusals_by_place = _follow_requests(run)
    if not run.piece.is_last:
        run.piece.totals.setdefault(STATE_KEY, (services, refusals_by_place))
        return
    if findings.invalid or not run.outages:  # an operation that no board serves has been reported
        return
    unfit_boards, undue_names = list_unfit_boards(run), list_undue_operations(run)
    for (name, board), refusals in sorted(refusals_by_place.items()):
        is_owed = services[name].is_shared and board in services[name].servers
        if is_owed and board not in unfit_boards and name not in undue_names:
            _report_if_overdue(run, name, board, refusals, findings)


def _follow_requests(run: Run) -> tuple[Services, RefusalsByPlace]:
    """Adds the requests that have ended in the run's piece to what the earlier pieces have found."""
    earlier_services, earlier_refusals = run.piece.earlier_totals.get(STATE_KEY, ({}, {}))
    services: Services = dict(earlier_services)
    refusals_by_place: RefusalsByPlace = dict(earlier_refusals)

    # These leave out the protocols in which only the leader answers, and the operations that may stay busy.
    names = set(run.manifest.examination.get("cluster", {}).get("own_operations", ()))
    names.intersection_update(run.manifest.watched_operations)
    healed_ns = None if run.piece.has_faults_to_come else max(run.zero_ns, run.last_heal_ns)
    requests = [request for request in run.history.operations if request.operation in names and request.ended_ns]
    for request in sorted(requests, key=lambda request: request.ended_ns):
        if not run.piece.has(request.ended_ns):
            continue
        name = request.operation
        services[name] = services.get(name, SharedService()).after(request)
        busy_boards = list_busy_boards(request)
        if request.answered is not None and request.answered not in busy_boards:
            refusals_by_place.pop((name, request.answered), None)
        if healed_ns is None or request.invoked_ns < healed_ns:
            continue
        for board in busy_boards:
            earlier = refusals_by_place.get((name, board), Refusals(request, request, 0))
            refusals_by_place[name, board] = Refusals(earlier.first, request, earlier.request_count + 1)
    return services, refusals_by_place


def _report_if_overdue(run: Run, name: str, board: str, refusals: Refusals, findings: Findings) -> None:
    from_ns = refusals.first.invoked_ns
    due_ns = run.timeline.find_deadline_ns(from_ns, run.progress_ns, ())
    if refusals.request_count < MIN_REFUSALS or refusals.last.invoked_ns < due_ns:
        return
    duration_s = (refusals.last.invoked_ns - from_ns) / 1e9
    findings.wrong(
        f"with no fault left, {board} answered {name} only with `busy` for {duration_s:.1f} s from"
        f" {run.moment(from_ns)}, in {format_count(refusals.request_count, 'request')}; it had served {name} before,"
        f" side by side with other boards; the limit is {run.progress_ns / 1e9:g} s",
        refusals.first,
        refusals.last,
        causes=[deadline(due_ns - run.progress_ns, run.progress_ns, "progress_within_s")],
        kind=FindingKind.REFUSAL,
        board=board,
    )
