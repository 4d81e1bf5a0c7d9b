"""The failure detector NFD-S (Chen, Toueg and Aguilera, 2002). Board 1 sends heartbeats, and the others watch it.

Heartbeat i leaves at i * period. From `margin` later, a watcher suspects unless it has that one or a later one.
"""

MESSAGES = ((200, "chen_heartbeat", "number:u"),)
EVENTS = ((200, "chen_mistake", "number:u"),)
OPTIONS = "period_ms:1000:100:10000 margin_ms:500:0:10000"


class Chen:
    kinds, operations = (200,), ()

    def __init__(self, node, stored):
        self.node, self.options = node, node.config.options_of("chen", OPTIONS)
        self.sent = self.heard = self.due = 0
        self.trusts = True

    def on_tick(self):
        period_ms, now_ms = self.options["period_ms"], self.node.now_ms
        if self.node.board == 1:
            if now_ms // period_ms > self.sent:
                self.sent += 1
                self.node.send(0, 200, (self.sent,))
            return
        self.due = max(0, now_ms - self.options["margin_ms"]) // period_ms
        if self.trusts and self.heard < self.due:
            self.trusts = False
            self.node.emit(200, (self.due,))

    def on_message(self, source, kind, fields):
        self.heard = max(self.heard, fields[0])
        self.trusts = self.heard >= self.due


PROTOCOL = Chen
