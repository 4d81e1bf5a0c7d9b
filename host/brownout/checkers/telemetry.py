"""Checks that the record is complete enough to judge: the run finished, was long enough, and no events are missing.

The result is never `invalid`: a gap is not a board's fault, but it may hide a violation. Events that were still in a
board's memory when it lost power are not a gap; the cable and MQTT each lose such a tail. Two other losses are only
counted, since they never include safety events: messages in a broker that a fault killed or cut off, and events that a
board dropped for lack of memory.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import asdict, replace
from itertools import pairwise

from ..config.faults.kinds import CABLE_KINDS
from ..history.consoles.notices import UNPLUGGED
from ..history.events import decode_omitted_events
from ..history.finding_kinds import Remedy
from ..history.types import BOOT_SERIES_GAP, BoardEvent, Check, Gap, Outcome
from ..protocols.registry import PROTOCOLS
from ..util.plurals import format_count, inflect
from .analysis.run.run import Run
from .analysis.stats.interval_index import Span
from .analysis.timeline.boots import Boot
from .analysis.timeline.excuses import FAULTS
from .analysis.timeline.mishaps import ABSENCE_KINDS, STALL_KINDS, is_outage_of_own_gateway
from .analysis.timeline.run_index import POWER_OFF_KINDS
from .analysis.timeline.views import RESEND_NS
from .evidence import Findings, step
from .judged_share import unjudged_percent

BOOT_SLACK_NS = 15_000_000_000  # a boot that sent nothing may end this long after the fault that ended it
LOST_FRAME_PLACES = {
    "on_the_way_to_board": "damaged on the way to the board",
    "waiting_at_host": "to the board, because the cable was too slow",
    "waiting_at_board": "from the board, because the cable was too slow",
}


def check(run: Run) -> Check:
    findings = Findings("telemetry", run.piece)
    reason, *extra_lines = str(run.manifest.reason or "").splitlines() or [""]
    evidence = [{"said": line.strip()} for line in extra_lines]
    if run.never_began:
        findings.open("the run never began" + (f": {reason}" if reason else ""), *evidence, remedy=Remedy.RUN_TO_END)
        return findings.check("")
    if run.manifest.is_in_progress:
        findings.open(
            f"the run is still going; these checks cover it until {run.moment(run.ended_ns)}", remedy=Remedy.WAIT
        )
    elif not run.finished and run.piece.is_last:
        findings.open(
            "the run was interrupted before its end" + (f": {reason}" if reason else ""),
            *evidence,
            remedy=Remedy.RUN_TO_END,
        )
    for line in run.manifest.damage:
        findings.open(f"the run's folder is damaged: {line}", remedy=Remedy.COPY_FOLDER)
    _measure_host_load(run, findings)
    lost_count = _report_event_gaps(run, findings)
    gap_note = (
        f"; {format_count(lost_count, 'event was', 'events were')} lost in infrastructure failures,"
        " whose time is not judged"
        if lost_count
        else ""
    )
    gap_note += _report_console_gaps(run, findings)
    _report_incomplete_boots(run, findings)
    _check_operation_count(run, findings)
    event_count = findings.count("events", len(run.piece.select(run.history.events)))
    boot_count = findings.count("boots", len(run.boots_in_piece))
    operations_text = f"; {findings.metrics['operations_done']} operations done" if run.subject.has_clients else ""
    result = findings.check(
        f"{format_count(event_count, 'event')} from"
        f" {format_count(boot_count, 'boot')}{'' if gap_note else ', with no gaps'}{operations_text}"
    )
    return replace(
        result,
        detail=result.detail
        + gap_note
        + _describe_dropped_events(run, findings)
        + _describe_malformed_events(run, findings)
        + _describe_lost_frames(run, findings),
    )


def _report_console_gaps(run: Run, findings: Findings) -> str:
    """Reports console output that was lost. Returns a note on losses that were planned, or that no check depends on."""
    unplugged_bytes = 0
    for gap in run.of("console_gap"):
        if gap.fields["why"] == UNPLUGGED:
            unplugged_bytes += gap.fields["bytes"]
        elif gap.received_ns >= run.zero_ns:
            period = f"from {run.moment(gap.fields['from_ns'])} to {run.moment(gap.received_ns)}"
            loss_text = f"{gap.fields['bytes']} bytes were dropped, because the host did not read them in time"
            findings.open(
                f"the console of {gap.board} has a gap {period}: {loss_text}", gap, remedy=Remedy.CONNECT_CABLES
            )
    note = (
        f"; {unplugged_bytes} bytes of console output were lost while a fault had unplugged the cable"
        if unplugged_bytes
        else ""
    )
    if log_only_count := sum(event.fields["lines"] for event in run.of("unkept")):
        log_only_text = (
            f"{format_count(log_only_count, 'console line')} came too fast to be kept as events,"
            f" and {inflect(log_only_count, 'is', 'are')} only in serial/"
        )
        if run.plan.checker:
            findings.open(f"{log_only_text}, where the campaign's own checker does not see them")
        else:
            note += f"; {log_only_text}; the checks saw them all"
    return note


def _describe_dropped_events(run: Run, findings: Findings) -> str:
    """Describes the events that boards dropped for lack of room, by kind."""
    notices = run.piece.select(run.of("left_out"))
    omitted = (decode_omitted_events(event.sequence, event.fields["events"]) for event in notices)
    counts_by_kind = run.piece.add_up(
        "telemetry.left_out", Counter(kind for kinds in omitted for kind in kinds.values())
    )
    if not counts_by_kind:
        return ""
    findings.metrics["events_left_out"] = counts_by_kind.total()
    counts_text = ", ".join(
        f"{count} {'from the recording for replay' if kind == 'flight' else f'of kind {kind}'}"
        for kind, count in counts_by_kind.most_common()
    )
    return f"; boards with full buffers dropped events that no safety check needs: {counts_text}"


def _describe_malformed_events(run: Run, findings: Findings) -> str:
    """Describes messages that could not be decoded as events. Any event lost that way also shows up as a gap."""
    malformed = run.manifest.malformed
    if not malformed:
        return ""
    findings.metrics["malformed"] = malformed["count"]
    return (
        f"; {format_count(malformed['count'], 'malformed event was', 'malformed events were')} refused,"
        f" first {malformed['first'][0]}"
    )


def _describe_lost_frames(run: Run, findings: Findings) -> str:
    """Describes the frames that serial cables lost without a fault. To the protocols, they are lost messages."""
    counts_by_board = run.manifest.lost_frames
    if not counts_by_board:
        return ""
    findings.metrics["lost_frames"] = sum(sum(counts.values()) for counts in counts_by_board.values())
    return "".join(
        f"; the cable of {board} lost frames: "
        + " and ".join(f"{count} {LOST_FRAME_PLACES.get(place, place)}" for place, count in counts.items())
        for board, counts in counts_by_board.items()
    )


def _measure_host_load(run: Run, findings: Findings) -> None:
    """Gives the figures of the host's load. The times in which it read events late are mishaps of the timeline."""
    lag = run.manifest.host_lag
    if "worst_ms" in lag:
        findings.metrics["host_lag_worst_ms"] = lag["worst_ms"]
    if run.manifest.processor is not None:
        starved_ns = sum(until_ns - from_ns for from_ns, until_ns in run.starved_ns if run.piece.has(until_ns))
        findings.metrics["starved_s"] = round(run.piece.add_up("telemetry.starved", starved_ns) / 1e9, 1)


