"""Herman's self-stabilising ring (1990). A board has a token if its bit equals that of the board before it.

In each round a board with a token draws a new bit, and the others copy their predecessor's. Three tokens begin at equal
distances. Rounds follow the messages: a board begins the next one when it has its predecessor's bit.
"""

MESSAGES = ((200, "herman_bit", "round:u bit:u"),)
EVENTS = ((200, "herman_token", "round:u"),)
START_MS, ROUNDS = 500, 200


class Herman:
    kinds, operations = (200,), ()

    def __init__(self, node, stored):
        count = len(node.config.roster)
        self.node, self.random, self.successor = node, node.random("herman"), node.board % count + 1
        place = node.board - 1
        self.bit, self.round, self.has_started = place % (count // 3) % 2, 0, False

    def on_tick(self):
        if not self.has_started and self.node.now_ms >= START_MS:
            self.start()

    def start(self):
        self.has_started = True
        self.node.send(self.successor, 200, (0, self.bit))

    def on_message(self, source, kind, fields):
        if not self.has_started:
            self.start()
        if fields[1] == self.bit:
            self.node.emit(200, (self.round,))
        self.bit = self.random.below(2) if fields[1] == self.bit else fields[1]
        self.round += 1
        if self.round < ROUNDS:
            self.node.send(self.successor, 200, (self.round, self.bit))


PROTOCOL = Herman
