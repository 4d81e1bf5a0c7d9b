"""Checks breaker.py: a breaker opens when it should, and nothing enters the log through that board while it is open.

It must not expect a board to open its breaker if the board may not have noticed the cause, for example while off.
"""

from itertools import pairwise

from brownout import (
    CUT,
    POWERS_OFF,
    BoardEvent,
    Boot,
    Check,
    FindingKind,
    Findings,
    Outage,
    Run,
    detection_bound_ns,
    filter_protocols,
    kinds_where,
)

from . import check_breaker_answers, check_breaker_errors

PLACE = 100
CLOSED, OPEN, HALF_OPEN = range(3)
CAUSES = {0: "none", 1: "loss of quorum", 2: "divergence", 3: "errors", 4: "an operator", 5: "a register out of range"}
LATCHING_CAUSES = (2, 4, 5)  # causes that last until a reset
BOOT_EVENT_COUNT = 2  # a boot begins with `boot`, then `breaker` if the breaker is still open
MAX_REPORT_DELAY_NS = 2_000_000_000  # an event can arrive this long after the reply to a later request
SEPARATING_FAULT_KINDS = frozenset(kinds_where(lambda kind: kind.separation))
POWER_CUT_KINDS = frozenset(kinds_where(lambda kind: kind.power_effect == POWERS_OFF))


def check(run: Run) -> Check:
    findings = Findings("breaker")
    opening_counts: dict[str, int] = {}
    for board in run.boards:
        boots = run.boots.get(board, [])
        for boot in boots:
            _check_submissions_in_boot(boot, findings, opening_counts)
        for before, after in pairwise(boots):
            _check_stays_open_across_reboot(run, before, after, findings)
    has_membership = bool(filter_protocols(lambda protocol: protocol.acts_as == "membership", run.protocols))
    checked_outage_count = _check_opens_when_cut_off(run, findings) if has_membership else 0
    warning = "" if has_membership else "; warning: without the protocol `membership`, no breaker notices a lost quorum"
    check_breaker_answers.check_answers(run, findings)
    check_breaker_errors.check_opens_for_errors(run, findings)
    stale_read_count = sum(operation.status == "stale" for operation in run.history.operations)
    findings.metrics |= {
        "breaker_openings": opening_counts,
        "stale_reads": stale_read_count,
        "outages_to_notice": checked_outage_count,
    }
    if not (opening_counts or checked_outage_count):
        return findings.not_tested(f"no breaker opened, and no outage required one to{warning}")
    summary = ", ".join(f"{count} by {cause}" for cause, count in sorted(opening_counts.items())) or "none"
    return findings.check(
        f"openings: {summary}; nothing entered the log while open; {stale_read_count} reads were marked stale{warning}"
    )


def _check_submissions_in_boot(boot: Boot, findings: Findings, opening_counts: dict[str, int]) -> None:
    """Checks the order of the events within one boot. Gaps can hide events but cannot reorder them."""
    state_event: BoardEvent | None = None
    probe: BoardEvent | None = None
    for event in boot.events:
        if event.kind == "breaker":
            if event.fields["state"] == OPEN:
                cause = CAUSES.get(event.fields["cause"], "none")
                opening_counts[cause] = opening_counts.get(cause, 0) + 1
                if cause == "none":
                    findings.wrong(f"{boot.board} opened its breaker without giving a cause", event)
            state_event, probe = event, None
        elif event.kind == "submitted" and state_event is not None and state_event.fields["state"] == HALF_OPEN:
            if probe is not None:
                findings.wrong(f"{boot.board} probed with two operations at once", state_event, probe, event)
            probe = event
        elif event.kind == "submitted" and state_event is not None and state_event.fields["state"] == OPEN:
            findings.wrong(f"{boot.board} took an operation while its breaker was open", state_event, event)


