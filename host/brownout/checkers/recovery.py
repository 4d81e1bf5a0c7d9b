"""Checks boards that were restored from a backup, and reports what is lost if too many journals are gone.

A backup lacks the votes that its board cast later, so a restored board must not vote until the log admits it. Its
restored state must match the log at that height. If voters with half of the weight or more have lost their journals, no
safe protocol can decide anything again. The check then says up to which height the log survives, and lists the
acknowledged operations above it.
"""

from __future__ import annotations

from ..config.faults.kinds import DAMAGED_FIRST
from ..history.finding_kinds import FindingKind
from ..history.types import BoardEvent, Check, Operation
from ..protocols.operations import LOG_OPERATIONS
from ..util.plurals import format_count, inflect
from .analysis.run.run import VOTE_KINDS, Run
from .analysis.timeline.boots import Boot
from .evidence import Findings, operation
from .voting import may_have_lost_admission_event

WRONG = (
    "after the fault `restore`, a board's state was not that of the backup, or it voted before it was readmitted. "
    "Or so many voters lost their journals that no majority is left, even if the campaign planned that"
)
MAX_RESTORE_NS = 30_000_000_000  # how late a refusal may arrive after the end of its fault
MAX_LISTED_OPERATIONS = 30  # lost operations in the evidence; the metrics count them all


def check(run: Run) -> Check:
    findings = Findings("recovery", run.piece)
    restored_events = list(run.of("restored"))
    _check_restored_digests(run, restored_events, findings.in_piece)
    for event in restored_events:
        _check_no_vote_before_admission(run, event, findings.in_piece)
    for event in run.of("restore_refused"):
        if event.fields["reason"].startswith("damaged") and not _was_offered_damage(run, event):
            findings.in_piece.wrong(
                f"{event.board} refused a sound backup as {event.fields['reason']}", event, kind=FindingKind.REFUSAL
            )
    if run.piece.is_last:
        _report_lost_majority(run, findings)
    lost_journal_count = findings.count("journals_lost", sum(boot.lost_journal for boot in run.boots_in_piece))
    restored_count = findings.count("states_restored", len(run.piece.select(restored_events)))
    if not lost_journal_count and not restored_count:
        return findings.not_tested("no journal was lost")
    return findings.check(
        f"{format_count(lost_journal_count, 'journal was', 'journals were')} lost and"
        f" {format_count(restored_count, 'backup')} restored; no acknowledged write was lost"
    )


def _was_offered_damage(run: Run, refusal: BoardEvent) -> bool:
    """Whether a fault sent that board a damaged backup on purpose, and the board did not refuse the sound one too."""
    for fault in run.stretches.excuses(refusal.board, refusal.received_ns - MAX_RESTORE_NS, refusal.received_ns):
        if run.planned_faults.get(fault.fault, {}).get("parameters", {}).get("backup") == DAMAGED_FIRST:
            results = (record.evidence.get(refusal.board) for record in fault.records)
            return not any(isinstance(result, dict) and "damaged" in str(result.get("reason")) for result in results)
    return False


def _check_restored_digests(run: Run, restored_events: list[BoardEvent], findings: Findings) -> None:
    """Checks that each restored state has the same digest as the log at that height."""
    digest_event_by_height: dict[int, BoardEvent] = {}
    for event in run.of("digest"):
        if event.fields["protocol"] == "vote":
            digest_event_by_height.setdefault(event.fields["height"], event)
    for event in restored_events:
        reference = digest_event_by_height.setdefault(event.fields["height"], event)
        if reference.fields["digest"] != event.fields["digest"]:
            detail = f"{event.board} was restored to a state that differs from that of {reference.board}"
            findings.wrong(f"{detail} at height {event.fields['height']}", event, reference)


