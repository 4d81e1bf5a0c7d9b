"""Supervises a virtual board that runs a user's MicroPython project, with the stand-ins of rom/lib.

Beyond what every Chip does, it holds what outlasts the process: the clock and RTC memory for as long as the chip
keeps them, and NVS for good. It also wakes the board from deep sleep. Must not judge the program.
"""

from __future__ import annotations

import json
import posixpath
import re
import struct
import zlib
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import asdict
from functools import lru_cache
from pathlib import Path
from typing import Any

from ....history.consoles import notices
from ....history.stand_ins import PASSWORDS_KEY
from ....labs.components.chip import BOOT, Chip, ChipModel
from ....labs.components.flash_image import ROM
from ....on_gateway.mqtt_packets import PacketError, packet_bounds, parse_credentials
from ..projects.activity import LARGER_HEAP_KEY, Activity
from ..projects.chip_releases import DROPPED_USES_KEY, RELEASE_KEY, describe_dropped_uses, list_keyword_calls
from ..projects.chip_table import CHIPS, find_chip
from ..projects.hints import list_wifi_names
from ..projects.imitated_links import LINKS_BY_STAND_IN, NTP_SERVER, TCP
from ..projects.project import PICO_W, Project
from .board_world import BoardWorld

SIZE_WITH_32_BITS = 0.7  # the same objects take 1 / 0.7 as much heap with 64 bits
# What the stand-ins take before the program starts. A real board has them in its flash.
STAND_IN_HEAP_BYTES = 120 * 1024
ESPNOW_HEAP_BYTES = 17 * 1024  # likewise, once a program imports that one
WATCH_HEAP_BYTES = 8 * 1024  # for rom/lib/stock/watch.py, which a real board does not have
OBSERVING_HEAP_BYTES = 14 * 1024  # for rom/lib/stock/observations.py, likewise
SPARE_HEAP_BYTES = 192 * 1024  # for stand-ins and libraries, on top of a size that the rig file chooses
DEFAULT_HEAP_BYTES = 224 * 1024
MAX_MEMORY_SAMPLES = 48
VOLATILE_SETTINGS = ("clock_ahead_ns", "rtc_memory")
DEEP_SLEEP = "deep sleep"
CREATED_FILES = "created_files"  # among the settings; see rom/lib/stock/new_files.py
RUNNING_LINE, RUNNING_PERIOD_S = b"\nbrownout: the program runs\n", 0.5
# These modules lie beside the boot ROM, which is out of reach once the flash is mounted.
BEFORE_MOUNT = """\
    __import__("flash_guard").install(rom)
    __import__("opened_files").install(rom)
    __import__("wrapping_ticks")
"""
PROGRAM_BOOT = BOOT.replace("    rom.start(", BEFORE_MOUNT + "    rom.start(").replace(
    "rom.run(globals())",
    """\
rom.vfs.mount(rom.vfs.VfsPosix(rom.os.getenv("STAND_INS")), "/rom", readonly=True)
rom.sys.path.append("/rom")
__import__("stock").run(globals())""",
)
OBSERVING_BOOT = '__import__("stock.observations").observations.install(__import__("stock").settings["observed"])'
BOSCH_CHIP_IDS = {"bme68": 0x61, "bme280": 0x60, "bmp280": 0x58, "bmp180": 0x55}  # they share two addresses
USUAL_I2C_ADDRESSES = (0x23, 0x27, 0x38, 0x3C, 0x40, 0x44, 0x48, 0x53, 0x62, 0x68, 0x76, 0x77)
I2C_ADDRESS = re.compile(r"addr\w{0,20} *= *(?:const)?[(\[]?(0x[0-9a-f]{2}|[1-9]\d{1,2})\b")
I2C_ADDRESS_RANGE = range(0x08, 0x78)  # that a scan tries


