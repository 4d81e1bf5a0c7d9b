"""Checks that after each boot a board still has what it promised to remember, and what it had found earlier.

A board makes a promise by printing a line once a value is stored, and reports after a boot which values it found.
promises.py compares the two. A board is not blamed if its first lines could not be captured.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass
from itertools import pairwise

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.interval_index import IntervalIndex
from ....checkers.analysis.timeline.board_lives import NEVER_NS
from ....checkers.evidence import Findings
from ....config.campaign.under_test import (
    DEFAULT_FOUND_PATTERN,
    DEFAULT_PROMISED_PATTERN,
    DEFAULT_RESTARTS_PATTERN,
    UnderTest,
)
from ....config.faults.kinds import FLICKER_KINDS
from ....config.faults.outage_kinds import FLICKER, OUTAGE_KINDS
from ....history.finding_kinds import FindingKind
from ....history.types import BoardEvent, Check
from ....util.plurals import format_count
from .causes import explain_kind
from .consoles import format_sample_lines
from .promises import TRACKED_KINDS, ValueComparison, compare_stored_values, learn_value_patterns
from .uptime import find_console_gaps, find_unproven_power_cuts, sorted_board_events, under_test_config
from .value_patterns import ValuePattern
from .world_faults import ERASING_KINDS, list_erasures_ns

WRONG = "after a restart, a board had lost a value that it had reported as stored"
AFTER_PROMISE_KEY = "looked_at_after_a_promise"  # among the metrics
BY_SETTING_KEY = "looked_at_by_setting"
MAX_SETTINGS = 8  # more keys than this are data, of which a part may stand for all
NUMBER = re.compile(r"\b[0-9a-fA-F]*\d[0-9a-fA-F]*\b|\d+")
BUCKET_LIMITS_S = (0.1, 0.5, 1.0, 5.0, 30.0)  # bucket limits for the time from a promise to the next cut
ANNOUNCE_HINT = "let it count up, or print `saving KEY VALUE` before each write"
SIGKILL_CAVEAT = "a cut is a SIGKILL, which does not test files that were never synced"


@dataclass
class CutDelayBucket:
    """One bucket: the cuts that came at most `within_s` after a promise, and how many of them lost data."""

    within_s: float | None
    cuts: int = 0
    lost: int = 0


def check(run: Run) -> Check:
    findings = Findings("remembers", kind=FindingKind.LOST)
    findings.can_rule_out_loss = True
    under_test = under_test_config(run)
    if under_test.is_trial and len([*run.of("boot")]) <= len(run.boards):
        return findings.not_tested("no board restarted in this outage")
    # A test that drives the boards may give them nothing to store.
    if not run.plan.is_driven and _report_unmatched_line_patterns(run, under_test, findings):
        return findings.check("")
    events_by_board = {board: sorted_board_events(run, board, *TRACKED_KINDS) for board in run.boards}
    patterns = learn_value_patterns(events_by_board.values())
    comparisons: list[ValueComparison] = []
    for board, board_events in events_by_board.items():
        # A fresh flash ends all promises, so what comes after it is judged by itself.
        for from_ns, until_ns in pairwise([0, *list_erasures_ns(run, board), NEVER_NS]):
            events = [event for event in board_events if from_ns <= event.received_ns < until_ns]
            comparisons += _judge_board(run, board, events, patterns, findings)
    promises = [event for events in events_by_board.values() for event in events if event.kind == "promised"]
    return _conclude(run, promises, comparisons, findings)


def _judge_board(
    run: Run, board: str, events: Sequence[BoardEvent], patterns: Mapping[str, ValuePattern], findings: Findings
) -> list[ValueComparison]:
    """Reports what the board has lost, or never shown again. Returns all comparisons that were made."""
    under_test = under_test_config(run)
    comparisons = [
        comparison
        for comparison in _compare_board_stored_values(run, board, events, patterns)
        if _is_relevant_comparison(comparison, patterns, under_test)
    ]
    for comparison in comparisons:
        is_setting = under_test.found != DEFAULT_FOUND_PATTERN or _was_promised(comparison, patterns)
        _report_comparison(run, board, comparison, findings, is_setting=is_setting)
    checked_keys = {comparison.expected_event.fields["key"] for comparison in comparisons}
    _report_unchecked_key(run, board, events, checked_keys, findings)
    return comparisons


def _list_tested_values(promises: Sequence[BoardEvent], comparisons: Sequence[ValueComparison]) -> list[BoardEvent]:
    """One for each comparison that follows a promise of its key. What is loaded before that may be a mere default."""
    stored_ns = {(promise.board, promise.fields["key"]): promise.received_ns for promise in reversed(promises)}
    events = (comparison.expected_event for comparison in comparisons)
    return [
        event for event in events if event.received_ns >= stored_ns.get((event.board, event.fields["key"]), NEVER_NS)
    ]


def _find_defaults(run: Run) -> dict[tuple[str, str], str]:
    """By board and key: the value that the board loaded before it had stored any."""
    first_events: dict[tuple[str, str], BoardEvent] = {}
    for event in sorted(run.of("found", "promised"), key=lambda event: (event.received_ns, event.sequence)):
        first_events.setdefault((event.board, event.fields["key"]), event)
    return {place: event.fields["value"] for place, event in first_events.items() if event.kind == "found"}


def _drop_unchanged(run: Run, promises: Sequence[BoardEvent]) -> list[BoardEvent]:
    """A board that stores the value which it had loaded at first may find it again as a mere default."""
    defaults = _find_defaults(run)
    return [one for one in promises if one.fields["value"] != defaults.get((one.board, one.fields["key"]))]


def _count_checks_by_setting(
    run: Run, promises: Sequence[BoardEvent], tested_values: Sequence[BoardEvent]
) -> dict[str, int]:
    """Keys that differ only in numbers, as a log's records do, are one setting: no restart follows the last of them."""
    settings = {promise.fields["key"]: NUMBER.sub("N", promise.fields["key"]) for promise in promises}
    # A key that a board loads before it has stored it, such as `relay2`, is no new record and counts by itself.
    finer_settings = settings | {key: key for _, key in _find_defaults(run) if key in settings}
    if len(set(finer_settings.values())) <= MAX_SETTINGS:
        settings = finer_settings
    if len(set(settings.values())) > MAX_SETTINGS:
        return {}
    roles = _name_roles(run)
    counts = {settings[event.fields["key"]] + roles[event.board]: 0 for event in promises}
    for event in tested_values:
        counts[settings[event.fields["key"]] + roles[event.board]] += 1
    return counts


