"""Boards share a number, and each forgets it if its peers stay silent. So not all of them may be silent at once."""

from . import schema

BUG = ""
WAITS_FOR = "any"
BEAT_MS = 100
TIMEOUT_MS = 900
SHARE = 200
MESSAGES = ((SHARE, "copy_share", "number:u"),)


class CopyCat:
    kinds = (SHARE,)
    operations = ()

    def __init__(self, node, stored):
        self.node = node
        self.number = self.highest = 7 if node.boot == 1 and node.board == 1 else 0
        node.set_timer("share", BEAT_MS, self._share)

    def observe(self):
        return {"number": self.number}

    def _share(self):
        self.node.send(schema.ALL, SHARE, (self.number,))
        self.node.set_timer("share", BEAT_MS, self._share)

    def _forget(self):
        self.number = 0
        if not BUG:
            self.highest = 0

    def on_message(self, source, kind, fields):
        self.node.set_timer("forget", TIMEOUT_MS // 3, self._forget)
        if fields[0] > self.highest:
            self.number = self.highest = fields[0]


PROTOCOL = CopyCat
