"""Decides from the link rules what happens to a message of a directed pair, and counts each rule's matches.

Pure: no sockets and no clock. The proxy has every PUBLISH evaluated and carries out the verdict. Every matching
rule counts the message, even if another rule decides its fate, because two overlapping faults must both be provable. A
drop outranks a hold, and a hold outranks everything else; delays add up, and so do copies. Late copies are made
whatever happens to the original. `nth` counts separately for each directed pair, because the order of messages from
different pairs is arbitrary.

Also runs on gateways (Python 3.9, standard library only), where the table of messages comes with the settings.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import Any

from .rule import DISTRIBUTIONS, LinkRule, draw_delay_ms

HOST = "host"
WILDCARD = "*"
MUTING_ACTIONS = ("suspend", "forget", "offline", "mute")  # the mildest first; see devices/proxy.py
CONNECTION_ACTIONS = ("stall", "reset", *MUTING_ACTIONS, "expire")  # these act on connections, not on messages
ACTIONS = ("drop", "hold", "duplicate", "delay", "loss", "bandwidth", *CONNECTION_ACTIONS)
ACTIONS_WITH_AMOUNT = ("delay", "loss", "bandwidth")
MAX_HELD_BY_RULE = 100_000  # messages that one `hold` rule keeps; any more are lost, and the fault is unproven
HEIGHT_FIELDS = ("height:", "first:")  # a first field with one of these names is the message's height
MessageRow = tuple[int, str, str]  # a row of the table of messages: kind, name, fields
CBOR_UNSIGNED, CBOR_ARRAY = 0, 4  # major types of CBOR
KIND_INDEX = 5  # the index of the kind in a message's array; the fields follow


@dataclass
class RulePairState:
    """One rule on one directed pair."""

    matched_count: int = 0
    passed_count: int = 0
    candidate_count: int = 0  # messages that fit kinds and height, of which `nth` picks one
    free_at_s: float = 0.0  # for bandwidth rules: when the line is next idle
    random: random.Random | None = None


@dataclass
class ActiveRule:
    rule: LinkRule
    kinds: frozenset[int]
    pairs: dict[tuple[str, str], RulePairState] = field(default_factory=dict)
    kept_copies: list[Callable[[], object]] = field(default_factory=list)  # each of these functions delivers one

    @property
    def inspects_payload(self) -> bool:
        return bool(self.kinds) or self.rule.height is not None or self.rule.body is not None


@dataclass
class MessageVerdict:
    """What to do with one message that some rule matched."""

    drop: bool = False
    holding_rules: set[str] | None = None
    delay_s: float = 0.0
    copies: int = 0  # beyond the first
    overtakes: bool = False
    late_copies_ms: tuple[int, ...] = ()  # the delay of each further copy
    keeping_rules: tuple[str, ...] = ()  # for each copy that is kept, the rule that keeps it
    dropping_rules: tuple[str, ...] = ()


def parse_rule(rule_json: Mapping[str, Any], boards: Iterable[str], messages: Mapping[int, MessageRow]) -> LinkRule:
    """Builds a LinkRule from plain data. Raises ValueError, naming the wrong key and the allowed values."""
    known_keys = {entry.name for entry in fields(LinkRule)}
    unknown = sorted(set(rule_json) - known_keys)
    if unknown:
        raise ValueError(f"link rule: unknown key {unknown[0]!r}; allowed: {', '.join(sorted(known_keys))}")
    missing = [key for key in ("id", "action", "sources", "targets") if key not in rule_json]
    if missing:
        raise ValueError(f"link rule: {missing[0]!r} is missing")
    values = dict(rule_json)
    for key in ("sources", "targets", "kinds"):
        values[key] = tuple(values.get(key) or ())
    rule = LinkRule(**values)
    error_prefix = f"link rule {rule.id!r}"
    if rule.action not in ACTIONS:
        raise ValueError(f"{error_prefix}: unknown action {rule.action!r}; allowed: {', '.join(ACTIONS)}")
    endpoints = {*boards, HOST, WILDCARD}
    for name in rule.sources + rule.targets:
        if name not in endpoints:
            raise ValueError(f"{error_prefix}: unknown board {name!r}; allowed: {', '.join(sorted(endpoints))}")
    known_kinds = {row[1] for row in messages.values()}
    for kind in rule.kinds:
        if kind not in known_kinds:
            raise ValueError(f"{error_prefix}: unknown kind {kind!r}; allowed: {', '.join(sorted(known_kinds))}")
    if rule.action in ACTIONS_WITH_AMOUNT and (rule.amount is None or rule.amount < 0):
        raise ValueError(f"{error_prefix}: {rule.action} needs an amount of 0 or more")
    if rule.jitter_ms < 0 or rule.distribution not in DISTRIBUTIONS:
        raise ValueError(f"{error_prefix}: jitter needs 0 ms or more, and one of {', '.join(DISTRIBUTIONS)}")
    if rule.action == "bandwidth" and not rule.amount:
        raise ValueError(f"{error_prefix}: bandwidth needs an amount above 0")
    return rule


def expand_to_pairs(rule: LinkRule, boards: Iterable[str]) -> list[tuple[str, str]]:
    """Returns the directed pairs that a rule covers. "*" is every endpoint that the other side does not name."""
    endpoints = [*boards, HOST]

    def resolve_side(names: tuple[str, ...], opposite: tuple[str, ...]) -> list[str]:
        if WILDCARD not in names:
            return list(dict.fromkeys(names))
        return [name for name in endpoints if name in names or name not in opposite]

    sources, targets = resolve_side(rule.sources, rule.targets), resolve_side(rule.targets, rule.sources)
    return [(source, target) for source in sources for target in targets if source != target]


def affected_boards(rule: LinkRule, boards: Iterable[str]) -> tuple[set[str], set[str]]:
    """For rules on connections, returns the boards whose uplink is affected and those whose downlink is.

    One connection carries all of a board's pairs, so only named boards count; a "*" opposite a name adds none.
    """
    all_boards = set(boards)

    def resolve_side(names: tuple[str, ...], opposite: tuple[str, ...]) -> set[str]:
        if WILDCARD in names and not (set(opposite) & all_boards):
            return all_boards
        return set(names) & all_boards

    return resolve_side(rule.sources, rule.targets), resolve_side(rule.targets, rule.sources)


def are_all_resets(rules: Sequence[LinkRule]) -> bool:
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
        messages: Mapping[int, MessageRow],
        seed: int = 0,
        has_body: Callable[[bytes, str], bool] = lambda _payload, _pattern: False,
    ) -> None:
        self._has_body = has_body
        self.has_link: Callable[[str, str], bool] = lambda _source, _target: True  # other pairs get no counters
        self.boards = tuple(boards)
        self._messages = messages
        self._seed = seed
        self._rules: dict[str, ActiveRule] = {}
        self._rules_by_pair: dict[tuple[str, str], list[tuple[ActiveRule, RulePairState]]] = {}

    def parse_rules(self, rules_json: Iterable[Mapping[str, Any]]) -> list[LinkRule]:
        """A rule may bring the rows of its own `messages`. They replace those of an earlier run's protocol."""
        rules = []
        for rule_json in rules_json:
            values = dict(rule_json)
            for kind, name, declaration in values.pop("messages", ()):
                other_rows = {row[0]: row for row in self._messages.values() if row[1] != name}
                self._messages = {**other_rows, kind: (kind, name, declaration)}
            rules.append(parse_rule(values, self.boards, self._messages))
        return rules

    def apply(self, rules: Iterable[LinkRule]) -> None:
        """Sets rules. A rule with an existing id replaces the old one, and its counts start from zero."""
        kind_by_name = {row[1]: kind for kind, row in self._messages.items()}
        for rule in rules:
            active = ActiveRule(rule, frozenset(kind_by_name[kind] for kind in rule.kinds))
            for source, target in self._pairs_for_rule(rule):
                if self.has_link(source, target):
                    active.pairs[source, target] = RulePairState()
            self._rules[rule.id] = active
        self._rebuild_pair_index()

    def _pairs_for_rule(self, rule: LinkRule) -> list[tuple[str, str]]:
        if rule.action not in CONNECTION_ACTIONS:
            return expand_to_pairs(rule, self.boards)
        up, down = affected_boards(rule, self.boards)
        return [(board, HOST) for board in sorted(up)] + [(HOST, board) for board in sorted(down)]

    def clear(self, ids: Iterable[str] | None) -> list[str]:
        """Lifts these rules, or all. Returns the ids of those that were in effect."""
        lifted = [rule_id for rule_id in (list(self._rules) if ids is None else ids) if rule_id in self._rules]
        for rule_id in lifted:
            for deliver in self._rules.pop(rule_id).kept_copies:
                deliver()
        self._rebuild_pair_index()
        return lifted

    def keep_copies(self, verdict: MessageVerdict, deliver: Callable[[], object]) -> None:
        """Calls `deliver` for each copy that the verdict keeps, as soon as its rule is lifted."""
        for rule_id in verdict.keeping_rules:
            kept_copies = self._rules[rule_id].kept_copies
            if len(kept_copies) < MAX_HELD_BY_RULE:
                kept_copies.append(deliver)

    def rule_ids(self) -> set[str]:
        return set(self._rules)

    def list_amounts(self, action: str) -> list[float]:
        rules = (active.rule for active in self._rules.values())
        return [rule.amount for rule in rules if rule.action == action and rule.amount]

    def _rebuild_pair_index(self) -> None:
        self._rules_by_pair = {}
        for active in self._rules.values():
            if active.rule.action not in CONNECTION_ACTIONS:
                for pair, state in active.pairs.items():
                    self._rules_by_pair.setdefault(pair, []).append((active, state))

    def covers_pair(self, source: str, target: str) -> bool:
        return (source, target) in self._rules_by_pair

    def drops(self, source: str, target: str) -> bool:
        """Whether a `drop` rule covers the pair. For traffic that no filter applies to; counts nothing."""
        return any(active.rule.action == "drop" for active, _state in self._rules_by_pair.get((source, target), ()))

    def count_if_dropped(self, source: str, target: str) -> bool:
        """Like `drops`, and counts a message for each such rule."""
        self.count_affected_connection("drop", source, target)
        return self.drops(source, target)

    def covered_pairs(self) -> frozenset[tuple[str, str]]:
        """Returns the directed pairs that any message rule covers."""
        return frozenset(self._rules_by_pair)

    def fully_covered_pairs(self) -> set[tuple[str, str]]:
        """Returns the pairs for which a rule applies to every message, regardless of its content or position."""
        unconditional = [
            active for active in self._rules.values() if not active.inspects_payload and active.rule.nth is None
        ]
        return {pair for active in unconditional for pair in active.pairs if pair in self._rules_by_pair}

    @property
    def has_message_rules(self) -> bool:
        """True if any rule applies to messages."""
        return bool(self._rules_by_pair)

    def evaluate_message(
        self, source: str, target: str, payload: bytes, size: int, now_s: float, seen_rules: set[str] | None = None
    ) -> MessageVerdict | None:
        """Returns the verdict on a message of `size` bytes, or None if no rule matches. Skips `seen_rules`."""
        entries = self._rules_by_pair.get((source, target))
        if entries is None:
            return None
        verdict: MessageVerdict | None = None
        header: tuple[int, int | None] | None = None
        for active, state in entries:
            if seen_rules is not None and active.rule.id in seen_rules:
                continue
            if active.inspects_payload and header is None:
                header = read_kind_and_height(payload, self._messages)
            is_random = active.rule.action == "loss" or active.rule.jitter_ms
            if state.random is None and is_random:  # late, since most pairs of many boards are idle
                state.random = random.Random(f"{self._seed} {active.rule.id} {source} {target}")
            pattern = active.rule.body
            has_other_body = pattern is not None and not self._has_body(payload, pattern)
            if has_other_body or not self._count_candidate_and_match(active, state, header):
                state.passed_count += 1
                continue
            state.matched_count += 1
            verdict = verdict or MessageVerdict()
            self._add_rule_effect(verdict, active.rule, state, size, now_s)
        return verdict

    @staticmethod
    def _count_candidate_and_match(
        active: ActiveRule, state: RulePairState, header: tuple[int, int | None] | None
    ) -> bool:
        if header is not None and active.inspects_payload:
            kind, height = header
            if active.kinds and kind not in active.kinds:
                return False
            if active.rule.height is not None and height != active.rule.height:
                return False
        state.candidate_count += 1
        if active.rule.nth is not None and state.candidate_count != active.rule.nth:
            return False
        if state.random is not None and active.rule.action == "loss":
            return state.random.random() * 100.0 < (active.rule.amount or 0.0)
        return True

    @staticmethod
    def _add_rule_effect(
        verdict: MessageVerdict, rule: LinkRule, state: RulePairState, size: int, now_s: float
    ) -> None:
        if rule.action in ("drop", "loss"):
            verdict.drop = True
            verdict.dropping_rules += (rule.id,)
        elif rule.action == "hold":
            verdict.holding_rules = (verdict.holding_rules or set()) | {rule.id}
        elif rule.action == "duplicate" and rule.keeps_copies:
            verdict.keeping_rules += (rule.id,) * (1 if rule.amount is None else int(rule.amount))
        elif rule.action == "duplicate" and rule.late_ms:
            verdict.late_copies_ms += (rule.late_ms,) * (1 if rule.amount is None else int(rule.amount))
        elif rule.action == "duplicate":
            verdict.copies += 1 if rule.amount is None else int(rule.amount)
        elif rule.action == "delay" and state.random is not None:
            delay_ms = draw_delay_ms(rule.amount or 0.0, rule.jitter_ms, rule.distribution, state.random)
            verdict.delay_s += delay_ms / 1000.0
            verdict.overtakes |= rule.overtakes
        elif rule.action == "delay":
            verdict.delay_s += (rule.amount or 0.0) / 1000.0
        elif rule.action == "bandwidth" and rule.amount:
            state.free_at_s = max(state.free_at_s, now_s) + size / rule.amount
            verdict.delay_s += state.free_at_s - now_s

    # Stalls and resets.

    def boards_affected_by(self, action: str) -> tuple[set[str], set[str]]:
        """Returns the boards whose uplink, and those whose downlink, a rule with this action covers."""
        up: set[str] = set()
        down: set[str] = set()
        for active in self._rules.values():
            if active.rule.action == action:
                rule_up, rule_down = affected_boards(active.rule, self.boards)
                up |= rule_up
                down |= rule_down
        return up, down

    def count_affected_connection(self, action: str, source: str, target: str) -> None:
        """Records that a connection was stalled, reset or refused."""
        for active in self._rules.values():
            if active.rule.action == action and (source, target) in active.pairs:
                active.pairs[source, target].matched_count += 1

    def counts(self, ids: Collection[str] | None = None) -> list[dict[str, Any]]:
        return [
            {
                "rule": rule_id,
                "source": source,
                "target": target,
                "matched": state.matched_count,
                "passed": state.passed_count,
            }
            for rule_id, active in self._rules.items()
            if ids is None or rule_id in ids
            for (source, target), state in active.pairs.items()
        ]


