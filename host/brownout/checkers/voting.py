"""Checks that boards vote by the rules of the protocol (voting_steps.py), and only when they are allowed to.

A board that has lost its journal may not vote until the log admits it again. Otherwise it could vote a second time in a
round, which is the classic amnesia bug. So the rules apply across all boots of a board.
"""

from __future__ import annotations

from brownout_node.core import schema

from ..config.faults.kinds import OFF_WHEN_TRIGGERED, POWERS_OFF, kinds_where
from ..history.types import BoardEvent, Check, FaultStage
from ..protocols.registry import filter_protocols
from ..util.plurals import format_count
from . import voting_steps
from .analysis.run.run import VOTE_KINDS, Run, implied_next_height
from .analysis.timeline.boots import Boot
from .evidence import Findings, step

WRONG = (
    "a board broke a rule of the voting protocol: for example, it cast conflicting votes, voted without the right to "
    "vote, or decided without a majority"
)
# Faults that are proven while the board is off. Traps are not among them, since a trap may leave the power on.
PROVEN_OFF_KINDS = frozenset(
    kinds_where(lambda kind: kind.power_effect in (POWERS_OFF, OFF_WHEN_TRIGGERED) and kind.group != "board")
)


def check(run: Run) -> Check:
    findings = Findings("voting", run.piece).in_piece
    voting_steps.check_single_board_rules(run, findings)
    _check_voting_rights(run, findings)
    recounted_count = voting_steps.check_quorum_rules(run, findings.in_reopened_piece)
    vote_count = findings.count("votes", len(run.piece.select(run.of(*VOTE_KINDS))))
    recounted_count = findings.count("decisions_recounted", recounted_count)
    if not vote_count:
        return findings.not_tested("no board voted")
    return findings.check(
        f"{format_count(vote_count, 'vote')} followed the rules,"
        f" {format_count(recounted_count, 'majority', 'majorities')} verified"
    )


# The right to vote.


def _check_voting_rights(run: Run, findings: Findings) -> None:
    restoring_protocols = filter_protocols(lambda protocol: protocol.restores, run.protocols)
    for board, boots in run.boots.items():
        wiped_boot: Boot | None = None  # the boot in which the board lost its right; None once it is readmitted
        last_admission: BoardEvent | None = None
        for boot in boots:
            boot_event = boot.start
            if boot.lost_journal or (not boot.order and board in run.past.wiped_boards):
                wiped_boot, last_admission = boot, None
            if (
                last_admission is not None
                and boot_event is not None
                and not boot_event.fields["may_vote"]
                and not restoring_protocols
            ):
                detail = f"{board} was admitted at boot {last_admission.boot},"
                findings.wrong(
                    f"{detail} and at boot {boot.number} it says that it may not vote", last_admission, boot_event
                )
            if boot_event is not None and boot_event.fields["may_vote"]:
                if boot_event.fields["journal"] != schema.JOURNAL_VALID:
                    findings.wrong(
                        f"{board} has no valid journal at boot {boot.number} and says that it may vote",
                        step(boot_event, "yet it may vote, it says"),
                    )
                elif (
                    wiped_boot
                    and wiped_boot is not boot
                    and not may_have_lost_admission_event(boots[wiped_boot.order : boot.order], boot_event)
                ):
                    detail = f"{board} lost its journal at boot {wiped_boot.number}, was never admitted again,"
                    findings.wrong(
                        f"{detail} and says at boot {boot.number} that it may vote",
                        wiped_boot.events[0],
                        step(boot_event, "now it may vote, it says"),
                    )
                wiped_boot = None
            admission = next((event for event in boot.events if run.is_own_admission(event)), None)
            if admission is not None:
                wiped_boot, last_admission = None, admission
            _check_votes_follow_admission(run, boot, findings)
        _check_stale_admissions(run, board, findings)


def _check_stale_admissions(run: Run, board: str, findings: Findings) -> None:
    """Reports a board that uses an admission which was granted to one of its earlier boots.

    That boot's votes may be lost. To be certain of the order, the admission must have been decided before a fault
    proved the board to be off.
    """
    for record in run.history.faults:
        if record.stage is not FaultStage.PROVEN or record.kind not in PROVEN_OFF_KINDS or board not in record.boards:
            continue
        boot = run.boot_after(board, record.at_ns)
        if boot is None:
            continue
        for event in boot.events:
            if not run.is_own_admission(event):
                continue
            decisions = run.at_height(event.fields["height"] - 1, "decided")
            earlier_decision = next((decision for decision in decisions if decision.received_ns < record.at_ns), None)
            if earlier_decision is not None:
                detail = f"{board} relied at boot {boot.number} on an old admission, which had been decided before"
                findings.wrong(
                    f"{detail} that boot began, at height {earlier_decision.fields['height']}",
                    step(earlier_decision, f"this admits {board}"),
                    record,
                    event,
                )


def may_have_lost_admission_event(boots: list[Boot], boot_event: BoardEvent) -> bool:
    """Whether one of these boots may have been admitted, and the event that says so was lost.

    A board reports its admission in the same step as the decision. So if all of its decisions arrived, and an event
    after the last one, the admission would have arrived too.
    """
    if boot_event.fields["next_height"] > max(implied_next_height(event) for boot in boots for event in boot.events):
        return True
    for boot in boots:
        decision_sequences = [event.sequence for event in boot.events if event.kind == "decided"]
        if decision_sequences and not any(
            decision_sequences[-1] < event.sequence <= boot.whole_until and event.kind != "applied"
            for event in boot.events
        ):
            return True
    return False


def _check_votes_follow_admission(run: Run, boot: Boot, findings: Findings) -> None:
    """A board that boots without the right to vote may vote only from the height that its admission names."""
    if boot.start is not None and boot.start.fields["may_vote"]:
        return
    if boot.start is None and run.weights.get(boot.board, 0) > 0:
        return  # unknown; the telemetry check reports the missing boot event
    admission: BoardEvent | None = None
    from_height: int | None = None
    for event in boot.events:
        if run.is_own_admission(event):
            admission, from_height = event, event.fields["height"]
        elif event.kind in VOTE_KINDS and (from_height is None or event.fields["height"] < from_height):
            reason = "it has not been admitted" if from_height is None else f"it is admitted from {from_height} on"
            detail = f"{boot.board} {event.kind} at height {event.fields['height']}, round {event.fields['round']},"
            findings.wrong(f"{detail} and must not vote there: {reason}", boot.start, admission, event)
            return
