"""The result for each kind of outage: the rows of `outages` in verdict.json.

Must not judge: it sorts the checks' findings by the outage that came before them, and measures the recoveries.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any, NamedTuple, cast

from ....checkers.analysis.run.run import Run
from ....checkers.evidence import finding_to_json
from ....checkers.finding import Finding
from ....config.campaign.under_test import UnderTest
from ....config.faults.outage_kinds import (
    CLOSING_KINDS,
    MANY_RECONNECTS,
    OUTAGE_KINDS,
    POWER_CUT,
    POWER_KINDS,
    PROJECT_KINDS,
    RETAINED_COMMAND,
    WRITE_CUT,
    group_into_outages,
    name_outage,
)
from ....history.consoles.notices import is_end_of_program
from ....history.evidence_types import evidence_time_s
from ....history.finding_kinds import Rule
from ....history.types import DEAD_CONNECTION, Check, FaultStage, MqttEventKind, Verdict
from ....history.verdict import NOT_TRIED as NOT_TRIED
from ....history.verdict import FindingDocument, OutageRow
from ..projects import chip_facts
from ..projects.imitated_links import list_possible_bus_links
from .agreement import SETTLED_KEY
from .causes import list_outage_starts, list_planned_faults
from .code_places import describe_uncaught_exception, keep_own_lines
from .company import PARTITION_KINDS
from .expectations import CONNECT, JOIN, BoardExpectations
from .leaks import LEAK_CAUSE, LEAK_REMEDY
from .logged_tracebacks import find_logged_tracebacks
from .uptime import NETWORK, POWER, event_time_ns, sorted_board_events, under_test_config
from .world_faults import explain_unmet_fault

NOT_APPLICABLE = "not applicable"
RESULTS = (NOT_APPLICABLE, "valid", NOT_TRIED, "unknown", "invalid")  # the worst last
EVENT_SKEW_NS = 500_000_000  # events of the proxy are dated a little late
ROUNDING_NS = 1_000_000  # the times of findings are rounded, so the last may lie after the end of the run
PARTIAL_RECOVERY_CHECKS = frozenset(("still listens", "presence"))  # a board that fails them works, but is not back
RECONNECT_REMEDY = "catch it and connect again"
# Catching these would only hide a mistake. A TypeError is left out, since libraries raise it for a closed connection.
PROGRAMMING_ERRORS = (
    "NameError",
    "UnboundLocalError",
    "ImportError",
    "ModuleNotFoundError",
    "SyntaxError",
    "IndentationError",
    "RecursionError",
    "RuntimeError: maximum recursion depth",
)
# For findings that do not bring their own.
REMEDIES_BY_CHECK = {
    "comes back": "give every wait a timeout, and start a watchdog",
    "crashes": "fix the crash, whose console lines are in the report",
    "remembers": "keep the old copy until the new one is complete, and report a value as stored only then",
    "reconnects": "notice when a connection is gone, and open it again",
    "works alone": "do the local work between attempts to connect, and give each attempt a short timeout",
    "agreement": "send the state again from time to time, with a version that tells which is newer, and break ties",
    "one leader": "have the leader announce itself all the time, and step down when it hears one of higher rank",
    "reset reasons": "read the reset reason before anything overwrites it",
}
REMEDIES_BY_RULE = {"too many attempts": "wait a second or more between two attempts"}
DISAGREEMENT_CHECKS = frozenset(("agreement", "one leader"))


class Explanation(NamedTuple):
    """Why an outage is invalid; see KindResult."""

    detail: str
    cause: str
    remedy: str


@dataclass(frozen=True)
class KindResult:
    """back_after_s: from the end of the outage until the slowest board worked and was connected; None if one was not.

    waited_s: how long that board was watched. is_computed: `back_after_s` has a TCP timeout that was not waited for.
    has_ended: the program of that board had ended, so it would never have come back. folder: of the trial.
    cause: the same text for all outages that failed in the same way. remedy: the first advice in `detail`.
    """

    outage: str
    result: str
    detail: str = ""
    back_after_s: float | None = None
    waited_s: float | None = None
    is_computed: bool = False
    has_ended: bool = False
    folder: str = ""
    cause: str = ""
    remedy: str = ""

    @property
    def has_missed(self) -> bool:
        """Whether the boards got over a cut that met no write. Any cut that met one says more."""
        return self.result == NOT_TRIED and self.back_after_s is not None

    @property
    def severity(self) -> tuple[float, bool, bool, float]:
        rank = RESULTS.index("valid") - 0.5 if self.has_missed else RESULTS.index(self.result)
        return rank, self.has_ended, self.waited_s is not None, self.back_after_s or 0.0


def summarise_outages(run: Run, checks: Sequence[Check]) -> list[OutageRow]:
    return build_outage_rows(find_kind_results(run, checks), under_test_config(run))


def list_planned_kinds(run: Run) -> list[str]:
    """The campaign's kinds of outage, also those that `only` leaves out."""
    return [name_outage(faults) for faults in group_into_outages(list_planned_faults(run))]


