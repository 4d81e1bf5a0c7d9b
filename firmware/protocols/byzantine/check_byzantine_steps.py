"""Checks each step of an honest board under byzantine.py against the rule of the specification that allows it.

Rules are named as in TetraBFT.tla of nano-o/tetrabft-tla (arXiv 2405.02615), whose rounds are called views here. Some
rules concern the board's own earlier steps, across all its boots. The others concern what all boards could have sent by
then, as computed by vote_index.py. A malicious board is assumed to have sent anything, as its messages are unknown. The
check must not ask why a board entered a view, because boards do not report their requests for views.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

from brownout import BoardEvent, Boot, FindingKind, Findings, Run, VoteIndex, VoteSlot

VOTED, DECIDED = "byzantine_voted", "byzantine_decided"
STEP_KINDS = frozenset(("byzantine_proposed", VOTED, DECIDED))
LOCAL_STEP_KINDS = frozenset(("byzantine_view", VOTED))
HEIGHT_KINDS = frozenset((DECIDED, "byzantine_standing", "byzantine_caught_up"))
REQUEST_KINDS = frozenset(("byzantine_submitted",))  # not `applied`: a malicious board can forge applied commands
PROPOSAL, DECISION, CAUGHT_UP = 0, 5, 6  # pseudo-phases; votes have phases 1 to 4
MAX_EVIDENCE = 24  # votes of one height


def check_steps(run: Run, honest_boards: list[str], findings: Findings) -> None:
    for board in honest_boards:
        _check_local_voting_rules(run, board, findings)
        if run.has_examination:
            _check_decisions_survive_reboots(run, board, findings)
    rules = TetraBftRules(run, honest_boards, findings)
    rules.check_decision_weights()
    for step_key, value in sorted(rules.vote_index.first_steps, key=lambda step: step[0][0]):
        latest_ns, event = rules.vote_index.first_steps[step_key, value]
        if step_key[0] == PROPOSAL:
            rules.check_proposal(event, step_key, value)
        elif step_key[0] == 1:
            rules.check_first_vote(event, step_key, value, latest_ns)
        elif step_key[0] == CAUGHT_UP:
            rules.check_catch_up(event, step_key, value)
        else:
            rules.check_previous_quorum(event, step_key, value, latest_ns)


def next_height_after_event(event: BoardEvent) -> int:
    """Returns the board's first undecided height according to this event, or 0 if the event does not show it."""
    if event.kind == DECIDED:
        return int(event.fields["height"]) + 1
    if event.kind == "byzantine_standing":
        return int(event.fields["next_height"])
    return int(event.fields["next"]) if event.kind == "byzantine_caught_up" else 0


def _check_decisions_survive_reboots(run: Run, board: str, findings: Findings) -> None:
    highest: BoardEvent | None = None
    for boot in run.boots.get(board, ()):
        highest = None if boot.lost_journal else highest
        for event in boot.of(HEIGHT_KINDS):
            if highest is None or next_height_after_event(event) >= next_height_after_event(highest):
                highest = event
            elif event.kind == "byzantine_standing" and event.boot != highest.boot:
                heights_text = f"{next_height_after_event(highest) - 1}, but restarted at {event.fields['next_height']}"
                findings.wrong(
                    f"{board} forgot a decision: it had decided height {heights_text}",
                    highest,
                    event,
                    kind=FindingKind.LOST,
                )
                return


def leader_of(run: Run, height: int, view: int) -> str:
    """Voters lead the first view in proportion to their weight, and each further view goes to the next voter."""
    turns = [index for index, board in enumerate(run.voters) for _share in range(run.weights[board])]
    return run.voters[(turns[height % len(turns)] + view) % len(run.voters)]


def _check_local_voting_rules(run: Run, board: str, findings: Findings) -> None:
    """DoVote and StartRound: a board votes once in each phase of a view, and never in a view that it has left."""
    votes: dict[VoteSlot, BoardEvent] = {}
    highest_view: dict[int, int] = defaultdict(int)
    for boot in run.boots.get(board, ()):
        if boot.lost_journal:
            highest_view.clear()
        for event in boot.of(LOCAL_STEP_KINDS):
            fields = event.fields
            if event.kind == "byzantine_view":
                highest_view[fields["height"]] = max(highest_view[fields["height"]], fields["view"])
            else:
                earlier = votes.setdefault((fields["phase"], fields["height"], fields["view"]), event)
                if earlier.fields["value_id"] != fields["value_id"]:
                    findings.wrong(f"{board} voted for two values in {_describe_event_step(event)}", earlier, event)
                if fields["view"] < highest_view[fields["height"]]:
                    findings.wrong(f"{board} voted in {_describe_event_step(event)}, which it had left", event)
    findings.metrics["votes_compared"] = findings.metrics.get("votes_compared", 0) + len(votes)