def _list_i2c_addresses(source: str) -> list[int]:
    """Many drivers give up unless a scan finds their device. source: in lower case."""
    usual = [address for address in USUAL_I2C_ADDRESSES if f"0x{address:02x}" in source] or [0x3C]
    named = {int(number, 0) for number in I2C_ADDRESS.findall(source)}
    # A program may take the first address for that of its display, so the usual ones stay in front.
    return usual + sorted(named.intersection(I2C_ADDRESS_RANGE).difference(usual))


@lru_cache(maxsize=8)  # a search makes the same boards for each seed
def _compress_image(image: bytes) -> bytes:
    return zlib.compress(image, 1)


def describe_board(
    project: Project,
    board: str,
    number: int,
    port: int,
    *,
    has_tls: bool,
    is_kind_assumed: bool = False,
    release: str = "",
) -> dict[str, Any]:
    """The `settings` of rom/lib/stock. board: which kind. port: the one at which it finds the lab's broker."""
    source = project.source.lower()
    platform = "rp2" if board == PICO_W else "esp32"
    chip = find_chip(platform, release)
    if is_kind_assumed:
        chip = chip.without_refusals()
    return {
        "platform": platform,
        "chip": asdict(chip),
        "error_constants": chip.compiled_error_numbers,
        "positional_only": list_keyword_calls(project, chip),
        "names_queue": "asyncio" in source and "queue" in source,
        DROPPED_USES_KEY: describe_dropped_uses(project, platform),
        "is_kind_assumed": is_kind_assumed,
        "unique_id": f"{chip.id_prefix}02b0b0b0{number:04x}",  # its last six bytes are the MAC
        "port": port,
        "has_tls": has_tls,
        "joins_wifi": "wlan" in source and ".connect(" in source,
        "has_espnow": "espnow" in source,
        "wifi_names": list_wifi_names(project) or ["brownout"],
        "i2c_addresses": _list_i2c_addresses(source),
        "bosch_chip_id": next((chip_id for name, chip_id in BOSCH_CHIP_IDS.items() if name in source), 0x60),
    }


class MemoryLog:
    """The free heap that a board reports when it logs in at its broker, and now and then while it stays connected."""

    def __init__(self) -> None:
        self._logins: list[tuple[int, int]] = []  # (time in ms, free bytes), in this boot
        self._most_logins: list[tuple[int, int]] = []  # the same, in the boot that had the most
        self._first_while_connected: tuple[int, int] | None = None
        self._longest_connection = 0, 0  # (its duration in ms, the bytes lost meanwhile)

    def begin_boot(self) -> None:
        self._logins, self._first_while_connected = [], None

    def add_sample(self, is_login: int, now_ms: int, free_bytes: int) -> None:
        if is_login:
            self._logins = [*self._logins, (now_ms, free_bytes)][-MAX_MEMORY_SAMPLES:]
            self._most_logins = max(self._logins, self._most_logins, key=len)
            self._first_while_connected = None
        else:
            first_ms, first_bytes = self._first_while_connected = self._first_while_connected or (now_ms, free_bytes)
            self._longest_connection = max(self._longest_connection, (now_ms - first_ms, first_bytes - free_bytes))

    def to_json(self) -> dict[str, Any]:
        return {"logins": self._most_logins, "longest_connection": self._longest_connection}


