"""The commands that faults send to the firmware of a board. They are the same on every kind of testbed."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from brownout_node import hooks
from brownout_node.core import adversary, schema

from ...config.faults.kinds import TRAP_ACTIONS, TRAP_POINTS
from ...protocols.registry import OPERATION_IDS


class BoardCommands:
    """Part of a testbed, which provides `send_command` and `numbers`. Each method may raise its PortClosedError."""

    numbers: Mapping[str, int]  # board name -> its number in messages

    def send_command(self, board: str, kind: int, build_fields: Callable[[int], tuple[Any, ...]]) -> int:
        """Sends a message to a board, and returns its request number, which `build_fields` receives too."""
        raise NotImplementedError

    def set_behaviour(self, board: str, behaviour: int, victims: Sequence[str]) -> None:
        """Makes a board malicious, or honest again. victims: the boards that it lies to; see protocols/adversary."""
        victim_mask = sum(1 << number for name, number in self.numbers.items() if name in victims)
        self.send_command(board, adversary.TURN, lambda _number: (behaviour, victim_mask))

    def announce_start(self, board: str) -> None:
        """Tells a board that the campaign has begun; see hooks.py in the firmware."""
        self.send_command(board, hooks.START, lambda number: (number,))

    def request_state_page(self, board: str, copy: int, page: int) -> None:
        """Asks a board for a page of what its protocols observe; see observations.py in the firmware."""
        self.send_command(board, hooks.FETCH_STATE, lambda _number: (copy, page))

    def request_hand_over(self, board: str) -> None:
        """Asks a board to pass its turns as proposer on to others; see protocols/hand_over."""
        operation = OPERATION_IDS["hand_over"]
        self.send_command(board, schema.COMMAND, lambda number: (number, operation, "turns", None, None))

    def arm_trap(self, board: str, parameters: Mapping[str, Any]) -> None:
        """Sets a trap in the firmware; a `count` of 0 removes it."""
        point = TRAP_POINTS[parameters.get("point", "after persist")]
        action = TRAP_ACTIONS[parameters.get("action", "power off")]
        self.send_command(board, schema.TRAP, lambda _number: (point, int(parameters.get("count", 1)), action))
