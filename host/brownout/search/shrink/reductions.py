"""Simplifies a campaign in one respect (shorter, an earlier start, one board fewer, a simpler fault), or slows it.

Pure. Must not judge whether the result still behaves like the original.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from math import floor
from random import Random

from ...config.campaign.file import Campaign, FaultSpec
from ...config.campaign.steps import cut_steps, retime_events
from ...config.campaign.steps import stretch_campaign as stretch_campaign
from ...config.faults.kinds import FOR_GOOD, JOURNAL_LOSS_KINDS, KINDS, POWER_FAULTS, SUPPLY
from ..swarm import fewest_voters

MIN_DURATION_S = 0.5
REPEAT_SPREAD = 1.2  # `replace_faults_with_repeats` repeats requests until this multiple of the run's length
# For `try_dropping_one_fault`, which removes a fault and moves the other events.
MAX_UNIMPROVED_CANDIDATES = 150  # candidates without an improvement before it gives up
REUSE_BEST_PROBABILITY = 0.6  # the fraction of candidates derived from the best so far, once there is one
LONG_SHIFT_S, SHORT_SHIFT_S = 0.2, 0.05  # the largest shift of an event, in a long and a short move
END_MARGIN_S = 0.05  # an event must be this long before the end of a run to have an effect


def simpler_faults(fault: FaultSpec) -> list[FaultSpec]:
    """Simpler versions of a fault, the simplest first."""
    alternatives = []
    if fault.kind in POWER_FAULTS - {"cycle", "wipe", "blackout"} | {"trap"}:
        cycle = replace(fault, kind="cycle", for_s=max(0.05, min(fault.for_s, 0.2)), when=None, parameters={})
        alternatives += [cycle, replace(cycle, when=fault.when)]
    if fault.when is not None:
        alternatives.append(replace(fault, when=None))
    for name in ("operation", "count", "times", "copies"):
        if fault.parameters.get(name, 1) != 1:
            alternatives.append(replace(fault, parameters={**fault.parameters, name: 1}))
    return alternatives


def shorter_faults(fault: FaultSpec) -> list[FaultSpec]:
    if not KINDS[fault.kind].has_duration or fault.for_s <= 0.1 or FOR_GOOD in fault.parameters:
        return []
    return [replace(fault, for_s=round(max(0.05, fault.for_s * fraction), 3)) for fraction in (0.25, 0.5, 0.75)]


def truncate_campaign(campaign: Campaign, duration_s: float) -> Campaign:
    """Cuts the campaign off at duration_s."""
    duration_s = round(max(MIN_DURATION_S, min(duration_s, campaign.duration_s)), 3)
    faults = []
    for fault in campaign.faults:
        if fault.at_s + 0.05 <= duration_s and find_effect_time_s(fault) <= duration_s:
            for_s = round(min(fault.for_s, duration_s - fault.at_s), 3)
            faults.append(replace(fault, for_s=for_s))
    cut = make_room_for_sags(cut_steps(campaign, 0.0, duration_s, faults))
    if campaign.workload.operations and not cut.workload.operations:  # it would get a random load
        return campaign
    return cut


def make_room_for_sags(campaign: Campaign) -> Campaign:
    """A sag takes longer than its `for_s`, and a file is refused if its campaign ends before the voltage is back."""
    sags = (fault for fault in campaign.faults if KINDS[fault.kind].handler == SUPPLY)
    return replace(campaign, duration_s=max([campaign.duration_s, *(sag.needed_duration_s for sag in sags)]))


def find_effect_time_s(fault: FaultSpec) -> float:
    """When a fault begins to change the run. Late copies do so only when they arrive."""
    return fault.at_s + int(fault.parameters.get("late_ms", 0)) / 1000


def shift_events_earlier(campaign: Campaign, by_s: float) -> Campaign:
    duration_s = round(max(MIN_DURATION_S, campaign.duration_s - by_s), 3)
    return make_room_for_sags(retime_events(campaign, duration_s, lambda at_s: round(max(0.0, at_s - by_s), 3)))


def hurry_campaign(campaign: Campaign, factor: float) -> Campaign:
    """Lets the same faults and operations happen in a fraction of the time."""
    duration_s = round(max(MIN_DURATION_S, campaign.duration_s * factor), 3)
    hurried = retime_events(campaign, duration_s, lambda at_s: floor(at_s * factor * 1000) / 1000)
    faults = (replace(fault, for_s=floor(fault.for_s * factor * 1000) / 1000) for fault in hurried.faults)
    return make_room_for_sags(replace(hurried, faults=tuple(faults)))


def replace_faults_with_repeats(campaign: Campaign) -> Campaign:
    """Removes all faults, and instead repeats the requests after the original run, in reverse order.

    If boards execute a repeated write again, it overwrites the later writes.
    """
    end_s = campaign.duration_s
    operations = [
        replace(operation, again={operation.boards[0]: round(REPEAT_SPREAD * (end_s - operation.at_s) + 0.01, 3)})
        if operation.boards and campaign.workload.operation_spec(operation.operation).again
        else operation
        for operation in campaign.workload.operations
    ]
    return replace(campaign.doing(operations), faults=(), duration_s=round(REPEAT_SPREAD * end_s + 0.05, 3))


def remove_board(campaign: Campaign, number: int) -> Campaign | None:
    """Removes the board with this number and renumbers those after it. Returns None if too few would be left."""
    is_voter = number <= campaign.voters
    if is_voter and campaign.voters <= fewest_voters(campaign):
        return None  # a smaller cluster tolerates no failure, so its violations mean little
    network = campaign.network
    if network is not None and (network.links or network.topology == "random"):
        return None  # that would be another graph
    removed_board = f"b{number}"
    new_names = {
        f"b{other_number}": f"b{other_number - (other_number > number)}"
        for other_number in range(1, campaign.boards + 1)
        if other_number != number
    }

    def renumber(boards: Sequence[str]) -> tuple[str, ...]:
        return tuple(new_names.get(board, board) for board in boards if board != removed_board)

    faults = [renumbered for fault in campaign.faults if (renumbered := fault.restrict_to_boards(renumber)) is not None]
    wiped_boards = {board for fault in faults if fault.kind in JOURNAL_LOSS_KINDS for board in fault.select or ()}
    if 2 * len(wiped_boards) >= campaign.voters - is_voter and wiped_boards:
        return None  # no protocol survives a majority losing its journal, so that would be a different failure
    operations = [
        replace(
            operation,
            boards=renumber(operation.boards),
            again={
                new_names.get(board, board): after_s
                for board, after_s in operation.again.items()
                if board != removed_board
            },
        )
        for operation in campaign.workload.operations
    ]
    return replace(
        campaign.doing(operations),
        voters=campaign.voters - is_voter,
        learners=campaign.learners - (not is_voter),
        serial_only=min(campaign.serial_only, campaign.boards - 1),
        faults=tuple(faults),
        waits=tuple(filter(None, (wait.restrict_to_boards(renumber) for wait in campaign.waits))),
        sites=None if campaign.sites is None else campaign.sites.map_boards(renumber),
    )


def try_dropping_one_fault(
    campaign: Campaign, simulate_failures: Callable[[Campaign], Iterable[bool]], required_failures: int
) -> Campaign:
    """Looks for a version with one fault fewer and other times that fails often enough; else returns `campaign`.

    A fault often matters only because it delays an election or a retry: without it, everything after happens too early.
    So random times are tried, and a candidate that fails more often than earlier ones becomes the base for the next.
    Example: a write is lost if power fails 3 ms after it. Without the preceding split, the write finishes 40 ms sooner
    and the cut misses it.

    simulate_failures: yields, for each try, whether a campaign fails.
    """
    random = Random(repr(campaign.faults))  # not the whole campaign, whose paths differ between machines
    best, best_failure_count, unimproved_count = campaign, 0, 0
    while best_failure_count < required_failures and unimproved_count < MAX_UNIMPROVED_CANDIDATES:
        unimproved_count += 1
        index = random.randrange(len(campaign.faults))
        reduced = replace(campaign, faults=(*campaign.faults[:index], *campaign.faults[index + 1 :]))
        candidate = _jitter_events(
            best if best_failure_count and random.random() < REUSE_BEST_PROBABILITY else reduced, random
        )
        failure_count = 0
        for fails in simulate_failures(candidate):
            failure_count += fails
            if not failure_count:
                break  # most candidates never fail, and each try costs a simulation
        if failure_count > best_failure_count:
            best, best_failure_count, unimproved_count = candidate, failure_count, 0
    return best if best_failure_count >= required_failures else campaign


def _jitter_events(campaign: Campaign, random: Random) -> Campaign:
    """Randomly shifts about half of the events, and varies the durations of faults."""
    end_s = campaign.duration_s

    def shift_randomly(at_s: float) -> float:
        by_s = random.choice(
            (0.0, 0.0, random.uniform(-LONG_SHIFT_S, LONG_SHIFT_S), random.uniform(-SHORT_SHIFT_S, SHORT_SHIFT_S))
        )
        return round(min(max(0.0, at_s + by_s), end_s - END_MARGIN_S), 3)

    jittered = retime_events(campaign, end_s, shift_randomly)
    faults = [
        replace(fault, for_s=round(min(fault.for_s * random.choice((0.5, 1.0, 1.0, 2.0)), end_s - fault.at_s), 3))
        for fault in jittered.faults
    ]
    return replace(jittered, faults=tuple(faults))