def _name_roles(run: Run) -> dict[str, str]:
    """By board: a suffix with the first board that has its program. One program's restart says nothing of another."""
    program_of = under_test_config(run).program_for_board
    first_boards = {program_of(board): board for board in reversed(run.boards)}
    return {board: f" on {first_boards[program_of(board)]}" if len(first_boards) > 1 else "" for board in run.boards}


def _conclude(
    run: Run, promises: Sequence[BoardEvent], comparisons: Sequence[ValueComparison], findings: Findings
) -> Check:
    promise_count, new_promises = len(promises), _drop_unchanged(run, promises)
    tested_values = _list_tested_values(new_promises, comparisons)
    if not comparisons:
        if not promise_count:
            return findings.not_tested("no board reported a stored value")
        if not _has_storing_board_lost_power(run):
            return findings.not_tested("no board that stores values lost its power")
        if run.plan.is_driven and not findings.unknown:
            return findings.not_tested("no board restarted after it had stored a value")
        if not findings.unknown:
            findings.open(
                f"{format_count(promise_count, 'acknowledged value')}, but no board was seen to restart after one"
            )
    findings.metrics |= {
        "promises": promise_count,
        "looked_at": len(comparisons),
        AFTER_PROMISE_KEY: len(tested_values),
        BY_SETTING_KEY: _count_checks_by_setting(run, new_promises, tested_values),
        "kept": sum(not (comparison.is_lost or comparison.undecided_reason) for comparison in comparisons),
        "by_moment": [asdict(bucket) for bucket in _count_cuts_by_delay(comparisons) if bucket.cuts],
    }
    count_text = format_count(promise_count, "acknowledged value")
    detail = f"{count_text}; all {len(comparisons)} that were checked after a restart were kept"
    if not promise_count:
        detail = f"nothing was acknowledged; all {len(comparisons)} values loaded at startup were found again"
    return findings.check(detail + _describe_flash_cut_coverage(run, findings))


