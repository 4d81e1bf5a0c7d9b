"""What a board knows after a restart. These run once after each way of restarting in tools/probe_chips.py."""

import time

import machine


def prepare_restart():
    machine.RTC().datetime((2026, 3, 2, 0, 12, 0, 0, 0))
    outcome(lambda: machine.RTC().memory(b"kept"))


@probe
def cause():
    return machine.reset_cause()


@probe
def year():
    return time.gmtime()[0]


@probe
def clock_memory():
    return machine.RTC().memory()
