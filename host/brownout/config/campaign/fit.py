"""Adapts a campaign to the available boards, which may be fewer, slower, or unable to do some of its faults.

    fit_campaign_to_rig(campaign, rig)  ->  (the adapted campaign, a note for each change; that of the times is last)

A campaign that already fits is returned unchanged. The number of boards is reduced only on a desk rig, or a bench with
`fit_campaigns`; elsewhere too few boards are an error. The campaign itself names the substitute for a fault
(`instead`). Must not make random choices: the planner makes those, from the seed.
"""

from __future__ import annotations

from dataclasses import replace
from math import ceil

from ...contracts import Support
from ...errors import UsageError
from ...protocols.registry import single_board_config
from ..faults import kinds
from ..rig.file import Rig
from ..rig.ledger import read_set_aside_boards
from ..rig.virtual_memory import PLAIN_ESP32_MODELS
from ..rig.wired import needs_outlet
from .board_settings import TIMING_KEYS
from .field_failures import CHURN_KEYS
from .file import CHECK_KEYS, MAX_DURATION_S, NEMESIS_KEYS, Campaign, CampaignPart, FaultSpec
from .network import abbreviate_boards
from .plan_part import PlanPart
from .steps import cut_steps, stretch_campaign
from .workload import WORKLOAD_KEYS, WorkloadPlan

MIN_VOTERS = 3  # a smaller cluster tolerates no failure
NO_FALLBACK = "nothing"
SUBSTITUTE_DURATION_S = 1.0  # if the fault that is replaced has no duration
MAX_REPEATED_FAULTS = 10_000  # each one waits in its own thread
TIME_KEYS = {name: key for name, key in TIMING_KEYS.keys.items() if key.stretch}


class TooFewBoardsError(UsageError):
    """A fault needs boards that the rig lacks, and the campaign does not allow it to be left out."""


def fit_campaign_to_rig(campaign: Campaign, rig: Rig) -> tuple[Campaign, tuple[str, ...]]:
    notes: list[str] = []
    if campaign.as_written is not None:
        campaign = replace(campaign, as_written=fit_campaign_to_rig(campaign.as_written, rig)[0])
    rig = rig.to_flash() if PlanPart.of(campaign.subject).is_flashed else rig
    campaign = PlanPart.of(campaign.subject).without_impossible_parts(campaign, rig, notes)
    campaign = substitute_unsupported_faults(campaign, rig, notes)
    if rig.place.fits_campaigns:
        campaign = _reduce_to_available_boards(campaign, rig, notes)
    campaign = _fit_load_to_boards(campaign, rig, notes)
    notes += _describe_differences(campaign, rig)
    campaign = fit_times_to_pace(campaign, rig, notes)
    return campaign, tuple(dict.fromkeys(notes))


def _describe_differences(campaign: Campaign, rig: Rig) -> list[str]:
    """What this rig does differently, although the campaign stays as it is."""
    notes = []
    if rig.place.is_wired and any(fault.parameters.get("board") == "running" for fault in campaign.faults):
        notes.append("bitrot stops a board first, since only its prompt reaches the flash of a real board")
    if campaign.sim and not rig.place.imports_firmware:
        notes.append("without [sim], which holds only in the simulator")
    if campaign.chance and rig.place.imports_firmware:
        notes.append(f"with the seed {campaign.chance['seed']}, which [chance] fixes")
    elif campaign.chance:
        notes.append("without [chance], which holds only in the simulator")
    if campaign.names and not {board.name for board in rig.boards}.issuperset(campaign.names):
        notes.append(f"the first boards stand for {abbreviate_boards(campaign.names)}, in this order")
    return notes


def fit_times_to_pace(campaign: Campaign, rig: Rig, notes: list[str]) -> Campaign:
    reason, slowdown = rig.pace
    if slowdown > 1 and sets_all_times(campaign):
        notes.append(f"not made {slowdown:g} times as slow, since it sets every time in [timing] itself: {reason}")
    elif slowdown > 1 and PlanPart.of(campaign.subject).can_slow_down:
        own_times = ", ".join(f"timing.{name}" for name in TIME_KEYS if name in campaign.timing)
        notes.append(f"{slowdown:g} times as slow: {reason}" + (f"; kept as set: {own_times}" if own_times else ""))
        campaign = _slow_down_except_own_times(campaign, slowdown)
    return campaign


def sets_all_times(campaign: Campaign) -> bool:
    """Whether it sets every time in [timing]. Then it was written for its boards, or has been slowed down already."""
    return all(name in campaign.timing for name in TIME_KEYS)