# The first byte of a CBOR unsigned integer -> the integer's size in bytes.
_CBOR_INTEGER_SIZES = {**dict.fromkeys(range(24), 1), 24: 2, 25: 3, 26: 5, 27: 9}


def read_kind_and_height(payload: bytes, messages: Mapping[int, MessageRow]) -> tuple[int, int | None]:
    """Returns (kind, height or None) of a protocol message. The kind is 0 if the bytes do not start like one."""
    try:
        length, offset = _locate_kind(payload)
        if length <= KIND_INDEX:
            return 0, None
        kind, offset = payload[offset], offset + 1
        if kind > 23:
            kind, offset = _read_cbor_head(payload, offset - 1, CBOR_UNSIGNED)
        row = messages.get(kind)
        if row is None or not row[2].startswith(HEIGHT_FIELDS) or length <= KIND_INDEX + 1:
            return kind, None
        return kind, _read_cbor_head(payload, offset, CBOR_UNSIGNED)[0]
    except (_ForeignMessageError, KeyError, IndexError):
        return 0, None


def message_content(payload: bytes) -> bytes:
    """Returns a protocol message's encoded kind and fields, which a resend does not change; empty for other data."""
    try:
        return payload[_locate_kind(payload)[1] :]
    except (_ForeignMessageError, KeyError, IndexError):
        return b""


