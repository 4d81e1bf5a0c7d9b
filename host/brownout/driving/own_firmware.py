"""A driven run of unchanged firmware: its inputs, its console, and the values and role that it shows."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from copy import deepcopy
from dataclasses import asdict, replace
from functools import partial
from typing import Any

from ..config.campaign.fault_spec import FaultSpec
from ..config.campaign.shared_state import BoardInput, read_input
from ..config.campaign.slow_boots import restarts_boards
from ..config.campaign.workload import PlannedOperation
from ..config.faults.planned import PlannedFault
from ..config.faults.topics import MAX_REQUEST_LENGTH
from ..errors import UsageError
from ..execution.base_session import BaseSession
from ..execution.script.moments import Moment, has_trigger
from ..history.stand_ins import StandIns
from ..subjects.own_firmware.lab import require_possible_inputs
from ..subjects.own_firmware.lab.agreement_monitor import REACTION_NS
from ..subjects.own_firmware.lab.inputs import DueInput
from ..subjects.own_firmware.lab.outage_script import OutageScriptInjector
from ..subjects.own_firmware.lab.session import OutageSession
from ..subjects.own_firmware.serving.campaign import require_serving_boards
from ..subjects.own_firmware.serving.injectors import ServingScript
from ..subjects.own_firmware.serving.operations import name_operation
from ..subjects.own_firmware.serving.session import ServingSession
from ..util.toml_reader import TomlTable
from .client_script import OpenClientSteps
from .clients import DrivenClients
from .consoles import Consoles
from .script import OpenScript
from .session import DrivenSession

PIN_SETTLING_S = 0.15  # a board looks at its driven pins every 50 ms


class OpenOutageScript(OpenScript, OutageScriptInjector):
    """The user's code decides when a fault comes, so none waits for the boards, or for another fault."""

    consoles: Consoles

    def begin_faults(self, faults: Sequence[tuple[FaultSpec, PlannedFault]], *, are_open: bool) -> None:
        with self._lock:
            self.pending_fault_count += len(faults)
        for _spec, fault in faults:
            self._skip_earlier_lines(fault)
        super().begin_faults(faults, are_open=are_open)

    def _skip_earlier_lines(self, fault: PlannedFault) -> None:
        # Such a board may print more until its switch has acted.
        ends_boot = bool(fault.boards) and restarts_boards(fault) and not has_trigger(fault) and fault.kind != "sag"
        for board in fault.boards or self.testbed.names:
            first_boot = self.testbed.observer.find_boot(board) + 1 if ends_boot else 0
            self.consoles.skip_earlier_lines(board, f"the {fault.kind} at {fault.at_s:g} s", first_boot)

    def wait_until_fault_can_start(self, fault: PlannedFault) -> None:
        """Returns at once, since a test may well hit a board that has not recovered yet."""

    def give_input(self, entry: BoardInput) -> None:
        """Returns once the board has had the time to notice the end of a press."""
        assert entry.at_s is not None
        self._inputs.append(DueInput(entry.at_s, len(self._entries), 1))
        self._entries.append(entry)
        self.take_step(Moment(entry.at_s, inputs=[len(self._inputs) - 1]))
        if entry.pin is not None:
            self.sleep(entry.for_s + PIN_SETTLING_S)

    @property
    def entries(self) -> list[BoardInput]:
        """The campaign's own inputs, and then those that were given."""
        return self._entries

    def let_finished_faults_end(self, at_s: float, waited_s: float) -> None:
        """Ends none, since a fault lasts until the user's code heals it."""


class OpenServingScript(OpenClientSteps, OpenOutageScript, ServingScript):
    """The same for an application that serves clients."""


