"""The keys of [under_test] for boards that work together: how they show their state and their leader, and their inputs.

    state = { line = '^colour (?P<value>\\S+)' }
    leads = { line = '^I am master' }
    inputs = [{ each_fault = true, text = ["red", "blue"] }]

Must not observe boards; subjects/own_firmware/lab/ does that.
"""

from __future__ import annotations

import ast
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, TypeVar

from ...util.toml_keys import (
    BOOLEAN,
    CAMPAIGN_FILE,
    TEXTS,
    TIME,
    TableKeys,
    ValueType,
    declare,
    integer_in,
    keys_of,
    number_in,
    seconds_in,
    text_up_to,
)
from ...util.toml_reader import TomlTable, short_repr
from ..faults.topics import MAX_REQUEST_LENGTH, PUBLISH_TOPIC
from ..rig.health_checks import MAX_PATTERN_LENGTH, PATTERN, read_regex
from .fault_spec import MAX_DURATION_S

OTHERS = "others"  # in a table by board: every board that the table does not name
SOURCES = ("line", "topic", "expression")
MAX_PRESSES = 10
MAX_PIN = 99
ValueT = TypeVar("ValueT")


def pick_for_board(values: Mapping[str, ValueT], board: str) -> ValueT | None:
    return values.get(board, values.get(OTHERS))


def read_expression(table: TomlTable, name: str) -> str:
    text: str = table.get_text(name, max_length=MAX_PATTERN_LENGTH)
    try:
        ast.parse(text, mode="eval")
    except (SyntaxError, ValueError):
        raise table.make_error(name, short_repr(text), "a Python expression, such as lamp.colour") from None
    return text


def read_board_topic(table: TomlTable, name: str) -> str:
    text: str = table.get_text(name, max_length=MAX_PATTERN_LENGTH)
    if "{board}" not in text:
        raise table.make_error(name, f"{short_repr(text)} is the same for all boards", "a topic with {board}")
    return text


def _read_press_counts(table: TomlTable, name: str) -> tuple[int, ...]:
    counts = table.values[name]
    if not isinstance(counts, list) or not all(type(count) is int and 1 <= count <= MAX_PRESSES for count in counts):
        raise table.make_error(name, short_repr(counts), f"a list of numbers from 1 to {MAX_PRESSES}")
    return tuple(counts)


def _read_texts(table: TomlTable, name: str) -> tuple[str, ...]:
    value = table.values[name]
    texts = value if isinstance(value, list) else [value]
    if not texts or not all(isinstance(text, str) and len(text) <= MAX_REQUEST_LENGTH for text in texts):
        raise table.make_error(name, short_repr(value), f"a text of up to {MAX_REQUEST_LENGTH} characters, or a list")
    return tuple(texts)


@dataclass(frozen=True)
class StateSign:
    """How boards show their state, or their role. Exactly one of SOURCES is set."""

    # fmt: off
    line: str = declare(PATTERN,
        "matches a console line. For `state`, the group `value` captures the state; if there are several values, the"
        " group `key` names each, and one line may have more, as `key2` and `value2`", "")
    topic: str = declare(text_up_to(MAX_PATTERN_LENGTH).read_by(read_board_topic),
        "an MQTT topic with `{board}`. For `state`, its messages are the state; with `+` or `#`, each topic that"
        " matches is a value of its own", "")
    payload: str = declare(PATTERN, "with `topic`: is matched against each message, as `line` is against a line", "")
    expression: str = declare(text_up_to(MAX_PATTERN_LENGTH).read_by(read_expression),
        "for virtual MicroPython boards: a Python expression over the global names of `main.py` and the modules that it"
        " has loaded, evaluated every 50 ms. For `state`, a dictionary gives several values. For `leads`, the board"
        " leads while it is true. `'{board}'` is the board's name", "")
    boards: tuple[str, ...] = declare(TEXTS, "the boards that take part; by default all", ())
    tolerance: float = declare(number_in(0, 1e15), "for `state`: numbers that differ by no more than this agree", 0.0)
    counts_per_s: float = declare(number_in(0, 1e12),
        "for a `state` that is a shared clock: by how much it rises in a second, such as 1000 for milliseconds."
        " Readings are then compared as if taken at the same moment, so it needs a `tolerance`", 0.0)
    lasts: bool = declare(BOOLEAN,
        "for `state`: the run fails if a restart makes the boards fall back from the value that they shared, without"
        " any input. Otherwise that gets a note", False)
    majority: bool = declare(BOOLEAN, "for `leads`: only a group with a majority of the boards needs a leader", False)
    # fmt: on

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> StateSign:
        return cls(**{**document, "boards": tuple(document["boards"])})


