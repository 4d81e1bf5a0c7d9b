"""What a campaign says of firmware that is not ours: how it shows from outside that it works, and what it promises.

    [under_test]
    works = { line = "^sent " }                      # or topic, port or http; `{board}` stands for a board's name
    every_s = 2                                      # a board that works says so at least as often
    promised = 'saved (?P<key>\\S+) (?P<value>.*)'    # a console line; what it names has to outlive a power cut
    found = 'have (?P<key>\\S+) (?P<value>.*)'        # what the board still knows after its start
    forgot = 'no settings'                           # a line of a start that finds nothing

Must not look at boards: outage/ does.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from ..document import Table, shown
from ..errors import UsageError
from ..faults.kinds import KINDS
from ..rig.boards import BoardSpec
from ..rig.signs import BY_NETWORK as BY_NETWORK
from ..rig.signs import HTTP as HTTP
from ..rig.signs import LINE as LINE
from ..rig.signs import OWN_KEYS, Own, Sign, read_own, read_pattern, read_signs
from ..rig.signs import PORT as PORT
from ..rig.signs import SIGNS as SIGNS
from ..rig.signs import TOPIC as TOPIC

PROMISED = r"^promised (?P<key>\S+) (?P<value>.*)"
FOUND = r"^found (?P<key>\S+) (?P<value>.*)"
SAVING = r"^saving (?P<key>\S+) (?P<value>.*)"
# What acts on a board from outside, whatever runs on it.
FAULTS = (
    *("cut", "cycle", "power_flap", "blackout", "reset", "cut_mid_write", "sag"),
    *("isolate", "loss", "delay", "bandwidth", "link_flap", "roaming"),
    *("broker_kill", "broker_stall", "unplug"),
)
LARGEST_FILE = 4096  # characters of a text in [under_test.files]


@dataclass(frozen=True)
class Ask:
    """What the host says to each board now and then, by its cable or by MQTT. `{count}` is another number each time."""

    every_s: float
    text: str
    topic: str = ""  # empty: by the cable, as a line


@dataclass(frozen=True)
class UnderTest:
    """See the head of this file.

    alone: the sign by which a board shows that it works without a network; None where nothing tells.
    back_within_s: how long after an outage a board may take until it works. attempts_per_s: how often at most it may
    try to connect in any second. saving: a line that announces a write, before it. program: a folder of MicroPython
    files, or an image, for boards that are made for a run; files: what each of them gets beside it, with its own name
    and its broker's address filled in.
    certificate, key: PEM files with which the run's broker speaks TLS to boards; without them it speaks none.
    writes_within_s: how long `cut_mid_write` waits for a write. boards: name -> what is particular to that board.
    """

    works: Sign
    alone: Sign | None = None
    every_s: float = 10.0
    back_within_s: float = 30.0
    attempts_per_s: int = 5
    promised: str = PROMISED
    found: str = FOUND
    saving: str = SAVING
    forgot: str = ""
    starts: str = ""
    reason: str = ""
    program: str = ""
    files: Mapping[str, str] = field(default_factory=dict)
    certificate: str = ""
    key: str = ""
    ask: Ask | None = None
    writes_within_s: float = 20.0
    boards: Mapping[str, Own] = field(default_factory=dict)

    @classmethod
    def from_document(cls, document: Mapping[str, Any]) -> UnderTest:
        alone, ask = document["alone"], document["ask"]
        signs = {"works": tuple(document["works"]), "alone": None if alone is None else tuple(alone)}
        boards = {name: Own.from_document(own) for name, own in document.get("boards", {}).items()}
        return cls(**{**document, **signs, "ask": None if ask is None else Ask(**ask), "boards": boards})

    def own(self, board: str) -> Own:
        return self.boards.get(board, Own())

    def topic(self, board: str, text: str) -> str:
        """The topic with that board's name in it."""
        return text.replace("{board}", self.own(board).topic_name or board)

    def signs(self, board: str) -> dict[str, Sign]:
        """One board's `works` and, if it has one, its `alone`."""
        said = self.own(board) if self.own(board).works else self
        signs = {name: sign for name, sign in (("works", said.works), ("alone", said.alone)) if sign}
        return {
            name: (kind, self.topic(board, text) if kind == TOPIC else text) for name, (kind, text) in signs.items()
        }

    def needs_network(self, board: str) -> bool:
        """Whether the board can show that it works only while it has a network."""
        return self.signs(board)["works"][0] in BY_NETWORK

    def on(self, boards: Sequence[str], specs: Sequence[BoardSpec], source: str) -> UnderTest:
        """The same for these boards, with what the rig file says of them. source: the campaign's file."""
        known = {spec.name: spec.own for spec in specs} or dict.fromkeys(boards, Own())
        if unknown := [name for name in self.boards if name not in known]:
            raise UsageError(f"{source}: under_test.boards: unknown board {unknown[0]!r}; allowed: {', '.join(known)}")
        owns = {name: self.own(name).over(known[name]) for name in boards}
        merged = replace(self, boards={name: own for name, own in owns.items() if own != Own()})
        users: dict[str, str] = {}
        for name in boards:
            for kind, topic in merged.signs(name).values():
                if kind == TOPIC and users.setdefault(topic, name) != name:
                    raise UsageError(
                        f"{source}: the topic {shown(topic)} is the same for {users[topic]} and {name}; allowed: a "
                        "topic with {board} for a board's name, or a `works` for each board"
                    )
        return merged


