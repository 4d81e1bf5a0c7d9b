"""A ticket dispenser with a primary and backups. The first board keeps the view: who is primary, and who is in sync.

A ticket is handed out once all boards in sync have stored its number. Sets of boards are bit masks.
"""

from . import codec, schema

BEAT, VIEW, ALTER, COPY, COPIED, ASK, GRANT = range(200, 207)
MESSAGES = (
    (200, "beat", "epoch:u"),
    (201, "view", "version:u epoch:u primary:u synced:u"),
    (202, "alter", "version:u synced:u"),
    (203, "copy", "epoch:u number:u safe:u"),
    (204, "copied", "epoch:u number:u"),
    (205, "ask", "client:u request:u"),
    (206, "grant", "client:u request:u number:u"),
)
EVENTS = ((200, "promoted", "epoch:u number:u"),)
OPERATIONS = ((200, "draw"),)
OPTIONS = "beat_ms:100:10:5000 dead_ms:500:50:30000"
ABOUT = {"progress_needs": "all", "leads": "promoted"}
_STATE = 0x30000


class Ticket:
    kinds = (BEAT, VIEW, ALTER, COPY, COPIED, ASK, GRANT)
    operations = (200,)

    def __init__(self, node, stored):
        self.node = node
        options = node.config.options_of("ticket", OPTIONS)
        self.beat_ms, self.dead_ms = options["beat_ms"], options["dead_ms"]
        boards = sorted(node.config.names)
        self.keeper, self.replicas = boards[0], boards[1:]
        packed = stored.get(_STATE)
        state = (
            (1, 1, boards[1], sum(1 << b for b in self.replicas), 0, 0, 1)
            if packed is None
            else codec.unpack("uuuuuuu", packed)
        )
        self.version, self.epoch, self.primary, self.synced, self.wanted, self.number, self.number_epoch = state
        self.safe = 0
        self.waiting = []
        self._forget_peers()
        node.set_timer("beat", self.beat_ms, self._beat)

    def _forget_peers(self):
        self.copied = {}
        self.heard = dict.fromkeys(self.replicas, self.node.now_ms)

    def _save(self):
        state = (self.version, self.epoch, self.primary, self.synced, self.wanted, self.number, self.number_epoch)
        self.node.persist(_STATE, codec.pack("uuuuuuu", state))

    def _leads(self):
        return self.primary == self.node.board

    def _alive(self, board):
        return board == self.node.board or self.node.now_ms - self.heard[board] < self.dead_ms

    def _beat(self):
        self.node.set_timer("beat", self.beat_ms, self._beat)
        if self.node.board == self.keeper:
            heirs = [b for b in self.replicas if self.synced >> b & 1 and self._alive(b)]
            if heirs and not self._alive(self.primary):
                self.synced &= ~(1 << self.primary)
                self.version, self.epoch, self.primary = self.version + 1, self.epoch + 1, heirs[0]
                self._save()
            self._announce()
            return
        self.node.send(self.keeper, BEAT, (self.epoch,))
        if self._leads():
            self._copy()
            if not self.wanted:
                fit = sum(
                    1 << b
                    for b in self.replicas
                    if self._alive(b) and (self.synced >> b & 1 or self.copied.get(b) == self.number)
                )
                if fit != self.synced:
                    self.wanted = fit
                    self._save()
            if self.wanted:
                self.node.send(self.keeper, ALTER, (self.version, self.wanted))

    def _announce(self):
        self.node.send(schema.ALL, VIEW, (self.version, self.epoch, self.primary, self.synced))

    def _copy(self):
        for board in self.replicas:
            if board != self.node.board:
                self.node.send(board, COPY, (self.epoch, self.number, self.safe))

    def on_command(self, client, request, operation, key, value, expected):
        if self._leads():
            self._draw(self.node.board, client, request)
        else:
            self.node.send(self.primary, ASK, (client, request))

    def _draw(self, via, client, request):
        self.number += 1
        self._save()
        self.waiting = self.waiting[-31:] + [(self.number, via, client, request)]
        self._copy()
        self._advance()

    def _advance(self):
        needed = self.synced | self.wanted
        others = [self.copied.get(b, 0) for b in self.replicas if needed >> b & 1 and b != self.node.board]
        self._hand_out(min([self.number] + others))

    def _hand_out(self, safe):
        self.safe = max(self.safe, safe)
        while self.waiting and self.waiting[0][0] <= self.safe:
            number, via, client, request = self.waiting.pop(0)
            if via == self.node.board:
                self.node.reply(client, request, schema.OK, str(number), 0)
            else:
                self.node.send(via, GRANT, (client, request, number))

    def on_message(self, source, kind, fields):
        if kind == BEAT:
            self.heard[source] = self.node.now_ms
        elif kind == ALTER and fields[0] == self.version:
            self.version, self.synced = self.version + 1, fields[1]
            self._save()
            self._announce()
        elif kind == VIEW and fields[0] > self.version:
            is_new = fields[1] > self.epoch
            self.version, self.epoch, self.primary, self.synced = fields
            self.wanted = 0
            if is_new:
                self.waiting = []
                self._forget_peers()
                if self._leads():
                    self.number_epoch = self.epoch
                    self.node.emit(200, (self.epoch, self.number))
            self._save()
            if self._leads():
                self._advance()
        elif kind == COPY and fields[0] == self.epoch:
            if self.number_epoch < self.epoch or fields[1] > self.number:
                self.number_epoch, self.number = self.epoch, fields[1]
                self._save()
            self._hand_out(fields[2])
            self.node.send(source, COPIED, (self.epoch, self.number))
        elif kind == COPIED and fields[0] == self.epoch and self._leads():
            self.heard[source] = self.node.now_ms
            self.copied[source] = max(self.copied.get(source, 0), fields[1])
            self._advance()
        elif kind == ASK and self._leads():
            self._draw(source, fields[0], fields[1])
        elif kind == GRANT:
            self.node.reply(fields[0], fields[1], schema.OK, str(fields[2]), 0)

    def observe(self):
        names = self.node.config.names
        return {
            "keeper": self.node.board == self.keeper,
            "epoch": self.epoch,
            "primary": names[self.primary],
            "synced": [names[b] for b in self.replicas if self.synced >> b & 1],
            "number": self.number,
            "safe": self.safe,
        }


PROTOCOL = Ticket
