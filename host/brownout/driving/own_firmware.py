"""A driven run of unchanged firmware: its console, and the state and role that it shows."""

from __future__ import annotations

import math
import re
import threading
from collections import deque
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import Any

from ..config.campaign.fault_spec import FaultSpec
from ..config.campaign.slow_boots import restarts_boards
from ..config.faults.planned import PlannedFault
from ..errors import UsageError
from ..execution.base_session import BaseSession
from ..execution.script.moments import has_trigger
from ..history.stand_ins import StandIns
from ..history.types import BoardEvent
from ..subjects.own_firmware.lab.agreement_monitor import REACTION_NS
from ..subjects.own_firmware.lab.outage_script import OutageScriptInjector
from ..subjects.own_firmware.lab.session import OutageSession
from .script import OpenScript
from .session import DrivenSession

MAX_UNREAD_LINES = 100_000
QUOTED_LINE_COUNT = 3


@dataclass
class Console:
    """One board's lines. first_boot: the lines of earlier boots no longer count."""

    unread: deque[BoardEvent] = field(default_factory=lambda: deque(maxlen=MAX_UNREAD_LINES))
    last_lines: deque[str] = field(default_factory=lambda: deque(maxlen=QUOTED_LINE_COUNT))
    boot: int = 0
    first_boot: int = 0


class Consoles:
    """What the boards have printed, and no `expect` has read yet. Thread-safe."""

    def __init__(self, boards: Sequence[str]) -> None:
        self._consoles = {board: Console() for board in boards}
        self._lock = threading.Lock()

    def on_events(self, events: Sequence[BoardEvent]) -> None:
        with self._lock:
            for event in events:
                console = self._consoles[event.board]
                console.boot = max(console.boot, event.boot)
                if event.kind == "line":
                    console.unread.append(event)
                    console.last_lines.append(event.fields["text"])

    def skip_earlier_lines(self, fault: PlannedFault) -> None:
        """Called when a fault begins, so that no line from before it can pass for a board's reaction."""
        with self._lock:
            for board in fault.boards or self._consoles:
                console = self._consoles[board]
                console.unread.clear()
                if fault.boards and restarts_boards(fault) and not has_trigger(fault) and fault.kind != "sag":
                    console.first_boot = console.boot + 1  # it may print more until its switch has acted

    def read_until(self, board: str, pattern: re.Pattern[str]) -> re.Match[str] | None:
        with self._lock:
            console = self._consoles[board]
            while console.unread:
                event = console.unread.popleft()
                if event.boot >= console.first_boot and (match := pattern.search(event.fields["text"])):
                    return match
        return None

    def list_last_lines(self, board: str) -> list[str]:
        with self._lock:
            return list(self._consoles[board].last_lines)


class OpenOutageScript(OpenScript, OutageScriptInjector):
    """The user's code decides when a fault comes, so none waits for the boards, or for another fault."""

    consoles: Consoles

    def begin_faults(self, faults: Sequence[tuple[FaultSpec, PlannedFault]], *, are_open: bool) -> None:
        with self._lock:
            self.pending_fault_count += len(faults)
        for _spec, fault in faults:
            self.consoles.skip_earlier_lines(fault)
        super().begin_faults(faults, are_open=are_open)

    def wait_until_fault_can_start(self, fault: PlannedFault) -> None:
        """Returns at once, since a test may well hit a board that has not recovered yet."""

    def let_finished_faults_end(self, at_s: float, waited_s: float) -> None:
        """Ends none, since a fault lasts until the user's code heals it."""


class DrivenOwnFirmware(DrivenSession, OutageSession):
    injector: OpenOutageScript

    def create_injector(self, workload: Any, start_ns: int) -> OpenOutageScript:
        injector = OpenOutageScript(self.testbed, self.plan, self.record.append_fault, start_ns, (), 0.0)
        injector.open()
        injector.consoles = Consoles(self.testbed.names)
        self.testbed.observer.follow(injector.consoles.on_events)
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
        text = f"{shown_text}last lines {self.injector.consoles.list_last_lines(board)}"
        return StandIns.read(self.record.path).mask(text, "text")

    def read_console(self, board: str, pattern: re.Pattern[str]) -> re.Match[str] | None:
        return self.injector.consoles.read_until(board, pattern)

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
