"""Stand-in for MicroPython's `machine`: keeps a log of what was asked of the chip, and refuses what a chip refuses.

Which chip it is says the module that only that one has, `esp32` or `rp2`. `elapse(ms)` lets time pass: timers that are
still there call back, and a watchdog that nobody fed bites. A timer of an RP2 that nobody holds ends with the next
collection of garbage; an ESP32 keeps its timers itself.
"""

# ruff: noqa: PTH116, PTH123, SIM115 - MicroPython has no pathlib, and the file stays open on purpose
import os
import sys

import vfs

log = []
cause = 1
reason = 0  # what an RP2's watchdog has to do with its last reset: 1: it bit; 2: the program asked for it
model = 0x40058000  # where the registers of the watchdog are: an RP2040's; 0x400D8000: an RP2350's

_CAUSES = {"PWRON_RESET": 1, "HARD_RESET": 2, "WDT_RESET": 3, "DEEPSLEEP_RESET": 4, "SOFT_RESET": 5}
_SENTINEL_PATH = "/dev/null"
_timers = []  # _HardwareTimer


class ChipHaltedError(BaseException):
    """The chip stopped executing."""


class BusFaultError(BaseException):
    """Nothing is at that address, or nothing that a test expects."""


class WatchdogResetError(BaseException):
    """The watchdog reset the chip."""


def _is_rp2():
    return "rp2" in sys.modules


def __getattr__(name):
    if name in _CAUSES and not (_is_rp2() and _CAUSES[name] not in (1, 3)):
        return _CAUSES[name]
    raise AttributeError(name)


def reset_cause():
    return cause


def unique_id():
    return b"\xe6\x61\x00\x01"


def reset():
    log.append("reset")
    raise ChipHaltedError


def deepsleep():
    log.append("deepsleep")
    raise ChipHaltedError


class WDT:
    remaining_ms = None  # until it bites; None: it was not started

    def __init__(self, id=0, timeout=5000):
        if id != 0:
            raise ValueError(f"WDT({id}) doesn't exist")
        if _is_rp2() and timeout > 8388:
            raise ValueError("timeout exceeds 8388")
        if not _is_rp2() and timeout <= 0:
            raise ValueError("WDT timeout too short")
        log.append(f"watchdog {timeout}")
        self._timeout_ms = WDT.remaining_ms = timeout

    def feed(self):
        log.append("fed")
        WDT.remaining_ms = self._timeout_ms


class _HardwareTimer:
    # What the hardware knows of a timer. MicroPython calls nothing of Python's when it collects an object, but closes
    # a file, and whether that happened can be seen.
    def __init__(self, descriptor):
        self.descriptor = descriptor
        self.period_ms = self.remaining_ms = None
        self.callback = None

    @property
    def is_referenced(self):
        try:
            return os.stat(f"/dev/fd/{self.descriptor}")[1:3] == os.stat(_SENTINEL_PATH)[1:3]
        except OSError:
            return False


class _Registers:
    """Of the watchdog: its reason can be read, its scratch register keeps a word, and its control has an address at
    which ones clear bits.

    Of an RP2040's regulator: the voltage of the core can be set.
    """

    scratch = 0

    def __getitem__(self, address):
        if _is_rp2() and address == model + 12:
            return self.scratch
        if not _is_rp2() or address != model + 8:
            raise BusFaultError(hex(address))
        return reason

    def __setitem__(self, address, value):
        if _is_rp2() and address == model + 12:
            self.scratch = value
            return
        if _is_rp2() and address == 0x40064000 and value & 15 == 1:
            log.append(f"{550 + 50 * (value >> 4)} mV")
            return
        if not _is_rp2() or address != model + 0x3000 or value != 1 << 30:
            raise BusFaultError(hex(address))
        log.append("watchdog ends")
        WDT.remaining_ms = None


mem32 = _Registers()


class RTC:
    """An ESP32's has memory that survives a reset."""

    _memory = b""

    def memory(self, data=None):
        if _is_rp2():
            raise AttributeError("memory")
        if data is None:
            return RTC._memory
        RTC._memory = bytes(data)
        return None


def freq(hz):
    log.append(f"{hz} Hz")


class Timer:
    ONE_SHOT = 0
    PERIODIC = 1

    def __init__(self, id=-1):
        if _is_rp2() and id != -1:
            raise ValueError("Timer doesn't exist")
        if not _is_rp2() and not 0 <= id <= 3:
            raise ValueError("invalid Timer number")
        self.id = id
        # The file is closed when this object is collected. A test may have mounted the chip's flash at the root.
        self._file = vfs.VfsPosix().open(_SENTINEL_PATH, "r")
        descriptor = self._file.fileno()
        _timers[:] = [alarm for alarm in _timers if alarm.descriptor != descriptor]
        self._alarm = _HardwareTimer(descriptor)
        _timers.append(self._alarm)
        if not _is_rp2():
            self._alarm.kept = self

    def init(self, *, mode=PERIODIC, period=-1, callback=None):
        log.append(f"timer {self.id} every {period} ms")
        self._alarm.period_ms = self._alarm.remaining_ms = period
        self._alarm.callback = callback

    def deinit(self):
        log.append(f"timer {self.id} ends")
        self._alarm.callback = None


def elapse(ms):
    """Let time pass, a millisecond after the other."""
    running = [alarm for alarm in _timers if alarm.is_referenced and alarm.callback is not None]
    for _ in range(ms):
        for alarm in running:
            alarm.remaining_ms -= 1
            if alarm.remaining_ms == 0:
                alarm.remaining_ms = alarm.period_ms
                alarm.callback(alarm)
        if WDT.remaining_ms is not None:
            WDT.remaining_ms -= 1
            if WDT.remaining_ms == 0:
                raise WatchdogResetError
