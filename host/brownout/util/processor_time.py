"""Reads how much processor time this process has caused."""

from __future__ import annotations

import os
import time


def read_processor_s() -> float:
    """Includes the children that have ended, such as the interpreters of simulated MicroPython boards."""
    times = os.times()
    return time.process_time() + times.children_user + times.children_system
