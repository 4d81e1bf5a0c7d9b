"""brownout console: opens a board's console, or runs one program there."""

from __future__ import annotations

import sys
from contextlib import nullcontext, suppress
from functools import partial

import click

from ..errors import RigError, UsageError
from ..util.terminal_escape import escape_for_terminal
from .common import current_command_name, require_board_selection, rig_option, select_boards, where_option

MAX_EVENTS_SHOWN, MAX_LINE_WIDTH = 5, 110


@click.command()
@click.argument("board", required=False)
@where_option
@click.option("--exec", "program", help="Run this Python code on the board, print its output, and restart the board.")
@click.option(
    "--stay", is_flag=True, help="After --exec, leave the board at the MicroPython prompt instead of restarting it."
)
@rig_option("lab")
def console(board: str | None, program: str | None, stay: bool, rig_name: str, where: str | None = None) -> int:
    """Open the console of BOARD.

    Shows the board's state and latest output first. Ctrl-] quits. On a MicroPython board, Ctrl-C interrupts the
    firmware, and Ctrl-D then restarts it.
    """
    from ..config.rig.file import load_rig
    from ..labs.kinds import lab_kind_for

    require_board_selection([board], where)
    rig = load_rig(rig_name)
    board, *other_boards = select_boards(
        rig, () if board is None else (board,), where, [rig_board.name for rig_board in rig.boards]
    )
    if other_boards:
        raise UsageError(f"only one console can be open at a time; choose one of {', '.join((board, *other_boards))}")
    lab_kind = lab_kind_for(rig)
    baud_rate = next((entry.console_baud_rate for entry in rig.boards if entry.name == board), 115_200)
    if program is None:  # an interactive console locks only the port, so that power can still be switched
        lab_kind.require_console_access()
    with nullcontext() if program is None else lab_kind_for(rig.in_use()).lock_boards(current_command_name()):
        try:
            with lab_kind.open_board_port(board) as port:
                return _run_console_session(board, port, baud_rate, program, stay)
        except RigError as error:
            lock_holder = lab_kind.lock_holder() if program is None else ""
            if not lock_holder:
                raise
            raise RigError(
                f"{error}; {lock_holder} is using the lab: the output of {board} is in its folder, serial/{board}.log"
            ) from None


def describe_board_state(board: str, console_output: bytes, payloads: list[bytes]) -> str:
    """Describes a board from the events received over its cable: its uptime and its latest events."""
    from brownout_node.transport import serial

    from ..hardware.transport.events import EventError, decode_events

    events = []
    for payload in payloads:
        if payload[:1] == bytes((serial.EVENTS,)):
            with suppress(EventError):
                events += decode_events(serial.read_events(payload)[1])
    if not events:
        if console_output.rstrip().endswith(b">>>"):
            return f"{board} is at its prompt"
        if payloads:
            return f"{board} runs the firmware"
        return f"{board} runs a program" if console_output.strip() else f"{board} has printed nothing so far"
    latest_events = sorted({event[:2]: event for event in events}.values(), key=lambda event: event[:2])[
        -MAX_EVENTS_SHOWN:
    ]
    lines = [
        f"{board} runs the firmware: boot {latest_events[-1][0]}, up for {latest_events[-1][2] / 1000:.1f} s;"
        " latest events:"
    ]
    for _boot, _sequence, now_ms, _stamp, kind, fields in latest_events:
        field_text = ", ".join(f"{name} {_abbreviate_value(value)}" for name, value in fields.items())
        lines.append(f"{now_ms / 1000:10.3f} s  {kind:12} {field_text}"[:MAX_LINE_WIDTH])
    return escape_for_terminal("\n".join(lines))


def _abbreviate_value(value: object) -> str:
    text = value.hex() if isinstance(value, bytes) else str(value)
    return text if len(text) <= 16 else f"{text[:13]}..."


def _run_console_session(board: str, port: str, baud_rate: int, program: str | None, stay_at_prompt: bool) -> int:
    from ..hardware.flashing.console import execute_program, run_console

    if program is None:
        run_console(board, port, partial(describe_board_state, board), baud_rate)
        return 0
    output, error = execute_program(board, port, program, restart=not stay_at_prompt, baud_rate=baud_rate)
    sys.stdout.write(output)
    sys.stderr.write(error)
    return 1 if error else 0
