"""Adds the outages that devices most often fail in the field to a campaign, as far as the boards and the rig allow."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from ...config.campaign.file import Campaign, FaultSpec
from ...config.faults.kinds import LOGIN_REFUSALS, ROAMING
from ...contracts import Support

PAUSE_S = 3.0  # between two outages; each also waits until the boards have recovered from the last
POWER_OFF_S = 2.0
OUTAGE_S = 5.0  # for an outage that only has to be noticed
# How long firmware may wait for an answer or for Wi-Fi before it gives up. An outage at boot has to last longer.
CONNECT_TIMEOUT_S, WIFI_TIMEOUT_S = 12.0, 20.0
FLICKER_COUNT = 7  # firmware takes from three to seven quick power cycles for a factory reset
MAX_FLICKER_ON_S = 4.0  # and a longer time between two of them for normal use


@dataclass(frozen=True)
class FaultTargets:
    """What faults can do to the boards. connected, resettable: the boards that use the network, or can be reset.

    connect_s: how long they take from power-on to their login at the broker.
    has_wifi_switch: whether `roaming` really takes their Wi-Fi away.
    retained_command: the topic and the text of a message that may be left retained for them.
    """

    boards: Sequence[str]
    connected: Collection[str]
    resettable: Collection[str]
    support: Mapping[str, Support]
    connect_s: float = 5.0
    has_wifi_switch: bool = False
    retained_command: tuple[str, str] | None = None

    def supports(self, kind: str) -> bool:
        return self.support[kind] is not Support.ABSENT


def add_field_outages(campaign: Campaign, targets: FaultTargets) -> Campaign:
    faults, at_s = list(campaign.faults), campaign.duration_s
    for outage in _plan_outages(targets):
        if all(targets.supports(fault.kind) for fault in outage):
            faults += [replace(fault, at_s=at_s) for fault in outage]
            at_s = round(at_s + max(map(_duration_s, outage)) + PAUSE_S)
    return replace(campaign, faults=tuple(faults), duration_s=at_s)


def _duration_s(fault: FaultSpec) -> float:
    return float(fault.for_s or fault.parameters.get("times", 0) * fault.parameters.get("period_s", 0))


def _plan_outages(targets: FaultTargets) -> Iterator[list[FaultSpec]]:
    """Yields groups of faults that begin together."""
    connected = tuple(board for board in targets.boards if board in targets.connected)
    if connected:
        yield from _plan_network_outages(targets, connected)
    # Last, since firmware that fails here has lost its settings.
    on_s = min(MAX_FLICKER_ON_S, max(1.0, round(targets.connect_s + 0.5, 1)))
    yield [_make_fault("power_flap", 0.0, "all", times=FLICKER_COUNT, period_s=2 * on_s)]


def _plan_network_outages(targets: FaultTargets, connected: tuple[str, ...]) -> Iterator[list[FaultSpec]]:
    yield [_make_fault("broker_refuse", OUTAGE_S, reason=LOGIN_REFUSALS[0])]
    if targets.has_wifi_switch:
        yield [_make_fault(ROAMING, OUTAGE_S, connected)]
    resettable = tuple(board for board in connected if board in targets.resettable)
    if targets.supports("blackout"):
        restart = _make_fault("blackout", POWER_OFF_S, "all")
    elif resettable:
        restart = _make_fault("reset", 0.0, resettable)
    else:
        return
    boot_s = POWER_OFF_S + round(2 * targets.connect_s)
    yield [_make_fault("broker_kill", boot_s + OUTAGE_S), restart]
    yield [_make_fault("broker_off", boot_s + CONNECT_TIMEOUT_S), restart]
    if targets.has_wifi_switch:
        yield [_make_fault(ROAMING, boot_s + WIFI_TIMEOUT_S, connected), restart]
    if targets.retained_command is not None:  # long enough for three boots
        topic, text = targets.retained_command
        yield [_make_fault("retained_command", 3 * boot_s + OUTAGE_S, connected, topic=topic, text=text), restart]


def _make_fault(
    kind: str, for_s: float, select: str | tuple[str, ...] | None = None, **parameters: object
) -> FaultSpec:
    return FaultSpec("fault", kind, 0.0, for_s, select=select, parameters=parameters)
