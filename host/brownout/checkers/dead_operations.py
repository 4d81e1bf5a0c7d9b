"""Checks that each of a user's operations is served again after the last heal, for `liveness`.

Other operations may go on working, and so hide it. One that says what it needs must be served even if it never was.
`busy` and no answer show that a board cannot serve. The answers about the data do not, so an operation that gets only
those is named in a warning.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from operator import attrgetter, or_
from typing import NamedTuple

from ..history.finding_kinds import FindingKind
from ..history.piece import STATE_PREFIX
from ..history.types import Operation
from ..protocols.operations import DATA_ANSWERS, NEEDS_ALL, NEEDS_NONE
from ..util.plurals import format_count
from .analysis.run.run import Run
from .analysis.service.waiting import list_tries
from .evidence import Findings, deadline

STATE_KEY = f"{STATE_PREFIX}dead_operations"
MAX_EXAMPLES = 4
PROTOCOL_ADVICE = 'add "may_stay_busy": True to its row of OPERATIONS'
APPLICATION_ADVICE = "set `may_stay_busy = true` in its table"
PROGRAM_ADVICE = "set `may_stay_busy = true` for it in [program.declare]"


class Failures(NamedTuple):
    """Requests in a row that got `busy` or no answer. examples: the first few, and the last."""

    first_ns: int
    last_tries_ns: Mapping[str, int]  # by board
    request_count: int
    examples: tuple[Operation, ...]


class Service(NamedTuple):
    """What has become of one operation so far. The last three fields count from the last heal."""

    served_ns: int | None = None  # when it was last served
    answered_ns: int = 0  # when it was last served, or got an answer about the data
    statuses: Mapping[str, int] = {}
    failures: Failures | None = None  # since the last answer
    proof: Failures | None = None  # the first that have outlasted the deadline at every board


def report_dead_operations(run: Run, findings: Findings) -> list[str]:
    """Returns a warning for each operation that was not served again, but is not known to be dead."""
    services, undue_names = _follow_operations(run), list_undue_operations(run)
    if not run.piece.is_last:
        run.piece.totals.setdefault(STATE_KEY, services)
        return []
    warnings = []
    for name, service in services.items():
        if name in undue_names:
            continue
        failures = service.failures if _is_owed(run, name, service) else None
        if proof := service.proof or (failures if failures and _outlasts_deadline(run, failures) else None):
            is_still_going = failures is not None and failures.first_ns == proof.first_ns
            _report_death(run, name, failures if failures and is_still_going else proof, service, findings)
        elif failures and _was_deadline_hindered(run, failures):
            findings.open(f"{_describe_failures(run, name, failures)}; {run.reserve}", *failures.examples)
        elif warning := _describe_lack_of_service(run, name, service):
            warnings.append(warning)
    return warnings


def _list_declared_needs(run: Run) -> dict[str, str]:
    return {name: group["needs"] for group in run.manifest.operation_groups for name in group["operations"]}


def _is_owed(run: Run, name: str, service: Service) -> bool:
    return service.served_ns is not None or bool(_list_declared_needs(run).get(name))


def _describe_lack_of_service(run: Run, name: str, service: Service) -> str:
    """Empty if it was served after the last heal, or not asked for. A script may well want a refusal."""
    if not service.statuses or "ok" in service.statuses or (service.served_ns is None and run.manifest.runs_as_written):
        return ""
    answers = ", ".join(f"{count} {status}" for status, count in sorted(service.statuses.items()))
    past = "was never served" if service.served_ns is None else f"was last served at {run.moment(service.served_ns)}"
    return f"{name} {past}; {'after the last heal it' if run.outages else 'it'} got {answers}"


def list_unfit_boards(run: Run) -> set[str]:
    """The boards that are lost, or have lost their journal. Such a board may never be trusted again."""
    wiped = {board for board, boots in run.boots.items() if any(boot.lost_journal and boot.order for boot in boots)}
    return run.piece.add_up(f"{STATE_KEY} wiped", wiped, or_).union(run.lost_boards)


def list_undue_operations(run: Run) -> set[str]:
    """The operations that need more boards than are fit."""
    unfit_weight = sum(run.weights.get(board, 0) for board in list_unfit_boards(run))
    declared = _list_declared_needs(run)

    def is_due(name: str) -> bool:
        needs = declared.get(name) or run.limits.progress_needs
        return needs == NEEDS_NONE or (not unfit_weight if needs == NEEDS_ALL else 2 * unfit_weight < run.total_weight)

    return {name for name in (*run.manifest.watched_operations, *declared) if not is_due(name)}


def _follow_operations(run: Run) -> dict[str, Service]:
    """Adds the requests that have ended in the run's piece to what the earlier pieces have found."""
    services = dict.fromkeys(run.manifest.watched_operations, Service()) | run.piece.earlier_totals.get(STATE_KEY, {})
    healed_ns = None if run.piece.has_faults_to_come else max(run.zero_ns, run.last_heal_ns, run.led_until_ns or 0)
    requests = [one for one in run.history.operations if one.operation in services and one.ended_ns]
    for request in sorted((one for one in requests if run.piece.has(one.ended_ns)), key=attrgetter("ended_ns")):
        services[request.operation] = _add_request(run, services[request.operation], request, healed_ns)
    return services


