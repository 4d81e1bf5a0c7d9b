"""Which threads of a project only drive outputs, so that the simulator may let them nap."""

from __future__ import annotations

import pytest
from brownout.subjects.own_firmware.projects.output_threads import find_output_threads

PROGRAM = """\
import _thread, machine, time
led, button = machine.Pin(2, machine.Pin.OUT), machine.Pin(4, machine.Pin.IN)
ticks = 0
def refresh():
    global ticks
    while True:
        ticks += 1
        led.value(ticks % 2)
        time.sleep_ms(2)
        {inside}
_thread.start_new_thread(refresh, ())
{outside}
"""


@pytest.mark.parametrize(
    ("inside", "outside", "expression", "naps"),
    [
        ("", "", "", True),
        ("print(ticks)", "", "", False),
        ("", "print(ticks)", "", False),
        ("", "print(led.value())", "", False),
        ("", "", "ticks", False),
    ],
)
def test_thread_naps_only_if_nothing_can_notice(inside, outside, expression, naps):
    source = PROGRAM.format(inside=inside, outside=outside).encode()
    assert find_output_threads((source,), (expression,) if expression else ()) == (["refresh"] if naps else [])