def _is_gap_in_piece(run: Run, gap: Gap) -> bool:
    """A gap belongs to the piece that has the next event after it."""
    boots = [boot for boot in run.boots.get(gap.board, ()) if boot.number >= gap.boot]
    later_times_ns = (
        event.received_ns
        for boot in sorted(boots, key=lambda boot: boot.number)
        for event in boot.events
        if (event.boot, event.sequence) > (gap.boot, gap.last)
    )
    return run.piece.is_whole or run.piece.has(next(later_times_ns, None))


def _report_event_gaps(run: Run, findings: Findings) -> int:
    """Returns how many events mishaps have destroyed, if the campaign allows that."""
    silent_boot_count = non_safety_count = unjudged_count = 0
    for gap in (gap for gap in run.history.gaps if _is_gap_in_piece(run, gap)):
        if gap.first == 0:
            if _may_have_lost_power_before_reporting(run, gap.board, gap.boot):
                silent_boot_count += 1
            else:
                findings.open(
                    f"boot {gap.boot} of {gap.board} was never heard ({gap.reason})",
                    asdict(gap),
                    remedy=Remedy.CONNECT_CABLES,
                )
        elif not gap.has_safety_events and _was_lost_in_disturbance(run, gap):
            non_safety_count += gap.last - gap.first + 1
        elif _may_stay_unjudged(run, gap.board, gap.boot, gap.first, gap.last):
            unjudged_count += gap.last - gap.first + 1
        else:
            detail = f"events {gap.first} to {gap.last} of {gap.board}, boot {gap.boot}, never arrived ({gap.reason})"
            findings.open(detail, asdict(gap), remedy=Remedy.CONNECT_CABLES)
    recorded_gaps = {(gap.board, gap.boot, gap.first) for gap in run.history.gaps}
    for event in run.piece.select(run.of("lost_events")):
        first_sequence, last_sequence = event.fields["first"], event.fields["last"]
        if (event.board, event.boot, first_sequence) in recorded_gaps or _did_lost_events_arrive(run, event):
            continue
        if not _may_stay_unjudged(run, event.board, event.boot, first_sequence, last_sequence):
            findings.open(
                f"{event.board} lost its events {first_sequence} to {last_sequence}, boot {event.boot}",
                event,
                remedy=Remedy.CONNECT_CABLES,
            )
    findings.count("boots_cut_before_they_spoke", silent_boot_count)
    findings.count("events_lost_with_the_broker", non_safety_count)
    return run.piece.add_up("telemetry.lost_in_mishaps", unjudged_count)