def build_outage_rows(
    results: Iterable[KindResult], under_test: UnderTest, planned_kinds: Collection[str] = ()
) -> list[OutageRow]:
    """The worst result of each kind, and a row for each usual or planned kind that has none."""
    worst: dict[str, KindResult] = {}
    for result in results:
        earlier = worst.get(result.outage, result)
        # The story of a trial tells its first violation, so a later one must be more than slower to replace it.
        is_repeat = result.result == "invalid" and earlier.severity[:-1] == result.severity[:-1]
        worst[result.outage] = earlier if is_repeat or earlier.severity > result.severity else result
    for name in (*OUTAGE_KINDS, *planned_kinds):
        if reason := under_test.not_applicable.get(name):
            worst.setdefault(name, KindResult(name, NOT_APPLICABLE, reason))
        # A trial has only its own part of the campaign.
        is_left_out = name in planned_kinds or under_test.is_trial
        reason = "this run tries other kinds" if is_left_out else "not in the campaign"
        worst.setdefault(name, KindResult(name, NOT_TRIED, reason))
    return [
        cast("OutageRow", asdict(worst[name])) for name in (*OUTAGE_KINDS, *sorted(worst.keys() - OUTAGE_KINDS.keys()))
    ]


def find_kind_results(run: Run, checks: Sequence[Check]) -> Iterator[KindResult]:
    """One for each planned outage. It is answerable for all that happens until the next one begins."""
    for faults in group_into_outages(list_planned_faults(run)):
        if not any(run.fault_records.get(fault.id) for fault in faults):
            yield KindResult(name_outage(faults), NOT_TRIED, "the run ended before it")
    starts = list_outage_starts(run)
    boards = [BoardRecoveries(run, board) for board in run.boards] if starts else []
    for index, (from_ns, kind, is_proven) in enumerate(starts):
        until_ns = starts[index + 1][0] if index + 1 < len(starts) else run.ended_ns + ROUNDING_NS
        slowest = max((board.measure(kind, from_ns, until_ns) for board in boards), key=lambda result: result.severity)
        # A trial has only one kind of outage, so its first is also answerable for what came before it.
        since_ns = 0 if under_test_config(run).is_trial and not index else from_ns
        yield _add_findings(run, checks, slowest, since_ns, until_ns, is_proven=is_proven)


def _add_findings(
    run: Run, checks: Sequence[Check], result: KindResult, from_ns: int, until_ns: int, *, is_proven: bool
) -> KindResult:
    """Gives a measured recovery its result and its detail, from what the checks found in that time."""
    is_trial = under_test_config(run).is_trial
    if violations := _find_findings(checks, Verdict.INVALID, from_ns, until_ns, with_undated=is_trial):
        return _add_violations(run, result, violations, from_ns, until_ns)
    if doubts := _find_findings(checks, Verdict.UNKNOWN, from_ns, until_ns, with_undated=is_trial):
        return replace(result, result="unknown", detail=next(iter(doubts.values()))["detail"])
    if untested := _explain_untested_partition(run, checks, result.outage):
        return replace(result, result="unknown", detail=untested)
    if not is_proven:
        return replace(result, result="unknown", detail="its faults were not proven")
    if result.waited_s is not None:
        return replace(result, result="unknown", detail="the run did not see a recovery")
    if reason := explain_unmet_fault(run, from_ns, until_ns):
        return KindResult(result.outage, NOT_TRIED, reason, back_after_s=result.back_after_s or 0.0)
    if result.outage == WRITE_CUT:
        return _require_write(run, result, from_ns, until_ns)
    details = [_describe_extent(run, result.outage, checks) if is_trial else ""]
    if (buses := list_possible_bus_links(run.history.manifest)) and _has_partition(run, from_ns, until_ns):
        details.append(f"any link over {' or '.join(buses)} was not tested")
    return replace(result, detail="; ".join(filter(None, details)))


