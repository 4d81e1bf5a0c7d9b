"""Turns a seed into a run: an adversary attacks the boards (adversary/), or a run is drawn with a theme (swarm.py).

Some seeds first try other ways (first_tries.py). The same campaign and seed give the same run anywhere, so a violation
can be reproduced from its seed.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from random import Random
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from ..config.campaign.file import Campaign
from ..config.campaign.fit import slow_down_campaign, substitute_unsupported_faults
from ..config.campaign.planner import Plan, load_code_of, plan
from ..config.rig.file import Rig, choose_boards
from ..errors import RigError
from ..history.types import Check, Verdict
from ..labs.simulated.network import NetworkNoise
from ..labs.simulated.runs import Simulated, simulate
from ..protocols.registry import single_board_config
from .adversary.attack import Attack
from .assumptions import pin_settings
from .blame import are_settings_to_blame, shows_hang
from .custom_protocols import (
    custom_protocol_names,
    has_own_code,
)
from .first_tries import try_first
from .outage_variations import draw_outage_campaign
from .swarm import SwarmRun, draw_swarm_run
from .themes import ADVERSARY_THEME, choose_theme

if TYPE_CHECKING:
    from .adversary.applications.attack import ApplicationAttack

UNREPEATED = "repetition"  # in place of a check's name, for a violation that its record did not repeat
THEME_PERIOD = 5  # with a user's code, one seed in so many has a theme in place of the adversary
VARIATION_PERIOD = 10  # the same for an application and its own outages, whose runs are several times as long
DrawnRun: TypeAlias = "Attack | ApplicationAttack | SwarmRun"


def draw_seed(campaign: Campaign, rig: Rig, seed: int) -> DrawnRun:
    """Decides between the adversary and a theme, and draws what that needs.

    A user's code gets the adversary in most seeds. The others keep the campaign's own kinds of fault, and odd clients.
    """
    campaign = replace(substitute_unsupported_faults(campaign, rig, []), chance={}, steps=())
    load_code_of(campaign)
    if campaign.under_test is not None:
        from .adversary.applications.attack import ApplicationAttack, can_attack_application  # it is slow to import

        turn, remainder = divmod(seed, VARIATION_PERIOD) if can_attack_application(campaign, rig) else (seed, 0)
        if remainder:
            return ApplicationAttack(campaign, rig, seed)
        boards = [board.name for board in choose_boards(rig, campaign.name, campaign.voters, 0, 0)]
        return SwarmRun(draw_outage_campaign(campaign, boards, turn), NetworkNoise())
    can_attack = rig.place.imports_firmware and campaign.boards > 1
    if can_attack and has_own_code(campaign):
        turn, remainder = divmod(seed, THEME_PERIOD)
        return Attack(campaign, rig, seed) if remainder else _draw_themed_run(rig, campaign, turn)
    if can_attack and choose_theme(campaign, seed, Random(seed)).name == ADVERSARY_THEME:
        return Attack(campaign, rig, seed)
    return _draw_themed_run(rig, campaign, seed)


def draw_run_for_rig(rig: Rig, campaign: Campaign, seed: int) -> SwarmRun:
    """Returns this seed's run as a campaign. What an adversary does is known only once it has been simulated."""
    find = try_first(campaign, rig, seed)
    if find.campaign is not None:
        return SwarmRun(find.shorten().campaign if find.shorten else find.campaign, NetworkNoise())
    drawn = draw_seed(campaign, rig, seed)
    if not isinstance(drawn, SwarmRun) or _draws_own_options(campaign, rig):
        with suppress(RigError):  # boards that do not start fail in the same way when the campaign is run
            drawn = simulate_seed(campaign, drawn, rig, seed).drawn
    return drawn if isinstance(drawn, SwarmRun) else SwarmRun(drawn.campaign, NetworkNoise(), drawn.campaign.duration_s)