def _date_missing_events(run: Run, board: str, boot_number: int, first: int, last: int) -> Span | None:
    """The time between the events that arrived before and after these, and in which they may have been sent again."""
    events = next((boot.events for boot in run.boots.get(board, ()) if boot.number == boot_number), [])
    before = next((event for event in reversed(events) if event.sequence < first), None)
    after = next((event for event in events if event.sequence > last), None)
    if before is None or after is None:
        return None
    return run.times.happened_ns(before), run.times.happened_ns(after) + RESEND_NS


def _was_lost_in_disturbance(run: Run, gap: Gap) -> bool:
    """Such events wait in the board and in the broker for an unknown time, so any fault on the board counts."""
    span = _date_missing_events(run, gap.board, gap.boot, gap.first, gap.last)
    is_excused = run.stretches.is_excused
    return is_excused(gap.board, causes=FAULTS) or (span is not None and is_excused(gap.board, *span))


def _may_stay_unjudged(run: Run, board: str, boot_number: int, first: int, last: int) -> bool:
    """Events that a mishap has destroyed may be missing only if the campaign can do without some of its faults."""
    span = _date_missing_events(run, board, boot_number, first, last) if unjudged_percent(run) else None
    return span is not None and run.stretches.is_excused(board, *span, (*STALL_KINDS, *ABSENCE_KINDS))


def _did_lost_events_arrive(run: Run, loss_event: BoardEvent) -> bool:
    """Whether the events that a board reports as overwritten did arrive, and only their acknowledgement was late."""
    first_sequence, last_sequence = loss_event.fields["first"], loss_event.fields["last"]
    received_sequences = next(
        (boot.heard for boot in run.boots[loss_event.board] if boot.number == loss_event.boot), frozenset()
    )
    return last_sequence - first_sequence < len(received_sequences) and received_sequences.issuperset(
        range(first_sequence, last_sequence + 1)
    )


def _report_incomplete_boots(run: Run, findings: Findings) -> None:
    for board in run.boards:
        boots = run.boots.get(board, [])
        channels = {event.channel for boot in boots for event in boot.events}
        if not boots and run.piece.is_last:
            findings.open(f"{board} was never heard from", {"board": board}, remedy=Remedy.CONNECT_CABLES)
        for boot in boots:
            if boot.start is None and not (
                _has_ended_before_cable_caught_up(run, boot)
                and _may_have_lost_power_before_reporting(run, board, boot.number)
            ):
                findings.in_piece.open(
                    f"boot {boot.number} of {board} has no boot event",
                    step(boot.events[0], "the first that arrived"),
                    remedy=Remedy.CONNECT_CABLES,
                )
            _report_gaps_within_boot(run, boot, channels, findings)
        for earlier_boot, later_boot in zip(boots, boots[1:], strict=False):
            missing_numbers = (
                range(earlier_boot.number + 1, later_boot.number) if not later_boot.lost_journal else range(0)
            )
            for number in missing_numbers[:4] if run.piece.has(later_boot.events[0].received_ns) else ():
                if not _may_have_lost_power_before_reporting(run, board, number) and (board, number) not in run.gapped:
                    findings.open(
                        f"boot {number} of {board} was never heard",
                        {"board": board, "boot": number},
                        remedy=Remedy.CONNECT_CABLES,
                    )