class ProgramBoard(Chip):
    boot_code = PROGRAM_BOOT

    def __init__(self, name: str, model: ChipModel, image: Path, port: Path, settings: dict[str, Any]) -> None:
        super().__init__(name, model, image, port)
        self._wifi_file = image.with_suffix(".wifi")  # see rom/lib/stock/wifi.py
        self._wifi_file.write_bytes(bytes(17))
        self._wifi_gone_ms = 0
        self._pins_file = image.with_suffix(".pins")  # see rom/lib/stock/watch.py
        self._pins_file.write_bytes(b"")
        self._settings = {"watched": {}, "pins_file": str(self._pins_file), **settings}
        if "observed" in settings:
            self._add_to_boot(OBSERVING_BOOT)
        self._settings["wifi_file"] = str(self._wifi_file)
        self._surroundings_file = image.with_suffix(".surroundings")  # see rom/lib/stock/surroundings.py
        self._surroundings: Mapping[str, Any] = {}
        self._clock_file = image.with_suffix(".clock")  # see rom/lib/stock/clock.py
        self._clock_file.write_bytes(bytes(8))
        self._settings |= {"surroundings_file": str(self._surroundings_file), "clock_file": str(self._clock_file)}
        self.world = BoardWorld(image.with_suffix(".world"))
        self._settings["world_file"] = str(self.world.path)
        self._fresh_image = _compress_image(image.read_bytes())
        self._fresh_names = set(self._settings)  # the program adds others, such as the contents of its NVS
        self._powered_us = 0
        self.on_radio: Callable[[Mapping[str, Any] | None], None] = lambda _report: None  # None: the program stopped
        self.on_read: Callable[[str], None] = lambda _mac: None  # the program has read a frame from there
        self.on_stream_read: Callable[[str], None] = lambda _address: None  # likewise by TCP; empty for the broker
        self.on_missing_uplink: Callable[[], object] = lambda: None  # a call of the program has failed for that
        self.on_web_call: Callable[[str], None] = lambda _tasks: None
        self.used_links: set[str] = set()  # those that have had another board at their far end
        self._stand_ins: set[str] = set()
        self.platform: str = settings["platform"]
        self.activity = Activity()
        self._login = b""
        self._passwords: set[str] = set()  # that the program has given to its radio or a broker
        self.project_files: Collection[str] = ()
        self._memory_log = MemoryLog()
        self._booted_us = 0
        self._is_asleep = False
        self._wake_reasons: dict[tuple[int, int], int] = {}  # by pin and level; what machine.wake_reason() then gives

    def set_wifi(self, is_there: bool, has_uplink: bool = True) -> None:
        with self._wifi_file.open("r+b") as file:
            file.seek(16)
            file.write(bytes([not has_uplink]))
        if is_there == bool(self._wifi_gone_ms):
            now_ms = self._now_us() // 1000
            with self._wifi_file.open("r+b") as file:
                file.write(struct.pack("<QQ", *((self._wifi_gone_ms, now_ms) if is_there else (now_ms, 0))))
            self._wifi_gone_ms = 0 if is_there else now_ms

    def change_world(self, name: str, value: int) -> None:
        self.world.change(name, value, self._now_us() // 1000)

    def restore_fresh_flash(self) -> None:
        """Leaves the board as it was before its first boot. It must be off."""
        self.image.write_bytes(zlib.decompress(self._fresh_image))
        self._settings = {name: value for name, value in self._settings.items() if name in self._fresh_names}
        self.world.empty_file = ""

    def _read_powered_s(self) -> float:
        return (self._now_us() - self._powered_us) / 1e6

    def _add_to_boot(self, line: str) -> None:
        """The line runs just before the program. The ROM of other boards stays as it is, and so do their times."""
        *earlier_lines, start = self.boot_code.splitlines()
        self.boot_code = "\n".join([*earlier_lines, line, start, ""])

    def drive_pin(self, number: int, level: float | None) -> None:
        """level: from 0 to 1; None lets the pin go."""
        with self._pins_file.open("a", encoding="utf-8") as file:
            file.write(json.dumps([number, level]) + "\n")
        reason = None if level is None else self._wake_reasons.get((number, int(level >= 0.5)))
        if reason and self.on and self._is_asleep:
            self._settings["wake_reason"] = reason
            self.reset(DEEP_SLEEP)

    def set_surroundings(self, surroundings: Mapping[str, Any]) -> None:
        if surroundings != self._surroundings:
            self._surroundings = surroundings
            self._write_surroundings(json.dumps(surroundings).encode())

    def _write_surroundings(self, text: bytes) -> None:
        draft = self._surroundings_file.with_suffix(".draft")  # the program must never read half of it
        draft.write_bytes(text)
        draft.replace(self._surroundings_file)

    def read_clock_steps_ms(self) -> int:
        """The sum of all steps of its wall clock, from where the program's `time` takes it."""
        return int(struct.unpack("<q", self._clock_file.read_bytes())[0])

    def step_clock(self, step_ms: int) -> None:
        with self._clock_file.open("r+b") as file:
            file.write(struct.pack("<q", self.read_clock_steps_ms() + step_ms))

    def _reap_process(self, *, powered: bool) -> None:
        super()._reap_process(powered=powered)
        self.on_radio(None)
        self.world.note_station(is_joined=False)

    def _heap_bytes(self) -> tuple[int, int]:
        """The memory of the board's model, unless the campaign or else the rig file chooses a size."""
        chosen_bytes = self._settings.get("free_bytes")
        memory = self.model.memory
        if not chosen_bytes and memory.heap_bytes not in (0, DEFAULT_HEAP_BYTES) and not memory.is_pico:
            heap_bytes = memory.heap_bytes + SPARE_HEAP_BYTES
        else:
            free_bytes = (chosen_bytes or CHIPS[self.platform].free_bytes) / SIZE_WITH_32_BITS
            heap_bytes = int(free_bytes) + STAND_IN_HEAP_BYTES + ESPNOW_HEAP_BYTES * self._settings["has_espnow"]
            heap_bytes += WATCH_HEAP_BYTES * bool(self._settings["watched"])
            heap_bytes += OBSERVING_HEAP_BYTES * ("observed" in self._settings)
        return heap_bytes, heap_bytes

    def _environment(self) -> dict[str, str]:
        own_variables = {"BOARD": json.dumps(self._settings), "STAND_INS": str(ROM / "lib"), "TZ": "UTC"}
        return super()._environment() | own_variables

    def _start_process(self, cause: str) -> None:
        chip = CHIPS[self.platform]
        if cause not in chip.clock_survives:
            for name in VOLATILE_SETTINGS:
                self._settings.pop(name, None)
        if cause in chip.reset_causes:
            self._settings["reset_cause"] = chip.reset_causes[cause]
        self._memory_log.begin_boot()
        self._booted_us = self._now_us()
        if cause == "power on":
            self._powered_us = self._booted_us
            self.activity.web_request_count, self.activity.last_web_request_s = 0, 0.0
        self._is_asleep, self._wake_reasons = False, {}
        super()._start_process(cause)

    def _banner(self, cause: str) -> bytes:
        """A program may print nothing for a long time, so the lab marks each start."""
        notice = {"power on": notices.BOARD_STARTS, DEEP_SLEEP: notices.BOARD_WAKES}.get(cause)
        return super()._banner(cause) if notice is None else f"\n{notice}\n".encode()

    def _handle_rom_request(self, request: str, argument: str) -> None:
        if request == "uses":
            self._note_stand_in(argument)
        elif request == "misses":
            self.on_missing_uplink()
        elif request == "reads":
            self.on_read(argument)
        elif request == "takes":
            self.on_stream_read(argument)
        elif request == "opens":
            self._note_opened_file(*argument.split("\t", 1))
        elif request == "password":
            self._passwords.add(bytes.fromhex(argument).decode(errors="replace"))
        elif request == "login":
            self._note_login(*argument.split())
        elif request == "loads":
            self.activity.has_mqtt_client = True
        elif request == "polls":
            self.activity.read_buses.add(argument)
        elif request == "meets":
            self.activity.facts.add(argument)
        elif request == "listens":
            self.activity.reads_console = True
        elif request == "resolves":
            self.activity.host_names.add(argument)
        elif request == "waits":
            self.activity.waits_long = True
        elif request == "spins":
            self.activity.spins = True
        elif request == "radio":
            report = json.loads(argument)
            self.world.note_station(is_joined=report["is_joined"])
            self.on_radio(report)
        elif request == "requests":
            self.world.request_count += 1
            self.activity.note_web_request(self._read_powered_s())
            self.on_web_call(argument)
        elif request == "compares":
            self.activity.keeps_stamps = True
        elif request == "interrupts":
            self.world.empty_file = self._settings[CREATED_FILES][-1]
            self.power_off()
        elif request == "free":
            self._memory_log.add_sample(*map(int, argument.split()))
        elif request == "keep":
            name, value = json.loads(argument)
            self._settings[name] = value
            if name == CREATED_FILES:
                self.activity.created_files.setdefault(value[-1], self._read_powered_s())
        elif request == "sleep":
            self._sleep_deeply(int(argument))
        elif request == "wakes":
            pin, level, reason = map(int, argument.split())
            self._wake_reasons[pin, level] = reason
            self.activity.wake_levels[str(pin)] = level
        elif request == "calls":
            host, port = argument.split()
            self.activity.sent_count += 1
            self.activity.outside_hosts.setdefault(port, host)
        else:
            super()._handle_rom_request(request, argument)

    def _note_login(self, part_number: str, part: str) -> None:
        """Joins the first writes to a connection, until they are an MQTT login."""
        self._login = (self._login if int(part_number) else b"") + bytes.fromhex(part)
        with suppress(PacketError, IndexError, ValueError):
            body_offset, end = packet_bounds(self._login, 0)
            if 0 < end <= len(self._login):
                self._passwords.add(parse_credentials(self._login[:end], body_offset)[1])

    def _note_opened_file(self, folder: str, path: str) -> None:
        name = posixpath.normpath(posixpath.join("/", folder, path)).lstrip("/")
        if name in self.project_files:
            self.activity.opened_files.add(name)

    def _note_stand_in(self, name: str) -> None:
        activity = self.activity
        self._stand_ins.add(name)
        activity.uses_web |= LINKS_BY_STAND_IN.get(name) == "HTTP"
        if (activity.uses_web or name == NTP_SERVER) and not activity.uses_internet:
            activity.internet_after_s = (self._now_us() - self._booted_us) / 1e6

    def _sleep_deeply(self, sleep_ms: int) -> None:
        self.activity.sleeps = True
        self.activity.longest_sleep_s = max(self.activity.longest_sleep_s, sleep_ms / 1000)
        self.pull()
        self.on = True
        self._reap_process(powered=True)
        self._is_asleep = True
        self._settings.pop("wake_reason", None)
        if sleep_ms:
            self._restart_timer = self._loop.call_later(sleep_ms / 1000, self._start_process, DEEP_SLEEP)
        if (sleep_ms or self._wake_reasons) and self.name in self._settings["watched"].get("quiet_boards", ()):
            self._show_running_while_asleep(self.starts)

    def _show_running_while_asleep(self, start_count: int) -> None:
        """A sleep that something will end is part of the program, so this stands in for rom/lib/stock/watch.py."""
        if self.on and self.starts == start_count:
            self._add_to_console(RUNNING_LINE)
            self._loop.call_later(RUNNING_PERIOD_S, self._show_running_while_asleep, start_count)

    def _add_to_console(self, data: bytes) -> None:
        self.cable.send_to_host(data)

    def state(self) -> dict[str, Any]:
        self.activity.powered_s = self._read_powered_s()
        used_links = self.used_links | ({TCP} if self.activity.was_visited else set())
        stand_ins = [name for name in self._stand_ins if LINKS_BY_STAND_IN.get(name) not in used_links]
        return {
            **super().state(),
            "stand_ins": sorted(stand_ins),
            "is_kind_assumed": self._settings.get("is_kind_assumed", False),
            RELEASE_KEY: self._settings["chip"]["release"],
            DROPPED_USES_KEY: self._settings.get(DROPPED_USES_KEY, []),
            LARGER_HEAP_KEY: self._settings.get("free_bytes", 0) > CHIPS[self.platform].free_bytes,
            "memory": self._memory_log.to_json(),
            PASSWORDS_KEY: sorted(self._passwords),
            "activity": self.activity.to_json(),
        }
