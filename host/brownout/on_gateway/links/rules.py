"""Decides from the link rules what happens to a message of a directed pair, and counts each rule's matches.

Pure: no sockets and no clock. The proxy calls `judge` for every PUBLISH and carries out the verdict. Every matching
rule counts the message, even if another rule decides its fate, because two overlapping faults must both be provable. A
drop outranks a hold, and a hold outranks everything else; delays add up, and so do copies. `nth` counts separately for
each directed pair, because the order of messages from different pairs is arbitrary.

Also runs on gateways (Python 3.9, standard library only), where the table of messages comes with the settings.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import Any

from .rule import LinkRule

HOST = "host"
REST = "*"
ACTIONS = ("drop", "hold", "duplicate", "delay", "loss", "bandwidth", "stall", "reset")
CONNECTION_ACTIONS = ("stall", "reset")  # these act on connections, not on messages
NEEDS_AMOUNT = ("delay", "loss", "bandwidth")
HEIGHT_FIELDS = ("height:", "first:")  # a first field with one of these names is the message's height
Row = tuple[int, str, str]  # a row of the table of messages: kind, name, fields
UNSIGNED, ARRAY = 0, 4  # major types of CBOR
KIND_AT = 5  # the index of the kind in a message's array; the fields follow


@dataclass
class PairState:
    """One rule on one directed pair."""

    matched: int = 0
    passed: int = 0
    candidates: int = 0  # messages that fit kinds and height, of which `nth` picks one
    free_at_s: float = 0.0  # for bandwidth rules: when the line is next idle
    random: random.Random | None = None


@dataclass
class ActiveRule:
    rule: LinkRule
    kinds: frozenset[int]
    pairs: dict[tuple[str, str], PairState] = field(default_factory=dict)

    @property
    def looks_inside(self) -> bool:
        return bool(self.kinds) or self.rule.height is not None or self.rule.body is not None


@dataclass
class Verdict:
    """What to do with one message that some rule matched."""

    drop: bool = False
    holders: set[str] | None = None  # rules that hold it
    delay_s: float = 0.0
    copies: int = 0  # beyond the first


def parse_rule(document: Mapping[str, Any], boards: Iterable[str], messages: Mapping[int, Row]) -> LinkRule:
    """Builds a LinkRule from plain data. Raises ValueError, naming the wrong key and the allowed values."""
    known = {entry.name for entry in fields(LinkRule)}
    unknown = sorted(set(document) - known)
    if unknown:
        raise ValueError(f"link rule: unknown key {unknown[0]!r}; allowed: {', '.join(sorted(known))}")
    missing = [key for key in ("id", "action", "sources", "targets") if key not in document]
    if missing:
        raise ValueError(f"link rule: {missing[0]!r} is missing")
    values = dict(document)
    for key in ("sources", "targets", "kinds"):
        values[key] = tuple(values.get(key) or ())
    rule = LinkRule(**values)
    where = f"link rule {rule.id!r}"
    if rule.action not in ACTIONS:
        raise ValueError(f"{where}: unknown action {rule.action!r}; allowed: {', '.join(ACTIONS)}")
    endpoints = {*boards, HOST, REST}
    for name in rule.sources + rule.targets:
        if name not in endpoints:
            raise ValueError(f"{where}: unknown board {name!r}; allowed: {', '.join(sorted(endpoints))}")
    known_kinds = {row[1] for row in messages.values()}
    for kind in rule.kinds:
        if kind not in known_kinds:
            raise ValueError(f"{where}: unknown kind {kind!r}; allowed: {', '.join(sorted(known_kinds))}")
    if rule.action in NEEDS_AMOUNT and (rule.amount is None or rule.amount < 0):
        raise ValueError(f"{where}: {rule.action} needs an amount of 0 or more")
    if rule.action == "bandwidth" and not rule.amount:
        raise ValueError(f"{where}: bandwidth needs an amount above 0")
    return rule


def expand(rule: LinkRule, boards: Iterable[str]) -> list[tuple[str, str]]:
    """Returns the directed pairs that a rule covers. "*" is every endpoint that the other side does not name."""
    everybody = [*boards, HOST]

    def side(names: tuple[str, ...], others: tuple[str, ...]) -> list[str]:
        if REST not in names:
            return list(dict.fromkeys(names))
        return [name for name in everybody if name in names or name not in others]

    sources, targets = side(rule.sources, rule.targets), side(rule.targets, rule.sources)
    return [(source, target) for source in sources for target in targets if source != target]


def touched_boards(rule: LinkRule, boards: Iterable[str]) -> tuple[set[str], set[str]]:
    """For stall and reset rules, returns the boards whose uplink is affected and those whose downlink is.

    One connection carries all of a board's pairs, so only named boards count; a "*" opposite a name adds none.
    """
    everybody = set(boards)

    def named(names: tuple[str, ...], others: tuple[str, ...]) -> set[str]:
        if REST in names and not (set(others) & everybody):
            return everybody
        return set(names) & everybody

    return named(rule.sources, rule.targets), named(rule.targets, rule.sources)


def ends_connections(rules: Sequence[LinkRule]) -> bool:
    """True if all these rules reset connections, instead of judging messages."""
    return bool(rules) and all(rule.action == "reset" for rule in rules)


class RuleBook:
    """The rules in effect, and their counts.

    messages: kind -> row, for every kind that rules may name.
    has_body(payload, pattern): whether the payload is a program's message whose body matches the pattern.
    """

    def __init__(
        self,
        boards: Iterable[str],
        messages: Mapping[int, Row],
        seed: int = 0,
        has_body: Callable[[bytes, str], bool] = lambda _payload, _pattern: False,
    ) -> None:
        self._has_body = has_body
        self.boards = tuple(boards)
        self._messages = messages
        self._seed = seed
        self._rules: dict[str, ActiveRule] = {}
        self._by_pair: dict[tuple[str, str], list[tuple[ActiveRule, PairState]]] = {}

    def parse(self, documents: Iterable[Mapping[str, Any]]) -> list[LinkRule]:
        return [parse_rule(document, self.boards, self._messages) for document in documents]

    def apply(self, rules: Iterable[LinkRule]) -> None:
        """Sets rules. A rule with an existing id replaces the old one, and its counts start from zero."""
        ids = {row[1]: kind for kind, row in self._messages.items()}
        for rule in rules:
            active = ActiveRule(rule, frozenset(ids[kind] for kind in rule.kinds))
            for source, target in self._pairs(rule):
                state = PairState()
                if rule.action == "loss":
                    state.random = random.Random(f"{self._seed} {rule.id} {source} {target}")
                active.pairs[source, target] = state
            self._rules[rule.id] = active
        self._index()

    def _pairs(self, rule: LinkRule) -> list[tuple[str, str]]:
        if rule.action not in CONNECTION_ACTIONS:
            return expand(rule, self.boards)
        up, down = touched_boards(rule, self.boards)
        return [(board, HOST) for board in sorted(up)] + [(HOST, board) for board in sorted(down)]

    def clear(self, ids: Iterable[str] | None) -> list[str]:
        """Lifts these rules, or all. Returns the ids of those that were in effect."""
        gone = [name for name in (list(self._rules) if ids is None else ids) if name in self._rules]
        for name in gone:
            del self._rules[name]
        self._index()
        return gone

    def ids(self) -> set[str]:
        return set(self._rules)

    def _index(self) -> None:
        self._by_pair = {}
        for active in self._rules.values():
            if active.rule.action not in CONNECTION_ACTIONS:
                for pair, state in active.pairs.items():
                    self._by_pair.setdefault(pair, []).append((active, state))

    def concerns(self, source: str, target: str) -> bool:
        return (source, target) in self._by_pair

    def pairs(self) -> frozenset[tuple[str, str]]:
        """Returns the directed pairs that any message rule covers."""
        return frozenset(self._by_pair)

    def whole_pairs(self) -> set[tuple[str, str]]:
        """Returns the pairs for which a rule applies to every message, regardless of its content or position."""
        whole = [active for active in self._rules.values() if not active.looks_inside and active.rule.nth is None]
        return {pair for active in whole for pair in active.pairs if pair in self._by_pair}

    @property
    def judges(self) -> bool:
        """True if any rule applies to messages."""
        return bool(self._by_pair)

    def judge(
        self, source: str, target: str, payload: bytes, size: int, now_s: float, seen: set[str] | None = None
    ) -> Verdict | None:
        """Returns the verdict on a message of `size` bytes, or None if no rule matches. Skips the rules in `seen`."""
        entries = self._by_pair.get((source, target))
        if entries is None:
            return None
        verdict: Verdict | None = None
        header: tuple[int, int | None] | None = None
        for active, state in entries:
            if seen is not None and active.rule.id in seen:
                continue
            if active.looks_inside and header is None:
                header = read_header(payload, self._messages)
            pattern = active.rule.body
            is_other = pattern is not None and not self._has_body(payload, pattern)
            if is_other or not self._matches(active, state, header):
                state.passed += 1
                continue
            state.matched += 1
            verdict = verdict or Verdict()
            self._add(verdict, active.rule, state, size, now_s)
        return verdict

    @staticmethod
    def _matches(active: ActiveRule, state: PairState, header: tuple[int, int | None] | None) -> bool:
        if header is not None and active.looks_inside:
            kind, height = header
            if active.kinds and kind not in active.kinds:
                return False
            if active.rule.height is not None and height != active.rule.height:
                return False
        state.candidates += 1
        if active.rule.nth is not None and state.candidates != active.rule.nth:
            return False
        if state.random is not None:
            return state.random.random() * 100.0 < (active.rule.amount or 0.0)
        return True

    @staticmethod
    def _add(verdict: Verdict, rule: LinkRule, state: PairState, size: int, now_s: float) -> None:
        if rule.action in ("drop", "loss"):
            verdict.drop = True
        elif rule.action == "hold":
            verdict.holders = (verdict.holders or set()) | {rule.id}
        elif rule.action == "duplicate":
            verdict.copies += 1 if rule.amount is None else int(rule.amount)
        elif rule.action == "delay":
            verdict.delay_s += (rule.amount or 0.0) / 1000.0
        elif rule.action == "bandwidth" and rule.amount:
            state.free_at_s = max(state.free_at_s, now_s) + size / rule.amount
            verdict.delay_s += state.free_at_s - now_s

    # Stalls and resets.

    def directions(self, action: str) -> tuple[set[str], set[str]]:
        """Returns the boards whose uplink, and those whose downlink, a rule with this action (stall, reset) covers."""
        up: set[str] = set()
        down: set[str] = set()
        for active in self._rules.values():
            if active.rule.action == action:
                more_up, more_down = touched_boards(active.rule, self.boards)
                up |= more_up
                down |= more_down
        return up, down

    def count_connection(self, action: str, source: str, target: str) -> None:
        """Records that a connection was stalled, reset or refused."""
        for active in self._rules.values():
            if active.rule.action == action and (source, target) in active.pairs:
                active.pairs[source, target].matched += 1

    def counts(self) -> list[dict[str, Any]]:
        return [
            {"rule": name, "source": source, "target": target, "matched": state.matched, "passed": state.passed}
            for name, active in self._rules.items()
            for (source, target), state in active.pairs.items()
        ]


# The first byte of a CBOR unsigned integer -> the integer's size in bytes.
_SPANS = {**dict.fromkeys(range(24), 1), 24: 2, 25: 3, 26: 5, 27: 9}


def read_header(payload: bytes, messages: Mapping[int, Row]) -> tuple[int, int | None]:
    """Returns (kind, height or None) of a protocol message. The kind is 0 if the bytes do not start like one."""
    try:
        length, at = _begin(payload)
        if length <= KIND_AT:
            return 0, None
        kind, at = payload[at], at + 1
        if kind > 23:
            kind, at = _head(payload, at - 1, UNSIGNED)
        row = messages.get(kind)
        if row is None or not row[2].startswith(HEIGHT_FIELDS) or length <= KIND_AT + 1:
            return kind, None
        return kind, _head(payload, at, UNSIGNED)[0]
    except (_NotOurs, KeyError, IndexError):
        return 0, None


def said(payload: bytes) -> bytes:
    """Returns a protocol message's encoded kind and fields, which a resend does not change; empty for other data."""
    try:
        return payload[_begin(payload)[1] :]
    except (_NotOurs, KeyError, IndexError):
        return b""


