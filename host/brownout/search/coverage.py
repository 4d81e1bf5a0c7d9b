"""Describes the coverage of a simulated run as a set of integers, identical for the same run on every machine.

    coverage_states(history)  ->  frozenset({81723.., 5503.., ..})

A state contains no times or heights, so that other runs can reach it too. There are five kinds:

- decisions: pairs of consecutive steps of a board in one decision, and whether its vote or round changed; also the
  steps at which the boards ended;
- boards: when a board reports on itself (it boots, is admitted, copies a state, ..), what each other board last
  reported, and which of the two is behind;
- data: three consecutive events for a key on a board;
- event fields: small numbers and None;
- clients: how operations ended, which reveals limits such as `busy` and `full`.

States are derived from events and the protocols' vote rows, so custom protocols have states too, and measuring does not
affect a run. Must not judge a run.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from hashlib import blake2b
from typing import Any

from ..history.types import BoardEvent, History
from ..protocols.registry import vote_steps_by_event
from ..protocols.votes import DECISION, HEIGHT_SUBJECT, REPORTER, VoteStep

STATE_BYTES = 6  # so that a state fits in a JSON number, which is exact only up to 2**53
SMALL_NUMBER_LIMIT = 8  # numbers from this one up are treated alike
MAX_HEIGHT_GAP = 2  # height differences from this one up are treated alike
MAX_VALUE_COUNT = 3
DATA_FIELDS = frozenset(("key", "client", "request"))  # an event with such a field is about client data, not the board
IGNORED_EVENT_KINDS = frozenset(
    ("file", "digest", "flight", "metrics", "described", "lost_events", "left_out", "newer", "rejected")
)
# how a vote's value relates to the board's previous vote
VOTE_RELATIONS = NO_VALUE, FIRST_VALUE, SAME_VALUE, OTHER_VALUE = range(4)
NO_STEP = -1, 0

CoverageState = tuple[Any, ...]
EventsByKind = Mapping[str, Sequence[BoardEvent]]


def coverage_states(history: History) -> frozenset[int]:
    steps_by_kind = vote_steps_by_event(history.plan)
    events_by_kind: dict[str, list[BoardEvent]] = defaultdict(list)
    for event in history.events:
        events_by_kind[event.kind].append(event)
    states: set[CoverageState] = {
        ("answer", operation.operation, operation.outcome.value, operation.status) for operation in history.operations
    }
    states.update(_decision_coverage_states(history.events, steps_by_kind))
    states.update(_board_coverage_states(events_by_kind, steps_by_kind))
    states.update(_data_coverage_states(history.events, events_by_kind, steps_by_kind))
    states.update(_field_coverage_states(events_by_kind))
    return frozenset(map(_state_hash, states))


@lru_cache(1 << 16)
def _state_hash(state: CoverageState) -> int:
    """Hashes a state's text. Python's built-in string hash would differ between processes."""
    return int.from_bytes(blake2b(repr(state).encode(), digest_size=STATE_BYTES).digest(), "big")


def _decision_coverage_states(
    events: Sequence[BoardEvent], steps_by_kind: Mapping[str, VoteStep]
) -> Iterator[CoverageState]:
    """Yields the states of all decisions, finished or not."""
    fields_by_kind = {
        kind: (kind_index, *_step_field_names(step))
        for kind_index, (kind, step) in enumerate(sorted(steps_by_kind.items()))
    }
    # subject -> board -> (its last step, that step's round)
    last_steps: dict[Any, dict[str, tuple[int, int]]] = defaultdict(dict)
    last_votes: dict[Any, Any] = {}
    values_by_subject: dict[Any, set[Any]] = defaultdict(set)
    step_transitions: set[tuple[int, int, bool, bool]] = set()
    for event in events:
        kind = fields_by_kind.get(event.kind)
        if kind is None:
            continue
        kind_index, subject_field, part_field, round_field, value_field = kind
        fields, board = event.fields, event.board
        subject = (
            fields[subject_field]
            if type(subject_field) is str
            else tuple([fields.get(name, board) for name in subject_field])
        )
        value = board if value_field == REPORTER else fields[value_field] if value_field else True
        if value is None:
            relation = NO_VALUE
        else:
            previous_vote = last_votes.get((board, subject))
            relation = SAME_VALUE if previous_vote == value else FIRST_VALUE if previous_vote is None else OTHER_VALUE
            if relation != SAME_VALUE:
                last_votes[board, subject] = value
                values_by_subject[subject].add(value)
        step = (kind_index * SMALL_NUMBER_LIMIT + (_to_small_number(fields[part_field]) if part_field else 0)) * len(
            VOTE_RELATIONS
        ) + relation
        current_round = fields[round_field] if round_field else 0
        last_step_by_board = last_steps[subject]
        previous_step, previous_round = last_step_by_board.get(board, NO_STEP)
        step_transitions.add(
            (previous_step // len(VOTE_RELATIONS), step, current_round != 0, current_round != previous_round)
        )
        last_step_by_board[board] = step, current_round
    for transition in step_transitions:
        yield ("steps", *transition)
    for subject, last_step_by_board in last_steps.items():
        yield (
            "decision",
            min(len(values_by_subject[subject]), MAX_VALUE_COUNT),
            *sorted({step for step, _ in last_step_by_board.values()}),
        )


def _to_small_number(value: Any) -> int:
    """Maps a value to a number below SMALL_NUMBER_LIMIT. Custom protocols may name the parts of a step with strings."""
    return min(value, SMALL_NUMBER_LIMIT - 1) if type(value) is int else _state_hash((value,)) % SMALL_NUMBER_LIMIT


def _step_field_names(step: VoteStep) -> tuple[str | tuple[str, ...], str | None, str, str]:
    """The names of the fields to read: (subject, part of the step, round, value)."""
    has_single_subject = len(step.subject) == 1 and step.subject[0] != REPORTER
    value = "" if step.value.startswith("=") else step.value
    return step.subject[0] if has_single_subject else step.subject, step.name_suffix_field, step.round, value


def _board_coverage_states(
    events_by_kind: EventsByKind, steps_by_kind: Mapping[str, VoteStep]
) -> Iterator[CoverageState]:
    """Yields board states: each report paired with every board's previous report, and which board is behind."""
    decision_kinds = [
        kind for kind, step in steps_by_kind.items() if step.name == DECISION and step.subject == HEIGHT_SUBJECT
    ]
    report_kinds = [
        kind
        for kind in events_by_kind
        if kind not in steps_by_kind
        and kind not in IGNORED_EVENT_KINDS
        and DATA_FIELDS.isdisjoint(events_by_kind[kind][0].fields)
    ]
    boot_events = events_by_kind.get("boot", ())
    boot_times_ns = {(event.board, event.boot): event.received_ns - event.now_ms * 1_000_000 for event in boot_events}

    def event_order(event: BoardEvent) -> tuple[int, str, int, int]:
        boot_ns = boot_times_ns.get((event.board, event.boot), 0)
        return boot_ns + event.now_ms * 1_000_000, event.board, event.boot, event.sequence

    heights: dict[str, int] = {}
    last_reports: dict[str, str] = {}
    for event in sorted(
        (event for kind in (*decision_kinds, *report_kinds) for event in events_by_kind.get(kind, ())), key=event_order
    ):
        board, kind = event.board, event.kind
        if kind in decision_kinds:
            if type(event.fields["height"]) is int:
                heights[board] = event.fields["height"]
            continue
        board_height = heights.get(board, 0)
        yield ("after", last_reports.get(board), kind)
        for other_board, other_kind in last_reports.items():
            if other_board != board:
                height_gap = heights.get(other_board, 0) - board_height
                yield (
                    "beside",
                    kind,
                    other_kind,
                    -MAX_HEIGHT_GAP
                    if height_gap < -MAX_HEIGHT_GAP
                    else MAX_HEIGHT_GAP
                    if height_gap > MAX_HEIGHT_GAP
                    else height_gap,
                )
        last_reports[board] = kind


