"""Switches the power of a bench's boards through their outlets' drivers, on all gateways at once, collecting failures.

A board's state comes from its switch and, as a second witness, from its serial port, which disappears with the power. A
tool's exit status proves nothing: it may crash after doing its work, or do nothing and report success. So every switch
is read back, and that state decides. Must not trust a switch whose board is still on the bus, unless that board's port
is proven to stay without power (`self_powered_ports`).
"""

from __future__ import annotations

import itertools
import shlex
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from typing import TypeVar

from ...config.rig.boards import BoardSpec
from ...config.rig.ledger import WearLedger
from ...contracts import CommandResult, Gateway, Outlets, PowerState
from ...errors import GatewayToolError, RigError, UsageError, run_all_collecting_errors
from ...hardware.gateway.debug_log import mask_secrets
from ...hardware.gateway.patience import GatewayUnreachableError
from ...hardware.power_cycle import switch_on_afterwards
from ...util.curl import MAX_PAUSE_S
from ..lab import wait_until
from .jig import Jig
from .switch_times import LateSwitchWindow, SwitchWindow, watch_ports

PORT_LOSS_TIMEOUT_S = 4.0  # for a port to disappear after its power is cut
# Many power distribution units answer at once, and switch some seconds later. Their state is read again meanwhile.
LATE_SWITCH_TIMEOUT_S, LATE_POLL_INTERVAL_S = 6.0, 0.1
MAX_PORT_DELAY_NS = 500_000_000  # if a port goes later than this after its switch has answered, the switch was late
# The same for a computer, whose port is a connection that has to time out. One that was opened while the computer
# was booting has measured a long round trip, and TCP then takes several times as long to give it up.
COMPUTER_LOSS_TIMEOUT_S = 30.0
MAX_OUTLET_S = 3.0  # how much longer a command may take for each outlet; the slowest known hub needs 1.4 s
UNREADABLE_TIMEOUT_S, UNREADABLE_PAUSE_S = 3.0, 0.5  # a busy device is asked again for so long, with such pauses
POLL_INTERVAL_S = 0.01
STATE_NAMES = {True: "on", False: "off", None: "unknown"}
Result = TypeVar("Result")


@dataclass(frozen=True)
class PowerFeed:
    """Where one board gets its power."""

    board: str
    switch: str  # name of the [power.NAME] table
    outlet: int

    @classmethod
    def for_boards(cls, boards: Iterable[BoardSpec]) -> dict[str, PowerFeed]:
        """The feed of each board, by name. Raises UsageError if one has no outlet, which only a computer may lack."""
        split_outlets = {
            board.name: board.outlet.rpartition("/") for board in boards if board.outlet or not board.computer
        }
        if unswitched := [name for name, (switch, _, _) in split_outlets.items() if not switch]:
            raise UsageError(
                f"nothing switches the power of {', '.join(unswitched)}: on a bench, each microcontroller needs an"
                " `outlet` of a [power.NAME] (docs/guides/troubleshooting.md)"
            )
        return {name: cls(name, switch, int(number)) for name, (switch, _, number) in split_outlets.items()}


@dataclass(frozen=True)
class PowerSwitch:
    """command_lock: held during each command, for devices that cannot take two at once."""

    gateway: Gateway
    outlets: Outlets
    command_lock: AbstractContextManager[object] = field(default_factory=nullcontext)
    timeout_s: float = 10.0

    def run(self, argv: Sequence[str], outlet_count: int = 0) -> CommandResult:
        """Runs one of the driver's commands, which switches that many outlets.

        A driver may have `advice`, which maps fragments of the tool's errors to a sentence that is appended to them.
        """
        pause_s = MAX_PAUSE_S if "--retry-max-time" in argv else 0  # curl waits for a busy device
        try:
            with self.command_lock:
                return self.gateway.run(argv, timeout_s=self.timeout_s + pause_s + outlet_count * MAX_OUTLET_S)
        except GatewayToolError as error:
            advice: Mapping[str, str] = getattr(self.outlets, "advice", {})
            hint = next((sentence for fragment, sentence in advice.items() if fragment in str(error)), None)
            if hint is None:
                raise
            raise GatewayToolError(f"{error}; {hint}", error.stdout) from error

    def query(self, commands: Sequence[Sequence[str]], parse: Callable[[list[str]], Result]) -> Result:
        """Runs the commands and parses their output. A busy device may leave a query unanswered, so it is repeated."""
        deadline_s = time.monotonic() + UNREADABLE_TIMEOUT_S
        is_first_attempt = True
        while True:
            outputs, failures = [], []
            for argv in commands:
                try:
                    outputs.append(self.run(argv).stdout)
                except GatewayToolError as error:
                    outputs.append(error.stdout)
                    failures.append(error)
            try:
                return parse(outputs)
            except RigError as error:
                if not is_first_attempt and time.monotonic() >= deadline_s:
                    raise (failures[0] if failures else error) from error
            time.sleep(0.0 if is_first_attempt else UNREADABLE_PAUSE_S)
            is_first_attempt = False

    def read_outlets(self, outlet_numbers: Sequence[int]) -> Mapping[int, bool | None]:
        """The state of each of these outlets; None for those that cannot be read back."""
        commands = self.outlets.query(outlet_numbers)
        return self.query(
            commands,
            lambda outputs: self.outlets.read(outputs, outlet_numbers) if outputs else dict.fromkeys(outlet_numbers),
        )


