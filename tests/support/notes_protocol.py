"""A sound protocol as a user would write it, with the changes that give it another design, another style, or a bug."""

from __future__ import annotations

from pathlib import Path

from brownout import Campaign, read_campaign
from brownout.subjects.protocols.examples import apply_text_replacements

SOURCE = '''"""A note for each key. The one with the highest version wins, and all are repeated now and then."""
from hashlib import sha256
from . import codec, schema

MESSAGES = ((200, "notes_rows", "rows:[kuuv]8"),)
OPERATIONS = ((200, "note"),)
ABOUT = {"same": True}
MAX_KEYS = 8
# top


class Notes:
    kinds = operations = (200,)

    def __init__(self, node, stored):
        self.node, self.rows = node, {}
        # boot
        packed = stored.get(0x30000)
        for key, version, writer, value in codec.unpack("[kuuv]8", packed)[0] if packed else ():
            self.rows[key] = (version, writer, value)
            node.holds(key, version, writer)
        node.set_timer("gossip", 0, self.gossip)

    def on_command(self, client, request, operation, key, value, expected):
        # request
        if int(key[1:]) >= MAX_KEYS:
            return self.node.reply(client, request, schema.FULL, None, 0)
        self.merge([(key, self.rows.get(key, (0,))[0] + 1, self.node.board, value)])
        self.node.reply(client, request, schema.OK, None, 0)

    def on_message(self, source, kind, fields):
        # message
        self.merge(fields[0])

    def gossip(self):
        # timer
        self.node.send(schema.ALL, 200, (self.list_rows(),))
        self.node.set_timer("gossip", 200, self.gossip)

    def merge(self, rows):
        for key, version, writer, value in rows:
            if (version, writer) > self.rows.get(key, (0, 0))[:2]:
                self.rows[key] = (version, writer, value)
                self.node.persist(0x30000, codec.pack("[kuuv]8", (self.list_rows(),)))
                self.node.holds(key, version, writer)

    def list_rows(self):
        return [(key,) + self.rows[key] for key in sorted(self.rows)]

    def digest(self):
        # digest
        return sha256(codec.pack("[kuuv]8", (self.list_rows(),))).digest()[:8]


PROTOCOL = Notes
'''
INDENT = "\n        "
PLAIN_FAULTS = """
[[fault]]
kind = "cut"
select = "random:1"
at_s = 0.5
for_s = 0.5
[[fault]]
kind = "split"
shape = "majority-minority"
at_s = 1.5
for_s = 0.5
"""
BLACKOUT = '[[fault]]\nkind = "blackout"\nat_s = 1.0\nfor_s = 0.5\n'


def add(**lines: str) -> list[tuple[str, str]]:
    """Changes that put code where a comment of SOURCE names the place."""
    return [
        (f"# {place}\n", (code if place == "top" else code.replace("\n", INDENT)) + "\n")
        for place, code in lines.items()
    ]


def declare(key: str) -> tuple[str, str]:
    return "ABOUT = {", f'ABOUT = {{"{key}": True, '


NOT_STORED = ('self.node.persist(0x30000, codec.pack("[kuuv]8", (self.list_rows(),)))', "pass")
BUSY = "return self.node.reply(client, request, schema.BUSY, None, 0)"


def write_notes(
    folder: Path, *changes: tuple[str, str], faults: str = PLAIN_FAULTS, campaign: str = "voters = 3", tables: str = "",
    checks: str = "", duration_s: float = 2.5, progress_s: float = 2,
) -> Campaign:  # fmt: skip
    """Writes notes.py and notes.toml. campaign, checks: further lines of those tables."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "notes.py").write_text(apply_text_replacements(SOURCE, list(changes)))
    text = f'[campaign]\nname = "notes"\nduration_s = {duration_s}\nprotocols = ["notes.py"]\n{campaign}\n{tables}\n'
    text += f"{faults}\n[checks]\nprogress_within_s = {progress_s}\nconverge_within_s = 2\n{checks}\n"
    (folder / "notes.toml").write_text(text)
    return read_campaign(folder / "notes.toml")
