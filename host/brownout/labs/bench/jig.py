"""Runs the rig file's [jig] commands, which operate the wiring that boards have besides their power.

    [jig]
    unplug = ["usbswitch", "off", "{board}"]
    plug = ["usbswitch", "on", "{board}"]
    wipe = ["erase-journal", "{board}"]  # runs while the board's power is off

A cable counts as unplugged while its port is gone. Must not run a shell.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from types import MappingProxyType

from ...contracts import Gateway
from ...drivers.command import fill_template
from ...errors import GatewayToolError, RigError
from ...on_gateway.serial_agent import NO_LINES_MESSAGE, NO_RESET_MESSAGE

NO_RESET_LINE_MESSAGES = (NO_RESET_MESSAGE, NO_LINES_MESSAGE)


class Jig:
    """Runs each board's jig commands on its gateway. ports: board -> its serial port there.

    computer_templates: replacement commands for the boards that are computers.
    restart_boards: if it is set, it resets the `pinless_boards`, and all boards if there is no `reset` command.
    """

    restart_boards: Callable[[Sequence[str]], None] | None = None
    pinless_boards: Collection[str] = ()

    def __init__(
        self,
        templates: Mapping[str, Sequence[str]],
        board_gateways: Mapping[str, Gateway],
        ports: Mapping[str, str],
        computer_templates: Mapping[str, Mapping[str, Sequence[str]]] = MappingProxyType({}),
    ) -> None:
        self._templates = templates
        self._board_gateways = board_gateways
        self._ports = ports
        self._computer_templates = computer_templates

    def run(self, action: str, boards: Sequence[str], values: Mapping[str, str] = MappingProxyType({})) -> None:
        """Runs the action for each board. values: the template's placeholders besides `board` and `port`."""
        if action == "reset" and self.restart_boards is not None:
            pinless_boards = [
                board
                for board in boards
                if board in self.pinless_boards or action not in self._computer_templates.get(board, self._templates)
            ]
            self.restart_boards(pinless_boards)
            boards = [board for board in boards if board not in pinless_boards]
        for board in boards:
            if action not in self._computer_templates.get(board, self._templates):
                command_source = (
                    "a board that is a computer" if board in self._computer_templates else "the rig file's [jig]"
                )
                raise RigError(f"board {board}: {command_source} has no command `{action}`")
        for board in boards:
            template = self._computer_templates.get(board, self._templates)[action]
            try:
                self._board_gateways[board].run(
                    fill_template(template, {"board": board, "port": self._ports[board], **values})
                )
            except GatewayToolError as error:
                # Only the gateway can tell what is behind a port whose name does not say so.
                if self.restart_boards is None or not any(text in str(error) for text in NO_RESET_LINE_MESSAGES):
                    raise
                self.restart_boards([board])


class JigCable:
    """Implements contracts.Cable. emulated_cables: board -> a function that plugs or unplugs it on the host."""

    def __init__(self, jig: Jig, emulated_cables: Mapping[str, Callable[[bool], None]] = MappingProxyType({})) -> None:
        self._jig = jig
        self._emulated_cables = emulated_cables
        self._unplugged: set[str] = set()

    def unplug(self, boards: Sequence[str]) -> None:
        self._unplugged |= set(boards)
        self._set_plugged(boards, False)

    def plug(self, boards: Sequence[str]) -> None:
        self._set_plugged(boards, True)
        self._unplugged -= set(boards)

    def _set_plugged(self, boards: Sequence[str], plugged: bool) -> None:
        self._jig.run(
            "plug" if plugged else "unplug", [board for board in boards if board not in self._emulated_cables]
        )
        for board in boards:
            if board in self._emulated_cables:
                self._emulated_cables[board](plugged)

    def state(self, boards: Sequence[str]) -> dict[str, bool]:
        return {board: board not in self._unplugged for board in boards}


class JigStorage:
    """Implements contracts.Storage."""

    def __init__(
        self,
        jig: Jig,
        filter_powered_boards: Callable[[Sequence[str]], Sequence[str]],
        on_wiped: Callable[[Sequence[str]], None],
    ) -> None:
        """on_wiped: gets the boards that were wiped."""
        self._jig = jig
        self._filter_powered_boards = filter_powered_boards
        self._on_wiped = on_wiped

    def wipe(self, boards: Sequence[str]) -> None:
        powered_boards = list(self._filter_powered_boards(boards))
        if powered_boards:
            raise RigError(f"{', '.join(powered_boards)}: a journal can only be wiped while the power is off")
        self._jig.run("wipe", boards)
        self._on_wiped(boards)