class TetraBftRules:
    """The rules. Each gets a step, as reported by the first board that could have taken it, and its latest time."""

    def __init__(self, run: Run, honest_boards: list[str], findings: Findings) -> None:
        self.run = run
        self._honest_boards = honest_boards
        self._findings = findings
        self._reported_violations: set[tuple[str, int]] = set()
        self._recorded_ranges = {
            board: _fully_recorded_height_ranges(run.boots.get(board, [])) for board in honest_boards
        }
        self.vote_index = VoteIndex(
            run, honest_boards, STEP_KINDS, _step_key_and_value, self._is_fully_recorded, REQUEST_KINDS
        )
        self._decided_values = {
            (step_key[1], value) for step_key, value in self.vote_index.first_steps if step_key[0] == DECISION
        }
        # (phase, height) -> view -> board -> its vote
        self._votes: dict[tuple[int, int], dict[int, dict[str, tuple[Any, float]]]] = defaultdict(dict)
        for (phase, height, view), votes in self.vote_index.votes.items():
            self._votes[phase, height][view] = votes

    def check_decision_weights(self) -> None:
        """Checks the weight that each honest board reports for its decisions."""
        total_weight = self.run.total_weight
        for event in self.run.of(DECIDED):
            fields = event.fields
            if (
                event.board in self._honest_boards
                and not fields["caught_up"]
                and 3 * fields["weight"] <= 2 * total_weight
            ):
                description = f"decided height {fields['height']} by a weight of {fields['weight']} of {total_weight}"
                self._report_violation(event, f"{description}; tolerating malicious boards needs more than two thirds")

    def check_proposal(self, event: BoardEvent, step_key: VoteSlot, value: Any) -> None:
        """Propose: the value must be safe according to the last votes of phase 3 and the claims of phase 2."""
        if self.run.has_examination and event.board != (leader := leader_of(self.run, *step_key[1:])):
            self._report_violation(event, f"made {_describe_event_step(event)}, which was the turn of {leader}")
        if not self._shows_safe_at(step_key, value, 3, 2):
            detail = f"proposed {value} in {_describe_event_step(event)}, where it was not safe"
            self._report_violation(event, detail, self._find_earlier_votes(step_key, (3, 2)))

    def check_first_vote(self, event: BoardEvent, step_key: VoteSlot, value: Any, latest_ns: float) -> None:
        """Vote1: the leader proposed the value, and it is safe by the last votes of phase 4 and claims of phase 1."""
        proposal = (PROPOSAL, *step_key[1:])
        proposers = self.vote_index.votes.get(proposal)  # a view has only one proposer
        if not any(
            proposers is None or board in proposers
            for board in self.vote_index.possible_voters(proposal, value, latest_ns)
        ):
            self._report_violation(
                event, f"voted for {value} in {_describe_event_step(event)}, which nobody had proposed"
            )
        elif not self._shows_safe_at(step_key, value, 4, 1):
            detail = f"voted for {value} in {_describe_event_step(event)}, where it was not safe"
            self._report_violation(event, detail, self._find_earlier_votes(step_key, (4, 1)))

    def check_previous_quorum(self, event: BoardEvent, step_key: VoteSlot, value: Any, latest_ns: float) -> None:
        """Accepted: a vote in phases 2 to 4, or a decision, needs a quorum in the previous phase."""
        phase, height, view = step_key
        boards = self.vote_index.possible_voters((phase - 1, height, view), value, latest_ns)
        if not self._is_quorum(boards):
            action = "decided" if phase == DECISION else f"voted in phase {phase} for"
            reason = f"when only {', '.join(boards) or '0 boards'} can have voted for it in phase {phase - 1}"
            votes = (
                vote
                for vote in self.run.at_height(height, VOTED)
                if (vote.fields["phase"], vote.fields["view"]) == (phase - 1, view)
                and (vote.board in boards or vote.fields["value_id"] != value)
            )
            self._report_violation(event, f"{action} {value} in view {view} of height {height}, {reason}", votes)

    def check_catch_up(self, event: BoardEvent, step_key: VoteSlot, value: Any) -> None:
        """A value that a board adopts by catching up must have been decided by an honest board from votes."""
        height = step_key[1]
        if (height, value) not in self._decided_values and all(
            self._is_fully_recorded(board, height) for board in self._honest_boards
        ):
            decisions = (other for other in self.run.at_height(height, DECIDED) if not other.fields["caught_up"])
            detail = f"adopted {value} at height {height}, which no honest board had decided"
            self._report_violation(event, detail, decisions)

    def _find_earlier_votes(self, step_key: VoteSlot, phases: tuple[int, int]) -> Iterator[BoardEvent]:
        """The votes of these phases in earlier views, which decide whether a value is safe."""
        _, height, view = step_key
        votes = self.run.at_height(height, VOTED)
        return (vote for vote in votes if vote.fields["phase"] in phases and vote.fields["view"] < view)

    def _shows_safe_at(self, step_key: VoteSlot, value: Any, late_phase: int, early_phase: int) -> bool:
        """ShowsSafeAt: for some earlier view, a quorum cast no late vote after it, and none in it for another value.

        A blocking set must also claim (ClaimsSafeAt) that the value was safe in that view: by an early vote for it
        since then, or by two early votes for different values.
        """
        _, height, view = step_key
        late_votes, early_votes = (self._votes[phase, height] for phase in (late_phase, early_phase))
        # Of the views between two late votes, only the first needs to be tried: it has the most claims after it.
        for earlier_view in sorted({0, *late_votes, *(vote_view + 1 for vote_view in late_votes)}):
            if earlier_view >= view:
                break
            unopposed = [
                board
                for board in self.run.voters
                if late_votes.get(earlier_view, {}).get(board, (value,))[0] == value
                and not any(
                    board in votes for vote_view, votes in late_votes.items() if earlier_view < vote_view < view
                )
            ]
            claiming_votes = [votes for vote_view, votes in early_votes.items() if earlier_view <= vote_view < view]
            if self._is_quorum(unopposed) and (not earlier_view or self._claims_safe_at(claiming_votes, height, value)):
                return True
        return not view

    def _claims_safe_at(self, votes: list[dict[str, tuple[Any, float]]], height: int, value: Any) -> bool:
        claimants = []
        for board in self.run.voters:
            values = {view_votes[board][0] for view_votes in votes if board in view_votes}
            if value in values or len(values) > 1 or not self._is_fully_recorded(board, height):
                claimants.append(board)
        return 3 * self._total_weight(claimants) > self.run.total_weight

    def _is_quorum(self, boards: list[str]) -> bool:
        return 3 * self._total_weight(boards) > 2 * self.run.total_weight

    def _total_weight(self, boards: list[str]) -> int:
        return sum(self.run.weights[board] for board in boards)

    def _is_fully_recorded(self, board: str, height: int) -> bool:
        """Whether every vote of the board at this height was recorded."""
        return any(first <= height <= last for first, last in self._recorded_ranges.get(board, ()))

    def _report_violation(self, event: BoardEvent, detail: str, others: Iterable[BoardEvent] = ()) -> None:
        """Reports a violation, at most once per height and kind of event. others: the steps that bear it out."""
        height = event.fields["height"]
        if (event.kind, height) not in self._reported_violations:
            self._reported_violations.add((event.kind, height))
            self._findings.wrong(
                f"{event.board} {detail}", event, *islice(others, MAX_EVIDENCE), causes=[event], board=event.board
            )


