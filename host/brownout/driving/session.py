"""An ordinary session whose campaign lasts until the user's code is done, and is written down then."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from ..config.campaign.fault_spec import FAULT_KEYS, MAX_DURATION_S, MIN_FAULT_S, FaultSpec, keys_of_kind, read_fault
from ..config.campaign.file import Campaign, CampaignPart
from ..config.campaign.fit import fit_campaign_to_rig
from ..config.campaign.planner import create_fault_planner, require_fault_support
from ..config.campaign.toml_format import format_campaign
from ..config.faults import kinds
from ..config.faults.planned import PlannedFault
from ..errors import UsageError
from ..execution.base_session import BaseSession
from ..execution.recording.rerun_command import CAMPAIGN_COPY
from ..execution.run_record import FolderRecord
from ..history.stand_ins import StandIns
from ..labs.run_part import RunPart
from ..util.atomic_write import write_text
from ..util.toml_reader import TomlTable
from .consoles import Consoles
from .handover import Handover
from .script import OpenScript
from .state_fetch import StateFetcher

KEYS_OF_FILES_ONLY = ("at_s", "jitter_s", "instead")


class DrivenSession(BaseSession):
    """Mixed into a subject's session, which also says what its boards show."""

    announces_end = False
    injector: OpenScript
    record: FolderRecord
    has_late_reports = True  # in real time, a board's observation may arrive after its answer
    state_fetcher: StateFetcher | None = None  # if `observe` has only a summary, and boards send the rest on request

    def __init__(self, *arguments: Any, campaign: Campaign, handover: Handover, trust_switches: bool) -> None:
        super().__init__(*arguments)
        self.campaign = fit_campaign_to_rig(campaign, self.rig)[0]
        self.plan = replace(self.plan, duration_s=0.0)  # so the campaign is over as soon as the script is
        self._handover, self._trusts_switches = handover, trust_switches
        self._planner = create_fault_planner(self.campaign, self.rig, self.plan.boards, self.plan.seed)
        self._tick_error: Exception | None = None

    @property
    def runs_step_by_step(self) -> bool:
        return True

    def should_end_early(self) -> bool:
        return False

    def wait_for_campaign_duration(self, start_ns: int) -> None:
        # The ticks have a task of their own, so that they go on while the user's code computes, or is debugged.
        ticks = self.testbed.clock.start(partial(self._tick_in_background, start_ns), "ticks")
        try:
            while (job := self._handover.take_job()) is not None:
                job()
                self._raise_tick_error()
            self.finish_script()
        finally:
            self._write_script_down(self.injector.close())
        ticks.join()
        self._raise_tick_error()

    def _tick_in_background(self, start_ns: int) -> None:
        try:
            self.tick_while_script_lasts(start_ns)
        except Exception as error:
            self._tick_error = error
            self.injector.abort()

    def _raise_tick_error(self) -> None:
        if self._tick_error is not None:
            raise self._tick_error

    def tick_while_script_lasts(self, start_ns: int) -> None:
        super().wait_for_campaign_duration(start_ns)

    def finish_script(self) -> None:
        self.injector.end_faults(list(self.injector.open_faults))
        self.injector.wait_until_up()

    def _write_script_down(self, duration_s: float) -> None:
        """From here on, plan and campaign say what was done: for the closing steps, the checks and later commands."""
        script = self.injector
        common: dict[str, Any] = {"duration_s": duration_s, "waits": tuple(script.waits)}
        self.campaign = replace(self.campaign, faults=tuple(script.specs.values()), **common)
        self.plan = replace(self.plan, faults=tuple(script.faults), **common)
        self.adopt_requests()
        self.adopt_inputs()
        self.record.write_plan(self.plan.to_document())
        write_text(
            self.record.path / CAMPAIGN_COPY,
            format_campaign(StandIns.read(self.record.path).mask(self.campaign), is_compact=True),
        )

    def adopt_requests(self) -> None:
        """Adds the script's requests to `campaign` and `plan`."""

    def adopt_inputs(self) -> None:
        """The same for its inputs."""

    # Faults. These methods do not wait, so the user's code calls them directly.

    def read_fault(self, kind: str, keys: Mapping[str, Any]) -> tuple[FaultSpec, bool]:
        """Returns the fault for the next step, and whether it lasts until it is healed. Raises UsageError."""
        kind = FAULT_KEYS.get(TomlTable({"kind": kind}, "lab", "fault"), "kind")
        allowed_keys = [key for key in keys_of_kind(kind) if key not in ("kind", *KEYS_OF_FILES_ONLY)]
        TomlTable(dict(keys), "lab", kind).reject_unknown_keys(*allowed_keys)
        is_open = kinds.KINDS[kind].can_stay_open and "for_s" not in keys and not keys.get(kinds.FOR_GOOD)
        is_open = is_open and "when" not in keys and keys.get("tries", 1) == 1  # with these, the boards decide its end
        values = {"kind": kind, "at_s": self.injector.find_next_fault_s(), **keys}
        if is_open:
            values["for_s"] = MIN_FAULT_S
        has_wall_clocks = CampaignPart.of(self.campaign.subject).has_wall_clocks
        return read_fault(TomlTable(values, "lab", kind), MAX_DURATION_S, has_wall_clocks=has_wall_clocks), is_open

    def plan_faults(self, specs: Collection[FaultSpec]) -> list[PlannedFault]:
        """Raises UsageError or RigError if the rig cannot carry them out now, as when a board's budget is spent."""
        require_fault_support(replace(self.campaign, faults=tuple(specs)), self.rig)
        earlier_draws = self._planner.random.getstate()
        try:
            faults = [self._plan_fault(spec, number) for number, spec in enumerate(specs, len(self.injector.specs) + 1)]
            self._validate_faults(faults)
        except Exception:
            self._planner.random.setstate(earlier_draws)  # the campaign will not have these faults
            raise
        return faults

    def _plan_fault(self, spec: FaultSpec, number: int) -> PlannedFault:
        fault = self._planner.plan_fault(spec)
        return replace(fault, id=f"f{number:02}", for_s=round(spec.for_s, 3))

    def _validate_faults(self, faults: Collection[PlannedFault]) -> None:
        plan = replace(self.plan, faults=tuple(replace(fault, at_s=0.0) for fault in faults))
        RunPart.of(plan.subject).validate_plan(plan, self.rig, trust_switches=self._trusts_switches)
        if plan.configuration != self.plan.configuration:
            kind = plan.faults[0].kind
            raise UsageError(f"these boards must know of {kind} before they start; put it into a campaign file")

    def read_input(self, call: str, keys: Mapping[str, Any]) -> Callable[[], None]:
        """Returns the job that gives this input. call: the name of the lab's method. Raises UsageError."""
        raise UsageError(f"{call} needs a campaign with [under_test]; allowed here: lab.request")

    # What the boards show. These do not wait either.

    def is_on(self, board: str) -> bool:
        return not self.injector.power_holds.holders(board)

    def find_leader(self) -> str | None:
        """Raises UsageError if the boards do not say who leads."""
        raise NotImplementedError

    def observe(self, board: str) -> dict[str, Any] | None:
        """For a board that has power. None if it has shown nothing since its boot."""
        raise NotImplementedError

    def has_shown_state(self, board: str) -> bool:
        """Whether a board that has power has shown anything since its boot."""
        return self.observe(board) is not None

    def describe_state(self, board: str) -> str:
        """For a board that has power."""
        raise NotImplementedError

    def require_consoles(self) -> Consoles:
        raise UsageError("expect needs a campaign with [under_test]; allowed here: observe, and lab.request")

    def find_report_delay_s(self) -> float:
        """How long after a step the boards' reports may still show the state before it."""
        raise NotImplementedError

    def aim_at_newest_state(self, boards: Collection[str]) -> None:
        """Notes what these boards have to agree on, if they go on changing."""

    def have_caught_up(self, boards: Collection[str]) -> bool:
        """The earliest sign of an agreement, which gives its time."""
        return self.have_agreed(boards)

    def have_agreed(self, boards: Collection[str]) -> bool:
        """Raises UsageError if the boards show nothing on which they could agree."""
        raise NotImplementedError
