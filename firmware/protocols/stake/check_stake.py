"""Checks stake.py: boards agree on stakes, the total is conserved, changes apply on time, and turns are proportional.

A `bonded` event moves stake, which counts from the epoch that it names. Each decision needs more than half of the stake
in force at its height. Over any run of epochs with unchanged stakes, a board's turns stay within `MAX_TURN_DEVIATION`
of its share. Heights whose turn no board reported are left out, so that events lost in a power cut cause no false
alarm.
"""

from collections import Counter
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Any

from brownout import BoardEvent, Boot, Check, Findings, Run, step

PLACE = 150
MAX_TURN_DEVIATION = 2  # stake.md explains this bound


@dataclass(frozen=True)
class StakeSnapshot:
    """All stakes as one boot reports them. next_stakes: each board's stake from the next epoch on."""

    event: BoardEvent  # the purse event
    free: int
    leaving: int
    stakes: dict[int, int] = field(default_factory=dict)
    next_stakes: dict[int, int] = field(default_factory=dict)

    @property
    def epoch_start_height(self) -> int:
        """The first height at which these stakes are in force."""
        return int(self.event.fields["height"])

    @property
    def total_supply(self) -> int:
        return sum(self.next_stakes.values()) + self.free + self.leaving


def check(run: Run) -> Check:
    findings = Findings("stake")
    _check_boards_agree_on_stakes(run, findings)
    _check_reads_of_stakes(run.whole, findings)
    snapshots_checked = sum(
        _check_stakes_in_boot(run, boot, findings) for boots in run.boots.values() for boot in boots
    )
    decisions_checked = _check_decision_quorums(run, findings)
    turns = _check_proposer_turns(run, findings)
    worst_deviation = _check_turns_are_proportional(run, turns, findings)
    findings.metrics["stakes_moved"] = len({_stake_move_key(event) for event in run.of("bonded")})
    findings.metrics["accounts_balanced"] = snapshots_checked
    findings.metrics["decisions_by_stake"] = decisions_checked
    findings.metrics["turns"] = len(turns)
    findings.metrics["turns_off_share"] = round(worst_deviation, 3)
    if not (decisions_checked or turns):
        return findings.not_tested("nothing was decided")
    return findings.check(
        f"{findings.metrics['stakes_moved']} stakes moved, none made or lost;"
        f" {decisions_checked} decisions by a majority of the"
        f" stake in force; {len(turns)} turns, at most {worst_deviation:.1f} off the share"
    )


def _stake_move_key(event: BoardEvent) -> tuple[int, ...]:
    names = ("height", "board", "amount", "stake", "free", "leaving")
    return tuple(event.fields[name] for name in names)


def _check_boards_agree_on_stakes(run: Run, findings: Findings) -> None:
    """Checks that all boards report the same stakes and priorities for a height."""
    first_reports: dict[tuple[int, int], BoardEvent] = {}
    for event in run.of("staked"):
        key = (event.fields["height"], event.fields["board"])
        first_report = first_reports.setdefault(key, event)
        for name in ("stake", "priority"):
            if first_report.fields[name] != event.fields[name]:
                values = f"{first_report.fields[name]} and {event.fields[name]}"
                description = f"a different {name} for board {key[1]} from height {key[0]} on: {values}"
                findings.wrong(f"{first_report.board} and {event.board} have {description}", first_report, event)


def _check_reads_of_stakes(run: Run, findings: Findings) -> None:
    """Checks the stake in force and the priority that a `get` returns. The check `answers` judges the coming stake."""
    for read in run.acknowledged(("get",)):
        if read.key.startswith("stake/") and read.height:
            if run.manifest.has_short_vote and run.epoch_of(read.height + 1) > read.height:
                continue  # a read that bypassed the log here has seen the next epoch, and one in the log has not
            reports = run.at_height(run.epoch_of(read.height), "staked")
            report = next((event for event in reports if read.key == f"stake/{event.fields['board']}"), None)
            if report is None:
                continue
            stake, priority = str(report.fields["stake"]), str(report.fields["priority"])
            if (read.result or "").split()[::2] != [stake, priority]:
                detail = f"a client read {read.result!r} from {read.key!r} at height {read.height}"
                findings.wrong(f"{detail}; that epoch has stake {stake} and priority {priority}", report, read)


# Accounts, boot by boot.


