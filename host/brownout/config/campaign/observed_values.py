"""The [under_test.observe] table: the values of an application that the user's rules and metrics get.

    open = { pin = 26 }
    holder = { expression = "valve.holder" }
    zone = { line = '^watering (?P<value>\\w+)' }

Must not observe boards; subjects/own_firmware/lab/observations.py does that.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from ...util.toml_keys import BOOLEAN, CAMPAIGN_FILE, TEXTS, TableKeys, declare, integer_in, keys_of, text_up_to
from ...util.toml_reader import TomlTable
from ..rig.health_checks import MAX_PATTERN_LENGTH, PATTERN, read_regex
from .shared_state import MAX_PIN, read_board_topic, read_expression

SOURCES = ("pin", "line", "topic", "expression")
STATE_NAME = "value"  # under which rules get a `state` that has no keys
VALUE_PATTERN = PATTERN.read_by(read_regex, groups=("value",))


@dataclass(frozen=True)
class ObservedValue:
    """Where one value comes from. Exactly one of SOURCES is set."""

    # fmt: off
    pin: int | None = declare(integer_in(0, MAX_PIN),
        "on virtual MicroPython boards: 1 while driven high, otherwise 0", None)
    inverted: bool = declare(BOOLEAN, "with `pin`: 1 while driven low", False)
    line: str = declare(VALUE_PATTERN, "as in `state`; with the group `key`, the value is a dictionary", "")
    topic: str = declare(text_up_to(MAX_PATTERN_LENGTH).read_by(read_board_topic), "as in `state`", "")
    payload: str = declare(VALUE_PATTERN, "as in `state`", "")
    expression: str = declare(text_up_to(MAX_PATTERN_LENGTH).read_by(read_expression),
        "as in `state`; any plain value, or None while it raises an error", "")
    boards: tuple[str, ...] = declare(TEXTS, "those that have it; by default all", ())
    # fmt: on

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> ObservedValue:
        return cls(**{**document, "boards": tuple(document["boards"])})

    @property
    def needs_project(self) -> bool:
        """Whether only a look into a virtual board can give it."""
        return self.pin is not None or bool(self.expression)


OBSERVE_KEYS = TableKeys(CAMPAIGN_FILE, "[under_test.observe.NAME]",
    "Give one of `pin`, `line`, `topic` and `expression`.", keys_of(ObservedValue))  # fmt: skip


def read_observed_values(parent: TomlTable, name: str) -> dict[str, ObservedValue]:
    table = parent.get_table(name)
    if STATE_NAME in table and "state" in parent:
        raise table.make_error(STATE_NAME, "the value of `state` has this name", "any other")
    return {value_name: _read_observed_value(table, value_name) for value_name in table.values}


def _read_observed_value(parent: TomlTable, name: str) -> ObservedValue:
    table = parent.get_table(name)
    value = ObservedValue(**OBSERVE_KEYS.read(table))
    if (count := sum(source in table for source in SOURCES)) != 1:
        raise parent.make_error(name, f"{count} sources", f"one of {', '.join(SOURCES)}")
    if value.payload and not value.topic:
        raise table.make_error("payload", "only MQTT messages have one", "a `topic`, or no `payload`")
    if value.inverted and value.pin is None:
        raise table.make_error("inverted", "only a pin has a level", "a `pin`, or no `inverted`")
    return value
