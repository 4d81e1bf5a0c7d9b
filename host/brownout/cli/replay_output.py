"""For `brownout replay` and its prompt: parses times, and prints a board's position and state.

Must not step a board.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .common import parse_seconds
from .printing import rich_console

if TYPE_CHECKING:
    from ..output.replay.engine import ReplayDifference
    from ..output.replay.stepper import ReplayStepper

MAX_VALUE_CHARS = 160  # the most characters of a field shown on the terminal


def parse_campaign_time(text: str) -> float:
    """Parses a campaign time into seconds. Negative times fall before the start, while the boards boot."""
    magnitude_s = parse_seconds("--until", text.removeprefix("-"))
    return -magnitude_s if text.startswith("-") else magnitude_s


def position_to_json(stepper: ReplayStepper) -> dict[str, Any]:
    board = stepper.board
    return {
        "step": stepper.step,
        "boot": board.results[-1].boot if board.results else None,
        "now_ms": board.node.now_ms if board.node is not None else None,
        "at_s": stepper.at_s,
    }


def print_position(stepper: ReplayStepper) -> None:
    position = position_to_json(stepper)
    time_text = "" if position["at_s"] is None else f", {position['at_s']:.3f} s"
    inputs_text = ", ".join(
        f"{entry.kind}{entry.source if entry.kind == 'H' else ''}" for entry in stepper.board.last_step_entries
    )
    rich_console().print(
        f"step {position['step']}, boot {position['boot']}, {position['now_ms']} ms{time_text}; inputs: {inputs_text}"
    )


def print_board_state(state: dict[str, Any]) -> None:
    for name, fields in state.items():
        for field, value in fields.items():
            text = repr(value)
            text = text if len(text) <= MAX_VALUE_CHARS else text[:MAX_VALUE_CHARS] + "..."
            rich_console().print(f"  {name}.{field} = {text}")


def print_difference(difference: ReplayDifference) -> None:
    console = rich_console()
    mismatch = difference
    console.print(
        f"{mismatch.board} differs at step {mismatch.step} (boot {mismatch.boot}, {mismatch.now_ms} ms,"
        f" after {mismatch.after}): "
        f"{mismatch.what}; the replay matched up to step {mismatch.since}"
    )
    console.print(f"  the board    {mismatch.recorded}")
    console.print(f"  the replay   {mismatch.replayed}")
    if mismatch.found:
        console.print(f"  {mismatch.found}")
    console.print("  the replayed board's state at that step:")
    print_board_state(mismatch.state)