def read_under_test(table: Table) -> UnderTest:
    table.only(*(key for key in UnderTest.__dataclass_fields__))
    works, alone = read_signs(table)
    files = table.table("files", {})
    keys = [name for name in ("certificate", "key") if name in table]
    if len(keys) == 1:
        raise table.error(keys[0], "the other one of `certificate` and `key` is missing", "both, as PEM files")
    return UnderTest(
        works=works,
        alone=alone,
        every_s=table.seconds("every_s", 0.05, 3600, UnderTest.every_s),
        back_within_s=table.seconds("back_within_s", 0.1, 3600, UnderTest.back_within_s),
        attempts_per_s=table.integer("attempts_per_s", 1, 1000, UnderTest.attempts_per_s),
        promised=read_pattern(table, "promised", PROMISED, ("key", "value")),
        found=read_pattern(table, "found", FOUND, ("key", "value")),
        saving=read_pattern(table, "saving", SAVING, ("key", "value")),
        forgot=read_pattern(table, "forgot", ""),
        starts=read_pattern(table, "starts", ""),
        reason=read_pattern(table, "reason", "", ("reason",)),
        program=_path(table, "program", "a folder of MicroPython files, or an image"),
        files={name: files.text(name, least=0, most=LARGEST_FILE) for name in files.values},
        certificate=_path(table, "certificate", "a PEM file"),
        key=_path(table, "key", "a PEM file"),
        ask=_ask(table.table("ask")) if "ask" in table else None,
        writes_within_s=table.seconds("writes_within_s", 0.1, 3600, UnderTest.writes_within_s),
        boards={name: _own(one) for name, one in table.named_tables("boards").items()},
    )


def check_faults(table: Table, kinds: Sequence[str]) -> None:
    """UsageError for a fault that needs boards with our firmware."""
    for kind in kinds:
        if kind not in FAULTS:
            outside = ", ".join(name for name in KINDS if name in FAULTS)
            raise table.error("fault", f"{kind} needs boards with Brownout's firmware", outside)


def _own(table: Table) -> Own:
    table.only(*OWN_KEYS)
    return read_own(table)


def _path(table: Table, name: str, allowed: str) -> str:
    """Where that lies, beside the campaign's file unless it says otherwise; empty where nothing is named."""
    text: str = table.text(name, "", most=1024)
    path = Path(table.source).parent / Path(text).expanduser()
    if text and not path.exists():
        raise table.error(name, f"{path} is not there", allowed)
    return str(path.absolute()) if text else ""


def _ask(table: Table) -> Ask:
    table.only("every_s", "text", "topic")
    return Ask(table.seconds("every_s", 0.05, 3600), table.text("text", most=400), table.text("topic", "", most=400))
