"""Checks in every stretch that connected boards see each other as alive, and that an absent board stays noticed.

This is part of the check `membership`. SWIM may be wrong for a while, so only a view that stays wrong, or that goes
wrong again and again, breaks a rule.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from brownout_node.core import schema

from ..history.finding_kinds import FindingKind
from ..history.piece import STATE_PREFIX
from ..history.types import BoardEvent
from .analysis.run.run import Run
from .analysis.stats.interval_index import Span
from .analysis.timeline.board_lives import DEGRADED_KINDS, NEVER_NS, Uptime
from .analysis.timeline.link_faults import Link
from .analysis.timeline.stretches import overlaps_of
from .evidence import Findings, deadline

ViewChanges = Mapping[tuple[str, str], Sequence[BoardEvent]]  # (observer, subject) -> its events, in its own order
SUSPICIONS_KEY = f"{STATE_PREFIX}membership.false_suspicions"
MAX_FALSE_SUSPICIONS = 2  # of one board by another, within SUSPICION_WINDOW_NS
SUSPICION_WINDOW_NS = 60_000_000_000
HELPER_COUNT = 3  # a board whose ping gets no answer asks so many others to ping for it
MIN_PROBE_TIMEOUT_MS = 50  # with less, a campaign asks for false suspicions
METRICS_REACH_NS = 10_000_000_000  # a board reports a late tick within this time
# On these rigs Brownout carries the messages. A real Wi-Fi loses some without leaving a trace.
RIGS_WITH_KNOWN_LINKS = ("sim", "virtual")


class Belief(NamedTuple):
    """For that time, an observer held one view. event: with which it began; None if with the observer's boot."""

    from_ns: int
    until_ns: int
    state: int
    event: BoardEvent | None


def _iter_beliefs(run: Run, observer: str, changes: Sequence[BoardEvent]) -> Iterator[Belief]:
    """Each is as short as the record allows: it begins when its event arrived, and ends by the board's own clock."""
    for uptime in run.timeline.uptimes[observer]:
        from_ns, state, cause = uptime.from_ns, schema.ALIVE, None
        for event in (event for event in changes if event.boot == uptime.boot.number):
            yield Belief(from_ns, min(event.received_ns, run.times.happened_ns(event)), state, cause)
            from_ns, state, cause = event.received_ns, event.fields["state"], event
        yield Belief(from_ns, min(uptime.until_ns, _last_complete_ns(run, uptime)), state, cause)


def _last_complete_ns(run: Run, uptime: Uptime) -> int:
    """Until when all events of this boot are known to have arrived."""
    boot = uptime.boot
    last_event = next((event for event in reversed(boot.events) if event.sequence <= boot.whole_until), boot.events[0])
    return min(last_event.received_ns, run.times.happened_ns(last_event))


def _is_due_here(run: Run, observer: str, from_ns: int, due_ns: int) -> bool:
    """Whether this deadline falls into the piece, and the observer's views until then are known."""
    return run.piece.has(due_ns) and run.views is not None and not run.views.is_blind_to(observer, from_ns, due_ns)


def report_live_boards_kept_dead(run: Run, views: ViewChanges, limit_ns: int, findings: Findings) -> None:
    """Two boards that have a link see each other as alive within the limit.

    The limit allows for a round of probes, and a mishap may have lost the probe that was due. So a view that outlasts
    the limit only if the times around a mishap are added up leaves the check unknown.
    """
    lasting, doubts = run.stretches.across_standstills, []
    for (observer, subject), changes in sorted(views.items()):
        for belief in _iter_beliefs(run, observer, changes):
            if belief.state == schema.ALIVE or belief.until_ns - belief.from_ns < limit_ns:
                continue
            pair, view = (observer, subject), "dead" if belief.state == schema.DEAD else "suspect"
            stretches = {
                *overlaps_of(lasting.of_boards(*pair), *belief[:2]),
                *overlaps_of(run.stretches.of_boards(*pair), *belief[:2], limit_ns),
            }
            for from_ns, due_ns, until_ns in run.timeline.iter_deadlines(sorted(stretches), limit_ns):
                has_link = lasting.were_untouched(pair, [pair, pair[::-1]], from_ns, due_ns)
                if not (has_link and _is_due_here(run, observer, from_ns, due_ns)):
                    continue
                duration_s = run.timeline.unhindered_ns(from_ns, until_ns, ()) / 1e9
                detail = (
                    f"{observer} considered {subject} {view} for {duration_s:.1f} s in which both ran and had a link,"
                    f" from {run.moment(from_ns)}; the limit is {limit_ns / 1e9:.1f} s"
                )
                if due_ns > from_ns + limit_ns:
                    doubts.append(f"{detail}, but an infrastructure failure in that time may have lost their probes")
                    continue
                causes, kind = [deadline(from_ns, limit_ns)], FindingKind.LATE
                findings.wrong(detail, belief.event, causes=causes, kind=kind, board=observer, peers=[subject])
                return
    if doubts:
        findings.open(doubts[0])


