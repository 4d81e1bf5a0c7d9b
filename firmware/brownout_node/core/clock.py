"""A hybrid logical clock. Its timestamps increase on each board, even across reboots, and exceed those it received.

A timestamp ("stamp") is physical_ms << 16 | counter. Boards have no wall clock: the physical part is the clock's value
at boot plus the uptime, and it jumps forward to the highest value received. The clock occasionally persists a ceiling
that is well ahead of its stamps, and the next boot starts above that. So no stamp is issued twice, and a write after a
reboot outranks everything that the board saw before. Must not read a hardware clock: the time is node.now_ms.
"""

from . import codec, schema
from .boot_code import boot_only

_CEILING_MARGIN = 1 << 32  # the ceiling is set 2**16 ms ahead, so a busy board writes it about once a minute
# A board without a journal begins at 0, so it must believe any age that a cluster can have. Each boot adds a minute to
# the clock, so even a boot every second for ten years stays below this one. Stamps end at four times as much.
_MAX_AGE_MS = 1 << 45
_MAX_AHEAD_MS = 1 << 38  # beyond that age, only a lie or a bit error puts another clock this far ahead


class Clock:
    """Needs node.now_ms and node.persist(); `stored` is the journal as it was at boot."""

    @boot_only
    def __init__(self, node, stored):
        self._node = node
        packed = stored.get(schema.JOURNAL_CLOCK)
        self._ceiling = 0 if packed is None else codec.unpack("u", packed)[0]
        self._base_ms = 0 if packed is None else (self._ceiling >> 16) + 1
        self._last = self._ceiling
        self.refused = 0

    # native
    def now(self):
        """Returns a stamp above all stamps that this board has issued or accepted."""
        physical = (self._base_ms + self._node.now_ms) << 16
        self._advance_to(physical if physical > self._last else self._last + 1)
        return self._last

    def told(self):
        """Like now(), for events sent outside a step. It cannot persist anything, so it never exceeds the ceiling."""
        physical = (self._base_ms + self._node.now_ms) << 16
        self._last = min(physical if physical > self._last else self._last + 1, self._ceiling)
        return self._last

    def observe(self, stamp):
        """Advances the clock past a received stamp.

        Returns False if the stamp is implausibly far ahead. It is then counted and ignored, and the caller must discard
        the update that carries it, because no later write could overwrite that update.
        """
        ahead_ms = (stamp >> 16) - self._base_ms - self._node.now_ms
        if ahead_ms > _MAX_AHEAD_MS and stamp >> 16 > _MAX_AGE_MS:
            self.refused += 1
            return False
        if ahead_ms > 0:
            self._base_ms += ahead_ms
        if stamp > self._last:
            self._advance_to(stamp)
        return True

    def _advance_to(self, stamp):
        self._last = stamp
        if stamp > self._ceiling:
            self._ceiling = stamp + _CEILING_MARGIN
            self._node.persist(schema.JOURNAL_CLOCK, codec.pack("u", (self._ceiling,)))