def _check_no_vote_before_admission(run: Run, restored_event: BoardEvent, findings: Findings) -> None:
    """Checks that a restored board votes only after it is admitted, since it cannot know which votes it had cast."""
    if restored_event.fields["votes"]:
        findings.wrong(
            f"{restored_event.board} says that it may vote with a state that was saved before it lost its journal",
            restored_event,
        )
        return
    boots, restored_order = run.boots[restored_event.board], run.life_of(restored_event).order
    for boot in boots:
        if boot.number == restored_event.boot:
            later_events = [event for event in boot.events if event.sequence > restored_event.sequence]
        elif boot.order > restored_order:
            if boot.lost_journal:
                return  # the restored state is lost too
            if (
                boot.start is not None
                and boot.start.fields["may_vote"]
                and may_have_lost_admission_event(boots[restored_order : boot.order], boot.start)
            ):
                return  # the power went between storing the admission and reporting it
            later_events = boot.events
        else:
            continue
        for event in later_events:
            if run.is_own_admission(event):
                return
            if event.kind in VOTE_KINDS:
                detail = f"{event.board} was restored from a saved state and votes at height {event.fields['height']}"
                findings.wrong(f"{detail} before the log has admitted it", restored_event, event)
                return
        if not boot.is_whole:
            return  # its admission may be among the missing events


def has_voting_right(run: Run, boot: Boot) -> bool | None:
    """Whether the voter may vote at the end of this boot; None if the record does not say."""
    if boot.start is None:
        return None
    if boot.start.fields["may_vote"] or any(map(run.is_own_admission, boot.events)):
        return True
    return False if boot.is_whole else None


def _report_lost_majority(run: Run, findings: Findings) -> None:
    """Reports what is lost if the boards that may still vote are not a majority."""
    last_boots = [boot for board in run.voters if (boot := run.last_boot(board)) is not None]
    ineligible_boards = [boot.board for boot in last_boots if has_voting_right(run, boot) is False]
    weights = run.weights_at(max(1, run.highest()))
    if (
        weights is None
        or not ineligible_boards
        or 2 * sum(weights[board] for board in ineligible_boards) < sum(weights.values())
    ):
        return
    height = max(run.next_height(board) for board in run.boots)
    lost_writes = writes_lost_from_height(run.acknowledged(LOG_OPERATIONS), height)
    findings.metrics |= {"recoverable_below_height": height, "operations_lost": len(lost_writes)}
    log_holders = sorted(board for board in run.boots if run.next_height(board) == height)
    journals = inflect(len(ineligible_boards), "its journal", "their journals")
    know = inflect(len(log_holders), "knows", "know")
    summary = (
        f"{', '.join(sorted(ineligible_boards))} lost {journals}, and the rest lack a majority:"
        f" nothing can be decided any more; {', '.join(log_holders)} still {know} the log below height {height}"
    )
    if lost_writes:
        first_lost_text = (
            f"{lost_writes[0].operation} {lost_writes[0].key} = {lost_writes[0].value!r}"
            f" at height {lost_writes[0].height}"
        )
        summary += (
            f"; {format_count(len(lost_writes), 'acknowledged operation is', 'acknowledged operations are')} lost,"
            f" {first_lost_text} first"
        )
    elif height < run.past.next_height:
        del findings.metrics["operations_lost"]  # those of earlier pieces are not known any more
        summary += f"; what was acknowledged from there to height {run.past.next_height - 1} is lost"
    else:
        summary += ", which is everything that was acknowledged"
    detail = f"{summary}; a new cluster can begin with a saved state (brownout restore)"
    losses = [boot.start for board in ineligible_boards for boot in run.boots[board] if boot.lost_journal]
    findings.wrong(detail, *[operation(write, "lost") for write in lost_writes[:MAX_LISTED_OPERATIONS]], causes=losses)


def writes_lost_from_height(acknowledged: list[Operation], height: int) -> list[Operation]:
    """The acknowledged writes that no board still has: those answered at a height that no board has reached."""
    lost_writes = [
        write
        for write in acknowledged
        if write.operation in ("put", "cas") and write.height is not None and write.height >= height
    ]
    return sorted(lost_writes, key=lambda write: (write.height or 0, write.client, write.request))
