"""The switches of a virtual lab, operated through its gateway's only command, `labctl`.

    labctl power off|on|state BOARD...    labctl power cut-mid-write BOARD OPERATION BYTE    labctl reset BOARD...
    labctl supply set MILLIVOLTS WEAKNESS BOARD...                                       labctl supply state BOARD...
    labctl link apply RULES               labctl link clear [ID...]                          labctl link counts
    labctl broker kill|stall|start|state [SITE]                                     labctl broker off|drop|refuse REASON
    labctl bridge cut|join SITE SITE      labctl uplink cut|join SITE BOARD...
    labctl cable unplug|plug|state BOARD...
    labctl flash wipe-journal BOARD...    labctl flash refuse WAY MASK AFTER BOARD...
    labctl flash headers BOARD            labctl flash flip BITS BOARD                       BITS: position.bit,..
    labctl clock adjust PPM MS BOARD...   labctl clock reset|look BOARD...
    labctl clock set-uptime US BOARD...   labctl clock uptime BOARD...           labctl processor stop|go|state BOARD...
    labctl memory press KIB BOARD...      labctl memory release BOARD...

It answers in JSON with the resulting state of the boards. This module must not know why anything is switched.
"""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Collection, Sequence
from contextlib import ExitStack
from dataclasses import astuple
from pathlib import Path
from typing import Any

from ...config.rig.boards import GatewaySpec
from ...contracts import Gateway, LinkCount, PowerState, Reading, Switches
from ...errors import RigError
from ...history.stand_ins import PASSWORDS_KEY
from ...on_gateway.links.rule import LinkRule
from ...on_gateway.links.rules import are_all_resets
from ...protocols.registry import PROTOCOLS, custom_protocols, protocol_module
from ..weak_supply import CHIP_THRESHOLDS, NOMINAL_V, flash_error_rates

COMMAND_TIMEOUT_S = 20.0
MAX_BITS_PER_COMMAND = 500


def lab_gateway_spec(description: dict[str, Any]) -> GatewaySpec:
    """Reads from a lab's lab.json how to reach its gateway."""
    entry = description["gateway"]
    if entry["transport"] == "local":
        return GatewaySpec("lab", "local")
    keys = ("host", "port", "user", "key", "known_hosts")
    return GatewaySpec("lab", entry["transport"], **{key: entry[key] for key in keys})


def open_lab_switches(description: dict[str, Any]) -> Switches:
    """Opens the switches of a running virtual lab, given its lab.json."""
    from ...hardware.gateway.connection import open_gateway  # Fabric is slow to import, and the simulator needs none

    gateway = open_gateway(lab_gateway_spec(description))
    control = LabControlClient(gateway, str(description["labctl"]))
    if description["gateway"]["transport"] == "local" and description["mqtt"].get("serves_devices"):
        control.socket_path = Path(description["control"])
    return build_lab_switches(control)


def build_lab_switches(control: LabControlClient) -> Switches:
    return Switches(
        gateway=control.gateway,
        power=VirtualPowerSwitch(control),
        link=VirtualLinkSwitch(control),
        broker=VirtualBrokerSwitch(control),
        cable=VirtualCableSwitch(control),
        storage=VirtualStorageSwitch(control),
        conditions=VirtualConditions(control),
        supply=VirtualSupply(control),
    )


def fetch_link_events(description: dict[str, Any]) -> list[dict[str, Any]]:
    """Returns what users' own firmware has done at the broker of this lab since the last call."""
    return list(_ask_lab_directly(Path(description["control"]), "link", "events"))


def drive_pin(description: dict[str, Any], board: str, pin: int, level: float | None) -> None:
    """Gives an input of a board that runs a user's project a level from 0 to 1. None lets the pin go."""
    percent = "free" if level is None else str(round(100 * level))
    _ask_lab_directly(Path(description["control"]), "pin", str(pin), percent, board)


def ask_local_lab(description: dict[str, Any], *args: str, timeout_s: float = COMMAND_TIMEOUT_S) -> Any:
    """Runs a command of a lab on this machine, without its gateway."""
    return _ask_lab_directly(Path(description["control"]), *args, timeout_s=timeout_s)


def fetch_link_changes(description: dict[str, Any]) -> list[tuple[int, int]]:
    """When the lab began and finished its latest changes of links, by the monotonic clock; empty if it does not say."""
    try:
        return [
            (began_ns, ended_ns)
            for began_ns, ended_ns in _ask_lab_directly(Path(description["control"]), "link", "changes")
        ]
    except RigError:  # the times are only a refinement
        return []


