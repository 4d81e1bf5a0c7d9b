"""An election whose boards may forget their votes in a restart, in several spellings that mean the same."""

from brownout import read_campaign

SOURCE = """
from . import codec, schema

MESSAGES = ((200, "poll_ask", "term:u"), (201, "poll_yes", "term:u"), (202, "poll_beat", "term:u"))
OPTIONS = "PATIENCE:TIME:10:60000 UNUSED"


class Poll:
    kinds, operations = (200, 201, 202), ()

    def __init__(self, node, stored):
        self.node, self.patience = node, node.config.options_of("poll", OPTIONS)["PATIENCE"]
        self.term, self.voted = codec.unpack("uu", stored.get(0x30000) or codec.pack("uu", (0, 0)))
        self.leads, self.votes = False, set()
        self.wait()

    def wait(self):
        self.node.set_timer("act", self.patience + self.node.random("wait").below(self.patience), self.stand)

    def vote(self, term, board):
        self.term, self.voted, self.leads, self.votes = term, board, False, set()
        self.node.persist(0x30000, codec.pack("uu", (term, STORED)))
        self.wait()

    def stand(self):
        self.vote(self.term + 1, self.node.board)
        self.votes, self.asked = {self.node.board}, self.node.now_ms
        self.node.send(schema.ALL, 200, (self.term,))

    def beat(self):
        self.node.send(schema.ALL, 202, (self.term,))
        self.node.set_timer("act", self.patience // 4, self.beat)

    def on_message(self, source, kind, fields):
        if fields[0] > self.term:
            self.vote(fields[0], 0)
        if fields[0] < self.term or self.leads:
            return
        if kind == 200 and not self.voted:
            self.vote(self.term, source)
            self.node.send(source, 201, fields)
        elif kind == 201 and self.votes and self.node.now_ms - self.asked < self.patience // 2:
            self.votes.add(source)
            self.leads = 2 * len(self.votes) > len(self.node.config.roster)
            if self.leads:
                self.beat()
        elif kind == 202:
            self.wait()

    def observe(self):
        return {"term": self.term, "voted": self.voted, "leads": self.leads}


PROTOCOL = Poll
"""
ONE_VOTE = """
votes = {}


def always(boards):
    for name, board in boards.items():
        first = board["voted"] and votes.setdefault((name, board["term"]), board["voted"])
        assert first == board["voted"], "two votes in one term"
"""
KEEPS_VOTE = """
def always(boards, before):
    for name, board in boards.items():
        assert (board["term"], board["voted"]) >= (before[name]["term"], before[name]["voted"])
"""


def write_election(folder, *, is_sound=False, option="patience_ms", unused="", scale=1, check=KEEPS_VOTE, more=""):
    """scale: for all times. more: further lines of the campaign, after its table [campaign]."""
    source = SOURCE.replace("PATIENCE", option).replace("TIME", str(300 * scale)).replace("UNUSED", unused)
    (folder / "poll.py").write_text(source.replace("STORED", "board" if is_sound else "0"), encoding="utf-8")
    (folder / "check.py").write_text(check, encoding="utf-8")
    text = f"""
        checks = {{ file = "check.py", converge_within_s = {3 * scale} }}
        [campaign]
        name = "poll"
        duration_s = {3 * scale}
        voters = 3
        protocols = ["poll.py"]
        {more}
    """
    (folder / "poll.toml").write_text(text, encoding="utf-8")
    return read_campaign(folder / "poll.toml")
