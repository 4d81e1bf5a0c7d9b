"""Collects the findings of a check, with the events, operations and faults that are their evidence.

Evidence is plain JSON with the same keys in every check, so that a reader of verdict.json can find the matching line in
the run's files.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import copy
from dataclasses import replace
from typing import Any, cast

from ..history.evidence_types import OFFENCE_KEY, EvidenceType, evidence_time_s, evidence_type, find_offending_board
from ..history.finding_kinds import FindingKind
from ..history.piece import Piece
from ..history.types import BoardEvent, Check, FaultRecord, Operation, Verdict
from ..history.verdict import FindingDocument
from ..util.plurals import format_count
from .analysis.run.own_metrics import TIME_LABEL, Measure, make_measure, make_series
from .analysis.run.run import Run
from .dropped_findings import choose_result_class, is_called_by_user, note_read, note_recorded
from .finding import Diagnosis, count_findings, format_others
from .finding import Finding as Finding

MAX_EVIDENCE_ENTRIES = 40  # entries per check; the first counter-examples are enough
MAX_LISTED_FINDINGS = 1000  # findings per check that are listed individually
MAX_WITNESSES = 16  # boards that are shown beside two that disagree


def step(event: BoardEvent, note: str | None = None) -> dict[str, Any]:
    """One board event, as evidence. Its boot and sequence locate it in events.parquet."""
    document = event.reference() | {name: value for name, value in event.fields.items() if name != "board"}
    if "board" in event.fields:
        document["of_board"] = event.fields["board"]
    return document | ({"note": note} if note else {})


def operation(of: Operation, note: str | None = None) -> dict[str, Any]:
    """One client operation, as evidence. Its client and request locate it in history.jsonl."""
    names = ("client", "request", "operation", "key", "value", "board", "status", "result", "height")
    document: dict[str, Any] = {name: getattr(of, name) for name in names}
    document["invoked_s"] = round(of.invoked_ns / 1e9, 6)
    document["finished_s"] = None if of.finished_ns is None else round(of.finished_ns / 1e9, 6)
    document["outcome"] = str(of.outcome)
    if of.answered not in (None, of.board):
        document["answered"] = of.answered
    if of.expected is not None:
        document["expected"] = of.expected
    return document | ({"note": note} if note else {})


def fault(record: FaultRecord, note: str | None = None) -> dict[str, Any]:
    """One stage of a fault, as evidence."""
    document: dict[str, Any] = {
        "fault": record.id,
        "kind": record.kind,
        "stage": str(record.stage),
        "boards": list(record.boards),
        "at_s": round(record.at_ns / 1e9, 6),
        "evidence": dict(record.evidence),
    }
    return document | ({"note": note} if note else {})


def deadline(since_ns: int, limit_ns: int, setting: str = "") -> dict[str, Any]:
    """The end of a time limit that was missed, for the `causes` of a violation: that is when it happened.

    setting: the campaign's key that sets the limit.
    """
    entry = {"limit_s": round(limit_ns / 1e9, 3), "at_s": round((since_ns + limit_ns) / 1e9, 6)}
    return entry | ({"setting": setting} if setting else {})


EvidenceSource = BoardEvent | Operation | FaultRecord | Mapping[str, Any] | None


def as_offence(entry: Mapping[str, Any]) -> dict[str, Any]:
    """Marks the step that breaks the rule, where that need not be the last one."""
    return {**entry, OFFENCE_KEY: True}


def evidence_to_json(source: EvidenceSource) -> Mapping[str, Any] | None:
    """Converts an event, an operation or a fault for verdict.json. A mapping is returned unchanged."""
    if isinstance(source, BoardEvent):
        return step(source)
    if isinstance(source, Operation):
        return operation(source)
    return fault(source) if isinstance(source, FaultRecord) else source


def _list_as_json(sources: Iterable[EvidenceSource]) -> list[Mapping[str, Any]]:
    return [entry for entry in map(evidence_to_json, sources) if entry is not None]


class UnusedRule(Check):
    """The result of a general check about a part of the protocol that a test has left alone. It is not tested."""


class Findings:
    """Collects what one checker finds. `check` turns it into a result: invalid outranks unknown, then valid."""

    def __init__(self, name: str, piece: Piece | None = None, *, kind: str = FindingKind.CONTRADICTION) -> None:
        """piece: for a check that works piece by piece. kind: that of its violations, unless one names its own."""
        self.name = name
        self._kind = FindingKind(kind)
        self._piece = piece or Piece()
        self._is_dated = False
        self._identity = object()  # its views share this
        self.metrics: dict[str, Any] = {}
        self.can_rule_out_loss = False  # a check sets this if any lost data would be among its findings
        self._added_kinds: set[str] = set()
        self._added_checks: list[Check] = []
        self._measures: dict[str, Measure] = {}
        self._findings_by_verdict: dict[Verdict, list[Finding]] = {Verdict.INVALID: [], Verdict.UNKNOWN: []}
        # (verdict, index among its findings) -> its cause, or the earliest finding of the check that was added there
        self._added_firsts: dict[tuple[Verdict, int], Mapping[str, Any] | None] = {}

    @property
    def in_piece(self) -> Findings:
        """The same findings, but it takes only those whose last evidence falls into the piece.

        For rules that read all events of the History. At its edges they lack what would explain an event.
        """
        view = copy(self)
        view._is_dated = not self._piece.is_whole
        return view

    @property
    def in_reopened_piece(self) -> Findings:
        """Like `in_piece`, for rules that give a board the benefit of the doubt until it has caught up.

        What such a board reports later can prove that a step of another board, in an earlier piece, was wrong.
        """
        view = self.in_piece
        view._piece = replace(self._piece, from_ns=min(self._piece.from_ns, self._piece.reopened_from_ns))
        return view

    def _is_elsewhere(self, evidence: Iterable[EvidenceSource]) -> bool:
        entries = filter(None, map(evidence_to_json, evidence))
        return self._is_dated and not self._piece.has(max(map(evidence_time_s, entries), default=0) * 1e9 or None)

    def count(self, metric: str, share: int) -> int:
        """Adds the piece's share to a metric, and returns the total of the run so far."""
        self.metrics[metric] = total = self._piece.add_up(f"{self.name}.{metric}", share)
        return total

    @property
    def invalid(self) -> list[str]:
        """The violations found so far, as text."""
        if is_called_by_user():
            note_read(self._identity)
        return [finding.detail for finding in self._findings_by_verdict[Verdict.INVALID]]

    @property
    def unknown(self) -> list[str]:
        """The questions that the record leaves open, as text."""
        if is_called_by_user() and not self.invalid:
            note_read(self._identity)
        return [finding.detail for finding in self._findings_by_verdict[Verdict.UNKNOWN]]

    @property
    def questions(self) -> list[Finding]:
        """The same with their evidence."""
        return list(self._findings_by_verdict[Verdict.UNKNOWN])

    def wrong(
        self,
        detail: str | Diagnosis,
        *evidence: EvidenceSource,
        causes: Iterable[EvidenceSource] = (),
        context: Iterable[EvidenceSource] = (),
        kind: str = "",
        board: str = "",
        peers: Sequence[str] = (),
        rule: str = "",
        remedy: str = "",
        fault: str = "",
    ) -> None:
        """Reports a violation, which makes the check invalid. Evidence that is None is skipped.

        causes: if given, the last of these dates the violation, instead of the last piece of evidence.
        context: more for the story of the violation, such as a board that was ahead. It dates nothing.
        kind: one of FindingKind.
        board: the one that broke the rule; by default that of the last piece of evidence.
        peers, rule, remedy, fault: see FindingFields in history/verdict.py.
        """
        if self._is_elsewhere(evidence):
            return
        findings = self._findings_by_verdict[Verdict.INVALID]
        entries, cause_entries, context_entries = map(_list_as_json, (evidence, causes, context))
        if cause_entries or context_entries:
            others = [entry for entry in (*cause_entries, *context_entries) if entry not in entries]
            first = _locate_finding(str(detail), cause_entries or entries, [*others, *entries])
            # A deadline dates the violation, but is no step of a board. The last piece of evidence then says where.
            if first is not None and entries and "sequence" not in first:
                first |= _locate_step(max(entries, key=evidence_time_s))
            self._added_firsts[Verdict.INVALID, len(findings)] = first
        board = board or find_offending_board(cause_entries) or find_offending_board(entries)
        kind = FindingKind(kind or self._kind)
        finding = Finding(str(detail), entries, remedy, kind, board, peers, rule, fault=fault)
        if isinstance(detail, Diagnosis):
            finding = finding._replace(
                happened=detail.text, cause=detail.cause, remedy=detail.remedy or remedy, rule=detail.rule or rule
            )
        findings.append(finding)
        note_recorded(self._identity, finding.detail)

    def open(self, detail: str, *evidence: EvidenceSource, remedy: str = "") -> None:
        """Reports something that the record cannot settle, which makes the check unknown. remedy: what to do."""
        if self._is_elsewhere(evidence):
            return
        entries = _list_as_json(evidence)
        question = Finding(detail, entries, remedy, board=find_offending_board(entries))
        self._findings_by_verdict[Verdict.UNKNOWN].append(question)
        note_recorded(self._identity, detail)

    def overdue(
        self,
        run: Run,
        since_ns: int,
        bound_ns: int,
        detail: str,
        *evidence: EvidenceSource,
        until_ns: int | None = None,
        context: Iterable[EvidenceSource] = (),
        kind: str = FindingKind.LATE,
        setting: str = "",
        board: str = "",
        peers: Sequence[str] = (),
        remedy: str = "",
    ) -> None:
        """Reports a missed deadline: invalid if the time in which the boards could work adds up to the limit.

        until_ns: when it finally happened; None if it had not by the end of the run. If mishaps left the boards less
            time than the limit until then, they have met it. setting: as for `deadline`. The others are as for `wrong`.
        """
        timeline = run.timeline
        if until_ns is None:  # only the end of the run shows it, so the boards need the whole time before that end
            since_ns = run.ended_ns - run.seen_ns(since_ns, run.ended_ns)
            is_missed = run.finished and run.ended_ns - since_ns >= bound_ns
        else:
            is_missed = timeline.find_deadline_ns(since_ns, bound_ns) <= until_ns
        if is_missed:
            missed = deadline(timeline.find_deadline_ns(since_ns, bound_ns) - bound_ns, bound_ns, setting)
            self.wrong(
                detail, *evidence, causes=[missed], context=context, kind=kind, board=board, peers=peers, remedy=remedy
            )
        elif until_ns is None or not timeline.is_deadline_void(since_ns, until_ns, bound_ns):
            self.open(f"{detail}; {run.reserve}", *evidence)

    def measure(
        self, name: str, value: Any, unit: str = "", better: str | None = "lower", *, combine: str = "worst"
    ) -> None:
        """Reports a metric for studies: a number, or a list of samples, which gives a median and a distribution.

        better: "lower" or "higher"; None if `brownout compare` should take no change for a regression.
        combine: "worst", "sum" or "mean"; how the values of trials give that of a run with `by_kind`.
        """
        self._measures[name] = make_measure(value, unit, better, combine)
        self.metrics[name] = self._measures[name]["value"]

    def series(
        self, name: str, points: Any, unit: str = "", better: str | None = "lower", x_label: str = TIME_LABEL
    ) -> None:
        """Reports a curve for studies, as {x: y} or as pairs. Its last value is also a metric, as with `measure`."""
        self._measures[name] = make_series(points, unit, better, x_label)
        self.metrics[name] = self._measures[name]["value"]

    def unseen(self, times: int, judged: int, what: str) -> None:
        """Counts the cases that could not be judged because of delays outside the boards.

        They make the check unknown only if no other case was judged.
        """
        times = self.count("unseen", times)
        if times and not judged and self._piece.is_last:
            count_text = format_count(times, "time")
            self.open(
                f"{what} {count_text}, but no case can be judged:"
                " the host was too slow, or boards lost power unexpectedly"
            )

    def add(self, *checks: Check) -> None:
        """Adds the findings of other checks."""
        self._added_checks += checks
        for check in checks:
            self._measures |= {name: dict(measure) for name, measure in check.measures.items()}
            if check.verdict is not Verdict.VALID:
                findings = self._findings_by_verdict[check.verdict]
                self._added_firsts[check.verdict, len(findings)] = check.first
                self._added_kinds.update(check.kinds)
                findings.append(summarise_check(check))
                note_read(getattr(check, "origin", None))
                note_recorded(self._identity, check.detail)

    def check(self, fine: str) -> Check:
        """Returns the finished check. `fine` is its detail if nothing was found."""
        questions = self._piece.add_up(f"{self.name}.open", self._findings_by_verdict[Verdict.UNKNOWN], _join_findings)
        violations = self._findings_by_verdict[Verdict.INVALID]
        kinds = sorted({str(finding.kind) for finding in violations} | self._added_kinds)
        rules_out_loss = self.can_rule_out_loss and not questions and FindingKind.LOST not in kinds
        for verdict, findings in {**self._findings_by_verdict, Verdict.UNKNOWN: questions}.items():
            if findings:
                evidence = [entry for finding in findings for entry in finding.evidence]
                detail = findings[0].detail + format_others(count_findings(findings))
                listed_findings = [finding_to_json(finding) for finding in findings[:MAX_LISTED_FINDINGS]]
                earliest, first = self._find_earliest(verdict, findings)
                return choose_result_class(self._identity)(
                    self.name,
                    verdict,
                    detail,
                    evidence[:MAX_EVIDENCE_ENTRIES],
                    self.metrics,
                    first,
                    listed_findings,
                    measures=self._measures,
                    kind=earliest.kind,
                    remedy=findings[0].remedy if verdict is Verdict.UNKNOWN else "",
                    earliest=earliest.to_fields() if violations else None,
                    kinds=kinds,
                    finding_count=count_findings(findings),
                    rules_out_loss=rules_out_loss,
                )
        result = Check(
            self.name, Verdict.VALID, fine, [], self.metrics, measures=self._measures, rules_out_loss=rules_out_loss
        )
        return self._name_unused_rules(result)

    def _name_unused_rules(self, result: Check) -> Check:
        """A pass says which of the added checks had nothing to test. If none had anything, it is not tested itself."""
        unused_text = "; ".join(check.detail for check in self._added_checks if isinstance(check, UnusedRule))
        if not unused_text:
            return result
        if any(check.tested for check in self._added_checks):
            return replace(result, detail=f"{result.detail}; not tested: {unused_text}")
        return UnusedRule(**vars(replace(result, detail=unused_text, tested=False, rules_out_loss=False)))

    def _find_earliest(self, verdict: Verdict, findings: Sequence[Finding]) -> tuple[Finding, Mapping[str, Any] | None]:
        """The finding whose last piece of evidence is the earliest, and its location; None if none has a time."""
        located = [
            (finding, location)
            for index, finding in enumerate(findings)
            if (location := self._added_firsts.get((verdict, index)) or _locate_finding(*finding[:2]))
        ]
        return min(located, key=lambda pair: evidence_time_s(pair[1])) if located else (findings[0], None)

    def not_tested(self, reason: str) -> Check:
        """Like `check`, for a run that gave this check nothing to test."""
        result = self.check(reason)
        return replace(result, tested=result.verdict is not Verdict.VALID, rules_out_loss=False)