def _ask_lab_directly(control_path: Path, *args: str, timeout_s: float = COMMAND_TIMEOUT_S) -> Any:
    """For what is asked several times a second, where starting `labctl` would take most of the processor time."""
    try:
        with ExitStack() as stack:
            folder_fd = os.open(control_path.parent, os.O_RDONLY)
            stack.callback(os.close, folder_fd)
            connection = stack.enter_context(socket.socket(socket.AF_UNIX))
            connection.settimeout(timeout_s)
            connection.connect(f"/proc/self/fd/{folder_fd}/{control_path.name}")  # an address has only 108 bytes
            connection.sendall("\0".join(args).encode())
            connection.shutdown(socket.SHUT_WR)
            exit_code, _, answer = stack.enter_context(connection.makefile("rb")).read().partition(b"\n")
        if int(exit_code):
            raise RigError(f"labctl {args[0]}: {answer.decode(errors='replace').strip()}", definite=False)
        return json.loads(answer)
    except (OSError, ValueError) as error:
        raise RigError(f"the lab did not answer `{' '.join(args[:2])}`: {error}", definite=False) from error


class LabControlClient:
    """`labctl` is the command's path on the gateway; a bench has only `linkctl`, for its links."""

    def __init__(self, gateway: Gateway, labctl: str, timeout_s: float = COMMAND_TIMEOUT_S) -> None:
        self.gateway = gateway
        self.labctl = labctl
        self._timeout_s = timeout_s
        self.socket_path: Path | None = None  # of a lab on this machine, to do without the command

    def request(self, *args: str) -> Any:
        """Runs one command of the lab, and returns its JSON answer. Raises RigError if it fails or gives none."""
        if self.socket_path is not None:
            return _ask_lab_directly(self.socket_path, *args)
        result = self.gateway.run([self.labctl, *args], timeout_s=self._timeout_s)
        try:
            return json.loads(result.stdout)
        except ValueError:
            raise RigError(
                f"gateway {self.gateway.name}: {Path(self.labctl).name} {args[0]} answered {result.stdout[:100]!r}, "
                "which is not JSON",
                definite=False,
            ) from None

    def request_per_board(self, boards: list[str], *args: str) -> dict[str, dict[str, Any]]:
        """Like `request`, for a command that answers per board. Raises RigError if the answer lacks a board."""
        if not boards:
            return {}
        answer = self.request(*args, *boards)
        for board in boards:
            if not isinstance(answer, dict) or not isinstance(answer.get(board), dict):
                raise RigError(f"labctl {' '.join(args)} said nothing about {board}", definite=False)
        return {board: answer[board] for board in boards}


class _VirtualSwitch:
    def __init__(self, control: LabControlClient) -> None:
        self._control = control


class VirtualPowerSwitch(_VirtualSwitch):
    """Implements contracts.Power."""

    def off(self, boards: Sequence[str]) -> None:
        states = self._control.request_per_board(list(boards), "power", "off")
        if still_on := [board for board in boards if states[board].get("on") is not False]:
            raise RigError(f"power off: {', '.join(still_on)} still says it is on", definite=False)

    def on(self, boards: Sequence[str]) -> None:
        """Does not check the result, since an armed cut or a trap may switch a board off again at once."""
        self._control.request_per_board(list(boards), "power", "on")

    def state(self, boards: Sequence[str]) -> dict[str, PowerState]:
        states = self._control.request_per_board(list(boards), "power", "state")
        return {
            board: PowerState(
                board,
                bool(state["on"]),
                {key: value for key, value in state.items() if key not in ("on", PASSWORDS_KEY)},
            )
            for board, state in states.items()
        }

    def reset(self, boards: Sequence[str]) -> None:
        self._control.request_per_board(list(boards), "reset")

    def cut_mid_write(self, board: str, *, operation: int, byte: int) -> None:
        self._control.request("power", "cut-mid-write", board, str(operation), str(byte))


class VirtualSupply(_VirtualSwitch):
    """Implements contracts.Supply. Virtual boards behave like an ESP32."""

    def set(self, boards: Sequence[str], volts: float) -> None:
        error_rates = flash_error_rates(CHIP_THRESHOLDS["esp32"], volts)
        error_rates_argument = "reset" if error_rates is None else ",".join(map(str, astuple(error_rates)))
        self._control.request_per_board(list(boards), "supply", "set", str(round(1000 * volts)), error_rates_argument)

    def read(self, boards: Sequence[str]) -> dict[str, Reading]:
        states = self._control.request_per_board(list(boards), "supply", "state")
        return {board: Reading(state["millivolts"] / 1000) for board, state in states.items()}

    def restore(self) -> list[str]:
        states = self._control.request("supply", "state", "all")
        changed_boards = [board for board, state in states.items() if state["millivolts"] != 1000 * NOMINAL_V]
        if changed_boards:
            self.set(changed_boards, NOMINAL_V)
        return [f"supply back to {NOMINAL_V:g} V: {', '.join(changed_boards)}"] if changed_boards else []


