"""Turns what boards show from outside into events: lines, messages and signs of work, each in a life of its board.

The host knows when it took and gave power and network, and says so in the same record. So a life begins with the first
that is seen of a board after its power came back, or with a line that only a start prints. Must not judge.
"""

from __future__ import annotations

import re
import threading
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from brownout_node.core import schema
from paho.mqtt.client import topic_matches_sub

from ..campaign.under_test import LINE, TOPIC, UnderTest
from ..consoles.lines import HalfLine
from ..consoles.reading import Console, Finding, Reason, Start, is_start
from ..consoles.reading import Crash as Panic
from ..history.types import BoardEvent, Crash
from ..wire.telemetry import Telemetry

CABLE, BROKER, HOST = "serial", "mqtt", "host"  # channels
SETTLES_NS = 1_000_000_000  # what a start prints comes within
LEFT_OVER_NS = 20_000_000  # after a reset, in which the life before may still be read
AROUND = 12  # lines of the console kept with a crash, before it and behind it
LONGEST = 500  # characters of a line or message that are kept
MOST_LINES = 400  # of a board in a second


@dataclass
class SinceBoot:
    """One board since its last start."""

    boot: int = 0
    sequence: int = 0
    began_ns: int = 0
    has_started: bool = False  # it has printed a line that only a start prints
    awaits: str = ""  # why the next life begins, once anything is seen of it
    since_ns: int = 0  # from when on it is the next life that is seen
    around: deque[str] = field(default_factory=lambda: deque(maxlen=AROUND))
    second: int = 0
    lines: int = 0  # in that second
    crash: int | None = None  # place of the last one among `crashes`
    behind: int = 0  # lines that still belong to it
    left_out: int = 0
    gone: set[str] = field(default_factory=set)  # what keeps the board from its network
    is_dark: bool = False
    lacks: bool = False  # something that it needs in order to work
    back_ns: int = 0  # when it got back the last of that