def _data_coverage_states(
    events: Sequence[BoardEvent], events_by_kind: EventsByKind, steps_by_kind: Mapping[str, VoteStep]
) -> Iterator[CoverageState]:
    keyed_kinds = {
        kind
        for kind, kind_events in events_by_kind.items()
        if kind not in steps_by_kind and "key" in kind_events[0].fields
    }
    recent_events: dict[tuple[str, Any], tuple[Any, Any]] = {}
    for event in events:
        if event.kind in keyed_kinds:
            fields = event.fields
            board_and_key = event.board, fields["key"]
            first, second = recent_events.get(board_and_key, (None, None))
            third = event.kind, fields.get("value") is None, fields.get("status")
            recent_events[board_and_key] = second, third
            yield ("datum", first, second, third)


def _field_coverage_states(events_by_kind: EventsByKind) -> Iterator[CoverageState]:
    for kind, events in events_by_kind.items():
        if kind in IGNORED_EVENT_KINDS:
            continue
        event_fields = [event.fields for event in events]
        for name in event_fields[0]:
            for value in {fields.get(name) for fields in event_fields}:
                if value is None:
                    yield ("field", kind, name, None)
                elif isinstance(value, int) and value < SMALL_NUMBER_LIMIT:
                    # The cache treats True and 1 as equal, but their text differs.
                    yield ("field", kind, name, int(value))
