"""The voter model: about once a second, each board takes over the opinion of a random neighbour.

Every board begins with an opinion of its own. In the end chance makes one of them win.
"""

QUESTION, ANSWER, OPINION = 200, 201, 200
MESSAGES = ((QUESTION, "voter_question", ""), (ANSWER, "voter_answer", "opinion:u"))
EVENTS = ((OPINION, "voter_opinion", "opinion:u"),)
OPTIONS = "period_ms:1000:100:60000"
ABOUT = {"same": True}


class Voter:
    kinds = (QUESTION, ANSWER)
    operations = ()

    def __init__(self, node, stored):
        self.node = node
        self.random = node.random("voter")
        self.period_ms = node.config.options_of("voter", OPTIONS)["period_ms"]
        self.neighbours = node.neighbours()
        self.adopt(node.board)

    def adopt(self, opinion):
        self.opinion = opinion
        self.node.emit(OPINION, (opinion,))

    def on_tick(self):
        if self.random.below(self.period_ms) < self.node.config.tick_ms:
            for board in self.random.sample(self.neighbours, 1):
                self.node.send(board, QUESTION, ())

    def on_message(self, source, kind, fields):
        if kind == QUESTION:
            self.node.send(source, ANSWER, (self.opinion,))
        elif fields[0] != self.opinion:
            self.adopt(fields[0])

    def digest(self):
        return self.opinion.to_bytes(8, "big")


PROTOCOL = Voter
