"""Checks that a board's durable state after a reboot is never behind what it had reported or sent before.

This covers decided heights, votes, its lock, its incarnation number, the count of its own gossip updates, its clock,
and its answers to clients from the replicated log. A board may lose its journal only through a fault, and then starts
afresh here; voting.py checks that it does not vote afterwards.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Any

from brownout_node.core import schema

from ..config.faults.kinds import JOURNAL_LOST, OFF_WHEN_TRIGGERED, POWERS_OFF, kinds_where
from ..history.finding_kinds import FindingKind
from ..history.types import BoardEvent, Check, FaultRecord, FaultStage, Operation
from ..protocols.operations import LOG_OPERATIONS
from ..util.plurals import format_count
from .analysis.run.run import HEIGHT_KINDS, JOURNAL_FAULT_KINDS, VOTE_KINDS, Run, implied_next_height
from .analysis.stats.interval_index import RunningMaximum
from .analysis.timeline.boots import Boot
from .evidence import Findings, step

WRONG = (
    "after a reboot, a board forgot something that it had announced, such as its position in the log, its votes, "
    "its logical clock or a write that it had confirmed; or it lost its journal without a fault to explain that"
)
ROTTING_KINDS = kinds_where(lambda kind: kind.damages_flash and kind.journal_effect == JOURNAL_LOST)
# Faults that are proven while the board is off, and leave its firmware and journal intact.
CLEAN_POWER_OFF_KINDS = frozenset(
    kinds_where(
        lambda kind: (
            kind.power_effect in (POWERS_OFF, OFF_WHEN_TRIGGERED)
            and not kind.journal_effect
            and kind.group != "firmware"
        )
    )
)
PROMISE_KINDS = HEIGHT_KINDS | {"member", "written"}
MAX_SINGLE_ATTEMPT_NS = 1_000_000_000  # clients turn to another board only after a longer wait (execution/load/)
# Each kind of vote, with the fields of the boot event that hold its round and value. Boards keep the last of each.
PERSISTED_VOTES = (
    ("prevote", "prevote_round", "prevoted"),
    ("precommit", "precommit_round", "precommitted"),
    ("lock", "locked_round", "locked"),
)
ReportedVote = tuple[int, int, Any, BoardEvent]  # height, round, value, and the event that reported it


@dataclass
class ReportedDurableState:
    """What one board has reported so far, each item with the event that reported it.

    counters: its highest height, incarnation and gossip update number. votes: the last of each kind in PERSISTED_VOTES.
    """

    stamp: int = 0
    stamp_event: BoardEvent | None = None
    counters: dict[str, tuple[int, BoardEvent | None]] = field(
        default_factory=lambda: dict.fromkeys(("height", "incarnation", "number"), (0, None))
    )
    votes: dict[str, ReportedVote] = field(default_factory=dict)

    def record_counter(self, name: str, number: int, event: BoardEvent) -> None:
        if number > self.counters[name][0]:
            self.counters[name] = number, event

    def find_higher_counter_report(self, name: str, number: int) -> BoardEvent | None:
        """The event that reported a higher number than this one; None if there is none."""
        highest, event = self.counters[name]
        return event if highest > number else None

    def record_vote(self, name: str, vote: ReportedVote) -> None:
        if name not in self.votes or vote[:2] >= self.votes[name][:2]:
            self.votes[name] = vote


def check(run: Run) -> Check:
    findings = Findings("promises", run.piece).in_piece
    bitrot_faults = [
        record for record in run.history.faults if record.kind in ROTTING_KINDS and record.stage is FaultStage.APPLIED
    ]
    reboot_count = 0
    for board, boots in run.boots.items():
        reported = ReportedDurableState()
        for boot in boots:
            if boot.lost_journal:
                _check_journal_loss_explained(run, boot, findings)
                reported = ReportedDurableState()
            elif boot.start is not None and boot.order > 0:
                reboot_count += run.piece.has(boot.start.received_ns)
                _check_state_after_boot(boot.start, reported, findings, run.has_log)
                _check_bitrot_detected(run, bitrot_faults, boot, boot.start, findings)
            for event in boot.events:
                _record_and_check_event(run.ids.get(board), event, reported, findings)
    reboot_count = findings.count("reboots_held_to_their_promises", reboot_count)
    findings.count("answers_held", _check_answers_survive_reboot(run, findings) if run.has_log else 0)
    if not reboot_count:
        return findings.not_tested("no board restarted with its journal")
    return findings.check(f"{format_count(reboot_count, 'reboot')}, no board forgot {_name_what_was_compared(run)}")


def _name_what_was_compared(run: Run) -> str:
    """This check knows nothing of what a user's protocol has announced."""
    if not any(f"{name}.py" in run.plan.sources for name in run.protocols):
        return "what it had announced"
    if run.has_log or "gossip" in run.protocols:
        return "what its built-in protocols had announced"
    return "its logical clock or its membership"


