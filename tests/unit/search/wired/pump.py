"""One board drives a pump, and says so. Another takes over after a silence, so the wire must never fail."""

from . import schema

BEAT = 200
MESSAGES = ((BEAT, "pump_beat", "drives:o"),)
BEAT_MS = 100
ROLE = 0x30000


class Pump:
    kinds = (BEAT,)
    operations = ()

    def __init__(self, node, stored):
        self.node = node
        self.drives = False
        self.claims = 0
        self._stand_by()

    def observe(self):
        return {"drives": self.drives}

    def _stand_by(self):
        self.claims = 0
        self.node.set_timer("next", 200 + 200 * self.node.board, self._beat)

    def _beat(self):
        # It claims the pump twice before it drives, so that the lower of two claimants wins.
        if self.claims < 2:
            self.claims += 1
        elif not self.drives:
            self.drives = True
            self.node.persist(ROLE, b"drives")
        self.node.send(schema.ALL, BEAT, (self.drives,))
        self.node.set_timer("next", BEAT_MS, self._beat)

    def on_message(self, source, kind, fields):
        if not self.drives and (fields[0] or source < self.node.board):
            self._stand_by()


PROTOCOL = Pump
