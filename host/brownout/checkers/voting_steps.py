"""Checks each step that a board reports against the rule of the specification that allows it.

The specification is Tendermint (arXiv 1807.04938, algorithm 1; docstrings cite its lines), adapted to boards that crash
but do not lie: a quorum is more than half of the weight, and one vote from a later round is enough to move there. Some
rules depend on what the same board did before, in any boot; the others on what all boards can have sent by then
(vote_index.py). A prevote for nothing is allowed once the round's timeout is over. voting.py checks who may vote.

Round 0 has only one value, and its proposal is enough for a precommit. In runs of earlier releases it is not.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from itertools import takewhile
from math import inf
from typing import Any

from ..history.types import BoardEvent
from .analysis.run.run import VOTE_KINDS, Run
from .analysis.timeline.boots import Boot
from .evidence import EvidenceSource, Findings, step
from .vote_index import ANY_VALUE, VoteIndex, VoteSlot

LOCAL_STEP_KINDS = frozenset(("boot", "proposed", *VOTE_KINDS, "round"))
STEP_KINDS = frozenset(("proposed", *VOTE_KINDS, "round", "decided"))
REQUEST_KINDS = frozenset(("submitted", "applied"))
MAX_TIMEOUT_STEPS = 10  # timeouts grow with each round, up to this one
CAUGHT_UP = "caught up"  # a decision that was learned from other boards
# Kind of vote -> the fields of the boot event that hold the round and the value of the board's last such vote.
PERSISTED_VOTE_FIELDS = {"prevoted": ("prevote_round", "prevoted"), "precommitted": ("precommit_round", "precommitted")}


# Rules that depend on a board's own earlier steps.


def check_single_board_rules(run: Run, findings: Findings) -> None:
    for board, boots in run.boots.items():
        _check_board_steps(run, board, boots, findings)


def _check_board_steps(run: Run, board: str, boots: list[Boot], findings: Findings) -> None:
    """A board prevotes once and then precommits once in a round, and never returns to a round that it has left."""
    votes: dict[VoteSlot, tuple[Any, BoardEvent]] = {}
    locks: dict[int, BoardEvent] = {}  # height -> the last precommit for a value
    for boot in boots:
        # Height -> the event that shows the board's latest round there. Only a vote makes a round durable.
        latest_steps: dict[int, BoardEvent] = {}
        is_complete = boot.start is not None and (board, boot.number) not in run.gapped
        for event in boot.of(LOCAL_STEP_KINDS):
            kind, fields = event.kind, event.fields
            if kind == "boot":
                latest_steps[fields["next_height"]] = event
                for vote_kind, (round_field, value_field) in PERSISTED_VOTE_FIELDS.items():
                    votes.setdefault(
                        (vote_kind, fields["next_height"], fields[round_field]), (fields[value_field], event)
                    )
                continue
            height, round = fields["height"], fields["round"]
            latest_step = latest_steps.get(height, event)
            if round < (latest_round := latest_step.fields["round"]):
                findings.wrong(
                    f"{board} {kind} at {_format_height_and_round(event)}, and had gone on to round {latest_round}",
                    step(latest_step, f"in round {latest_round}" if latest_step.kind == "boot" else None),
                    event,
                )
            latest_steps[height] = event
            if kind not in PERSISTED_VOTE_FIELDS:
                continue
            value_id = fields["value_id"]
            first_value_id, first_vote = votes.setdefault((kind, height, round), (value_id, event))
            if first_value_id != value_id:
                _report_second_vote(first_vote, first_value_id, event, findings)
            needs_prevote = value_id is None or not _is_short_round(run, round)
            if kind == "prevoted":
                _check_lock_respected(event, locks.get(height), findings)
                if value_id is None and is_complete and height not in locks:
                    _check_timeout_awaited(run, boot, latest_step, event, findings)
            elif is_complete and needs_prevote and ("prevoted", height, round) not in votes:
                findings.wrong(
                    f"{board} precommitted at {_format_height_and_round(event)}, and had not prevoted there", event
                )
            if kind == "precommitted" and value_id is not None:
                locks[height] = event


def _is_short_round(run: Run, round: int) -> bool:
    """Whether a board may precommit this round's proposal without any prevote."""
    return round == 0 and run.manifest.has_short_vote


