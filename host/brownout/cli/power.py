"""brownout power: switches the power of boards by hand."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import click

from ..errors import RigError, UsageError
from ..hardware.power_cycle import switch_on_afterwards, switch_on_or_say_so
from .common import (
    NO_POWER_SWITCH_MESSAGE,
    TimeParamType,
    boards_command_decorator,
    force_option,
    open_rig_for_command,
    require_board_selection,
    select_boards,
    trust_switches_option,
)
from .printing import print_result

if TYPE_CHECKING:
    from ..contracts import PowerState
    from ..labs.open_rig import OpenRig

off_time_option = click.option(
    "--for",
    "off_s",
    type=TimeParamType(0, 3600),
    default="300ms",
    show_default=True,
    help="How long the power stays off, such as 500ms or 5s.",
)

OFF_WITHIN_S, POLL_S = 2.0, 0.05  # a port takes a moment to disappear
STILL_POWERED_NOTE = (
    "; its switch says off but its port is still there. Either the serial adapter has its own power, or the switch"
    " does not work: `brownout rig qualify` finds out"
)
NO_PORT_NOTE = (
    "; its switch says on but its port is missing. It may have halted, or its cable may be loose:"
    " `brownout power cycle` restarts it"
)


@click.group()
def power() -> None:
    """Switch the power of boards.

    Name the boards, such as `b1 b2`, or write `all` for every board that `brownout rig set-aside` has not marked as
    broken.
    """


def _run_power_actions(
    boards: tuple[str, ...],
    where: str | None,
    rig_name: str,
    as_json: bool,
    *actions: str,
    pause_s: float = 0.0,
    force: bool = False,
    trust_switches: bool = False,
) -> None:
    """Performs the actions in order, then prints the state that the switches report."""
    require_board_selection(boards, where)
    with open_rig_for_command(rig_name, force, read_only=not actions) as open_rig:
        names = select_boards(open_rig.rig, boards, where, open_rig.names)
        if "off" in actions and not open_rig.rig.place.is_persistent:
            raise UsageError(
                f"{open_rig.rig.source}: {NO_POWER_SWITCH_MESSAGE}; `brownout power reset` restarts boards"
            )
        if not trust_switches:
            _require_sound_outlets(open_rig, names, actions)
        if actions == ("off", "on"):
            with switch_on_afterwards(names, open_rig.switch_on):
                _switch_off(open_rig, names)
                time.sleep(pause_s)
        elif actions == ("off",):
            _switch_off(open_rig, names)
        elif actions == ("on",):
            open_rig.switch_on(names)
        elif actions == ("reset",):
            open_rig.power.reset(names)
        open_rig.wait_for_powered_ports(names)
        states = open_rig.power.state(names)
        if actions == ("off", "on"):
            states |= _undo_late_off(open_rig, states)
    print_result(
        as_json,
        {name: {"on": state.on, **state.evidence} for name, state in states.items()},
        (f"{name:12} {_format_state(state)}" for name, state in states.items()),
    )


def _undo_late_off(open_rig: OpenRig, states: Mapping[str, PowerState]) -> Mapping[str, PowerState]:
    """A slow plug may carry out a repeated "off" after the "on". Returns the new states of the boards behind those."""
    names = [name for name, state in states.items() if state.evidence.get("switch") == "off"]
    if not names:
        return {}
    switch_on_or_say_so(names, open_rig.switch_on)
    open_rig.wait_for_powered_ports(names)
    return open_rig.power.state(names)


def _require_sound_outlets(open_rig: OpenRig, names: Sequence[str], actions: Sequence[str]) -> None:
    """An outlet that has failed may feed another board. Switching it on harms none, and may be the way back."""
    from ..labs.bench.qualify import unproven_outlets

    rig = open_rig.rig
    if not rig.boards:
        return
    may_cut = "off" in actions or ("reset" in actions and "reset" not in rig.place.jig)
    reasons = unproven_outlets(rig.source) if may_cut else {}
    for name in (name for name in names if name in reasons):
        raise RigError(
            f"the outlet of {name} has failed `brownout rig qualify` ({reasons[name]}), so nothing was switched;"
            " correct the rig file and qualify it again, or pass --trust-switches"
        )


def _switch_off(open_rig: OpenRig, names: Sequence[str]) -> None:
    """Raises RigError if a board stays on, after it has switched that outlet on again: it may feed another board."""
    open_rig.power.off(names)
    deadline_s = time.monotonic() + OFF_WITHIN_S
    while powered := [name for name, state in open_rig.power.state(names).items() if state.on]:
        if time.monotonic() > deadline_s:
            open_rig.switch_on(powered)
            raise RigError(f"{', '.join(powered)} stayed on{STILL_POWERED_NOTE}. The outlet is switched on again")
        time.sleep(POLL_S)


def _format_state(state: PowerState) -> str:
    text, switch = "on" if state.on else "off", state.evidence.get("switch")
    if "pid" in state.evidence:  # a virtual board
        return f"{text:4} starts {state.evidence.get('starts')}, pid {state.evidence['pid']}"
    if state.on:
        return text + (STILL_POWERED_NOTE if switch == "off" else "")
    return text + (NO_PORT_NOTE if switch == "on" else "")


@boards_command_decorator(power)
def on(boards: tuple[str, ...], rig_name: str, as_json: bool, where: str | None = None) -> None:
    """Switch BOARDS on.

    Boards that have power keep running.
    """
    _run_power_actions(boards, where, rig_name, as_json, "on")


@boards_command_decorator(power, trailing_options=[trust_switches_option, force_option])
def off(
    boards: tuple[str, ...], rig_name: str, as_json: bool, force: bool, trust_switches: bool, where: str | None = None
) -> None:
    """Switch BOARDS off."""
    _run_power_actions(boards, where, rig_name, as_json, "off", force=force, trust_switches=trust_switches)


@boards_command_decorator(power, off_time_option, trailing_options=[trust_switches_option, force_option])
def cycle(
    boards: tuple[str, ...],
    off_s: float,
    rig_name: str,
    as_json: bool,
    force: bool,
    trust_switches: bool,
    where: str | None = None,
) -> None:
    """Switch BOARDS off and on again."""
    _run_power_actions(
        boards, where, rig_name, as_json, "off", "on", pause_s=off_s, force=force, trust_switches=trust_switches
    )


@boards_command_decorator(power, trailing_options=[trust_switches_option])
def reset(
    boards: tuple[str, ...], rig_name: str, as_json: bool, trust_switches: bool, where: str | None = None
) -> None:
    """Restart BOARDS.

    Real boards are restarted by the command `reset` in the rig file's `[jig]` table, which pulls the reset pin. Without
    it, Brownout restarts a board from its MicroPython prompt if possible, or else with its power switch or its serial
    port's control lines. On a Raspberry Pi computer, it restarts only the service that runs the firmware.
    """
    _run_power_actions(boards, where, rig_name, as_json, "reset", trust_switches=trust_switches)


@boards_command_decorator(power)
def state(boards: tuple[str, ...], rig_name: str, as_json: bool, where: str | None = None) -> None:
    """Show the power state of BOARDS."""
    _run_power_actions(boards, where, rig_name, as_json)
