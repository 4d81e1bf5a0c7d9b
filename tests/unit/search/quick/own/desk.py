"""Board 1 keeps a list of what clients have done, and serves one of several models from it. The others pass on."""

from . import codec, schema

MEANINGS = ()  # a test names the model's operations here
ASK, ANSWER = 200, 201
MESSAGES = (
    (ASK, "desk_ask", "client:u request:u operation:u value:v"),
    (ANSWER, "desk_answer", "client:u request:u status:u value:v"),
)
EVENTS = ((200, "desk_served", "count:u"),)
OPERATIONS = ()
ABOUT = {"progress_needs": "all"}
_KEY = 0x30000


class Desk:
    kinds = (ASK, ANSWER)
    operations = (200, 201)

    def __init__(self, node, stored):
        self.node, self.done, self.waiting = node, [], {}
        while stored.get(_KEY + len(self.done)) is not None:
            self.done.append(tuple(codec.unpack("uuuvuv", stored.get(_KEY + len(self.done)))))

    def _execute(self, meaning, value):
        values = [row[3] for row in self.done if row[2] == 200 and row[4] == schema.OK]
        if meaning in ("acquire", "release"):
            is_held = len([row for row in self.done if row[4] == schema.OK]) % 2
            return (schema.OK if is_held == (meaning == "release") else schema.MISMATCH), None
        if meaning == "read":
            return schema.OK, str(sum([int(one) for one in values]))
        return schema.OK, str(len(values))

    def _serve(self, client, request, operation, value):
        rows = [row for row in self.done if row[:2] == (client, request)]
        if not rows:
            rows = [(client, request, operation, value) + self._execute(MEANINGS[operation - 200], value)]
            self.node.persist(_KEY + len(self.done), codec.pack("uuuvuv", rows[0]))
            self.done.append(rows[0])
            self.node.emit(200, (len(self.done),))
        return (client, request) + rows[0][4:]

    def on_command(self, client, request, operation, key, value, expected):
        if self.node.board == 1:
            self.node.reply(*(self._serve(client, request, operation, value) + (0,)))
        else:
            self.waiting[client] = (client, request, operation, value)
            self.node.send(1, ASK, self.waiting[client])

    def on_message(self, source, kind, fields):
        if kind == ASK:
            self.node.send(source, ANSWER, self._serve(*fields))
        elif self.waiting.get(fields[0], (0, 0))[1] == fields[1]:
            del self.waiting[fields[0]]
            self.node.reply(fields[0], fields[1], fields[2], fields[3], 0)

    def on_tick(self):
        if self.node.now_ms % 200 < 50:
            for client in sorted(self.waiting):
                self.node.send(1, ASK, self.waiting[client])

    def observe(self):
        return {"done": len(self.done), "waiting": len(self.waiting)}


PROTOCOL = Desk