def _report_second_vote(first_vote: BoardEvent, first_value_id: Any, event: BoardEvent, findings: Findings) -> None:
    """first_vote: the vote itself, or the boot that found it in the journal."""
    first_label, second_label = _name_value(first_value_id), _name_value(event.fields["value_id"])
    note = f"its journal says that it had {event.kind} {first_label}" if first_vote.kind == "boot" else None
    findings.wrong(
        f"{event.board} {event.kind} twice at {_format_height_and_round(event)}:"
        f" {first_label} at boot {first_vote.boot}, {second_label} at boot {event.boot}",
        step(first_vote, note),
        event,
    )


def _check_lock_respected(event: BoardEvent, lock: BoardEvent | None, findings: Findings) -> None:
    """Lines 23 and 29: after a precommit, a board prevotes another value only if a later majority prevoted it."""
    fields = event.fields
    if lock is None or fields["value_id"] in (None, lock.fields["value_id"]):
        return
    if fields["valid_round"] < lock.fields["round"] < fields["round"]:
        detail = f"{event.board} was locked on {lock.fields['value_id']} at height {fields['height']} since round"
        detail += f" {lock.fields['round']}, and prevoted {fields['value_id']} in round {fields['round']}"
        detail += " without a later majority for it"
        cited = "no majority" if fields["valid_round"] < 0 else f"the majority of round {fields['valid_round']}"
        findings.wrong(detail, step(lock, "this locked it"), step(event, f"the proposal cited {cited}"))


def _check_timeout_awaited(run: Run, boot: Boot, entry: BoardEvent, prevote: BoardEvent, findings: Findings) -> None:
    """Lines 21 and 57: without a lock, a board prevotes nothing only after a timeout, which grows with each round.

    Otherwise links that are slower than the first timeout would stop the log for good. In the first rounds of a height
    a board need not wait for a proposer that it considers dead, so those are not judged.
    """
    height, round = prevote.fields["height"], prevote.fields["round"]
    is_same_round = entry.kind == "round" and entry.fields["round"] == round
    at_boot = boot.start.fields if boot.start else {}
    was_locked_at_boot = at_boot.get("next_height") == height and at_boot["locked_round"] >= 0
    if not is_same_round or was_locked_at_boot or round < len(run.voters):
        return
    timeout_ms = run.setting("propose_timeout_ms") + min(round, MAX_TIMEOUT_STEPS) * run.setting("timeout_step_ms")
    if (waited_ms := prevote.now_ms - entry.now_ms) < timeout_ms:
        detail = f"{prevote.board} prevoted nothing at {_format_height_and_round(prevote)} after {waited_ms} ms"
        findings.wrong(f"{detail}; in that round it must wait {timeout_ms} ms for the proposal", entry, prevote)


# Rules that depend on the votes of other boards.


def check_quorum_rules(run: Run, findings: Findings) -> int:
    """Applies the rules that depend on other boards. Returns the number of decisions whose votes are all known."""
    checker = QuorumRuleChecker(run, findings)
    checker.check_reported_weights()
    rules = {
        "decided": checker.check_decision,
        "proposed": checker.check_proposal,
        "prevoted": checker.check_prevote,
        "precommitted": checker.check_precommit,
        CAUGHT_UP: checker.check_catch_up,
    }
    for step_kind, rule in rules.items():
        for (slot, value), (by_ns, event) in checker.vote_index.first_steps.items():
            if slot[0] == step_kind:
                rule(event, slot, value, by_ns)
    checker.check_single_proposer()
    checker.check_single_first_value()
    checker.check_round_entries()
    return checker.recounted_decision_count