class BenchPower:
    """Implements contracts.Power. is_enumerated(board): whether its port exists. computers: reached by SSH.

    A board without a feed always has power.
    """

    def __init__(
        self,
        feeds: Mapping[str, PowerFeed],
        switches: Mapping[str, PowerSwitch],
        jig: Jig,
        is_enumerated: Callable[[str], bool],
        ledger: WearLedger,
        computers: Collection[str] = (),
    ) -> None:
        self._feeds = feeds
        self._switches = switches
        self._jig = jig
        self.is_enumerated = is_enumerated
        self._ledger = ledger
        self._computers = computers
        self._stagger_s = ledger.safety.stagger_s
        self._last_set_states: dict[str, bool | None] = {}  # the last state set, for switches that cannot be read back
        self.self_powered_ports: set[str] = set()  # boards whose serial adapters have power of their own
        # Restarts a board whose port is missing without cutting its power, and returns False if it cannot.
        self.revive: Callable[[str], bool] = lambda _board: False
        self.power_on_counts: dict[str, int] = {}
        self.switch_windows: dict[str, SwitchWindow] = {}  # board -> when it was last switched

    @property
    def switched_at_ns(self) -> dict[str, int]:
        """Board -> when its switch had answered."""
        return {board: window.ended_ns for board, window in self.switch_windows.items()}

    # Switching.

    def off(self, boards: Sequence[str]) -> None:
        if unswitched := [board for board in boards if board not in self._feeds]:
            raise UsageError(
                f"nothing switches the power of {', '.join(unswitched)}: that needs an `outlet` in the rig file."
                " `brownout power reset` restarts the firmware"
            )
        self._ledger.record_power_cuts(boards)
        self._switch_and_verify(boards, False)
        computers = set(boards) & set(self._computers)
        timeout_s = COMPUTER_LOSS_TIMEOUT_S if computers else PORT_LOSS_TIMEOUT_S
        confirmed_ns = time.monotonic_ns()
        remaining_boards = set(filter(self.is_enumerated, boards)) - self.self_powered_ports

        def have_ports_gone() -> bool:
            for board in [board for board in remaining_boards if not self.is_enumerated(board)]:
                remaining_boards.discard(board)
                # A switch that cannot be read back shows only by the port that it was late.
                if board not in computers and (now_ns := time.monotonic_ns()) - confirmed_ns > MAX_PORT_DELAY_NS:
                    self.switch_windows[board] = SwitchWindow(self.switch_windows[board].started_ns, now_ns, now_ns)
            return not remaining_boards

        wait_until(have_ports_gone, timeout_s, POLL_INTERVAL_S)

    def on(self, boards: Sequence[str]) -> None:
        """Switches boards on. If a board has powered itself down, its switch is still on and is switched off first."""
        started_ns = time.monotonic_ns()
        self_stopped_boards = self._find_self_stopped_boards(boards)
        if self_stopped_boards:
            self._ledger.record_power_cuts(self_stopped_boards, may_refuse=False)
            with switch_on_afterwards(boards, self.switch_on):
                self._switch_and_verify(self_stopped_boards, False)
        else:
            self.switch_on(boards)
        for board in set(boards) - set(self._feeds):
            self.switch_windows[board] = SwitchWindow(started_ns, time.monotonic_ns(), None)

    def _find_self_stopped_boards(self, boards: Sequence[str]) -> list[str]:
        try:
            states = self._read_switch_states(boards)
        except GatewayUnreachableError:
            raise
        except RigError:  # a switch that cannot be read may still obey
            return []
        return [
            board
            for board, on in states.items()
            if on is not False and not self.is_enumerated(board) and not self.revive(board) and board in self._feeds
        ]

    def switch_on(self, boards: Sequence[str]) -> None:
        """Sets these boards' switches to on, and never to off: a board without a port may well be running."""
        switched_boards = [board for board in boards if board in self._feeds]
        if not self._stagger_s:
            self._switch_and_verify(switched_boards, True)
        else:
            self._switch_on_in_turn(switched_boards)
        for board in boards:
            self.power_on_counts[board] = self.power_on_counts.get(board, 0) + 1

    def _switch_on_in_turn(self, boards: Sequence[str]) -> None:
        """A switch that fails does not keep the later boards off."""
        failures = []
        for index, board in enumerate(boards):
            time.sleep(self._stagger_s if index else 0.0)
            try:
                self._switch_and_verify([board], True)
            except GatewayUnreachableError:  # each further board would wait for it again
                raise
            except RigError as error:
                failures.append(error)
        if failures:
            raise RigError("; ".join(dict.fromkeys(map(str, failures))), definite=False) from failures[0]

    def switch_without_waiting(self, board: str, on: bool) -> bool:
        """Switches one board without waiting for its port. Returns whether the switch then reports that state."""
        if not on:
            self._ledger.record_power_cuts([board])
        self._switch_and_verify([board], on)
        return self._read_switch_states([board])[board] is on

    def _switch_and_verify(self, boards: Sequence[str], on: bool) -> None:
        """Switches and reads back. RigError names each switch that disagrees, or that failed and cannot be read back.

        All are switched before any is read, because reading would delay the switches of slower gateways.
        """
        errors_by_board: dict[str, GatewayToolError] = {}

        def send_commands(name: str, feeds: list[PowerFeed]) -> None:
            switch = self._switches[name]
            drops_ports_early = getattr(switch.outlets, "drops_ports_early", lambda _output: False)
            commands = switch.outlets.switch([feed.outlet for feed in feeds], on)
            started_ns, can_trust_ports = time.monotonic_ns(), True
            power_on_shares = getattr(switch.outlets, "power_on_shares", None) if on else None
            shares: Mapping[int, float] = {}
            for index, argv in enumerate(commands):
                try:
                    output = switch.run(argv, len(feeds)).stdout
                    can_trust_ports &= not drops_ports_early(output) or on
                    shares = power_on_shares(output, [feed.outlet for feed in feeds]) if power_on_shares else {}
                except GatewayToolError as error:
                    affected_feeds = feeds[index : index + 1] if len(commands) == len(feeds) else feeds
                    errors_by_board.update(dict.fromkeys([feed.board for feed in affected_feeds], error))
            for feed in feeds:
                port_changed_ns = ports_changed_ns.get(feed.board) if can_trust_ports else None
                ended_ns, share = time.monotonic_ns(), shares.get(feed.outlet)
                likely_ns = None if share is None else started_ns + int(share * (ended_ns - started_ns))
                self.switch_windows[feed.board] = SwitchWindow(started_ns, ended_ns, port_changed_ns, likely_ns)

        with watch_ports(boards, self.is_enumerated, on) as ports_changed_ns:
            self._run_per_switch(boards, send_commands)
        self._last_set_states |= {board: None if board in errors_by_board else on for board in boards}
        mismatched_boards = self._wait_for_states(boards, on, failed_boards=errors_by_board)
        if mismatched_boards:
            state_name = "on" if on else "off"
            tool_errors = dict.fromkeys(
                str(errors_by_board[board]) for board in mismatched_boards if board in errors_by_board
            )
            details = list(tool_errors) or [self._suggest_query(mismatched_boards[0])]
            reason = "; ".join([f"the switch of {', '.join(mismatched_boards)} does not say {state_name}", *details])
            raise RigError(f"power {state_name}: {reason}", definite=False)

    def _wait_for_states(self, boards: Sequence[str], on: bool, failed_boards: Collection[str]) -> list[str]:
        """Reads the switches until they agree, and dates the late ones by that. Returns the boards of the others."""
        deadline_s, waiting_boards = time.monotonic() + LATE_SWITCH_TIMEOUT_S, list(boards)
        for attempt in itertools.count(1):
            states, now_ns = self._read_switch_states(waiting_boards), time.monotonic_ns()
            for board in [board for board in waiting_boards if states[board] is on and attempt > 1]:
                window = self.switch_windows[board]
                late_window = self.switch_windows[board] = LateSwitchWindow(window.started_ns, now_ns)
                late_window.late_ns = now_ns - window.ended_ns
            waiting_boards = [board for board in waiting_boards if states[board] is not on]
            # One reading may be spurious, so even a switch whose command has failed is read twice.
            is_hopeless = time.monotonic() > deadline_s or set(waiting_boards) <= set(failed_boards)
            if not waiting_boards or (attempt > 1 and is_hopeless):
                break
            time.sleep(LATE_POLL_INTERVAL_S if attempt > 1 else 0.0)
        return waiting_boards

    def _suggest_query(self, board: str) -> str:
        feed = self._feeds[board]
        switch = self._switches[feed.switch]
        command = mask_secrets(shlex.join(next(iter(switch.outlets.query([feed.outlet])), ())))
        advice = (
            f"it had {LATE_SWITCH_TIMEOUT_S:g} s. Check the outlet's number, and shorten any delay that is set for it"
        )
        is_readable = 0 < len(command) < 300
        return f"{advice}; on {switch.gateway.name}, this reads it: {command}" if is_readable else advice

    def _run_per_switch(self, boards: Sequence[str], work: Callable[[str, list[PowerFeed]], Result]) -> list[Result]:
        """Runs `work` on the switches of these boards in parallel. Raises one RigError with all failures."""
        feeds_by_switch: dict[str, list[PowerFeed]] = {}
        for board in boards:
            feed = self._feeds.get(board)
            if feed is None:
                raise RigError(f"board {board}: the rig file names no outlet for it")
            feeds_by_switch.setdefault(feed.switch, []).append(feed)
        if len(feeds_by_switch) == 1:
            return [work(name, feeds) for name, feeds in feeds_by_switch.items()]
        with ThreadPoolExecutor(max(1, len(feeds_by_switch))) as pool:
            return run_all_collecting_errors(
                [pool.submit(work, name, feeds).result for name, feeds in feeds_by_switch.items()]
            )

    def _read_switch_states(self, boards: Sequence[str]) -> dict[str, bool | None]:
        """Reads each board's switch. If it cannot be read back, returns the last state set, or else None."""

        def read_switch(name: str, feeds: list[PowerFeed]) -> dict[str, bool | None]:
            states = self._switches[name].read_outlets([feed.outlet for feed in feeds])
            return {feed.board: states[feed.outlet] for feed in feeds}

        reported_states: dict[str, bool | None] = dict.fromkeys(boards, True)
        for states in self._run_per_switch([board for board in boards if board in self._feeds], read_switch):
            reported_states |= states
        return {board: self._last_set_states.get(board) if on is None else on for board, on in reported_states.items()}

    def state(self, boards: Sequence[str]) -> dict[str, PowerState]:
        switch_states = self._read_switch_states(boards)
        states = {}
        for board in boards:
            enumerated = self.is_enumerated(board)
            evidence = {"switch": STATE_NAMES[switch_states[board]], "enumerated": enumerated}
            evidence |= {} if board in self._feeds else {"switched_by": "nobody"}
            is_on = enumerated and not (board in self.self_powered_ports and switch_states[board] is False)
            states[board] = PowerState(board, is_on, {**evidence, "starts": self.power_on_counts.get(board, 0)})
        return states

    # Pins.

    def reset(self, boards: Sequence[str]) -> None:
        self._jig.run("reset", boards)

    def cut_mid_write(self, board: str, *, operation: int, byte: int) -> None:
        self._jig.run("arm", [board], {"operation": str(operation), "byte": str(byte)})
        if operation:  # 0 disarms the circuit
            self._ledger.record_power_cuts([board], may_refuse=False)
