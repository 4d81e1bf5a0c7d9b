"""Two parts whose repair times and outages are options, so that their true metrics are known beforehand.

A write is broadcast once. A board that has restarted asks for each part after that part's repair time. Each part's
outage begins on all boards OUTAGE_AT_MS into the campaign.
"""

from hashlib import sha256

from . import codec, schema

ROW, ASK = 243, 244
MESSAGES = ((ROW, "parts_row", "part:u writer:u count:u"), (ASK, "parts_ask", "part:u"))
OPERATIONS = ((243, "announce", {"needs": "none"}), (244, "elect", {"needs": "majority", "value": None}))
OPTIONS = (
    "news_repair_ms:100:1:9000 votes_repair_ms:100:1:9000 news_outage_ms:0:0:99000 votes_outage_ms:0:0:99000"
    " answer:0:0:3"
)
ABOUT = {"same": True}
KINDS = ("news", "votes")
ANSWERS = (schema.BUSY, None, schema.FULL, schema.REFUSED)  # during an outage
OUTAGE_AT_MS, FOR_EVER_MS = 2000, 99000
_JOURNAL = 0x30000 + ROW


class DrawnParts:
    kinds = (ROW, ASK)
    operations = (243, 244)

    def __init__(self, node, stored):
        self.node, self.options = node, node.config.options_of("drawn_parts", OPTIONS)
        self.counts = {}  # (part, writer) -> its number of writes
        packed = stored.get(_JOURNAL)
        for part, writer, count in [] if packed is None else codec.unpack("[uuu]16", packed)[0]:
            self._hold(part, writer, count)
        self.outages_ms = [self.options[kind + "_outage_ms"] for kind in KINDS]
        self.is_down = [node.has_started and ms == FOR_EVER_MS for ms in self.outages_ms]

    def on_start(self):
        for part, outage_ms in enumerate(self.outages_ms):
            if outage_ms:
                self.node.set_timer(f"down {part}", OUTAGE_AT_MS, lambda part=part: self._set_down(part, True))
                self.node.set_timer(
                    f"up {part}", OUTAGE_AT_MS + outage_ms, lambda part=part: self._set_down(part, False)
                )

    def _set_down(self, part, is_down):
        self.is_down[part] = is_down

    def on_reachable(self, _board):
        for part, kind in enumerate(KINDS):
            repair_ms = self.options[kind + "_repair_ms"]
            self.node.set_timer(kind, repair_ms, lambda part=part: self.node.send(schema.ALL, ASK, (part,)))

    def on_command(self, client, request, operation, key, value, expected):
        node, part = self.node, operation - 243
        if not self.is_down[part]:
            row = (part, node.board, self.counts.get((part, node.board), 0) + 1)
            self.on_message(node.board, ROW, row)
            node.send(schema.ALL, ROW, row)
            node.reply(client, request, schema.OK, None, 0)
        elif ANSWERS[self.options["answer"]] is not None:
            node.reply(client, request, ANSWERS[self.options["answer"]], None, 0)

    def on_message(self, source, kind, fields):
        if kind == ASK:
            row = (fields[0], self.node.board)
            self.node.send(source, ROW, (*row, self.counts.get(row, 0)))
        elif fields[2] > self.counts.get((fields[0], fields[1]), 0):
            self._hold(*fields)
            self.node.persist(_JOURNAL, self._pack())

    def _hold(self, part, writer, count):
        self.counts[part, writer] = count
        self.node.holds(writer, count, kind=KINDS[part])

    def _pack(self):
        return codec.pack("[uuu]16", ([(*row, self.counts[row]) for row in sorted(self.counts)],))

    def digest(self):
        return sha256(self._pack()).digest()[:8]


PROTOCOL = DrawnParts
