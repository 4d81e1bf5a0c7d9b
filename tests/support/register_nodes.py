"""The registers that `brownout new protocol --language` begins with, as replicas of a test's campaign."""

from __future__ import annotations

import subprocess
from pathlib import Path

from brownout import Campaign, read_campaign
from brownout.util.resources import sample_node_programs

CAMPAIGN = """
[campaign]
name = "registers"
duration_s = 6.0
voters = 3

[program]
run = [{run}]

[workload]
model = "lin-kv"
clients = 3
spare_clients = 0
operations_per_s = 20.0

[[fault]]
kind = "blackout"
at_s = 1.0
for_s = 1.0

[[fault]]
kind = "split"
shape = "majority-minority"
at_s = 3.5
for_s = 1.5
"""
RUN_COMMANDS = {".py": '"python3", "{}"', ".js": '"node", "{}"', ".rs": '"./registers"'}
# A bug for registers.py: for a while b2 answers with a value that nobody wrote.
INVENTED_VALUE_BUG = (
    '            body = ["found", key, ballot, *accepted] if',
    '            if me == "b2" and 4000 > given["now_ms"] > 1500:\n'
    '                accepted = [[999, me], "invented", {}]\n'
    '            body = ["found", key, ballot, *accepted] if',
)


def apply_replacements(text: str, *changes: tuple[str, str]) -> str:
    """The text with each of these parts, which stand there once, replaced by another."""
    for old, new in changes:
        assert text.count(old) == 1, old
        text = text.replace(old, new)
    return text


def write_node_campaign(folder: Path, name: str, *changes: tuple[str, str]) -> Campaign:
    """A campaign in that folder whose boards run the node of that file name, with these changes."""
    file = folder / name
    file.write_text(
        apply_replacements(sample_node_programs()[name].read_text(encoding="utf-8"), *changes), encoding="utf-8"
    )
    if file.suffix == ".rs":
        subprocess.run(["rustc", name], cwd=folder, check=True, timeout=120)
    path = folder / "registers.toml"
    path.write_text(CAMPAIGN.format(run=RUN_COMMANDS[file.suffix].format(name)), encoding="utf-8")
    return read_campaign(path)