class DrivenOwnFirmware(DrivenSession, OutageSession):
    injector: OpenOutageScript
    has_late_reports = False

    def __init__(self, *arguments: Any, **keys: Any) -> None:
        super().__init__(*arguments, **keys)
        self._consoles = Consoles([board.name for board in self.plan.boards])
        self.testbed.observer.line_listeners.append(self._consoles.on_line)

    def create_injector(self, workload: Any, start_ns: int) -> OpenOutageScript:
        injector = self._create_script(workload, self.testbed, self.plan, self.record.append_fault, start_ns, (), 0.0)
        injector.open()
        injector.consoles = self._consoles
        return injector

    def _create_script(self, workload: Any, *arguments: Any) -> OpenOutageScript:
        return OpenOutageScript(*arguments)

    @property
    def inputs_until_s(self) -> float:
        return math.inf

    def tick_while_script_lasts(self, start_ns: int) -> None:
        BaseSession.wait_for_campaign_duration(self, start_ns)

    def finish_script(self) -> None:
        super().finish_script()
        if self._inputs is not None:
            self._inputs.cancel()

    # Inputs.

    def read_input(self, call: str, keys: Mapping[str, Any]) -> Callable[[], None]:
        table = TomlTable({"at_s": self.injector.find_next_step_s(), **keys}, "lab", call)
        if "text" in table:
            table.get_text("text", min_length=0, max_length=MAX_REQUEST_LENGTH)  # an input would also take a list
        entry = read_input(table)
        plan = replace(self.plan, faults=(), under_test=replace(self.testbed.under_test, inputs=(entry,)))
        require_possible_inputs(plan, self.rig)
        return partial(self._give_input, entry)

    def _give_input(self, entry: BoardInput) -> None:
        if self._inputs is None:
            self._start_inputs(self.injector)
        self.injector.give_input(entry)

    def adopt_inputs(self) -> None:
        assert self.campaign.under_test is not None and self.plan.under_test is not None
        inputs = tuple(self.injector.entries)
        self.campaign = replace(self.campaign, under_test=replace(self.campaign.under_test, inputs=inputs))
        self.plan = replace(self.plan, under_test=replace(self.plan.under_test, inputs=inputs))
        self.manifest["under_test"]["inputs"] = list(map(asdict, inputs))

    # What the boards show.

    def find_leader(self) -> str | None:
        if self._agreement is None or self.testbed.under_test.leads is None:
            raise UsageError("the campaign does not say how a board shows that it leads; add `leads` to [under_test]")
        return next(filter(self.is_on, reversed(self._agreement.list_leaders())), None)

    def observe(self, board: str) -> dict[str, Any] | None:
        under_test = self.testbed.under_test
        if not (under_test.state or under_test.observe):
            raise UsageError(
                "the campaign does not say what a board shows; add `observe` or `state` to [under_test], or read the"
                " board's console with expect"
            )
        if not under_test.observe:
            return self._list_state_values(board) or None
        observation: dict[str, Any] | None = self.testbed.observer.observations.find_observation(board)
        return deepcopy(observation)

    def _list_state_values(self, board: str) -> dict[str, str]:
        return {} if self._agreement is None else self._agreement.list_shown_values(board)

    def describe_state(self, board: str) -> str:
        under_test = self.testbed.under_test
        shown_text = f"shows {self.observe(board)}; " if under_test.state or under_test.observe else ""
        text = f"{shown_text}last lines {self._consoles.list_last_lines(board)}"
        return StandIns.read(self.record.path).mask(text, "text")

    def require_consoles(self) -> Consoles:
        return self._consoles

    def find_report_delay_s(self) -> float:
        return REACTION_NS / 1e9 if self.testbed.under_test.state else 0.0

    def have_agreed(self, boards: Collection[str]) -> bool:
        self._require_state_sign()
        assert self._agreement is not None
        return any(map(self._list_state_values, boards)) and self._agreement.do_states_agree(boards)

    def _require_state_sign(self) -> None:
        if self.testbed.under_test.state is None:
            raise UsageError(
                "the campaign does not say how a board shows its state; add `state` to [under_test], or read the"
                " board's console with expect"
            )


class DrivenApplication(DrivenOwnFirmware, DrivenClients, ServingSession):
    """A driven run of unchanged firmware that serves clients."""

    injector: OpenServingScript

    def _create_script(self, workload: Any, *arguments: Any) -> OpenServingScript:
        return OpenServingScript(workload, *arguments)

    def read_request(self, board: str, operation: str, keys: Mapping[str, Any]) -> PlannedOperation:
        model, requests = self.campaign.workload.model, self.testbed.under_test.requests
        name = name_operation(operation, model) if isinstance(operation, str) else operation
        entry = super().read_request(board, name, keys)
        require_serving_boards(TomlTable({}, "lab", "request"), requests, entry.operation, entry.boards, model)
        return entry

    def wait_before_closing_request(self) -> None:
        self.injector.wait_until_up()
