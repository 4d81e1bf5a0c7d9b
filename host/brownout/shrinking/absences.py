"""Measures for how long boards were off and links were silent, since a shrunk run may lose only what its run lost.

Steps keep the faults of the time from which they were taken, so leaving some out makes no single fault longer. But it
can join two faults, or keep a board off, and a protocol that rightly gives up after a timeout would then fail. So each
candidate is measured in the same way as the failed run, and compared with it. Pure.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from ..config.campaign.led_steps import ON, RESET, Leading, Step
from ..execution.steps.leader import NS_PER_MS, Leader
from ..execution.steps.post import Letter

USUAL_TRANSIT_MS = 60.0  # a message that takes longer counts as delayed; a board may erase its flash for nearly as long
ROUNDING_NS = 1000
OffSpans = Mapping[str, Sequence[tuple[int, int]]]  # by board: when it lost its power, and when it booted again
Link = tuple[str, str]  # sender, receiver


class Sign(NamedTuple):
    """Something did not arrive from this sender, or else it did."""

    at_ns: int
    is_missing: bool
    sender: str


class Silence(NamedTuple):
    """last_ns: when something was last missing. ended_ns: when a message arrived again."""

    from_ns: int
    last_ns: int
    ended_ns: float


@dataclass(frozen=True)
class Absences:
    """The longest absences of a run.

    off_ns: by board.
    silent_ns: by what was silent. That is a link, one type of message on it, the way there and back between two
        boards, or all links to a board at once.
    senders: by board, those that have sent it anything.
    tolerance_ns: the usual time of a message and of a connection, by which two equal silences may seem to differ.
    """

    off_ns: Mapping[str, int]
    silent_ns: Mapping[tuple[str, ...], int]
    senders: Mapping[str, Collection[str]]
    tolerance_ns: int

    def cover(self, leader: Leader, leading: Leading | None, boards: Collection[str]) -> bool:
        """Whether the steps that this leader has taken on these boards have no absence that goes beyond these."""
        for step, off_boards in _iter_with_off_boards(leader.taken):
            if step.wait_ms and step.off_boards is not None and not off_boards <= step.off_boards:
                return False
        senders = {board: set(names).intersection(boards) for board, names in self.senders.items()}
        other = measure_steps(leader, leading, senders)
        if any(off_ns > self.off_ns.get(board, 0) + ROUNDING_NS for board, off_ns in other.off_ns.items()):
            return False
        return all(
            silent_ns <= self.silent_ns.get(key, 0) + self.tolerance_ns for key, silent_ns in other.silent_ns.items()
        )


def _iter_with_off_boards(steps: Iterable[Step]) -> Iterator[tuple[Step, frozenset[str]]]:
    """Each step, with the boards whose power is cut after it."""
    off_boards = frozenset[str]()
    for step in steps:
        if step.power is not None and step.board is not None:
            off_boards = off_boards - {step.board} if step.power in (ON, RESET) else off_boards | {step.board}
        yield step, off_boards


def mark_off_boards(steps: Iterable[Step]) -> tuple[Step, ...]:
    """Notes in each wait which boards are off, so that no other is off then in a shorter list."""
    return tuple(
        step if step.wait_ms is None else replace(step, off_boards=off_boards)
        for step, off_boards in _iter_with_off_boards(steps)
    )


def list_off_spans(steps: Iterable[Step]) -> OffSpans:
    """Times are those of the steps. A board that is off at their end boots then."""
    spans: dict[str, list[tuple[int, int]]] = defaultdict(list)
    now_ns, off_since_ns = 0, dict[str, int]()
    for step in steps:
        now_ns += round((step.wait_ms or 0.0) * NS_PER_MS)
        if step.power is not None and step.board is not None:
            off_since_ns.setdefault(step.board, now_ns)
            if step.power in (ON, RESET):
                spans[step.board].append((off_since_ns.pop(step.board), now_ns))
    for board, since_ns in off_since_ns.items():
        spans[board].append((since_ns, now_ns))
    return spans


def measure_steps(
    leader: Leader, leading: Leading | None, senders: Mapping[str, Collection[str]] | None = None
) -> Absences:
    """Measures the steps that the leader has taken. senders: as in Absences, if it is not to be measured."""
    ends_ns = dict.fromkeys(leader.under_way, leader.now_ns)
    return measure_absences(leader.post.letters, list_off_spans(leader.taken), leading, ends_ns, senders)


def measure_absences(
    letters: Sequence[Letter],
    off_spans: OffSpans,
    leading: Leading | None,
    under_way: Mapping[Letter, int],
    senders: Mapping[str, Collection[str]] | None = None,
) -> Absences:
    """under_way: the messages that were still to arrive when the record ended, each with that time."""
    usual_ns = round((leading.arrive_within_ms if leading else USUAL_TRANSIT_MS) * NS_PER_MS)
    signs_by_kind: dict[tuple[str, str, str], list[Sign]] = defaultdict(list)
    for letter in letters:
        signs_by_kind[letter.sender, letter.receiver, letter.kind] += _list_signs(
            letter, off_spans.get(letter.receiver, ()), usual_ns, under_way.get(letter)
        )
    silent_ns: dict[tuple[str, ...], int] = defaultdict(int)

    def note_longest(key: tuple[str, ...], silences: Iterable[Silence]) -> None:
        silent_ns[key] = max([silent_ns[key], *(silence.last_ns - silence.from_ns for silence in silences)])

    signs_by_link: dict[Link, list[Sign]] = defaultdict(list)
    for (sender, receiver, _kind), signs in signs_by_kind.items():
        note_longest(("type", sender, receiver), _iter_silences(signs))
        signs_by_link[sender, receiver] += signs

    silences_by_pair: dict[tuple[str, ...], list[Silence]] = defaultdict(list)
    signs_by_receiver: dict[str, list[Sign]] = defaultdict(list)
    own_senders: dict[str, set[str]] = defaultdict(set)
    for (sender, receiver), signs in signs_by_link.items():
        signs += _list_power_signs(sender, receiver, off_spans, usual_ns)
        silences = list(_iter_silences(signs))
        note_longest(("link", sender, receiver), silences)
        silences_by_pair[tuple(sorted((sender, receiver)))] += silences
        signs_by_receiver[receiver] += signs
        own_senders[receiver].add(sender)
    for pair, silences in silences_by_pair.items():
        note_longest(("pair", *pair), _join_silences(silences, usual_ns))
    for receiver, signs in signs_by_receiver.items():
        sender_count = len((senders or own_senders).get(receiver, ()))
        note_longest(("board", receiver), _iter_silences(signs, sender_count))

    off_ns = {board: max((end - start for start, end in spans), default=0) for board, spans in off_spans.items()}
    return Absences(off_ns, dict(silent_ns), own_senders, usual_ns + (leading.join_ms if leading else 0) * NS_PER_MS)


def _list_signs(
    letter: Letter, receiver_spans: Sequence[tuple[int, int]], usual_ns: int, waiting_until_ns: int | None
) -> list[Sign]:
    """A late message is missing from when it was sent until it arrives."""
    sender, sent_ns = letter.sender, letter.sent_ns
    signs = [] if letter.delivered_ns is None else [Sign(letter.delivered_ns, False, sender)]
    until_ns = waiting_until_ns if letter.delivered_ns is None else letter.delivered_ns
    if until_ns is None:
        is_receiver_off = any(off_ns - usual_ns <= sent_ns <= boot_ns for off_ns, boot_ns in receiver_spans)
        return [] if is_receiver_off else [Sign(sent_ns, True, sender)]
    if until_ns - sent_ns > usual_ns:
        signs += [Sign(sent_ns, True, sender), Sign(until_ns - 1, True, sender)]
    return signs


def _list_power_signs(sender: str, receiver: str, off_spans: OffSpans, usual_ns: int) -> list[Sign]:
    """A board that is off sends nothing. One that restarts forgets for how long it has waited."""
    signs = [Sign(at_ns, False, sender) for span in off_spans.get(receiver, ()) for at_ns in span]
    for off_ns, boot_ns in off_spans.get(sender, ()):
        # The second sign follows the last messages that were on their way.
        signs += [Sign(at_ns, True, sender) for at_ns in (off_ns, min(boot_ns, off_ns + usual_ns), boot_ns)]
    return signs


def _iter_silences(signs: Iterable[Sign], sender_count: int = 1) -> Iterator[Silence]:
    """The times in which so many senders were all missing."""
    missing_senders, from_ns, last_ns = set[str](), None, 0
    for at_ns, is_missing, sender in sorted(signs):
        if is_missing:
            missing_senders.add(sender)
            if len(missing_senders) >= sender_count:
                from_ns, last_ns = at_ns if from_ns is None else from_ns, at_ns
            continue
        missing_senders.discard(sender)
        if from_ns is not None:
            yield Silence(from_ns, last_ns, at_ns)
            from_ns = None
    if from_ns is not None:
        yield Silence(from_ns, last_ns, math.inf)


def _join_silences(silences: Iterable[Silence], usual_ns: int) -> list[Silence]:
    """Two boards stay out of touch if the message that ends one silence gets an answer that begins the next."""
    joined: list[Silence] = []
    for silence in sorted(silences):
        if joined and silence.from_ns <= (last := joined[-1]).ended_ns + usual_ns:
            joined[-1] = Silence(last.from_ns, max(last.last_ns, silence.last_ns), max(last.ended_ns, silence.ended_ns))
        else:
            joined.append(silence)
    return joined
