"""Checks hand_over.py: a board that gave up its turns stops proposing, and reports completion only when it is safe.

It is safe once a quorum has promised to skip the board, its clients have their answers, and the remaining proposers
form a quorum. The check relies on the order of a board's own events, and on promises being made before the board learns
of them. It must not require a hand-over to succeed, which needs a quorum and an up-to-date successor.
"""

from dataclasses import dataclass, field

from brownout import (
    BOOT_TIMES_KEY,
    OFF_WHEN_TRIGGERED,
    POWERS_OFF,
    BoardEvent,
    Boot,
    Check,
    FaultStage,
    FindingKind,
    Findings,
    Operation,
    Run,
    iter_absences,
    kinds_where,
)

PLACE = 160
MAX_REPORT_DELAY_NS = 2_000_000_000  # a board reports each action within this time
TIME_UNCERTAINTY_NS = 500_000_000  # the uncertainty of the time at which an event happened
MAX_RESUME_DELAY_MS = 2000  # how late a busy board may be in taking its turns back
MIN_CLIENT_RETRY_NS = 1_000_000_000  # clients wait longer than this before trying another board (execution/clients.py)
POWER_OFF_FAULT_KINDS = frozenset(
    kinds_where(lambda kind: kind.power_effect in (POWERS_OFF, OFF_WHEN_TRIGGERED) and kind.group == "power")
)


@dataclass
class BootHandOvers:
    """The hand-overs of one boot. completed: the (passing, handed_over) events of each that was completed."""

    started_count: int = 0
    completed: list[tuple[BoardEvent | None, BoardEvent]] = field(default_factory=list)


def check(run: Run) -> Check:
    findings = Findings("hand_over")
    promises: dict[tuple[int, int, int], dict[str, BoardEvent]] = {}
    for event in run.of("promised"):
        fields = event.fields
        hand_over_id = fields["board"], fields["boot"], fields["number"]
        promises.setdefault(hand_over_id, {}).setdefault(event.board, event)
    single_board_requests = {request for request, boards in run.takers.items() if len(boards) == 1}
    operations = {
        request: operation
        for operation in run.history.operations
        if (request := (operation.client, operation.request)) in single_board_requests
    }
    started_count = 0
    completed: list[tuple[BoardEvent, BoardEvent]] = []
    for board in run.boards:
        for boot in run.boots.get(board, []):
            hand_overs = _collect_and_check_hand_overs(boot, operations, findings)
            _check_resumes_in_time(run, boot, findings)
            started_count += hand_overs.started_count
            for passing, event in hand_overs.completed:
                completed.append((passing or event, event))
                received_promises = promises.get((run.ids[board], boot.number, event.fields["number"]), {})
                _check_promises_and_successor(run, passing or event, event, received_promises, findings)
    max_concurrent = _check_quorum_remains(run, completed, findings)
    findings.metrics |= {
        "hand_overs": started_count,
        "handed_over": len(completed),
        "handed_over_at_once": max_concurrent,
    }
    if not started_count:
        return findings.not_tested("no board began a hand-over")
    return findings.check(
        f"{len(completed)} of {started_count} hand-overs done, at most {max_concurrent} at once;"
        " nobody proposed what it had passed on"
    )


def _collect_and_check_hand_overs(
    boot: Boot, operations: dict[tuple[int, int], Operation], findings: Findings
) -> BootHandOvers:
    """Checks the order of the events within one boot. Gaps can hide events but cannot reorder them."""
    hand_overs = BootHandOvers()
    passing: BoardEvent | None = None
    waiting: dict[tuple[int, int], BoardEvent] = {}  # requests that were accepted but not yet applied
    for event in boot.events:
        if event.kind == "passing":
            passing = event
            hand_overs.started_count += 1
        elif event.kind == "resumed":
            passing = None
        elif event.kind == "handed_over":
            hand_overs.completed.append((passing, event))
        elif event.kind == "proposed" and passing and event.fields["height"] >= passing.fields["from_height"]:
            findings.wrong(f"{boot.board} proposed at a height that it had handed over", passing, event)
        elif event.kind == "submitted":
            request = event.fields["client"], event.fields["request"]
            waiting.setdefault(request, event)
            if passing is not None and _is_request_sent_after_passing(operations.get(request), passing, event):
                detail = f"{boot.board} accepted a new operation after it had given up its turns"
                findings.wrong(detail, passing, operations[request], event)
        elif event.kind == "applied":
            submitted = waiting.pop((event.fields["client"], event.fields["request"]), None)
            handed_over = hand_overs.completed[-1][1] if hand_overs.completed and passing is not None else None
            if submitted is not None and handed_over is not None and submitted.sequence < handed_over.sequence:
                detail = f"{boot.board} completed its hand-over while a client was still waiting"
                findings.wrong(detail, submitted, handed_over, event)
    return hand_overs


