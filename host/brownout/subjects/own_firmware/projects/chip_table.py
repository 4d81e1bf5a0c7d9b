"""How the stock images of an ESP32 and a Pico W differ. The lab and the stand-ins of its boards read it from here.

tests/chips holds the stand-ins to the answers of real images. Where no probe shows a value, its comment has the source.
Those answers are from MicroPython 1.27; what 1.30 has changed is from its source.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from ....config.campaign.under_test import NEWEST_RELEASE

LAST_RELEASE_OF_OLD_NAMES = "1.29"
CHANGING_ERRORS = {"EBUSY": 16, "ECONNREFUSED": 111}  # not every release has these names


@dataclass(frozen=True)
class ChipTraits:
    """One kind of chip. A trait whose default refuses nothing is a limit that not every chip has."""

    machine: str
    build: str
    id_prefix: str  # of `unique_id()`, before the six bytes of the MAC
    boot_imports: tuple[str, ...]  # what the port's own _boot.py leaves behind
    frequency_hz: int
    first_analogue_pin: int  # to which ADC(0) leads
    has_match_spans: bool  # a match of `re` has `groups`, `span`, `start` and `end`
    has_btree: bool
    free_bytes: int  # of the heap, when a program starts
    stack_bytes: int  # that a program's calls can use
    thread_stack_bytes: int  # what `_thread.stack_size(0)` stands for
    # A call takes up to so many times as much stack on the host. The largest factor fails nothing that a chip can run.
    host_stack_factor: float
    max_threads: int
    thread_error: str
    error_numbers: Mapping[str, int]  # those that differ from Linux's

    # Clock and restarts. The causes of a start are named as in the lab.
    epoch_s: int  # the board's second 0, as Unix time
    first_date_s: int
    reset_causes: Mapping[str, int]  # what `reset_cause()` gives; after any other start, the same as before
    clock_survives: tuple[str, ...]

    # Wi-Fi and sockets. A Pico W's are from extmod/network_cyw43.c, cyw43_ctrl.c and extmod/modlwip.c.
    hostname: str
    statuses: tuple[int, ...]  # idle, connecting, got IP, connect fail, no AP found, wrong password
    notice_s: float  # until a lost access point is noticed; for a Pico W it is not known
    retries_first_join: bool  # otherwise it gives up, and retries only a network that it has had
    wifi_errors: Mapping[str, str | int]  # a call at the wrong time -> the argument of its OSError
    lookup_error: int
    no_socket_error: int
    max_datagrams: int  # that a socket keeps
    shortest_timeout_s: float  # a shorter one ends with EAGAIN instead of ETIMEDOUT

    # The calls of `machine` that it refuses.
    missing_names: tuple[str, ...] = ()
    timer_ids: tuple[int, ...] = ()
    max_watchdog_ms: int = 0

    # What depends on the release. The defaults hold up to 1.29.
    release: str = LAST_RELEASE_OF_OLD_NAMES
    missing_errors: tuple[str, ...] = ("EBUSY",)  # of CHANGING_ERRORS
    positional_only: Mapping[str, str] = field(default_factory=dict)  # asyncio's function -> a refused keyword
    has_task_queue: bool = False  # `asyncio.Queue`
    can_free_bluetooth: bool = False  # `esp32.bt_controller_mem_release()`

    @property
    def compiled_error_numbers(self) -> dict[str, int]:
        """The error numbers on which this chip's compiler and an interpreter of any release could disagree."""
        numbers = {**CHANGING_ERRORS, **self.error_numbers}
        return {name: number for name, number in numbers.items() if name not in self.missing_errors}

    def without_refusals(self) -> ChipTraits:
        """For a project that may be meant for another chip, and so cannot be blamed for that chip's calls."""
        return replace(self, missing_names=(), timer_ids=(), max_watchdog_ms=0)