def _add_request(run: Run, service: Service, request: Operation, healed_ns: int | None) -> Service:
    if request.status == "ok":
        service = service._replace(served_ns=request.ended_ns)
    if healed_ns is None or request.ended_ns < healed_ns:
        return Service(service.served_ns)
    if request.status == "ok" or request.invoked_ns >= healed_ns:
        service = service._replace(statuses=Counter(service.statuses) + Counter([request.status or "timeout"]))

    if request.status in ("ok", *DATA_ANSWERS):
        return service._replace(answered_ns=request.ended_ns, failures=None)
    if request.status == "unsent" or request.invoked_ns < max(healed_ns, service.answered_ns):
        return service
    failures = _extend(service.failures, request)
    is_owed = _is_owed(run, request.operation, service)
    is_first_proof = is_owed and not service.proof and _outlasts_deadline(run, failures)
    return service._replace(failures=failures, proof=failures if is_first_proof else service.proof)


def _extend(earlier: Failures | None, request: Operation) -> Failures:
    earlier = earlier or Failures(request.invoked_ns, {}, 0, ())
    last_tries_ns = dict(earlier.last_tries_ns)
    for sent_ns, board in list_tries(request):
        last_tries_ns[board] = max(sent_ns, last_tries_ns.get(board, 0))
    examples = (*earlier.examples[: MAX_EXAMPLES - 1], request)
    return Failures(earlier.first_ns, last_tries_ns, earlier.request_count + 1, examples)


def _find_deadline_ns(run: Run, failures: Failures) -> int:
    return run.timeline.find_deadline_ns(failures.first_ns, run.progress_ns, ())


def _outlasts_deadline(run: Run, failures: Failures) -> bool:
    """Only one board may serve the operation, so each must have failed a request that came after the deadline."""
    deadline_ns = _find_deadline_ns(run, failures)
    boards = run.timeline.period_at(max(failures.last_tries_ns.values())).running.difference(run.lost_boards)
    boards = boards.intersection(run.manifest.serving_boards.get(failures.examples[0].operation, boards))
    return bool(boards) and all(failures.last_tries_ns.get(board, 0) >= deadline_ns for board in boards)


def _was_deadline_hindered(run: Run, failures: Failures) -> bool:
    """Whether the requests have failed for the whole limit, and only a mishap in that time excuses the boards."""
    return (
        failures.first_ns + run.progress_ns <= max(failures.last_tries_ns.values()) < _find_deadline_ns(run, failures)
    )


def _describe_failures(run: Run, name: str, failures: Failures) -> str:
    duration_s = (max(failures.last_tries_ns.values()) - failures.first_ns) / 1e9
    return (
        f"with no fault left, {name} got only `busy` or no answer for {duration_s:.1f} s from"
        f" {run.moment(failures.first_ns)}, in {format_count(failures.request_count, 'request')}"
    )


def _advise_on_busy_operation(run: Run) -> str:
    if run.plan.under_test:
        return APPLICATION_ADVICE
    return PROGRAM_ADVICE if run.plan.program else PROTOCOL_ADVICE


def _report_death(run: Run, name: str, failures: Failures, service: Service, findings: Findings) -> None:
    # The declaration would only silence the check if the boards have served this operation before.
    advice = _advise_on_busy_operation(run)
    findings.wrong(
        f"{_describe_failures(run, name, failures)} to all boards; the limit is {run.progress_ns / 1e9:g} s",
        *failures.examples,
        causes=[deadline(_find_deadline_ns(run, failures) - run.progress_ns, run.progress_ns, "progress_within_s")],
        kind=FindingKind.REFUSAL,
        remedy=f"if that is normal for {name}, {advice}" if service.served_ns is None else "",
    )
