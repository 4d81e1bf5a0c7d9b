"""EDN is read as another reader reads it, whatever is written and however it is spaced; what is no EDN has a place."""

from __future__ import annotations

from decimal import Decimal
from fractions import Fraction
from typing import Any

import edn_format
import pytest
from brownout.consistency.linearizability import edn
from brownout.consistency.linearizability.edn import EdnAtom, EdnError, parse_values
from executed_lines import count_executed_lines
from hypothesis import given, seed, settings
from hypothesis import strategies as st
from thoroughness import quick_or_long

NAMES = st.from_regex(r"[a-z][a-zA-Z0-9_.*!?<>=+-]{0,6}", fullmatch=True).filter(
    lambda name: name not in ("nil", "true", "false")
)
TEXTS = st.text(st.characters(codec="utf-8", exclude_categories=("Cc", "Cs")), max_size=8)
ATOMS = st.one_of(
    st.sampled_from(
        ["nil", "true", "false", "0", "-0", "+7", "12N", "1.5", "-2.5e3", "1e-2", "0.10M", "3/4", "\\newline"]
    ),
    st.integers(-(10**12), 10**12).map(str),
    st.sampled_from("abcXYZ019").map(lambda letter: f"\\{letter}"),
    NAMES,
    NAMES.map(lambda name: f":{name}"),
    TEXTS.map(lambda text: '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'),
    st.sampled_from(['"a\\nb\\t\\"c\\""', '"\\u00e9"', '""']),
)
SEPARATORS = st.sampled_from([" ", ", ", "\n", ' ; a comment ] } "\n', " #_ left #_[out {:a 1}] ", "\t"])


def collection_strategy(element_strategy: st.SearchStrategy[str]) -> st.SearchStrategy[str]:
    elements = st.lists(element_strategy, max_size=4)
    joined_elements = st.tuples(SEPARATORS, elements).map(lambda pair: pair[0].join(pair[1]))
    pairs = st.dictionaries(NAMES, element_strategy, max_size=3).map(
        lambda fields: ", ".join(f":{name} {value}" for name, value in fields.items())
    )
    members = st.sets(st.integers(0, 99), max_size=4).map(lambda numbers: " ".join(map(str, numbers)))
    return st.one_of(
        joined_elements.map(lambda text: f"[{text}]"),
        joined_elements.map(lambda text: f"({text})"),
        pairs.map(lambda text: f"{{{text}}}"),
        members.map(lambda text: f"#{{{text}}}"),
    )


VALUES = st.recursive(ATOMS, collection_strategy, max_leaves=12)


def from_edn_format(value: Any) -> Any:
    """What the other reader found, as ours has it."""
    if isinstance(value, edn_format.Keyword):
        return EdnAtom(edn.KEYWORD, value.name)
    if isinstance(value, edn_format.Symbol):
        return EdnAtom(edn.SYMBOL, value.name)
    if isinstance(value, edn_format.Char):
        return EdnAtom(edn.CHARACTER, str(value))
    if isinstance(value, bool):
        return edn.TRUE if value else edn.FALSE
    for kind, python_type in ((edn.FLOAT, float), (edn.DECIMAL, Decimal), (edn.RATIO, Fraction)):
        if isinstance(value, python_type):
            return EdnAtom(kind, value)
    if isinstance(value, edn_format.ImmutableDict):
        return {from_edn_format(key): from_edn_format(part) for key, part in value.items()}
    if isinstance(value, frozenset):
        return frozenset(map(from_edn_format, value))
    return tuple(map(from_edn_format, value)) if isinstance(value, edn_format.ImmutableList | tuple) else value


@seed(1)
@settings(max_examples=quick_or_long(50, 500))
@given(st.lists(VALUES, min_size=1, max_size=3), SEPARATORS)
def test_values_match_edn_format_library(value_texts: list[str], separator: str) -> None:
    text = separator.join(value_texts)
    assert [value for _, value in parse_values(text)] == [
        from_edn_format(value) for value in edn_format.loads_all(text)
    ]


@seed(1)
@settings(max_examples=quick_or_long(50, 300))
@given(VALUES)
def test_written_value_round_trips(text: str) -> None:
    ((_, value),) = parse_values(text)
    assert [reread for _, reread in parse_values(edn.format_edn(value))] == [value]
    assert isinstance(hash(value), int)


def test_lookalike_values_are_distinct() -> None:
    values = [
        value for _, value in parse_values('1 1.0 1M true "1" :a "a" ":a" a \\a #{1} [1] {1 1} #a 1 nil "nil" false 0')
    ]
    for index, value in enumerate(values):
        assert all(value != other for other in values[:index] + values[index + 1 :]), value
    (_, vector), (_, sequence) = parse_values("[1 2] (1 2)")
    assert vector == sequence, "as in Clojure"


def test_unreadable_values_are_skipped() -> None:
    text = '[#object[a.B 0x3f "a.B@3f"] #<Timeout at (x)> #"a\\"b" #\'user/x 0x1F \\unknown ##Inf] 7'
    (_, values), (position, next_value) = parse_values(text)
    assert next_value == 7 and text[position] == "7"
    assert [part.kind for part in values] == [edn.UNREADABLE] * 6 + [edn.FLOAT]


def test_single_collection_yields_members_with_positions() -> None:
    text = "; all of it\n[{:a 1} ; one\n #_{:a 0}\n {:a 2}]\n"
    members = list(parse_values(text, unwrap=True))
    assert [value for _, value in members] == [value for _, value in parse_values("{:a 1} {:a 2}")]
    assert [text[position:].split("}")[0] for position, _ in members] == ["{:a 1", "{:a 2"]
    assert list(parse_values(text.replace("[", "(").replace("]", ")"), unwrap=True)) == members
    assert len(list(parse_values("[1 2] [3 4]", unwrap=True))) == 2


@pytest.mark.parametrize(
    ("text", "position", "message"),
    [
        ("1 ]", 2, "']' closes nothing"),
        ("[1 }", 3, "'[' is closed by '}'"),
        ("1 (2", 2, "'(' is not closed"),
        ("#inst", 0, "'#inst' is not closed"),
        ("[#_]", 3, "'#_' is closed by ']'"),
        ('7 "a', 2, "a string is not closed"),
        ('"a\\qb"', 1, "a string contains the unknown escape \\q"),
        ("{:a}", 3, "a key without a value"),
        ("{:a 1 :a 2}", 10, "a duplicate key"),
        ("#{1 1}", 5, "a duplicate member"),
        ("^a b", 0, "'^' cannot begin a value"),
        ("9" * 5000, 0, "limit"),
    ],
)
def test_syntax_error_reports_position(text: str, position: int, message: str) -> None:
    with pytest.raises(EdnError) as raised:
        list(parse_values(text))
    assert raised.value.position == position and message in str(raised.value)


@pytest.mark.parametrize(
    "text", ["[" * 5_000_000, '"' + "a" * 20_000_000 + '"', "#a " * 5_000_000, '"' + "\\" * 9_999_999]
)
def test_oversized_input_is_rejected_quickly(text: str) -> None:
    with pytest.raises(EdnError), count_executed_lines() as line_counts:
        list(parse_values(text))
    assert line_counts.total() < 10_000  # far fewer than the text has tokens or escapes
