"""Checks failure detection: no running board stays marked as dead, and a missing board is detected.

SWIM may be wrong for a while, so both are checked in stretches that outlast its own periods (wrong_views.py), and at
the end of the run. A suspected board must also get the full suspicion time to refute; with Lifeguard, that time is
longer the fewer boards confirm the suspicion.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from itertools import pairwise

from brownout_node.core import schema

from ..config.faults.kinds import kinds_where
from ..execution.cluster_state import probe_periods
from ..history.finding_kinds import FindingKind
from ..history.types import BoardEvent, Check, FaultStage
from ..util.plurals import format_count, inflect
from . import wrong_views
from .analysis.run.run import Run
from .analysis.stats.distribution import Duration
from .analysis.stats.totals import gather_durations
from .analysis.timeline.boots import Boot, Outage
from .analysis.timeline.excuses import FAULTS, find_noise_end_ns
from .analysis.timeline.run_index import POWER_OFF_KINDS
from .analysis.timeline.unplanned import CLOCK_KINDS
from .analysis.timeline.views import RESEND_NS
from .evidence import Findings

WRONG = (
    "a board kept suspecting another, or kept considering it dead, although the two had a working link; a board did "
    "not notice that another was gone for long; or a board declared another dead without first suspecting it for "
    "`suspicion_ms`"
)
PROBE_SLACK_NS = 500_000_000  # allows for late ticks and a slow switch
INTERMITTENT_KINDS = kinds_where(lambda kind: kind.is_intermittent)  # a board may run during part of these
MAX_CONFIRMATIONS = 3  # with this many from other boards, Lifeguard waits no longer than plain membership


def check(run: Run) -> Check:
    findings = Findings("membership", run.piece)
    if not run.piece.count("membership.changes", run.of("member")) and not run.by_kind.get("member"):
        findings.metrics["outages_checked"] = 0
        if run.has_examination:  # stored runs of earlier releases keep their verdict
            _check_outages_detected(run, {}, findings)
        if not findings.invalid and any(_find_required_detections(run, run.fair_ns)):
            findings.open("boards were without power for long enough to be detected, but no board reported any change")
        if {event.board for event in run.of("digest") if event.fields["protocol"] == "membership"} >= set(run.boards):
            return findings.check("every board had its pings answered, and suspected no other")
        return findings.not_tested("no board was ever suspected or declared dead")
    views = _membership_views(run)
    accuracy_summary = "false deaths are not judged, since links stay lossy or slow"
    if not run.has_lasting_noise:
        accuracy_summary = "no live board is considered dead"
        _check_no_live_board_marked_dead(run, views, findings)
    _check_outages_detected(run, views, findings)
    _check_time_to_refute_suspicion(run, views, findings)
    _check_views_in_every_stretch(run, views, findings)
    checked_count = findings.metrics["outages_checked"]
    detection_summary = "no outage was long enough to require detection"
    if checked_count:
        detection = inflect(checked_count, "was detected before it ended", "were detected before they ended")
        detection_summary = f"{format_count(checked_count, 'outage')} (counted once per observer) {detection}"
    elif findings.metrics["outages_unseen"]:
        detection_summary = "the host was too slow to tell whether outages were detected"
    return findings.check(f"{accuracy_summary}; {detection_summary}")


def detection_bound_ns(run: Run) -> int:
    """The time after which every observer must have declared a missing board dead, even by its own probes alone.

    Two probes of the same board are at most two rounds over the n - 1 others apart, less one period. Add the period of
    the failed probe, and the suspicion time.
    """
    return max_probe_interval_ns(run) + run.setting("suspicion_ms") * 1_000_000 * _lifeguard_multipliers(run)[1]


def max_probe_interval_ns(run: Run) -> int:
    """The longest time between two probes of one board by another. A probe also corrects a wrong `dead`."""
    periods = probe_periods(len(run.boards), bool(run.setting("random_order"))) * _lifeguard_multipliers(run)[0]
    return periods * run.setting("probe_period_ms") * 1_000_000 + PROBE_SLACK_NS


def revival_bound_ns(run: Run) -> int:
    """The time within which a board must be seen as alive by one with which it has a link."""
    return max(run.converge_ns, max_probe_interval_ns(run)) + PROBE_SLACK_NS


def _lifeguard_multipliers(run: Run) -> tuple[int, int]:
    """The factors by which Lifeguard may stretch probe periods and suspicions."""
    return 1 + run.options.get("health_most", 0), run.options.get("suspicion_most", 1)


def _membership_views(run: Run) -> dict[tuple[str, str], list[BoardEvent]]:
    """(observer, observed) -> changes in the observer's own order."""
    views: dict[tuple[str, str], list[BoardEvent]] = {}
    for event in run.of("member"):
        observed = run.names.get(event.fields["board"])
        if observed is not None and observed != event.board:
            views.setdefault((event.board, observed), []).append(event)
    return views