def _check_resumes_in_time(run: Run, boot: Boot, findings: Findings) -> None:
    """Checks that a board resumes proposing if its hand-over fails or its power is never cut.

    This uses the board's own clock, so a hand-over is not judged if clocks were unreliable during it.
    """
    timeout_ms, hold_ms = (run.option("hand_over", name) for name in ("patience_ms", "hold_ms"))
    last_step: BoardEvent | None = None
    deadline_ms = 0
    for event in (event for event in boot.events if event.sequence <= boot.whole_until):
        is_overdue = last_step is not None and event.now_ms > deadline_ms + MAX_RESUME_DELAY_MS
        if last_step and is_overdue and not run.is_time_unsure_for(last_step, event):
            expectation = f"should have taken its turns back after {deadline_ms - last_step.now_ms}"
            detail = f"{boot.board} stopped proposing for {event.now_ms - last_step.now_ms} ms, but {expectation}"
            findings.wrong(detail, last_step, event, kind=FindingKind.LATE)
            return
        if event.kind in ("passing", "handed_over"):
            last_step, deadline_ms = event, event.now_ms + (timeout_ms if event.kind == "passing" else hold_ms)
        elif event.kind == "resumed":
            last_step = None


def _is_request_sent_after_passing(operation: Operation | None, passing: BoardEvent, submitted: BoardEvent) -> bool:
    """Whether the client asked this board first, and did so after the board reported giving up its turns.

    `operation` is None if another board accepted the request too: this board may then know it already, and does not
    refuse it.
    """
    return (
        operation is not None
        and operation.board == submitted.board
        and passing.received_ns < operation.invoked_ns
        and submitted.received_ns < operation.invoked_ns + MIN_CLIENT_RETRY_NS
    )


def _check_quorum_remains(run: Run, completed: list[tuple[BoardEvent, BoardEvent]], findings: Findings) -> int:
    """Checks that the boards that have not handed over always form a quorum. Returns the most away at once."""
    max_concurrent = 0
    has_reported = False
    for _, latest in completed:
        now_ns = latest.received_ns  # the latest time at which it can have happened
        absent = {
            event.board: (passing, event)
            for passing, event in completed
            if event.received_ns <= now_ns and (event is latest or _absent_until_ns(run, event) > now_ns)
        }
        max_concurrent = max(max_concurrent, len(absent))
        start_ns = min(passing.received_ns for passing, _ in absent.values()) - TIME_UNCERTAINTY_NS
        if has_reported or _may_have_lost_promises(run, start_ns, now_ns):
            continue
        heights = {event.fields[name] for _, event in absent.values() for name in ("from_height", "height")}
        weight_tables = [run.weights_at(height) for height in {*heights, *(max(1, height - 1) for height in heights)}]
        if all(
            weights is not None
            and 2 * sum(weight for board, weight in weights.items() if board not in absent) <= sum(weights.values())
            for weights in weight_tables
        ):
            has_reported = True
            detail = f"{', '.join(sorted(absent))} had all handed over at the same time"
            evidence = [event for _, event in absent.values()]
            findings.wrong(f"{detail}; the remaining proposers are not a quorum", *evidence)
    return max_concurrent


def _absent_until_ns(run: Run, event: BoardEvent) -> int:
    """Returns the time until which the board certainly did not propose. It resumes after `hold_ms` or a reboot."""
    boot = run.life_of(event)
    hold_ms = run.option("hand_over", "hold_ms")
    until_ns = boot.began_ns + (event.now_ms + hold_ms) * 1_000_000 - TIME_UNCERTAINTY_NS
    later_boots = run.boots[event.board][boot.order + 1 :]
    if later_boots:
        power_off_ns = [
            record.at_ns
            for record in run.history.faults
            if record.stage is FaultStage.PROVEN
            and record.kind in POWER_OFF_FAULT_KINDS
            and event.board in record.boards
            and event.received_ns < record.at_ns < later_boots[0].events[0].received_ns
        ]
        until_ns = min(until_ns, max([later_boots[0].began_ns - TIME_UNCERTAINTY_NS, *power_off_ns]))
    return until_ns


