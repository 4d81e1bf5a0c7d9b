"""The parts of a chip's `machine` module that MicroPython's unix port lacks. Pins and buses are not connected."""

import _thread
import time

import brownout_rom

PWRON_RESET, HARD_RESET, WDT_RESET, DEEPSLEEP_RESET, SOFT_RESET = 1, 2, 3, 4, 5


def reset():
    brownout_rom.reset("reset")


soft_reset = reset


def reset_cause():
    return PWRON_RESET if brownout_rom.reset_cause == "power on" else HARD_RESET


def unique_id():
    return b"\x00" * 7 + b"\x01"


def freq(hz=None):
    return 125000000


def deepsleep(time_ms=0):
    lightsleep(time_ms)
    reset()


def lightsleep(time_ms=0):
    time.sleep_ms(time_ms)


def idle():
    """Does nothing: there is no power to save."""


class Pin:
    IN, OUT, OPEN_DRAIN, PULL_UP, PULL_DOWN, IRQ_RISING, IRQ_FALLING = 0, 1, 2, 1, 2, 8, 4

    def __init__(self, number, mode=IN, pull=None, value=0):
        self._value = value

    def value(self, new=None):
        if new is not None:
            self._value = new
        return self._value

    __call__ = value

    def on(self):
        self._value = 1

    def off(self):
        self._value = 0

    high, low = on, off

    def toggle(self):
        self._value = 1 - self._value

    def irq(self, handler=None, trigger=0):
        """Does nothing: the interrupt never fires."""


class ADC:
    CORE_TEMP = 4

    def __init__(self, pin):
        self._pin = pin

    def read_u16(self):
        return 14000


class WDT:
    """A watchdog, as on a real chip: a program that does not feed it in time is restarted."""

    def __init__(self, id=0, timeout=5000):
        self._timeout_ms = timeout
        self.feed()
        _thread.start_new_thread(self._reset_when_unfed, ())

    def feed(self):
        self._fed_ms = time.ticks_ms()

    def _reset_when_unfed(self):
        while time.ticks_diff(time.ticks_ms(), self._fed_ms) < self._timeout_ms:
            time.sleep_ms(20)
        brownout_rom.reset("watchdog")


class Timer:
    ONE_SHOT, PERIODIC = 0, 1

    def __init__(self, id=-1, **options):
        self._generation = 0
        if options:
            self.init(**options)

    def init(self, mode=PERIODIC, freq=-1, period=-1, callback=None):
        self._generation += 1
        wait_ms = int(1000 / freq) if freq > 0 else period
        _thread.start_new_thread(self._run_callbacks, (self._generation, wait_ms, mode, callback))

    def deinit(self):
        self._generation += 1

    def _run_callbacks(self, generation, wait_ms, mode, callback):
        while True:
            time.sleep_ms(wait_ms)
            if generation != self._generation:
                return
            callback(self)
            if mode == self.ONE_SHOT:
                return
