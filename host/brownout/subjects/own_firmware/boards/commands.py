"""The commands of the lab's gateway, as `labctl` passes them on: power, reset, link, broker, cable, flash, status.

Each takes a list of arguments and returns plain data, which labctl prints as JSON. If any board name is wrong, a
command does nothing. Must not hold any state: the chips, the proxy and the broker do.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Protocol

from ....labs.components.broker import Broker
from ....labs.components.chip import Chip
from ....labs.components.flash_image import BLOCK_BYTES, WAYS
from ....labs.components.process import CommandError, LabError
from ....on_gateway.devices.packets import LOGIN_FAULTS
from ....on_gateway.devices.port import ACCEPTS, REFUSES, SILENT
from ....on_gateway.devices.proxy import DeviceProxy
from ....on_gateway.links.proxy import LinkProxy
from .board_world import SETTINGS
from .program_board import ProgramBoard
from .radio.links import DirectLinks
from .radio.visits import visit, visit_silently

LabBoard = Any  # a Chip, or a board of the virtual lab that is a command
MAX_NUMBER = 2**31 - 1
CLOCK_READ_TRIES, CLOCK_READ_RETRY_S = 100, 0.005
MAX_UPTIME_US = MAX_STEP_MS = 2**52
STOP_POLLS, STOP_POLL_S = 400, 0.005
HOST_HEAD_START_S = 0.1  # for the host to subscribe to a restarted broker, before boards can publish there
MOST_KIB = 128  # the most heap that `memory press` can leave free

HELP = """\
power off|on|cycle|state BOARD...            switch boards, or read their switches back
power cut-mid-write BOARD OPERATION BYTE     lose power inside the OPERATION-th flash operation from now (0: disarm),
                                             after BYTE bytes of it
supply set MILLIVOLTS WEAKNESS BOARD...      set the voltage; WEAKNESS: `reset`, or READS,PROGRAMS,ERASES: one in so
                                             many bits fails when it is read, programmed or erased (0: none)
supply state BOARD...                        read it back
reset BOARD...                               pull the reset pin
pin PIN PERCENT|free BOARD...                drive an input of boards that run a user's project, or let it go
visit BOARD PORT MILLISECONDS [PATH [FORM]]  ask such a board for a page within that time; without PATH, only connect
world set NAME NUMBER BOARD...               change the world of such boards; board_world.py has the names
world visitor PORT MILLISECONDS BOARD...     connect, say nothing, and close after that time (0: never)
world fresh|state BOARD...                   give boards that are off the flash of their first boot, or only look
link apply JSON | clear [ID...] | counts     rules on the links: a list of {id, action, sources, targets, ...}
link changes                                 when the latest rules were applied or cleared, by the monotonic clock
link events                                  what users' own firmware has done at the broker since the last query
broker kill|stall|start|state [SITE]         the broker of SITE; by default all brokers and bridges
broker off                                   for such firmware: as `kill`, but its port does not answer at all
broker refuse REASON                         for such firmware: refuse logins; REASON: not authorised, unavailable,
                                             no answer, closed, closed afterwards
broker drop|close                            for such firmware: reset or close its connections, and take new ones
bridge cut|join|state SITE SITE              the bridge between the brokers of two sites
uplink cut|join|state SITE BOARD...          the links from these boards to that site's broker
cable unplug|plug|state BOARD...
flash wipe-journal BOARD                     only while the board is off
flash headers BOARD...                       the first 16 bytes of each block of the journal
flash refuse WAY MASK AFTER BOARD...         let erases and programs of the journal's sectors go wrong; WAY: none, full,
                                             fails, sticks; MASK: sectors as bits, in hex; AFTER: operations from now
flash flip BITS BOARD...                     flip bits of the journal; BITS: POSITION.BIT,POSITION.BIT,...
clock adjust PPM MS BOARD...                 speed clocks up by PPM, and move them ahead by MS; of a user's project,
                                             only the wall clock moves
