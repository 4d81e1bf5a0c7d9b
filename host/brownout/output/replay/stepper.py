"""Steps through one board's recording: to a given time, until an expression changes, or backwards.

Must not print; the command line does that.
"""

from __future__ import annotations

import bdb
from contextlib import suppress
from functools import partial
from typing import Any

from ...checkers.analysis.timeline.timebase import TimeConverter
from ...errors import UsageError
from ...execution.recording.contents import MissingMessageError
from ...execution.recording.recording import Recording
from .debugger import attach_debugger
from .engine import BoardReplay, RunReplay, copy_containers, node_state, state_target_name

EXPRESSION_BUILTINS = {"len": len, "any": any, "all": all, "min": min, "max": max, "sum": sum, "sorted": sorted}


class ReplayStepper:
    """A position in one board's replay. board: the replayed board after `step` steps."""

    def __init__(self, recording: Recording, board_name: str) -> None:
        self._time_converter = TimeConverter(recording.history, recording.events_on_disk)
        self._board_name = board_name
        self._sources = recording.history.plan.get("sources", {})
        self._replay = RunReplay(recording)
        self.board: BoardReplay = self._replay.board(board_name)

    @property
    def step(self) -> int:
        return self.board.step

    @property
    def at_s(self) -> float | None:
        """The campaign time of this step; None before the first step, or if no event from this boot arrived."""
        boot, entries = self.board.boot, self.board.last_step_entries
        if boot is None or not entries:
            return None
        return self._time_converter.at_s(self._board_name, boot.number, entries[-1].now_ms + self.board.held_ms)

    def step_forward(self) -> bool:
        """Runs one step; returns False at the end. Runs other boards if needed to get a message's content."""
        while True:
            try:
                return self.board.replay_next_step()
            except MissingMessageError:
                previous_step_total = sum(other.step for other in self._replay.boards.values())
                for other in self._replay.boards.values():
                    if other is not self.board:
                        self._replay.advance_until_blocked(other)
                if sum(other.step for other in self._replay.boards.values()) == previous_step_total:
                    self._replay.abandon_blocked_boots([self.board])

    def step_back(self) -> bool:
        """Goes back one step by replaying its boot again. Returns False if there is no earlier step."""
        if self.step <= 1:
            return False
        self.go_to_step(self.step - 1)
        return True

    def go_to_step(self, step: int) -> bool:
        """Goes to just after this step. Returns False if the recording ends before it."""
        if step < self.step or (step == self.step and self.board.node is None):  # past the end, the state is gone
            self.board.rewind_to_boot_of(step)
        while self.step < step:
            if not self.step_forward():
                return False
        return True

    def go_to_time(self, at_s: float) -> bool:
        """Goes to the last step at or before this campaign time, in whole milliseconds.

        Returns False if the recording ends earlier. Raises UsageError if the board's first step is later.
        """
        if self._is_past_time(at_s):
            self.board.rewind_to_boot_of(0)
        while self.step_forward():
            if self._is_past_time(at_s):
                if not self.step_back():
                    first_step_time = f"{self.at_s:.3f} s"
                    raise UsageError(
                        f"--until {at_s:g}s: the first step of {self._board_name} is at {first_step_time};"
                        " give that or later"
                    )
                return True
        return False

    def _is_past_time(self, at_s: float) -> bool:
        return self.at_s is not None and round(self.at_s, 3) > at_s

    def run_until_change(self, expression: str) -> bool:
        """Runs until the expression becomes true, or changes its value within one boot."""
        code = compile_break_expression(expression)
        previous_value = copy_containers(self.evaluate_expression(code, expression))
        previous_boot = 0 if self.board.node is None else self.board.current_result.boot
        while self.step_forward():
            boot = self.board.current_result.boot
            value = self.evaluate_expression(code, expression)
            if boot == previous_boot and should_break(previous_value, value):
                return True
            if boot != previous_boot and value is True:
                return True
            previous_value, previous_boot = copy_containers(value), boot
        return False

    # Inspecting the board.

    def expression_namespace(self) -> dict[str, Any]:
        """Returns the names that expressions can use: the protocols, the clock, the node and the last step's output."""
        board = self.board
        assert board.node is not None
        events = board.describe_last_step_events()
        return {
            **{state_target_name(target): target for target in board.node.targets()},
            "node": board.node,
            "now_ms": board.node.now_ms,
            "boot": board.current_result.boot,
            "step": board.step,
            "events": [kind for kind, _fields in events],
            "reported": [{"kind": kind, **fields} for kind, fields in events],
            "sent": board.sent_messages,
        }

    def evaluate_expression(self, code: Any, expression: str) -> Any:
        if self.board.node is None:
            return None
        try:
            return eval(code, {"__builtins__": EXPRESSION_BUILTINS, **self.expression_namespace()})
        except Exception as error:
            names = ", ".join(self.expression_namespace())
            raise UsageError(f"{expression!r}: {type(error).__name__}: {error}; available names: {names}") from None

    def board_state(self) -> dict[str, Any]:
        """The plain fields of every protocol and of the clock."""
        return {} if self.board.node is None else node_state(self.board.node)

    def debug_step(self, step: int) -> bool:
        """Starts pdb in the protocol that handles this step's inputs. Returns False if there is no such step."""
        if not self.go_to_step(step - 1):
            return False
        self.board.before_inputs = partial(attach_debugger, self._sources)
        with suppress(bdb.BdbQuit):  # quitting the debugger is not an error
            return self.step_forward()
        return True


def compile_break_expression(expression: str) -> Any:
    """Compiles the expression of --break. Raises UsageError for a syntax error."""
    try:
        return compile(expression, "--break", "eval")
    except SyntaxError as error:
        raise UsageError(
            f"--break {expression!r}: {error.msg}; give a Python expression, such as 'vote.locked'"
        ) from None


def should_break(previous_value: Any, value: Any) -> bool:
    """Whether `--break` stops here: a boolean became true, or any other value changed."""
    if isinstance(value, bool) and isinstance(previous_value, bool):
        return value and not previous_value
    return bool(previous_value != value)
