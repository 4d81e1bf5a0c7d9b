"""A lease. The first board grants it to one of the others at a time. It is safe only while all clocks keep time."""

ASK, GRANT = 200, 201
MESSAGES = ((200, "lease_ask", "boot:u asked_ms:u"), (201, "lease_grant", "boot:u asked_ms:u"))
HELD_MS = 200  # counted from the request
GRANTED_MS = 240  # counted from its arrival; the difference covers a drift of 10 %
GRANTOR = 1


class Lease:
    kinds, operations = (ASK, GRANT), ()

    def __init__(self, node, stored):
        self.node = node
        self.holds = False
        self.free_at_ms = GRANTED_MS  # an earlier boot may have granted it
        if node.board != GRANTOR:
            self.ask()

    def ask(self):
        self.node.send(GRANTOR, ASK, (self.node.boot, self.node.now_ms))
        self.node.set_timer("ask", 40 + self.node.random("ask").below(40), self.ask)

    def expire(self):
        self.holds = False

    def on_message(self, source, kind, fields):
        node = self.node
        left_ms = fields[1] + HELD_MS - node.now_ms
        if kind == ASK and node.now_ms >= self.free_at_ms:
            self.free_at_ms = node.now_ms + GRANTED_MS
            node.send(source, GRANT, fields)
        elif kind == GRANT and fields[0] == node.boot and left_ms > 0:
            self.holds = True
            node.set_timer("expire", left_ms, self.expire)

    def observe(self):
        return {"holds": self.holds}


PROTOCOL = Lease
