"""Compares what a board finds after each start with what it had promised, found before or was asked to keep.

    about = habits([events of b1, events of b2])
    for look in looks(events of b1, about):
        look.lost, look.unsure

A start has to find the last value of each key. Another one is right only if it was being written when power went. The
board says so itself (`saving KEY VALUE`), or the host had asked for it, or it follows from how the key's values go: a
number that grows has grown. Must not know where the events come from, nor what a check makes of them.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from ...history.types import BoardEvent

HALF = "half promised"  # a line that a power cut has torn: no promise, but whoever began to say it had stored that
LOOKED_AT = ("power", "boot", "asked", "saving", "promised", HALF, "found", "forgot", "works")
SAID = ("saving", "promised", "found")
HEARD_WITHIN_NS = 2_000_000_000  # a cable's lines may be read so long after a message that was sent later
NUMBER = re.compile(r"-?\d+(?:\.\d+)?")
LEAP = 10  # times what it counts in its longest life: nobody counts so far beyond a promise
SELDOM = 10  # a number that rises so many times more often than it falls is a counter that overflows
COMES_AGAIN = "its values come again, so that this one may be old or new"
NEW_WORDS = "it may have been written just then"


@dataclass
class Habit:
    """How the values of one key go, by all that the boards of a run say of it.

    promised: how often, and asked: how often after the host had wished for that value. forms: of what was promised,
    without its digits. rose, fell: steps from one number to the next. most: that a number rose in one life.
    after: value -> what came next.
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
        """values: that the key had before without a loss among them, the last one at the end."""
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
        """Whether `value` is what follows, as modes do that come in turns. Of two that alternate nobody can say."""
        after, later = (self.after.get(one, Counter[str]()) for one in (last, value))
        return len(after) == 1 and after[value] > 1 and last not in later


def habits(boards: Iterable[Iterable[BoardEvent]]) -> dict[str, Habit]:
    """boards: the events of each, of LOOKED_AT and in order."""
    about: dict[str, Habit] = {}
    for events in boards:
        before: dict[str, dict[str, None]] = {}  # key -> its values up to the last start, the last one at the end
        values: dict[str, dict[str, None]] = {}
        first: dict[str, str] = {}  # key -> its first value since the last start, and the last that was promised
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
    """What was asked for after the last wish that this value fulfils."""
    met = [place for place, text in enumerate(asked) if _names(text, value)]
    return asked[met[-1] + 1 :] if met else asked


def _names(text: str, value: str) -> bool:
    return bool(value) and re.search(rf"(?<!\w){re.escape(value)}(?!\w)", text) is not None


@dataclass(frozen=True)
class Look:
    """What a start has found of a key.

    last: what it should have found. at: the line that says what it did, or the work that was begun without one.
    went_ns: when power had gone. unsure: why nobody can say whether it was lost.
    """

    last: BoardEvent
    at: BoardEvent
    went_ns: int
    lost: bool
    unsure: str = ""


@dataclass
class Known:
    """One key of a board. last: what it was promised or found to be. due: the same, as long as a start has to find it.

    earlier: the values from before that start, back to the last loss. since: what was promised after it. writes: what
    the board has announced since `last`, writing: the same when power went. half: the beginning of a last promise that
    was torn.
    """

    last: BoardEvent
    due: BoardEvent | None = None
    earlier: set[str] = field(default_factory=set)
    since: list[str] = field(default_factory=list)
    writes: list[str] = field(default_factory=list)
    writing: list[str] = field(default_factory=list)
    half: str = ""

    def start(self) -> None:
        if self.due is None:  # else the life before ended too soon to say anything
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
        """Whether this value means a loss, and why nobody can say, if that is so."""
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
            if habit.fell:  # a counter overflows soon after it has loaded nearly erased cells, and is still a counter
                return habit.rose > SELDOM * habit.fell and step > LEAP * habit.most, ""
            return habit.rose > 0 and not 0 < step <= LEAP * habit.most, ""
        if _form(found) in habit.forms:
            return False, ""
        has_new_words = 1 < habit.promised < 2 * len(habit.forms)  # then a value that nobody knows is no surprise
        return (False, NEW_WORDS) if has_new_words else (True, "")


def looks(
    events: Iterable[BoardEvent], about: Mapping[str, Habit], tells_within_ns: int = HEARD_WITHIN_NS
) -> Iterator[Look]:
    """events: of one board and LOOKED_AT, in order. tells_within_ns: how long after its first work it may say more."""
    known: dict[str, Known] = {}
    asked: list[str] = []
    went_ns = works_ns = 0
    is_heard, has_defaults = True, False  # whether all of this life was heard, and whether it has found nothing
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
                    if one.since:  # it goes on from there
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
            if event.kind == "promised" or not (has_defaults or one.since):  # some say twice what they have found
                known[key] = one
                one.note(event)
