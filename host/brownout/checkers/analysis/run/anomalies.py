"""Finds anomalies in a run, even if no check failed.

These are states that differ, registers out of range, contradicting votes, runaway clocks, and boards that lost power or
fell silent without a planned fault. An anomaly is a place to look, not a verdict: a planned fault may have caused it.
Anything that lost or late messages can explain is not an anomaly. This module must not judge a run.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ....history.manifest import Manifest
from ....history.types import BoardEvent, History
from ..timeline.clocks import MAX_DRIFT_PPM, first_send_times, group_events_by_boot
from .run import Run

DIVERGENT_DIGEST = "divergent digest"
OUT_OF_RANGE = "register out of range"
CONTRADICTING_VOTES = "contradicting votes"
RUNAWAY_CLOCK = "clock runs away"
MAX_LISTED_ANOMALIES = 100  # anomalies listed per run; `count` includes all of them

CLOCK_SLACK_NS = 50_000_000  # the clock error allowed on top of MAX_DRIFT_PPM before a clock counts as runaway
BREAKER_OPEN = 1  # a state of the `breaker` event; protocols/breaker defines it, and the causes below
BREAKER_ANOMALIES = {
    2: (DIVERGENT_DIGEST, "a voter has another state"),
    5: (OUT_OF_RANGE, "a register has left its range"),
}
STATUS_OK = 0  # status of a command that was carried out
# Events in which a board reports its own votes -> the fields that identify one vote, which may have only one value.
VOTE_KEY_FIELDS: Mapping[str, tuple[str, ...]] = {
    "prevoted": ("height", "round"),
    "precommitted": ("height", "round"),
    "byzantine_proposed": ("height", "view"),
    "byzantine_voted": ("height", "view", "phase"),
}
RELAYED_VOTE_KINDS = ("byzantine_heard", "contradiction")  # events that report the votes of other boards
APPLIED_KINDS = ("applied", "byzantine_applied")


@dataclass(frozen=True)
class Anomaly:
    """board: the suspect; if several boards differ, the last one to report. evidence: the events that show it."""

    kind: str
    board: str
    at_ns: int
    detail: str
    evidence: tuple[BoardEvent, ...]

    def to_json(self) -> dict[str, Any]:
        return {
            "kind": self.kind,
            "board": self.board,
            "at_s": round(self.at_ns / 1e9, 6),
            "detail": self.detail,
            "evidence": [event.reference() for event in self.evidence],
        }


def find_anomalies(history: History, run: Run | None = None) -> list[Anomaly]:
    """Every anomaly of a run, the earliest first. run: the history's index, if the caller has it."""
    events = history.received()
    anomalies = [
        *_find_divergent_digests(events),
        *_find_open_breakers(events),
        *_find_out_of_range_writes(events, Manifest.of(history).checks.get("ranges", {})),
        *_find_contradicting_votes(events, history.board_names()),
        *_find_runaway_clocks(history),
        *(
            Anomaly(incident.kind, incident.board, incident.from_ns, incident.detail, incident.evidence)
            for incident in (run or Run(history)).unplanned
        ),
    ]
    return sorted(anomalies, key=lambda anomaly: (anomaly.at_ns, anomaly.kind, anomaly.board))


def anomaly_metrics(history: History, run: Run | None = None) -> dict[str, Any]:
    """The metric `anomalies` of verdict.json: a count per kind, and the first MAX_LISTED_ANOMALIES anomalies."""
    piece = history.piece
    anomalies = [anomaly for anomaly in find_anomalies(history, run) if piece.has(anomaly.at_ns)]
    counts = piece.add_up("anomaly kinds", Counter(anomaly.kind for anomaly in anomalies))
    entries = [anomaly.to_json() for anomaly in anomalies[:MAX_LISTED_ANOMALIES]]
    return {
        "count": counts.total(),
        "kinds": dict(sorted(counts.items())),
        "found": piece.add_up("anomalies", entries, lambda earlier, later: (earlier + later)[:MAX_LISTED_ANOMALIES]),
    }


def _find_divergent_digests(events: Iterable[BoardEvent]) -> Iterator[Anomaly]:
    """Yields digests that differ from the first one reported for the same protocol and height."""
    first_digests: dict[tuple[str, int], BoardEvent] = {}
    for event in events:
        if event.kind != "digest" or not event.fields["height"]:
            continue
        protocol, height = event.fields["protocol"], event.fields["height"]
        reference = first_digests.setdefault((protocol, height), event)
        if event.fields["digest"] != reference.fields["digest"]:
            detail = f"{protocol} at height {height}: {event.fields['digest']}, on {reference.board} "
            detail += str(reference.fields["digest"])
            yield Anomaly(DIVERGENT_DIGEST, event.board, event.received_ns, detail, (reference, event))


def _find_open_breakers(events: Iterable[BoardEvent]) -> Iterator[Anomaly]:
    """Yields an anomaly for each breaker that a board opened because its own state was wrong."""
    for event in events:
        if (
            event.kind == "breaker"
            and event.fields["state"] == BREAKER_OPEN
            and event.fields["cause"] in BREAKER_ANOMALIES
        ):
            kind, reason = BREAKER_ANOMALIES[event.fields["cause"]]
            detail = f"the board's breaker is open at height {event.fields['height']}: {reason}"
            yield Anomaly(kind, event.board, event.received_ns, detail, (event,))