def _add_violations(
    run: Run, result: KindResult, violations: dict[str, FindingDocument], from_ns: int, until_ns: int
) -> KindResult:
    acquittals = [finding["acquittal"] for finding in violations.values() if "acquittal" in finding]
    violations = {check: finding for check, finding in violations.items() if "acquittal" not in finding}
    if not violations:
        return KindResult(result.outage, NOT_TRIED, acquittals[0])
    fault_kinds = {record.kind for record in run.history.faults if from_ns <= record.at_ns < until_ns}
    fact = chip_facts.describe_likeliest_fact(run.history.manifest.get(chip_facts.MANIFEST_KEY, {}), fault_kinds)
    detail, cause, remedy = _explain_violations(run, result, violations, from_ns, until_ns)
    has_stopped_calling = any(finding.get("rule") == Rule.NO_WEB_CALL for finding in violations.values())
    if has_stopped_calling or not PARTIAL_RECOVERY_CHECKS.isdisjoint(violations):
        result = replace(result, back_after_s=None)  # only its sign of work has come back
    return replace(result, result="invalid", detail=detail + fact, cause=cause, remedy=remedy)


def _has_partition(run: Run, from_ns: int, until_ns: int) -> bool:
    return any(record.kind in PARTITION_KINDS and from_ns <= record.at_ns < until_ns for record in run.history.faults)


def _require_write(run: Run, result: KindResult, from_ns: int, until_ns: int) -> KindResult:
    """A board that does not write in time loses its power anyway, which is only a plain power cut."""
    proofs = (one for one in run.history.faults if one.stage is FaultStage.PROVEN and from_ns <= one.at_ns < until_ns)
    states = [proof.evidence.get(board, {}) for proof in proofs for board in proof.boards]
    if not states or any(state.get("wrote", True) for state in states):
        return result
    reason = under_test_config(run).not_applicable.get(WRITE_CUT)
    if reason or all(isinstance(flash := state.get("flash"), dict) and flash.get("programs") == 0 for state in states):
        return KindResult(WRITE_CUT, NOT_APPLICABLE, reason or "it wrote nothing to its flash in this run")
    detail = "no write came within `writes_within_s`"
    return KindResult(WRITE_CUT, NOT_TRIED, detail, back_after_s=result.back_after_s or 0.0)


def _explain_violations(
    run: Run, result: KindResult, violations: dict[str, FindingDocument], from_ns: int, until_ns: int
) -> Explanation:
    """Names the cause from which the other findings follow, if there is one. violations: by check."""
    rules = {finding.get("rule") for finding in violations.values()}
    if Rule.LEAK in rules:
        return _shorten_finding(("reconnects", violations["reconnects"]))
    if "crashes" in violations and (crash := _explain_crash(run, result.outage, from_ns, until_ns)):
        return crash
    if result.has_ended and "crashes" not in violations:
        cause, remedy = "the program ended by itself", "keep trying to connect instead of giving up"
        return Explanation(f"{cause}; {remedy}", cause, remedy)
    if "still listens" in violations and Rule.IDLE_AFTER_LOGIN in rules:
        # `comes back` only guesses what the other check has seen.
        violations = {check: finding for check, finding in violations.items() if check != "comes back"}
    has_disagreed = not DISAGREEMENT_CHECKS.isdisjoint(violations)
    if has_disagreed and "comes back" in violations and not _is_diagnosed(violations["comes back"]):
        # A health signal that shows the state is missing while that is wrong, although the board is not stuck.
        violations = {check: finding for check, finding in violations.items() if check != "comes back"}
    # Findings with the same place have one cause.
    by_place: dict[str, tuple[str, FindingDocument]] = {}
    for check, finding in violations.items():
        by_place.setdefault(finding.get("place", check), (check, finding))
    details, causes, remedies = zip(*map(_shorten_finding, by_place.values()), strict=True)
    return Explanation(". Also: ".join(dict.fromkeys(details)), "; ".join(causes), remedies[0])


