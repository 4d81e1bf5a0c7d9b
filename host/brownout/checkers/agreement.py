"""Checks that no two boards decide differently: the values, the commands they apply, and the resulting state.

Boards agree on a log, one position (a "height") after another. At each height a board reports the value that it decided
and each command that it applied, and from time to time a digest of its state. A "boot" is the time from one start of a
board to the next. Each boot counts separately, so a board also has to agree with its own earlier boots. Whether a
decision had a quorum is checked in voting.py.

`WRONG` says what an `invalid` verdict means for this check; it appears in the manual's generated table of checks.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from operator import itemgetter, or_
from typing import Any

from ..history.piece import STATE_PREFIX
from ..history.types import BoardEvent, Check
from ..util.plurals import format_count
from .analysis.run.run import Run
from .analysis.stats.totals import MAX_RECENT_HEIGHTS, count_heights
from .analysis.timeline.boots import Boot
from .evidence import Findings, check_field_agreement

WRONG = (
    "in the built-in voted log, two boards decided different values at the same position, applied different commands "
    "there, or had different states after it"
)
COMMAND_FIELDS = ("operation", "client", "request", "key", "value", "expected", "status", "result")
BootCommands = tuple[Boot, list[BoardEvent]]  # a boot, and its events for the commands that it applied at one height
AppliedByHeight = dict[int, list[BootCommands]]


def check(run: Run) -> Check:
    findings, piece = Findings("agreement", run.piece).in_piece, run.piece
    decisions = list(run.of("decided"))
    digests = [event for event in run.of("digest") if event.fields["protocol"] == "vote"]
    all_decisions, all_digests = _with_earlier(run, "decisions", decisions), _with_earlier(run, "digests", digests)
    check_field_agreement(findings, all_decisions, "value_id", "height {} was decided differently")
    check_field_agreement(findings, all_digests, "digest", "the state at height {} differs")
    height_count, findings.metrics["state_digests_compared"] = (
        count_heights(piece, f"agreement.{name}", (event.fields["height"] for event in piece.select(events)))
        for name, events in (("decisions", decisions), ("digests", digests))
    )
    compare_applied_commands(group_applied_by_height(run, run.boots.keys(), "applied"), COMMAND_FIELDS, findings)
    deciding_boards = piece.add_up("agreement.boards", {event.board for event in decisions}, or_)
    findings.metrics |= {"heights_decided": height_count, "boards_deciding": len(deciding_boards)}
    if not height_count:
        return findings.not_tested("nothing was decided")
    return findings.check(
        f"{format_count(height_count, 'log position (height)', 'log positions (heights)')},"
        " and all boards agree on each"
    )


def _with_earlier(run: Run, name: str, events: list[BoardEvent]) -> list[BoardEvent]:
    """Adds one event for each recent height of earlier pieces, since a board may reach it much later than others."""
    name = f"{STATE_PREFIX}agreement.{name}"
    earlier = run.piece.earlier_totals.get(name, [])
    if not run.piece.is_last:
        by_height = {event.fields["height"]: event for event in (*run.piece.select(events), *earlier)}
        run.piece.totals.setdefault(name, [by_height[height] for height in sorted(by_height)[-MAX_RECENT_HEIGHTS:]])
    return [*earlier, *events]


def group_applied_by_height(run: Run, boards: Iterable[str], kind: str) -> AppliedByHeight:
    """Groups these boards' events of one kind by height, and within a height by boot."""
    applied: AppliedByHeight = defaultdict(list)
    for boot in (boot for board in boards for boot in run.boots.get(board, ())):
        events_by_height: dict[int, list[BoardEvent]] = defaultdict(list)
        for event in boot.of(frozenset({kind})):
            events_by_height[event.fields["height"]].append(event)
        for height, events in events_by_height.items():
            applied[height].append((boot, events))
    return applied


def compare_applied_commands(applied: AppliedByHeight, field_names: Sequence[str], findings: Findings) -> None:
    """Reports each height at which two boots applied different commands."""
    for height in sorted(applied):
        _compare_commands_at_height(height, applied[height], field_names, findings)


def _compare_commands_at_height(
    height: int, boot_commands: list[BootCommands], field_names: Sequence[str], findings: Findings
) -> None:
    longest_first = sorted(boot_commands, key=lambda entry: -len(entry[1]))
    reference_events = next((events for boot, events in longest_first if _is_report_complete(boot, events)), None)
    if reference_events is None:
        return  # each boot's report has gaps, so there is no complete list to compare with
    read_command = itemgetter(*field_names)
    expected_commands = [read_command(event.fields) for event in reference_events]
    for boot, events in boot_commands:
        applied_commands = [read_command(event.fields) for event in events]
        if applied_commands == expected_commands:
            continue
        # A boot that lost power or telemetry may have reported only some of the commands that it applied.
        if not _is_report_complete(boot, events) and _is_subsequence(applied_commands, expected_commands):
            continue
        indexes = range(min(len(events), len(reference_events)))
        mismatch_index = next((index for index in indexes if applied_commands[index] != expected_commands[index]), -1)
        evidence = events[mismatch_index], reference_events[mismatch_index]
        findings.wrong(
            f"height {height}: {boot.board} and {reference_events[0].board} applied different commands", *evidence
        )
        return


def _is_report_complete(boot: Boot, events: list[BoardEvent]) -> bool:
    """Whether `events` is known to be complete: every event of the boot arrived, from one before them to one after."""
    first_sequence, last_sequence = events[0].sequence, events[-1].sequence
    return all(sequence in boot.heard for sequence in range(max(first_sequence - 1, 1), last_sequence + 2))


def _is_subsequence(candidate: list[Any], sequence: list[Any]) -> bool:
    """Whether `candidate` is a subsequence of `sequence`."""
    remaining = iter(sequence)
    return all(any(item == other for other in remaining) for item in candidate)