def _check_journal_loss_explained(run: Run, boot: Boot, findings: Findings) -> None:
    """Reports a missing or invalid journal, unless a fault that destroys journals explains it."""
    first_event = boot.events[0]
    if run.stretches.is_excused(boot.board, until_ns=first_event.received_ns, causes=JOURNAL_FAULT_KINDS):
        return
    conditions = {schema.JOURNAL_MISSING: "no journal", schema.JOURNAL_INVALID: "an invalid journal"}
    condition = conditions.get(first_event.fields.get("journal", 0), "a journal whose boot count starts over")
    findings.wrong(
        f"{boot.board} found {condition} at boot {boot.number}, and no fault explains that",
        first_event,
        kind=FindingKind.LOST,
    )


def _check_bitrot_detected(
    run: Run, bitrot_faults: list[FaultRecord], boot: Boot, boot_event: BoardEvent, findings: Findings
) -> None:
    """Reports a board that did not notice, at its next boot, that a fault had flipped bits in live records."""
    for record in bitrot_faults:
        if record.at_ns > boot.began_ns:
            continue
        if record.evidence.get("last_boots", {}).get(boot.board) == boot.number - 1 and record.id in run.proven:
            detail = f"{boot.board} accepted a corrupt journal as valid at boot {boot.number}:"
            findings.wrong(
                f"{detail} the bits that {record.id} flipped are in live records",
                record,
                step(boot_event, "it found its journal valid"),
            )


def _record_and_check_event(
    board_id: int | None, event: BoardEvent, reported: ReportedDurableState, findings: Findings
) -> None:
    """Adds one event to `reported`, and reports a clock, height or update number that goes backwards."""
    fields = event.fields
    if event.stamp >= reported.stamp:
        reported.stamp, reported.stamp_event = event.stamp, event
    elif reported.stamp_event is not None:
        clock_detail = f"the clock of {event.board} ran backwards at boot {event.boot}, event {event.sequence}"
        findings.wrong(
            clock_detail,
            step(reported.stamp_event, f"its clock: stamp {reported.stamp}"),
            step(event, f"its clock: stamp {event.stamp}"),
        )
    if event.kind not in PROMISE_KINDS:
        return
    reached_height, height_event = reported.counters["height"]
    is_vote = event.kind in VOTE_KINDS
    if (is_vote or (event.kind == "decided" and not fields["caught_up"])) and fields["height"] < reached_height:
        detail = f"{event.board} {event.kind} at height {fields['height']}, which it had decided before"
        findings.wrong(detail, height_event, event)
    reported.record_counter("height", implied_next_height(event), event)
    if is_vote:
        vote = fields["height"], fields["round"], fields["value_id"], event
        reported.record_vote("prevote" if event.kind == "prevoted" else "precommit", vote)
        if event.kind == "precommitted" and fields["value_id"] is not None:
            reported.record_vote("lock", vote)
    elif event.kind == "member" and fields["board"] == board_id:
        reported.record_counter("incarnation", fields["incarnation"], event)
    elif event.kind == "written":
        if earlier_event := reported.find_higher_counter_report("number", fields["number"] - 1):
            findings.wrong(
                f"{event.board} gave the number {fields['number']} to two updates of its own",
                _note_if_boot(earlier_event, f"its last update is number {reported.counters['number'][0]}"),
                event,
            )
        reported.record_counter("number", fields["number"], event)
    elif event.kind == "boot":
        for name, round_field, value_field in PERSISTED_VOTES:
            if fields[round_field] >= 0:
                reported.record_vote(name, (fields["next_height"], fields[round_field], fields[value_field], event))
        reported.record_counter("incarnation", fields["incarnation"], event)
        reported.record_counter("number", fields["gossip_number"], event)


def _check_state_after_boot(
    boot_event: BoardEvent, reported: ReportedDurableState, findings: Findings, has_log: bool
) -> None:
    """Compares the durable state that a boot starts from with what the board had reported before."""
    fields, board = boot_event.fields, boot_event.board
    boot_label = f"boot {boot_event.boot}"
    if has_log and not _check_votes_after_boot(boot_event, reported, findings):
        return
    if earlier_event := reported.find_higher_counter_report("incarnation", fields["incarnation"]):
        findings.wrong(
            f"{board} went back to incarnation {fields['incarnation']} at {boot_label}",
            _note_if_boot(earlier_event, f"with incarnation {reported.counters['incarnation'][0]}"),
            step(boot_event, f"with incarnation {fields['incarnation']}"),
            kind=FindingKind.LOST,
        )
    if earlier_event := reported.find_higher_counter_report("number", fields["gossip_number"]):
        number = reported.counters["number"][0]
        detail = f"{board} forgot its own gossip update {number}: {boot_label} starts from {fields['gossip_number']}"
        findings.wrong(
            detail,
            _note_if_boot(earlier_event, f"its last update is number {number}"),
            step(boot_event, f"its last update is number {fields['gossip_number']}"),
            kind=FindingKind.LOST,
        )


