"""The first step of a run: makes its plan, and refuses one that cannot run. Writes nothing."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..config.campaign.file import Campaign
from ..config.campaign.fit import fit_campaign_to_rig, sets_all_times
from ..config.campaign.message_rate import (
    LESS_LOAD_ADVICE,
    describe_gateway_speed,
    estimate_needed_capacity,
    find_gateway_factor,
)
from ..config.campaign.plan_part import PlanPart
from ..config.campaign.planner import Plan
from ..config.campaign.planner import plan as make_plan
from ..config.campaign.portability import require_portable_protocols
from ..config.campaign.record_size import require_checkable_size
from ..config.campaign.topology_support import map_own_board_names
from ..config.rig.file import Rig
from ..contracts import Progress
from ..errors import UsageError
from ..execution.recording.firmware import is_imported, refuse_outdated
from ..history.search_record import SearchRecord
from ..labs.kinds import RunSetup, lab_kind_for
from ..labs.run_part import RunPart

if TYPE_CHECKING:
    from ..labs.simulated.network import NetworkNoise

Search = Callable[[Path, bool], SearchRecord]  # takes the run's folder, and whether the run is invalid

MIN_ESTIMATED_S = 300.0
TOO_SLOW = "the gateway is too slow for this campaign, so the run may end unknown"


@dataclass(frozen=True)
class RunRequest:
    """The arguments of `runner.run`, which describes them."""

    campaign: Campaign
    rig: Rig
    seed: int
    out: Path
    _: KW_ONLY
    progress: Progress
    firmware: Path | None
    weather: NetworkNoise | None
    trust_switches: bool
    force: bool
    drawn: bool
    resume: bool
    search: Search | None = None
    is_counterexample: bool = False


@dataclass(frozen=True)
class PlannedRun:
    """A request with its plan. Campaign and rig are fitted to each other; `manifest` has the entries that say how."""

    request: RunRequest
    campaign: Campaign
    rig: Rig
    plan: Plan
    manifest: dict[str, Any]

    @property
    def subject(self) -> RunPart:
        return RunPart.of(self.plan.subject)

    def make_setup(self, folder: Path) -> RunSetup:
        request = self.request
        setup = RunSetup(
            self.plan, folder.absolute(), request.firmware, request.progress, request.weather, request.resume
        )
        return replace(setup, campaign_source=request.campaign.source)

    def digest_program(self) -> dict[str, dict[str, str]]:
        return self.subject.digest_program(self.rig, [board.name for board in self.plan.boards])


def plan_run(request: RunRequest) -> PlannedRun:
    """Raises UsageError or RigError if the campaign cannot run on this rig."""
    planned = fit_and_plan(request, request.rig)
    _require_runnable(planned)
    planned = _adapt_to_speed(planned)
    _require_erase_budget(planned)
    planned.manifest.update(_describe_fit(planned))
    if planned.rig.place.is_wired:  # real boards outlive their host, so the run can be resumed
        planned = replace(planned, rig=planned.rig.in_use())
    return planned


def fit_and_plan(request: RunRequest, rig: Rig) -> PlannedRun:
    campaign, notes = fit_campaign_to_rig(request.campaign, rig)
    manifest = {"pace": notes[-1]} if rig.pace[1] > request.rig.pace[1] else {}
    return PlannedRun(request, campaign, rig, make_plan(campaign, rig, request.seed), manifest)


def _require_runnable(planned: PlannedRun) -> None:
    request = planned.request
    if not request.force:
        for note in require_checkable_size(planned.plan, request.out):
            request.progress(note, 1, 1)
    if request.firmware is not None:
        _validate_firmware_folder(request.firmware, planned.rig)
        if planned.rig.place.is_persistent:
            request.progress(f"the boards get the firmware in {request.firmware}", 1, 1)
    if not planned.rig.place.imports_firmware:
        require_portable_protocols(planned.campaign)
    planned.subject.validate_plan(planned.plan, planned.rig, trust_switches=request.trust_switches)


def _require_erase_budget(planned: PlannedRun) -> None:
    """A short run is not worth an estimate. Like any other, it is stopped once it has spent the budget."""
    rig, plan = planned.rig, planned.plan
    is_limited = rig.safety is not None and not rig.is_forced and PlanPart.of(plan.subject).is_flashed
    if is_limited and plan.duration_s >= MIN_ESTIMATED_S:
        from .wear import require_erase_budget_for_load

        require_erase_budget_for_load(planned.campaign, plan, rig)


def _adapt_to_speed(planned: PlannedRun) -> PlannedRun:
    """Plans again if the boards or their gateway are slow, unless the campaign has settled its times."""
    request, plan, rig = planned.request, planned.plan, planned.rig
    if not PlanPart.of(plan.subject).can_slow_down:
        return planned
    kind = lab_kind_for(rig)
    gateway = kind.read_gateway_capacity()
    if not sets_all_times(request.campaign):
        if rig.pace[1] == 1 or rig.pace == rig.place.pace:  # otherwise a model has settled the boards' pace
            rig = kind.rig_with_measured_speed([board.name for board in plan.boards])
        if gateway is not None:
            rig = _slow_down_for_gateway(planned, rig, *gateway)
    if rig.pace[1] > planned.rig.pace[1]:
        planned = fit_and_plan(request, rig)
        request.progress(planned.manifest["pace"], 1, 1)
    if gateway is not None and estimate_needed_capacity(planned.campaign) > gateway[1]:
        reason = describe_gateway_speed(planned.campaign, *gateway)
        request.progress(f"warning: {TOO_SLOW}: {reason}; {LESS_LOAD_ADVICE}", 1, 1)
    return replace(planned, rig=rig)


def _slow_down_for_gateway(planned: PlannedRun, rig: Rig, gateway: str, capacity: float) -> Rig:
    """Returns the rig with the gateway's pace, if that is slower than its boards'."""
    campaign = replace(planned.request.campaign, voters=planned.campaign.voters, learners=planned.campaign.learners)
    factor = find_gateway_factor(campaign, capacity)
    if factor <= rig.pace[1]:
        return rig
    return replace(rig, measured=(describe_gateway_speed(campaign, gateway, capacity), factor))


def _describe_fit(planned: PlannedRun) -> dict[str, Any]:
    request, campaign, plan = planned.request, planned.campaign, planned.plan
    entries: dict[str, Any] = {"expects": list(campaign.expects)} if campaign.expects else {}
    if campaign.duration_s != request.campaign.duration_s:
        entries["slowdown"] = planned.rig.pace[1]
    if own_names := map_own_board_names(campaign, [board.name for board in plan.boards]):
        entries["own_names"] = {board: own_name for own_name, board in own_names.items()}
    # A campaign that allows idle faults cannot tell by its faults whether it has reached its conditions.
    if campaign.checks.allow_idle_faults and plan.rung in ("virtual", "bench") and not plan.needs_chance:
        from ..labs.simulated.counterpart import simulate_counterpart

        counterpart = simulate_counterpart(request.campaign, plan, request.firmware)
        entries["fails_in_simulator"] = counterpart.violated
        if counterpart.divergence is not None:
            entries["divergence_in_simulator"] = counterpart.divergence
    return entries


def _validate_firmware_folder(firmware: Path, rig: Rig) -> None:
    """Raises UsageError unless this folder can be flashed to the rig's boards."""
    refuse_outdated(firmware)
    if rig.place.imports_firmware:
        if is_imported(firmware):
            return
        raise UsageError(
            f"{firmware}: simulated boards run the firmware that this program has imported; start it as"
            f" `brownout run --firmware {firmware}`, or pytest with --firmware"
        )
    from ..hardware.flashing.build import ENTRY_FILES

    for name in (*ENTRY_FILES, "brownout_node"):
        if not (firmware / name).exists():
            raise UsageError(f"--firmware: {firmware} has no {name}; give a folder laid out like the one that ships")
