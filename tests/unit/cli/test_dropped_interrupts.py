"""An interrupt that comes inside a finalizer must still stop the program."""

from __future__ import annotations

import subprocess
import sys

PROGRAM = """\
from brownout.util.dropped_interrupts import raise_dropped_interrupts

class Interrupted:
    def __del__(self):
        raise KeyboardInterrupt

try:
    with raise_dropped_interrupts():
        Interrupted()
        print("went on")
except KeyboardInterrupt:
    print("stopped")
"""


def test_interrupt_in_a_finalizer_is_raised_again():
    """In a process of its own, since it would end the tracing of coverage."""
    completed = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True)
    assert completed.stdout == "stopped\n"
