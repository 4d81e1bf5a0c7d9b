"""Checks plans and flashing against a bench's [safety] budgets, before anything is done to a board.

A budget that ran out in the middle of a campaign would end it with a rig failure, so the plan is checked first. The
ledger keeps the counts; this module predicts them. Must not switch or flash.
"""

from __future__ import annotations

import time
import uuid
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence

from ...config.campaign.plan_part import PlanPart
from ...config.campaign.planner import Plan
from ...config.faults.kinds import OFF_WHEN_TRIGGERED, POWERS_OFF, UPGRADE, kinds_where
from ...config.faults.planned import PlannedFault
from ...config.rig.boards import load_board_model
from ...config.rig.file import Rig
from ...config.rig.ledger import BLOCK_BYTES, DAY_S, FlashWearCounter, WearLedger
from ...errors import RigError
from ...hardware.flashing.board_image import JOURNAL_BLOCKS
from ...hardware.flashing.build import build_firmware
from ...hardware.flashing.session import FlashResult, FlashTarget

MIN_PAUSE_BETWEEN_RUNS_S = 5.0  # for collecting, flashing and booting
ENTRY_PERIOD_S = 2.0  # a run that is killed loses the erases of so many seconds
SINGLE_CUT_KINDS = kinds_where(lambda kind: kind.power_effect in (POWERS_OFF, OFF_WHEN_TRIGGERED))
FLASHING_KINDS = kinds_where(lambda kind: kind.handler == UPGRADE)


def require_cut_budget(plan: Plan, rig: Rig) -> None:
    """Raises RigError if the plan, started now, would cut or flash a board more often than the budgets allow."""
    assert rig.safety is not None
    ledger, requester = WearLedger(rig.source, rig.safety), f"campaign {plan.campaign}"
    ledger.require_cut_budget(_planned_cuts_s(plan, rig), requester)
    if upgrade_erases := _planned_upgrade_erases(plan):
        rated_erases = {board: lifetime_erase_limit(rig.board(board).model) for board in upgrade_erases}
        ledger.require_erase_budget(
            upgrade_erases + Counter(dict.fromkeys(upgrade_erases, JOURNAL_BLOCKS)), rated_erases, requester
        )


def can_afford_cuts(faults: Iterable[PlannedFault], boards: Sequence[str], rig: Rig) -> bool:
    """Whether the budgets allow these faults now. boards: those that a fault may choose."""
    assert rig.safety is not None
    cuts_s: dict[str, list[float]] = defaultdict(list)
    for fault in faults:
        for board in fault.boards or boards:
            cuts_s[board] += [time_s - fault.at_s for time_s in _power_cut_times_s(fault)]
    try:
        WearLedger(rig.source, rig.safety).require_cut_budget(cuts_s, "")
    except RigError:
        return False
    return True


def _planned_upgrade_erases(plan: Plan) -> Counter[str]:
    """The erases of the faults that flash a board in mid-run."""
    erases: Counter[str] = Counter()
    for fault in (fault for fault in plan.faults if fault.kind in FLASHING_KINDS):
        for board in (board for board in plan.boards if board.name in fault.boards or not fault.boards):
            files = build_firmware(load_board_model(board.model)).files
            erases[board.name] += JOURNAL_BLOCKS + sum(_blocks_for_file(len(file.data)) for file in files)
    return erases


def require_study_budget(plans: Iterable[Plan], rig: Rig) -> None:
    """Raises RigError if these plans, run back to back from now, would exceed a budget of cuts or of erases.

    Of erases, only those for each run's new journal and for upgrades are known in advance.
    """
    assert rig.safety is not None
    cuts_s: dict[str, list[float]] = defaultdict(list)
    erases_in_first_day: Counter[str] = Counter()
    start_s = 0.0
    for plan in plans:
        for board, times_s in _planned_cuts_s(plan, rig).items():
            cuts_s[board] += [start_s + time_s for time_s in times_s]
            if PlanPart.of(plan.subject).is_flashed and start_s < DAY_S:
                erases_in_first_day[board] += JOURNAL_BLOCKS
        erases_in_first_day += _planned_upgrade_erases(plan) if start_s < DAY_S else Counter()
        start_s += plan.duration_s + MIN_PAUSE_BETWEEN_RUNS_S
    ledger = WearLedger(rig.source, rig.safety)
    ledger.require_cut_budget(cuts_s, "the study")
    rated_erases = {board: lifetime_erase_limit(rig.board(board).model) for board in erases_in_first_day}
    ledger.require_erase_budget(erases_in_first_day, rated_erases, "the study")