def describe_rule(rule: LinkRule) -> dict[str, Any]:
    """A proxy that outlasts runs knows only the shipped messages, so a rule brings along those of users' protocols."""
    own_protocols = custom_protocols(list(PROTOCOLS)) if rule.kinds else ()
    own_rows = [row for name in own_protocols for row in getattr(protocol_module(name), "MESSAGES", ())]
    named_rows = [list(row[:3]) for row in own_rows if row[1] in rule.kinds]
    return rule.to_json() | ({"messages": named_rows} if named_rows else {})


class VirtualLinkSwitch(_VirtualSwitch):
    """Implements contracts.Link. lease: how many seconds rules last unless renewed; empty means for ever."""

    def __init__(self, control: LabControlClient, lease: str = "") -> None:
        super().__init__(control)
        self._lease_args = (lease,) if lease else ()

    def apply(self, rules: Sequence[LinkRule]) -> None:
        if not rules:
            return
        rules_json = json.dumps([describe_rule(rule) for rule in rules])
        active_ids = {
            count.rule
            for count in self._parse_counts(self._control.request("link", "apply", rules_json, *self._lease_args))
        }
        missing = [rule.id for rule in rules if rule.id not in active_ids]
        if missing:
            raise RigError(f"link apply: the rules {', '.join(missing)} are not in effect", definite=False)

    def clear(self, ids: Sequence[str] | None = None) -> None:
        if ids is not None and not ids:
            return
        active_ids = {count.rule for count in self._parse_counts(self._control.request("link", "clear", *(ids or ())))}
        uncleared = active_ids & set(ids) if ids is not None else active_ids
        if uncleared:
            raise RigError(f"link clear: the rules {', '.join(sorted(uncleared))} are still in effect", definite=False)

    def counts(self, ids: Collection[str] | None = None) -> list[LinkCount]:
        counts = self._parse_counts(self._control.request("link", "counts"))
        return [count for count in counts if ids is None or count.rule in ids]

    def silences(self, rules: Sequence[LinkRule]) -> bool:
        return are_all_resets(rules)

    @staticmethod
    def _parse_counts(answer: Any) -> list[LinkCount]:
        try:
            return [LinkCount(**entry) for entry in answer]
        except TypeError as error:
            raise RigError(f"the links did not answer with counts: {error}", definite=False) from error


class VirtualBrokerSwitch(_VirtualSwitch):
    """Implements contracts.Broker."""

    def kill(self, site: str | None = None) -> None:
        self._control.request("broker", "kill", *_site_args(site))

    def stall(self, site: str | None = None) -> None:
        self._control.request("broker", "stall", *_site_args(site))

    def start(self, site: str | None = None) -> None:
        self._control.request("broker", "start", *_site_args(site))

    def switch_off(self) -> None:
        self._control.request("broker", "off")

    def refuse_logins(self, reason: str) -> None:
        self._control.request("broker", "refuse", reason)

    def drop_connections(self, *, in_order: bool = False) -> None:
        self._control.request("broker", "close" if in_order else "drop")

    def cut_bridge(self, between: Sequence[str]) -> None:
        self._set_bridge("cut", between, False)

    def restore_bridge(self, between: Sequence[str]) -> None:
        self._set_bridge("join", between, True)

    def _set_bridge(self, action: str, between: Sequence[str], connected: bool) -> None:
        state = self._control.request("bridge", action, *between)
        if state["whole"] is not connected:
            raise RigError(f"bridge {action} {' '.join(between)}: it says {state}", definite=False)

    def is_bridge_up(self, between: Sequence[str]) -> bool:
        return bool(self._control.request("bridge", "state", *between)["whole"])

    def cut_uplinks(self, site: str, boards: Sequence[str]) -> None:
        self._set_uplinks("cut", site, boards, False)

    def restore_uplinks(self, site: str, boards: Sequence[str]) -> None:
        self._set_uplinks("join", site, boards, True)

    def connected_boards(self, site: str, boards: Sequence[str]) -> list[str]:
        states = self._control.request("uplink", "state", site, *boards)
        return [board for board in boards if states[board]["whole"]]

    def _set_uplinks(self, action: str, site: str, boards: Sequence[str], connected: bool) -> None:
        states = self._control.request("uplink", action, site, *boards)
        if any(state["whole"] is not connected for state in states.values()):
            raise RigError(f"uplink {action} {site}: it says {states}", definite=False)

    def state(self, site: str | None = None) -> dict[str, Any]:
        return dict(self._control.request("broker", "state", *_site_args(site)))


def _site_args(site: str | None) -> tuple[str, ...]:
    return () if site is None else (site,)


