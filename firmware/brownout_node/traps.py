"""A trap, set by the controller: the n-th time that a step has persisted or sent, the board halts or loses power.

Boards load this module when the first trap is set; the simulator uses its class Trap too, which must not stop the
board by itself.
"""

import time

from .core import codec, schema

_MAX_LAST_WORDS_MS = 1000  # how long a trapped board waits for a cable that takes nothing


class Trap:
    """order: the fields of TRAP. board: has `node`, `telemetry` and trapped(action). now(): returns `now_ms`."""

    def __init__(self, order, board, now):
        self._trap_fields = order
        self._remaining_count = order[1]
        self._board = board
        self._now = now

    def after(self, point):
        """Called when a step reaches `point`; see step.py."""
        if point == self._trap_fields[0]:
            self._remaining_count -= 1
            if self._remaining_count == 0:
                self._trigger()

    def _trigger(self):
        # The interrupted step's events are never sent. This event takes the first one's number, so there is no gap.
        node, telemetry = self._board.node, self._board.telemetry
        now_ms = self._now()
        stamp = node.clock.told()
        telemetry.add(
            codec.encode_event(node.boot, telemetry.sequence + 1, now_ms, stamp, schema.TRAPPED, self._trap_fields)
        )
        telemetry.flush(now_ms)
        self._board.trapped(self._trap_fields[2])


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
