"""Checks that connected boards reach the same state within the bound: in every stretch, and at the end.

Whether they did at the end is decided by their last digests. When they did is read from the timeline of what they held,
if the protocol has one, and otherwise from their periodic digests.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import takewhile

from ..config.campaign.network import abbreviate_boards
from ..history.finding_kinds import FindingKind, Remedy
from ..history.types import DELIVERY_NS, BoardEvent
from ..util.plurals import join_names
from .analysis.holdings.gossip_spread import SpreadMeter
from .analysis.holdings.holdings import Update
from .analysis.holdings.store_holdings import read_item
from .analysis.run.run import Run
from .analysis.stats.interval_index import Span
from .analysis.timeline.board_lives import NEVER_NS
from .analysis.timeline.stretches import overlaps_of
from .evidence import EvidenceSource, Findings, deadline

DIGEST_KINDS = frozenset({"digest"})
SYNC_LAPS = 2
HEAL_WITHOUT_OTHER_FAULTS = "run that fault without others beside it, or raise `converge_within_s`"
# (a board, a peer) -> the stretches in which the peer's updates have to reach the board, each with their limit
PairDeadlines = Callable[[str, str], Iterable[tuple[list[Span], int]]]


def last_boot_digests(run: Run, board: str, protocol: str) -> list[BoardEvent]:
    """The digests of a protocol's state that the board reported in its last boot."""
    boot = run.last_boot(board)
    digest_events = () if boot is None else boot.of(DIGEST_KINDS)
    return [event for event in digest_events if event.fields["protocol"] == protocol]


def check_convergence(
    run: Run,
    findings: Findings,
    protocol: str,
    change_kinds: Iterable[str],
    difference_phrase: str,
    find_difference: Callable[[Run, str, str], Iterable[EvidenceSource]] = lambda *_boards: (),
    meter: SpreadMeter | None = None,
) -> object:
    """Checks convergence. Returns the common final digest, or None if boards differ or one reported no digest.

    change_kinds: the kinds of events that change the state.
    difference_phrase: the phrase that describes a difference between boards in a finding.
    find_difference: returns evidence for two boards that differ.
    meter: the timeline of what the boards held.
    """
    digests_by_board = {board: last_boot_digests(run, board, protocol) for board in run.live_boards()}
    if silent_boards := [board for board, events in digests_by_board.items() if not events]:
        findings.open(f"{', '.join(silent_boards)} reported no digest of {protocol} since the last boot")
    last_digests = {board: events[-1] for board, events in digests_by_board.items() if events}
    if not last_digests:
        return None
    quiet_since_ns = max([run.last_heal_ns, *(event.received_ns for event in run.of(*change_kinds))])
    common_digest, holder_count = Counter(event.fields["digest"] for event in last_digests.values()).most_common(1)[0]
    findings.metrics |= {"boards_holding_the_same": holder_count, "boards_compared": len(last_digests)}
    if holder_count < len(last_digests):
        divergent_boards = [board for board, event in last_digests.items() if event.fields["digest"] != common_digest]
        reference_board = next(board for board in last_digests if board not in divergent_boards)
        waited_s = (run.ended_ns - quiet_since_ns) / 1e9
        detail = (
            f"{', '.join(divergent_boards)} {difference_phrase} {reference_board}"
            f" {waited_s:.2f} s after the last change or heal"
        )
        evidence = [
            last_digests[reference_board],
            *(last_digests[board] for board in divergent_boards[:8]),
            *find_difference(run, reference_board, divergent_boards[0]),
        ]
        findings.overdue(
            run,
            quiet_since_ns,
            run.converge_ns,
            detail,
            *evidence,
            setting="converge_within_s",
            board=divergent_boards[0],
            peers=[reference_board],
        )
        return None
    if meter is None:
        _check_digest_deadline(run, findings, digests_by_board, common_digest, quiet_since_ns)
    else:
        check_spread_deadline(run, findings, meter)
    return None if silent_boards else common_digest


