"""Tells whether a rig can run a campaign, and what it lacks otherwise. Must not contact the rig."""

from __future__ import annotations

from ..config.campaign.file import Campaign
from ..config.campaign.fit import TooFewBoardsError, fit_campaign_to_rig
from ..config.campaign.plan_part import PlanPart
from ..config.campaign.planner import Plan, plan
from ..config.rig.file import Rig
from ..contracts import Support
from ..errors import RigError, UsageError
from ..hardware.flashing.board_heap import STOCK_ESP32_HEAP, STOCK_ESP32_HEAP_1_30, require_enough_heap
from ..hardware.flashing.heap_needs import required_heap_kib
from ..util.plurals import inflect
from .bench import BenchSpec
from .run_part import RunPart

STOCK_HEAP_MODELS = ("esp32", "esp32-c3")  # without PSRAM, they have about the same memory


def find_what_rig_lacks(campaign: Campaign, rig: Rig) -> tuple[list[str], tuple[str, ...]]:
    """Returns what keeps the campaign from running, if anything, and the changes with which it would run."""
    try:
        fitted, notes = fit_campaign_to_rig(campaign, rig)
    except TooFewBoardsError:
        return [f"{campaign.boards} boards"], ()
    except UsageError:
        return ["boards with a `model`"], ()
    lacks = []
    if fitted.boards > rig.capacity:
        lacks.append(f"{fitted.boards} boards")
    subject = PlanPart.of(fitted.subject)
    support = subject.fault_support(rig)
    if kinds := [kind for kind in fitted.kinds if support[kind] is Support.ABSENT]:
        lacks.append(f"the {inflect(len(kinds), 'fault')} {', '.join(kinds)}")
    if fitted.sites is not None and not rig.place.creates_boards:
        lacks.append("a broker for each site")
    if fitted.under_test is not None and fitted.under_test.program and not rig.place.creates_boards:
        lacks.append("its firmware on the boards (`brownout flash --campaign` installs it)")
    if lacks:
        return lacks, notes
    try:
        run_plan = plan(fitted, rig, 1)
        RunPart.of(fitted.subject).validate_plan(run_plan, rig, trust_switches=True)
    except (UsageError, RigError) as error:
        if campaign.boards > rig.capacity:  # it cannot be made that small
            return [f"{campaign.boards} boards"], notes
        return [str(error).removeprefix(f"{rig.source}: ")], notes
    if not subject.is_flashed:
        return [], notes
    if lacks := _find_lack_of_heap(run_plan, fitted, rig, has_newest_release=True):
        return lacks, notes
    if _find_lack_of_heap(run_plan, fitted, rig, has_newest_release=False):
        return [], (*notes, "an ESP32 without PSRAM needs MicroPython 1.30 for it")
    return [], notes


def _find_lack_of_heap(run_plan: Plan, campaign: Campaign, rig: Rig, *, has_newest_release: bool) -> list[str]:
    """Takes an ESP32 or C3 without `psram` for a stock board. The flasher measures each, and has the last word."""
    for board in run_plan.boards:
        is_on_bench = isinstance(rig.place, BenchSpec)
        mqtt = {"tls": is_on_bench and rig.board(board.name).tls}
        imitates_esp32 = is_on_bench and board.model == "virtual" and not mqtt["tls"]  # on the mock bench
        may_be_small = board.model in STOCK_HEAP_MODELS or imitates_esp32
        can_free_bluetooth = has_newest_release and (board.model == "esp32" or imitates_esp32)
        if may_be_small and board.mesh == "mqtt" and rig.boards and not rig.board(board.name).psram:
            try:
                require_enough_heap(
                    board.name,
                    STOCK_ESP32_HEAP_1_30 if can_free_bluetooth else STOCK_ESP32_HEAP,
                    required_heap_kib,
                    campaign.protocols,
                    campaign.boards,
                    ("", ""),
                    mqtt,
                    has_recorder=bool(rig.board(board.name).flight),
                )
            except RigError:
                return [f"more memory than a stock ESP32 has{' with TLS' if mqtt['tls'] else ' on Wi-Fi'}"]
    return []
