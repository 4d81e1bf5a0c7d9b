"""What the shared checks of rules need to know of an application's observations. Gives no verdicts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.interval_index import Span, subtract_spans
from ....checkers.analysis.timeline.board_lives import NEVER_NS
from ....checkers.analysis.timeline.excuses import FAULTS
from ....config.campaign.observed_values import ObservedValue
from ....config.campaign.shared_state import StateSign
from ....config.campaign.under_test import UnderTest
from ....config.faults.kinds import kind_named
from ....history.types import Check
from ....protocols.hooks import OBSERVED_EVENT
from .company import PARTITION_KINDS, Company
from .needed_boards import find_lacks
from .shown_states import INPUT, NO_STATE
from .uptime import sorted_board_events, under_test_config

FIRST_SEEN = "first_seen"  # the kind of event for the first time in a run that any board gives a value
UNSEEN_KEY = "unseen_values"  # among the metrics of a rule's check: the name of each such value, with the reason
RULE_CHECKS = ("invariants", "eventually")
PAUSE, UNPLUG = "pause", "unplug"
NEVER_MATCHED = "never matched"


def may_hide(kind: str, source: ObservedValue | StateSign) -> bool:
    """Whether a fault of this kind may keep a board that has power from showing a change of that value."""
    if kind == PAUSE:
        return bool(source.line or source.topic or source.expression)
    if kind == UNPLUG:
        return not source.topic
    return bool(source.topic) and kind_named(kind).group in ("link", "broker") and kind not in PARTITION_KINDS


def list_sources(under_test: UnderTest) -> dict[str, ObservedValue | StateSign]:
    """By name. That of `state` is empty."""
    return {**({"": under_test.state} if under_test.state else {}), **under_test.observe}


def list_outdated_spans(run: Run, board: str) -> list[Span]:
    """From the start of each fault that may hide a value, until the board's next report or boot after its end."""
    sources = list_sources(under_test_config(run)).values()
    reports_ns = [event.received_ns for event in sorted_board_events(run, board, OBSERVED_EVENT)]
    spans = []
    for fault in run.stretches.excuses(board, causes=FAULTS):
        if fault.cause != PAUSE and any(may_hide(fault.cause, source) for source in sources):
            until_ns = next((at_ns for at_ns in reports_ns if at_ns > fault.until_ns), NEVER_NS)
            spans.append((fault.from_ns, until_ns))
    return spans


def list_disturbances(run: Run, boards: Sequence[str]) -> list[Span]:
    """The inputs, and the times in which one of these boards was coming back, or lacked one that it needs.

    Without Wi-Fi or the broker, boards may or may not reach each other. Only of an isolated one is it known.
    """
    company = Company(run)
    spans = [(event.received_ns, event.received_ns + 1) for event in run.of(INPUT)]
    for board in boards:
        isolations = [fault.in_place for fault in run.stretches.excuses(board, causes=("isolate",))]
        spans += subtract_spans(company.list_absences(board), isolations if len(boards) == 1 else [])
        spans += [(lack.from_ns, lack.until_ns) for lack in find_lacks(run, board)]
    return spans


def add_unseen_values(run: Run, check: Check) -> Check:
    """Notes among the metrics of a rule's check which values no board has ever given."""
    seen_names = {event.fields["name"] for event in run.of(FIRST_SEEN)}
    errors = {event.fields["sign"]: event.fields["error"] for event in run.of(NO_STATE)}
    unseen = {}
    for name, source in list_sources(under_test_config(run)).items():
        key = f"observe.{name}" if name else "state"
        if name in seen_names:
            continue
        if source.expression:
            unseen[key] = f"never had a value ({errors[key]})" if key in errors else "never had a value"
        else:
            unseen[key] = NEVER_MATCHED if source.line or source.topic else "was never driven"
    return replace(check, metrics={**check.metrics, UNSEEN_KEY: unseen})


def find_gap_in_observations(run: Run, check: Check) -> str:
    """A rule holds easily for a value that never comes. But it may ask that a line, such as an alarm, never does."""
    unseen = check.metrics.get(UNSEEN_KEY, {})
    has_any = len(unseen) < len(list_sources(under_test_config(run)))
    return "; ".join(f"`{key}` {why}" for key, why in unseen.items() if why != NEVER_MATCHED or not has_any)


def describe_unmatched_values(checks: list[Check]) -> list[str]:
    """The notes for a run that is valid in spite of them."""
    unseen = {key: why for check in checks for key, why in check.metrics.get(UNSEEN_KEY, {}).items()}
    return [f"`{key}` {why}, so your rules only saw None" for key, why in unseen.items() if why == NEVER_MATCHED]
