"""What `new outage` has learnt of a MicroPython project by pressing its buttons and visiting its pages."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import NamedTuple

from paho.mqtt.client import topic_matches_sub

from ....config.campaign.shared_state import BoardInput, StateSign
from ....config.campaign.under_test import UnderTest
from ....config.rig.health_checks import LINE, TOPIC
from ....util.patterns import TimeLimitedPattern
from ..projects.activity import Activity

OUTPUT, FLAG = "output", "flag"  # a flag is a variable or an input pin that is 0 or 1
VARIABLE = "variable"  # one of main.py that holds a number or a word
PRESS_EVERY_S = 4.7  # no round number, so that presses come at different points of a program's loop
# In the first partition the two sides make different numbers of changes, and in the second as many, which is a tie.
PRESS_COUNTS = (2, 1, 1)


class Sighting(NamedTuple):
    """kind: LINE, TOPIC, OUTPUT, FLAG or VARIABLE. name: the topic, or an expression. source: a board, or the topic.

    press: the index of the last press before it; -1 while the boards start.
    """

    source: str
    kind: str
    name: str
    text: str
    press: int


class Page(NamedTuple):
    port: int
    text: str
    seconds: float  # that the slowest visit took
    path: str = "/"

    @property
    def url(self) -> str:
        """As a sign of work has it."""
        return f"http://{{address}}:{self.port}{self.path}"


@dataclass
class Survey:
    """presses: in order; the first is None, for a time in which nothing was pressed. The other tables are by board."""

    activities: dict[str, Activity] = field(default_factory=dict)
    client_ids: dict[str, set[str]] = field(default_factory=dict)
    subscriptions: dict[str, set[str]] = field(default_factory=dict)
    topics: dict[str, set[str]] = field(default_factory=dict)
    pages: dict[str, Page] = field(default_factory=dict)
    page_errors: dict[str, str] = field(default_factory=dict)  # why a port at which it listens gave no front page
    presses: list[BoardInput | None] = field(default_factory=list)
    sightings: list[Sighting] = field(default_factory=list)
    known_macs: dict[str, list[str]] = field(default_factory=dict)  # those in its variables, as hexadecimal digits
    mqtt_boards: set[str] = field(default_factory=set)  # they have loaded a client, or called the broker
    portal_files: dict[str, dict[str, bytes]] = field(default_factory=dict)  # what its setup portal has saved
    idle_contacts_s: dict[str, list[float]] = field(default_factory=dict)  # when it was heard before any press
    heard_presses: set[int] = field(default_factory=set)  # those after which the pressed board was heard
    sending_presses: dict[str, set[int]] = field(default_factory=dict)  # those after which it sent, heard or not
    ending_alone: list[str] = field(default_factory=list)  # the boards whose program ends in a long silence
    first_reads: dict[str, int] = field(default_factory=dict)  # the last press before it first heard another board
    last_sightings: dict[str, Sighting] = field(default_factory=dict)  # the last line of a program that has ended
    is_partial: bool = False  # the processor time for it ran out

    @property
    def has_ended(self) -> bool:
        return bool(self.last_sightings)

    @property
    def contact_period_s(self) -> float:
        """The longest pause of a board that talks by itself; 0 if none does."""
        return max(map(self._find_longest_pause_s, self.idle_contacts_s), default=0.0)

    def _find_longest_pause_s(self, board: str) -> float:
        return max((later - earlier for earlier, later in pairwise(self.idle_contacts_s.get(board, ()))), default=0.0)

    def has_link(self, board: str) -> bool:
        activity = self.activities[board]
        return board in self.client_ids or activity.uses_espnow or activity.uses_sockets

    def list_touched_boards(self, under_test: UnderTest) -> list[str]:
        """Those that get inputs: the first and the last, which a partition parts, and any with its own program."""
        names = [*self.activities]
        return [board for board in names if board in (names[0], names[-1], *under_test.programs)]

    def list_senders(self, inputs: Sequence[BoardInput]) -> list[str]:
        """The boards from which something will go to another, in a run with these inputs."""
        speakers = {*self.idle_contacts_s, *(board for entry in inputs for board in entry.boards)}
        return [board for board, activity in self.activities.items() if board in speakers or activity.acknowledges]

    def find_opening_press(self, board: str) -> BoardInput | None:
        """The press on this board with which it began to read its peers, unless they only answered it."""
        index = self.first_reads.get(board, 0)
        press = self.presses[index] if index > 0 else None
        return press if press and board in press.boards and index not in self.heard_presses else None

    def hears(self, receiver: str, sender: str) -> bool:
        """Whether one has subscribed to something that the other has published."""
        filters, topics = self.subscriptions.get(receiver, ()), self.topics.get(sender, ())
        return any(topic_matches_sub(topic_filter, topic) for topic_filter in filters for topic in topics)

    def list_peers(self, board: str) -> list[str]:
        """The boards with which this one has exchanged anything, directly or through the broker."""
        return [
            other
            for other, activity in self.activities.items()
            if other != board and (board in activity.peers or self.hears(board, other) or self.hears(other, board))
        ]

    @property
    def is_cluster(self) -> bool:
        return any(map(self.list_peers, self.activities))

    def list_servers_of(self, board: str) -> list[str]:
        """Its peers that listen at a TCP port that it has called."""
        peers = self.list_peers(board)
        return [peer for peer in peers if self.activities[peer].tcp_ports & self.activities[board].called_ports]

    def list_access_points(self) -> list[str]:
        """The boards whose own network another has joined."""
        return sorted({board for activity in self.activities.values() for board in activity.access_points})

    def list_lines(self, board: str) -> list[str]:
        return [one.text for one in self.sightings if (one.source, one.kind) == (board, LINE)]

    def list_recurring_topics(self) -> set[str]:
        """Those that came at the start, and again while nothing was pressed."""
        at_start, later = (
            {one.name for one in self.sightings if (one.kind, one.press) == (TOPIC, press)} for press in (-1, 0)
        )
        return at_start & later

    def list_common_outputs(self) -> list[str]:
        outputs = {(one.name, one.source) for one in self.sightings if one.kind == OUTPUT}
        return sorted({name for name, _ in outputs if all((name, board) in outputs for board in self.activities)})

    def _iter_values(self, sign: StateSign) -> Iterator[tuple[Sighting, object]]:
        pattern, topic_filter = TimeLimitedPattern(sign.line), sign.topic.replace("{board}", "+")
        for one in self.sightings:
            if sign.line and one.kind == LINE and (match := pattern.search(one.text)):
                yield one._replace(name=match.groupdict().get("key", "")), match.groups()
            elif (sign.topic and one.kind == TOPIC and topic_matches_sub(topic_filter, one.name)) or (
                one.kind == OUTPUT and one.name == sign.expression
            ):
                yield one, one.text

    def find_changes(self, sign: StateSign) -> dict[int, set[str]]:
        """The index of a press -> where this state changed after it. Index 0 means that it changes by itself."""
        last_values: dict[tuple[str, str], object] = {}
        changes: dict[int, set[str]] = {}
        for one, value in self._iter_values(sign):
            if one.press >= 0 and last_values.get((one.source, one.name)) != value:
                changes.setdefault(one.press, set()).add(one.source)
            last_values[one.source, one.name] = value
        return changes

    def is_shared_by_presses(self, sign: StateSign) -> bool:
        """Whether this state stays as it is until one press changes it on several boards."""
        changes = self.find_changes(sign)
        # A line that always has the same value reports an event, though its first appearance counts as a change.
        values = {value for _, value in self._iter_values(sign)}
        return 0 not in changes and len(values) > 1 and any(len(sources) > 1 for sources in changes.values())

    def choose_inputs_for(self, changes: Collection[int]) -> tuple[BoardInput, ...]:
        """The input that came most surely before these changes, during each fault, on all boards on which it did."""
        if 0 in changes or not changes:
            return ()
        tries: dict[BoardInput, dict[int, BoardInput]] = {}
        for index, press in enumerate(self.presses):
            if press is not None:
                tries.setdefault(replace(press, boards=(), topic=""), {})[index] = press
        shares = {press: len(own.keys() & changes) / len(own) for press, own in tries.items()}
        best = max(shares, key=shares.__getitem__)
        effective = list(dict.fromkeys(press for index, press in tries[best].items() if index in changes))
        if effective[0].topic:  # each board has its own, and begins at another text
            return tuple(replace(one, text=one.text[turn:] + one.text[:turn]) for turn, one in enumerate(effective))
        boards = tuple(press.boards[0] for press in effective)
        can_tie = len(boards) > 1 and best.pin is not None and best.for_s
        # The same button may take both sides of a partition to the same value, so the last board gets another.
        others = [press for press, share in shares.items() if press.pin != best.pin and share == 1 and press.for_s]
        others = [press for press in others if replace(press, boards=boards[-1:]) in self.presses]
        if can_tie and others:
            return replace(best, boards=boards[:-1], times=PRESS_COUNTS), replace(others[0], boards=boards[-1:])
        return (replace(best, boards=boards, times=PRESS_COUNTS if can_tie else (), flips=not best.for_s),)

    def choose_endless_presses(self) -> tuple[BoardInput, ...]:
        """For boards that talk only when they are pressed, so that a run can see whether they are still heard."""
        presses = {index: press for index, press in enumerate(self.presses) if press and index in self.heard_presses}
        needed = [index for index, press in presses.items() if not self._find_longest_pause_s(press.boards[0])]
        inputs: list[BoardInput] = []
        # Each role may need another input.
        while needed:
            inputs += self.choose_inputs_for(needed)
            needed = [index for index in needed if not any(presses[index].boards[0] in one.boards for one in inputs)]
        return tuple(replace(one, each_fault=False, every_s=PRESS_EVERY_S, throughout=True, times=()) for one in inputs)