def report_repeated_suspicions(run: Run, views: ViewChanges, settle_ns: int, findings: Findings) -> None:
    """No board is suspected again and again while nobody has a reason. settle_ns: how long old rumours may last."""
    has_short_timeout = run.setting("probe_timeout_ms") < MIN_PROBE_TIMEOUT_MS
    if run.manifest.rung not in RIGS_WITH_KNOWN_LINKS or run.has_slow_simulation or has_short_timeout:
        return
    recent_by_pair: dict[tuple[str, str], list[BoardEvent]] = dict(run.piece.earlier_totals.get(SUSPICIONS_KEY, {}))
    for (observer, subject), changes in sorted(views.items()):
        for event in run.piece.select(changes):
            if event.fields["state"] != schema.SUSPECT or not _is_groundless(run, event, subject, settle_ns):
                continue
            earlier = recent_by_pair.get((observer, subject), ())
            recent = [other for other in earlier if event.received_ns - other.received_ns <= SUSPICION_WINDOW_NS]
            recent = recent_by_pair[observer, subject] = [*recent[-MAX_FALSE_SUSPICIONS:], event]
            if len(recent) > MAX_FALSE_SUSPICIONS and not findings.invalid:
                duration_s = (event.received_ns - recent[0].received_ns) / 1e9
                detail = f"{observer} suspected {subject} {len(recent)} times in {duration_s:.1f} s"
                findings.wrong(f"{detail}, although it ran, and every board could reach it", *recent)
    if not run.piece.is_last:
        run.piece.totals.setdefault(SUSPICIONS_KEY, recent_by_pair)


def _is_groundless(run: Run, suspicion: BoardEvent, subject: str, settle_ns: int) -> bool:
    """Whether all boards that could have raised this suspicion could reach its subject, and kept their time."""
    until_ns = suspicion.received_ns
    from_ns = max(run.zero_ns, run.times.happened_ns(suspicion) - settle_ns)
    running = run.timeline.period_at(until_ns).running | {subject}
    if from_ns >= until_ns or not run.stretches.were_untouched(running, (), from_ns, until_ns):
        return False
    periods = run.timeline.periods_between(from_ns, until_ns)
    touched_links = {link for period in periods for fault in period.link_faults for link in fault.links}
    # A board that has stopped since may have begun a rumour too.
    if not all(_can_probe(run, prober, subject, running, touched_links) for prober in run.boards if prober != subject):
        return False
    return not any(
        2 * event.fields["late_worst_ms"] >= run.setting("probe_timeout_ms")
        for event in run.of("metrics")
        if from_ns <= event.received_ns <= until_ns + METRICS_REACH_NS
    )


def _can_probe(run: Run, prober: str, subject: str, running: frozenset[str], touched_links: set[Link]) -> bool:
    """Whether the prober has a link to the subject, or is sure to ask a helper that has one to both."""

    def has_link(one: str, other: str) -> bool:
        return touched_links.isdisjoint(((one, other), (other, one)))

    others = [board for board in run.boards if board not in (prober, subject)]
    helpers = [board for board in others if board in running and has_link(prober, board) and has_link(board, subject)]
    return has_link(prober, subject) or (bool(helpers) and len(others) - len(helpers) < HELPER_COUNT)