def _may_have_lost_promises(run: Run, from_ns: int, until_ns: int) -> bool:
    """Whether a voter's time is unreliable or, in a run of an earlier release, it may have forgotten its promises."""
    voters = [] if run.has_examination else run.voters
    boot_times = (boot_ns for board in voters for boot_ns in run.begun(board, from_ns))
    return run.is_time_unsure_between(from_ns, until_ns, *run.voters) or any(
        boot_ns <= until_ns for boot_ns in boot_times
    )


def _check_promises_and_successor(
    run: Run, passing: BoardEvent, event: BoardEvent, promises: dict[str, BoardEvent], findings: Findings
) -> None:
    """Checks that a quorum promised, and that the successor had decided everything below the first height given up."""
    fields = event.fields
    if fields["height"] < fields["from_height"]:
        laggard = f"a board that had decided only the heights below {fields['height']}"
        findings.wrong(f"{event.board} handed over from height {fields['from_height']} on to {laggard}", event)
    successor = run.names.get(fields["successor"], "")
    boots = run.boots.get(successor, []) if run.has_examination else []
    if any(_is_boot_recorded_between(run, boot, passing, event) for boot in boots):
        reached_height = run.reached(successor, event.received_ns + MAX_REPORT_DELAY_NS)
        if reached_height < fields["from_height"] and not run.stretches.is_excused(successor, passing.received_ns):
            detail = f"{event.board} handed over to {successor}, which says that it had reached only {reached_height}"
            findings.wrong(detail, event)
    weights = run.weights_at(fields["from_height"])
    if weights is None:
        return
    # A voter whose events for this period are incomplete may have promised, unless it was off.
    unrecorded = {
        board
        for board in run.voters
        if not any(_is_boot_recorded_between(run, boot, passing, event) for boot in run.boots.get(board, ()))
        and not _was_off_between(run, board, passing, event)
    }
    promises = {board: promise for board, promise in promises.items() if not _is_surely_later(run, promise, event)}
    supporters = {*promises, *unrecorded}
    # The board's own weight does not count, since it is about to leave. The first release counted it.
    supporters = supporters - {event.board} if run.has_examination else supporters | {event.board}
    if 2 * sum(weights.get(board, 0) for board in supporters) <= sum(weights.values()):
        findings.wrong(f"{event.board} handed over though no quorum had promised", event, *promises.values())


def _uncertainty_ns(run: Run) -> int:
    """Only the simulator knows the boards' clocks exactly."""
    return 0 if run.history.manifest.get(BOOT_TIMES_KEY) else TIME_UNCERTAINTY_NS


def _was_off_between(run: Run, board: str, first: BoardEvent, last: BoardEvent) -> bool:
    from_ns, until_ns = run.times.happened_ns(first) - _uncertainty_ns(run), last.received_ns + _uncertainty_ns(run)
    if first is last or not run.has_examination or run.is_time_unsure_between(from_ns, until_ns, board, first.board):
        return False
    return any(off_ns <= from_ns and until_ns <= on_ns for off_ns, on_ns in iter_absences(run, board))


def _is_surely_later(run: Run, event: BoardEvent, other: BoardEvent) -> bool:
    """Whether an event happened after one of another board."""
    is_later = run.times.happened_ns(event) - _uncertainty_ns(run) > other.received_ns
    return is_later and run.has_examination and not run.is_time_unsure_for(other, event)


def _is_boot_recorded_between(run: Run, boot: Boot, first: BoardEvent, last: BoardEvent) -> bool:
    """Whether all events of this boot are known, from before `first` until `last`."""
    last_event = boot.events[-1]
    has_reported = run.seen_ns(last.received_ns, last_event.received_ns) >= MAX_REPORT_DELAY_NS
    return boot.is_whole and has_reported and boot.began_ns <= first.received_ns
