"""A ticket dispenser: a leader is elected per epoch, and hands out tickets EPOCH.N. Others forward requests."""

from . import codec, schema

ASK, GRANT, BEAT, WANT, GIVE = 200, 201, 202, 203, 204
MESSAGES = (
    (ASK, "ask", "epoch:u"),
    (GRANT, "grant", "epoch:u"),
    (BEAT, "beat", "epoch:u"),
    (WANT, "want", "client:u request:u"),
    (GIVE, "give", "client:u request:u ticket:t"),
)
EVENTS = ((200, "led", "epoch:u"),)
OPERATIONS = ((200, "take", {"means": "next"}),)
OPTIONS = "beat_ms:100:10:1000 election_ms:400:50:5000"
ABOUT = {"leads": "led"}
_KEY = 0x30000 + 200


class Ticket:
    kinds = (ASK, GRANT, BEAT, WANT, GIVE)
    operations = (200,)

    def __init__(self, node, stored):
        self.node = node
        self.opt = node.config.options_of("ticket", OPTIONS)
        packed = stored.get(_KEY)
        self.epoch, self.voted = (0, 0) if packed is None else codec.unpack("uu", packed)
        self.leader = None
        self.grants = None
        self.issued = 0
        self._wait()

    def _save(self):
        self.node.persist(_KEY, codec.pack("uu", (self.epoch, self.voted)))

    def _wait(self):
        ms = self.opt["election_ms"]
        self.node.set_timer("t", ms + self.node.random("e").below(ms), self._stand)

    def _stand(self):
        self.epoch += 1
        self.voted, self.leader, self.grants = self.node.board, None, {self.node.board}
        self._save()
        self.node.send(schema.ALL, ASK, (self.epoch,))
        self._wait()

    def _beat(self):
        self.node.send(schema.ALL, BEAT, (self.epoch,))
        self.node.set_timer("t", self.opt["beat_ms"], self._beat)

    def _ticket(self):
        self.issued += 1
        return f"{self.epoch}.{self.issued}"

    def on_message(self, source, kind, fields):
        node = self.node
        if kind == WANT:
            if self.leader == node.board:
                node.send(source, GIVE, (fields[0], fields[1], self._ticket()))
            return
        if kind == GIVE:
            node.reply(fields[0], fields[1], schema.OK, fields[2], 0)
            return
        epoch = fields[0]
        if epoch > self.epoch:
            if self.leader == node.board:
                self._wait()
            self.epoch, self.voted, self.leader, self.grants = epoch, 0, None, None
            self._save()
        if epoch < self.epoch:
            return
        if kind == ASK and self.voted in (0, source):
            self.voted = source
            self._save()  # the vote
            node.send(source, GRANT, (epoch,))
            self._wait()
        elif kind == GRANT and self.grants is not None:
            self.grants.add(source)
            if 2 * len(self.grants) > len(node.config.voters):
                self.leader, self.grants, self.issued = node.board, None, 0
                node.emit(200, (epoch,))
                self._beat()
        elif kind == BEAT:
            self.leader, self.grants = source, None
            self._wait()

    def on_command(self, client, request, operation, key, value, expected):
        if self.leader == self.node.board:
            self.node.reply(client, request, schema.OK, self._ticket(), 0)
        elif self.leader is None:
            self.node.reply(client, request, schema.BUSY, None, 0)
        else:
            self.node.send(self.leader, WANT, (client, request))

    def observe(self):
        return {"epoch": self.epoch, "leads": self.leader == self.node.board}


PROTOCOL = Ticket