clock reset BOARD...                         return clocks to their normal rate; they keep their offset
clock look BOARD...                          a reading of each clock since the last query, and when it was taken
clock read BOARD...                          the next reading of each clock; none of a board that does not run
clock set-uptime US BOARD...                 let clocks begin at that time at the next start, with ticks of 30 bits
clock uptime BOARD...                        the current uptime of those clocks
processor stop|go|state BOARD...             pause boards, or resume them
memory press KIB BOARD...                    fill all but KIB (0 to 128) of the boards' heap, until they restart
memory release BOARD...                      give it back
status                                       everything at once
shutdown                                     end the lab
`all` stands for every board."""


class Lab(Protocol):
    """The parts of a lab that commands act on."""

    chips: dict[str, LabBoard]
    proxy: LinkProxy
    broker: Broker
    direct_links: DirectLinks | None
    sites: Any  # the sites of a virtual lab, or None

    async def status(self) -> dict[str, Any]: ...

    def shut_down(self) -> None: ...


MAX_LINK_CHANGES = 64
Handler = Callable[[Sequence[str]], Awaitable[Any]]


class Commands:
    """All methods run in the event loop's thread."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self._link_changes_ns: deque[tuple[int, int]] = deque(maxlen=MAX_LINK_CHANGES)
        self._handlers: dict[str, Handler] = {
            "power": self._run_power_command,
            "supply": self._run_supply_command,
            "reset": self._run_reset_command,
            "pin": self._run_pin_command,
            "visit": self._run_visit_command,
            "world": self._run_world_command,
            "link": self._run_link_command,
            "broker": self._run_broker_command,
            "bridge": self._run_bridge_command,
            "uplink": self._run_uplink_command,
            "cable": self._run_cable_command,
            "flash": self._run_flash_command,
            "clock": self._run_clock_command,
            "processor": self._run_processor_command,
            "memory": self._run_memory_command,
            "status": self._run_status_command,
            "shutdown": self._run_shutdown_command,
            "help": self._run_help_command,
        }

    async def run(self, words: Sequence[str]) -> Any:
        """Runs one command. Raises CommandError if it is invalid, and LabError if it cannot be carried out."""
        if not words or words[0] not in self._handlers:
            raise CommandError(f"no command {' '.join(words[:1])!r}; the commands are:\n{HELP}")
        return await self._handlers[words[0]](words[1:])

    def _resolve_boards(self, names: Sequence[str]) -> list[LabBoard]:
        chips = self._lab.chips
        if list(names) == ["all"]:
            return list(chips.values())
        unknown = [name for name in names if name not in chips]
        if unknown or not names:
            problem = f"unknown board {unknown[0]!r}" if unknown else "name at least one board"
            raise CommandError(f"{problem}; the boards are: {', '.join(chips)}, or all")
        return [chips[name] for name in dict.fromkeys(names)]

    def _parse_chip_command(
        self, command: str, args: Sequence[str], actions: Mapping[str, str]
    ) -> tuple[str, Sequence[str], list[Chip]]:
        """Parses ACTION VALUE... BOARD... into (action, values, chips). actions: action -> the names of its values.

        `all` leaves out boards that run a command, because their internals are not accessible.
        """
        action = _parse_action(command, args, tuple(actions))
        value_count = len(actions[action].split())
        if value_count and len(args) < value_count + 2:
            raise CommandError(f"{command} {action} takes {actions[action]} BOARD...")
        boards = self._resolve_boards(args[value_count + 1 :])
        chips = [board for board in boards if isinstance(board, Chip)]
        if len(chips) < len(boards) and args[-1] != "all":
            raise CommandError(f"{command} {action} needs boards that run MicroPython; these run a command")
        return action, args[1 : value_count + 1], chips

    async def _run_power_command(self, args: Sequence[str]) -> Any:
        action = _parse_action("power", args, ("off", "on", "cycle", "state", "cut-mid-write"))
        if action == "cut-mid-write":
            return self._arm_cut_mid_write(args[1:])
        boards = self._resolve_boards(args[1:])
        if action in ("off", "cycle"):
            for chip in boards:
                chip.pull()
            for chip in boards:
                chip.power_off()
        for chip in boards:
            await chip.cable.wait_for_host()
        if action in ("on", "cycle"):
            for chip in boards:
                chip.power_on()
                await asyncio.sleep(0)  # a start takes milliseconds; keep other boards' links moving
        return _board_states(boards)

    async def _run_pin_command(self, args: Sequence[str]) -> Any:
        if len(args) < 3:
            raise CommandError("pin takes PIN PERCENT|free BOARD...")
        number, level = (
            _parse_unsigned(args[0]),
            None if args[1] == "free" else min(100, _parse_unsigned(args[1])) / 100,
        )
        boards = self._resolve_boards(args[2:])
        programs = [board for board in boards if isinstance(board, ProgramBoard)]
        if len(programs) < len(boards):
            raise CommandError("pin needs boards that run a user's MicroPython project")
        for board in programs:
            board.drive_pin(number, level)
        return _board_states(boards)

    async def _run_visit_command(self, args: Sequence[str]) -> Any:
        links = self._lab.direct_links
        if links is None or len(args) not in (3, 4, 5):
            raise CommandError(
                "visit takes BOARD PORT MILLISECONDS [PATH [FORM]], and a board that runs a user's project"
            )
        radio = links.air.radios[self._resolve_boards(args[:1])[0].name]
        port, timeout_ms = map(_parse_unsigned, args[1:3])
        return await visit(links.air, links.streams, radio, port, "".join(args[3:4]), timeout_ms / 1000, *args[4:])

    async def _run_world_command(self, args: Sequence[str]) -> Any:
        actions = {"set": "NAME NUMBER", "visitor": "PORT MILLISECONDS", "fresh": "", "state": ""}
        action, values, chips = self._parse_chip_command("world", args, actions)
        links, boards = self._lab.direct_links, [chip for chip in chips if isinstance(chip, ProgramBoard)]
        if links is None or len(boards) < len(chips):
            raise CommandError("world needs boards that run a user's MicroPython project")
        if action == "visitor":
            port, leave_ms = map(_parse_unsigned, values)
            radios = [links.air.radios[board.name] for board in boards]
            return {radio.board: visit_silently(links.streams, radio, port, leave_ms / 1000) for radio in radios}
        if action == "fresh" and any(board.on for board in boards):
            raise LabError("a board gets a fresh flash only while it is off")
        for board in boards:
            if action == "set":
                board.change_world(_parse_action("world set", values, SETTINGS), _parse_unsigned(values[1]))
            elif action == "fresh":
                board.restore_fresh_flash()
        return {board.name: board.world.state() for board in boards}

    def _arm_cut_mid_write(self, args: Sequence[str]) -> Any:
        if len(args) != 3:
            raise CommandError("power cut-mid-write takes BOARD OPERATION BYTE")
        boards = self._resolve_boards(args[:1])
        operation, byte = (_parse_unsigned(arg) for arg in args[1:])
        for chip in boards:
            chip.arm_cut(operation, byte)
        return _board_states(boards)

    async def _run_supply_command(self, args: Sequence[str]) -> Any:
        action, values, boards = self._parse_chip_command("supply", args, {"set": "MILLIVOLTS WEAKNESS", "state": ""})
        if action == "set":
            supply_mv, rate_texts = _parse_unsigned(values[0]), values[1].split(",")
            if values[1] != "reset" and len(rate_texts) != 3:
                raise CommandError(
                    f"supply set: WEAKNESS is `reset` or three numbers such as 0,33,330, not {values[1]!r}"
                )
            error_rates = (
                None
                if values[1] == "reset"
                else (_parse_unsigned(rate_texts[0]), _parse_unsigned(rate_texts[1]), _parse_unsigned(rate_texts[2]))
            )
            for chip in boards:
                chip.set_supply(supply_mv, error_rates)
        return {chip.name: {"millivolts": chip.supply_mv} for chip in boards}

    async def _run_reset_command(self, args: Sequence[str]) -> Any:
        boards = self._resolve_boards(args)
        powered_off = [chip.name for chip in boards if not chip.on]
        if powered_off:
            raise LabError(f"{powered_off[0]} has no power: nothing to reset (`power on {powered_off[0]}` first)")
        for chip in boards:
            chip.reset()
            await asyncio.sleep(0)
        for chip in boards:
            await chip.cable.wait_for_host()
        return _board_states(boards)

    async def _run_link_command(self, args: Sequence[str]) -> Any:
        action = _parse_action("link", args, ("apply", "clear", "counts", "events", "changes"))
        proxy = self._lab.proxy
        if action == "events":
            return self._require_device_proxy("link events").pop_events()
        if action == "changes":
            return list(self._link_changes_ns)
        started_ns = time.monotonic_ns()
        if action == "apply":
            if len(args) != 2:
                raise CommandError("link apply takes one argument, a JSON list of rules")
            try:
                proxy.apply(json.loads(args[1]))
            except (ValueError, TypeError) as error:  # JSONDecodeError is a ValueError
                raise CommandError(f"link apply: {error}") from error
        elif action == "clear":
            proxy.clear(list(args[1:]) or None)
        if action != "counts":
            self._note_link_change(started_ns)
        return proxy.counts()

    def _note_link_change(self, started_ns: int) -> None:
        """The host asks for these times, since it sees only when its own command began and ended."""
        self._link_changes_ns.append((started_ns, time.monotonic_ns()))

    def _require_device_proxy(self, command: str) -> DeviceProxy:
        if not isinstance(self._lab.proxy, DeviceProxy):
            raise CommandError(f"{command} needs boards that run their users' own firmware")
        return self._lab.proxy

    async def _run_broker_command(self, args: Sequence[str]) -> Any:
        action = _parse_action("broker", args, ("kill", "stall", "start", "state", "off", "refuse", "drop", "close"))
        if action not in ("off", "refuse", "drop", "close") and not isinstance(self._lab.proxy, DeviceProxy):
            return await self._switch_brokers(action, args)
        proxy = self._require_device_proxy(f"broker {action}")
        if action == "refuse":
            proxy.set_broker_mode(_parse_action("broker refuse", args[1:], LOGIN_FAULTS))
        elif action in ("drop", "close"):
            proxy.drop_connections(in_order=action == "close")
        elif action in ("kill", "off"):  # in one step, so that no board and no last will gets through in between
            self._lab.broker.kill()
            proxy.set_broker_mode(REFUSES if action == "kill" else SILENT)
        start_count = self._lab.broker.start_count
        state = await self._switch_brokers(action, args[:1])
        if action == "start":
            await asyncio.sleep(HOST_HEAD_START_S if self._lab.broker.start_count > start_count else 0)
            if self._lab.broker.is_alive:  # another command may have killed it meanwhile
                proxy.set_broker_mode(ACCEPTS)
        return state | await proxy.probe_broker_ports()

    async def _switch_brokers(self, action: str, args: Sequence[str]) -> dict[str, Any]:
        brokers = self._resolve_brokers(args[1:])
        for broker in brokers:
            if action == "kill":
                broker.kill()
            elif action == "stall":
                await broker.stall()
            elif action == "start":
                await broker.start()
        if action == "start" and len(args) == 1 and self._lab.sites is not None:
            for line in self._lab.sites.lines.values():
                line.join()
            self._lab.proxy.reconnect_to_site()
        return await brokers[0].state()

    def _resolve_brokers(self, args: Sequence[str]) -> list[Broker]:
        """Returns the broker of the named site, or all brokers, starting with the first site's."""
        brokers_by_site = {} if self._lab.sites is None else self._lab.sites.brokers
        if not args:
            first = self._lab.broker
            return [first, *(broker for broker in brokers_by_site.values() if broker is not first)]
        if len(args) > 1 or args[0] not in brokers_by_site:
            raise CommandError(f"no site {' '.join(args)!r}; the sites are: {', '.join(brokers_by_site) or 'none'}")
        return [brokers_by_site[args[0]]]

    async def _run_bridge_command(self, args: Sequence[str]) -> Any:
        action = _parse_action("bridge", args, ("cut", "join", "state"))
        sites = self._lab.sites
        line = sites.line(*args[1:]) if sites is not None and len(args) == 3 else None
        if line is None:
            joined_pairs = "there are none" if sites is None else ", ".join(" ".join(pair) for pair in sites.lines)
            raise CommandError(f"bridge {action} takes two sites that are joined: {joined_pairs}")
        started_ns = time.monotonic_ns()
        if action == "cut":
            line.cut()
        elif action == "join":
            line.join()
        if action != "state":
            self._note_link_change(started_ns)
        return line.state()

    async def _run_uplink_command(self, args: Sequence[str]) -> Any:
        action = _parse_action("uplink", args, ("cut", "join", "state"))
        site_names = [] if self._lab.sites is None else list(self._lab.sites.brokers)
        if len(args) < 3 or args[1] not in site_names:
            raise CommandError(f"uplink {action} takes SITE BOARD...; the sites are: {', '.join(site_names) or 'none'}")
        site, boards = args[1], [chip.name for chip in self._resolve_boards(args[2:])]
        started_ns = time.monotonic_ns()
        if action == "cut":
            self._lab.proxy.cut_from_site(site, boards)
        elif action == "join":
            self._lab.proxy.reconnect_to_site(boards, site)
        if action != "state":
            self._note_link_change(started_ns)
        return {board: {"whole": self._lab.proxy.can_reach_site(board, site)} for board in boards}

    async def _run_cable_command(self, args: Sequence[str]) -> Any:
        action = _parse_action("cable", args, ("unplug", "plug", "state"))
        boards = self._resolve_boards(args[1:])
        for chip in boards:
            if action == "unplug":
                chip.cable.unplug()
            elif action == "plug":
                chip.cable.plug()
        return {chip.name: _cable_state(chip) for chip in boards}

    async def _run_flash_command(self, args: Sequence[str]) -> Any:
        actions = {"wipe-journal": "", "headers": "", "flip": "BITS", "refuse": "WAY MASK AFTER"}
        action, values, boards = self._parse_chip_command("flash", args, actions)
        if action == "headers":
            return {chip.name: {"headers": [header.hex() for header in chip.headers()]} for chip in boards}
        if action == "flip":
            return _flip_journal_bits(values[0], boards)
        if action == "refuse":
            _inject_flash_failures(values, boards)
            return _board_states(boards)
        powered_on = [chip.name for chip in boards if chip.on]
        if powered_on:
            raise LabError(
                f"{powered_on[0]} has power: its journal can be wiped only when off (`power off {powered_on[0]}` first)"
            )
        for chip in boards:
            chip.wipe_journal()
        return _board_states(boards)

    async def _run_clock_command(self, args: Sequence[str]) -> Any:
        actions = {"adjust": "PPM MS", "reset": "", "look": "", "read": "", "set-uptime": "US", "uptime": ""}
        action, values, boards = self._parse_chip_command("clock", args, actions)
        if action in ("set-uptime", "uptime"):
            for chip in boards if values else ():
                chip.next_uptime_us = _parse_unsigned(values[0], MAX_UPTIME_US)
            return {chip.name: {"uptime_us": chip.read_uptime_us()} for chip in boards}
        if action == "look":
            return {chip.name: chip.control.look() for chip in boards}
        if action == "read":
            readings = await asyncio.gather(*(_read_clock(chip) for chip in boards))
            return {chip.name: reading for chip, reading in zip(boards, readings, strict=True)}
        clocks = {}
        for chip in boards:
            previous = chip.control.clock()
            if action == "adjust" and isinstance(chip, ProgramBoard):
                chip.step_clock(_parse_signed(values[1], MAX_STEP_MS))
            elif action == "adjust":
                chip.control.set_clock(
                    previous["ppm"] + _parse_signed(values[0]), previous["ms"] + _parse_signed(values[1])
                )
            else:
                chip.control.set_clock(0, previous["ms"])
            clocks[chip.name] = {"was": previous, "clock": chip.control.clock()}
        return clocks

    async def _run_processor_command(self, args: Sequence[str]) -> Any:
        action = _parse_action("processor", args, ("stop", "go", "state"))
        boards = self._resolve_boards(args[1:])
        was_paused = {chip.name: chip.is_paused for chip in boards}
        for chip in boards:
            if action == "stop" or (action == "go" and chip.is_paused):
                chip.set_paused(action == "stop")
        for _ in range(STOP_POLLS):  # a process stops only when it next gets the processor
            if action != "stop" or all(chip.is_suspended() for chip in boards if chip.is_paused):
                break
            await asyncio.sleep(STOP_POLL_S)
        return {chip.name: {"stopped": chip.is_suspended(), "was_paused": was_paused[chip.name]} for chip in boards}

    async def _run_memory_command(self, args: Sequence[str]) -> Any:
        action, values, boards = self._parse_chip_command("memory", args, {"press": "KIB", "release": ""})
        free_kib = _parse_unsigned(values[0]) if action == "press" else None
        if free_kib is not None and free_kib > MOST_KIB:
            raise CommandError(f"memory press: {free_kib} is not a whole number from 0 to {MOST_KIB}")
        for chip in boards:
            chip.control.press(free_kib)
        return _board_states(boards)

    async def _run_status_command(self, args: Sequence[str]) -> Any:
        return await self._lab.status()

    async def _run_shutdown_command(self, args: Sequence[str]) -> Any:
        self._lab.shut_down()
        return {"ending": True}

    async def _run_help_command(self, args: Sequence[str]) -> Any:
        return HELP.splitlines()