def pair_bound_ns(run: Run) -> int:
    """The limit for two boards while others are out of reach. Each may try all of those before it comes to its peer."""
    return run.converge_ns + SYNC_LAPS * (len(run.boards) - 1) * run.setting("sync_period_ms") * 1_000_000


def check_every_stretch(run: Run, findings: Findings, meter: SpreadMeter) -> None:
    """Checks that a built-in store gets in time each update that a board within its reach has."""
    if run.outages:
        check_updates_arrive(run, findings, meter, partial(_list_store_deadlines, run))


def check_updates_arrive(run: Run, findings: Findings, meter: SpreadMeter, list_deadlines: PairDeadlines) -> None:
    """Checks the rule of convergence: what a running board holds reaches each one that it can reach, in time."""
    if not run.has_examination or run.ended_ns - run.zero_ns < run.converge_ns:
        return
    for board in run.boards:
        for update, lacking_ns in _iter_late_updates(run, meter, board):
            for peer, from_ns, limit_ns in _iter_deadlines(run, meter, board, update, lacking_ns, list_deadlines):
                end_ns = run.timeline.find_deadline_ns(from_ns, limit_ns, ())
                clear_spans = run.timeline.clear_stretches(from_ns, end_ns, ())
                if run.piece.has(end_ns) and _surely_lacks(meter, board, update, clear_spans):
                    findings.wrong(
                        f"{board} did not get the update of {update.key!r} from {run.moment(update.at_ns, 2)} within"
                        f" {limit_ns / 1e9:g} s, although {peer} had it and was within its reach from"
                        f" {run.moment(from_ns)}",
                        *_find_update_event(run, peer, update),
                        deadline(end_ns - limit_ns, limit_ns),
                        kind=FindingKind.LATE,
                        board=board,
                        peers=[peer],
                    )
                    return


def _iter_late_updates(run: Run, meter: SpreadMeter, board: str) -> Iterator[tuple[Update, Span]]:
    """Yields each update that the board lacked for a whole limit in which it worked, and when it lacked that."""
    # A board that has lost its state lacks the older updates again.
    for life_from_ns, life_until_ns in meter.holdings.list_lives(board):
        if life_until_ns - life_from_ns <= run.converge_ns:
            continue
        for update in meter.holdings.updates[: meter.updates_between(-NEVER_NS, life_until_ns).stop]:
            from_ns = max(update.at_ns, life_from_ns)
            until_ns = min(life_until_ns, meter.latest_arrival_ns(board, update, from_ns))
            # Nearly every update arrives in time, and needs no look at the timeline.
            if until_ns - from_ns <= run.converge_ns:
                continue
            if overlaps_of(run.stretches.across_standstills.of_boards(board), from_ns, until_ns, run.converge_ns):
                yield update, (from_ns, until_ns)


def report_missed_heals(run: Run, findings: Findings, *states: str) -> None:
    """Keeps a run from being valid if it gave up waiting for the boards, and no check could blame them for that."""
    for missed in run.manifest.missed_heals if run.piece.is_last and not findings.invalid else ():
        if missed["state"] in states:
            boards, cause = abbreviate_boards(missed["boards"]), join_names(missed["faults"]) or "the last fault"
            findings.open(
                f"{boards} had not caught up {missed['waited_s']:.1f} s after {cause}; the limit is"
                f" {run.converge_ns / 1e9:g} s, but another fault or a lack of events may excuse that",
                remedy=HEAL_WITHOUT_OTHER_FAULTS,
            )


def _surely_lacks(meter: SpreadMeter, board: str, update: Update, spans: Iterable[Span]) -> bool:
    """spans: the times between mishaps. Their ends belong to the mishaps."""
    return all(meter.surely_lacks(board, update, from_ns + 1, until_ns - 1) for from_ns, until_ns in spans)


