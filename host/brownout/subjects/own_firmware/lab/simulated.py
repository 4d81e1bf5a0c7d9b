"""The testbed for a user's MicroPython project in the simulator: the virtual lab's switches, in simulated time."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, Self, TextIO, cast

from ....config.campaign.planner import Plan
from ....config.campaign.under_test import UnderTest
from ....config.rig.file import Rig
from ....contracts import Progress, Support
from ....execution.faults.testbed import FaultGroups
from ....history.stand_ins import StandIns
from ....history.types import BoardEvent
from ....labs.healing import RigHealer
from ....labs.simulated import SimSpec
from ....labs.simulated.engine import SimEngine
from ....labs.simulated.testbed import VirtualTimeTestbed
from ....labs.virtual.switches import LabControlClient, build_lab_switches
from ....util.clock import Clock
from ..boards.simulated.actions import ActionListener
from ..boards.simulated.board import ProgramStop
from ..boards.simulated.lab import SimulatedLab as SimulatedLab
from ..projects.activity import OVERFLOWS_KEY
from .health import HealthCheckMixin, describe_project_boards
from .lab_needs import describe_project
from .observer import FLOOD_S, MAX_LINES_PER_S, BoardObserver
from .page_visits import start_visits
from .requests import Publish
from .simulated_rules import ApplicationJudge
from .switches import observe_switches
from .world import ProjectWorld

BOOT_POLL_INTERVAL_S = 1.0
SWITCH_POLL_INTERVAL_S = 0.02
SWITCHING_COMMANDS = (("power", "on"), ("power", "off"), ("link", "apply"), ("link", "clear"))


class DirectControl(LabControlClient):
    """Gives commands to a lab in this process, which has no gateway."""

    def __init__(self, lab: SimulatedLab, wait_for_switch: Callable[[], None] = lambda: None) -> None:
        super().__init__(cast("Any", None), "labctl")
        self._lab, self._wait_for_switch = lab, wait_for_switch

    def request(self, *args: str) -> Any:
        if args[:2] in SWITCHING_COMMANDS:
            self._wait_for_switch()
        return self._lab.request(*args)


class ProjectLab(SimulatedLab):
    """A simulated lab with its switches, for a run or for `new outage`. campaign_times: the campaign's [sim]."""

    def __init__(
        self,
        engine: SimEngine,
        clock: Clock,
        rig: Rig,
        campaign_times: Mapping[str, Any],
        names: Sequence[str],
        seed: int,
    ) -> None:
        assert isinstance(rig.place, SimSpec)
        times = rig.place.resolve(campaign_times, switch_ms=0.0)
        super().__init__(engine, clock, times, names, seed)
        self._board_names = names

        def wait_for_switch() -> None:
            if times.switch_ms:
                clock.sleep(times.switch_ms / 1000)

        self.switches = build_lab_switches(DirectControl(self, wait_for_switch))

    def start_project(
        self,
        under_test: UnderTest,
        on_line: Callable[[str, str], None],
        on_message: Callable[[str, bytes], None],
        warn: Callable[[str], None],
    ) -> None:
        """Creates the boards, switched off. on_line: gets a board and a line of its console."""
        identities = {name: vars(under_test.board_overrides(name)) for name in self._board_names}
        self.start(describe_project(under_test, self._board_names), identities, on_message, warn)
        for name, board in self.chips.items():
            board.cable.on_line = partial(on_line, name)