def _inject_flash_failures(values: Sequence[str], boards: Sequence[Chip]) -> None:
    failure_mode, mask_text, after_operations = values
    _parse_action("flash refuse", [failure_mode], WAYS)
    try:
        mask = int(mask_text, 16)
    except ValueError:
        mask = -1
    if not 0 <= mask < 1 << 32:
        raise CommandError(f"flash refuse: MASK is a hex number of up to 32 bits, not {mask_text!r}")
    for chip in boards:
        chip.control.refuse(failure_mode, mask, _parse_unsigned(after_operations))


async def _read_clock(chip: Chip) -> dict[str, int]:
    """Waits for the board to read its clock, as it does at every tick. Empty if it does not, or restarts first."""
    if isinstance(chip, ProgramBoard):  # its wall clock is kept here, whether or not the program looks at it
        now_us = int(asyncio.get_running_loop().time() * 1e6)
        reading = {
            "start": chip.starts,
            "monotonic_us": now_us,
            "counted_ms": now_us // 1000 + chip.read_clock_steps_ms(),
        }
        return reading if chip.on else {}
    old_sample, start = chip.control.look(), chip.starts
    for _ in range(CLOCK_READ_TRIES):
        if not chip.on or chip.is_paused:
            break
        await asyncio.sleep(CLOCK_READ_RETRY_S)
        if (sample := chip.control.look()) != old_sample:
            return {**sample, "start": start} if chip.starts == start else {}
    return {}


