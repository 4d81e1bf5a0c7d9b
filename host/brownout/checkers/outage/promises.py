"""Compares the values that a board finds after each boot with those it had promised, found or been asked to keep.

    about = habits([events of b1, events of b2])
    for look in looks(events of b1, about):
        look.lost, look.unsure

After a boot, the board must find the last value of each key. Another value is correct only if it was being written when
the power went off. That is known if the board announced it (`saving KEY VALUE`), if the host had asked for it, or if it
fits the key's pattern, as when a counter has grown. This module must not know where the events come from, or how a
check uses the results.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from ...history.types import BoardEvent

HALF = "half promised"  # a line torn by a power cut: not a promise, but the board had stored the value
LOOKED_AT = ("power", "boot", "asked", "saving", "promised", HALF, "found", "forgot", "works")
SAID = ("saving", "promised", "found")
HEARD_WITHIN_NS = 2_000_000_000  # a serial line may arrive this long after a message that was sent later
NUMBER = re.compile(r"-?\d+(?:\.\d+)?")
LEAP = 10  # a counter cannot plausibly jump by more than this many times its largest rise in one boot
SELDOM = 10  # a number that rises this many times more often than it falls is a counter that overflows
COMES_AGAIN = "its values repeat, so this one may be old or new"
NEW_WORDS = "it may have been written just then"


@dataclass
class Habit:
    """The pattern of one key's values, learned from everything that the boards of a run report about it.

    promised: how often a value was promised. asked: how often the host had asked for that value first.
    forms: the promised values, with every number replaced by 0.
    rose, fell: how often a number went up or down. most: its largest rise within one boot.
    after: value -> counts of the values that followed it.
    """

    promised: int = 0
    asked: int = 0
    is_found: bool = False
    is_announced: bool = False
    comes_again: bool = False
    rose: int = 0
    fell: int = 0
    most: float = 0.0
    forms: set[str] = field(default_factory=set)
    after: dict[str, Counter[str]] = field(default_factory=dict)

    def learn(self, values: dict[str, None], value: str) -> None:
        """Learns from one promise. values: the key's earlier values since its last loss, the most recent last."""
        self.promised += 1
        self.forms.add(_form(value))
        last = next(reversed(values), value)
        if value != last:
            self.comes_again = self.comes_again or value in values
            if _are_numbers(value, last):
                self.rose += float(value) > float(last)
                self.fell += float(value) < float(last)
        values.pop(value, None)
        values[value] = None

    def is_next(self, value: str, last: str) -> bool:
        """Whether `value` always follows `last`, as in a cycle of modes. Two that alternate are ambiguous: False."""
        after, later = (self.after.get(one, Counter[str]()) for one in (last, value))
        return len(after) == 1 and after[value] > 1 and last not in later


def habits(boards: Iterable[Iterable[BoardEvent]]) -> dict[str, Habit]:
    """Learns the Habit of each key. boards: for each board, its events of the LOOKED_AT kinds, in order."""
    about: dict[str, Habit] = {}
    for events in boards:
        before: dict[str, dict[str, None]] = {}  # key -> its values before the last boot, the most recent last
        values: dict[str, dict[str, None]] = {}
        first: dict[str, str] = {}  # key -> its first value since the last boot; `said` has the last one promised
        said: dict[str, str] = {}
        asked: list[str] = []
        for event in events:
            if event.kind == "boot":
                before, values, first, said = {**before, **values}, {}, {}, {}
            elif event.kind == "asked":
                asked.append(event.fields["text"])
            elif event.kind in SAID:
                key, value = event.fields["key"], event.fields["value"]
                habit = about.setdefault(key, Habit())
                if event.kind == "saving":
                    habit.is_announced = True
                elif event.kind == "found":
                    habit.is_found = True
                    earlier = before.get(key, {})
                    values[key] = earlier if next(reversed(earlier), None) == value else {value: None}
                else:
                    habit.learn(values.setdefault(key, {}), value)
                    if (last := said.get(key, value)) != value:
                        habit.after.setdefault(last, Counter())[value] += 1
                    said[key] = value
                    left = _open(asked, value)
                    habit.asked += len(left) < len(asked)
                    asked = left
                if event.kind != "saving" and _are_numbers(value, first.setdefault(key, value)):
                    habit.most = max(habit.most, float(value) - float(first[key]))
    return about


def _form(value: str) -> str:
    return NUMBER.sub("0", value)


def _are_numbers(*values: str) -> bool:
    return all(NUMBER.fullmatch(value) for value in values)


def _open(asked: list[str], value: str) -> list[str]:
    """The requests that are still open: those after the last one that this value fulfils."""
    met = [place for place, text in enumerate(asked) if _names(text, value)]
    return asked[met[-1] + 1 :] if met else asked


def _names(text: str, value: str) -> bool:
    return bool(value) and re.search(rf"(?<!\w){re.escape(value)}(?!\w)", text) is not None


