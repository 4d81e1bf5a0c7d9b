"""The boards of a run with servers, for the session and for the faults. It runs in real time, and has no broker.

A server reports nothing about itself. Each start of its command counts as a boot, for which the host writes the events.
Must not judge.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from typing import Any, Self

from brownout_node.core import codec, schema

from ...config.rig.file import Rig
from ...contracts import PowerState, Support
from ...errors import CannotStartError
from ...execution.cluster_state import ClusterState
from ...execution.faults.holds import POWER
from ...execution.faults.testbed import FaultGroups
from ...execution.resumption import Resumption
from ...hardware.transport.host_lag import HostLagMonitor
from ...hardware.transport.mqtt import Connector
from ...hardware.transport.telemetry import Telemetry
from ...history.events import SERIAL
from ...history.types import Crash, InfrastructureFailure, ObservedChange
from ...labs.kinds import RunSetup
from ...labs.lab import wait_until
from ...labs.processor_time import POLL_INTERVAL_S, StarvationMonitor, starvation_and_failure_manifest_entries
from ...util.clock import Clock, WallClock
from .agent import DOWN, PAUSED, RUNNING
from .board import ServerBoard, ServerCommand
from .campaign import ServerTable
from .clients import ClientProcess
from .links import ServerLinks
from .machines import Machines, run_for_each
from .manifest_keys import ASKS_OTHERS_KEY, LINK_LIMIT_KEY, NO_LEADER_KEY, SHARES_WRITES_KEY
from .readiness import Readiness
from .subject import PROCESS_KINDS

MAX_RECORDED_EXITS = 300
STATE_POLL_INTERVAL_S = 0.02
AVERAGED_POLLS = 4
ROOT_ADVICE = (
    "A start script cannot use sudo, since Brownout could neither pause nor kill what that starts. If the server needs"
    ' root, log in as root: set user = "root" in each [board.ssh], and run `brownout rig setup --install` again'
)


class ServerStates(ClusterState):
    """A server sends no events. So its agent's answers count as signs of life, and the client names the leader."""

    def __init__(self, clock: Clock, boards: Mapping[str, ServerBoard], find_leader: Callable[[], str | None]) -> None:
        super().__init__(clock)
        self._boards, self._find_leader = boards, find_leader

    def proposer(self) -> str | None:
        return self._find_leader()

    def last_heard_ns(self, board: str) -> int:
        return self._boards[board].heard_ns


class ServerSwitches:
    """Implements contracts.PowerSwitch and contracts.Pauses."""

    def __init__(self, machines: Machines, boards: Mapping[str, ServerBoard]) -> None:
        self._machines, self._boards = machines, boards
        self._paused_starts: dict[str, int] = {}  # board -> which start of its server is paused

    def off(self, boards: Sequence[str]) -> None:
        self._machines.power.off(boards)

    def on(self, boards: Sequence[str]) -> None:
        self._machines.power.on(boards)

    def state(self, boards: Sequence[str]) -> dict[str, PowerState]:
        return self._machines.power.state(boards)

    def reset(self, boards: Sequence[str]) -> None:
        """Kills the servers and starts them again. Their machines stay on."""
        run_for_each(lambda name: self._boards[name].restart(), boards)

    def pause(self, boards: Sequence[str], *, paused: bool) -> None:
        if paused:
            self._paused_starts |= {name: self._boards[name].start_count for name in boards}
            run_for_each(lambda name: self._boards[name].ask("pause"), boards)
            return
        try:
            run_for_each(lambda name: self._boards[name].ask("resume"), boards)
        finally:
            # The pause is forgotten last, or a slow agent would look as if something else had stopped the server.
            for name in boards:
                self._paused_starts.pop(name, None)

    def paused(self, boards: Sequence[str]) -> dict[str, bool | None]:
        states = {name: self._boards[name].ask("look") for name in boards}
        return {
            name: None if state == DOWN or not self.is_meant_to_pause(name) else state == PAUSED
            for name, state in states.items()
        }

    def is_meant_to_pause(self, board: str) -> bool:
        return self._paused_starts.get(board) == self._boards[board].start_count


