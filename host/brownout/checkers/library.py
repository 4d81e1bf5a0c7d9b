"""General checks that a user's own check can call: `from brownout import agree, linearizable`.

Each returns a Check. `Findings.add` combines several.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from ..history.finding_kinds import FindingKind
from ..history.types import BoardEvent, Check
from ..protocols.registry import list_event_fields
from ..util.plurals import format_count
from . import durability, register
from .analysis.run.run import Run
from .analysis.run.verdict_part import EVENT, VerdictPart
from .evidence import Findings, UnusedRule
from .watched_run import describe_undeclared_name

REPORTER_FIELD = "teller"  # a pseudo-field: the board that reported the event


def linearizable(run: Run) -> Check:
    """Checks that some order of all puts, gets and cas operations explains their results."""
    return register.check(run)


def durable(run: Run) -> Check:
    """Checks that every acknowledged write is still there at the end, or has been overwritten."""
    return durability.check(run)


def agree(run: Run, event: str, *, by: str, on: str = "") -> Check:
    """Checks that events of one kind that match in the fields `by` also match in the fields `on`, on all boards.

    on: by default all other fields. The field `teller` is the board that reported the event: `agree(run, "led",
    by="term", on="teller")` says that no term has two leaders.
    """
    findings = Findings(event)
    first_by_key: dict[tuple[Any, ...], BoardEvent] = {}
    for report in run.of(event):
        compared_fields = on.split() or [name for name in report.fields if name not in by.split()]
        group_key = tuple(_field_value(report, name) for name in by.split())
        first_report = first_by_key.setdefault(group_key, report)
        for name in compared_fields:
            if _field_value(first_report, name) != _field_value(report, name):
                key_text = ", ".join(f"{key} {value}" for key, value in zip(by.split(), group_key, strict=True))
                values_text = f"{_field_value(first_report, name)!r} and {_field_value(report, name)!r}"
                boards_text = " and ".join(dict.fromkeys((first_report.board, report.board)))
                findings.wrong(
                    f"{boards_text} reported {event} for {key_text} with {name} {values_text}", first_report, report
                )
                break
    if not first_by_key:
        return _judge_missing_event(run, event, [*by.split(), *on.split()], findings)
    return findings.check(f"{format_count(len(first_by_key), 'report')} of {event}, and all boards agree")


def grows(run: Run, event: str, field: str, *, by: str = "") -> Check:
    """Checks that a field never decreases on a board, even across reboots. by: fields to group events by."""
    findings = Findings(event)
    highest_by_group: dict[tuple[Any, ...], BoardEvent] = {}
    for report in run.of(event):
        group_key = (report.board, *(_field_value(report, name) for name in by.split()))
        highest_report = highest_by_group.setdefault(group_key, report)
        if _field_value(report, field) < _field_value(highest_report, field):
            values_text = f"{_field_value(highest_report, field)} to {_field_value(report, field)}"
            findings.wrong(
                f"{report.board} went back from {field} {values_text} in {event}",
                highest_report,
                report,
                kind=FindingKind.CONTRADICTION if report.boot == highest_report.boot else FindingKind.LOST,
            )
        else:
            highest_by_group[group_key] = report
    if not highest_by_group:
        return _judge_missing_event(run, event, [field, *by.split()], findings)
    return findings.check(f"{field} of {event} never decreased")


def _judge_missing_event(run: Run, event: str, field_names: Sequence[str], findings: Findings) -> Check:
    """A campaign is meant to exercise its whole protocol, but a test that drives the boards may use only a part."""
    detail, undeclared = f"no board reported {event}", describe_undeclared_name(run, EVENT, event)
    is_declared = event in (VerdictPart.of(run.subject).list_declared_names(run, EVENT) or ())
    declared_fields = list_event_fields(event) if is_declared else None
    if run.plan.is_driven and declared_fields is not None:
        for name in field_names:
            _require_field(event, name, declared_fields)
        return UnusedRule(**vars(findings.not_tested(detail)))
    findings.open(detail, remedy=undeclared and f"correct the name: {undeclared}")
    return findings.check(detail)


def _require_field(event: str, name: str, field_names: Collection[str]) -> None:
    if name != REPORTER_FIELD and name not in field_names:
        raise ValueError(f"{event} has no field {name!r}; it has {', '.join(field_names)}, and {REPORTER_FIELD}")


def _field_value(event: BoardEvent, name: str) -> Any:
    _require_field(event.kind, name, event.fields)
    return event.board if name == REPORTER_FIELD else event.fields[name]