def _check_stakes_in_boot(run: Run, boot: Boot, findings: Findings) -> int:
    """Follows one boot's stakes between gaps in its events. Returns the number of reports whose sum was checked."""
    snapshot: StakeSnapshot | None = None
    decided_height = checked_count = 0
    next_sequence = 1
    for event in boot.events:
        if event.sequence != next_sequence:
            snapshot = None
        next_sequence = event.sequence + 1
        if event.kind == "decided":
            decided_height = event.fields["height"]
        elif event.kind == "bonded":
            snapshot = _check_and_apply_bond(run, snapshot, event, findings)
        elif event.kind == "purse":
            reported = _reported_snapshot(run, boot, event)
            if reported is None:
                continue
            checked_count += 1
            _check_supply_is_conserved(run, reported, findings)
            if (
                snapshot is not None
                and decided_height == reported.epoch_start_height - 1 == snapshot.epoch_start_height - 1 + run.epoch
            ):
                _check_epoch_rollover(snapshot, reported, findings)
            snapshot = reported
    return checked_count


def _reported_snapshot(run: Run, boot: Boot, purse: BoardEvent) -> StakeSnapshot | None:
    """Returns the accounts from a purse event and the `staked` events after it, or None if any are missing."""
    last_sequence = purse.sequence + len(run.voters)
    staked_events = [
        event for event in boot.events if purse.sequence < event.sequence <= last_sequence and event.kind == "staked"
    ]
    if len(staked_events) != len(run.voters):
        return None
    return StakeSnapshot(
        purse,
        purse.fields["free"],
        purse.fields["leaving"],
        {event.fields["board"]: event.fields["stake"] for event in staked_events},
        {event.fields["board"]: event.fields["coming"] for event in staked_events},
    )


def _initial_supply(run: Run) -> int:
    """Returns the initial sum of all stakes and the purse, which must never change."""
    return run.total_weight * run.option("stake", "unit") + run.option("stake", "purse")


def _check_supply_is_conserved(run: Run, snapshot: StakeSnapshot, findings: Findings) -> None:
    initial_supply = _initial_supply(run)
    board = snapshot.event.board
    if snapshot.total_supply != initial_supply:
        description = (
            f"{snapshot.total_supply} in stakes and purse in the epoch of height {snapshot.epoch_start_height}"
        )
        findings.wrong(f"{board} has {description}, but there were {initial_supply} at the start", snapshot.event)
    values = [snapshot.free, snapshot.leaving, *snapshot.stakes.values(), *snapshot.next_stakes.values()]
    if min(values) < 0:
        findings.wrong(
            f"{board} has a negative amount, {min(values)}, at height {snapshot.epoch_start_height}", snapshot.event
        )


def _check_and_apply_bond(
    run: Run, snapshot: StakeSnapshot | None, event: BoardEvent, findings: Findings
) -> StakeSnapshot | None:
    fields = event.fields
    effective_height = fields["height"] + run.epoch - (fields["height"] - 1) % run.epoch
    if fields["since"] != effective_height:
        description = f"{event.board} lets a stake of height {fields['height']} count from {fields['since']} on"
        findings.wrong(f"{description}; the next epoch begins at {effective_height}", event)
    if min(fields["stake"], fields["free"], fields["leaving"]) < 0:
        findings.wrong(f"{event.board} moved more stake than there was, at height {fields['height']}", event)
    if fields["free"] + fields["leaving"] >= _initial_supply(run):
        consequence = f"from {fields['since']} on nobody has a quorum"
        findings.wrong(
            f"{event.board} let the last stake be unbonded at height {fields['height']}: {consequence}", event
        )
    if snapshot is None:
        return None
    amount, board = fields["amount"], fields["board"]
    after = replace(
        snapshot,
        free=snapshot.free - max(amount, 0),
        leaving=snapshot.leaving + max(-amount, 0),
        next_stakes={**snapshot.next_stakes, board: snapshot.next_stakes.get(board, 0) + amount},
    )
    if (after.next_stakes[board], after.free, after.leaving) != (fields["stake"], fields["free"], fields["leaving"]):
        actual = f"has {fields['stake']} there, {fields['free']} free and {fields['leaving']} leaving"
        expected = f"it should have {after.next_stakes[board]}, {after.free} and {after.leaving}"
        detail = f"{event.board} moved {amount} of board {board} at height {fields['height']} and {actual}; {expected}"
        findings.wrong(detail, snapshot.event, event)
    return after


def _check_epoch_rollover(before: StakeSnapshot, after: StakeSnapshot, findings: Findings) -> None:
    """Checks that an epoch begins with the stakes that the previous one had as `next_stakes`."""
    board, height = after.event.board, after.epoch_start_height
    if after.stakes != before.next_stakes or after.next_stakes != before.next_stakes:
        wrong_boards = sorted(
            board for board in before.next_stakes if after.stakes.get(board) != before.next_stakes[board]
        )
        description = f"without the earlier stake changes of boards {wrong_boards}"
        findings.wrong(f"{board} begins the epoch of height {height} {description}", before.event, after.event)
    free = before.free + before.leaving
    if (after.free, after.leaving) != (free, 0):
        actual = f"has {after.free} free and {after.leaving} leaving from height {height} on"
        findings.wrong(f"{board} {actual}; it should have {free} and 0", before.event, after.event)