def _join_findings(earlier: list[Finding], later: list[Finding]) -> list[Finding]:
    """The first few stay whole, and one entry stands for all others."""
    findings = earlier + later
    kept, others = findings[:MAX_EVIDENCE_ENTRIES], findings[MAX_EVIDENCE_ENTRIES:]
    return [*kept, Finding(others[0].detail, other_count=count_findings(others) - 1)] if others else kept


def summarise_check(check: Check) -> Finding:
    """One finding that stands for all of a check that is not valid. A user's code may have made the check itself."""
    kind = (check.kind or FindingKind.CONTRADICTION) if check.verdict is Verdict.INVALID else ""
    detail = str(check.detail).removesuffix(format_others(check.finding_count))
    finding = Finding(detail, list(check.evidence), check.remedy, kind, other_count=max(0, check.finding_count - 1))
    if check.earliest is None:
        return finding._replace(board=find_offending_board(map(dict, check.evidence)))
    fields: dict[str, Any] = {name: value for name, value in check.earliest.items() if name in Finding._fields}
    return finding._replace(**fields)


def finding_to_json(finding: Finding) -> FindingDocument:
    entries = finding.evidence[:MAX_EVIDENCE_ENTRIES]
    locations = [{name: entry[name] for name in ("board", "at_s") if name in entry} for entry in entries]
    document = {"detail": finding.detail, "evidence": locations, **finding.to_fields()}
    return cast("FindingDocument", document | ({"happened": finding.happened} if finding.happened else {}))