def _planned_cuts_s(plan: Plan, rig: Rig) -> dict[str, list[float]]:
    all_boards = tuple(board.name for board in plan.boards)
    # Every run begins with one cut of each microcontroller.
    planned_cuts_s: dict[str, list[float]] = {name: [] if name in rig.computers else [0.0] for name in all_boards}
    for fault in plan.faults:
        for board in fault.boards or all_boards:  # some faults choose their boards only during the run
            planned_cuts_s[board] += _power_cut_times_s(fault)
    return {board: sorted(times_s) for board, times_s in planned_cuts_s.items()}


def _power_cut_times_s(fault: PlannedFault) -> list[float]:
    """The times, in seconds, at which the fault cuts the power of each of its boards."""
    if fault.kind in SINGLE_CUT_KINDS:
        return [fault.at_s]
    if fault.kind == "power_flap":
        period_s = float(fault.parameters.get("period_s", 0.3))
        return [fault.at_s + flap * period_s for flap in range(int(fault.parameters.get("times", 3)))]
    return []


def require_erase_budget(ledger: WearLedger, targets: Sequence[FlashTarget]) -> None:
    """Raises RigError if writing all of these files could exceed a board's erase budget."""
    planned_erases = {
        target.board: JOURNAL_BLOCKS + sum(_blocks_for_file(len(file.data)) for file in target.firmware.files)
        for target in targets
    }
    ledger.require_erase_budget(
        planned_erases, {target.board: lifetime_erase_limit(target.model.name) for target in targets}, "flashing"
    )


def record_flash_erases(ledger: WearLedger, targets: Sequence[FlashTarget], results: Sequence[FlashResult]) -> None:
    """Counts the erases that flashing took: each file's blocks and directory entry, and a new journal's blocks."""
    sizes: Mapping[str, Mapping[str, int]] = {
        target.board: {file.path: len(file.data) for file in target.firmware.files} for target in targets
    }
    erases = {
        result.board: JOURNAL_BLOCKS * (result.genesis or result.awaits_readmission)
        + sum(_blocks_for_file(sizes[result.board].get(path, 0)) for path in result.written)
        + len(result.removed)
        for result in results
    }
    ledger.record_erases({board: count for board, count in erases.items() if count})


class EraseWatch:
    """Enters a run's erases into the ledger while it goes on."""

    def __init__(self, rig: Rig, ledger: WearLedger, counter: FlashWearCounter) -> None:
        self._rig, self._ledger, self._counter = rig, ledger, counter
        self._run_id = rig.use.id if rig.use else uuid.uuid4().hex
        self._entered: dict[str, int] = {}
        self._due_s = 0.0

    def enter_erases(self) -> None:
        self._entered = self._counter.erases_by_board()
        self._ledger.record_erases(self._entered, self._run_id)

    def require_budget(self) -> None:
        """Raises RigError once a board has spent its budget. It may be called as often as the run likes."""
        if time.monotonic() < self._due_s or self._counter.erases_by_board() == self._entered:
            return
        self._due_s = time.monotonic() + ENTRY_PERIOD_S
        self.enter_erases()
        models = {board.name: board.model for board in self._rig.boards if self._entered.get(board.name)}
        rated_erases = {name: lifetime_erase_limit(model) for name, model in models.items() if model}
        self._ledger.require_erase_budget(dict.fromkeys(rated_erases, 0), rated_erases, "the run is stopped")


def lifetime_erase_limit(model_name: str) -> int:
    """The lifetime erases of this model's flash, summed over the journal's blocks, which are the ones that wear."""
    return load_board_model(model_name).erase_cycles * JOURNAL_BLOCKS


def _blocks_for_file(size_bytes: int) -> int:
    return -(-size_bytes // BLOCK_BYTES) + 1
