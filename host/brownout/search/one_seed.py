"""Simulates and checks one seed of a search, and returns a summary without the history."""

from __future__ import annotations

import traceback
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from ..checkers.asked_for import collect_demands, list_missing_tests
from ..config.campaign.file import Campaign
from ..config.faults.kinds import BYZANTINE_KINDS
from ..config.rig.file import Rig
from ..errors import RigError, UsageError
from ..history.gc_tuning import raise_gc_threshold
from ..history.types import FaultStage
from ..labs.simulated.network import NetworkNoise
from ..labs.simulated.runs import Simulated
from ..protocols.coverage import record_coverage
from ..protocols.user_code import discard_prints, user_code_location
from ..util.processor_time import read_processor_s
from .assumptions import list_changed_settings
from .blame import shows_hang
from .coverage import coverage_states
from .first_tries import try_first
from .full_journals import count_filling_requests
from .limits import watch_limits
from .seed_results import SeedResult
from .seed_runs import draw_seed, simulate_seed
from .swarm import SwarmRun


@raise_gc_threshold()  # collect garbage only once, after the run's history was freed
def try_seed(campaign: Campaign, rig: Rig, seed: int) -> SeedResult:
    """An error in Brownout itself becomes a verdict, so that other seeds continue."""
    started_s = read_processor_s()
    try:
        result = _run_and_summarise(campaign, rig, seed)
    except UsageError:
        raise
    except RigError as error:
        result = SeedResult(seed, "unknown", unknown=("rig",), detail=str(error))
    except Exception as error:
        if (blamed_source := user_code_location(error)) is not None:
            raise UsageError(f"{blamed_source}: {type(error).__name__}: {error} (seed {seed})") from error
        result = SeedResult(seed, "error", detail=_describe_error(error))
    return replace(result, seconds=read_processor_s() - started_s)


def _describe_error(error: Exception) -> str:
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return f"{traceback.format_exception_only(error)[-1].strip()} ({Path(frame.filename).name}:{frame.lineno})"


def _run_and_summarise(campaign: Campaign, rig: Rig, seed: int) -> SeedResult:
    with discard_prints(), record_coverage() as reached:
        find = try_first(campaign, rig, seed)
        drawn = SwarmRun(find.campaign, NetworkNoise()) if find.campaign else draw_seed(campaign, rig, seed)
        with watch_limits(campaign.protocols) as limits:
            if find.simulated is None:
                drawn, simulated, is_redrawn = simulate_seed(campaign, drawn, rig, seed)
            else:
                simulated, is_redrawn = find.simulated, False

    # A full journal spoils a run. The campaign as written has asked for its own load, but any other is the search's.
    filling_requests = 0 if find.campaign else count_filling_requests(campaign, simulated.history)
    acted = _effective_fault_kinds(simulated)
    is_cut_short = bool(simulated.history.manifest.get("ended_early") and campaign.kinds and not acted)
    judged = _judge(seed, [] if filling_requests else simulated.checks, is_cut_short)

    return replace(
        judged,
        calls=simulated.calls,
        acted=acted,
        met=coverage_states(simulated.history),
        limits=limits if campaign.subject.runs_in_this_process and rig.rung != "chip" else {},
        has_hang=shows_hang(simulated),
        settings=list_changed_settings(campaign, drawn.campaign) if judged.is_violation else (),
        is_redrawn=is_redrawn,
        left_out=find.left_out,
        rollout_count=find.rollout_count,
        reached=frozenset(reached),
        filling_requests=filling_requests or find.filling_requests,
        is_faultless=not acted and (not isinstance(drawn, SwarmRun) or drawn.noise.is_disabled),
    )


def _judge(seed: int, checks: Sequence[Mapping[str, Any]], is_cut_short: bool) -> SeedResult:
    """The part of a result that follows from the checks. is_cut_short: the run ended before any fault had an effect."""
    violations = _collect_details(checks, "invalid")
    reasons = _collect_details(checks, "unknown")
    # A search injects faults blindly, so one that had no effect does not make the seed unknown.
    has_unproven_fault = reasons.pop("faults", None) is not None
    if is_cut_short and not violations and not reasons:
        reasons = {"faults": "`until` ended the campaign before any fault had an effect"}

    other_checks = [check for check in checks if check["name"] != "faults"]
    remedies = (check["earliest"]["remedy"] for check in checks if "earliest" in check)
    return SeedResult(
        seed,
        "invalid" if violations else "unknown" if reasons else "valid",
        violated=tuple(violations),
        unknown=tuple(reasons),
        detail=next(iter((violations or reasons).values()), ""),
        unproven=has_unproven_fault,
        remedy=next(filter(None, remedies), ""),
        reasons=reasons,
        demands=collect_demands(other_checks),
        missing_tests=() if is_cut_short else tuple(list_missing_tests(other_checks)),
    )


def _collect_details(checks: Sequence[Mapping[str, Any]], verdict: str) -> dict[str, str]:
    return {check["name"]: str(check["detail"]) for check in checks if check["verdict"] == verdict}


def _effective_fault_kinds(simulated: Simulated) -> tuple[str, ...]:
    proven_kinds = {record.kind for record in simulated.history.faults if record.stage is FaultStage.PROVEN}
    tampering_kinds = {kind for check in simulated.checks for kind in check["metrics"].get("acted", ())}
    return tuple(sorted(proven_kinds - set(BYZANTINE_KINDS) | tampering_kinds))
