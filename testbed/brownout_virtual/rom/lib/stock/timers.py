"""Timers and the watchdog. One thread stands for their hardware; callbacks run in the main thread, as on a board.

The simulator needs no thread, since it checks the timers whenever time passes.
"""

import _thread
import gc
import select

import brownout_rom
import flash_guard

from . import chip, host_time, require_int, schedule, stepped, use
from .stack import call_with_stack

_TICK_MS = 5
_timers = ()  # those that are running; replaced whole, since the thread reads it
_watchdog = [0, 0]  # its timeout (0: off), and when it was last fed
_interrupt = None  # see `watch`
_has_thread = False
_are_interrupts_off = False


def disable_irq():
    global _are_interrupts_off
    were_off, _are_interrupts_off = _are_interrupts_off, True
    return int(were_off)


def enable_irq(state=0):
    global _are_interrupts_off
    _are_interrupts_off = bool(state)


def are_running():
    return bool(_interrupt) or any(not timer._is_hidden for timer in _timers)


def watch(stream, callback):
    """Has the main thread call this whenever the stream can be read. For one stream; a callback of None ends it."""
    global _interrupt
    _interrupt = callback and _Interrupt(stream, callback)
    if stepped:
        stepped.turns.has_interrupt = bool(callback)
    if callback:
        _start_thread()


def _start_thread():
    global _has_thread
    if stepped:
        stepped.turns.check_timers = _check_timers
        stepped.turns.release(stepped.turns.hold())  # after a stack overflow, this starts the clock again
    elif not _has_thread:
        _has_thread = True
        _thread.start_new_thread(_tick_forever, ())


def _tick_forever():
    while True:
        host_time.sleep_ms(_TICK_MS)
        _check_timers()


def _check_timers():
    """Schedules the callbacks that are due. Returns when the next timer or the watchdog will be; None if never."""
    now_ms = host_time.ticks_ms()
    next_ms = _watchdog[1] + _watchdog[0] + 1 if _watchdog[0] else None
    if next_ms and now_ms >= next_ms:
        brownout_rom.reset("watchdog")
    if _are_interrupts_off:
        return next_ms
    interrupt = _interrupt
    for timer in _timers + (interrupt,) if interrupt else _timers:
        if timer._is_scheduled:
            if not stepped:
                gc.collect()  # the only way to signal the main thread, which may be waiting in the kernel
        elif timer._is_due(now_ms):
            timer._is_scheduled = True
            try:
                schedule(_fire_unless_flash_is_busy, timer)
            except RuntimeError:  # the queue is full
                timer._is_scheduled = False
        elif timer is not interrupt:
            next_ms = min(timer._due_ms, next_ms or timer._due_ms)
    return next_ms


def _fire_unless_flash_is_busy(timer):
    if flash_guard.is_busy:
        timer._is_scheduled = False  # it is still due at the next tick
    else:
        call_with_stack(chip["stack_bytes"], timer._fire)


class _Interrupt:
    def __init__(self, stream, callback):
        self._callback, self._is_scheduled, self._poller = callback, False, select.poll()
        self._poller.register(stream, select.POLLIN)

    def _is_due(self, now_ms):
        return any(self._poller.ipoll(0))

    def _fire(self):
        try:
            self._callback()
        finally:
            self._is_scheduled = False


class WDT:
    def __init__(self, id=0, timeout=5000):
        use("WDT")
        if id:
            raise ValueError("WDT(%d) doesn't exist" % id)
        if require_int(timeout) > (chip["max_watchdog_ms"] or timeout):
            raise ValueError("timeout exceeds %d" % chip["max_watchdog_ms"])
        self.feed()
        _watchdog[0] = timeout
        _start_thread()

    def feed(self):
        _watchdog[1] = host_time.ticks_ms()


def _require_timer(number):
    numbers = chip["timer_ids"]
    if numbers and number is None and -1 not in numbers:
        raise TypeError("function missing 1 required positional arguments")
    if numbers and number is not None and number not in numbers:
        raise ValueError("invalid Timer number")


class Timer:
    ONE_SHOT, PERIODIC = 0, 1

    def __init__(self, id=None, is_hidden=False, **options):
        self._is_hidden = is_hidden  # it is the lab's, and not the program's
        if not is_hidden:
            use("Timer")
            _require_timer(id)
        self._id, self._is_scheduled, self._due_ms = -1 if id is None else id, False, 0
        if options:
            self.init(**options)

    def init(self, mode=PERIODIC, freq=-1, period=-1, callback=None, tick_hz=1000, hard=False):
        global _timers
        self.deinit()
        self._period_ms = int(1000 / freq if freq > 0 else period * 1000 / tick_hz)
        self._mode, self._callback = mode, callback
        self._due_ms = host_time.ticks_ms() + self._period_ms
        if callback is not None:
            _timers += (self,)
            _start_thread()

    def deinit(self):
        global _timers  # objects with the same number are the same hardware
        _timers = tuple(timer for timer in _timers if timer is not self and (self._id < 0 or timer._id != self._id))

    def value(self):
        return max(0, self._due_ms - host_time.ticks_ms())

    def _is_due(self, now_ms):
        return now_ms >= self._due_ms

    def _fire(self):
        now_ms = host_time.ticks_ms()
        is_due = self in _timers and now_ms >= self._due_ms
        if is_due:
            self._due_ms = max(now_ms, self._due_ms + self._period_ms)
            if self._mode == self.ONE_SHOT:
                self.deinit()
        self._is_scheduled = False
        if is_due:
            self._callback(self)


class PortTimer(Timer):
    """A timer with which the port itself calls the program. It takes none of the chip's, and so needs no number."""

    def __init__(self, period_ms, callback):
        super().__init__(is_hidden=True, period=period_ms, callback=callback)
        self._is_hidden = False  # Its callback is the program's, and keeps that alive.