def _note_if_boot(event: BoardEvent, note: str) -> dict[str, Any]:
    """The event as evidence. A boot reports much at once, so its note says which part matters."""
    return step(event, note if event.kind == "boot" else None)


def _check_votes_after_boot(boot_event: BoardEvent, reported: ReportedDurableState, findings: Findings) -> bool:
    """The same for the log and the votes. Returns False if a height is lost, which explains any other loss."""
    fields, board = boot_event.fields, boot_event.board
    boot_label = f"boot {boot_event.boot}"
    if earlier_event := reported.find_higher_counter_report("height", fields["next_height"]):
        height = reported.counters["height"][0] - 1
        detail = f"{board} forgot height {height}: {boot_label} starts from height {fields['next_height']}"
        findings.wrong(detail, earlier_event, boot_event, kind=FindingKind.LOST)
        return False
    for name, round_field, value_field in PERSISTED_VOTES:
        height, promised_round, value_id, vote_event = reported.votes.get(name, (-1, -1, None, boot_event))
        is_kept = (fields[round_field], fields[value_field]) == (promised_round, value_id) or fields[
            round_field
        ] > promised_round
        if height == fields["next_height"] and not is_kept:
            remembered = f"no {name}"
            if fields[round_field] >= 0:
                remembered = f"a {name} for {fields[value_field] or 'nothing'} in round {fields[round_field]}"
            findings.wrong(
                f"{board} forgot its {name} of height {height}, round {promised_round} over a reboot:"
                f" {boot_label} starts with {remembered}",
                _note_if_boot(vote_event, f"with a {name} for {value_id or 'nothing'} in round {promised_round}"),
                step(boot_event, f"with {remembered}"),
                kind=FindingKind.LOST,
            )
    return True


def _check_answers_survive_reboot(run: Run, findings: Findings) -> int:
    """Checks that a board that answered a client at some height and then lost power restarts beyond that height.

    An answer counts only if no other board was asked too, and it came before the power cut. Returns how many answers
    were checked.
    """
    answers: dict[str, list[tuple[int, int, Operation]]] = {}  # board -> (time, height, operation), in time order
    for operation in run.acknowledged(LOG_OPERATIONS):
        boards = run.takers.get((operation.client, operation.request), set()) | {operation.board}
        if run.manifest.has_short_vote and operation.answered:  # a board may answer a read without submitting it
            boards.add(operation.answered)
        if operation.height is None or operation.finished_ns is None or len(boards) > 1:
            continue
        if operation.finished_ns - operation.invoked_ns < MAX_SINGLE_ATTEMPT_NS:
            answers.setdefault(operation.board, []).append((operation.finished_ns, operation.height, operation))
    for board_answers in answers.values():
        board_answers.sort(key=itemgetter(0))
    answered_heights = {
        board: RunningMaximum((at_ns, height) for at_ns, height, _ in board_answers)
        for board, board_answers in answers.items()
    }
    checked_count = 0
    for record in run.history.faults:
        if record.stage is not FaultStage.PROVEN or record.kind not in CLEAN_POWER_OFF_KINDS:
            continue
        for board in record.boards:
            boot = run.boot_after(board, record.at_ns)
            if boot is None or boot.lost_journal:
                continue
            assert boot.start is not None
            journal_losses_ns = [
                earlier_boot.events[0].received_ns
                for earlier_boot in run.boots[board][: boot.order]
                if earlier_boot.lost_journal
            ]
            since_ns = max(journal_losses_ns, default=0)
            board_answers = answers.get(board, [])
            start_index = bisect_left(board_answers, since_ns, key=itemgetter(0))
            end_index = bisect_right(board_answers, record.at_ns, key=itemgetter(0))
            checked_count += max(0, end_index - start_index) * run.piece.has(boot.start.received_ns)
            start_height = boot.start.fields["next_height"]
            if not board_answers or answered_heights[board].highest_until(record.at_ns) < start_height:
                continue
            for _, height, operation in board_answers[start_index:end_index]:
                if start_height <= height:
                    detail = (
                        f"{board} had answered a {operation.operation} at height {operation.height},"
                        f" and boot {boot.number}"
                    )
                    findings.wrong(
                        f"{detail} starts from height {start_height}", operation, boot.start, kind=FindingKind.LOST
                    )
    return checked_count