class VirtualCableSwitch(_VirtualSwitch):
    """Implements contracts.Cable."""

    def unplug(self, boards: Sequence[str]) -> None:
        self._set_plugged("unplug", boards, plugged=False)

    def plug(self, boards: Sequence[str]) -> None:
        self._set_plugged("plug", boards, plugged=True)

    def _set_plugged(self, action: str, boards: Sequence[str], *, plugged: bool) -> None:
        states = self._control.request_per_board(list(boards), "cable", action)
        unchanged = [board for board in boards if states[board].get("plugged") is not plugged]
        if unchanged:
            raise RigError(f"cable {action}: the cable of {', '.join(unchanged)} did not move", definite=False)

    def state(self, boards: Sequence[str]) -> dict[str, bool]:
        states = self._control.request_per_board(list(boards), "cable", "state")
        return {board: bool(state["plugged"]) for board, state in states.items()}


class VirtualStorageSwitch(_VirtualSwitch):
    """Implements contracts.Storage."""

    def wipe(self, boards: Sequence[str]) -> None:
        self._control.request_per_board(list(boards), "flash", "wipe-journal")


class VirtualConditions(_VirtualSwitch):
    """Implements contracts.Conditions."""

    def clock(self, boards: Sequence[str], *, ppm: int, ms: int) -> None:
        self._control.request_per_board(list(boards), "clock", "adjust", str(ppm), str(ms))

    def pause(self, boards: Sequence[str], *, paused: bool) -> None:
        self._control.request_per_board(list(boards), "processor", "stop" if paused else "go")

    def paused(self, boards: Sequence[str]) -> dict[str, bool | None]:
        answer = self._control.request_per_board(list(boards), "processor", "state")
        return {board: state["stopped"] if state["was_paused"] else None for board, state in answer.items()}

    def set_uptime(self, boards: Sequence[str], uptime_us: int) -> None:
        self._control.request_per_board(list(boards), "clock", "set-uptime", str(uptime_us))

    def uptimes_us(self, boards: Sequence[str]) -> dict[str, int]:
        answer = self._control.request_per_board(list(boards), "clock", "uptime")
        return {board: int(answer[board]["uptime_us"]) for board in boards}

    def sample_clocks(self, boards: Sequence[str]) -> dict[str, tuple[int, int]]:
        """board -> (this machine's monotonic clock in nanoseconds, the board's clock in milliseconds at that time)."""
        answer = self._control.request_per_board(list(boards), "clock", "look")
        return {board: (1000 * answer[board]["monotonic_us"], answer[board]["counted_ms"]) for board in boards}

    def read_clocks(self, boards: Sequence[str]) -> dict[str, tuple[int, int, int]]:
        answer = self._control.request_per_board(list(boards), "clock", "read")
        return {
            board: (reading["start"], 1000 * reading["monotonic_us"], reading["counted_ms"])
            for board, reading in answer.items()
            if reading
        }

    def headers(self, board: str) -> list[bytes]:
        answer = self._control.request_per_board([board], "flash", "headers")
        return [bytes.fromhex(header) for header in answer[board]["headers"]]

    def flip(self, board: str, bits: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
        changes: list[tuple[int, int]] = []
        for start in range(0, len(bits), MAX_BITS_PER_COMMAND):
            bits_argument = ",".join(
                f"{position}.{bit}" for position, bit in bits[start : start + MAX_BITS_PER_COMMAND]
            )
            answer = self._control.request_per_board([board], "flash", "flip", bits_argument)
            changes += [(before, after) for before, after in answer[board]["bytes"]]
        return changes

    def refuse(self, boards: Sequence[str], way: str, sectors: Sequence[int], after: int) -> None:
        mask = sum(1 << sector for sector in sectors)
        self._control.request_per_board(list(boards), "flash", "refuse", way or "none", f"{mask:x}", str(after))

    def refused(self, boards: Sequence[str]) -> dict[str, int]:
        answer = self._control.request_per_board(list(boards), "power", "state")
        return {board: int(answer[board]["flash"]["refused"]) for board in boards}

    def press(self, boards: Sequence[str], kib: int | None, draw: int) -> None:
        args = ("release",) if kib is None else ("press", str(kib))
        self._control.request_per_board(list(boards), "memory", *args)

    def pressed(self, boards: Sequence[str]) -> dict[str, int]:
        answer = self._control.request_per_board(list(boards), "power", "state")
        return {board: int(answer[board]["held"]) for board in boards}

    def heal(self) -> list[str]:
        self._control.request("flash", "refuse", "none", "0", "0", "all")
        self._control.request("memory", "release", "all")
        answer = self._control.request("clock", "reset", "all")
        drifting = [board for board, clock_state in answer.items() if clock_state["was"]["ppm"]]
        processors = self._control.request("processor", "go", "all")
        paused = [board for board, state in processors.items() if state["was_paused"]]
        repairs = {"clocks run as they should": drifting, "boards run again": paused}
        return [f"{repair}: {', '.join(boards)}" for repair, boards in repairs.items() if boards]