def last_heard_ns(run: Run, board: str) -> int:
    """When the board's latest event happened. Events that were held up arrive long after that."""
    boot = run.last_boot(board)
    return 0 if boot is None else run.times.happened_ns(boot.events[-1])


def recorded_until_ns(run: Run, board: str) -> int:
    """Until when the record has all that the board did. A run that was cut off may have lost its last events."""
    is_cut_off = run.piece.is_last and not run.finished
    return max(last_heard_ns(run, board), 0 if is_cut_off else run.ended_ns - DELIVERY_NS)


def _has_lost_journal(run: Run, board: str) -> bool:
    return board in run.past.wiped_boards or run.lost_journal_after(board, 0)


def _list_store_deadlines(run: Run, board: str, peer: str) -> list[tuple[list[Span], int]]:
    lasting = run.stretches.across_standstills
    deadlines = [(lasting.of_cluster, run.converge_ns)]
    # A board that refills a lost journal may need others than this peer for that.
    if not (_has_lost_journal(run, board) or _has_lost_journal(run, peer)):
        deadlines.append((lasting.of_boards(board, peer), pair_bound_ns(run)))
    return deadlines


def _iter_deadlines(
    run: Run, meter: SpreadMeter, board: str, update: Update, lacking_ns: Span, list_deadlines: PairDeadlines
) -> Iterator[tuple[str, int, int]]:
    """Yields (a board that had the update, from when, the limit) for each deadline that ends in that period."""
    for peer in (other for other in run.boards if other != board):
        for stretches, limit_ns in list_deadlines(board, peer):
            for start_ns, end_ns in overlaps_of(stretches, *lacking_ns, limit_ns):
                from_ns = meter.latest_arrival_ns(peer, update, start_ns)
                if run.timeline.find_deadline_ns(from_ns, limit_ns, ()) <= min(end_ns, recorded_until_ns(run, board)):
                    yield peer, from_ns, limit_ns


def _find_update_event(run: Run, board: str, update: Update) -> list[BoardEvent]:
    """The board's report of an update of the gossip store; none for the updates of other protocols."""
    events = (event for event in run.of("written", "merged") if event.board == board)
    return [
        event
        for event in events
        if event.fields["key"] == update.key and read_item(event.fields, run.ids[board]).version == update.version
    ][:1]


