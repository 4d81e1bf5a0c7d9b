"""Measures what the faults of a recorded run did to its messages, since its steps may do no more than that. Pure."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import groupby
from typing import NamedTuple

from ..config.campaign.led_steps import Leading, LinkLimits, name_link
from ..execution.steps.post import Letter
from ..execution.steps.unnamed import NS_PER_MS
from .absences import Absences, Link, measure_absences

Span = tuple[int, int]
FOR_EVER_NS = 1 << 62
MARGIN_NS = 2 * NS_PER_MS  # a timer may expire so much sooner or later in the steps than it did in the run


class LinkFaults(NamedTuple):
    """spans: by the name of a link, the times in which it was faulty."""

    leading: Leading
    spans: dict[str, list[Span]]
    absences: Absences


class LinkRecord:
    """The boots, stops and link rules of a run, which explain its lost messages. Times are the engine's."""

    def __init__(self) -> None:
        self._boots_ns: dict[str, list[int]] = defaultdict(list)
        self._stops_ns: dict[str, list[int]] = defaultdict(list)
        self._joining: set[str] = set()
        self._join_ns = 0  # the longest time from a boot to its first connection
        self._rule_spans: dict[Link, list[Span]] = defaultdict(list)
        self._ruled_links: Collection[Link] = ()

    def note_rules(self, links: Collection[Link], at_ns: int) -> None:
        """links: those that the rules of faults cover from now on."""
        for link in set(links).difference(self._ruled_links):
            self._rule_spans[link].append((at_ns, FOR_EVER_NS))
        for link in set(self._ruled_links).difference(links):
            self._rule_spans[link][-1] = self._rule_spans[link][-1][0], at_ns
        self._ruled_links = links

    def note_boot(self, board: str, at_ns: int) -> None:
        self._boots_ns[board].append(at_ns)
        self._joining.add(board)

    def note_link_up(self, board: str, at_ns: int) -> None:
        if board in self._joining:
            self._joining.remove(board)
            self._join_ns = max(self._join_ns, at_ns - self._boots_ns[board][-1])

    def note_stop(self, board: str, at_ns: int) -> None:
        self._stops_ns[board].append(at_ns)

    def measure(self, letters: Sequence[Letter], ended_ns: int, max_usual_ns: int, noisy_until_ns: int) -> LinkFaults:
        """letters: all of the run, in the order in which they were sent.

        max_usual_ns: a message that takes longer is late, even if no rule covers it.
        noisy_until_ns: until then, the network may lose or delay any message by itself.
        """
        calm_transits_ns = (_find_transit_ns(letter) for letter in letters if not self._is_under_rule(letter))
        usual_ms = _round_up_ms(max((time_ns for time_ns in calm_transits_ns if time_ns <= max_usual_ns), default=0))
        letters_by_link: dict[Link, list[Letter]] = defaultdict(list)
        for letter in letters:
            letters_by_link[letter.sender, letter.receiver].append(letter)

        limits, spans, is_lost_at_cuts, under_way = [], {}, False, {}
        for link, own_letters in sorted(letters_by_link.items()):
            longest_ms = max(usual_ms, _round_up_ms(max(map(_find_transit_ns, own_letters))))
            hit = set()  # the messages that a fault of the link has lost or delayed
            for letter in own_letters:
                due_ns = letter.sent_ns + usual_ms * NS_PER_MS
                if letter.delivered_ns is not None:
                    if letter.delivered_ns > due_ns or letter.has_come_out_of_order:
                        hit.add(letter)
                elif letter.sent_ns + longest_ms * NS_PER_MS >= ended_ns:
                    under_way[letter] = ended_ns
                elif self._was_off_network(letter, due_ns):
                    continue
                elif self._has_stopped(letter.sender, letter.sent_ns, due_ns):
                    is_lost_at_cuts = True
                else:
                    hit.add(letter)
            if not hit:
                continue
            name, lost_for_ms = name_link(*link), _measure_loss_ms(own_letters, hit, usual_ms)
            is_in_order = not any(letter.has_come_out_of_order for letter in hit)
            limits.append(LinkLimits(name, lost_for_ms, longest_ms if longest_ms > usual_ms else None, is_in_order))
            spans[name] = _find_faulty_spans(own_letters, hit, [*self._rule_spans[link], (0, noisy_until_ns)])

        join_ms = math.ceil(self._join_ns / NS_PER_MS)
        leading = Leading(arrive_within_ms=usual_ms, lost_at_cuts=is_lost_at_cuts, join_ms=join_ms, link=tuple(limits))
        off_spans = {board: list(self._iter_off_spans(board, ended_ns)) for board in self._stops_ns}
        return LinkFaults(leading, spans, measure_absences(letters, off_spans, leading, under_way))

    def _is_under_rule(self, letter: Letter) -> bool:
        arrived_ns = letter.delivered_ns or letter.sent_ns
        spans = self._rule_spans.get((letter.sender, letter.receiver), ())
        return any(from_ns <= arrived_ns and letter.sent_ns <= until_ns for from_ns, until_ns in spans)

    def _iter_off_spans(self, board: str, ended_ns: int) -> Iterator[Span]:
        for stop_ns in self._stops_ns[board]:
            yield stop_ns, min((at_ns for at_ns in self._boots_ns[board] if at_ns > stop_ns), default=ended_ns)

    def _was_off_network(self, letter: Letter, due_ns: int) -> bool:
        """Whether a boot of either board, or a stop of the receiver, explains the loss of this message."""
        if self._has_stopped(letter.receiver, letter.sent_ns, due_ns):
            return True
        return not (
            self._has_joined(letter.sender, letter.sent_ns) and self._has_joined(letter.receiver, letter.sent_ns)
        )

    def _has_stopped(self, board: str, from_ns: int, until_ns: int) -> bool:
        return any(from_ns <= at_ns <= until_ns for at_ns in self._stops_ns[board])

    def _has_joined(self, board: str, at_ns: int) -> bool:
        boot_ns = max((boot_ns for boot_ns in self._boots_ns[board] if boot_ns <= at_ns), default=None)
        if boot_ns is None or self._has_stopped(board, boot_ns + 1, at_ns - 1):
            return False
        return at_ns > boot_ns + self._join_ns


