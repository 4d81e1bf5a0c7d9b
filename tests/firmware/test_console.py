"""A console that nobody reads holds up no tick, under the real MicroPython on stand-ins of the chips' USB drivers."""

from __future__ import annotations

import pytest

# A board writes a frame every 200 ms: 40 s long, some minutes in which nobody reads, and 240 s more. Prints how many
# frames came in the first 40 s and in the last, the longest time that one took, and how often one took any.
READER_OUTAGE_SCRIPT = """
import select, sys, time
import rp2, usb
from brownout_node.ports import chip, rp2 as pico
from brownout_node.transport import serial

chip.Console.ticks_ms = staticmethod(lambda: usb.Clock.now_ms)

def run(console, driver, minutes):
    back = 200 + 300 * minutes
    console._output = driver
    console._output_poll = select.poll()
    console._output_poll.register(driver, select.POLLOUT)
    link = serial.SerialLink(console, None, None)
    decoder = serial.HostDecoder()
    worst = waits = frames = 0
    for number in range(back + 1200):
        driver.reads = not 200 <= number < back
        usb.Clock.now_ms += 200
        before = usb.Clock.now_ms
        if not link.busy:
            link.send(serial.events_payload(number, bytes(20 + number * 7 % 150)))
        link.push()
        link.push()
        took = usb.Clock.now_ms - before
        worst = max(worst, took)
        waits += took > 0
        for piece in driver.received:
            frames += [whole for whole, _data in decoder.feed(piece)].count(True)
        driver.received = []
        if number in (199, back + 1199):
            print(frames, end=" ")
        elif number == back + 999:
            frames = 0
    print(worst, waits)
"""


@pytest.mark.rest
def test_rp2_never_blocks_without_reader(run_micropython):
    script = READER_OUTAGE_SCRIPT + "driver = usb.TinyUsb(True)\nrun(pico.Console(), driver, 2)\n"
    frames_before, frames_after, max_wait_ms, _wait_count = map(int, run_micropython(script, standins=True).split())
    assert (frames_before, frames_after) == (200, 200)
    assert max_wait_ms == 0


@pytest.mark.rest
def test_rp2_blocks_without_packet_padding(run_micropython):
    """The stand-in would show it."""
    script = (
        READER_OUTAGE_SCRIPT
        + "driver = usb.TinyUsb(True)\nconsole = pico.Console()\nconsole.packet = 1\nrun(console, driver, 2)\n"
    )
    assert int(run_micropython(script, standins=True).split()[2]) == 500


@pytest.mark.rest
def test_esp32_native_usb_rarely_blocks(run_micropython):
    script = READER_OUTAGE_SCRIPT + "driver = usb.TinyUsb(False)\nrun(chip.Console(64, 64), driver, 10)\n"
    frames_before, frames_after, max_wait_ms, wait_count = map(int, run_micropython(script, standins=True).split())
    assert (frames_before, frames_after) == (200, 200)
    assert max_wait_ms <= 500
    assert wait_count < 20


@pytest.mark.rest
def test_esp32_usb_serial_blocks_once(run_micropython):
    script = READER_OUTAGE_SCRIPT + "driver = usb.SerialJtag()\nrun(chip.Console(64, 64), driver, 2)\n"
    frames_before, frames_after, max_wait_ms, wait_count = map(int, run_micropython(script, standins=True).split())
    assert (frames_before, frames_after) == (200, 200)
    assert (max_wait_ms, wait_count) == (200, 1)