def _slow_down_except_own_times(campaign: Campaign, factor: float) -> Campaign:
    """Slows a campaign down, but keeps the times that it sets in [timing]."""
    slowed = slow_down_campaign(campaign, factor)
    timing = {**slowed.timing, **campaign.timing}
    # A probe must time out within its period, so a period that is kept may leave no room for a longer timeout.
    if timing["probe_timeout_ms"] >= timing["probe_period_ms"]:
        timing["probe_timeout_ms"] = single_board_config(campaign.timing).probe_timeout_ms
    return replace(slowed, timing=timing)


def _fit_load_to_boards(campaign: Campaign, rig: Rig, notes: list[str]) -> Campaign:
    """Leaves out the default spare clients on microcontrollers.

    Their waiting requests would take an ESP32's memory for WiFi, and keep Picos overloaded long after a fault.
    """
    if campaign.workload.spare_clients != WorkloadPlan.spare_clients or not PlanPart.of(campaign.subject).is_flashed:
        return campaign
    platforms = {model.platform for model in rig.board_models}
    platforms |= {"esp32"} if rig.place.heap in PLAIN_ESP32_MODELS else set()
    if rig.boards and all(board.psram for board in rig.boards):
        platforms.discard("esp32")
    platforms |= {"esp32" for board in rig.boards if not board.tls}  # the mock's boards have as little memory
    if platforms & {"esp32", "rp2"}:
        reason = "an ESP32 has too little memory" if "esp32" in platforms else "a Pico is too slow"
        notes.append(f"each client waits for its answer before it asks again, because {reason} for more requests")
        if campaign.document and "spare_clients" in campaign.document.get_table("workload", {}):
            default = WorkloadPlan.spare_clients  # campaigns that Brownout has saved spell it out
            notes.append(
                f"workload.spare_clients = {default} is the default, and acts as 0 here; any other number holds"
            )
        return replace(campaign, workload=replace(campaign.workload, spare_clients=0))
    return campaign


def substitute_unsupported_faults(campaign: Campaign, rig: Rig, notes: list[str]) -> Campaign:
    """Uses `instead` for each fault that the rig cannot do, and says so in `notes`."""
    faults = []
    support = dict(PlanPart.of(campaign.subject).fault_support(rig))
    if any(board.computer and not board.outlet for board in rig.for_campaigns):
        support |= dict.fromkeys(filter(needs_outlet, support), Support.ABSENT)
    replaced_kinds = {fault.kind for fault in campaign.faults if fault.instead not in (None, NO_FALLBACK)}
    for fault in campaign.faults:
        if fault.instead is None or support[fault.kind] is not Support.ABSENT:
            faults.append(fault)
        elif fault.instead == NO_FALLBACK:
            if fault.kind in replaced_kinds:  # then another note gives the reason, and this one says which fault
                notes.append(f"without the {fault.kind} at {fault.at_s:g} s")
            else:
                notes.append(f"without {fault.kind}, which this rig cannot do")
            campaign = _leave_out(campaign, fault, "this rig cannot do it")
        else:
            notes.append(f"{fault.instead} instead of {fault.kind}, which this rig cannot do")
            campaign = _note_substitute(campaign, f"{fault.instead} instead of {fault.kind}")
            substitute = kinds.KINDS[fault.instead]
            for_s = (fault.for_s or SUBSTITUTE_DURATION_S) if substitute.has_duration else 0.0
            is_lasting = kinds.FOR_GOOD in fault.parameters and fault.instead in kinds.LASTING_KINDS
            select = fault.select or substitute.default_selector
            faults.append(
                replace(
                    fault,
                    kind=fault.instead,
                    for_s=for_s,
                    select=select,
                    shape=None,
                    groups=None,
                    parameters={kinds.FOR_GOOD: True} if is_lasting else {},
                )
            )
    return campaign if len(notes) == 0 else replace(campaign, faults=tuple(faults))


def _note_substitute(campaign: Campaign, change: str) -> Campaign:
    return replace(campaign, substituted=tuple(dict.fromkeys((*campaign.substituted, change))))


def _leave_out(campaign: Campaign, fault: FaultSpec, reason: str) -> Campaign:
    """Notes a fault that the run will not have, so that its verdict can name it."""
    return replace(campaign, left_out=(*campaign.left_out, f"{fault.kind} at {fault.at_s:g} s ({reason})"))