def numbers(payload: bytes, count: int) -> tuple[int, ...]:
    """Returns up to `count` integers from the start of `said(payload)`. The first is the kind."""
    found: list[int] = []
    try:
        _length, at = _begin(payload)
        for _field in range(count):
            number, at = _head(payload, at, UNSIGNED)
            found.append(number)
    except (_NotOurs, KeyError, IndexError):
        pass
    return tuple(found)


def _begin(payload: bytes) -> tuple[int, int]:
    """Returns (length, offset of the kind) of a message's array. May raise _NotOurs, KeyError or IndexError."""
    length, at = payload[0] - (ARRAY << 5), 1
    if not 0 <= length < 24:
        length, at = _head(payload, 0, ARRAY)
    for _field in range(min(length, KIND_AT)):
        at += _SPANS[payload[at]]
    return length, at


def _head(data: bytes, at: int, major: int) -> tuple[int, int]:
    """Returns (value, offset after it) of the CBOR head at `at`, which must have this major type."""
    if at >= len(data) or data[at] >> 5 != major or data[at] & 31 > 27:
        raise _NotOurs
    short = data[at] & 31
    if short < 24:
        return short, at + 1
    end = at + 1 + (1 << (short - 24))
    if end > len(data):
        raise _NotOurs
    return int.from_bytes(data[at + 1 : end], "big"), end


class _NotOurs(Exception):
    """The bytes are not a message of Brownout's firmware."""