def _step_key_and_value(event: BoardEvent) -> tuple[VoteSlot, Any]:
    fields = event.fields
    if event.kind == DECIDED:
        phase = CAUGHT_UP if fields["caught_up"] else DECISION
    else:
        phase = fields.get("phase", PROPOSAL)
    return (phase, fields["height"], fields["view"]), fields["value_id"]


def _fully_recorded_height_ranges(boots: list[Boot]) -> list[tuple[int, int]]:
    """Returns, for each boot, the range of heights (first, last) for which all of the board's votes were reported.

    A board votes at a height until it has decided the next one, so votes at the edges may belong to another boot.
    """
    ranges = []
    for boot in boots:
        if boot.lost_journal:
            break
        heights = [
            next_height_after_event(event) for event in boot.of(HEIGHT_KINDS) if event.sequence <= boot.whole_until
        ]
        if heights:
            ranges.append((heights[0] + 1 if boot.order or heights[0] > 1 else 1, max(heights) - 2))
    return ranges


def describe_step(height: int, view: int, phase: int) -> str:
    return f"{f'phase {phase}' if phase else 'the proposal'} of view {view} of height {height}"


def _describe_event_step(event: BoardEvent) -> str:
    return describe_step(event.fields["height"], event.fields["view"], event.fields.get("phase", 0))