# By `sys.platform`, with the names of releases up to 1.29.
CHIPS = {
    "esp32": ChipTraits(
        machine="Generic ESP32 module with ESP32",
        build="ESP32_GENERIC",
        id_prefix="",
        boot_imports=("gc", "vfs"),
        frequency_hz=160_000_000,
        first_analogue_pin=0,
        has_match_spans=False,
        has_btree=True,
        free_bytes=140 * 1024,
        stack_bytes=14_900,
        thread_stack_bytes=5 * 1024,
        host_stack_factor=1.6,
        max_threads=26,
        thread_error="can't create thread",
        error_numbers={
            "EADDRINUSE": 112,
            "ECONNABORTED": 113,
            "ETIMEDOUT": 116,
            "EHOSTUNREACH": 118,
            "EINPROGRESS": 119,
            "EALREADY": 120,
            "EISCONN": 127,
            "ENOTCONN": 128,
        },
        epoch_s=946_684_800,
        first_date_s=946_684_800,
        reset_causes={"power on": 1, "reset": 2, "watchdog": 3, "deep sleep": 4, "soft": 5},
        clock_survives=("reset", "watchdog", "deep sleep", "soft"),
        hostname="mpy-esp32",
        statuses=(1000, 1001, 1010, 203, 201, 202),
        notice_s=6.0,
        retries_first_join=True,
        wifi_errors={
            "connect while off": "Wifi Invalid Mode",
            "disconnect while off": "Wifi Not Started",
            "scan while off": "STA must be active",
            "connect while joining": "Wifi Internal State Error",
            "rssi while not joined": "Wifi Not Connected",
        },
        lookup_error=-202,
        no_socket_error=23,
        max_datagrams=6,
        shortest_timeout_s=0.1,
        timer_ids=(0, 1, 2, 3),
    ),
    "rp2": ChipTraits(
        machine="Raspberry Pi Pico W with RP2040",
        build="RPI_PICO_W",
        id_prefix="e660",
        boot_imports=("machine", "rp2"),
        frequency_hz=125_000_000,
        first_analogue_pin=26,
        has_match_spans=True,
        has_btree=False,
        free_bytes=190 * 1024,
        stack_bytes=7_700,
        thread_stack_bytes=4 * 1024,
        host_stack_factor=1.8,
        max_threads=1,
        thread_error="core1 in use",
        error_numbers={},
        epoch_s=0,
        first_date_s=1_609_459_200,
        reset_causes={"power on": 1, "reset": 3, "watchdog": 3, "deep sleep": 3},
        clock_survives=("soft",),
        hostname="PicoW",
        statuses=(0, 1, 3, -1, -2, -3),
        notice_s=0.0,
        retries_first_join=False,
        wifi_errors={"connect while off": 1, "scan while off": 1},
        lookup_error=-2,
        no_socket_error=12,
        max_datagrams=4,
        shortest_timeout_s=0.0,
        missing_names=("HARD_RESET", "DEEPSLEEP_RESET", "SOFT_RESET", "wake_reason", "RTC.memory"),
        timer_ids=(-1,),
        max_watchdog_ms=8388,
    ),
}


def find_chip(platform: str, release: str = "") -> ChipTraits:
    """The chip with this release of MicroPython, by default the newest."""
    chip = replace(CHIPS[platform], release=release or NEWEST_RELEASE)
    if _order_release(chip.release) <= _order_release(LAST_RELEASE_OF_OLD_NAMES):
        return chip
    return replace(
        chip,
        boot_imports=() if platform == "rp2" else chip.boot_imports,  # ports/rp2/modules/_boot.py
        missing_errors=("ECONNREFUSED",),  # py/moderrno.c
        positional_only={  # extmod/asyncio
            "create_task": "coro",
            "run": "coro",
            "wait_for": "aw",
            "wait_for_ms": "aw",
            "start_server": "cb",
            "Stream.read": "n",
            "Stream.readexactly": "n",
            "Stream.readinto": "buf",
            "Stream.write": "buf",
            "Stream.awrite": "buf",
        },
        has_task_queue=True,
        can_free_bluetooth=platform == "esp32",
    )


def _order_release(release: str) -> tuple[int, ...]:
    return tuple(map(int, release.split(".")))