def _reduce_to_available_boards(campaign: Campaign, rig: Rig, notes: list[str]) -> Campaign:
    set_aside = read_set_aside_boards(rig.source)
    available_boards = [board for board in rig.for_campaigns if board.name not in set_aside]
    available_count = len(available_boards)
    voter_count = min(campaign.voters, max(available_count, min(MIN_VOTERS, campaign.voters)))
    learner_count = max(0, min(campaign.learners, available_count - voter_count))
    networked_count = sum(board.mesh == "mqtt" for board in available_boards)
    serial_only_count = max(
        min(campaign.serial_only, voter_count + learner_count), voter_count + learner_count - networked_count
    )
    if (voter_count, learner_count) != (campaign.voters, campaign.learners):
        notes.append(f"{voter_count + learner_count} boards instead of {campaign.boards}")
    can_switch_power = rig.support["cut"] is not Support.ABSENT
    names = {f"b{number}" for number in range(1, campaign.boards + 1)}
    missing_boards = names - {board.name for board in available_boards}
    faults = []
    for fault in campaign.faults:
        restricted = _remove_boards_from_fault(fault, missing_boards, voter_count, can_switch_power)
        # With too few boards for any cluster, the planner says so.
        if restricted is None and fault.instead is None and available_count >= voter_count:
            available = abbreviate_boards([board.name for board in available_boards])
            raise TooFewBoardsError(
                f"campaign {campaign.name}: the {fault.kind} at {fault.at_s:g} s needs other boards than this rig's"
                f' {available}; add them, change its boards, or give it instead = "nothing"'
            )
        if restricted is None:
            notes.append(f"without each {fault.kind} that needs more boards")
            campaign = _leave_out(campaign, fault, "it needs more boards")
            continue
        if restricted.parameters.get("action") != fault.parameters.get("action"):
            campaign = _note_substitute(campaign, f"a halt instead of the power cut of {fault.kind}")
        faults.append(restricted)
    return replace(
        campaign, voters=voter_count, learners=learner_count, serial_only=serial_only_count, faults=tuple(faults)
    )


def _remove_boards_from_fault(
    fault: FaultSpec, missing_boards: set[str], voter_count: int, can_switch_power: bool
) -> FaultSpec | None:
    """Removes the missing boards from a fault, or returns None to drop it."""
    if fault.shape is not None and kinds.MIN_VOTERS_BY_SHAPE[fault.shape] > voter_count:
        return None
    restricted = fault.restrict_to_boards(lambda names: tuple(name for name in names if name not in missing_boards))
    if restricted is not None and kinds.KINDS[fault.kind].handler == kinds.TRAP and not can_switch_power:
        # Nothing could restore the power after the board had cut it.
        return replace(restricted, parameters={**restricted.parameters, "action": "halt"})
    return restricted


def with_duration(campaign: Campaign, duration_s: float) -> Campaign:
    """Changes a campaign's duration. A nemesis fills the new duration; listed faults are repeated or dropped."""
    if not 0.5 <= duration_s <= MAX_DURATION_S:
        raise UsageError(f"--for: {duration_s:g} s; allowed: from 0.5 s to {MAX_DURATION_S / 3600:g} h")
    as_written = campaign.as_written or campaign
    repetitions = range(ceil(duration_s / campaign.duration_s))
    repeated_faults = (
        replace(fault, at_s=fault.at_s + repetition * campaign.duration_s)
        for repetition in repetitions
        for fault in campaign.faults
        if not (repetition and kinds.FOR_GOOD in fault.parameters)
    )
    faults = tuple(fault for fault in repeated_faults if fault.needed_duration_s <= duration_s)
    if len(faults) > MAX_REPEATED_FAULTS:
        raise UsageError(
            f"--for: campaign {campaign.name!r} would have {len(faults)} faults; allowed: {MAX_REPEATED_FAULTS}."
            " For a long "
            "run, use a campaign with a [nemesis], such as the one that `brownout new outage --night` writes"
        )
    for fault in campaign.faults:
        if fault not in faults:
            campaign = _leave_out(campaign, fault, f"the run ends at {duration_s:g} s")
    cut_off_kinds = {fault.kind for fault in campaign.faults} - {fault.kind for fault in faults}
    campaign = replace(campaign, cut_off_kinds=tuple(sorted(cut_off_kinds)))
    campaign = CampaignPart.of(campaign.subject).with_other_duration(campaign)
    # Listed requests all stay, and late ones come at the end. A campaign without any would get a random load.
    cut = cut_steps(campaign, 0.0, duration_s, faults).doing(campaign.workload.operations)
    return replace(cut, duration_s=duration_s, as_written=as_written)


def slow_down_campaign(campaign: Campaign, factor: float) -> Campaign:
    """Multiplies all times of a campaign by `factor`, and divides the clients' load by its square."""
    config = single_board_config(campaign.timing)
    timing = {name: key.stretch_value(getattr(config, name), factor) for name, key in TIME_KEYS.items()}
    campaign = stretch_campaign(campaign, factor)
    return replace(
        campaign,
        timing={**campaign.timing, **timing},
        workload=WORKLOAD_KEYS.stretch(campaign.workload, factor),
        nemesis=campaign.nemesis and NEMESIS_KEYS.stretch(campaign.nemesis, factor),
        churn=campaign.churn and CHURN_KEYS.stretch(campaign.churn, factor),
        checks=CHECK_KEYS.stretch(campaign.checks, factor),
    )