class Seen(Telemetry):
    """now_ns: of the run's clock. What it sees goes to whoever has subscribed, as boards' own events do elsewhere."""

    def __init__(self, boards: Collection[str], under_test: UnderTest, now_ns: Callable[[], int]) -> None:
        super().__init__("", now_ns, boards=boards)
        self.cuts = 0  # of power
        self.left_over_ns = LEFT_OVER_NS
        # When a board's port was opened, where it goes with the board's power: what was said before is lost.
        self.opened_ns: Callable[[str], int] = lambda _board: 0
        self.crashes: list[Crash] = []
        self.errors: dict[str, str] = {}  # board -> why it did not answer, the last time that it was asked
        self.ears: list[Callable[[str], None]] = []  # told of each board that a broker has heard
        self.now_ns = self._now_ns = now_ns
        self._lives = {board: SinceBoot() for board in boards}
        self._worked_ns: dict[str, int] = {}
        self._waiting: dict[str, list[str]] = {}  # board that is being reset -> its lines meanwhile
        self._guard = threading.RLock()
        about = {kind: getattr(under_test, kind) for kind in ("saving", "promised", "found")}
        self._told = {kind: re.compile(text) for kind, text in about.items() if text}
        self._forgot = re.compile(under_test.forgot) if under_test.forgot else None
        self._starts = re.compile(under_test.starts) if under_test.starts else None
        self._reason = re.compile(under_test.reason) if under_test.reason else None
        self._consoles = {board: Console(self._is_own_start) for board in boards}
        self._under_test = under_test
        signs = {board: under_test.signs(board).items() for board in boards}
        self._lines = {board: {name: re.compile(text) for name, (kind, text) in signs[board] if kind == LINE}
                       for board in boards}  # fmt: skip
        self._topics = {board: {name: text for name, (kind, text) in signs[board] if kind == TOPIC} for board in boards}
        asked = under_test.ask.topic if under_test.ask else ""
        self._asked = "/".join("+" if "{count}" in level else level for level in asked.split("/"))
        self.shown_ns: dict[str, int] = {}  # board -> when it last gave a sign of life that no other device can give

    # What the host does.

    def power(self, boards: Iterable[str], *, there: bool, why: str = "power") -> None:
        """Power goes or comes back; to be called before it comes, and after it went."""
        with self._guard:
            if there:
                self.expect(boards, why)
            self.found_power(boards, there=there, why=why)

    def expect(self, boards: Iterable[str], why: str = "power") -> None:
        """Whatever is seen of these from now on is a new life: they may get power at any moment."""
        with self._guard:
            for board in boards:
                self._lives[board].awaits, self._lives[board].since_ns = why, self._now_ns()

    def found_power(self, boards: Iterable[str], *, there: bool, why: str = "power") -> None:
        """Power is found to have gone, or to be back, which may have been a while ago."""
        with self._guard:
            for board in boards:
                self.cuts += not there
                self._lives[board].is_dark = not there
                self._note_needs(board)
                self._tell(board, "power", {"there": there, "why": why}, HOST)

    @contextmanager
    def resetting(self, boards: Collection[str]) -> Iterator[None]:
        """These are started anew meanwhile, without losing power.

        A quick board has started, and said what it found, before its switch answers. So lines wait until then: from the
        first that only a start prints they belong to the new life.
        """
        with self._guard:
            self._waiting |= {board: [] for board in boards}
        try:
            yield
        finally:
            with self._guard:
                for board in boards:
                    said = self._waiting.pop(board)
                    first = next((place for place, text in enumerate(said) if self._is_of_start(text)), len(said))
                    for text in said[:first]:
                        self.line(board, text)
                    life = self._lives[board]
                    life.awaits, life.since_ns = "reset", self._now_ns() + self.left_over_ns
                    life.lacks = True  # for a moment
                    self._note_needs(board)
                    self._tell(board, "power", {"there": True, "why": "reset"}, HOST)
                    for text in said[first:]:
                        self.line(board, text)

    def _is_own_start(self, text: str) -> bool:
        return self._starts is not None and self._starts.search(text) is not None

    def _is_of_start(self, text: str) -> bool:
        own = (self._starts, self._told.get("found"), self._forgot)
        return is_start(text) or any(one is not None and one.search(text) for one in own)

    def network(self, boards: Iterable[str], *, there: bool, why: str) -> None:
        """The network of these boards, or their broker, goes or comes back. Several rules may say the same."""
        with self._guard:
            for board in boards:
                gone = self._lives[board].gone
                if there == (why in gone):
                    (gone.discard if there else gone.add)(why)
                    self._note_needs(board)
                    self._tell(board, "network", {"there": there, "why": why}, HOST)

    def _note_needs(self, board: str) -> None:
        life = self._lives[board]
        lacks = life.is_dark or (bool(life.gone) and self._under_test.needs_network(board))
        if life.lacks and not lacks:
            life.back_ns = self._now_ns()
        life.lacks = lacks

    def returning(self, boards: Iterable[str], within_s: float) -> bool:
        """Whether one of these got back what it needs, not longer ago than that, and has not worked since."""
        with self._guard:
            since_ns = self._now_ns() - int(within_s * 1e9)
            lives = ((self._worked_ns.get(board, 0), self._lives[board]) for board in boards)
            return any(not life.lacks and life.back_ns > max(since_ns, worked_ns) for worked_ns, life in lives)

    def attempt(self, board: str, ago_ms: int) -> None:
        with self._guard:
            self._tell(board, "attempt", {"ago_ms": ago_ms}, BROKER)

    def asked(self, board: str, text: str) -> None:
        """The host has said this to a board."""
        with self._guard:
            self._tell(board, "asked", {"text": text[:LONGEST]}, HOST)

    # What boards show.

    def line(self, board: str, text: str) -> None:
        if not text:
            return
        with self._guard:
            if board in self._waiting:
                self._waiting[board].append(text)
                return
            life = self._begin(board, text)
            if not isinstance(text, HalfLine):  # which may be the noise of a wire that nothing drives
                self.shown_ns[board] = self._now_ns()
            if self._forgot is not None and self._forgot.search(text):
                self._tell(board, "forgot", {"text": text[:LONGEST]}, CABLE)
            for kind, pattern in self._told.items():
                if found := pattern.search(text):
                    if isinstance(text, HalfLine):
                        kind = f"half {kind}"
                    self._tell(board, kind, {"key": found["key"] or "value", "value": found["value"].strip()}, CABLE)
            if self._reason is not None and (said := self._reason.search(text)):
                fits = self._consoles[board].fits(said["reason"])
                self._tell(board, "reason", {"reason": said["reason"], "power_fits": fits}, CABLE)
            for name, sign in self._lines[board].items():
                if sign.search(text):
                    self._tell(board, name, {}, CABLE)
            if self._has_room(board, life):
                self._tell(board, "line", {"text": text[:LONGEST]}, CABLE)

    def message(self, topic: str, payload: bytes) -> None:
        """A message that a broker has handed out: of the board that its topic names, unless the host said it itself."""
        if not (board := self._sender(topic)):
            return
        text = payload[:LONGEST].decode(errors="backslashreplace")
        signs = [name for name, wanted in self._topics[board].items() if topic_matches_sub(wanted, topic)]
        with self._guard:
            life = self._begin(board)
            for name in signs:
                self._tell(board, name, {}, BROKER)
            if self._has_room(board, life):
                self._tell(board, "message", {"topic": topic, "payload": text}, BROKER)
        if signs or not self._topics[board]:  # others may speak of it, and so does its will
            for hear in tuple(self.ears):
                hear(board)

    def _sender(self, topic: str) -> str:
        """The board whose sign the topic is, else one whose name is a level of it."""
        boards = [
            board
            for board in self._lives
            if not (self._asked and topic_matches_sub(self._under_test.topic(board, self._asked), topic))
        ]
        by_sign = (
            board
            for board in boards
            if any(topic_matches_sub(wanted, topic) for wanted in self._topics[board].values())
        )
        by_name = (board for board in boards if self._under_test.topic(board, "{board}") in topic.split("/"))
        return next(by_sign, "") or next(by_name, "")

    def answered(self, board: str, name: str) -> None:
        """A board has answered at its port or address, which is its sign `name`."""
        with self._guard:
            self._begin(board)
            self._tell(board, name, {}, HOST)

    def _begin(self, board: str, text: str = "") -> SinceBoot:
        """The board's life that this belongs to, which may begin with it."""
        life, now_ns = self._lives[board], self._now_ns()
        if life.awaits and (now_ns >= life.since_ns or (text and self._is_of_start(text))):
            self._consoles[board].cut()
            self._start(board, life, life.awaits, now_ns)
        elif not life.boot:
            self._start(board, life, "before the run", now_ns)
        if text:
            self._mean(board, life, text, self._consoles[board].take(text))
        return life

    def _mean(self, board: str, life: SinceBoot, text: str, findings: list[Finding]) -> None:
        """Note what a line says of a start that nobody planned, of its reason, and of a crash."""
        now_ns = self._now_ns()
        reasons = [one for one in findings if isinstance(one, Reason)]
        for panic in findings:
            if isinstance(panic, Panic):
                life.crash, life.behind = len(self.crashes), AROUND
                self.crashes.append(Crash(board, now_ns, panic.what, "\n".join(life.around)))
                self._tell(board, "crash", {"error": panic.what}, CABLE)  # the manifest has it only at the end
        if any(isinstance(one, Start) for one in findings):
            kinds = {reason.kind for reason in reasons}
            if (life.has_started or now_ns - life.began_ns > SETTLES_NS) and "usb" not in kinds:  # a host did that
                self._start(board, life, "power" if kinds & {"power", "brown-out"} else "reset", now_ns)
            life.has_started = True
        for reason in reasons:
            self._tell(board, "reason", {"reason": reason.word, "power_fits": reason.power_fits}, CABLE)
        life.around.append(text)
        if life.crash is not None and life.behind:
            life.behind -= 1
            crash = self.crashes[life.crash]
            self.crashes[life.crash] = replace(crash, trace=f"{crash.trace}\n{text}".strip())

    def _start(self, board: str, life: SinceBoot, cause: str, now_ns: int) -> None:
        is_unheard = life.boot > 0 and self.opened_ns(board) > life.began_ns
        life.boot, life.sequence, life.began_ns = life.boot + 1, 0, now_ns
        life.awaits = ""
        life.has_started = False
        fields = {"reset_cause": cause, "journal": schema.JOURNAL_VALID, "next_height": 0}
        fields |= {"unheard": True} if is_unheard else {}
        self._tell(board, "boot", {**fields, "implementation": "", "version": "", "firmware": ""}, CABLE)

    def _has_room(self, board: str, life: SinceBoot) -> bool:
        """Whether this is still one of the lines that are kept of this second; the rest is counted."""
        second = self._now_ns() // 1_000_000_000
        if second != life.second:
            if life.left_out:
                self._tell(board, "unkept", {"lines": life.left_out}, HOST)
            life.second, life.lines, life.left_out = second, 0, 0
        life.lines += 1
        life.left_out += life.lines > MOST_LINES
        return life.lines <= MOST_LINES

    def _tell(self, board: str, kind: str, fields: dict[str, Any], channel: str) -> None:
        life = self._lives[board]
        if not life.boot:
            return  # nothing was seen of it yet that this could change
        now_ns = self._now_ns()
        if kind == "works":
            self._worked_ns[board] = self.shown_ns[board] = now_ns
        life.sequence += 1
        now_ms = max(0, (now_ns - life.began_ns) // 1_000_000)
        self.tell(BoardEvent(board, life.boot, life.sequence, now_ms, 0, kind, fields, now_ns, channel))

    def tell(self, event: BoardEvent) -> None:
        """Hand one event to the subscribers."""
        with self._delivery:
            with self._lock:
                self._arrived.append(event)
                self._arrived_count += 1
                self._changed.notify_all()
                subscribers = tuple(self._subscribers)
            for callback in subscribers:
                callback([event])

    def events(self) -> list[BoardEvent]:
        with self._lock:
            return list(self._arrived)

    def working_since(self, since_ns: int) -> Callable[[], set[str]]:
        """Says who has shown since then that it works."""
        return lambda: {board for board, at_ns in self._worked_ns.items() if at_ns >= since_ns}

    def last_lines(self) -> dict[str, str]:
        return {board: life.around[-1] for board, life in self._lives.items() if life.around}