def _compare_board_stored_values(
    run: Run, board: str, events: Sequence[BoardEvent], patterns: Mapping[str, ValuePattern]
) -> list[ValueComparison]:
    """After a cut that may not have happened, a board need not report its values, and keeping them proves nothing."""
    unproven_cuts = find_unproven_power_cuts(run, board)
    unproven_index = IntervalIndex(unproven_cuts, lambda span: span)
    gaps = [*find_console_gaps(run, board), *unproven_cuts]
    names_restart_line = under_test_config(run).restarts not in ("", DEFAULT_RESTARTS_PATTERN)
    tries_updates = names_restart_line or any(run.of("restarting"))
    return [
        comparison
        for comparison in compare_stored_values(events, patterns, gaps=gaps, tries_updates=tries_updates)
        if comparison.is_lost
        or comparison.undecided_reason
        or not unproven_index.has_overlap(comparison.power_off_ns, comparison.report_event.received_ns)
    ]


def _describe_flash_cut_coverage(run: Run, findings: Findings) -> str:
    """For boards that are a command: how many changes of the flash were cut, and what a cut there cannot test."""
    counts_by_board = run.manifest.flash_changes
    if counts_by_board is None:
        return ""
    seen_count, cut_count = (
        sum(board_counts[name] for board_counts in counts_by_board.values()) for name in ("seen", "cut")
    )
    findings.metrics |= {"flash_changes_seen": seen_count, "flash_changes_cut": cut_count}
    coverage_text = (
        f"power was cut in {cut_count} of the {format_count(seen_count, 'flash change')} made while a cut was waiting"
    )
    return f"; {coverage_text if seen_count else 'no flash change was seen, so none was cut'}; {SIGKILL_CAVEAT}"


def _has_storing_board_lost_power(run: Run) -> bool:
    """Whether a board that stores values lost its power or was reset. If none did, there is nothing to remember."""
    storing_boards = {event.board for event in run.of("promised")} or {*run.boards}
    changes = (event for event in run.of("power") if event.board in storing_boards)
    return any(
        not run.stretches.is_excused(event.board, event.received_ns, event.received_ns, ERASING_KINDS)
        for event in changes
    )


def _was_promised(comparison: ValueComparison, patterns: Mapping[str, ValuePattern]) -> bool:
    return patterns[comparison.expected_event.fields["key"]].promise_count > 0


def _is_relevant_comparison(
    comparison: ValueComparison, patterns: Mapping[str, ValuePattern], under_test: UnderTest
) -> bool:
    """Filters out lines that only resemble a setting: many consoles print `found` about a sensor or a network."""
    return (
        comparison.report_event.kind == "found"
        or under_test.found != DEFAULT_FOUND_PATTERN
        or _was_promised(comparison, patterns)
    )


