"""Finds what led to the first violation in a simulated run of a user's code, for its story.

The run is simulated again with a trace (trace.py), which shows the steps and faults on the way to the violation
(path.py). A run of the search has dozens of those, so it is also simulated with fewer (trials.py). The story gets the
faults that are enough, and those of the steps closest to the violation. Must not judge, print or write.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import redirect_stdout
from io import StringIO
from typing import Any

from ....config.campaign.planner import Plan
from ....config.faults.planned import PlannedFault
from ....config.rig.file import Rig
from ....history.causes import Causes, CauseStep, find_first_check
from ....history.verdict import VerdictDocument
from ....protocols.registry import custom_protocols
from ..network import NetworkNoise
from .trials import FaultTrials

MANY_FAULTS = 40  # a screen cannot even list the ids of more
MAX_TRACED_CALLS = 60_000  # of the simulator; a longer run is not simulated again


def find_causes(
    plan: Plan, rig: Rig, noise: NetworkNoise | None, verdict: VerdictDocument, manifest: Mapping[str, Any]
) -> Causes | None:
    """None if the run cannot be traced, or does not fail in the same way again."""
    check = find_first_check(verdict)
    has_own_code = plan.program is not None or custom_protocols(plan.protocols)
    is_short = 0 < manifest.get("sim_counts", {}).get("calls", 0) <= MAX_TRACED_CALLS
    has_hang = any(crash.get("is_hang") for crash in manifest.get("crashes", ()))
    if check is None or has_hang or not (has_own_code and is_short):
        return None
    with redirect_stdout(StringIO()):  # the user's code may print
        trials = FaultTrials(plan, rig, noise, check)
        if (path := trials.trace_run()) is None:
            return None
        enough = trials.find_enough_faults()

    effects = path.list_effects()
    offence = None if path.offence is None else path.describe(path.offence)
    closest = [path.describe(step) for step in path.closest_steps]
    # In the trials, other faults may have stood in for those of this run. So the closest steps keep theirs.
    ids = _select_fault_ids(plan.faults, enough, effects) | {step["fault"] for step in (offence, *closest) if step}
    if closest and closest[0] != offence and not closest[0]["is_copy"] and closest[0]["source"]:
        closest[0]["parted_by"] = path.find_parting_fault(path.closest_steps[0], ids)
    return {
        "check": check["name"],
        "at_s": check["first"]["at_s"],
        "faults": [fault.id for fault in plan.faults if fault.id in ids],
        "effects": effects,
        "offence": offence,
        "path": closest,
        "values": path.describe_values(),
        "enough": [fault.id for fault in enough],
        "exposing": path.list_exposing_faults(ids),
        "losses": path.describe_losses(),
        "random_loss": path.describe_random_loss(),
    }


def _select_fault_ids(
    faults: Sequence[PlannedFault], enough: Sequence[PlannedFault], effects: Sequence[CauseStep]
) -> set[str]:
    if len(enough) > MANY_FAULTS:
        effective_ids = {effect["fault"] for effect in effects}
        return {fault.id for fault in enough if fault.kind != "duplicate" or fault.id in effective_ids}
    # Any of several copies of a message may be enough, but only one of them changed a board in this run.
    changing_ids = {effect["fault"] for effect in effects if effect["changes"]}
    originals = [_describe_original(one) for one in enough if one.kind == "duplicate" and one.id not in changing_ids]
    twins = [fault for fault in faults if fault.id in changing_ids and _describe_original(fault) in originals]
    return {fault.id for fault in (*enough, *twins)}


def _describe_original(fault: PlannedFault) -> tuple[object, ...]:
    """What is the same for faults that copy the same messages."""
    return fault.kind, fault.at_s, *map(fault.parameters.get, ("from", "to", "kinds"))