def _check_stays_open_across_reboot(run: Run, before: Boot, after: Boot, findings: Findings) -> None:
    """Checks that a breaker that must stay open until a reset is still open after a reboot."""
    breaker_events = [event for event in before.events if event.kind == "breaker"]
    if (
        not breaker_events
        or breaker_events[-1].fields["state"] != OPEN
        or breaker_events[-1].fields["cause"] not in LATCHING_CAUSES
        or after.lost_journal
    ):
        return
    last_event = breaker_events[-1]
    boot_event_count = BOOT_EVENT_COUNT + (2 + len(run.voters) if "epoch" in run.options else 0)  # purse, stakes, turn
    if after.number != before.number + 1 or after.whole_until < boot_event_count:
        return
    maybe_reset = any(
        operation.operation == "reset"
        and operation.board == before.board
        and (
            operation.finished_ns is None
            or run.seen_ns(operation.finished_ns, last_event.received_ns) <= MAX_REPORT_DELAY_NS
        )
        and operation.invoked_ns <= after.began_ns
        for operation in run.history.operations
    )
    is_still_open = any(
        event.kind == "breaker" and event.fields["state"] == OPEN for event in after.events[:boot_event_count]
    )
    if not maybe_reset and not is_still_open:
        findings.wrong(
            f"{before.board} did not keep its breaker open across a reboot",
            last_event,
            after.events[0],
            kind=FindingKind.LOST,
        )


def _check_opens_when_cut_off(run: Run, findings: Findings) -> int:
    """Checks that boards cut off from every majority for long enough opened. Returns the number of cases checked."""
    # time to detect, then to open
    timeout_ns = detection_bound_ns(run) + run.option("breaker", "quorum_ms") * 1_000_000
    checked_count = 0
    for outage in run.outages:
        is_power_cut = outage.kind in POWER_CUT_KINDS and run.has_examination
        if outage.until_ns is None or outage.fault not in run.effective:
            continue
        if is_power_cut:  # it is healed only once the boards are back
            returns_ns = (run.back_ns(board, outage.from_ns, outage.until_ns) for board in outage.boards)
            until_ns = min(returns_ns, default=outage.from_ns)
        else:
            until_ns = outage.until_ns if outage.kind in SEPARATING_FAULT_KINDS else outage.from_ns
        if run.seen_ns(outage.from_ns, until_ns) < timeout_ns + is_power_cut * MAX_REPORT_DELAY_NS:
            continue
        for board in sorted(set(run.boards) - outage.boards if is_power_cut else outage.boards):
            if is_power_cut and run.stretches.is_excused(board, outage.from_ns, until_ns):
                continue
            if not _is_cut_off_from_majority(run, outage, board) or not _was_up_throughout(run, board, outage):
                continue
            checked_count += 1
            if not _was_open_during_outage(run, board, outage):
                duration_s = (outage.until_ns - outage.from_ns) / 1e9
                detail = f"{board} was without a majority for {duration_s:.1f} s and never opened its breaker"
                findings.wrong(detail, outage.applied, board=board)
    return checked_count


def _is_cut_off_from_majority(run: Run, outage: Outage, board: str) -> bool:
    """Whether this proven fault kept the board from reaching a majority of the weight."""
    if board in outage.silenced:
        return 2 * run.weights[board] <= run.total_weight
    # The proof names only the links that happened to carry a message just then.
    cuts = (cut.links for cut in run.timeline.link_faults if cut.fault == outage.fault and cut.effect == CUT)
    cut_links = outage.cut_pairs.union(*cuts)

    dark_boards = outage.boards if outage.kind in POWER_CUT_KINDS else frozenset()

    def is_linked(one: str, other: str) -> bool:
        return other not in dark_boards and (one, other) not in cut_links and (other, one) not in cut_links

    # Membership pings through a neighbour, and the vote decides through one, so the edge of a star can still serve.
    neighbours = [other for other in run.boards if is_linked(board, other)]
    reachable = [other for other in run.voters if other != board and any(is_linked(near, other) for near in neighbours)]
    # The log can change weights. A board uses those of its own height, which a message in flight can still advance.
    assert outage.until_ns is not None
    for until_ns in (outage.from_ns, outage.until_ns):
        weights = run.weights_at(run.reached(board, until_ns) or 1)
        if weights is None or 2 * sum(weights.get(other, 0) for other in (board, *reachable)) > sum(weights.values()):
            return False
    return True


def _was_up_throughout(run: Run, board: str, outage: Outage) -> bool:
    """Whether one boot spans the whole outage, with no gap in its events."""
    assert outage.until_ns is not None
    for boot in run.boots.get(board, ()):
        if boot.began_ns < outage.from_ns and boot.events[-1].received_ns > outage.until_ns:
            return boot.is_whole
    return False


def _was_open_during_outage(run: Run, board: str, outage: Outage) -> bool:
    assert outage.until_ns is not None
    breaker_events = [
        event for event in run.of("breaker") if event.board == board and event.received_ns <= outage.until_ns
    ]
    return any(
        event.fields["state"] == OPEN and (event.received_ns >= outage.from_ns or event is breaker_events[-1])
        for event in breaker_events
    )
