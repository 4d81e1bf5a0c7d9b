"""Partial quorums (Bailis et al., 2012). Board 1 coordinates, and the others are the replicas.

Every two seconds it writes a new version to all of them. When one has acknowledged it, it reads from all, and takes
the first answer. The read is fresh if that has the new version.
"""

WRITE, WRITTEN, READ, ANSWER = 200, 201, 202, 203
MESSAGES = (
    (WRITE, "quorums_write", "version:u"),
    (WRITTEN, "quorums_written", "version:u"),
    (READ, "quorums_read", "version:u"),
    (ANSWER, "quorums_answer", "version:u held:u"),
)
EVENTS = ((200, "quorums_result", "is_fresh:o"),)


class Quorums:
    kinds, operations = (WRITE, WRITTEN, READ, ANSWER), ()

    def __init__(self, node, stored):
        self.node = node
        self.version = self.written = self.answered = 0

    def on_tick(self):
        if self.node.board == 1 and self.node.now_ms // 2000 > self.version:
            self.version += 1
            self.node.send(0, WRITE, (self.version,))

    def on_message(self, source, kind, fields):
        version = fields[0]
        if kind == WRITE:
            self.version = max(self.version, version)
            self.node.send(source, WRITTEN, fields)
        elif kind == WRITTEN and version > self.written:
            self.written = version
            self.node.send(0, READ, fields)
        elif kind == READ:
            self.node.send(source, ANSWER, (version, self.version))
        elif kind == ANSWER and version > self.answered:
            self.answered = version
            self.node.emit(200, (fields[1] >= version,))


PROTOCOL = Quorums
