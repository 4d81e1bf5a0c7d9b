"""What breaker.py promises: while it is open nothing enters the log through that board, and it opens when it should.

Must not ask for an opening of a board that may not have noticed, such as one without power.
"""

from itertools import pairwise

from brownout.analysis.lives import Boot, Outage
from brownout.analysis.run import Run
from brownout.checkers.evidence import Findings
from brownout.checkers.membership import bound_ns
from brownout.faults.kinds import kinds_that
from brownout.history.types import BoardEvent, Check

from . import check_breaker_answers

PLACE = 100
CLOSED, OPEN, HALF_OPEN = range(3)
CAUSES = {0: "none", 1: "loss of quorum", 2: "divergence", 3: "errors", 4: "an operator", 5: "a register out of range"}
LASTING = (2, 4, 5)  # causes that only a reset ends
FIRST_EVENTS = 2  # of a boot: boot, and the breaker that is open from the start
REPORTED_WITHIN_NS = 2_000_000_000  # an event may come later than the answer to what followed it
SEPARATING = frozenset(kinds_that(lambda kind: kind.separates))


def check(run: Run) -> Check:
    findings = Findings("breaker")
    openings: dict[str, int] = {}
    for board in run.boards:
        boots = run.boots.get(board, [])
        for boot in boots:
            _order(boot, findings, openings)
        for before, after in pairwise(boots):
            _kept(run, before, after, findings)
    asked = _noticed(run, findings)
    check_breaker_answers.judge(run, findings)
    stale = sum(operation.status == "stale" for operation in run.history.operations)
    findings.metrics |= {"breaker_openings": openings, "stale_reads": stale, "outages_to_notice": asked}
    told = ", ".join(f"{count} by {cause}" for cause, count in sorted(openings.items())) or "none"
    return findings.check(f"openings: {told}; nothing entered the log while open; {stale} reads were marked stale")


def _order(boot: Boot, findings: Findings, openings: dict[str, int]) -> None:
    """The order of a board's own events, which a gap may hide but not change."""
    state: BoardEvent | None = None
    probe: BoardEvent | None = None
    for event in boot.events:
        if event.kind == "breaker":
            if event.fields["state"] == OPEN:
                cause = CAUSES.get(event.fields["cause"], "none")
                openings[cause] = openings.get(cause, 0) + 1
                if cause == "none":
                    findings.wrong(f"{boot.board} opened its breaker and names no cause", event)
            state, probe = event, None
        elif event.kind == "submitted" and state is not None and state.fields["state"] == HALF_OPEN:
            if probe is not None:
                findings.wrong(f"{boot.board} probed with two operations at once", state, probe, event)
            probe = event
        elif event.kind == "submitted" and state is not None and state.fields["state"] == OPEN:
            findings.wrong(f"{boot.board} took an operation while its breaker was open", state, event)


def _kept(run: Run, before: Boot, after: Boot, findings: Findings) -> None:
    """What holds until it is reset holds over a reboot too."""
    told = [event for event in before.events if event.kind == "breaker"]
    if not told or told[-1].fields["state"] != OPEN or told[-1].fields["cause"] not in LASTING or after.lost_journal:
        return
    last = told[-1]
    first = FIRST_EVENTS + (2 + len(run.voters) if "epoch" in run.options else 0)  # purse, stakes, turn
    if after.number != before.number + 1 or after.whole_until < first:
        return
    maybe_reset = any(
        operation.operation == "reset"
        and operation.board == before.board
        and (
            operation.finished_ns is None or run.seen_ns(operation.finished_ns, last.received_ns) <= REPORTED_WITHIN_NS
        )
        and operation.invoked_ns <= after.began_ns
        for operation in run.history.operations
    )
    opened = any(event.kind == "breaker" and event.fields["state"] == OPEN for event in after.events[:first])
    if not maybe_reset and not opened:
        findings.wrong(f"{before.board} forgot over a reboot why its breaker was open", last, after.events[0])


def _noticed(run: Run, findings: Findings) -> int:
    """Boards that were cut off from every majority for long enough have to have opened; how many were asked."""
    within_ns = bound_ns(run) + run.option("breaker", "quorum_ms") * 1_000_000  # until found out, and then until open
    asked = 0
    for outage in run.outages:
        if outage.kind not in SEPARATING or outage.until_ns is None:
            continue
        if run.seen_ns(outage.from_ns, outage.until_ns) < within_ns:
            continue
        for board in sorted(outage.boards):
            if not _cut_off(run, outage, board) or not _lived_through(run, board, outage):
                continue
            asked += 1
            if not _was_open(run, board, outage):
                for_s = (outage.until_ns - outage.from_ns) / 1e9
                detail = f"{board} was without a majority for {for_s:.1f} s and never opened its breaker"
                findings.wrong(detail, outage.applied)
    return asked


def _cut_off(run: Run, outage: Outage, board: str) -> bool:
    """Whether the proof shows that too little weight was left within its reach."""
    if board in outage.silenced:
        return 2 * run.weights[board] <= run.total_weight
    reached = [
        other
        for other in run.voters
        if other != board and (board, other) not in outage.cut_pairs and (other, board) not in outage.cut_pairs
    ]
    # The log may move weights; a board goes by those of its own height, which an answer in flight may still change.
    assert outage.until_ns is not None
    for until_ns in (outage.from_ns, outage.until_ns):
        weights = run.weights_at(run.reached(board, until_ns) or 1)
        if weights is None or 2 * sum(weights.get(other, 0) for other in (board, *reached)) > sum(weights.values()):
            return False
    return True


def _lived_through(run: Run, board: str, outage: Outage) -> bool:
    """One life from before the outage to after it, without a hole in what is known of it."""
    assert outage.until_ns is not None
    for boot in run.boots.get(board, ()):
        if boot.began_ns < outage.from_ns and boot.events[-1].received_ns > outage.until_ns:
            return boot.is_whole
    return False


def _was_open(run: Run, board: str, outage: Outage) -> bool:
    assert outage.until_ns is not None
    told = [event for event in run.of("breaker") if event.board == board and event.received_ns <= outage.until_ns]
    return any(
        event.fields["state"] == OPEN and (event.received_ns >= outage.from_ns or event is told[-1]) for event in told
    )