@dataclass(frozen=True)
class BoardInput:
    """Something that the host does to boards, so that their state changes."""

    # fmt: off
    at_s: float | None = declare(seconds_in(0, MAX_DURATION_S),
        "when to give the input; with `every_s`, when to give it first", None, stretch=TIME)
    every_s: float = declare(seconds_in(0.1, MAX_DURATION_S), "repeats the input for the campaign's duration", 0.0)
    each_fault: bool = declare(BOOLEAN,
        "instead of a time: gives the input halfway through each fault. It is not repeated after the fault, since"
        " that could hide a missed update", False)
    boards: tuple[str, ...] = declare(TEXTS, "the boards that get it; by default the first", ())
    text: tuple[str, ...] = declare(ValueType("text, or list of texts", _read_texts),
        "a line for the console, or the message for `topic`. With a list, each board begins at another text,"
        " and gets the next one each time. `{count}` becomes a new number for each board and each time, and `{board}`"
        " the board's name", ())
    topic: str = declare(PUBLISH_TOPIC, "the MQTT topic to publish `text` to; it may have `{board}`", "")
    pin: int | None = declare(integer_in(0, MAX_PIN),
        "instead of `text`, on virtual MicroPython boards: a GPIO to drive", None)
    level: float = declare(number_in(0, 1),
        "the level of `pin`: 0 is low, as with a button to ground or a touched pad, and 1 is high. An ADC reads this"
        " share of its range", 0.0)
    for_s: float = declare(seconds_in(0, 3600), "how long `pin` is driven; with 0, it keeps its level", 0.3)
    times: tuple[int, ...] = declare(ValueType("list of integers", _read_press_counts),
        "how often `pin` is driven in a row, by default once. The first board begins at the first entry, the second"
        " at the second, and each advances by one every time", ())
    flips: bool = declare(BOOLEAN, "for a switch: every second time, `pin` gets the opposite of `level`", False)
    throughout: bool = declare(BOOLEAN, "with `every_s`: the input goes on while the run waits for boards", False)
    # fmt: on

    @property
    def is_lasting(self) -> bool:
        """Whether it is a rhythm, or a level that stays. Such an input belongs to the boards' surroundings."""
        return bool(self.every_s) or (self.pin is not None and not self.for_s and not self.each_fault)

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> BoardInput:
        return cls(
            **{
                **document,
                "boards": tuple(document["boards"]),
                "text": tuple(document["text"]),
                "times": tuple(document.get("times", ())),
            }
        )


STATE_KEYS = TableKeys(CAMPAIGN_FILE, "[under_test.state]",
    "How a board shows the state on which the boards must agree. Give one of `line`, `topic` and `expression`. `leads`"
    " and `follows` take the same keys.", keys_of(StateSign))  # fmt: skip
INPUT_KEYS = TableKeys(CAMPAIGN_FILE, "[[under_test.inputs]]",
    "A console line, an MQTT message or a level at a pin, which gives the boards something to agree on.",
    keys_of(BoardInput))  # fmt: skip
KEYS_BY_SIGN = {
    "state": STATE_KEYS.without("majority"),
    "leads": STATE_KEYS.without("tolerance", "counts_per_s", "lasts"),
    "follows": STATE_KEYS.without("tolerance", "counts_per_s", "lasts", "majority", "boards", "expression"),
}


def read_state_sign(parent: TomlTable, name: str) -> StateSign:
    """name: state, leads or follows."""
    table, keys = parent.get_table(name), KEYS_BY_SIGN[name]
    sign = StateSign(**keys.read(table))
    if (count := sum(source in table for source in SOURCES)) != 1:
        raise parent.make_error(name, f"{count} signals", "one of " + ", ".join(key for key in keys if key in SOURCES))
    if sign.payload and not sign.topic:
        raise table.make_error("payload", "only MQTT messages have one", "a `topic`, or no `payload`")
    if sign.counts_per_s and not sign.tolerance:
        raise table.make_error("counts_per_s", "two clocks never agree exactly", "a `tolerance` beside it")
    if name == "follows" and "leads" not in parent:
        raise parent.make_error(name, "it says when a leader steps down", "`leads` beside it")
    for key in ("line", "payload") if name == "state" else ():
        if key in table:
            read_regex(table, key, groups=("value",))
    return sign


def read_inputs(parent: TomlTable, name: str) -> tuple[BoardInput, ...]:
    return tuple(map(read_input, parent.get_table_array(name)))


def read_input(table: TomlTable) -> BoardInput:
    entry = BoardInput(**INPUT_KEYS.read(table))
    has_time = entry.at_s is not None or bool(entry.every_s)
    if has_time == entry.each_fault:
        problem = "given beside a time" if has_time else "the input has no time"
        raise table.make_error(
            "each_fault" if has_time else "at_s", problem, "`at_s`, `every_s`, or `each_fault = true`"
        )
    if entry.throughout and not entry.every_s:
        raise table.make_error("throughout", "the input is not repeated", "`every_s` beside it")
    if (entry.pin is None) != bool(entry.text):
        raise table.make_error("text", "given beside `pin`" if entry.text else "missing", "either `text` or `pin`")
    for key in ("level", "for_s", "times", "flips") if entry.pin is None else ("topic",):
        if key in table:
            raise table.make_error(
                key, f"it belongs to an input with `{'pin' if entry.text else 'text'}`", "no such key"
            )
    return entry


def read_needs(parent: TomlTable, name: str) -> dict[str, tuple[str, ...]]:
    table = parent.get_table(name)
    return {board: table.get_text_list(board, description='a list of boards, such as ["b1"]') for board in table.values}