def _report_gaps_within_boot(run: Run, boot: Boot, channels: set[str], findings: Findings) -> None:
    """Reports missing sequence numbers within a boot, unless the record already lists gaps for it.

    channels: those on which the board was heard in any boot.
    """
    if (boot.board, boot.number) in run.gapped:
        return
    # Each channel is ordered, so a missing event may be a lost tail until every channel has delivered a later one.
    last_by_channel = {event.channel: event.sequence for event in boot.events}
    delivered_until = min(last_by_channel.values()) if last_by_channel.keys() == channels else 0
    for before, after in pairwise(boot.events):
        if after.sequence > delivered_until:
            return
        missing_sequences = range(before.sequence + 1, after.sequence)
        if (
            missing_sequences
            and run.piece.has(after.received_ns)
            and not all(sequence in boot.left_out for sequence in missing_sequences)
        ):
            detail = f"events {before.sequence + 1} to {after.sequence - 1} of {boot.board},"
            findings.open(f"{detail} boot {boot.number}, are gone", before, after, remedy=Remedy.CONNECT_CABLES)
            return


def _has_ended_before_cable_caught_up(run: Run, boot: Boot) -> bool:
    """Whether a boot was heard over MQTT only, or by a cable that had just been plugged in again.

    That happens if power is cut before the first serial frame, or before the board repeats those that were lost.
    """
    heard_ns = [event.received_ns for event in boot.events if event.channel != "mqtt"]
    cable_faults = run.stretches.excuses(boot.board, max(heard_ns, default=0) - RESEND_NS, causes=CABLE_KINDS)
    return not heard_ns or any(fault.from_ns <= min(heard_ns) for fault in cable_faults)


def _may_have_lost_power_before_reporting(run: Run, board: str, boot_number: int) -> bool:
    """Whether a power fault, or a reboot of its gateway, may have ended this boot before anybody could hear it.

    Whatever such a boot stored shows in the boot event of the next one.
    """
    boots = run.boots.get(board, [])
    # Numbers give the order only between two losses of the journal.
    previous_boot = next((boot for boot in reversed(boots) if 0 < boot_number - boot.number < BOOT_SERIES_GAP), None)
    own_boot = next((boot for boot in boots if boot.number == boot_number), None)
    if own_boot is not None and own_boot.order:
        previous_boot = boots[own_boot.order - 1]
    later_boots = boots if previous_boot is None else boots[previous_boot.order + 1 :]
    next_boot = next((boot for boot in later_boots if boot is not own_boot), None)
    from_ns = 0 if previous_boot is None else previous_boot.events[-1].received_ns
    until_ns = run.ended_ns if next_boot is None else next_boot.events[0].received_ns
    if run.stretches.is_excused(board, from_ns - BOOT_SLACK_NS, until_ns, POWER_OFF_KINDS):
        return True
    # A gateway that boots may power its hub, and reset it again, before it opens any port.
    return any(
        is_outage_of_own_gateway(run, mishap, board) for mishap in run.timeline.mishaps_between(from_ns, until_ns)
    )


def _check_operation_count(run: Run, findings: Findings) -> None:
    operations = run.history.operations
    done = (operation for operation in operations if operation.outcome is Outcome.OK)
    done_count = findings.count("operations_done", sum(run.piece.has(operation.invoked_ns) for operation in done))
    min_count = int(run.limits.operations_at_least)
    has_no_operations = all(name in PROTOCOLS and not PROTOCOLS[name].operations for name in run.protocols)
    if done_count < min_count and not has_no_operations and run.piece.is_last:
        findings.open(
            f"only {format_count(done_count, 'operation was', 'operations were')} done, fewer than {min_count}:"
            " the run is too short to judge",
            remedy=Remedy.MORE_LOAD,
        )
