"""Writes the patterns `promised` and `found`, from one example of each and everything else that the boards printed.

Lines that differ from the examples only in their key join the same pattern. Other stored values are added as `key2` and
`value2`, and so on, if a startup line reports the same key. Must not add a key that was never promised: it may be
something like a boot slot, which changes for good reason.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from ....config.campaign.under_test import UnderTest
from ....config.rig.health_checks import MAX_PATTERN_LENGTH
from ....util.patterns import TimeLimitedPattern, captured_key_values
from .suggestions import (
    KEY_VALUE_PAIR,
    LOADED_WORDS,
    SAVED_WORDS,
    VALUE,
    Suggestion,
    join_with_length_limit,
    regex_parts_for_text,
)

WORD = re.compile(r"(?<![\w.])[A-Za-z_]\w*(?:[./-]\w+)*")
ANY_KEY = r"[\w./-]+"
FILLER_WORDS = frozenset({"to", "from", "in", "into", "at", "on", "the", "a", "as", "with", "after"})
# Fields that describe a write, and are no stored value.
METADATA_KEYS = re.compile(
    r"took|elapsed|duration|(?:\w+_)?[mu]s|time|uptime|ts|slot|sector|page|block|addr\w*|offset|size|len\w*|bytes|crc\w*"
    r"|rc|ret|err\w*|status|heap|free",
    re.IGNORECASE,
)
KEY_FIELDS = frozenset({"key", "name", "setting"})  # as in `saved key=volume value=7`
MAX_KEY_CANDIDATES = 8
MAX_KEYS = 40  # more cannot fit into a pattern
MAX_PART_LENGTH = 100  # of the expression for the text before or after a key
MAX_LISTED_KEYS = 8

PairMatch = re.Match[str]  # of KEY_VALUE_PAIR


@dataclass(frozen=True)
class _LineFormat:
    """A kind of line: the expressions for the text before its key, and between the key and the value."""

    prefix: str
    separator: str

    @classmethod
    def from_key_value_match(cls, pair: PairMatch, key_span: tuple[int, int]) -> _LineFormat:
        separator = pair.string[key_span[1] : pair.start("value")].rstrip("\"'")
        return cls(
            "^" + _generalize_to_pattern(pair.string[: key_span[0]]), _generalize_to_pattern(separator) + "[\"']?"
        )

    def build_pattern(self, keys: str, group_suffix: str = "") -> str:
        return f"{self.prefix}(?P<key{group_suffix}>{keys}){self.separator}(?P<value{group_suffix}>{VALUE})"

    def find_keys(self, lines: Iterable[str]) -> list[str]:
        pattern = re.compile(self.build_pattern(ANY_KEY))
        keys = (match["key"] for line in lines if (match := pattern.search(line)))
        return [key for key in dict.fromkeys(keys) if key not in FILLER_WORDS]


def _generalize_to_pattern(text: str) -> str:
    """An expression for this part of a line, with any numbers and values."""
    parts = regex_parts_for_text(KEY_VALUE_PAIR.sub(lambda pair: f"{pair['key']}{pair['between']}\1", text))
    return join_with_length_limit([VALUE if part == "\1" else part for part in parts], MAX_PART_LENGTH)


def pattern_for_key_value_pair(pair: PairMatch, *, keyed: bool = True) -> str:
    """Matches lines like the one that holds `pair`. keyed: False leaves the key empty, for a value with two names."""
    line_format = _LineFormat.from_key_value_match(pair, pair.span("key"))
    if keyed:
        return line_format.build_pattern(pair["key"])
    return _LineFormat(line_format.prefix, pair["key"] + line_format.separator).build_pattern("")


def build_storage_patterns(
    saved_pair: PairMatch, loaded_pair: PairMatch, lines: Sequence[str], all_suggestions: Sequence[Suggestion]
) -> tuple[str, str]:
    """Returns the patterns `promised` and `found`. The pairs: one value in an example of each. lines: all output."""
    promised_pattern, found_pattern = _patterns_with_sibling_keys(saved_pair, loaded_pair, lines)
    promised_multi_pattern, found_multi_pattern = (
        _MultiValuePattern([promised_pattern]),
        _MultiValuePattern([found_pattern]),
    )
    startup_pairs = {
        pair["key"]: pair
        for pair in reversed(_other_storable_pairs(loaded_pair, all_suggestions, LOADED_WORDS, include_periodic=False))
    }
    candidates = [
        pair
        for pair in _other_storable_pairs(saved_pair, all_suggestions, SAVED_WORDS, include_periodic=True)
        if pair["key"] in startup_pairs
    ]
    for pair in list({pair["key"]: pair for pair in reversed(candidates)}.values())[::-1][:MAX_KEYS]:
        extended_patterns = (
            promised_multi_pattern.with_pair(pair),
            found_multi_pattern.with_pair(startup_pairs[pair["key"]]),
        )
        if all(len(pattern.text) <= MAX_PATTERN_LENGTH for pattern in extended_patterns):
            promised_multi_pattern, found_multi_pattern = extended_patterns
    return promised_multi_pattern.text, found_multi_pattern.text


def _patterns_with_sibling_keys(saved_pair: PairMatch, loaded_pair: PairMatch, lines: Sequence[str]) -> tuple[str, str]:
    """Finds the word that is the key: the one in whose place the most other words appear, in both kinds of line."""
    saved_words, loaded_words = (
        {word[0]: word.span() for word in WORD.finditer(pair.string, 0, pair.start("value"))}
        for pair in (saved_pair, loaded_pair)
    )
    is_keyed = saved_pair["key"] == loaded_pair["key"]
    patterns, best_count = (
        (
            pattern_for_key_value_pair(saved_pair, keyed=is_keyed),
            pattern_for_key_value_pair(loaded_pair, keyed=is_keyed),
        ),
        0,
    )
    for word in [word for word in reversed(saved_words) if word in loaded_words][:MAX_KEY_CANDIDATES]:
        formats = (
            _LineFormat.from_key_value_match(saved_pair, saved_words[word]),
            _LineFormat.from_key_value_match(loaded_pair, loaded_words[word]),
        )
        promised_keys, found_keys = (line_format.find_keys(lines) for line_format in formats)
        shared_key_count = len({*promised_keys} & {*found_keys})
        is_example_key = is_keyed and word.endswith(saved_pair["key"])
        if shared_key_count > max(best_count, 0 if is_example_key else 1):
            key_alternatives = "|".join(map(re.escape, promised_keys))
            is_short_enough = all(
                len(line_format.build_pattern(key_alternatives)) <= MAX_PATTERN_LENGTH for line_format in formats
            )
            keys = key_alternatives if is_short_enough else ANY_KEY
            patterns, best_count = (formats[0].build_pattern(keys), formats[1].build_pattern(keys)), shared_key_count
    return patterns


def _other_storable_pairs(
    example: PairMatch, all_suggestions: Sequence[Suggestion], verbs: re.Pattern[str], *, include_periodic: bool
) -> list[PairMatch]:
    """The pairs of the example's line, then of other lines with one of these verbs."""
    lines = [
        suggestion.example
        for suggestion in all_suggestions
        if verbs.search(suggestion.example) and (include_periodic or not suggestion.periods_s)
    ]
    pairs: list[PairMatch] = []
    for line in (example.string, *lines):
        verb = verbs.search(line)  # what comes before it is a prefix, such as a task's number
        pairs += KEY_VALUE_PAIR.finditer(line, verb.start() if verb else example.start())
    return list(filter(may_hold_stored_value, pairs))