def _check_no_live_board_marked_dead(
    run: Run, views: dict[tuple[str, str], list[BoardEvent]], findings: Findings
) -> None:
    live_boards = set(run.live_boards())
    waited_ns = run.ended_ns - run.healed_ns
    false_death_count = 0
    death_count = 0
    for (observer, observed), changes in sorted(views.items()):
        death_count += sum(event.fields["state"] == schema.DEAD for event in run.piece.select(changes))
        last_boot = run.last_boot(observer)
        last_change = changes[-1]
        if last_boot is None or last_change.boot != last_boot.number or not {observer, observed} <= live_boards:
            continue
        if (
            not run.piece.is_last
            or last_change.fields["state"] != schema.DEAD
            or _may_have_lost_later_change(run, last_change)
        ):
            continue
        false_death_count += 1
        detail = (
            f"{observer} still considers {observed} dead, although it runs, {waited_ns / 1e9:.1f} s after the last heal"
        )
        findings.overdue(run, run.healed_ns, max(run.converge_ns, max_probe_interval_ns(run)), detail, last_change)
    findings.count("deaths_declared", death_count)
    findings.metrics["wrongly_dead_at_the_end"] = false_death_count


def _check_time_to_refute_suspicion(
    run: Run, views: dict[tuple[str, str], list[BoardEvent]], findings: Findings
) -> None:
    """Checks the time from a suspicion to the declaration of death, on the observer's own clock."""
    for (observer, observed), changes in sorted(views.items()):
        min_suspicion_ms = _min_suspicion_ms(run, observer, observed, views)
        if (unsuspected := _find_death_without_suspicion(run, changes)) is not None:
            findings.wrong(f"{observer} declared {observed} dead without suspecting it first", *unsuspected)
            return
        for before, after in pairwise(changes):
            is_death = (before.fields["state"], after.fields["state"]) == (schema.SUSPECT, schema.DEAD)
            if not is_death or not run.piece.has(after.received_ns):
                continue
            waited_ms = after.now_ms - before.now_ms
            if _is_suspicion_overlong(run, before, after):
                findings.wrong(
                    f"{observer} declared {observed} dead only after {waited_ms} ms of suspicion",
                    before,
                    after,
                    kind=FindingKind.LATE,
                )
                return
            if before.boot == after.boot and waited_ms < min_suspicion_ms:
                detail = f"{observer} declared {observed} dead after {waited_ms} ms of suspicion;"
                findings.wrong(f"{detail} it must get {min_suspicion_ms} ms to refute it", before, after)
                return


