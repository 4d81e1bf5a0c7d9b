"""Finds the voltage bands on any rig with adjustable supplies, using firmware that prints what it promises to keep.

Starts one run after another until every board has had its trials. A board that has lost its file system does not come
back, but on rigs that create their boards, the next run gets fresh ones. Each run is saved like any other.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from ....config.campaign.file import Campaign, FaultSpec
from ....config.campaign.planner import plan
from ....config.campaign.toml_format import format_campaign
from ....config.rig.file import Rig
from ....contracts import Progress
from ....errors import UsageError
from ....util.outputs import write_output
from .band import SagTrial, VoltageBandSearch
from .sag_run import FALL_TIME_S, SagSearchSession, trial_faults

TRIAL_REPEAT_COUNT = 5  # of the worst trial, in the campaign that repeats it
PAUSE_BEFORE_TRIAL_S, PAUSE_AT_END_S = 3.0, 1.0
HEADER_TEMPLATE = """\
{board} lost data near {volts:.2f} V: its supply sags, and the power is cut before it recovers.
brownout run {file} --rig {rig}
"""


def select_boards(campaign: Campaign, rig: Rig, names: Sequence[str]) -> tuple[str, ...]:
    """Returns the named boards, or by default all that the campaign could use."""
    available_names = tuple(board.name for board in rig.for_campaigns) or tuple(
        f"b{number}" for number in range(1, campaign.voters + 1)
    )
    if unknown_names := [name for name in names if name not in available_names]:
        raise UsageError(f"--boards: unknown board {unknown_names[0]!r}; allowed: {', '.join(available_names)}")
    return tuple(names) or available_names


def find_voltage_bands(
    campaign: Campaign,
    rig: Rig,
    boards: Sequence[str],
    run_campaign: Callable[..., Any],
    *,
    low_s: float,
    trial_count: int,
    time_limit_s: float | None,
    progress: Progress,
) -> list[VoltageBandSearch]:
    """run_campaign: runner.run, set up with the folder for runs. trial_count: trials with a power cut, per board."""
    if campaign.under_test is None:
        raise UsageError(
            f"{campaign.source}: `brownout sag` needs a campaign with [under_test], which says what the boards must do"
        )
    # raises if the rig does not support these faults
    plan(make_repeated_trial_campaign(campaign, rig, boards[0], 1.0, low_s), rig, 1)
    fault_free_campaign = replace(
        campaign, name="sags", faults=(), nemesis=None, expects=(), voters=_required_board_count(rig, boards)
    )
    deadline_s = float("inf") if time_limit_s is None else time.monotonic() + time_limit_s
    bands = [VoltageBandSearch(board, trial_count) for board in boards]
    run_number = 0
    while unfinished_bands := [band for band in bands if not band.outcomes or band.next_trial() is not None]:
        run_number += 1
        previous_trial_count = sum(len(band.outcomes) for band in bands)
        run_campaign(
            fault_free_campaign,
            rig,
            run_number,
            progress=progress,
            course=partial(SagSearchSession, unfinished_bands, low_s, deadline_s),
        )
        for band in unfinished_bands:
            if not rig.place.creates_boards and band.outcomes and band.outcomes[-1].is_dead:
                band.stop_reason = "it does not work any more"
        if sum(len(band.outcomes) for band in bands) == previous_trial_count:
            for band in unfinished_bands:
                band.stop_reason = band.stop_reason or "the last run ended before a trial; see its report"
            break
    return bands


def make_repeated_trial_campaign(
    campaign: Campaign, rig: Rig, board: str, volts: float, low_s: float, fall_time_s: float = FALL_TIME_S
) -> Campaign:
    """Returns a campaign that repeats a trial at this voltage on one board."""
    faults: list[FaultSpec] = []
    at_s = PAUSE_BEFORE_TRIAL_S
    for _ in range(TRIAL_REPEAT_COUNT):
        for fault in trial_faults("", board, SagTrial(volts, cuts_power=True), low_s, at_s, fall_time_s):
            parameters = dict(fault.parameters)
            faults.append(FaultSpec("sag", fault.kind, fault.at_s, fault.for_s, select=(board,), parameters=parameters))
        at_s = round(at_s + fall_time_s + low_s + PAUSE_BEFORE_TRIAL_S, 3)
    return replace(
        campaign,
        name=f"sag-{board}",
        description=f"the supply of {board} drops to {volts:.2f} V",
        duration_s=at_s + PAUSE_AT_END_S,
        voters=_required_board_count(rig, [board]),
        faults=tuple(faults),
        nemesis=None,
        expects=(),
    )


def _required_board_count(rig: Rig, boards: Sequence[str]) -> int:
    """Returns how many boards a run needs to include these, given that it takes the rig's first boards."""
    names = [board.name for board in rig.for_campaigns] or [f"b{number}" for number in range(1, rig.capacity + 1)]
    return 1 + max(names.index(board) for board in boards)


def write_worst_trial_campaign(
    campaign: Campaign, rig: Rig, rig_name: str, band: VoltageBandSearch, low_s: float, folder: Path
) -> Path | None:
    """Writes the campaign that repeats a board's worst trial, and returns its path; None if the board lost nothing."""
    if band.worst_v is None:
        return None
    path = folder / f"sag-{band.board}.toml"
    header = HEADER_TEMPLATE.format(board=band.board, volts=band.worst_v, file=path.name, rig=rig_name)
    write_output(
        path,
        format_campaign(
            make_repeated_trial_campaign(campaign, rig, band.board, band.worst_v, low_s, band.fall_time_s), header
        ),
    )
    return path
