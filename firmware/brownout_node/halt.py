"""Stops a board whose trap has fired; see traps.py. Loaded only then."""

import time

from .core import schema

_MAX_LAST_WORDS_MS = 1000  # how long a trapped board waits for a cable that takes nothing


def stop_board(shell, action):
    """Called once a trap has fired. Its event proves that, and may still wait for the cable behind others."""
    for _ in range(_MAX_LAST_WORDS_MS):
        if shell.link is None or not (shell.link.busy or shell.telemetry.has_unsent):
            break
        if not shell.link.push():
            time.sleep_ms(1)
        shell.telemetry.flush(shell.now())
    if shell.mqtt is not None:
        shell.mqtt.flush()
    if action == schema.POWER_OFF:
        shell.port.power_off()
    while True:  # a halted board does not even feed its watchdog; Ctrl-C still leads to the prompt
        time.sleep(1)