def _draw_themed_run(rig: Rig, campaign: Campaign, seed: int) -> SwarmRun:
    """Draws a run, slowed down to the pace of the rig's boards."""
    run = draw_swarm_run(campaign, seed)
    if not rig.place.imports_firmware:  # only the simulator can age a board
        run = replace(run, noise=replace(run.noise, aged=False))
    if any(model.platform == "rp2" for model in rig.board_models):
        run = replace(run, campaign=_limit_to_pace_of(campaign, run.campaign))
    _reason, slowdown = rig.pace
    if slowdown == 1:
        return run
    until_s = run.noise.until_s
    interval_ms = run.noise.spell_ms * slowdown
    noise = replace(run.noise, until_s=None if until_s is None else until_s * slowdown, spell_ms=interval_ms)
    return replace(run, campaign=slow_down_campaign(run.campaign, slowdown), noise=noise)


def _limit_to_pace_of(campaign: Campaign, drawn: Campaign) -> Campaign:
    """Undoes all that was drawn to be quicker or heavier than the campaign. A Pico has no processor time to spare."""
    usual_config, usual_load = single_board_config(campaign.timing), campaign.workload
    timing = {
        name: max(value, getattr(usual_config, name)) if name.endswith("_ms") else value
        for name, value in drawn.timing.items()
    }
    options = {
        protocol: {name: value for name, value in values.items() if not name.endswith("_ms")}
        | {name: value for name, value in campaign.options.get(protocol, {}).items() if name.endswith("_ms")}
        for protocol, values in drawn.options.items()
    }
    load = {
        name: min(getattr(drawn.workload, name), getattr(usual_load, name))
        for name in ("clients", "operations_per_s", "rumours_per_s")
    }
    return replace(drawn, timing=timing, options=options, workload=replace(drawn.workload, **load))


def plan_seed(campaign: Campaign, rig: Rig, seed: int) -> tuple[Plan, NetworkNoise]:
    """Returns the plan and the noise for this seed. Raises UsageError if no run can be drawn from the campaign."""
    run = draw_run_for_rig(rig, campaign, seed)
    return plan(run.campaign, rig, seed), run.noise


class SeedRun(NamedTuple):
    drawn: DrawnRun
    simulated: Simulated
    is_redrawn: bool


def _draws_own_options(campaign: Campaign, rig: Rig) -> bool:
    return bool(custom_protocol_names(campaign)) and rig.place.imports_firmware


def simulate_seed(campaign: Campaign, drawn: DrawnRun, rig: Rig, seed: int) -> SeedRun:
    """If the drawn settings are to blame for a violation, the seed is drawn again with the user's own."""
    simulated = _simulate_drawn_run(drawn, rig, seed)
    if simulated.verdict == "invalid" and _draws_own_options(campaign, rig) and not shows_hang(simulated):
        pinned = pin_settings(campaign, drawn.campaign)
        if are_settings_to_blame(pinned, drawn.campaign, simulated, rig, seed):
            drawn = draw_seed(pinned, rig, seed)
            return SeedRun(drawn, _simulate_drawn_run(drawn, rig, seed), True)
    return SeedRun(drawn, simulated, False)


def _simulate_drawn_run(drawn: DrawnRun, rig: Rig, seed: int) -> Simulated:
    if isinstance(drawn, SwarmRun):
        return simulate(plan(drawn.campaign, rig, seed), rig, weather=drawn.noise, traced=False)
    simulated = drawn.run()
    # A violation counts only if the record shows it too, since that is what the user can run again and shrink.
    if simulated.verdict == "invalid" and not shows_hang(simulated):
        repeated = simulate(plan(drawn.campaign, rig, seed), rig, traced=False)
        if repeated.verdict == "invalid":
            return repeated
        lost = next(check for check in simulated.found if check.verdict is Verdict.INVALID)
        detail = f"{lost.name} failed, but not when the same faults were run again: {lost.detail}"
        return replace(repeated, found=[Check(UNREPEATED, Verdict.UNKNOWN, detail), *repeated.found])
    return simulated