def _is_diagnosed(finding: FindingDocument) -> bool:
    return bool(finding.get("remedy") or finding.get("place"))


def _explain_untested_partition(run: Run, checks: Sequence[Check], kind: str) -> str:
    """Empty unless this kind of outage is a partition, and none has tested the state."""
    for check in checks:
        if check.verdict is Verdict.UNKNOWN and check.metrics.get(SETTLED_KEY) == 0:
            partitions = (fault for fault in list_planned_faults(run) if fault.kind in PARTITION_KINDS)
            return check.detail if any(name_outage([fault]) == kind for fault in partitions) else ""
    return ""


def _find_findings(
    checks: Sequence[Check], verdict: Verdict, from_ns: int, until_ns: int, *, with_undated: bool
) -> dict[str, FindingDocument]:
    """Check -> its first finding in that time; if possible, one for which the outage is to blame."""
    findings: dict[str, FindingDocument] = {}
    for check in (check for check in checks if check.verdict is verdict):
        listed = check.findings or [finding_to_json(Finding(check.detail, check.evidence))]
        for finding in sorted(listed, key=lambda finding: "acquittal" in finding):
            at_s = max(filter(None, map(evidence_time_s, finding["evidence"])), default=None)
            if with_undated if at_s is None else from_ns <= at_s * 1e9 < until_ns:
                findings.setdefault(check.name, finding)
    return findings


def _shorten_finding(check_and_finding: tuple[str, FindingDocument]) -> Explanation:
    """Its place in the code and its cause, or else what happened, and its remedy."""
    check, finding = check_and_finding
    text = f"probably {finding['cause']}" if finding.get("cause") else finding.get("happened", finding["detail"])
    if (place := finding.get("place")) and finding.get("cause"):
        text = f"{place}; {text}"
    elif place:
        text = place
    if finding.get("rule") == Rule.NO_WEB_CALL and (place or finding.get("cause")):
        # The board's sign of work may have gone on, so nothing else in its row says what is wrong.
        text = f"its web requests stopped; {text}"
    remedy = finding.get("remedy") or REMEDIES_BY_RULE.get(finding.get("rule", "")) or REMEDIES_BY_CHECK.get(check, "")
    # What happened names boards, values and times, which differ between outages with one cause.
    rule = f"{check}: {finding.get('rule') or finding.get('kind', '')}"
    cause = keep_own_lines(place) if place else finding.get("cause") or f"{rule}: {remedy}"
    return Explanation(f"{text}; {remedy}" if remedy else text, cause, remedy)


def _explain_crash(run: Run, kind: str, from_ns: int, until_ns: int) -> Explanation | None:
    """For the last exception that ended a Python program, from which the other findings follow."""
    logged = find_logged_tracebacks(run)
    for crash in reversed(run.manifest.crashes):
        if not from_ns <= crash["at_ns"] < until_ns or crash in logged:
            continue
        if text := describe_uncaught_exception(run, crash["board"], crash["at_ns"], crash["error"]):
            remedy = _advise_on_crash(run, kind, crash, from_ns, until_ns)
            return Explanation(f"{text}; {remedy}", text, remedy)
    return None


def _advise_on_crash(run: Run, kind: str, crash: Mapping[str, Any], from_ns: int, until_ns: int) -> str:
    if crash["error"].startswith(PROGRAMMING_ERRORS):
        return f"correct the code: {crash['error']}"
    if crash["error"].startswith("MemoryError") and kind == MANY_RECONNECTS:
        return f"probably {LEAK_CAUSE}; {LEAK_REMEDY}"
    if kind in PROJECT_KINDS:
        remedy = PROJECT_KINDS[kind].remedy
        return f"catch it, and {remedy}" if crash["error"].startswith("OSError") else remedy
    if kind in CLOSING_KINDS and not crash["error"].startswith("OSError"):
        return CLOSING_KINDS[kind].remedy
    if kind in POWER_KINDS:
        return _advise_on_crash_in_power_cut(run, crash["board"], crash["at_ns"], from_ns)
    boots = sorted_board_events(run, crash["board"], "boot")
    is_after_boot = not any(crash["at_ns"] < boot.received_ns < until_ns for boot in boots)
    if kind in OUTAGE_KINDS and OUTAGE_KINDS[kind].at_boot and is_after_boot:
        remedy = OUTAGE_KINDS[kind].remedy
        return remedy if kind == RETAINED_COMMAND else f"catch it, and {remedy}"
    return RECONNECT_REMEDY


