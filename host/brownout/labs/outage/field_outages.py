"""Plans the outages that devices most often fail in the field, as far as the boards, the rig and the time allow."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from ...config.campaign.file import Campaign, FaultSpec
from ...config.campaign.under_test import MAX_AWAITED_KEEP_ALIVE_S, time_to_notice_s
from ...config.faults.kinds import POWER_FAULTS, ROAMING
from ...contracts import Support

PAUSE_S = 3.0  # between two outages; each also waits until the boards have recovered from the last
POWER_OFF_S = 2.0
OUTAGE_S = 5.0  # for an outage that only has to be noticed
# How long firmware may wait for an answer or for Wi-Fi before it gives up. An outage at boot has to last longer.
CONNECT_TIMEOUT_S, WIFI_TIMEOUT_S = 12.0, 20.0
LONG_OUTAGE_S, LONG_OUTAGE_TRIES = 30.0, 15  # it lasts until both are reached, for firmware that counts either
NIGHT_OUTAGE_S = 300.0
RECONNECT_COUNT = 25
MAX_WATCHED_KEEP_ALIVE_S = 15  # with a longer one, a board that keeps giving up its connections takes too long to show
FLICKER_COUNT = 7  # firmware takes from three to seven quick power cycles for a factory reset
MAX_FLICKER_ON_S = 4.0  # and a longer time between two of them for normal use
TIME_BUDGET_S, SLOW_TIME_BUDGET_S = 420.0, 620.0
VAIN_WRITE_WAIT_S = 30.0  # how long `cut_mid_write` waits for a board that does not write
MAX_QUICK_PERIOD_S = 2.0
# What an outage is worth. The least valuable ones are left out until the rest fit into the budget.
ALWAYS, IMPORTANT, USEFUL, SPARE = range(4)


@dataclass(frozen=True)
class FaultTargets:
    """What faults can do to the boards. connected, resettable: the boards that use the network, or can be reset.

    connect_s: how long they take from power-on to their login at the broker.
    has_wifi_switch: whether `roaming` really takes their Wi-Fi away.
    retained_command: the topic and the text of a message that may be left retained for them.
    holds_connection: they do not connect anew for each report.
    period_s: the usual time between two signs of work. long_outage_s: a length that the user has asked for.
    writes_flash: they were seen to write to emulated flash while they work.
    """

    boards: Sequence[str]
    connected: Collection[str]
    resettable: Collection[str]
    support: Mapping[str, Support]
    connect_s: float = 5.0
    has_wifi_switch: bool = False
    retained_command: tuple[str, str] | None = None
    keep_alive_s: int = 0
    holds_connection: bool = True
    period_s: float = 1.0
    long_outage_s: float = 0.0
    writes_flash: bool = False

    def supports(self, kind: str) -> bool:
        return self.support[kind] is not Support.ABSENT


@dataclass(frozen=True)
class PlannedOutage:
    """Faults that begin together. calm_before_s, calm_after_s: how long the boards are left alone around them."""

    faults: Sequence[FaultSpec]
    worth: int = USEFUL
    calm_before_s: float = 0.0
    calm_after_s: float = PAUSE_S

    @property
    def planned_s(self) -> float:
        return self.calm_before_s + max(map(_duration_s, self.faults)) + self.calm_after_s

    def estimate_s(self, targets: FaultTargets) -> float:
        """With the time that sound boards take to notice it, and to show that they work again."""
        waiting_s = 2 * targets.period_s + 4
        for fault in self.faults:
            if fault.kind in POWER_FAULTS:
                waiting_s += targets.connect_s
            if fault.kind == "cut_mid_write" and targets.supports(fault.kind) and not targets.writes_flash:
                waiting_s += VAIN_WRITE_WAIT_S
            if (
                fault.kind == "isolate"
                and targets.holds_connection
                and targets.keep_alive_s <= MAX_AWAITED_KEEP_ALIVE_S
            ):
                waiting_s += max(0.0, time_to_notice_s(targets.keep_alive_s) - fault.for_s)
            repeats = fault.parameters.get("tries") or (fault.kind == "broker_drop" and fault.parameters["times"])
            waiting_s += max(0.0, repeats * (targets.period_s + 0.5) - fault.for_s)
        return self.planned_s + max(0.0, waiting_s - self.calm_after_s)


def schedule_outages(
    campaign: Campaign, first_outages: Sequence[PlannedOutage], targets: FaultTargets, reserved_s: float = 0.0
) -> Campaign:
    """Returns the campaign with these outages and those of the field, one after the other.

    reserved_s: the time for faults that are added later. Only spare outages give way to them.
    """
    outages = [*first_outages, *_plan_field_outages(targets)]
    if outages and _is_watched_for_restlessness(targets):  # how long it holds a connection if nothing happens
        outages[0] = replace(outages[0], calm_before_s=2 * targets.keep_alive_s + 4)
    budget_s = (TIME_BUDGET_S if targets.period_s <= MAX_QUICK_PERIOD_S else SLOW_TIME_BUDGET_S) + targets.long_outage_s
    chosen_indexes = {index for index, outage in enumerate(outages) if outage.worth == ALWAYS}
    for index in sorted(range(len(outages)), key=lambda index: outages[index].worth):
        limit_s = budget_s - reserved_s if outages[index].worth == SPARE else budget_s
        if sum(outages[other].estimate_s(targets) for other in chosen_indexes | {index}) <= limit_s:
            chosen_indexes.add(index)
    faults, at_s = [], 1.0
    for outage in (outages[index] for index in sorted(chosen_indexes)):
        faults += [replace(fault, at_s=at_s + outage.calm_before_s) for fault in outage.faults]
        at_s = round(at_s + outage.planned_s)
    return replace(campaign, faults=tuple(faults), duration_s=float(at_s))


def plan_long_outage(targets: FaultTargets, for_s: float) -> list[FaultSpec]:
    """Refused logins can be counted without privileges, unlike attempts at a closed port."""
    if targets.supports("broker_refuse"):
        return [_make_fault("broker_refuse", for_s, reason="unavailable", tries=LONG_OUTAGE_TRIES)]
    return [_make_fault("broker_kill", for_s)] if targets.supports("broker_kill") else []


def calm_after_dead_connection_s(targets: FaultTargets) -> float:
    """Time to notice it, and then to give up three further connections."""
    keep_alive_s = targets.keep_alive_s
    return time_to_notice_s(keep_alive_s) + 3 * (keep_alive_s + 2) if _is_watched_for_restlessness(targets) else PAUSE_S


def describe_omissions(campaign: Campaign, targets: FaultTargets) -> str:
    """A note on the kinds of outage for which the boards are too slow, or an empty string."""
    planned = {
        _name_outage([other for other in campaign.faults if other.at_s == fault.at_s]) for fault in campaign.faults
    }
    usual_names = (_name_outage(outage.faults) for outage in _plan_field_outages(targets) if outage.worth != SPARE)
    missing = [name for name in usual_names if name not in planned]
    if targets.connected and targets.holds_connection and targets.supports("isolate"):
        if "isolate" not in planned:
            missing.insert(0, "isolate (a dead connection)")
        elif targets.keep_alive_s > MAX_WATCHED_KEEP_ALIVE_S:
            missing.append("the quiet time after isolate, which shows endless reconnects")
    if campaign.nemesis is None and missing:
        return f"these boards take long to show a recovery, so the campaign leaves out: {'; '.join(missing)}"
    return ""


def _name_outage(faults: Sequence[FaultSpec]) -> str:
    reason = faults[0].parameters.get("reason")
    return " with ".join(fault.kind for fault in faults) + (f" ({reason})" if reason else "")


def _is_watched_for_restlessness(targets: FaultTargets) -> bool:
    return bool(targets.connected) and targets.holds_connection and 0 < targets.keep_alive_s <= MAX_WATCHED_KEEP_ALIVE_S


def _duration_s(fault: FaultSpec) -> float:
    return float(fault.for_s or fault.parameters.get("times", 0) * fault.parameters.get("period_s", 0))


def _plan_field_outages(targets: FaultTargets) -> list[PlannedOutage]:
    connected = tuple(board for board in targets.boards if board in targets.connected)
    outages = [*_plan_network_outages(targets, connected), *_plan_boots(targets, connected)] if connected else []
    # Last, since firmware that fails here has lost its settings.
    on_s = min(MAX_FLICKER_ON_S, max(1.0, round(targets.connect_s + 0.5, 1)))
    outages.append(PlannedOutage([_make_fault("power_flap", 0.0, "all", times=FLICKER_COUNT, period_s=2 * on_s)]))
    return [outage for outage in outages if outage.faults and all(targets.supports(f.kind) for f in outage.faults)]


def _plan_network_outages(targets: FaultTargets, connected: tuple[str, ...]) -> Iterator[PlannedOutage]:
    """No power is cut among these, so that whatever a reconnect leaks adds up."""
    yield PlannedOutage([_make_fault("broker_refuse", OUTAGE_S, reason="not authorised")], IMPORTANT)
    yield PlannedOutage([_make_fault("broker_refuse", OUTAGE_S, reason="no answer")], IMPORTANT)
    if targets.has_wifi_switch:
        yield PlannedOutage([_make_fault(ROAMING, OUTAGE_S + targets.period_s, connected)], IMPORTANT)
    if targets.holds_connection:
        yield PlannedOutage([_make_fault("broker_drop", float(RECONNECT_COUNT), times=RECONNECT_COUNT)])
    long_outage = plan_long_outage(targets, targets.long_outage_s or LONG_OUTAGE_S)
    yield PlannedOutage(long_outage, ALWAYS if targets.long_outage_s else USEFUL)


def _plan_boots(targets: FaultTargets, connected: tuple[str, ...]) -> Iterator[PlannedOutage]:
    resettable = tuple(board for board in connected if board in targets.resettable)
    if targets.supports("blackout"):
        restart = _make_fault("blackout", POWER_OFF_S, "all")
    elif resettable:
        restart = _make_fault("reset", 0.0, resettable)
    else:
        return
    boot_s = POWER_OFF_S + round(2 * targets.connect_s)
    yield PlannedOutage([_make_fault("broker_kill", boot_s + OUTAGE_S), restart], ALWAYS)
    yield PlannedOutage([_make_fault("broker_off", boot_s + CONNECT_TIMEOUT_S), restart])
    if targets.has_wifi_switch:
        yield PlannedOutage([_make_fault(ROAMING, boot_s + WIFI_TIMEOUT_S, connected), restart], IMPORTANT)
    if targets.retained_command is not None:  # long enough for three boots
        topic, text = targets.retained_command
        command = _make_fault("retained_command", 3 * boot_s + OUTAGE_S, connected, topic=topic, text=text)
        yield PlannedOutage([command, restart])


def _make_fault(
    kind: str, for_s: float, select: str | tuple[str, ...] | None = None, **parameters: object
) -> FaultSpec:
    return FaultSpec("fault", kind, 0.0, round(for_s, 1), select=select, parameters=parameters)
