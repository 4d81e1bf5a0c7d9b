"""Checks that a board keeps doing its local work without a network, going by the sign that the campaign names."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.interval_index import duration_excluding_ns
from ....checkers.evidence import EvidenceSource, Findings
from ....config.campaign.under_test import LINE
from ....history.finding_kinds import FindingKind
from ....history.types import Check
from ....util.plurals import format_times
from .consoles import format_sample_lines
from .promises import MAX_LINE_DELAY_NS
from .uptime import (
    NETWORK,
    find_console_gaps,
    max_work_pause_ns,
    required_steady_work_ns,
    sorted_board_events,
    under_test_config,
)
from .work_timeline import OutagePeriod, WorkTimeline, merge_periods

WRONG = "a board stopped its local work while it had no network"


def check(run: Run) -> Check:
    findings = Findings("works alone")
    under_test = under_test_config(run)
    health_checks = {
        board: health_check for board in run.boards if (health_check := under_test.health_checks(board).get("alone"))
    }
    if not health_checks:
        return findings.not_tested("the campaign names no health signal for local work (`alone`)")
    line_patterns = [text for kind, text in health_checks.values() if kind == LINE]
    if line_patterns and not any(run.of("alone")):
        if run.plan.is_driven and not run.stretches.is_excused(None, causes=(NETWORK,)):
            return findings.not_tested("no board was without its network")
        findings.open(
            f"`alone` in [under_test], {line_patterns[0]!r}, matches no line of any console; {format_sample_lines(run)}"
        )
        return findings.check("")
    outage_count = sum(_check_local_work(run, board, findings) for board in health_checks)
    if not outage_count:
        return findings.not_tested("no board had power without a network for long enough")
    count_text = format_times(outage_count)
    return findings.check(f"{count_text} without a network, and the boards kept doing their local work")


def _check_local_work(run: Run, board: str, findings: Findings) -> int:
    """Reports pauses in the board's local work. Returns the number of network outages that it worked through."""
    under_test, timeline = under_test_config(run), WorkTimeline(run, board)
    max_pause_ns, timeout_ns = max_work_pause_ns(under_test.every_s), int(under_test.back_within_s * 1e9)
    work_times_ns = [event.received_ns for event in sorted_board_events(run, board, "alone")]
    has_connected = sorted_board_events(run, board, "attempt", "message") or not run.history.manifest.get(
        "counts_connections"
    )
    initial_startup = OutagePeriod(
        0, work_times_ns[0] - 1 if work_times_ns and work_times_ns[0] <= run.zero_ns else run.zero_ns
    )
    restarts = [  # a sign from before a restart may arrive late
        OutagePeriod(period.from_ns, period.until_ns + MAX_LINE_DELAY_NS)
        for period in (*timeline.power_cuts, *timeline.find_disturbances(are_local=True), *timeline.announced_restarts)
    ]
    interruptions = merge_periods(
        OutagePeriod(
            period.from_ns,
            _settled_after_start_ns(
                work_times_ns, period.until_ns, required_steady_work_ns(under_test.every_s), timeout_ns
            ),
        )
        for period in (initial_startup, *restarts)
    )
    outage_count = 0
    for outage in timeline.network_outages:
        working_periods = _find_uninterrupted_periods(outage, interruptions)
        periods = [(from_ns, until_ns) for from_ns, until_ns in working_periods if until_ns - from_ns > max_pause_ns]
        if not periods or not timeline.is_outage_proven(outage, NETWORK):
            continue
        if not (has_connected or run.manifest.direct_links or board in run.history.manifest.get("joined_boards", ())):
            description = f"{board} never connected to the broker of this run, so it never lost its network"
            findings.open(f"{description}; docs/guides/own-firmware.md says where that broker is", {"board": board})
            break
        outage_count += 1
        for from_ns, until_ns in periods:
            times_ns = [
                from_ns,
                *work_times_ns[bisect_right(work_times_ns, from_ns) : bisect_right(work_times_ns, until_ns)],
                until_ns,
            ]
            pauses = (pause for pause in pairwise(times_ns) if pause[1] - pause[0] > max_pause_ns)
            if (pause := next(pauses, None)) is not None:
                _report_work_pause(run, board, pause, max_pause_ns, findings)
    return outage_count


def _settled_after_start_ns(work_times_ns: Sequence[int], start_ns: int, steady_ns: int, timeout_ns: int) -> int:
    """When a board that began to start at `start_ns` had settled into its work, or its time for that was over."""
    first_index = bisect_right(work_times_ns, start_ns)
    settled_index = (
        bisect_left(work_times_ns, work_times_ns[first_index] + steady_ns)
        if first_index < len(work_times_ns)
        else first_index
    )
    return min([start_ns + timeout_ns, *work_times_ns[settled_index : settled_index + 1]])


def _find_uninterrupted_periods(
    outage: OutagePeriod, interruptions: Sequence[OutagePeriod]
) -> Iterator[tuple[int, int]]:
    """The parts of a network outage that lie outside the interruptions."""
    from_ns = outage.from_ns
    first_index = bisect_right(interruptions, outage.from_ns, key=lambda period: period.until_ns)
    for index in range(first_index, len(interruptions)):
        if interruptions[index].from_ns >= outage.until_ns:
            break
        yield from_ns, interruptions[index].from_ns
        from_ns = max(from_ns, interruptions[index].until_ns)
    yield from_ns, outage.until_ns


def _report_work_pause(run: Run, board: str, pause: tuple[int, int], max_pause_ns: int, findings: Findings) -> None:
    from_ns, until_ns = pause
    times_text = f"from {run.moment(from_ns)} to {run.moment(until_ns)}"
    lines = [event for event in sorted_board_events(run, board, "line") if from_ns <= event.received_ns <= until_ns]
    evidence: Sequence[EvidenceSource] = lines[:3] or [{"board": board, "at_s": from_ns / 1e9}]
    if run.fair_ns(*pause, board) <= max_pause_ns:
        reason = "the machine was too slow, or a part of the rig failed"
        findings.open(f"cannot tell whether {board} worked {times_text}: {reason}", *evidence)
    elif duration_excluding_ns(*pause, find_console_gaps(run, board)) <= max_pause_ns:
        findings.open(f"cannot tell whether {board} worked {times_text}: console lines were lost", *evidence)
    else:
        findings.wrong(
            f"{board} showed no local work {times_text}, while it had no network", *evidence, kind=FindingKind.REFUSAL
        )
