"""Door controllers with two parts: any board revokes a badge by itself, but the alarm is set only with a majority.

The alarm is a majority register (Attiya, Bar-Noy and Dolev, 1995): a board learns the newest version from a majority,
and then stores a newer one on a majority. Gossip brings both kinds of data to the boards that have missed them.
"""

from hashlib import sha256

from . import codec, schema

ROWS, QUERY, STORE, ANSWER = 200, 201, 202, 203
REVOKE, ARM, DISARM = 200, 201, 202
MESSAGES = (
    (ROWS, "doors_rows", "rows:[kuuo]8"),
    (QUERY, "doors_query", "ticket:u"),
    (STORE, "doors_store", "ticket:u row:[kuuo]1"),
    (ANSWER, "doors_answer", "ticket:u kind:u version:u"),
)
OPERATIONS = (
    (REVOKE, "revoke", {"needs": "none", "value": None, "weight": 2}),
    (ARM, "arm", {"needs": "majority", "value": None}),
    (DISARM, "disarm", {"needs": "majority", "value": None}),
)
OPTIONS = "period_ms:500:20:60000 patience_ms:300:20:10000"
ABOUT = {"same": True}
ALARM, ROWS_PER_MESSAGE, FIRST_RECORD = "#alarm", 8, 0x30000


class Doors:
    kinds = (ROWS, QUERY, STORE, ANSWER)
    operations = (REVOKE, ARM, DISARM)

    def __init__(self, node, stored):
        self.node = node
        self.options = node.config.options_of("doors", OPTIONS)
        self.random = node.random("doors")
        self.rows = {}  # the alarm, or a badge -> (its name, version, writer, whether it is armed or revoked)
        self.records = {}  # the same -> its key in the journal
        self.requests = {}  # ticket -> a request that waits for a majority
        self.ticket = node.boot << 24  # so that an answer to an earlier boot matches no request
        while stored.get(FIRST_RECORD + len(self.records)) is not None:
            self.hold(tuple(codec.unpack("kuuo", stored.get(FIRST_RECORD + len(self.records)))))
        node.set_timer("gossip", self.random.below(self.options["period_ms"]), self.gossip)

    def on_command(self, client, request, operation, key, value, expected):
        if operation == REVOKE:
            self.merge((key, self.version_of(key) + 1, self.node.board, True))
            self.node.send(schema.ALL, ROWS, ([self.rows[key]],))
            self.node.reply(client, request, schema.OK, None, 0)
        else:
            self.ticket += 1
            self.requests[self.ticket] = {"client": (client, request), "armed": operation == ARM}
            self.ask_all(self.ticket, QUERY, (self.ticket,))

    def on_message(self, source, kind, fields):
        if kind == ANSWER:
            self.count_answer(source, *fields)
            return
        for row in fields[-1] if kind != QUERY else ():
            self.merge(tuple(row))
        if kind != ROWS:
            self.node.send(source, ANSWER, (fields[0], kind, self.version_of(ALARM)))

    # The data, and its gossip.

    def version_of(self, name):
        return self.rows[name][1] if name in self.rows else 0

    def merge(self, row):
        if row > self.rows.get(row[0], ()):
            self.hold(row)
            self.node.persist(self.records[row[0]], codec.pack("kuuo", row))

    def hold(self, row):
        name, version, writer, _ = row
        self.rows[name] = row
        self.records.setdefault(name, FIRST_RECORD + len(self.records))
        self.node.holds(name, version, writer, kind="alarm" if name == ALARM else "badges")

    def gossip(self):
        rows = sorted(self.rows.values())
        for board in self.random.sample(self.node.neighbours(), 1):
            for start in range(0, len(rows), ROWS_PER_MESSAGE):
                self.node.send(board, ROWS, (rows[start : start + ROWS_PER_MESSAGE],))
        self.node.set_timer("gossip", self.options["period_ms"], self.gossip)

    def digest(self):
        return sha256(b"".join(codec.pack("kuuo", row) for row in sorted(self.rows.values()))).digest()[:8]

    # The vote.

    def ask_all(self, ticket, kind, fields):
        self.requests[ticket].update({"kind": kind, "asked_ms": self.node.now_ms, "versions": {}})
        self.node.send(schema.VOTERS, kind, fields)
        self.count_answer(self.node.board, ticket, kind, self.version_of(ALARM))

    def count_answer(self, board, ticket, kind, version):
        waiting, voters = self.requests.get(ticket), dict(self.node.config.voters)
        if waiting is None or waiting["kind"] != kind or board not in voters:
            return
        waiting["versions"][board] = version
        if 2 * len(waiting["versions"]) <= len(voters):
            return
        if kind == QUERY:
            newest = max(self.version_of(ALARM), *waiting["versions"].values())
            self.merge((ALARM, newest + 1, self.node.board, waiting["armed"]))
            self.ask_all(ticket, STORE, (ticket, [self.rows[ALARM]]))
        else:
            client, request = self.requests.pop(ticket)["client"]
            self.node.reply(client, request, schema.OK, None, 0)

    def on_tick(self):
        for ticket in sorted(self.requests):
            waiting = self.requests[ticket]
            if self.node.now_ms - waiting["asked_ms"] > self.options["patience_ms"]:
                del self.requests[ticket]
                # `busy` promises that nothing has changed, so a request that may have taken effect gets no answer.
                if waiting["kind"] == QUERY:
                    self.node.reply(waiting["client"][0], waiting["client"][1], schema.BUSY, None, 0)


PROTOCOL = Doors