def _find_out_of_range_writes(events: Iterable[BoardEvent], ranges: Mapping[str, Any]) -> Iterator[Anomaly]:
    """Yields each write that is outside its register's range once, however many boards applied it."""
    seen_write_ids: set[tuple[Any, ...]] = set()
    for event in events if ranges else ():
        if event.kind not in APPLIED_KINDS or event.fields["status"] != STATUS_OK or event.fields["value"] is None:
            continue
        key, value = event.fields["key"], event.fields["value"]
        write_id = (event.kind, event.fields["height"], event.fields["client"], event.fields["request"])
        if key not in ranges or write_id in seen_write_ids:
            continue
        seen_write_ids.add(write_id)
        minimum, maximum = ranges[key]
        number = _parse_integer(value)
        if number is None or not minimum <= number <= maximum:
            detail = f"{key} = {value} at height {event.fields['height']}; allowed: {minimum:g} to {maximum:g}"
            yield Anomaly(OUT_OF_RANGE, event.board, event.received_ns, detail, (event,))


def _parse_integer(value: str) -> int | None:
    digits = value.removeprefix("-")
    return int(value) if digits.isascii() and digits.isdigit() else None


def _find_contradicting_votes(events: Iterable[BoardEvent], board_names: Mapping[int, str]) -> Iterator[Anomaly]:
    """Yields cases of one board voting for two values, as reported by any of its own boots or by other boards."""
    votes_by_slot: dict[tuple[Any, ...], dict[Any, BoardEvent]] = defaultdict(dict)
    for event in events:
        if event.kind not in VOTE_KEY_FIELDS and event.kind not in RELAYED_VOTE_KINDS:
            continue
        slot, values = _parse_vote(event, board_names)
        events_by_value = votes_by_slot[slot]
        previous_count = len(events_by_value)
        for value in values:
            events_by_value.setdefault(value, event)
        if len(events_by_value) > 1 and previous_count < 2:  # one anomaly per vote
            # one event may hold both values
            evidence = tuple({id(vote): vote for vote in events_by_value.values()}.values())
            slot_text = ", ".join([slot[1], *(f"{name} {number}" for name, number in slot[2:])])
            detail = f"{slot_text}: {' and '.join(str(value) for value in sorted(events_by_value, key=str))}"
            yield Anomaly(CONTRADICTING_VOTES, slot[0], event.received_ns, detail, evidence)


def _parse_vote(event: BoardEvent, board_names: Mapping[int, str]) -> tuple[tuple[Any, ...], tuple[Any, ...]]:
    """(slot, values), as in (("b1", "prevoted", ("height", 7), ("round", 0)), (value,))."""
    fields = event.fields
    voter = (
        board_names.get(fields["board"], f"board {fields['board']}")
        if event.kind in RELAYED_VOTE_KINDS
        else event.board
    )
    values = tuple(fields[name] for name in ("value_id", "first", "second") if name in fields)
    height = ("height", fields["height"])
    if "round" in fields:
        return (voter, event.kind, height, ("round", fields["round"])), values
    return (voter, "byzantine", height, ("view", fields["view"]), ("phase", fields.get("phase", 0))), values


# (ns, event): the earliest or latest host time at which a board's millisecond count can have begun, given that event.
_ClockBound = tuple[int, BoardEvent]


def _find_runaway_clocks(history: History) -> Iterator[Anomaly]:
    """Yields boots whose millisecond count cannot have run at the speed of the host's clock.

    Each event gives an upper bound on when the count began, because it happened before the host received it. An event
    that names a client's request also gives a lower bound. With a correct clock these bounds never cross.
    """
    send_times = first_send_times(history.operations)
    for events in group_events_by_boot(history.events).values():
        if anomaly := _find_clock_contradiction(events, send_times):
            yield anomaly


def _find_clock_contradiction(events: list[BoardEvent], send_times: Mapping[tuple[Any, Any], int]) -> Anomaly | None:
    lower_bound: _ClockBound | None = None  # the tightest so far
    upper_bound: _ClockBound | None = None
    for event in sorted(events, key=lambda event: event.sequence):
        latest_ns = event.received_ns - event.now_ms * 1_000_000
        if (
            lower_bound is not None
            and lower_bound[0] > latest_ns
            and (anomaly := _detect_crossed_bounds(lower_bound, (latest_ns, event), "ahead"))
        ):
            return anomaly
        fields = event.fields
        if "client" in fields and (sent_ns := send_times.get((fields["client"], fields.get("request")))) is not None:
            earliest_bound = sent_ns - event.now_ms * 1_000_000 - 1_000_000, event
            if upper_bound is not None and (anomaly := _detect_crossed_bounds(earliest_bound, upper_bound, "behind")):
                return anomaly
            if lower_bound is None or earliest_bound[0] > lower_bound[0]:
                lower_bound = earliest_bound
        if upper_bound is None or latest_ns < upper_bound[0]:
            upper_bound = latest_ns, event
    return None


def _detect_crossed_bounds(lower_bound: _ClockBound, upper_bound: _ClockBound, direction: str) -> Anomaly | None:
    """Returns an anomaly if the bounds cross by more than a correct clock's error can explain, otherwise None."""
    excess_ns = lower_bound[0] - upper_bound[0]
    if excess_ns <= CLOCK_SLACK_NS + abs(lower_bound[1].now_ms - upper_bound[1].now_ms) * MAX_DRIFT_PPM:
        return None
    first_event, last_event = sorted((lower_bound[1], upper_bound[1]), key=lambda event: event.sequence)
    excess_ms, board_elapsed_ms = excess_ns // 1_000_000, abs(last_event.now_ms - first_event.now_ms)
    detail = f"at least {excess_ms} ms {direction} after {board_elapsed_ms} ms on its own clock"
    return Anomaly(RUNAWAY_CLOCK, last_event.board, last_event.received_ns, detail, (first_event, last_event))
