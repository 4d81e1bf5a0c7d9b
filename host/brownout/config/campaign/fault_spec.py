"""A fault as a campaign has it, before the seed has chosen its time and its boards."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Any

from ...protocols import registry
from ...util.toml_keys import (
    BOOLEAN,
    CAMPAIGN_FILE,
    IDENTIFIER,
    TEXT,
    TIME,
    Key,
    Need,
    TableKeys,
    ValueType,
    integer_in,
    number_in,
    one_of,
    seconds_in,
    text_up_to,
    texts_of,
)
from ...util.toml_reader import REQUIRED, TomlTable, short_repr, spelling_hint
from ..faults import kinds
from ..faults.lengths import TimedFault
from ..faults.topics import MAX_REQUEST_LENGTH, PUBLISH_TOPIC

MIN_FAULT_S = 0.01
MAX_DURATION_S = 86_400.0
FALLBACK_KINDS = ("reset", "isolate", "link_flap")  # kinds that need only a selector and a time
Selector = str | tuple[str, ...]  # a selector word, random:K, or board names


@dataclass(frozen=True)
class FaultSpec(TimedFault):
    """One [[fault]] of a campaign. `place` is its location in the file, for error messages."""

    place: str
    kind: str
    at_s: float
    for_s: float
    jitter_s: float = 0.0
    select: Selector | None = None
    when: str | None = None
    shape: str | None = None
    groups: tuple[tuple[str, ...], ...] | None = None
    parameters: Mapping[str, Any] = field(default_factory=dict)
    instead: str | None = None  # the kind to substitute if the rig does not support this one, or `nothing`

    @property
    def needed_duration_s(self) -> float:
        """The least duration of a campaign with this fault. One that has no `for_s` only has to begin by then."""
        length_s = self.length_s if kinds.KINDS[self.kind].has_duration else 0.0
        return round(self.at_s + self.jitter_s + length_s, 6)

    def restrict_to_boards(self, filter_boards: Callable[[Sequence[str]], tuple[str, ...]]) -> FaultSpec | None:
        """Restricts the fault to the boards that `filter_boards` keeps. Returns None if too few remain."""
        select = filter_boards(self.select) if isinstance(self.select, tuple) else self.select
        groups = self.groups and tuple(group for group in map(filter_boards, self.groups) if group)
        endpoints = {key: filter_boards(self.parameters[key]) for key in ("from", "to") if self.parameters.get(key)}
        if select == () or (groups is not None and len(groups) < 2) or not all(endpoints.values()):
            return None
        return replace(self, select=select, groups=groups, parameters={**self.parameters, **endpoints})


def _read_selector(table: TomlTable, name: str) -> Selector:
    value = table.values[name]
    if isinstance(value, list):
        names: tuple[str, ...] = table.get_text_list(name, description=kinds.SELECTOR_HELP)
        return names
    if not isinstance(value, str):
        raise table.make_error(name, short_repr(value), kinds.SELECTOR_HELP)
    value = kinds.SELECTOR_SYNONYMS.get(value, value)
    is_random_count = re.fullmatch(r"random:(?!0+%?$)([0-9]{1,4}|([0-9]{1,2}|100)%)", value)
    valid_selectors = kinds.SELECTOR_WORDS
    if not is_random_count and value not in valid_selectors and not value.startswith(kinds.SITE_SELECTOR_PREFIX):
        raise table.make_error(
            name,
            f"unknown selector {short_repr(value)}{spelling_hint(value, (*valid_selectors, *kinds.SELECTOR_SYNONYMS))}",
            kinds.SELECTOR_HELP,
        )
    return value


def _read_kind(table: TomlTable, name: str) -> str:
    return kinds.canonical_kind_name(table.get_choice(name, (*kinds.KINDS, *kinds.SYNONYMS)))


def _parse_message_pattern(table: TomlTable, name: str) -> Any:
    pattern = table.values.get(name)
    allowed = 'fields that a message must have, such as { type = "append" }, or its first elements, such as ["append"]'
    try:
        json.dumps(pattern, allow_nan=False)
    except (TypeError, ValueError):
        raise table.make_error(
            name, "contains a date, a time, inf or nan, which JSON cannot express", allowed
        ) from None
    if pattern in ({}, []):
        raise table.make_error(name, "is empty", allowed)
    return pattern


SELECTOR = ValueType("text, or a list", _read_selector)
AN_END = Need("a fault that is not `for_good`", lambda use: not use.table.values.get(kinds.FOR_GOOD))
FAULT_KEYS = TableKeys(CAMPAIGN_FILE, "[[fault]]",
    "One fault. Its kind may have [keys of its own](faults.md).", {
    "kind": Key(TEXT.read_by(_read_kind), "one of the [kinds of fault](faults.md)"),
    "at_s": Key(seconds_in(0, MAX_DURATION_S),
        "the start, counted from that of the campaign. It may be put off until boards have recovered from earlier "
        "faults. `at_s` + `jitter_s` + `for_s` must not exceed `duration_s`", stretch=TIME),
    "for_s": Key(seconds_in(MIN_FAULT_S, MAX_DURATION_S),
        "the duration; [some kinds](faults.md#kinds) have a default, or take none",
        None, stretch=TIME, needs=AN_END),
    "jitter_s": Key(seconds_in(0, MAX_DURATION_S),
        "the longest random delay that is added to the start", 0.0, stretch=TIME),
    "select": Key(SELECTOR, "the boards that it hits: a list of names, or a "
        "[selector](faults.md#choosing-boards-and-times) such as "
    "`one`", None),
    "when": Key(one_of(kinds.TRIGGERS),
        "delays the fault, by up to 5 s, until a log entry has been proposed but not yet decided", None),
    "instead": Key(one_of((*FALLBACK_KINDS, "nothing")),
        "the [substitute](faults.md#faults-that-a-rig-supports) on a rig that cannot cause this fault. Without one, "
        "such a rig refuses the campaign", None),
    kinds.FOR_GOOD: Key(BOOLEAN,
        "the fault [is never healed](../guides/field-failures.md), and the survivors are judged. Only for the kinds"
        f" `{'`, `'.join(kinds.LASTING_KINDS)}`", False),
    "shape": Key(one_of(kinds.SHAPES),
        "how a `split` [partitions the network](faults.md#partitions); it needs either this key or `groups`", None),
    "groups": Key(ValueType("list of lists", TomlTable.get_board_groups),
        "for `split`, in place of `shape`: one list of boards for each side. A board that is in no list stays "
        "connected to all", None),
})  # fmt: skip


def parameter_key(parameter: kinds.FaultParameter) -> Key:
    amount = f"a number of {parameter.unit}" if parameter.unit not in ("", "percent") else "percent"
    types = {
        "integer": integer_in(parameter.low, parameter.high),
        "number": number_in(parameter.low, parameter.high, description=amount),
        "choice": one_of(parameter.choices),
        "kinds": ValueType("message names", lambda *place: texts_of(choices=tuple(registry.MESSAGE_IDS)).read(*place)),
        "pattern": ValueType("message fields", _parse_message_pattern),
        "topic": PUBLISH_TOPIC,
        "text": text_up_to(MAX_REQUEST_LENGTH),
        "site": IDENTIFIER,
        "sites": texts_of('two sites that are joined, such as ["north", "south"]'),
        "ends": ValueType("board names or `host`", texts_of(f'a list of board names, or "{kinds.HOST}"').read),
    }
    default = REQUIRED if parameter.required else parameter.default
    return Key(types[parameter.type], parameter.meaning, default, parameter.unit, needs=parameter.needs)


@cache
def keys_of_kind(name: str) -> TableKeys:
    """The keys that a [[fault]] of this kind takes."""
    kind = kinds.KINDS[name]
    is_taken = {
        "for_s": kind.has_duration,
        "select": kind.default_selector,
        kinds.FOR_GOOD: name in kinds.LASTING_KINDS,
    }
    is_taken |= dict.fromkeys(("shape", "groups"), name == "split")
    common = FAULT_KEYS.with_defaults(for_s=kind.default_duration_s or REQUIRED, select=kind.default_selector)
    keys = {key: common.keys[key] for key in common if is_taken.get(key, True)}
    return replace(common, keys=keys | {parameter.name: parameter_key(parameter) for parameter in kind.parameters})


def read_fault(table: TomlTable, duration_s: float, *, has_wall_clocks: bool = False) -> FaultSpec:
    kind = kinds.KINDS[FAULT_KEYS.get(table, "kind")]
    keys = keys_of_kind(kind.name)
    table.reject_unknown_keys(*{*keys, *table.values.keys() & {kinds.FOR_GOOD}})
    is_lasting = _parse_for_good(table, kind.name)
    if "shape" in keys and ("shape" in table) == ("groups" in table):
        allowed = f"shape = {', '.join(kinds.SHAPES)}, or groups = [[..], [..]]"
        raise table.make_error("shape", "needs either shape or groups", allowed)
    is_jump = kind.clock_effect == kinds.STEPS_FOR_GOOD
    jump_ms = _read_jump_ms(table, keys, has_wall_clocks) if is_jump else 0
    values = {name: keys.get(table, name) for name in keys.without(kinds.FOR_GOOD, *["for_s"] * is_lasting)}
    parameters = {key.name: value for key in kind.parameters if (value := values.pop(key.name)) is not None}
    parameters = {"ms": jump_ms} if is_jump else parameters
    parameters |= {kinds.FOR_GOOD: True} if is_lasting else {}
    values.setdefault("for_s", MIN_FAULT_S * is_lasting)
    fault = FaultSpec(table.key_path, **values, parameters=parameters)
    if fault.needed_duration_s > duration_s:
        duration_text = f"the {fault.length_s:g} s of all sags" if kind.handler == kinds.SUPPLY else "for_s"
        raise table.make_error(
            "at_s",
            f"the fault may last until {fault.needed_duration_s:g} s",
            f"at_s + jitter_s + {duration_text} up to the campaign's duration_s = {duration_s:g}",
        )
    return fault


def _read_jump_ms(table: TomlTable, keys: TableKeys, has_wall_clocks: bool) -> int:
    if not has_wall_clocks:
        if "years" in table:
            raise table.make_error("years", "only boards with [under_test] have a date", "ms")
        return int(table.get_integer("ms", *kinds.JUMP_RANGE_MS))
    jump_ms = int((keys.get(table, "ms") or 0) + (keys.get(table, "years") or 0) * kinds.YEAR_MS)
    if not kinds.JUMP_RANGE_MS[0] <= abs(jump_ms) <= kinds.MAX_JUMP_YEARS * kinds.YEAR_MS:
        allowed = (
            f"`ms` or `years`, for {kinds.JUMP_RANGE_MS[0]} ms to {kinds.MAX_JUMP_YEARS} years in either direction"
        )
        raise table.make_error("ms", f"a jump of {jump_ms} ms", allowed)
    return jump_ms


def _parse_for_good(table: TomlTable, kind: str) -> bool:
    if not table.get_boolean(kinds.FOR_GOOD, False):
        return False
    if kind not in kinds.LASTING_KINDS:
        raise table.make_error(kinds.FOR_GOOD, f"{kind} cannot last", f"the kinds {', '.join(kinds.LASTING_KINDS)}")
    if table.values.get("shape") not in (None, *kinds.LASTING_SHAPES):
        allowed = f"{', '.join(kinds.LASTING_SHAPES)}, groups, or a topology in [network]"
        raise table.make_error("shape", f"{short_repr(table.values['shape'])} cannot last", allowed)
    return True