@dataclass(frozen=True)
class Look:
    """The result of comparing one key after a boot.

    last: the event with the value that the board should have found.
    at: the line that reports what it found, or the sign of work if it began to work without such a line.
    went_ns: when the power went off. unsure: if it cannot be decided whether the value was lost, the reason.
    """

    last: BoardEvent
    at: BoardEvent
    went_ns: int
    lost: bool
    unsure: str = ""


@dataclass
class Known:
    """The tracked state of one key on one board.

    last: the last value that was promised or found. due: the same, while the current boot has yet to find it.
    earlier: the values from before this boot, back to the last loss. since: the values since this boot.
    writes: the writes that the board has announced since `last`. writing: the same when the power went off.
    half: the start of the last promise, if a power cut tore that line.
    """

    last: BoardEvent
    due: BoardEvent | None = None
    earlier: set[str] = field(default_factory=set)
    since: list[str] = field(default_factory=list)
    writes: list[str] = field(default_factory=list)
    writing: list[str] = field(default_factory=list)
    half: str = ""

    def start(self) -> None:
        if self.due is None:  # otherwise the previous boot ended before it reported anything
            self.writing = []
        self.due = self.last
        self.earlier.update(self.since)
        self.writing += self.writes
        self.since, self.writes = [], []

    def note(self, event: BoardEvent) -> None:
        self.last = event
        self.since.append(event.fields["value"])
        self.writes.clear()
        self.half = ""

    def compare(self, found: str, habit: Habit, asked: list[str]) -> tuple[bool, str]:
        """Returns (whether this value means that data was lost, the reason if that cannot be decided)."""
        assert self.due is not None
        last = self.due.fields["value"]
        if found == last or found in self.writing + self.since or (self.half and found.startswith(self.half)):
            return False, ""
        counts_by_itself = habit.rose > 0 and not habit.fell and 2 * habit.asked < habit.promised
        if not counts_by_itself and any(_names(text, found) for text in asked):
            return False, ""
        are_numbers = _are_numbers(found, last)
        has_grown = are_numbers and float(found) > float(last)
        if not has_grown and (habit.is_announced or not habit.promised):
            return True, ""
        if found in self.earlier:
            unsure = habit.comes_again and not habit.is_next(found, last)
            return not habit.comes_again, COMES_AGAIN if unsure else ""
        if are_numbers:
            step = float(found) - float(last)
            if habit.fell:  # a counter that loads nearly erased cells soon overflows, but is still a counter
                return habit.rose > SELDOM * habit.fell and step > LEAP * habit.most, ""
            return habit.rose > 0 and not 0 < step <= LEAP * habit.most, ""
        if _form(found) in habit.forms:
            return False, ""
        has_new_words = 1 < habit.promised < 2 * len(habit.forms)  # then an unknown value is no surprise
        return (False, NEW_WORDS) if has_new_words else (True, "")


def looks(
    events: Iterable[BoardEvent], about: Mapping[str, Habit], tells_within_ns: int = HEARD_WITHIN_NS
) -> Iterator[Look]:
    """Yields a Look for each key that a board found, or failed to find, after a boot.

    events: one board's events of the LOOKED_AT kinds, in order.
    tells_within_ns: how long after its first sign of work the board may still report what it found.
    """
    known: dict[str, Known] = {}
    asked: list[str] = []
    went_ns = works_ns = 0
    is_heard, has_defaults = True, False  # whether this boot was seen in full, and whether it found no data
    for event in events:
        if event.kind == "power" and not event.fields["there"]:
            went_ns = event.received_ns
        elif event.kind == "boot":
            works_ns, is_heard, has_defaults = 0, not event.fields.get("unheard"), False
            for one in known.values():
                one.start()
        elif event.kind == "asked":
            asked.append(event.fields["text"])
        elif event.kind in ("forgot", "works"):
            has_defaults = has_defaults or event.kind == "forgot"
            works_ns = works_ns or event.received_ns
            within_ns = tells_within_ns if event.channel == "serial" else HEARD_WITHIN_NS
            if event.kind == "works" and not (is_heard and event.received_ns - works_ns >= within_ns):
                continue
            for key, one in list(known.items()):
                if one.due is not None and (event.kind == "forgot" or about[key].is_found):
                    yield Look(one.due, event, went_ns, True)
                    known.pop(key)
                    if one.since:  # continue from the values since this boot
                        known[key] = Known(one.last, since=one.since)
                one.due = None
        elif event.kind == "saving" and event.fields["key"] in known:
            known[event.fields["key"]].writes.append(event.fields["value"])
        elif event.kind == HALF and event.fields["key"] in known:
            known[event.fields["key"]].half = event.fields["value"]
        elif event.kind in ("promised", "found"):
            key, value = event.fields["key"], event.fields["value"]
            one = known.get(key, Known(event))
            if event.kind == "found" and one.due is not None:
                lost, unsure = one.compare(value, about[key], asked)
                yield Look(one.due, event, went_ns, lost, unsure)
                one.due = None
                if lost:
                    one.earlier.clear()
            asked = _open(asked, value)
            if event.kind == "promised" or not (has_defaults or one.since):  # some boards report a find twice
                known[key] = one
                one.note(event)