class QuorumRuleChecker:
    """The rules. Each gets the earliest event that took a step, and the latest time at which it can have happened."""

    def __init__(self, run: Run, findings: Findings) -> None:
        self.run = run
        self.recounted_decision_count = 0
        self._findings = findings
        self._reported_steps: set[tuple[str, int]] = set()
        self._weights_by_height: dict[int, Mapping[str, int] | None] = {}
        self._complete_heights = {
            board: [] if board in run.past.wiped_boards else _complete_height_ranges(run.boots.get(board, []))
            for board in run.voters
        }
        self.vote_index = VoteIndex(run, run.boots, STEP_KINDS, _parse_step, self._has_all_votes, REQUEST_KINDS)
        for event in run.of("boot"):
            for kind, (round_field, value_field) in PERSISTED_VOTE_FIELDS.items():
                slot = (kind, event.fields["next_height"], event.fields[round_field])
                self.vote_index.add_persisted_vote(event.board, slot, event.fields[value_field])
        self._decided_values = {(slot[1], value) for slot, value in self.vote_index.first_steps if slot[0] == "decided"}

    def check_reported_weights(self) -> None:
        """Line 49: the weight that a board reports with its decision is a majority."""
        for event in self.run.of("decided"):
            weight, total_weight = event.fields["weight"], self._voting_weight_and_total((), event.fields["height"])[1]
            if not event.fields["caught_up"] and 2 * weight <= total_weight:
                detail = (
                    f"decided {_format_height_and_round(event)} with weight {weight} of {total_weight},"
                    " which is no majority"
                )
                # The other boards' precommits are no evidence: it may have decided before they reached it.
                self._report_violation(event, detail, note=_describe_majority(total_weight))

    def check_decision(self, event: BoardEvent, slot: VoteSlot, value: Any, by_ns: float) -> None:
        """Line 49: a majority precommitted the value in one round."""
        precommit_slot = ("precommitted", *slot[1:])
        if minority_text := self._describe_minority(precommit_slot, value, by_ns):
            detail = f"decided {_format_height_and_round(event)}, and only {minority_text} can have precommitted it"
            self._report_minority(event, detail, precommit_slot, value, by_ns)
        votes = self.vote_index.votes[precommit_slot]
        self.recounted_decision_count += self.run.piece.has(event.received_ns) and all(
            board in votes or self._has_all_votes(board, slot[1]) for board in self.run.voters
        )

    def check_proposal(self, event: BoardEvent, slot: VoteSlot, value: Any, by_ns: float) -> None:
        """Line 16: a value that is proposed again with a valid round had a majority of prevotes in that round."""
        valid_round = event.fields["valid_round"]
        if _is_short_round(self.run, valid_round):
            if not self.vote_index.possible_voters(("precommitted", slot[1], 0), value, by_ns):
                reason = "as the value of round 0, where no board can have precommitted it"
                self._report_violation(event, f"proposed {value} at {_format_height_and_round(event)} {reason}")
        elif valid_round >= 0 and (
            minority_text := self._describe_minority(("prevoted", slot[1], valid_round), value, by_ns)
        ):
            reason = f"for a majority of round {valid_round}, where only {minority_text} can have prevoted it"
            detail = f"proposed {value} at {_format_height_and_round(event)}, {reason}"
            self._report_minority(event, detail, ("prevoted", slot[1], valid_round), value, by_ns)

    def check_prevote(self, event: BoardEvent, slot: VoteSlot, value: Any, by_ns: float) -> None:
        """Lines 22 and 28: a board prevotes only the value that the round's proposer proposed."""
        if value is None:
            return
        proposal_slot = ("proposed", *slot[1:])
        proposals = self.vote_index.votes.get(proposal_slot)  # a round has only one proposal
        if not any(
            proposals is None or board in proposals
            for board in self.vote_index.possible_voters(proposal_slot, value, by_ns)
        ):
            detail = f"{event.kind} {value} at {_format_height_and_round(event)}, which no board had proposed there"
            self._report_violation(event, detail, self._find_steps(proposal_slot, by_ns).values())

    def check_precommit(self, event: BoardEvent, slot: VoteSlot, value: Any, by_ns: float) -> None:
        """Line 36: a precommit for a value needs a majority of prevotes for it.

        Lines 44 and 61: a precommit for nothing needs a majority of any prevotes, or so many for nothing that no value
        can get a majority. In round 0, a precommit for the proposal needs no prevotes, and ends the wait for them.
        """
        if _is_short_round(self.run, slot[2]):
            if value is not None:
                self.check_prevote(event, slot, value, by_ns)
                return
            if self._may_have_value_vote(slot, by_ns):
                return
        prevote_slot = ("prevoted", *slot[1:])
        minority_text = (
            self._describe_unsettled_vote(prevote_slot, by_ns)
            if value is None
            else self._describe_minority(prevote_slot, value, by_ns)
        )
        if minority_text:
            detail = f"precommitted {_name_value(value)} at {_format_height_and_round(event)},"
            detail += f" when only {minority_text} can have prevoted" + ("" if value is None else " it")
            self._report_minority(event, detail, prevote_slot, ANY_VALUE if value is None else value, by_ns)

    def check_catch_up(self, event: BoardEvent, slot: VoteSlot, value: Any, _by_ns: float) -> None:
        """A value that a board adopts while catching up was decided by votes on another board."""
        height = slot[1]
        if (height, value) not in self._decided_values and all(
            self._has_all_votes(board, height) for board in self.run.voters
        ):
            decisions = (other for other in self.run.at_height(height, "decided") if not other.fields["caught_up"])
            self._report_violation(event, f"adopted {value} at height {height}, which no board had decided", decisions)

    def check_single_proposer(self) -> None:
        """Line 14: a round has one proposer, and every board knows which."""
        proposers_by_round: dict[tuple[int, int], dict[str, BoardEvent]] = defaultdict(dict)
        for event in self.run.of("round", "proposed"):
            fields = event.fields
            board = event.board if event.kind == "proposed" else self.run.names.get(fields["proposer"], "nobody")
            proposers_by_round[fields["height"], fields["round"]].setdefault(board, event)
        for (height, round), proposers in proposers_by_round.items():
            if len(proposers) > 1:
                round_label = f"height {height}, round {round}"
                self._findings.wrong(
                    f"{round_label} was the turn of {' and '.join(sorted(proposers))}", *proposers.values()
                )

    def check_single_first_value(self) -> None:
        """No majority of prevotes rules out a second value in round 0, so its proposer must never send one."""
        first_values: dict[int, tuple[Any, BoardEvent]] = {}
        for ((kind, height, round), value), (_, event) in self.vote_index.first_steps.items():
            if _is_short_round(self.run, round) and value is not None and kind in ("proposed", *VOTE_KINDS):
                first_value, first_event = first_values.setdefault(height, (value, event))
                if value != first_value:
                    detail = f"{kind} {value} at {_format_height_and_round(event)}, which also had {first_value}"
                    self._report_violation(event, detail, [first_event])

    def check_round_entries(self) -> None:
        """Lines 55 and 65: the first board to enter a round comes from the one before, whose precommits are over."""
        round_entries: dict[int, dict[int, tuple[float, BoardEvent]]] = defaultdict(dict)
        for ((kind, height, round), _), first_step in self.vote_index.first_steps.items():
            if round and kind != "decided" and first_step[0] < round_entries[height].get(round, (inf,))[0]:
                round_entries[height][round] = first_step
        # From this height on, boards may skip the rounds of a board that has handed over its turns (hand_over.py).
        hand_over_height = min(
            (event.fields["from_height"] for event in self.run.of("passing", "promised")), default=inf
        )
        for height, rounds in round_entries.items():
            by_ns = inf
            for round in sorted(rounds, reverse=True):
                if rounds[round][0] < by_ns:
                    by_ns, event = rounds[round]
                slot = ("precommitted", height, round - 1)
                minority_text = self._describe_unsettled_vote(slot, by_ns)
                if minority_text and height < hand_over_height:
                    reason = f"when only {minority_text} can have precommitted in round {round - 1}"
                    action = "entered" if event.kind == "round" else f"{event.kind} at"
                    detail = f"{action} {_format_height_and_round(event)}, {reason}"
                    self._report_minority(event, detail, slot, ANY_VALUE, by_ns)
                    break

    def _may_have_value_vote(self, slot: VoteSlot, by_ns: float) -> bool:
        """Whether any board can have voted for a value by then."""
        votes = self.vote_index.votes.get(slot, {})
        boards = self.vote_index.possible_voters(slot, ANY_VALUE, by_ns)
        return any(board not in votes or votes[board][0] is not None for board in boards)

    def _describe_minority(self, slot: VoteSlot, value: Any, by_ns: float) -> str:
        """The boards that can have cast this vote by then, as text; empty for a majority, or if weights are unknown."""
        boards = self.vote_index.possible_voters(slot, value, by_ns)
        weight, total_weight = self._voting_weight_and_total(boards, slot[1])
        return (
            ""
            if 2 * weight > total_weight
            else f"{', '.join(boards) or '0 boards'} (weight {weight} of {total_weight})"
        )

    def _describe_unsettled_vote(self, slot: VoteSlot, by_ns: float) -> str:
        """The boards that can have voted by then, as text; empty if the outcome was settled.

        It is settled once a majority has voted, or so many voted for nothing that no value can get a majority.
        """
        minority_text = self._describe_minority(slot, ANY_VALUE, by_ns)
        if minority_text:
            weight, total_weight = self._voting_weight_and_total(
                self.vote_index.possible_voters(slot, None, by_ns), slot[1]
            )
            minority_text = "" if 2 * weight >= total_weight else minority_text
        return minority_text

    def _voting_weight_and_total(self, boards: Iterable[str], height: int) -> tuple[int, int]:
        """The weight of these boards and the total weight; (1, 1) if the weights are unknown."""
        if height not in self._weights_by_height:
            self._weights_by_height[height] = self.run.weights_at(height)
        weights = self._weights_by_height[height]
        return (1, 1) if weights is None else (sum(weights[board] for board in boards), sum(weights.values()))

    def _has_all_votes(self, board: str, height: int) -> bool:
        """Whether one boot's record covers this height from before the board's first vote there to after its last."""
        return any(first <= height <= last for first, last in self._complete_heights[board])

    def _find_steps(self, slot: VoteSlot, by_ns: float) -> dict[str, BoardEvent]:
        """Board -> the event of its step in this slot, for the boards that may have taken it by then."""
        kind, height, round = slot
        votes = self.vote_index.votes.get(slot, {})
        steps: dict[str, BoardEvent] = {}
        for event in self.run.at_height(height, kind):
            if event.fields["round"] == round and votes.get(event.board, (None, inf))[1] <= by_ns:
                steps.setdefault(event.board, event)
        return steps

    def _report_minority(self, event: BoardEvent, detail: str, slot: VoteSlot, value: Any, by_ns: float) -> None:
        """Reports a step that too few votes allow. The evidence has the votes that were cast by then, and no others."""
        if self._is_reported(event):
            return
        steps = self._find_steps(slot, by_ns)
        # A board also counts if a power cut may have swallowed the event of its vote.
        unseen_votes = [
            {"board": board, "note": f"may have {slot[0]}; no event shows it"}
            for board in self.vote_index.possible_voters(slot, value, by_ns)
            if board not in steps
        ]
        note = _describe_majority(self._voting_weight_and_total((), slot[1])[1])
        self._report_violation(event, detail, [*steps.values(), *unseen_votes], note)

    def _is_reported(self, event: BoardEvent) -> bool:
        """There is at most one finding for each height and kind of step. Earlier pieces have had theirs."""
        is_old = event.received_ns < self.run.past.horizon_ns
        return is_old or (event.kind, event.fields["height"]) in self._reported_steps

    def _report_violation(
        self, event: BoardEvent, detail: str, others: Iterable[EvidenceSource] = (), note: str | None = None
    ) -> None:
        """others: the steps of other boards that bear out the detail. The event itself dates the violation."""
        if not self._is_reported(event):
            self._reported_steps.add((event.kind, event.fields["height"]))
            offence = step(event, note)
            self._findings.wrong(f"{event.board} {detail}", offence, *others, causes=[offence], board=event.board)


