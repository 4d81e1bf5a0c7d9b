"""A driven run of unchanged firmware: its console, and the state and role that it shows."""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from typing import Any

from ..config.campaign.fault_spec import FaultSpec
from ..config.campaign.slow_boots import restarts_boards
from ..config.faults.planned import PlannedFault
from ..errors import UsageError
from ..execution.base_session import BaseSession
from ..execution.script.moments import has_trigger
from ..history.stand_ins import StandIns
from ..subjects.own_firmware.lab.agreement_monitor import REACTION_NS
from ..subjects.own_firmware.lab.outage_script import OutageScriptInjector
from ..subjects.own_firmware.lab.session import OutageSession
from .consoles import Consoles
from .script import OpenScript
from .session import DrivenSession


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

    def let_finished_faults_end(self, at_s: float, waited_s: float) -> None:
        """Ends none, since a fault lasts until the user's code heals it."""


class DrivenOwnFirmware(DrivenSession, OutageSession):
    injector: OpenOutageScript

    def __init__(self, *arguments: Any, **keys: Any) -> None:
        super().__init__(*arguments, **keys)
        self._consoles = Consoles([board.name for board in self.plan.boards])
        self.testbed.observer.line_listeners.append(self._consoles.on_line)

    def create_injector(self, workload: Any, start_ns: int) -> OpenOutageScript:
        injector = OpenOutageScript(self.testbed, self.plan, self.record.append_fault, start_ns, (), 0.0)
        injector.open()
        injector.consoles = self._consoles
        return injector

    @property
    def inputs_until_s(self) -> float:
        return math.inf

    def tick_while_script_lasts(self, start_ns: int) -> None:
        BaseSession.wait_for_campaign_duration(self, start_ns)

    def finish_script(self) -> None:
        super().finish_script()
        if self._inputs is not None:
            self._inputs.cancel()

    # What the boards show.

    def find_leader(self) -> str | None:
        if self._agreement is None or self.testbed.under_test.leads is None:
            raise UsageError("the campaign does not say how a board shows that it leads; add `leads` to [under_test]")
        return next(filter(self.is_on, reversed(self._agreement.list_leaders())), None)

    def observe(self, board: str) -> dict[str, Any] | None:
        self._require_state_sign()
        assert self._agreement is not None
        return self._agreement.list_shown_values(board) or None

    def describe_state(self, board: str) -> str:
        shown_text = f"shows {self.observe(board)}; " if self.testbed.under_test.state else ""
        text = f"{shown_text}last lines {self._consoles.list_last_lines(board)}"
        return StandIns.read(self.record.path).mask(text, "text")

    def require_consoles(self) -> Consoles:
        return self._consoles

    def find_report_delay_s(self) -> float:
        return REACTION_NS / 1e9 if self.testbed.under_test.state else 0.0

    def have_agreed(self, boards: Collection[str]) -> bool:
        self._require_state_sign()
        assert self._agreement is not None
        return any(map(self.observe, boards)) and self._agreement.do_states_agree(boards)

    def _require_state_sign(self) -> None:
        if self.testbed.under_test.state is None:
            raise UsageError(
                "the campaign does not say how a board shows its state; add `state` to [under_test], or read the"
                " board's console with expect"
            )
