"""The [[wait]] tables of a campaign. A wait stops the campaign's clock until something has happened."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import astuple, dataclass, replace
from typing import Any

from ...on_gateway.links.rule import LinkRule
from ...protocols import registry
from ...util.toml_keys import (
    CAMPAIGN_FILE,
    TEXT,
    TIME,
    Key,
    TableKeys,
    integer_in,
    one_of,
    seconds_in,
    texts_of,
)
from ...util.toml_reader import TomlTable
from .fault_spec import MAX_DURATION_S

ANSWERED, PROVEN, UP = CONDITIONS = ("answered", "proven", "up")
MAX_WAIT_S = 3600
BOARD_NAMES = texts_of('a list of board names, such as ["b1"]')


@dataclass(frozen=True)
class Wait:
    """One [[wait]]. Its fields are in the order of WAIT_KEYS; `senders` and `receivers` are `from` and `to`."""

    at_s: float
    until: str | None = None
    message: str | None = None
    senders: tuple[str, ...] = ()
    receivers: tuple[str, ...] = ()
    count: int = 1
    within_s: float = 5.0

    @classmethod
    def from_table(cls, values: Mapping[str, Any]) -> Wait:
        fields = {name: value for name, value in values.items() if name not in ("from", "to")}
        return cls(**fields, senders=tuple(values.get("from", ())), receivers=tuple(values.get("to", ())))

    def to_table(self) -> dict[str, Any]:
        """The keys that differ from their defaults, for TOML and for plan.json."""
        values = zip(WAIT_KEYS, astuple(self), strict=True)
        return {name: value for name, value in values if value != WAIT_KEYS.keys[name].default}

    def restrict_to_boards(self, filter_boards: Callable[[Sequence[str]], tuple[str, ...]]) -> Wait | None:
        """Keeps the boards that `filter_boards` returns. None if no sender or no receiver remains."""
        senders, receivers = filter_boards(self.senders), filter_boards(self.receivers)
        if (self.senders and not senders) or (self.receivers and not receivers):
            return None
        return replace(self, senders=senders, receivers=receivers)

    def describe(self) -> str:
        """What it waits for, as a noun."""
        if self.until is not None:
            nouns = {ANSWERED: "the requests' answers", PROVEN: "the faults' proofs", UP: "the boards to be up"}
            return nouns[self.until]
        count_text = f"{self.count} times " if self.count > 1 else ""
        sender_text = f" from {', '.join(self.senders)}" if self.senders else ""
        receiver_text = f" to {', '.join(self.receivers)}" if self.receivers else ""
        return f"{count_text}{self.message}{sender_text}{receiver_text}"


def _read_message_name(table: TomlTable, name: str) -> Any:
    return table.get_choice(name, tuple(registry.MESSAGE_IDS))


WAIT_KEYS = TableKeys(CAMPAIGN_FILE, "[[wait]]",
    "Stops the campaign's clock until something has happened, so that [later steps keep their"
    " order](rules.md#the-order-of-a-script). It has either `until` or `message`.", {
    "at_s": Key(seconds_in(0, MAX_DURATION_S), "when the clock stops; other steps at that time come first",
        stretch=TIME),
    "until": Key(one_of(CONDITIONS),
        "`answered`: the scripted requests since the last such wait have answers. `proven`: the faults so far are"
        " proven. `up`: all boards that no fault keeps off have booted and connected", None),
    "message": Key(TEXT.read_by(_read_message_name),
        "a type of message that must be seen after the previous step, even if a fault stops it", None),
    "from": Key(BOARD_NAMES, "each of these boards must send it; by default any one", ()),
    "to": Key(BOARD_NAMES, "it must go to each of these boards; by default to any one", ()),
    "count": Key(integer_in(1, 1_000_000), "how often", Wait.count),
    "within_s": Key(seconds_in(0.01, MAX_WAIT_S), "the longest wait", Wait.within_s, stretch=TIME),
})  # fmt: skip


def read_waits(document: TomlTable, duration_s: float) -> tuple[Wait, ...]:
    waits = []
    for table in document.get_table_array("wait"):
        table.reject_unknown_keys(*WAIT_KEYS)
        if ("until" in table) == ("message" in table):
            allowed = f"until = {', '.join(CONDITIONS)}, or message = a type of message"
            raise table.make_error("until", "a wait needs either until or message", allowed)
        keys = WAIT_KEYS.without("from", "to", "count") if "until" in table else WAIT_KEYS
        waits.append(Wait.from_table(keys.read(table, at_s=seconds_in(0, duration_s))))
    return tuple(waits)


def list_barrier_rules(waits: Sequence[Wait], boards: Sequence[str]) -> list[LinkRule]:
    """The rule that holds all messages between boards, if a script waits for messages.

    Boards start one after the other, and rules are set one after the other. Without the barrier, boards could elect a
    leader before the script begins, and a message could slip between two rules that are to change together.
    """
    if not any(wait.message for wait in waits):
        return []
    return [LinkRule("barrier", "hold", tuple(boards), tuple(boards))]