def _locate_finding(
    detail: str, evidence: Sequence[Mapping[str, Any]], proof: Sequence[Mapping[str, Any]] = ()
) -> dict[str, Any] | None:
    """Returns the detail with the time and place of its last piece of evidence; None if no evidence has a time.

    proof: what the story of this finding shows, if that is more than `evidence`.
    """
    if not any(map(evidence_time_s, evidence)):
        return None
    last_entry = max(evidence, key=evidence_time_s)
    kept_proof = [dict(entry) for entry in (proof or evidence)[:MAX_EVIDENCE_ENTRIES]]
    if last_entry not in kept_proof:
        kept_proof[-1] = dict(last_entry)
    return {"detail": detail, "at_s": evidence_time_s(last_entry), **_locate_step(last_entry), "proof": kept_proof}


def _locate_step(entry: Mapping[str, Any]) -> dict[str, Any]:
    """The board, boot and sequence of a piece of evidence; empty unless it is an event of a board."""
    is_event = evidence_type(entry) is EvidenceType.EVENT
    return {name: entry[name] for name in ("board", "boot", "sequence") if name in entry and is_event}


def check_field_agreement(
    findings: Findings,
    events: Iterable[BoardEvent],
    field: str,
    message_template: str,
    extra_evidence: Callable[[int], Iterable[BoardEvent]] = lambda _height: (),
) -> int:
    """Reports each height at which boards gave different values for a field. Returns the number of heights.

    message_template: such as "height {} was decided differently". extra_evidence: takes a height.
    """
    events_by_height: dict[int, dict[Any, dict[str, BoardEvent]]] = defaultdict(dict)  # then by value and board
    for event in events:
        events_by_height[event.fields["height"]].setdefault(event.fields[field], {}).setdefault(event.board, event)
    for height in sorted(events_by_height):
        if len(events_by_height[height]) > 1:
            sides = [[*events_by_height[height][value].values()] for value in sorted(events_by_height[height], key=str)]
            values_text = ", ".join(f"{side[0].board} {side[0].fields[field]}" for side in sides)
            # If one board stands alone against several, it is the one to look at.
            loners = [side for side in sides if len(side) == 1]
            findings.wrong(
                f"{message_template.format(height)}: {values_text}",
                *(
                    as_offence(step(side[0], "no other board agrees")) if loners == [side] else side[0]
                    for side in sides
                ),
                *extra_evidence(height),
                context=[event for side in sides for event in side[1:]][:MAX_WITNESSES],
            )
    return len(events_by_height)