class ServerTestbed:
    """Implements execution.session.ReplicaTestbed."""

    state_observer = None
    poll_interval_s = POLL_INTERVAL_S
    may_store_nothing = True
    lost_boards = frozenset[str]()
    link: ServerLinks
    _client: ClientProcess
    _resumption: Resumption | None = None

    def __init__(
        self, server: ServerTable, machines: Machines, rig: Rig, setup: RunSetup, support: Mapping[str, Support]
    ) -> None:
        self.rig = rig
        self.names = tuple(board.name for board in setup.plan.boards)
        self.clock: Clock = WallClock()
        self.crashes: list[Crash] = []
        self.described: dict[str, dict[str, str]] = {name: {} for name in self.names}
        self.server, self._machines, self._setup, self._support = server, machines, setup, support
        self._started_ns = self.clock.now_ns()
        self._boards: dict[str, ServerBoard] = {}
        self._exit_description = ""  # of the first server that ended before the campaign
        self._has_served = self._shares_writes = False
        self._leaderless_ns: list[int] = []
        self._stack = ExitStack()
        self._has_ended = threading.Event()
        self._host_monitor = HostLagMonitor(None, self.now_ns)
        self._starvation_monitor = StarvationMonitor()
        self._recent_waits_ns: deque[dict[str, int]] = deque(maxlen=AVERAGED_POLLS)
        self.power = self.conditions = ServerSwitches(machines, self._boards)
        self.cluster_state = ServerStates(self.clock, self._boards, self._find_leader)
        self.telemetry = Telemetry(rig.bed, self.now_ns, boards=self.names)
        self.telemetry.subscribe(self.cluster_state.on_events)

    def now_ns(self) -> int:
        return self.clock.now_ns() - self._started_ns

    def drive(self, function: Callable[[], None]) -> None:
        function()

    def support(self, kind: str) -> Support:
        return self._support[kind]

    # Starting and ending.

    def __enter__(self) -> Self:
        with ExitStack() as stack:  # undoes a start that fails halfway
            self._start(stack)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *exception: Any) -> None:
        self._stack.__exit__(*exception)

    def continue_after(self, resumption: Resumption) -> None:
        self._resumption = resumption
        self._started_ns = self.clock.now_ns() - resumption.restart_ns

    def _start(self, stack: ExitStack) -> None:
        setup, machines = self._setup, self._machines
        setup.progress("starting the servers", 0, 1)
        for name in self.names:
            self._boards[name] = ServerBoard(name, setup.directory / "serial" / f"{name}.log", self, self.now_ns)
            stack.callback(self._boards[name].log.close)
            if self._resumption is not None:
                self._boards[name].start_count = self._resumption.boards[name].boot
        machines.open(stack, self._boards)
        self.link = stack.enter_context(closing(ServerLinks(machines.machines, self._boards, machines.lease_s)))
        run_for_each(self._install_server, self.names)
        timeout_s = setup.plan.workload["operation_timeout_s"]
        client = ClientProcess(machines.client_prefix, self.server, timeout_s, self.addresses, setup.directory)
        self._client = stack.enter_context(closing(client))
        # This comes first, or the agent of a quick Pi would give its host up while that waits for a slow one.
        threading.Thread(target=self._keep_watching, name="watches the servers", daemon=True).start()
        stack.callback(self._has_ended.set)
        machines.start()
        self._host_monitor.start()
        stack.callback(self._host_monitor.close)
        self._wait_until_serving()
        setup.progress("starting the servers", 1, 1)

    def _wait_until_serving(self) -> None:
        plan = self._setup.plan
        readiness = Readiness(self.server, plan, self._client, self._boards, self._require_running_servers)
        if self._resumption is not None:
            readiness.wait_for_restart()
            self._has_served = True
            return
        readiness.wait_for_reads()
        # On a Pi, a daemon may run the server in the start script's place. A virtual board has no other processes.
        if self.rig.computers and any(fault.kind in PROCESS_KINDS for fault in plan.faults):
            self.conditions.pause(self.names, paused=True)
            try:
                readiness.require_no_answers()
            finally:
                self.conditions.pause(self.names, paused=False)
        self._shares_writes = readiness.wait_for_writes()
        self._has_served = True

    @property
    def addresses(self) -> dict[str, str]:
        return {name: self._machines.machines[name].address for name in self.names}

    def _install_server(self, name: str) -> None:
        machine = self._machines.machines[name]
        environment = {
            "BROWNOUT_NAME": name,
            "BROWNOUT_ADDRESS": machine.address,
            "BROWNOUT_FOLDER": machine.folder,
            "BROWNOUT_PEERS": " ".join(f"{peer}={address}" for peer, address in self.addresses.items()),
        }
        self._boards[name].command = ServerCommand(machine.install(self.server), machine.folder, environment)

    def _require_running_servers(self) -> None:
        self._machines.check()
        if self._exit_description:
            raise CannotStartError(self._exit_description)

    def _keep_watching(self) -> None:
        """Keeps the agents awake, and notes when servers wait for a processor, or something else has stopped one."""
        suspects: set[str] = set()
        while not self._has_ended.wait(POLL_INTERVAL_S):
            boards = self._boards.values()
            stopped = {board.name for board in boards if board.state == PAUSED}
            # A state is up to one interval old, so the first after a pause does not count.
            unexplained = {name for name in stopped if not self.conditions.is_meant_to_pause(name)}
            self._starvation_monitor.record_waits(self.now_ns(), self._average_waits_ns(), unexplained & suspects)
            suspects = unexplained
            for board in boards:
                board.keep_alive()

    def _average_waits_ns(self) -> dict[int | str, int]:
        """Thread -> its total wait for a processor, averaged over the last polls.

        On a busy machine, one of a server's many threads often waits for a quarter of a second. That explains no
        stall of a server whose timeouts are seconds, so only starvation that lasts should excuse one.
        """
        waits_ns = {
            f"{board.name} {board.start_count} {thread}": wait_ns
            for board in self._boards.values()
            if self.rig.place.creates_boards  # a Pi has its processors to itself
            for thread, wait_ns in board.waits_ns.items()
        }
        self._recent_waits_ns.append(waits_ns)
        return {
            thread: sum(poll.get(thread, 0) for poll in self._recent_waits_ns) // AVERAGED_POLLS for thread in waits_ns
        }

    # What the boards say.

    def on_power(self, board: ServerBoard) -> None:
        self.link.restore(board.name)

    def on_reachable(self, board: ServerBoard) -> None:
        self.link.update(board.name)

    def on_start(self, board: ServerBoard, cause: str) -> None:
        no_votes = (False, 0, 0, -1, None, -1, None, -1, None, 0, 0)
        events = (
            (schema.BOOT, ("server", "", None, cause, schema.JOURNAL_VALID, *no_votes)),
            (schema.CONNECTED, ("network",)),
        )
        for sequence, (kind, fields) in enumerate(events, 1):
            event = codec.encode_event(board.start_count, sequence, 0, 0, kind, fields)
            self.telemetry.ingest(board.name, event, SERIAL, previous=sequence - 1)

    def on_exit(self, board: ServerBoard, description: str) -> None:
        if not self._has_served:
            sentence = f"the server of {board.name} {description}. {board.quote_output()}"
            if self.rig.computers and "sudo" in board.last_lines:
                sentence += f"\n{ROOT_ADVICE}"
            self._exit_description = self._exit_description or sentence
        elif len(self.crashes) < MAX_RECORDED_EXITS:
            last_line = board.log.last_error_line
            message = f"the server {description}" + (f"; its last output: {last_line}" if last_line else "")
            self.crashes.append(Crash(board.name, self.now_ns(), message, board.last_lines))

    # For the faults.

    @property
    def may_send_nothing(self) -> bool:
        """Some pairs of servers never talk. But until a counter has moved, they may all be using another way."""
        return self.link.has_dropped_any

    @property
    def groups(self) -> FaultGroups:
        return FaultGroups(pauses=self.conditions)

    def _find_leader(self) -> str | None:
        leader = self._client.find_leader([name for name, board in self._boards.items() if board.state == RUNNING])
        if leader is None:
            self._leaderless_ns.append(self.now_ns())
        return leader

    def wait_for_silence(self, board: str, for_s: float, timeout_s: float) -> bool:
        return wait_until(lambda: self._boards[board].state != RUNNING, timeout_s, STATE_POLL_INTERVAL_S)

    def narrow_change(self, change: ObservedChange) -> ObservedChange | None:
        """Narrows a change of power to its switch's own command. A server that has started has had power before."""
        if change.resource != POWER.name:
            return change
        earliest_ns, latest_ns = change.earliest_ns, change.latest_ns
        if (window_ns := self._machines.find_switch_window_ns(change.board)) is not None:
            started_ns, ended_ns = (at_ns - self._started_ns for at_ns in window_ns)
            if earliest_ns <= started_ns <= latest_ns:  # otherwise that was another change
                earliest_ns, latest_ns = started_ns, min(latest_ns, ended_ns)
        boot = self.cluster_state.last_boot_event(change.board)
        if not change.is_taken and boot is not None and boot.received_ns >= earliest_ns:
            latest_ns = min(latest_ns, boot.received_ns)
        return replace(change, earliest_ns=earliest_ns, latest_ns=latest_ns)

    # For the session.

    @property
    def connect(self) -> Connector:
        return self._client.connect

    @property
    def leftovers(self) -> str:
        return self._machines.leftovers

    def has_port(self, board: str) -> bool:
        return self._boards[board].is_reachable

    def unreachable_gateways(self) -> dict[str, int]:
        return {name: since_ns - self._started_ns for name, since_ns in self._machines.unreachable_gateways().items()}

    def host_failures(self) -> list[InfrastructureFailure]:
        return self._host_monitor.infrastructure_failures()

    def describe_surroundings(self) -> dict[str, Any]:
        return starvation_and_failure_manifest_entries(self._starvation_monitor.to_json(), self.host_failures())

    def custom_protocol_digests(self) -> dict[str, dict[str, str]]:
        return {}

    def wait_for_held_events(self) -> None:
        """Does nothing: servers report no events."""

    def check_standing(self) -> None:
        self._machines.check()
        self._client.check()

    def heal(self) -> list[str]:
        self.link.clear()
        self.conditions.pause([name for name in self.names if self._boards[name].state == PAUSED], paused=False)
        return self._machines.heal(self.lost_boards)

    def facts(self) -> dict[str, Any]:
        first_start_ns = min(event.received_ns for event in self.telemetry.events())
        start_s = round((self.now_ns() - first_start_ns) / 1e9, 1)
        limits = [machine.packet_filter.limit for machine in self._machines.machines.values()]
        return {
            "addresses": self.addresses,
            SHARES_WRITES_KEY: self._shares_writes,
            LINK_LIMIT_KEY: next(filter(None, limits), ""),
            **self._machines.facts(start_s),
        }

    def last_facts(self) -> dict[str, Any]:
        client_facts = {ASKS_OTHERS_KEY: self._client.asks_others, NO_LEADER_KEY: self._leaderless_ns}
        return self.describe_surroundings() | client_facts | self._machines.last_facts()