def report_absent_boards_kept_alive(run: Run, views: ViewChanges, detection_ns: int, findings: Findings) -> None:
    """A board that is off is declared dead, also by an observer that boots meanwhile, and then stays dead.

    Late news of its last incarnation may revive it, and the detection then begins again.
    """
    limit_ns = 2 * detection_ns
    for subject in run.boards:
        for absence in iter_absences(run, subject, run.setting("suspicion_ms") * 1_000_000):
            for observer in (board for board in run.boards if board != subject):
                beliefs = list(_iter_beliefs(run, observer, views.get((observer, subject), ())))
                for from_ns, until_ns in overlaps_of(run.stretches.across_standstills.of_boards(observer), *absence):
                    if revival := _find_groundless_revival(run, beliefs, from_ns, until_ns):
                        findings.wrong(
                            f"{observer} took {subject} for alive again while it was off", *revival, board=observer
                        )
                        return
                    for start_ns, due_ns, belief in _iter_long_doubts(run, beliefs, from_ns, until_ns, limit_ns):
                        if _is_due_here(run, observer, start_ns, due_ns):
                            findings.wrong(
                                f"{observer} did not declare {subject} dead within {limit_ns / 1e9:.1f} s from"
                                f" {run.moment(start_ns)}, although it was off",
                                belief.event,
                                *(outage.applied for outage in run.outages_in(start_ns, start_ns)),
                                causes=[deadline(due_ns - limit_ns, limit_ns)],
                                kind=FindingKind.LATE,
                                board=observer,
                                peers=[subject],
                            )
                            return


def iter_absences(run: Run, board: str, min_ns: int = 0) -> Iterator[Span]:
    """The times in which the board was surely silent. One whose flash has failed may still answer pings."""
    uptimes = run.timeline.uptimes[board]
    for uptime, after in zip(uptimes, [*uptimes[1:], None], strict=False):
        until_ns = NEVER_NS if after is None else after.boot.began_ns
        has_no_boot_between = after is None or after.boot.number == uptime.boot.number + 1
        is_sure = uptime.is_end_known and has_no_boot_between and not uptime.boot.of(DEGRADED_KINDS)
        if is_sure and min(until_ns, run.ended_ns) - uptime.until_ns >= min_ns:
            yield uptime.until_ns, until_ns


def _find_groundless_revival(
    run: Run, beliefs: Sequence[Belief], from_ns: int, until_ns: int
) -> tuple[BoardEvent, BoardEvent] | None:
    """Returns (the death, the change that undid it), if that change brought no higher incarnation."""
    for death, revival in ((before.event, after.event) for before, after in zip(beliefs, beliefs[1:], strict=False)):
        if death is None or revival is None or death.fields["state"] != schema.DEAD:
            continue
        is_within = from_ns <= run.times.happened_ns(revival) and revival.received_ns <= until_ns
        has_no_news = revival.fields["incarnation"] <= death.fields["incarnation"]
        is_within = is_within and not run.was_late(run.times.happened_ns(revival), revival.received_ns)
        if is_within and has_no_news and run.piece.has(revival.received_ns):
            return death, revival
    return None


def _iter_long_doubts(
    run: Run, beliefs: Sequence[Belief], from_ns: int, until_ns: int, limit_ns: int
) -> Iterator[tuple[int, int, Belief]]:
    """Yields (since when, the deadline, the last belief) whenever the subject was not dead for the whole limit."""
    since_ns = None
    for belief in beliefs:
        if belief.state == schema.DEAD or belief.event is None:  # at a boot, all boards count as alive
            since_ns = None
        if belief.state != schema.DEAD:
            since_ns = max(belief.from_ns, from_ns) if since_ns is None else since_ns
            if (due_ns := run.timeline.find_deadline_ns(since_ns, limit_ns, ())) <= min(belief.until_ns, until_ns):
                yield since_ns, due_ns, belief
