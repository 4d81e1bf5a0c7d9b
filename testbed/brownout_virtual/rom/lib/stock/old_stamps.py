"""`ticks_diff` under the fault `age`, to which the timestamps from before that fault look days older than they are.

The clock itself does not jump, since that would end every timeout, and have a loop catch up on days of work. The days
come in steps, so that a program which renews a stamp once it is an hour or a day old gets to do that.
"""

import brownout_rom
import wrapping_ticks

from . import host_time, report_kept_stamp, world

_MASK, _HALF = 0x3FFFFFFF, 0x20000000
_MIN_AGE_MS = 2000  # a younger stamp is in use, and is left alone
_STEP_COUNT = 4
_STEP_AGE_MS = 38 * 3600 * 1000  # all steps together are just over half the range of the ticks
_LOOK_MS = 500
_booted_ms = host_time.ticks_ms()
_next_look_ms = _step_ms = _from_ms = 0
_has_overflowed = False


def ticks_diff(end, start):
    difference = ((end - start + _HALF) & _MASK) - _HALF
    if abs(difference) < _MIN_AGE_MS:
        return difference
    if difference > 0:
        aged = difference + _find_added_age_ms(start, end)
    else:
        aged = difference - _find_added_age_ms(end, start)
    if not (_has_overflowed or -_HALF <= aged < _HALF):
        _report_overflow()
    return ((aged + _HALF) & _MASK) - _HALF


def _report_overflow():
    """The board waits here for a moment, so that a second simulation can stop it and see the program's line."""
    global _has_overflowed
    _has_overflowed = True
    brownout_rom.power.write("overflows\n")
    host_time.sleep_ms(2)


def _find_added_age_ms(earlier, later):
    global _next_look_ms, _step_ms, _from_ms
    now_ms = host_time.ticks_ms()
    if now_ms >= _next_look_ms:
        _next_look_ms = now_ms + _LOOK_MS
        _step_ms, _from_ms = world.read(world.AGE_STEP_MS), world.read(world.AGED_FROM_MS)
        report_kept_stamp()
    if _from_ms <= _booted_ms:  # a restart has renewed all stamps
        return 0

    # One stamp must be from before the fault, and the other from the time since. That also rules out microseconds.
    elapsed_ms, now = now_ms - _from_ms, wrapping_ticks.ticks_ms()
    later_age_ms = wrapping_ticks.ticks_diff(now, later)
    if not 0 <= later_age_ms <= elapsed_ms <= wrapping_ticks.ticks_diff(now, earlier):
        return 0
    return _STEP_AGE_MS * min(_STEP_COUNT, (elapsed_ms - later_age_ms) // _step_ms)
