"""Refuses plans that a bench cannot carry out, before anything is done to it."""

from __future__ import annotations

from typing import cast

from ...config.campaign.planner import Plan
from ...config.faults.kinds import CHIP_ONLY_KINDS, SUPPLY_KINDS
from ...config.rig.boards import COMPUTER_MODEL
from ...config.rig.file import Rig
from ...config.rig.ledger import SafetySpec
from ...config.rig.outlets import open_outlets
from ...config.rig.usb_ports import can_reset_by_rts
from ...config.rig.wired import PROMPT_KINDS, find_board_voltage_supply, needs_outlet
from ...contracts import Adjustable
from ...errors import UnsupportedFaultError, UsageError
from ...hardware.gateway.setup import SERIAL_TOOL
from . import describe_uncuttable_computer
from .budgets import require_cut_budget
from .qualify import require_proven_outlets


def validate_bench_plan(plan: Plan, rig: Rig, *, trust_switches: bool) -> None:
    """Raises UsageError or RigError if the plan lacks wiring, budget or (unless `trust_switches`) verified switches."""
    require_wiring(plan, rig)
    require_safe_voltages(plan, rig)
    if not trust_switches:
        require_proven_outlets(plan, rig)
    require_cut_budget(plan, rig)


def require_wiring(plan: Plan, rig: Rig) -> None:
    """Raises UsageError if the plan needs what a board that is a computer lacks: an outlet, or wires to its flash."""
    for fault in plan.faults:
        candidates = set(fault.boards or [board.name for board in plan.boards])  # some are chosen during the run
        if (
            fault.kind in CHIP_ONLY_KINDS
            and fault.kind not in PROMPT_KINDS
            and (affected := candidates & set(rig.computers))
        ):
            raise UnsupportedFaultError(
                f"fault {fault.id} ({fault.kind}) may hit {', '.join(sorted(affected))}, a {COMPUTER_MODEL}:"
                " nothing is wired to its flash. Let the campaign select other boards, or quarantine it: brownout rig"
                " set-aside"
            )
        for board in sorted(candidates & set(rig.computers)) if needs_outlet(fault.kind) else ():
            if obstacle := describe_uncuttable_computer(rig, board):
                raise UnsupportedFaultError(
                    f"fault {fault.id} ({fault.kind}) may cut the power of {board}, {obstacle}. To run without it, let"
                    f' the campaign select other boards, or pass --where "not {COMPUTER_MODEL}"'
                )


def require_safe_voltages(plan: Plan, rig: Rig) -> None:
    """Raises UsageError if the plan would set a voltage above a board's limit."""
    safety = rig.safety or SafetySpec()
    for fault in plan.faults:
        if fault.kind not in SUPPLY_KINDS:
            continue
        volts = [float(fault.parameters[name]) for name in ("to_v", "dip_v") if name in fault.parameters]
        requested_v = max(volts)
        for board in rig.boards:
            supply_spec = find_board_voltage_supply(board, rig.place.outlets)
            if (
                board.name not in (fault.boards or [planned_board.name for planned_board in plan.boards])
                or supply_spec is None
            ):
                continue
            if requested_v > (max_v := safety.voltage_limit_v(supply_spec.volts or 0.0)):
                raise UsageError(
                    f"fault {fault.id} ({fault.kind}) would set {requested_v:g} V,"
                    f" and {board.name} may get {max_v:g} V "
                    "at most: use a lower voltage, or raise `most_volts` in [safety] of the rig file if the board "
                    "tolerates it"
                )
            for step_v in volts:
                cast("Adjustable", open_outlets(supply_spec)).set(1, step_v)


def boards_without_reset_pin(rig: Rig) -> set[str]:
    """The boards that the jig would reset by serial control lines, which their USB ports do not have."""
    if not any(argument.rpartition("/")[2] == SERIAL_TOOL for argument in rig.place.jig.get("reset", ())):
        return set()
    return {board.name for board in rig.boards if can_reset_by_rts(board) is False}