def leading_message_integers(payload: bytes, count: int) -> tuple[int, ...]:
    """Returns up to `count` integers from the start of `message_content(payload)`. The first is the kind."""
    integers: list[int] = []
    try:
        _length, offset = _locate_kind(payload)
        for _field in range(count):
            number, offset = _read_cbor_head(payload, offset, CBOR_UNSIGNED)
            integers.append(number)
    except (_ForeignMessageError, KeyError, IndexError):
        pass
    return tuple(integers)


def _locate_kind(payload: bytes) -> tuple[int, int]:
    """Returns (array length, offset of the kind). May raise _ForeignMessageError, KeyError or IndexError."""
    length, offset = payload[0] - (CBOR_ARRAY << 5), 1
    if not 0 <= length < 24:
        length, offset = _read_cbor_head(payload, 0, CBOR_ARRAY)
    for _field in range(min(length, KIND_INDEX)):
        offset += _CBOR_INTEGER_SIZES[payload[offset]]
    return length, offset


def _read_cbor_head(data: bytes, offset: int, major: int) -> tuple[int, int]:
    """Returns (value, offset after it) of the CBOR head at `offset`, which must have this major type."""
    if offset >= len(data) or data[offset] >> 5 != major or data[offset] & 31 > 27:
        raise _ForeignMessageError
    additional_info = data[offset] & 31
    if additional_info < 24:
        return additional_info, offset + 1
    end = offset + 1 + (1 << (additional_info - 24))
    if end > len(data):
        raise _ForeignMessageError
    return int.from_bytes(data[offset + 1 : end], "big"), end


class _ForeignMessageError(Exception):
    """The bytes are not a message of Brownout's firmware."""
