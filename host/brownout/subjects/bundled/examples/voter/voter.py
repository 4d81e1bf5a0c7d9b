"""The voter model: about once a second, each board takes over the opinion of a random neighbour.

Every board begins with an opinion of its own. In the end chance makes one of them win.
"""

from math import log

QUESTION, ANSWER = 200, 201
MESSAGES = ((QUESTION, "voter_question", ""), (ANSWER, "voter_answer", "opinion:u"))
OPTIONS = "period_ms:1000:100:60000"


class Voter:
    kinds = (QUESTION, ANSWER)
    operations = ()

    def __init__(self, node, stored):
        self.node = node
        self.random = node.random("voter")
        self.period_ms = node.config.options_of("voter", OPTIONS)["period_ms"]
        self.neighbours = node.neighbours()
        self.opinion = node.board
        self.started_ms = self.changed_ms = node.now_ms

    def on_start(self):
        self.started_ms = self.changed_ms = self.node.now_ms
        self.plan_question()

    def plan_question(self):
        wait_ms = -self.period_ms * log((1 + self.random.below(10**6)) / 10**6)
        self.node.set_timer("question", wait_ms, self.ask)

    def ask(self):
        for board in self.random.sample(self.neighbours, 1):
            self.node.send(board, QUESTION, ())
        self.plan_question()

    def on_message(self, source, kind, fields):
        if kind == QUESTION:
            self.node.send(source, ANSWER, (self.opinion,))
        elif fields[0] != self.opinion:
            self.opinion, self.changed_ms = fields[0], self.node.now_ms

    def observe(self):
        return {"opinion": self.opinion, "since_ms": self.changed_ms - self.started_ms}


PROTOCOL = Voter