def _find_transit_ns(letter: Letter) -> int:
    """0 for a message that has not arrived."""
    return 0 if letter.delivered_ns is None else letter.delivered_ns - letter.sent_ns


def _round_up_ms(time_ns: int) -> int:
    return math.ceil(time_ns / NS_PER_MS) + 1


def _measure_loss_ms(letters: Sequence[Letter], hit: Collection[Letter], usual_ms: int) -> int:
    """For how long nothing had arrived on a link, at most, when it lost a message. 0 if it lost none."""
    arrivals_ns = sorted((letter.delivered_ns for letter in letters if letter.delivered_ns is not None), reverse=True)
    lost_for_ms, silent_since_ns = 0, None
    for letter in letters:
        while arrivals_ns and arrivals_ns[-1] <= letter.sent_ns:
            arrivals_ns.pop()
            silent_since_ns = None
        # What a board has missed while it was off is no fault of the link.
        if silent_since_ns is None and (letter in hit or letter.delivered_ns is not None):
            silent_since_ns = letter.sent_ns
        if silent_since_ns is not None and letter in hit and letter.delivered_ns is None:
            lost_for_ms = max(lost_for_ms, math.ceil((letter.sent_ns - silent_since_ns) / NS_PER_MS) + usual_ms)
    return lost_for_ms


def _find_faulty_spans(letters: Sequence[Letter], hit: Collection[Letter], fault_spans: Iterable[Span]) -> list[Span]:
    """The times of the faults that have hit a message of this link. For other faults, those of the messages must do."""
    sent_times_ns = [letter.sent_ns for letter in hit]
    spans = [span for span in fault_spans if any(span[0] <= at_ns < span[1] for at_ns in sent_times_ns)]
    unexplained = {one for one in hit if not any(span[0] <= one.sent_ns < span[1] for span in spans)}
    for is_unexplained, group in groupby(letters, key=unexplained.__contains__):
        if is_unexplained:
            row = list(group)
            spans.append((row[0].sent_ns - MARGIN_NS, row[-1].sent_ns + MARGIN_NS))
    joined: list[Span] = []
    for from_ns, until_ns in sorted(spans):
        if joined and from_ns <= joined[-1][1]:
            joined[-1] = joined[-1][0], max(until_ns, joined[-1][1])
        else:
            joined.append((from_ns, until_ns))
    return joined