def _advise_on_crash_in_power_cut(run: Run, board: str, at_ns: int, from_ns: int) -> str:
    cut_boards = {name for record in run.history.faults if from_ns <= record.at_ns <= at_ns for name in record.boards}
    if cut_boards and board not in cut_boards:
        return RECONNECT_REMEDY
    for other in sorted(cut_boards - {board}):
        changes = [event for event in sorted_board_events(run, other, POWER) if event.received_ns <= at_ns]
        if changes and not changes[-1].fields["there"]:
            return f"it started while {other} was still off; catch it, and keep trying until {other} is there"
    return OUTAGE_KINDS[POWER_CUT].remedy


def _describe_extent(run: Run, kind: str, checks: Sequence[Check]) -> str:
    """Firmware may give up or run out of memory just beyond what was tried."""
    metrics = next((check.metrics for check in checks if check.name == "comes back"), {})
    if kind == MANY_RECONNECTS:
        planned_count = sum(fault.parameters.get("times", 0) for fault in list_planned_faults(run))
        is_short = sum(record.evidence.get("drops", 0) for record in run.history.faults) < planned_count
        advice = f"; for all {planned_count}, give `broker_drop` a longer `for_s`" if is_short else ""
        return f"tried {metrics.get('most_reconnects')} reconnects{advice}"
    if any(check.metrics.get(SETTLED_KEY) == 0 for check in checks):
        return "agreement was not tested, since it left no difference to settle"
    if kind == RETAINED_COMMAND:
        return next((check.detail for check in checks if check.name == "retained" and not check.tested), "")
    return f"tried {metrics.get('longest_outage_s', 0):.0f} s without the broker" if kind == "long outage" else ""


class BoardRecoveries:
    def __init__(self, run: Run, board: str) -> None:
        expectations = BoardExpectations(run, board)
        self._silences = expectations.timeline.silences
        self._connects = [*expectations.of(CONNECT), *expectations.of(JOIN)]
        self._expiries = sorted_board_events(run, board, MqttEventKind.EXPIRED)
        self._works_ns = [event.received_ns for event in sorted_board_events(run, board, "works")]
        self._restorations_ns = [
            event.received_ns
            for event in sorted_board_events(run, board, POWER, NETWORK)
            if event.fields["there"] and event.fields["why"] != DEAD_CONNECTION
        ]
        self._starts_and_ends = [
            event
            for event in sorted_board_events(run, board, "boot", "line")
            if event.kind == "boot" or is_end_of_program(event.fields["text"])
        ]

    def measure(self, kind: str, from_ns: int, until_ns: int) -> KindResult:
        restored_ns = max((at_ns for at_ns in self._restorations_ns if from_ns <= at_ns < until_ns), default=None)
        if restored_ns is None:  # the outage took nothing from this board
            return KindResult(kind, "valid")
        silences = [gap for gap in self._silences if restored_ns <= gap.from_ns < until_ns]
        index = bisect_left(self._works_ns, max([restored_ns, *(gap.until_ns for gap in silences)]))
        connects_ns = [each.met_ns or until_ns for each in self._connects if from_ns <= each.since_ns < until_ns]
        back_ns = max([*(self._works_ns[index : index + 1] or [until_ns]), *connects_ns])
        if back_ns >= until_ns:
            has_ended = [event.kind for event in self._starts_and_ends if event.received_ns < until_ns][-1:] == ["line"]
            # A board that worked for a while after the outage was waited for only since it stopped.
            relapses = (gap for gap in silences if not (gap.ends_with_work or gap.follows_outage))
            since_ns = min((gap.from_ns for gap in relapses), default=restored_ns)
            return KindResult(kind, "valid", waited_s=round((until_ns - since_ns) / 1e9, 1), has_ended=has_ended)
        expiries = (event for event in self._expiries if restored_ns <= event_time_ns(event) <= back_ns + EVENT_SKEW_NS)
        skipped_s = max((event.fields["early_s"] for event in expiries), default=0.0)
        back_after_s = round((back_ns - restored_ns) / 1e9 + skipped_s, 2)
        return KindResult(kind, "valid", back_after_s=back_after_s, is_computed=bool(skipped_s))
