"""A trap, set by the controller: the n-th time that a step has persisted or sent, the board halts or loses power.

Boards load this module when the first trap is set; the simulator uses it too. Must not stop the board by itself.
"""

from .core import codec, schema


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