def _describe_majority(total_weight: int) -> str:
    return f"a majority needs {total_weight // 2 + 1} of {total_weight}"


def _name_value(value_id: Any) -> str:
    return "nothing" if value_id is None else str(value_id)


def _parse_step(event: BoardEvent) -> tuple[VoteSlot, Any]:
    fields = event.fields
    if event.kind == "decided" and fields["caught_up"]:
        return (CAUGHT_UP, fields["height"], 0), fields["value_id"]
    return (event.kind, fields["height"], fields["round"]), fields.get("value_id")


def _format_height_and_round(event: BoardEvent) -> str:
    return f"height {event.fields['height']}, round {event.fields['round']}"


def _complete_height_ranges(boots: list[Boot]) -> list[tuple[int, int]]:
    """For each boot, the range of heights (first, last) in which all of the board's votes are in the record.

    The list ends at the first lost journal: the boot before it may have voted further than it could report.
    """
    return [_complete_height_range(boot) for boot in takewhile(lambda boot: not boot.lost_journal, boots)]


def _complete_height_range(boot: Boot) -> tuple[int, int]:
    """The range of heights (first, last) for which this boot's events include all of the board's votes.

    The first is the lowest at which it had not voted before this boot. The last is the highest that it decided or left
    before any event went missing. The range is empty (last < first) if the boot event is missing.
    """
    if boot.start is None:
        return 1, 0
    fields = boot.start.fields
    voted_before = max(fields["prevote_round"], fields["precommit_round"], fields["locked_round"]) >= 0
    first_height = fields["next_height"] + (1 if voted_before else 0)
    if boot.trimmed.last_sequence:
        first_height = max(first_height, boot.trimmed.next_height + 1)
    last_height = -1
    for event in boot.of(STEP_KINDS):
        if event.sequence > boot.whole_until:
            break
        if event.kind == "decided":
            last_height = max(last_height, event.fields["height"])
        elif event.kind in VOTE_KINDS:
            last_height = max(last_height, event.fields["height"] - 1)
    return first_height, last_height
