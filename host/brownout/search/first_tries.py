"""What some seeds of a user's code try before their own variation: the quick loop, and the campaign as written.

The pattern repeats every hundred seeds. The quick loop's first turns are short, so that a plain bug is found at once.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Any

from ..config.campaign.file import Campaign
from ..config.campaign.fit import substitute_unsupported_faults, with_duration
from ..config.campaign.planner import load_code_of, plan
from ..config.rig.file import Rig
from ..errors import RigError
from ..execution.base_session import RunStoppedError
from ..labs.simulated.runs import simulate
from ..labs.simulated.storms import INTERVAL_NS
from ..labs.simulated.testbed import SimTestbed
from .custom_protocols import has_own_code
from .quick.search import Find, LargeRuns, QuickSearch, find_obstacle

PERIOD = 100
WRITTEN_TURNS = (1, 4)
MAX_WRITTEN_S = 120.0  # of a longer campaign, only the beginning is run
MAX_FIRST_CALLS = 50_000  # of the simulator in the first turn, which is some seconds of work
# Turn -> how many steps of the boards the quick loop takes in it. In odd turns it keeps the user's settings.
STEP_COUNTS = {1: 20_000, 2: 30_000, 5: 60_000} | dict.fromkeys(range(10, PERIOD, 7), 120_000)
FIRST_LARGE_TURN = 5  # the turns before it keep to the campaign's own keys and values


def try_first(campaign: Campaign, rig: Rig, seed: int) -> Find:
    turn = seed % PERIOD
    load_code_of(campaign)
    if campaign.under_test is not None or not (has_own_code(campaign) and rig.place.imports_firmware):
        return Find()
    campaign = replace(substitute_unsupported_faults(campaign, rig, []), chance={}, repeat=1)
    find = _run_quick_loop(campaign, rig, seed)
    if find.campaign is None and turn in WRITTEN_TURNS:
        written = with_duration(campaign, MAX_WRITTEN_S) if campaign.duration_s > MAX_WRITTEN_S else campaign
        with suppress(RigError):  # the seed's variation says why the boards do not start
            make_testbed = _make_impatient_testbed if turn == WRITTEN_TURNS[0] else SimTestbed
            simulated = simulate(plan(written, rig, seed), rig, traced=False, make_testbed=make_testbed)
            if simulated.verdict == "invalid":
                return Find(written, simulated)
    return find


def _run_quick_loop(campaign: Campaign, rig: Rig, seed: int) -> Find:
    turn = seed % PERIOD
    if turn not in STEP_COUNTS or campaign.program is not None or campaign.boards == 1:
        return Find()
    if obstacle := find_obstacle(campaign):
        return Find(left_out={"the protocol": obstacle})
    large_runs = LargeRuns.ANY if turn >= FIRST_LARGE_TURN else LargeRuns.NONE
    search = QuickSearch(campaign, rig, seed, varies_settings=turn % 2 == 0, large_runs=large_runs)
    return search.run(STEP_COUNTS[turn])


def _make_impatient_testbed(*arguments: Any, **options: Any) -> SimTestbed:
    """Stuck boards may exchange messages for half a CPU minute, where the quick loop would see the stall at once."""
    testbed = SimTestbed(*arguments, **options)
    engine = testbed.engine

    def stop_if_dear() -> None:
        if engine.executed_call_count > MAX_FIRST_CALLS:
            raise RunStoppedError("the search has put it off")
        engine.call_at(engine.now_ns + INTERVAL_NS, stop_if_dear)

    stop_if_dear()
    return testbed
