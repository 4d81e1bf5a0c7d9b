"""A small protocol of a user, with a bug that an option switches on."""

import brownout

PROTOCOL = """
from . import schema

LEVEL = 200
MESSAGES = ((LEVEL, "peak_level", "level:u"),)
EVENTS = ((LEVEL, "peak_seen", "level:u"),)
OPERATIONS = ((LEVEL, "bump"),)
OPTIONS = "forgets:0:0:1"
ABOUT = {"same": True}
KEY = 0x30000


class Peak:
    kinds = (LEVEL,)
    operations = (LEVEL,)

    def __init__(self, node, stored):
        self.node = node
        self.forgets = node.config.options_of("peak", OPTIONS)["forgets"]
        self.level = int((stored.get(KEY) or b"0").decode())
        node.emit(LEVEL, (self.level,))
        node.set_timer("tell", 1, self.tell)

    def tell(self):
        self.node.send(schema.ALL, LEVEL, (self.level,))
        self.node.set_timer("tell", 200, self.tell)

    def take(self, level):
        if level > self.level:
            self.level = level
            if not self.forgets:
                self.node.persist(KEY, str(level).encode())
            self.node.emit(LEVEL, (level,))

    def on_command(self, client, request, operation, key, value, expected):
        self.take(self.level + 1)
        self.node.reply(client, request, schema.OK, str(self.level), 0)

    def on_message(self, source, kind, fields):
        self.take(fields[0])

    def observe(self):
        return {"level": self.level}

    def digest(self):
        return (self.level + 1).to_bytes(8, "big")


PROTOCOL = Peak
"""
BLACKOUT = 'fault = [{ kind = "blackout", at_s = 0.6, for_s = 0.3 }]\nworkload = { operations_per_s = 10 }'
NO_LEVEL_FALLS = """
def always(boards, before):
    assert all(boards[name]["level"] >= before[name]["level"] for name in boards), "a level fell"
"""


def write_peak(folder, check=NO_LEVEL_FALLS, *, forgets=False, steps=BLACKOUT, duration_s=1.5):
    """Each board keeps the highest level that it has heard of. With `forgets`, it does not store it."""
    (folder / "peak.py").write_text(PROTOCOL)
    (folder / "mine.py").write_text(check)
    (folder / "peak.toml").write_text(f"""
{steps}
campaign = {{ name = "peak", duration_s = {duration_s}, voters = 3, protocols = ["peak.py"] }}
protocol = {{ peak = {{ forgets = {int(forgets)} }} }}
checks = {{ file = "mine.py", converge_within_s = 1, operations_at_least = 1 }}
""")
    return brownout.read_campaign(folder / "peak.toml")