def _is_suspicion_overlong(run: Run, suspicion: BoardEvent, death: BoardEvent) -> bool:
    """A suspicion of a higher incarnation begins anew without an event, so only one of the same incarnation counts."""
    max_ms = run.setting("suspicion_ms") * _lifeguard_multipliers(run)[1] + run.setting("tick_ms")
    is_one_suspicion = (suspicion.boot, suspicion.fields["incarnation"]) == (death.boot, death.fields["incarnation"])
    if not is_one_suspicion or (death.now_ms - suspicion.now_ms - max_ms) * 1_000_000 <= 2 * PROBE_SLACK_NS:
        return False
    # A board gets no ticks while it connects to the broker, which can take seconds.
    overdue_ms = range(suspicion.now_ms + max_ms, death.now_ms - PROBE_SLACK_NS // 1_000_000)
    if not any(event.now_ms in overdue_ms for event in run.life_of(death).events):
        return False
    since_ns = run.times.happened_ns(suspicion)
    if run.led_until_ns and since_ns < run.led_until_ns:
        return False  # the host has held the board's clock
    is_excused = run.stretches.is_excused(death.board, since_ns, death.received_ns)
    return _is_judged_strictly(run, death) and not (is_excused or run.was_late(since_ns, death.received_ns))


def _is_judged_strictly(run: Run, event: BoardEvent) -> bool:
    """Whether all earlier changes of that boot are known, and no fault has changed a clock."""
    boot = run.life_of(event)
    is_recorded = boot.whole_until >= event.sequence and "member" not in boot.left_out.values()
    return is_recorded and not run.stretches.is_excused(None, causes=CLOCK_KINDS) and run.has_examination


def _check_views_in_every_stretch(run: Run, views: dict[tuple[str, str], list[BoardEvent]], findings: Findings) -> None:
    if not run.has_examination:  # stored runs of earlier releases keep their verdict
        return
    if not run.has_lasting_noise:
        wrong_views.report_live_boards_kept_dead(run, views, revival_bound_ns(run), findings)
        wrong_views.report_repeated_suspicions(run, views, run.converge_ns, findings)
    if not findings.invalid:
        wrong_views.report_absent_boards_kept_alive(run, views, detection_bound_ns(run), findings)


def _find_death_without_suspicion(run: Run, changes: list[BoardEvent]) -> list[BoardEvent] | None:
    """Returns the changes that show one. At a boot, all boards count as alive."""
    if not run.has_examination:
        return None
    for before, after in pairwise([None, *changes]):
        if after is None or after.fields["state"] != schema.DEAD or not run.piece.has(after.received_ns):
            continue
        earlier = [before] if before is not None and before.boot == after.boot else []
        boot = run.life_of(after)
        is_recorded = boot.whole_until >= after.sequence and "member" not in boot.left_out.values()
        if is_recorded and not any(event.fields["state"] == schema.SUSPECT for event in earlier):
            return [*earlier, after]
    return None


def _min_suspicion_ms(run: Run, observer: str, observed: str, views: dict[tuple[str, str], list[BoardEvent]]) -> int:
    """The shortest allowed suspicion, assuming that every board that may have confirmed it did."""
    base_ms = run.setting("suspicion_ms")
    needed_confirmations = min(MAX_CONFIRMATIONS, max(0, len(run.boards) - 2))
    max_multiplier = _lifeguard_multipliers(run)[1]
    if max_multiplier == 1 or not needed_confirmations:
        return base_ms
    confirmation_count = sum(
        any(event.fields["state"] == schema.SUSPECT for event in views.get((other, observed), ()))
        or len(run.boots.get(other, ())) != 1
        or not run.boots[other][0].is_whole
        or _has_dropped_member_events(run, other)
        for other in run.boards
        if other not in (observer, observed)
    )
    reduction = math.log(
        min(confirmation_count, needed_confirmations) + MAX_CONFIRMATIONS - needed_confirmations + 1,
        MAX_CONFIRMATIONS + 1,
    )
    return int(max_multiplier * base_ms - (max_multiplier - 1) * base_ms * reduction)


def _may_have_lost_later_change(run: Run, last_change: BoardEvent) -> bool:
    """Whether a later change may hide in a gap of the record, or was left out."""
    return any(
        (gap.board, gap.boot) == (last_change.board, last_change.boot) and gap.last > last_change.sequence
        for gap in run.history.gaps
    ) or any(
        sequence > last_change.sequence
        for sequence, kind in run.life_of(last_change).left_out.items()
        if kind == "member"
    )


def _has_dropped_member_events(run: Run, board: str) -> bool:
    return any("member" in boot.left_out.values() for boot in run.boots.get(board, ()))


def _find_required_detections(
    run: Run, measure_duration_ns: Callable[[int, int], int]
) -> list[tuple[Outage, str, str, int]]:
    """(outage, observer, missing board, until when) for each absence that an observer must have detected.

    measure_duration_ns: either in full or without the time in which the host lagged.
    """
    bound_ns = detection_bound_ns(run)
    detections: list[tuple[Outage, str, str, int]] = []
    for outage in run.outages_in_piece:
        until_ns = outage.until_ns if outage.until_ns is not None else run.ended_ns
        if run.manifest.is_in_progress and run.ended_ns - until_ns < 2 * RESEND_NS:
            continue  # the fault may still hold up the observer's events
        if run.led_until_ns and until_ns <= run.led_until_ns:
            continue  # it was a step, and the observers' clocks were held while the switch turned
        if outage.kind in POWER_OFF_KINDS and outage.fault not in run.effective:
            continue  # the power may never have gone off: a switch can lie, and an armed cut may not fire
        if outage.kind in POWER_OFF_KINDS:
            for absent_board in sorted(outage.boards):
                absent_until_ns = run.back_ns(absent_board, outage.from_ns, until_ns)
                if (
                    measure_duration_ns(outage.from_ns, absent_until_ns) >= bound_ns
                    and outage.kind not in INTERMITTENT_KINDS
                ):
                    observers = [board for board in run.boards if board not in outage.boards]
                    detections.extend((outage, observer, absent_board, absent_until_ns) for observer in observers)
        elif outage.cut_pairs and measure_duration_ns(outage.from_ns, until_ns) >= bound_ns:
            detections.extend(
                (outage, observer, unreachable_board, until_ns)
                for observer, unreachable_board in _find_disconnected_pairs(run, outage)
            )
    return [detection for detection in detections if _is_observer_undisturbed(run, *detection)]


def _find_disconnected_pairs(run: Run, outage: Outage) -> list[tuple[str, str]]:
    """Pairs of boards between which no path was left, not even through others."""
    reachable = {board: {board} for board in run.boards}
    for origin in run.boards:
        stack = [origin]
        while stack:
            current = stack.pop()
            for neighbour in run.boards:
                cut_links = {(current, neighbour), (neighbour, current)} & outage.cut_pairs
                if not cut_links and neighbour not in reachable[origin]:
                    reachable[origin].add(neighbour)
                    stack.append(neighbour)
    return [(origin, other) for origin in run.boards for other in run.boards if other not in reachable[origin]]


def _is_observer_undisturbed(run: Run, outage: Outage, observer: str, absent_board: str, until_ns: int) -> bool:
    """Whether the observer was running and connected throughout, and no other fault affected either board."""
    for board in (observer, absent_board):
        if any(other.fault != outage.fault for other in run.stretches.excuses(board, outage.from_ns, until_ns, FAULTS)):
            return False
    if observer not in run.boots or observer in run.lost_boards or _has_dropped_member_events(run, observer):
        return False
    earlier_boots = [boot for boot in run.boots[observer] if boot.began_ns < outage.from_ns]
    if not earlier_boots or run.back_ns(observer, outage.from_ns, until_ns) != until_ns:
        return False
    return _is_recorded_until(run, earlier_boots[-1], until_ns)


def _is_recorded_until(run: Run, boot: Boot, until_ns: int) -> bool:
    """Whether all events of this boot until then have arrived. What the board lost later does not matter."""
    gaps = (gap for gap in run.history.gaps if gap.board == boot.board)
    lost_sequences = [gap.first for gap in gaps if gap.boot == boot.number or gap.first == 0]
    if not lost_sequences and boot is run.boots[boot.board][-1]:
        return True

    # Events that a board had not delivered when it lost power, such as those from while it was cut off, are lost too.
    first_lost = min(lost_sequences, default=math.inf)
    last_event = next((event for event in reversed(boot.events) if event.sequence < first_lost), None)
    return last_event is not None and boot.done_ns(last_event) >= until_ns


def _is_detection_late(run: Run, outage: Outage, death: BoardEvent) -> bool:
    """Counts from the fault's proof. News of the board's last incarnation may start the suspicion once more."""
    proofs_ns = (record.at_ns for record in run.fault_records[outage.fault] if record.stage is FaultStage.PROVEN)
    since_ns = max([outage.from_ns, find_noise_end_ns(run), *proofs_ns])
    is_late = run.life_of(death).done_ns(death) > run.timeline.find_deadline_ns(since_ns, 2 * detection_bound_ns(run))
    return is_late and not run.has_lasting_noise and _is_judged_strictly(run, death)


def _was_dead_when_due(run: Run, outage: Outage, view: list[tuple[int, BoardEvent]]) -> bool:
    """For a board that was declared dead earlier. It may be heard again before the end of the fault is recorded."""
    due_ns = run.timeline.find_deadline_ns(outage.from_ns, detection_bound_ns(run) - PROBE_SLACK_NS)
    return [event.fields["state"] for occurred_ns, event in view if occurred_ns <= due_ns][-1:] == [schema.DEAD]


def _check_outages_detected(run: Run, views: dict[tuple[str, str], list[BoardEvent]], findings: Findings) -> None:
    detections = _find_required_detections(run, run.fair_ns)
    host_was_late = run.was_late(0, run.ended_ns)
    findings.count(
        "outages_unseen",
        len(_find_required_detections(run, lambda from_ns, until_ns: until_ns - from_ns)) - len(detections)
        if host_was_late
        else 0,
    )
    findings.count("outages_checked", len(detections))
    findings.metrics["detection_bound_s"] = round(detection_bound_ns(run) / 1e9, 3)
    delays_s = []
    for outage, observer, absent_board, until_ns in detections:
        # By the observer's own clock: membership events go over MQTT, which the outage may have held up.
        view = [(run.life_of(event).done_ns(event), event) for event in views.get((observer, absent_board), ())]
        changes = [event for occurred_ns, event in view if occurred_ns <= until_ns]
        changes_in_outage = [event for occurred_ns, event in view if outage.from_ns <= occurred_ns <= until_ns]
        death_event = next((event for event in changes_in_outage if event.fields["state"] == schema.DEAD), None)
        if death_event is not None:
            delays_s.append((run.life_of(death_event).done_ns(death_event) - outage.from_ns) / 1e9)
            if _is_detection_late(run, outage, death_event):
                detail = f"{observer} declared {absent_board} dead only after {delays_s[-1]:.1f} s"
                findings.wrong(
                    f"{detail}; the limit is {2 * detection_bound_ns(run) / 1e9:.1f} s",
                    outage.applied,
                    death_event,
                    kind=FindingKind.LATE,
                )
        elif not _was_dead_when_due(run, outage, view):
            detail = (
                f"{observer} never declared {absent_board} dead,"
                f" which was gone for {(until_ns - outage.from_ns) / 1e9:.1f} s"
            )
            findings.wrong(
                detail, outage.applied, *changes[-2:], kind=FindingKind.LATE, board=observer, peers=[absent_board]
            )
    delays = gather_durations(run.piece, "membership.delays", (Duration(delay_s * 1e3) for delay_s in delays_s))
    if delays_s := sorted(delay.ms / 1e3 for delay in delays):
        findings.metrics["detection_median_s"] = round(delays_s[len(delays_s) // 2], 3)
        findings.metrics["detection_worst_s"] = round(delays_s[-1], 3)
