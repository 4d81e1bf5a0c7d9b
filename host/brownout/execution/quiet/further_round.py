"""Carries out the further round that config/campaign/further_round.py has planned. Must not judge."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace

from ...config.campaign.further_round import FurtherHeal
from ..faults.injector import FaultInjector
from .heals import HealWatch

WRITE_AHEAD_S = 0.1  # the time that a write gets before its board is hit


def run_further_round(
    heals: Iterable[FurtherHeal],
    injector: FaultInjector,
    heal_watch: HealWatch,
    wait_for_boards: Callable[[float], None],
) -> None:
    """wait_for_boards: returns once no fault is left, no heal is awaited, and the boards serve again.

    It is given the time of the campaign at which the faults are due to end.
    """
    # A further fault could repair boards that the schedule has left broken, as a restart often does. So each one comes
    # only if the boards have agreed, and otherwise the end of the run sees them as they are.
    heal_watch.begin_rest()
    wait_for_boards(0.0)
    for heal in heals:
        if heal_watch.missed_heals or injector.errors or injector.stop.is_set():
            return
        at_s = injector.campaign_clock.elapsed_s() + WRITE_AHEAD_S
        faults = tuple(replace(fault, at_s=at_s) for fault in heal.faults)
        if not heal.is_quiet:
            heal_watch.write_ahead_of(faults)
        heal_watch.expect(faults, is_quiet=heal.is_quiet)
        for fault in faults:
            injector.schedule_fault(fault)
        wait_for_boards(faults[0].end_s)
