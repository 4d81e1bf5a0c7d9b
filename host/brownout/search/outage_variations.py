"""Draws the runs with which `explore` searches a user's own firmware.

A run has a few of the campaign's own outages, so it asks for nothing that the firmware does not claim to survive. Their
moments, lengths and boards vary, and so do the inputs. The seed also decides the order of boots and each latency.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from random import Random

from ..config.campaign.file import Campaign, FaultSpec
from ..config.campaign.shared_state import BoardInput
from ..config.campaign.under_test import UnderTest
from ..config.faults.kinds import KINDS
from ..config.faults.outage_kinds import group_into_outages, name_outage
from .assumptions import list_excluded_kinds

MAX_OUTAGES = 3
LENGTH_FACTORS = (0.1, 0.3, 1.0, 1.0, 2.0)  # a short outage goes unnoticed, and a long one outlasts timeouts
MIN_LENGTH_S, MAX_LENGTH_S = 0.2, 3600.0
# These need their time to take effect.
FIXED_LENGTH_KINDS = ("uptime", "retained_command", "broker_drop", "slow_join", "web_error", "silent_visitor", "age")
WHOLE_CLUSTER_KINDS = ("blackout", "cut_new_file")
ROLE_KINDS = ("web_error", "silent_visitor")  # another board may have no web server to call, or none to visit
JOIN_FACTORS = (0.1, 1.2)  # the least and the most; of the usual 8 s, that makes 0.8 s to 9.6 s
MIN_JOIN_S, MAX_JOIN_S = 0.8, 60.0
MAX_PAUSE_S = 4.0
OTHER_BOARDS_SHARE = 0.5  # of the outages
BAD_LINK_SHARE = 0.25  # of the runs
BAD_LINKS = (("loss", "percent", (10.0, 30.0)), ("delay", "ms", (20.0, 200.0)))
MAX_EXTRA_INPUTS = 3  # of each of the campaign's inputs, around each outage
INPUT_MARGIN_S = 1.0  # they may come this long before or after it
SAVE_LENGTHS = (4, 6, 8, 20)  # guesses, in flash operations; with too many, the cut comes in a later save
NEMESIS_TURNS = 4  # of a campaign with random faults, which may be meant for a whole night


def draw_outage_campaign(campaign: Campaign, boards: Sequence[str], seed: int) -> Campaign:
    under_test, random = campaign.under_test, Random(f"outages:{seed}")
    assert under_test is not None
    excluded = list_excluded_kinds(campaign)
    outages = list_own_outages(campaign)
    # The time before the first fault stays, since the checks learn in it what the boards usually do.
    at_s = min((fault.at_s for fault in campaign.faults), default=0.0)
    faults: list[FaultSpec] = []
    spans_s = []
    for outage in _choose_outages(outages, seed, random):
        start_s = at_s + random.uniform(0, max(MAX_PAUSE_S, under_test.every_s))
        faults += vary_outage(outage, start_s, boards, random)
        spans_s.append((start_s, max(fault.end_s for fault in faults)))
        at_s = spans_s[-1][1] + INPUT_MARGIN_S

    # Packets are lost or late only for firmware that the campaign already troubles with its network.
    bad_links = [link for link in BAD_LINKS if link[0] not in excluded]
    if bad_links and any(KINDS[kind].group == "link" for kind in campaign.kinds) and random.random() < BAD_LINK_SHARE:
        kind, parameter, amounts = random.choice(bad_links)
        for_s = round(MAX_PAUSE_S + 2 * under_test.every_s, 3)
        parameters = {parameter: random.choice(amounts)}
        faults.append(FaultSpec("fault", kind, round(at_s, 3), for_s, select="all", parameters=parameters))
        spans_s.append((at_s, at_s + for_s))
        at_s += for_s + INPUT_MARGIN_S

    if campaign.nemesis is not None or not outages:
        wanted_s = NEMESIS_TURNS * campaign.nemesis.every_s[1] if campaign.nemesis else campaign.duration_s
        at_s = max(at_s, min(campaign.duration_s, wanted_s))
        spans_s.append((0.0, max(0.0, at_s - INPUT_MARGIN_S)))
    inputs = [one for entry in under_test.inputs for one in _vary_input(entry, under_test, spans_s, boards, random)]
    inputs.sort(key=lambda entry: entry.at_s or 0.0)
    duration_s = round(max([at_s, *(entry.at_s or 0.0 for entry in inputs)]) + INPUT_MARGIN_S, 3)
    under_test = replace(under_test, inputs=tuple(inputs), by_kind=False, only="", labs=0, search_s=0.0)
    drawn = replace(campaign, faults=tuple(faults), waits=(), duration_s=duration_s, under_test=under_test)
    return replace(drawn, workload=replace(campaign.workload, further_round=False), as_written=None)


def list_own_outages(campaign: Campaign) -> list[list[FaultSpec]]:
    """Those that the search may use."""
    under_test, excluded = campaign.under_test, list_excluded_kinds(campaign)
    assert under_test is not None
    return [
        outage
        for outage in group_into_outages(campaign.faults)
        if not (under_test.by_kind and under_test.only) or name_outage(outage) in under_test.chosen_kinds
        if excluded.isdisjoint(fault.kind for fault in outage)
    ]


def _choose_outages(outages: Sequence[list[FaultSpec]], seed: int, random: Random) -> list[list[FaultSpec]]:
    """The first seeds try each kind alone. Later ones go on taking turns, and add others."""
    outages_by_kind: dict[str, list[list[FaultSpec]]] = {}
    for outage in outages:
        outages_by_kind.setdefault(name_outage(outage), []).append(outage)
    if not (kinds := list(outages_by_kind.values())):
        return []
    other_count = 0 if seed <= len(kinds) else random.randrange(MAX_OUTAGES)
    return [random.choice(kind) for kind in (*random.choices(kinds, k=other_count), kinds[(seed - 1) % len(kinds)])]


def vary_outage(faults: list[FaultSpec], start_s: float, boards: Sequence[str], random: Random) -> Iterator[FaultSpec]:
    """All its faults are stretched and moved to other boards alike, so that it stays the same kind of outage."""
    factor = 1.0 if any(fault.kind in FIXED_LENGTH_KINDS for fault in faults) else random.choice(LENGTH_FACTORS)
    has_other_boards = random.random() < OTHER_BOARDS_SHARE and not any(fault.kind in ROLE_KINDS for fault in faults)
    new_names = dict(zip(boards, random.sample(boards, len(boards)), strict=True)) if has_other_boards else {}
    for fault in faults:
        moved = fault.restrict_to_boards(lambda names: tuple(new_names.get(name, name) for name in names)) or fault
        if has_other_boards and len(faults) == 1 and moved.select == "all" and moved.kind not in WHOLE_CLUSTER_KINDS:
            moved = replace(moved, select=tuple(sorted(random.sample(boards, random.randint(1, len(boards))))))
        for_s = fault.for_s and min(max(MIN_LENGTH_S, factor * fault.for_s), max(MAX_LENGTH_S, fault.for_s))
        if join_s := fault.parameters.get("join_s"):
            new_join_s = round(min(max(MIN_JOIN_S, join_s * random.uniform(*JOIN_FACTORS)), MAX_JOIN_S), 1)
            moved = replace(moved, parameters={**fault.parameters, "join_s": new_join_s})
            for_s += max(0.0, new_join_s - join_s)
        if fault.kind == "cut_mid_write" and _is_place_open(fault):
            place = draw_place_of_cut(random.choice(SAVE_LENGTHS), random)
            moved = replace(moved, parameters={**fault.parameters, **place})
        at_s = start_s + factor * (fault.at_s - faults[0].at_s)
        yield replace(moved, at_s=round(at_s, 3), for_s=round(for_s, 3), jitter_s=0.0)


def _is_place_open(cut: FaultSpec) -> bool:
    return all(cut.parameters.get(key.name) == key.default for key in KINDS[cut.kind].parameters)


def draw_place_of_cut(operation_count: int, random: Random) -> dict[str, int]:
    """The parameters of a `cut_mid_write` that comes anywhere in a save of so many flash operations."""
    from ..labs.components.flash_image import BLOCK_BYTES, PAGE_BYTES  # that module needs Linux, as projects do

    byte = random.choice((0, random.randrange(1, PAGE_BYTES), BLOCK_BYTES))  # before, inside or after the operation
    return {"operation": random.randint(1, operation_count), "byte": byte}


def _vary_input(
    entry: BoardInput,
    under_test: UnderTest,
    spans_s: Sequence[tuple[float, float]],
    boards: Sequence[str],
    random: Random,
) -> Iterator[BoardInput]:
    """Gives it once inside each outage, and some more times around it."""
    if entry.is_lasting:
        yield entry
        return
    targets = list_input_targets(entry, under_test, boards)
    for start_s, end_s in spans_s:
        for margin_s in (0.0, *[INPUT_MARGIN_S] * random.randint(0, MAX_EXTRA_INPUTS)):
            at_s = round(random.uniform(max(0.0, start_s - margin_s), end_s + margin_s), 3)
            yield draw_single_input(entry, at_s, targets, random)


def list_input_targets(entry: BoardInput, under_test: UnderTest, boards: Sequence[str]) -> Sequence[str]:
    has_roles = under_test.programs or under_test.board_files or under_test.needs
    return entry.boards or (boards[:1] if has_roles else boards)


def draw_single_input(entry: BoardInput, at_s: float, targets: Sequence[str], random: Random) -> BoardInput:
    """One of the things that the entry gives, once, and to one of these boards."""
    text = (random.choice(entry.text),) if entry.text else ()
    level = random.choice((entry.level, 1 - entry.level)) if entry.flips else entry.level
    once = replace(entry, each_fault=False, every_s=0.0, throughout=False, times=())
    return replace(once, level=level, at_s=at_s, boards=(random.choice(targets),), text=text)