class SimulatedProjectTestbed(HealthCheckMixin, VirtualTimeTestbed):
    """directory: the run's folder, for the consoles' logs; None in a search."""

    sites = None
    inspected_board = ""  # the one whose stacks will be taken
    keeps_errors_from_ns: int | None = None  # on that board
    connect: Any = None  # there are no clients
    on_action: ActionListener | None = None  # set it before the boards start
    _is_collection_due = False

    def __init__(self, rig: Rig, plan: Plan, directory: Path | None, progress: Progress) -> None:
        assert plan.under_test is not None
        super().__init__(plan, rig, SimEngine())
        self._directory, self.progress, self.under_test = directory, progress, plan.under_test
        observer = self.observer = self.telemetry = BoardObserver(self.names, plan.under_test, self.now_ns)
        observer.stale_output_ns = 0  # output from before a reset has already arrived
        observer.subscribe(self.cluster_state.on_events)
        observer.on_flood = self._name_flood
        self._flooded_seconds: Counter[str] = Counter()
        self._stand_ins = StandIns.read(directory) if directory else StandIns()
        self._trace = hashlib.sha256()
        observer.subscribe(self._add_to_trace)
        if plan.under_test.has_rules and observer.observations is not None:
            self.state_observer = ApplicationJudge(plan, self.engine, observer.observations, observer.find_boot)
            observer.subscribe(self.state_observer.on_events)
        self.lab = ProjectLab(self.engine, self.clock, rig, plan.sim, self.names, plan.seed)
        self.world, self.boards = self, self.lab.chips
        self._stack = ExitStack()
        switches = self._switches = observe_switches(self.lab.switches, observer, self.names, self.collect_link_events)
        self.power, self.link, self.broker, self.supply = (
            switches.power,
            switches.link,
            switches.broker,
            switches.supply,
        )
        self.cable, self.conditions = switches.cable, switches.conditions

    @property
    def groups(self) -> FaultGroups:
        conditions = self.conditions
        return FaultGroups(
            brokers=cast("Any", self),  # without the methods for sites
            hardware=self,
            devices=self,
            world=ProjectWorld(self.lab.request, self.observer, self.under_test),
            supply=self.supply,
            pauses=conditions,
            uptimes=conditions,
            conditions=conditions,
        )

    def support(self, kind: str) -> Support:
        return Support.INJECTED

    def __enter__(self) -> Self:
        logs = {name: self._open_console_log(name) for name in self.names}
        self._stack.callback(self.lab.close)
        self.lab.start_project(
            self.under_test,
            lambda board, line: self._on_console_line(board, logs[board], line),
            self.observer.on_mqtt_message,
            lambda warning: self.progress(warning, 1, 1),
        )
        self.lab.proxy.on_event = self._collect_link_events_soon
        for name, board in self.boards.items():
            board.on_stop = partial(self._on_program_stop, name)
            board.on_action = self.on_action
        if self.inspected_board:
            self.boards[self.inspected_board].keeps_tasks = True
            self.boards[self.inspected_board].keeps_errors_from_ns = self.keeps_errors_from_ns
        self.power.on(self.names)
        self._poll_boards()
        start_visits(self, self.lab.request, self.clock.signal())
        self.require_working_board()
        return self

    def _release_resources(self) -> None:
        self._stack.close()

    def _open_console_log(self, board: str) -> TextIO | None:
        if self._directory is None:
            return None
        path = self._directory / "serial" / f"{board}.log"
        path.parent.mkdir(exist_ok=True)
        return self._stack.enter_context(path.open("w", encoding="utf-8"))

    def _on_console_line(self, board: str, log: TextIO | None, line: str) -> None:
        if log is not None:
            log.write(f"{self.now_ns() / 1e9:.6f} {self._stand_ins.mask(line, 'text')}\n")
        self.observer.on_console_line(board, line)

    def _on_program_stop(self, board: str, stop: ProgramStop) -> None:
        """The switch is read only later, and no observation may outlive its program."""
        if (observations := self.observer.observations) is None:
            return
        if stop is ProgramStop.DEEP_SLEEP:
            observations.end_program(board)
        else:
            observations.end_boot(board)

    def _name_flood(self, board: str, line: str) -> None:
        self._flooded_seconds[board] += 1
        if self._flooded_seconds[board] == FLOOD_S:
            example = self._stand_ins.mask(line, "text")[:60]
            warning = f"{board} prints over {MAX_LINES_PER_S} lines a second, such as {example!r}"
            self.progress(f"warning: {warning}, which makes the run slow; Ctrl-C ends it", 1, 1)

    def _poll_boards(self) -> None:
        self.observer.begin_silent_boots()
        self.collect_link_events()  # also without new ones, since the time to notice a dead connection runs out
        self.engine.call_at(self.now_ns() + int(BOOT_POLL_INTERVAL_S * 1e9), self._poll_boards)

    def _add_to_trace(self, events: list[BoardEvent]) -> None:
        for event in events:
            fields = self._stand_ins.mask(event.fields)  # Otherwise the hash would confirm a guess of a secret.
            self._trace.update(f"{event.received_ns} {event.board} {event.kind} {fields}\n".encode())

    def _collect_link_events_soon(self) -> None:
        """A message to several boards makes many events at one instant, which are collected together."""
        if not self._is_collection_due:
            self._is_collection_due = True
            self.engine.call_at(0, self.collect_link_events)

    def collect_link_events(self) -> None:
        self._is_collection_due = False
        self.observer.on_link_events(self.lab.proxy.pop_events())

    # What faults and inputs need.

    def _wait_until(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        deadline_ns = self.now_ns() + timeout_s * 1e9
        while not condition() and self.now_ns() < deadline_ns:
            self.clock.sleep(SWITCH_POLL_INTERVAL_S)
        return condition()

    def wait_for_power(self, board: str, *, on: bool, within_s: float) -> bool:
        self._wait_until(lambda: self.boards[board].on == on, within_s)
        return self.power.state([board])[board].on == on  # which records the change

    def wait_for_broker(self, *, answers: bool, within_s: float) -> bool:
        return self._wait_until(lambda: self.lab.broker.is_answering == answers, within_s)

    def heal(self) -> list[str]:
        return RigHealer(self._switches, [self.names], lambda _boards: None, is_remote=False).run(None, "")

    def open_publisher(self) -> Publish:
        return self.lab.publish

    def publish_retained_command(self, board: str, topic: str, text: str) -> bool:
        topic, text = self.record_retained_command(board, topic, text)
        if self.lab.broker.is_answering:
            self.lab.publish(topic, text, retain=True, qos=1)
        return self.lab.broker.is_answering

    def send_console_line(self, board: str, text: str) -> None:
        self.boards[board].write_console(text.encode() + b"\n")

    def drive_pin(self, board: str, pin: int, level: float | None) -> None:
        self.boards[board].drive_pin(pin, level)

    # For the manifest.

    def list_unknown_peers(self) -> list[str]:
        return sorted(self.lab.direct_links.air.unknown_peers)

    def facts(self) -> dict[str, Any]:
        broker = {"kind": self.lab.broker.kind, "version": self.lab.broker.version}
        return {
            "broker": broker,
            "interpreter": self.lab.interpreter.to_document(),
            "cut_writes": "torn cells",
            "counts_connections": True,
            "counts_syns": True,
        }

    def describe_surroundings(self) -> dict[str, Any]:
        return {}

    def last_facts(self) -> dict[str, Any]:
        return {
            **self.lab.direct_links.describe(),
            **describe_project_boards({name: board.state() for name, board in self.boards.items()}),
            "sign_errors": dict(self.observer.probe_errors),
            OVERFLOWS_KEY: {name: board.overflow_ns for name, board in self.boards.items() if board.overflow_ns},
            "trace_hash": self._trace.hexdigest(),
            **({} if self.state_observer is None else {"observed": dict(self.state_observer.conclude())}),
        }
