"""A lease on the water, from a majority of the boards. It ends by itself, so a board that is gone blocks nobody."""

import time

GRANT_MS, USE_MS = 1200, 700  # the difference covers the time from the last look at the clock to the relay
holder = None  # this board's name, while it may water


class Lease:
    def __init__(self, name, board_count, send):
        self.name, self.majority, self.send = name, board_count // 2 + 1, send
        # What it has granted before its boot is forgotten, so it grants nothing at first.
        self.grantee, self.granted_ms = "somebody", time.ticks_ms()
        self.asked_ms, self.grants = None, set()

    def ask(self):
        self.asked_ms, self.grants = time.ticks_ms(), set()
        self.send("ask", self.name, self.asked_ms)
        self.receive(self.name, "ask", self.name, self.asked_ms)

    def receive(self, sender, kind, asker, asked_ms):
        if kind == "grant" and (asker, asked_ms) == (self.name, self.asked_ms):
            self.grants.add(sender)
        elif kind == "ask" and self.is_free():
            self.grantee, self.granted_ms = asker, time.ticks_ms()
            if asker == self.name:
                self.grants.add(self.name)
            else:
                self.send("grant", asker, asked_ms)

    def is_free(self):
        return time.ticks_diff(time.ticks_ms(), self.granted_ms) > GRANT_MS

    def is_held(self):
        return len(self.grants) >= self.majority and time.ticks_diff(time.ticks_ms(), self.asked_ms) < USE_MS
