"""The labs in which `new outage` tries out boards: a simulated one where that is possible, or else a virtual one."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import partial
from math import inf
from pathlib import Path
from typing import Any, TypeVar

from ....config.campaign.under_test import UnderTest
from ....config.rig.file import Rig, choose_boards
from ....contracts import Switches, quiet
from ....hardware.transport.mqtt import MqttConnection
from ....hardware.transport.telemetry import Telemetry
from ....labs.simulated.engine import SimEngine
from ....labs.simulated.tasks import VirtualClock
from ....labs.virtual.kind import VirtualKind
from ....labs.virtual.switches import ask_local_lab
from ....util.clock import Clock, WallClock
from ....util.processor_time import read_processor_s
from ..lab.lab_needs import build_lab_setup
from ..lab.simulated import ProjectLab
from ..lab.testbed import create_console_hub
from .processor_budget import BudgetSpentError, read_deadline_s

BUDGET_LOOK_NS = 250_000_000
Result = TypeVar("Result")


@dataclass
class TrialLab:
    """Its boards start switched off. request: runs a command of `labctl`. flash_path: of the first board."""

    names: Sequence[str]
    clock: Clock
    switches: Switches
    request: Callable[..., Any]
    is_simulated: bool
    flash_path: Path = field(init=False)
    publish: Callable[[str, str], object] = field(init=False)
    finish_output: Callable[[str], None] = lambda _board: None
    # Only a simulated lab does these.
    read_files: Callable[[str], dict[str, bytes]] = lambda _board: {}
    type_line: Callable[[str, str], object] = field(init=False)
    read_budget_s: Callable[[], float] = lambda: inf  # the processor time that is left
    count_steps: Callable[[], int] = lambda: 0  # of the simulator; unlike its time, they are the same on any machine
    # For its user to set.
    on_line: Callable[[str, str], None] = lambda _board, _text: None
    on_message: Callable[[str, bytes], None] = lambda _topic, _payload: None

    def pass_line(self, board: str, text: str) -> None:
        self.on_line(board, text)

    def pass_message(self, topic: str, payload: bytes) -> None:
        self.on_message(topic, payload)


def use_trial_lab(rig: Rig, board_count: int, under_test: UnderTest, use: Callable[[TrialLab], Result]) -> Result:
    """Returns what `use` does with a new lab. Raises NotSimulatedError if a simulated board needs real time."""
    boards = choose_boards(rig, "outage", board_count, 0, 0)
    names = [board.name for board in boards]
    if rig.place.imports_firmware:
        return _use_simulated_lab(rig, names, under_test, use)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="brownout-")))
        setup = build_lab_setup(under_test, folder, boards, 1, quiet)
        lab = stack.enter_context(VirtualKind(rig).open_lab("brownout new outage", setup))
        switches = stack.enter_context(closing(lab.open_switches()))
        trial_lab = TrialLab(names, WallClock(), switches, partial(ask_local_lab, lab.description), is_simulated=False)
        hub = create_console_hub(rig, lab, names, Telemetry(""), on_line=trial_lab.pass_line, starting=names)
        stack.enter_context(closing(hub)).start()
        subscriptions = [("#", 0)] if under_test.program else []
        connection = MqttConnection("trial", *lab.broker_address(), subscriptions, trial_lab.pass_message)
        stack.enter_context(closing(connection)).start()
        trial_lab.flash_path, trial_lab.finish_output = (
            Path(lab.description["boards"][names[0]]["flash"]),
            hub.finish_output,
        )
        trial_lab.publish = lambda topic, text: connection.publish(topic, text.encode(), 0)
        return use(trial_lab)


def _use_simulated_lab(
    rig: Rig, names: Sequence[str], under_test: UnderTest, use: Callable[[TrialLab], Result]
) -> Result:
    clock, results = VirtualClock(SimEngine()), []
    lab = ProjectLab(clock.engine, clock, rig, {}, names, 1)
    trial_lab = TrialLab(names, clock, lab.switches, lab.request, is_simulated=True)
    deadline_s = read_deadline_s()

    def read_budget_s() -> float:
        return deadline_s - read_processor_s() - sum(board.read_processor_s() for board in lab.chips.values())

    def require_budget() -> None:
        if read_budget_s() < 0:
            raise BudgetSpentError(is_spinning=any(board.activity.spins for board in lab.chips.values()))
        clock.engine.call_at(clock.now_ns() + BUDGET_LOOK_NS, require_budget)

    def start_and_use() -> None:
        trial_lab.read_budget_s, trial_lab.count_steps = read_budget_s, lambda: clock.engine.executed_call_count
        lab.start_project(under_test, trial_lab.pass_line, trial_lab.pass_message, lambda _warning: None)
        trial_lab.flash_path, trial_lab.publish = lab.chips[names[0]].image, partial(lab.publish, retain=False)
        trial_lab.read_files = lab.read_files
        trial_lab.type_line = lambda board, text: lab.chips[board].write_console(f"{text}\n".encode())
        clock.engine.call_at(clock.now_ns() + BUDGET_LOOK_NS, require_budget)
        results.append(use(trial_lab))

    with closing(lab), closing(clock):
        clock.run(start_and_use)
    return results[0]
