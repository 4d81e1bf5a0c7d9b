"""Finds voters that stop voting while the others carry on without them. It is part of the check `majority`.

A voter owes its votes on a log position if it belonged to a quorum, and had decided the position before, when that one
was proposed. One vote may be missing, because the others were quicker. So the missing votes add up over a whole boot,
across the faults between them, and each vote that is cast takes a few of them away.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from ..history.finding_kinds import FindingKind
from ..history.piece import STATE_PREFIX
from ..history.types import BoardEvent
from .analysis.run.run import Run
from .analysis.timeline.boots import Boot
from .evidence import Findings
from .quorums import QuorumTimeline

STATE_KEY = f"{STATE_PREFIX}missing_votes"
VOTE_NAMES = {"prevoted": "prevote", "precommitted": "precommit"}  # by their events
SETTLING_NS = 1_000_000_000  # a voter that has just come back may not have heard of the round
MAX_COUNTED_PAUSE_NS = 5_000_000_000  # between two positions; a longer pause is no time in which votes were owed
MIN_MISSING_VOTES = 20
FORGIVEN_PER_VOTE = 4  # so the debt grows only while more than four in five votes are missing


class Debt(NamedTuple):
    """The votes of one kind that a boot has failed to cast. first: the decision that first lacked one."""

    boot: int
    first: BoardEvent
    latest_ns: int
    balance: int = 0
    missing_count: int = 0
    owed_count: int = 0
    owed_ns: int = 0


class Position(NamedTuple):
    """A log position that was decided in its first round, so that no timeout can have cost a vote."""

    height: int
    proposal: BoardEvent
    decision: BoardEvent
    proposed_ns: int


def report_missing_votes(run: Run, quorums: QuorumTimeline, findings: Findings) -> None:
    debts: dict[tuple[str, str], Debt] = dict(run.piece.earlier_totals.get(STATE_KEY, {}))
    owed_kinds = ["precommitted"] if run.manifest.has_short_vote else list(VOTE_NAMES)  # in round 0
    voted_heights = {kind: _list_voted_heights(run, kind) for kind in owed_kinds}
    suspects = {board for board, _kind in debts}
    for position in _iter_positions(run):
        for board in run.voters:
            missing_kinds = [kind for kind in owed_kinds if position.height not in voted_heights[kind][board]]
            is_proposer = board == position.proposal.board  # its proposal counts as its prevote
            if is_proposer or not (missing_kinds or board in suspects):
                continue
            if (boot := _find_owing_boot(run, quorums, board, position)) is None:
                continue
            for kind in owed_kinds:
                debt = _update_debt(debts.pop((board, kind), None), boot, position, kind in missing_kinds)
                if debt and debt.balance >= MIN_MISSING_VOTES and debt.owed_ns >= run.progress_ns:
                    _report_debt(run, findings, board, kind, debt, position)
                    return
                if debt:
                    debts[board, kind] = debt
            suspects = {board for board, _kind in debts}
    if not run.piece.is_last:
        run.piece.totals.setdefault(STATE_KEY, debts)


def _list_voted_heights(run: Run, kind: str) -> Mapping[str, set[int]]:
    """Voter -> the heights at which it has voted for a value. A vote for none helps no decision."""
    heights: dict[str, set[int]] = {board: set() for board in run.voters}
    for event in run.of(kind):
        if event.fields["value_id"] is not None and event.board in heights:
            heights[event.board].add(event.fields["height"])
    return heights


def _iter_positions(run: Run) -> Iterator[Position]:
    proposals = {event.fields["height"]: event for event in run.of("proposed") if event.fields["round"] == 0}
    decisions: dict[int, BoardEvent] = {}
    for event in run.of("decided"):
        if event.fields["round"] == 0 and not event.fields["caught_up"]:
            decisions.setdefault(event.fields["height"], event)
    for height in sorted(proposals.keys() & decisions.keys()):
        if run.piece.has(proposals[height].received_ns):
            yield Position(height, proposals[height], decisions[height], run.times.happened_ns(proposals[height]))


def _find_owing_boot(run: Run, quorums: QuorumTimeline, board: str, position: Position) -> Boot | None:
    """The boot of this voter that owed its votes on that position; None if it owed none, or its votes may be unseen."""
    from_ns, until_ns = position.proposed_ns - SETTLING_NS, position.proposed_ns + SETTLING_NS
    if run.reached(board, position.proposed_ns) < position.height or run.was_late(from_ns, until_ns):
        return None
    if position.proposal.board not in quorums.peers(board, from_ns, until_ns):
        return None
    boot = quorums.boot_during(board, from_ns, until_ns)
    if boot is None or (board, boot.number) in run.gapped:
        return None

    # Its decision comes after its votes. If that has arrived, so have they.
    own_decisions = (event for event in run.at_height(position.height, "decided") if event.board == board)
    return (
        boot
        if any(event.boot == boot.number and event.sequence <= boot.whole_until for event in own_decisions)
        else None
    )


def _update_debt(debt: Debt | None, boot: Boot, position: Position, is_missing: bool) -> Debt | None:
    """The debt after one more vote that was owed; None if nothing is left of it."""
    if debt is None or debt.boot != boot.number:
        debt = Debt(boot.number, position.decision, position.proposed_ns)
    balance = debt.balance + (1 if is_missing else -FORGIVEN_PER_VOTE)
    if balance <= 0:
        return None
    pause_ns = position.proposed_ns - debt.latest_ns
    return debt._replace(
        latest_ns=position.proposed_ns,
        balance=balance,
        missing_count=debt.missing_count + is_missing,
        owed_count=debt.owed_count + 1,
        owed_ns=debt.owed_ns + min(pause_ns, MAX_COUNTED_PAUSE_NS),
    )


def _report_debt(run: Run, findings: Findings, board: str, kind: str, debt: Debt, last: Position) -> None:
    findings.wrong(
        f"{board} cast no {VOTE_NAMES[kind]} on {debt.missing_count} of {debt.owed_count} log positions from"
        f" {run.moment(debt.first.received_ns)} to {run.moment(last.proposed_ns)}, although it was up to date and"
        f" within reach of their proposers; the limit is {run.progress_ns / 1e9:g} s",
        debt.first,
        last.proposal,
        last.decision,
        kind=FindingKind.REFUSAL,
        board=board,
    )
