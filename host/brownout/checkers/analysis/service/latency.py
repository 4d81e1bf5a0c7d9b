"""How long decisions took, as a whole and step by step. waiting.py has what clients saw.

Two events of one boot are compared by that board's clock, unless a fault has changed it. Events of different boards are
compared in host time (timebase.py).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from ....history.manifest import Manifest
from ....history.types import BoardEvent, History
from ....protocols.registry import vote_steps_by_event
from ....protocols.votes import DECISION, HEIGHT_SUBJECT, PROPOSAL
from ..timeline.run_index import RunIndex

VOTE_DELAY_NAMES = ("proposal_to_prevote_ms", "prevote_to_precommit_ms", "precommit_to_decision_ms")


@dataclass(frozen=True)
class DecisionTiming:
    """The timing of one height, measured from the proposal that was decided."""

    height: int
    round: int
    proposer: str | None
    proposer_ms: float | None  # on the proposer's clock; None unless it reported both within one boot
    all_voters_ms: float | None  # until the last voter's decision; None if one of them did not report it
    proposed_ns: int | None = None
    decided_ns: int = 0  # when the host first heard of it


def voter_names(history: History) -> list[str]:
    """The names of the boards that have voting weight."""
    return [name for _, name, weight in Manifest.of(history).roster if weight > 0]


def time_decisions(run: RunIndex) -> list[DecisionTiming]:
    """Sorted by height, without heights that boards only caught up on."""
    proposals: dict[tuple[int, int, str | None], BoardEvent] = {}
    decisions_by_height: dict[int, list[tuple[BoardEvent, int, str | None]]] = {}
    for step in vote_steps_by_event(run.history.plan).values():
        if step.subject != HEIGHT_SUBJECT or step.name not in (PROPOSAL, DECISION):
            continue
        for event in run.by_kind.get(step.event, ()):
            height, round = event.fields["height"], event.fields.get(step.round, 0)
            value = step.event_value(event.fields, event.board)
            if step.name == PROPOSAL:
                proposals.setdefault((height, round, value), event)
            elif not event.fields.get("caught_up"):
                decisions_by_height.setdefault(height, []).append((event, round, value))
    voters, happened_ns = set(voter_names(run.history)), run.times.happened_ns
    timings = []
    for height, decisions in sorted(decisions_by_height.items()):
        first, round, value = min(decisions, key=lambda entry: entry[0].received_ns)
        proposal = proposals.get((height, round, value))
        if proposal is None:
            timings.append(DecisionTiming(height, round, None, None, None, None, first.received_ns))
            continue
        by_voter = {event.board: event for event, _, _ in decisions if event.board in voters}
        own = next((event for event, _, _ in decisions if (event.board, event.boot) == _boot_key(proposal)), None)
        proposed_ns = happened_ns(proposal)
        proposer_ms = None if own is None else _elapsed_on_board_ms(run, proposal, own)
        all_ms = (max(map(happened_ns, by_voter.values())) - proposed_ns) / 1e6 if by_voter.keys() == voters else None
        timings.append(
            DecisionTiming(height, round, proposal.board, proposer_ms, all_ms, proposed_ns, first.received_ns)
        )
    return timings


def measure_vote_delays_ms(run: RunIndex) -> dict[str, list[float]]:
    """The three delays of `vote`, for each voter that took all steps of a decision within one boot."""
    happened_ns = run.times.happened_ns
    proposed_ns: dict[tuple[object, ...], int] = {}
    for event in run.by_kind.get("proposed", ()):
        proposed_ns[_vote_key(event)] = min(happened_ns(event), proposed_ns.get(_vote_key(event), happened_ns(event)))
    prevotes, precommits = (
        {(*_boot_key(event), *_vote_key(event)): event for event in run.by_kind.get(kind, ())}
        for kind in ("prevoted", "precommitted")
    )
    rows = []
    for decision in run.by_kind.get("decided", ()):
        key = (*_boot_key(decision), *_vote_key(decision))
        # In round 0, the precommit also counts as the prevote.
        is_short = run.manifest.has_short_vote and decision.fields["round"] == 0
        precommit = precommits.get(key)
        prevote = prevotes.get(key, precommit if is_short else None)
        if prevote and precommit and key[2:] in proposed_ns and not decision.fields["caught_up"]:
            rows.append(
                (
                    max(0.0, (happened_ns(prevote) - proposed_ns[key[2:]]) / 1e6),
                    _elapsed_on_board_ms(run, prevote, precommit),
                    _elapsed_on_board_ms(run, precommit, decision),
                )
            )
    return {name: [row[place] for row in rows] for place, name in enumerate(VOTE_DELAY_NAMES)}


def _boot_key(event: BoardEvent) -> tuple[str, int]:
    return event.board, event.boot


def _vote_key(event: BoardEvent) -> tuple[object, ...]:
    return event.fields["height"], event.fields["round"], event.fields["value_id"]


def _elapsed_on_board_ms(run: RunIndex, earlier: BoardEvent, later: BoardEvent) -> float:
    if earlier.board in run.times.clock_changes:
        return max(0.0, (run.times.happened_ns(later) - run.times.happened_ns(earlier)) / 1e6)
    return float(later.now_ms - earlier.now_ms)


def operation_latencies_ms(history: History) -> Mapping[str, list[float]]:
    """Operation -> milliseconds from sending it to `ok`. It is the boards' speed, to which a simulator is fitted."""
    latencies_ms: dict[str, list[float]] = {}
    for operation in history.operations:
        if (at_ns := operation.succeeded_ns) is not None:
            latencies_ms.setdefault(operation.operation, []).append((at_ns - operation.invoked_ns) / 1e6)
    return latencies_ms