def _report_comparison(
    run: Run, board: str, comparison: ValueComparison, findings: Findings, *, is_setting: bool
) -> None:
    key, expected_value, found_value = (
        comparison.expected_event.fields["key"],
        comparison.expected_event.fields["value"],
        comparison.report_event.fields.get("value"),
    )
    from_ns = max(comparison.power_off_ns, comparison.expected_event.received_ns)
    time_text = run.moment(from_ns)
    if (
        comparison.is_lost
        and found_value is None
        and comparison.report_event.kind == "works"
        and run.was_late(from_ns, comparison.report_event.received_ns)
    ):
        findings.open(
            f"{board} did not report loading `{key}` after {time_text}; the host was too slow to say",
            comparison.expected_event,
        )
    elif comparison.undecided_reason and found_value is None:
        findings.open(
            f"{board} did not report loading `{key}` after {time_text}: {comparison.undecided_reason}",
            comparison.expected_event,
            comparison.report_event,
        )
    elif comparison.undecided_reason or (comparison.is_lost and not is_setting):
        reason = (
            f"{comparison.undecided_reason}; {ANNOUNCE_HINT}"
            if comparison.undecided_reason
            else "if that is a setting, name its line as `found`"
        )
        description = (
            f"{board} had {expected_value!r} as `{key}`, and found {found_value!r} after a start, at {time_text}"
        )
        findings.open(f"{description}: {reason}", comparison.expected_event, comparison.report_event)
    elif comparison.is_lost:
        after_s = (comparison.power_off_ns - comparison.expected_event.received_ns) / 1e9
        saved_text = (
            f": the power was cut {after_s:.1f} s after it was saved"
            if after_s >= 0 and comparison.expected_event.kind == "promised"
            else ""
        )
        description = (
            "it is no longer found" if found_value is None else f"it had {expected_value!r} and found {found_value!r}"
        )
        if comparison.report_event.kind == "forgot":
            description = f"it had {expected_value!r} and says {comparison.report_event.fields['text']!r}"
        span = comparison.power_off_ns, comparison.report_event.received_ns
        has_flickered = run.stretches.is_excused(board, *span, FLICKER_KINDS)
        diagnosis = explain_kind(OUTAGE_KINDS[FLICKER]) if has_flickered else ""
        findings.wrong(
            f"{board} lost `{key}`{saved_text}, at {time_text}; {description}" + diagnosis,
            comparison.expected_event,
            comparison.report_event,
            rule=f"keeps {key}",
        )


def _report_unchecked_key(
    run: Run, board: str, events: Sequence[BoardEvent], checked_keys: Collection[str], findings: Findings
) -> None:
    """Reports a key that the board promised before a restart, but was never seen to find again."""
    promises = (event for event in events if event.kind == "promised")
    promise = next((event for event in promises if event.fields["key"] not in checked_keys), None)
    if promise is None:
        return
    gaps = IntervalIndex([*find_console_gaps(run, board), *find_unproven_power_cuts(run, board)], lambda gap: gap)
    boot_events = [event for event in events if event.kind == "boot" and event.received_ns > promise.received_ns]
    times_ns = [promise.received_ns, *(boot.received_ns for boot in boot_events), run.ended_ns]
    boot_events = [
        boot for index, boot in enumerate(boot_events) if not gaps.has_overlap(times_ns[index], times_ns[index + 2])
    ]
    hint = "let it print `found KEY VALUE`, or name the line that says so as `found`"
    if any(event.fields.get("unheard") for event in boot_events):
        hint = "its port disappears without power, so its first lines are lost; let it repeat them after a second"
    if boot_events:
        description = f"{board} acknowledged `{promise.fields['key']}`, but no line reported its value after a restart"
        findings.open(f"{description}: {hint}", promise, boot_events[0])


def _report_unmatched_line_patterns(run: Run, under_test: UnderTest, findings: Findings) -> bool:
    """Reports each campaign pattern that matches no line, which leaves promises unknown. Returns whether any did."""
    are_boots_captured = not any(event.fields.get("unheard") for event in run.of("boot"))
    are_boots_captured = are_boots_captured and _has_storing_board_lost_power(run)
    for kind, pattern, default_pattern in (
        ("promised", under_test.promised, DEFAULT_PROMISED_PATTERN),
        ("found", under_test.found, DEFAULT_FOUND_PATTERN),
    ):
        if (
            pattern not in ("", default_pattern)
            and not any(run.of(kind))
            and (are_boots_captured or kind == "promised")
        ):
            findings.open(
                f"`{kind}` in [under_test], {pattern!r}, matches no line of any console; {format_sample_lines(run)}"
            )
    return bool(findings.unknown)


def _count_cuts_by_delay(comparisons: Sequence[ValueComparison]) -> list[CutDelayBucket]:
    """Counts each cut by how long after a promise it came. A restart without a power cut is not counted."""
    buckets = [CutDelayBucket(within_s) for within_s in (*BUCKET_LIMITS_S, None)]
    for comparison in comparisons:
        after_s = (comparison.power_off_ns - comparison.expected_event.received_ns) / 1e9
        if comparison.expected_event.kind == "promised" and after_s >= 0:
            bucket = next(one for one in buckets if one.within_s is None or after_s <= one.within_s)
            bucket.cuts += 1
            bucket.lost += comparison.is_lost
    return buckets