def may_hold_stored_value(pair: PairMatch) -> bool:
    """Whether this pair may hold a stored value, going by its key."""
    return not (METADATA_KEYS.fullmatch(pair["key"]) or pair["key"] in FILLER_WORDS | KEY_FIELDS)


@dataclass(frozen=True)
class _MultiValuePattern:
    """A pattern with one alternative for each kind of line, which can capture several values."""

    alternatives: Sequence[str]

    @property
    def text(self) -> str:
        return "|".join(self.alternatives)

    def with_pair(self, pair: PairMatch) -> _MultiValuePattern:
        """Returns a pattern that also captures this pair, unless it is part of one that is captured already."""
        group_suffix = str(self.text.count("(?P<value") + 1)
        alternatives = list(self.alternatives)
        for index, alternative in enumerate(alternatives):
            if match := re.search(alternative, pair.string):
                if pair.span("value") in (match.span(group) for group in match.re.groupindex):
                    return self
                separator = _LineFormat.from_key_value_match(pair, pair.span("key")).separator
                lookahead = _LineFormat(r".*?\b", separator).build_pattern(pair["key"], group_suffix)
                alternatives[index] = f"^(?={lookahead}|){alternative[1:]}"
                break
        else:
            alternatives.append(
                _LineFormat.from_key_value_match(pair, pair.span("key")).build_pattern(pair["key"], group_suffix)
            )
        return _MultiValuePattern(alternatives)


def captured_keys(pattern: str, lines: Iterable[str]) -> list[str]:
    """The keys that a pattern captures in these lines."""
    search = TimeLimitedPattern(pattern).search
    matches = filter(None, map(search, lines)) if pattern else ()
    return list(dict.fromkeys(key for match in matches for key, _ in captured_key_values(match)))


def describe_stored_value_coverage(under_test: UnderTest, lines: Sequence[str]) -> list[str]:
    """Says which of the stored values in these lines the campaign checks, and which it does not."""
    promised_keys, found_keys = captured_keys(under_test.promised, lines), {*captured_keys(under_test.found, lines)}
    notes = []
    if checked_keys := [key for key in promised_keys if key in found_keys]:
        notes.append(f"stored values that are checked: {_format_key_list(checked_keys)}")
    elif under_test.promised == UnderTest.promised:
        notes.append("stored values are checked only if boards print `promised KEY VALUE` and `found KEY VALUE`")
    if unreported_keys := [key for key in promised_keys if key not in found_keys]:
        notes.append(f"not checked, since no line reported them after a restart: {_format_key_list(unreported_keys)}")
    covered_keys = {part for key in promised_keys for part in (key, *re.split(r"[./-]", key))}
    search = TimeLimitedPattern(under_test.promised).search
    missed_keys = []
    for verb in filter(None, map(SAVED_WORDS.search, lines)):
        match = search(verb.string)
        spans = [] if match is None else [match.span(group) for group in match.re.groupindex]
        for pair in KEY_VALUE_PAIR.finditer(verb.string, verb.start()):
            is_captured = any(start <= pair.start("value") < end for start, end in spans)
            if may_hold_stored_value(pair) and not (is_captured or pair["key"] in covered_keys):
                missed_keys.append(pair["key"])
    if missed_keys := list(dict.fromkeys(missed_keys)):
        notes.append(
            f"not checked, although they may be stored: {_format_key_list(missed_keys)}; see `promised` and `found`"
        )
    return notes


def _format_key_list(keys: Sequence[str]) -> str:
    remainder_text = f" and {len(keys) - MAX_LISTED_KEYS} more" if len(keys) > MAX_LISTED_KEYS else ""
    return ", ".join(keys[:MAX_LISTED_KEYS]) + remainder_text