# Quorums and turns.


def _check_decision_quorums(run: Run, findings: Findings) -> int:
    """Checks that each decision's weight is more than half of the stake in force, and at most all of it."""
    checked_count = 0
    for event in run.of("decided"):
        fields = event.fields
        stakes = None if fields["caught_up"] else run.weights_at(fields["height"])
        if stakes is None:
            continue
        checked_count += 1
        total_stake = sum(stakes.values())
        if not total_stake < 2 * fields["weight"] <= 2 * total_stake:
            detail = f"{event.board} decided height {fields['height']} by a stake of {fields['weight']}"
            evidence = _staked_evidence(run, run.epoch_of(fields["height"]))
            findings.wrong(f"{detail}; the stake in force is {total_stake}", event, *evidence)
    return checked_count


def _staked_evidence(run: Run, height: int) -> list[dict[str, Any]]:
    """Returns the `staked` events for this height, as evidence."""
    return [step(event) for event in islice(run.at_height(height, "staked"), len(run.voters))]


def _check_proposer_turns(run: Run, findings: Findings) -> dict[int, str]:
    """Returns each height's proposer. Checks that boards agree on it, that it has stake and alone begins round 0."""
    turn_events: dict[int, BoardEvent] = {}
    for event in run.of("turn"):
        height = event.fields["height"]
        first_report = turn_events.setdefault(height, event)
        if first_report.fields["board"] != event.fields["board"]:
            findings.wrong(
                f"{first_report.board} and {event.board} differ on whose turn height {height} is", first_report, event
            )
    turns = {height: run.names.get(event.fields["board"], "nobody") for height, event in turn_events.items()}
    for height, event in turn_events.items():
        stakes = run.weights_at(height)
        if stakes is not None and not stakes.get(turns[height]):
            findings.wrong(f"height {height} is the turn of {turns[height]}, which has no stake", event)
    for event in run.of("proposed"):
        height = event.fields["height"]
        if not event.fields["round"] and height in turns and turns[height] != event.board:
            detail = f"{event.board} began height {height}, which is the turn of {turns[height]}"
            findings.wrong(detail, turn_events[height], event)
    return turns


def _inherited_turns(run: Run, epoch_start: int, total_stake: int) -> dict[str, float]:
    """Board -> how many turns it was owed, or ahead, under the earlier stakes. Rescaling keeps that within 2."""
    return {
        run.names.get(event.fields["board"], ""): min(2.0, abs(event.fields["priority"]) / total_stake)
        for event in run.at_height(epoch_start, "staked")
    }


def _check_turns_are_proportional(run: Run, turns: dict[int, str], findings: Findings) -> float:
    """Checks turns against shares at the end of each epoch, while stakes are unchanged. Returns the worst deviation."""
    worst_deviation = 0.0
    turn_counts: Counter[str] = Counter()
    previous_stakes: dict[str, int] | None = None
    inherited_turns: dict[str, float] = {}
    height_count = 0
    for epoch_start in range(1, max(turns, default=0) - run.epoch + 2, run.epoch):
        epoch_turns = [turns[height] for height in range(epoch_start, epoch_start + run.epoch) if height in turns]
        stakes = run.weights_at(epoch_start)
        if stakes is None or not any(stakes.values()) or len(epoch_turns) < run.epoch:
            previous_stakes = None
            continue
        if stakes != previous_stakes:
            turn_counts, height_count, previous_stakes = Counter(), 0, dict(stakes)
            inherited_turns = _inherited_turns(run, epoch_start, sum(stakes.values()))
        turn_counts.update(epoch_turns)
        height_count += run.epoch
        for board, stake in stakes.items():
            deviation = turn_counts[board] - height_count * stake / sum(stakes.values())
            worst_deviation = max(worst_deviation, abs(deviation))
            if abs(deviation) > MAX_TURN_DEVIATION + inherited_turns.get(board, 0.0):
                turns_text = f"{turn_counts[board]} of {height_count} turns up to height {epoch_start + run.epoch - 1}"
                stake_text = f"a stake of {stake} of {sum(stakes.values())}"
                findings.wrong(
                    f"{board} had {turns_text}, with {stake_text}", *_staked_evidence(run, epoch_start), board=board
                )
    return worst_deviation