def _flip_journal_bits(bit_list: str, boards: Sequence[Chip]) -> Any:
    bits = []
    for bit_spec in bit_list.split(","):
        byte, _, bit = bit_spec.partition(".")
        bits.append((_parse_unsigned(byte), _parse_unsigned(bit)))
    for chip in boards:
        size = chip.model.geometry.journal_blocks * BLOCK_BYTES
        for position, bit_number in bits:
            if position >= size or bit_number > 7:
                raise CommandError(f"no bit {position}.{bit_number}: bytes are 0 to {size - 1}, bits of each 0 to 7")
    return {chip.name: {"bytes": [chip.flip(position, bit_number) for position, bit_number in bits]} for chip in boards}


def _parse_action(command: str, args: Sequence[str], actions: tuple[str, ...]) -> str:
    if not args or args[0] not in actions:
        raise CommandError(f"{command} takes one of: {', '.join(actions)}")
    return args[0]


def _parse_unsigned(text: str, maximum: int = MAX_NUMBER) -> int:
    if not text.isascii() or not text.isdigit() or int(text) > maximum:
        raise CommandError(f"{text!r} is not a whole number from 0 to {maximum}")
    return int(text)


def _parse_signed(text: str, maximum: int = MAX_NUMBER) -> int:
    return -_parse_unsigned(text[1:], maximum) if text.startswith("-") else _parse_unsigned(text, maximum)


def _board_states(boards: Sequence[LabBoard]) -> dict[str, Any]:
    return {chip.name: chip.state() for chip in boards}


def _cable_state(chip: LabBoard) -> dict[str, Any]:
    return {"plugged": chip.cable.plugged, "port": chip.cable.link.is_symlink(), "dropped": chip.cable.dropped_bytes}