def check_spread_deadline(run: Run, findings: Findings, meter: SpreadMeter) -> None:
    """Checks that the boards caught up in time after the last heal, and that each later update spread in time."""
    healed_ns, piece = run.last_heal_ns, run.piece
    if run.lost_boards:
        meter = SpreadMeter(meter.holdings, run.timeline.without(run.lost_boards), run.ended_ns)
    cases = (
        [(healed_ns, meter.catch_up(healed_ns), "the updates that they had missed before the last heal")]
        if run.outages and piece.has(healed_ns)
        else []
    )
    # The deadline counts from the latest moment at which the heal can have been, and the figure from the likeliest.
    catch_ups = [meter.measure_catch_up(run.timeline.last_recovery)] if cases else []
    for catch_up in piece.add_up(f"{findings.name}.catch_up", catch_ups):
        if not catch_up.is_unfinished:
            findings.metrics["caught_up_after_s"] = round(catch_up.ms / 1e3, 3)
    for index in meter.updates_between(max(healed_ns, piece.from_ns), min(run.ended_ns, piece.until_ns)):
        update, *_, duration = meter.spreads[index]
        cases.append((update.at_ns, duration, f"the update of {update.key!r} at {run.moment(update.at_ns, 2)}"))
    is_awaited = not piece.is_last and not _have_digests_met(run)
    # The last digests agree, so an unfinished case has lost its events, or its update; durability.py judges the latter.
    finished = [case for case in cases if not case[1].is_unfinished or is_awaited]
    quiet_since_ns = max(run.timeline.last_recovery.at_ns, meter.holdings.updates[-1].at_ns)
    ends_ns = [from_ns + round(duration.ms * 1e6) for from_ns, duration, _ in finished if duration.ms]
    ends_ns += [run.timeline.last_recovery.at_ns + round(one.ms * 1e6) for one in catch_ups if not one.is_unfinished]
    converged_ns = max([quiet_since_ns, *ends_ns])
    findings.metrics["converged_after_s"] = round((converged_ns - quiet_since_ns) / 1e9, 3)
    for from_ns, duration, what in finished:
        # In a run that was interrupted, the time of the last heal is unknown.
        if duration.ms * 1e6 > run.converge_ns and (run.finished or not piece.is_last):
            until_ns = from_ns + round(duration.ms * 1e6)
            time_text = f"{'more than ' * duration.is_unfinished}{duration.ms / 1e3:.2f} s"
            detail = f"the boards took {time_text} to get {what}; the limit is {run.converge_ns / 1e9:g} s"
            last_merge = min(
                run.of("merged"), key=lambda event: abs(run.times.happened_ns(event) - until_ns), default=None
            )
            if run.timeline.is_deadline_void(from_ns, until_ns, run.converge_ns):
                continue
            if duration.is_uncertain:
                findings.open(f"{detail}, but events are missing", last_merge)
            elif (duration.ms - duration.error_ms) * 1e6 <= run.converge_ns and not duration.is_unfinished:
                findings.open(f"{detail}, but that time may be off by {duration.error_ms:.0f} ms", last_merge)
            else:
                findings.overdue(
                    run,
                    from_ns,
                    run.converge_ns,
                    detail,
                    last_merge,
                    until_ns=until_ns,
                    setting="converge_within_s",
                    remedy="" if duration.is_unfinished else Remedy.RAISE_LIMIT,
                )
            if findings.invalid:
                return


def _have_digests_met(run: Run) -> bool:
    """Whether all running boards have reported one and the same digest of the gossip store since the piece ended."""
    digests = [
        {event.fields["digest"] for event in events if event.received_ns >= run.piece.until_ns or event is events[-1]}
        for events in (last_boot_digests(run, board, "gossip") for board in run.live_boards())
    ]
    return not digests or bool(set.intersection(*digests))


def _check_digest_deadline(
    run: Run,
    findings: Findings,
    digests_by_board: dict[str, list[BoardEvent]],
    common_digest: object,
    quiet_since_ns: int,
) -> None:
    converged_ns_by_board = {
        board: _digest_stable_since_ns(run, events, common_digest)
        for board, events in digests_by_board.items()
        if events
    }
    slowest_board = max(converged_ns_by_board, key=lambda board: converged_ns_by_board[board])
    elapsed_ns = max(0, converged_ns_by_board[slowest_board] - quiet_since_ns)
    findings.metrics["converged_after_s"] = round(elapsed_ns / 1e9, 3)
    if elapsed_ns > run.converge_ns and run.finished:  # otherwise the time of the last heal is unknown
        detail = f"{slowest_board} reached the common state {elapsed_ns / 1e9:.2f} s after the last change or heal"
        detail += f"; the limit is {run.converge_ns / 1e9:.1f} s"
        late_digests = digests_by_board[slowest_board][-2:]
        findings.overdue(
            run,
            quiet_since_ns,
            run.converge_ns,
            detail,
            *late_digests,
            until_ns=converged_ns_by_board[slowest_board],
            setting="converge_within_s",
            remedy=Remedy.RAISE_LIMIT,
        )


def _digest_stable_since_ns(run: Run, events: list[BoardEvent], digest: object) -> int:
    """The earliest time at which the board may last have changed to that digest. It reports that within one period."""
    trailing_events = takewhile(lambda event: event.fields["digest"] == digest, reversed(events))
    return list(trailing_events)[-1].received_ns - run.setting("digest_period_ms") * 1_000_000
