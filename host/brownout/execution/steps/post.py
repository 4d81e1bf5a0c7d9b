"""Holds the messages that led boards have sent, and finds the one that a step names. Must not deliver anything."""

from __future__ import annotations

import json
import math
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from operator import indexOf

from brownout_node.core import codec, schema
from brownout_node.core.errors import MessageError

from ...config.campaign.led_steps import Step, name_link
from ...config.campaign.planner import Plan
from ...protocols.programs.bodies import find_type_pattern
from ...protocols.programs.protocol import PROGRAM_KIND
from ...protocols.registry import MESSAGES


@dataclass(eq=False, slots=True)
class Letter:
    """One message on one link. sent_in: the label of the step in which it was sent."""

    sender: str
    receiver: str
    kind: str
    content: object
    data: bytes
    sent_in: int
    sent_ns: int
    index: int  # among all letters
    delivered_ns: int | None = None  # of its first delivery, since a copy is a fault of its own, and no delay
    has_come_out_of_order: bool = False
    is_lost: bool = False  # a power cut, a boot or a faulty link keeps it from arriving by itself
    is_too_early: bool = False  # one of its boards has booted, but has not joined the network yet
    due_ns: int | None = None  # when it arrives by itself, if a faulty link delays it
    is_unclaimed: bool = False  # it has arrived by itself, and no step has named it since
    is_overdue: bool = False  # the steps have waited in vain meanwhile, so it is too late for them

    @property
    def link(self) -> str:
        return name_link(self.sender, self.receiver)


class Post:
    """Keeps the boards' messages until a step delivers them.

    `letters` has all messages between boards, in the order in which they were sent.
    """

    def __init__(self, plan: Plan) -> None:
        self.letters: list[Letter] = []
        self._network, self._has_program = plan.network, plan.program is not None
        self._addressed = {board.board: [board.name] for board in plan.boards}
        self._addressed[schema.ALL] = [board.name for board in plan.boards]
        self._addressed[schema.VOTERS] = [board.name for board in plan.boards if board.weight]
        self._by_link_and_kind: dict[tuple[str | None, ...], list[Letter]] = defaultdict(list)
        self._newest_arrivals: dict[tuple[str, str], int] = {}  # by link: the highest index that has arrived

    def add(self, sender: str, address: int, data: bytes, sent_in: int, sent_ns: int) -> list[Letter]:
        """Takes a message from a board. Returns a letter for each receiver."""
        kind, content = self.read_message(data)
        letters = []
        for receiver in self._addressed.get(address, ()):
            if receiver != sender and (self._network is None or self._network.has_link(sender, receiver)):
                letter = Letter(sender, receiver, kind, content, data, sent_in, sent_ns, len(self.letters))
                self.letters.append(letter)
                self._by_link_and_kind[sender, receiver, kind].append(letter)
                letters.append(letter)
        return letters

    def is_overtaken(self, letter: Letter) -> bool:
        """Whether a message has arrived that was sent after this one, on the same link."""
        return letter.index < self._newest_arrivals.get((letter.sender, letter.receiver), 0)

    def note_delivery(self, letter: Letter, at_ns: int) -> None:
        if letter.delivered_ns is not None:
            return
        letter.delivered_ns, letter.has_come_out_of_order = at_ns, self.is_overtaken(letter)
        if not letter.has_come_out_of_order:
            self._newest_arrivals[letter.sender, letter.receiver] = letter.index

    def read_message(self, data: bytes) -> tuple[str, object]:
        """A message's type and its fields. A program says the type in the body, if at all."""
        try:
            *_header, kind, fields = codec.decode_message(data)
        except MessageError:
            return "", data
        if not (self._has_program and kind == PROGRAM_KIND):
            return MESSAGES[kind][1], fields
        pattern = json.loads(find_type_pattern(data) or '["message"]')
        (name,) = pattern.values() if isinstance(pattern, dict) else pattern
        return name, fields[-1]

    def find(self, step: Step) -> Letter | None:
        """The message that this delivery means. If that was not sent in this run, it is the one most like it."""
        best, best_rank = None, (True, True, math.inf)
        candidates = self._iter_candidates(step.sender, step.board, step.gets, may_be_copy=step.again)
        for older, letter in enumerate(candidates):
            is_from_other_step = step.sent_in is not None and letter.sent_in != step.sent_in
            has_other_content = step.content is not None and letter.content != step.content
            rank = is_from_other_step, has_other_content, abs(older - step.older)
            if rank < best_rank:
                best, best_rank = letter, rank
            # A link may have thousands of messages, and the older ones can only be further off.
            if older >= step.older and best_rank[:2] == (False, False):
                break
        return best

    def name(self, letter: Letter, label: int) -> Step:
        """The step that would deliver just this message now."""
        is_copy = letter.delivered_ns is not None
        candidates = self._iter_candidates(letter.sender, letter.receiver, letter.kind, may_be_copy=is_copy)
        return Step(
            board=letter.receiver,
            gets=letter.kind,
            sender=letter.sender,
            again=is_copy,
            older=indexOf(candidates, letter),
            label=label,
            sent_in=letter.sent_in,
            content=letter.content,
        )

    def _iter_candidates(
        self, sender: str | None, receiver: str | None, kind: str | None, *, may_be_copy: bool
    ) -> Iterator[Letter]:
        """The newest first."""
        letters = self._by_link_and_kind[sender, receiver, kind]
        return (
            letter
            for letter in reversed(letters)
            if not letter.is_overdue and (may_be_copy or letter.delivered_ns is None)
        )

    def claim_arrived(self, step: Step) -> bool:
        """Whether such a message has arrived by itself, before this step could deliver it."""
        for letter in reversed(self._by_link_and_kind[step.sender, step.board, step.gets]):
            if letter.is_unclaimed:
                letter.is_unclaimed = False
                return True
        return False

    def lose_letters_to(self, board: str) -> None:
        for letter in self.letters:
            letter.is_lost |= letter.receiver == board and letter.delivered_ns is None

    def list_under_way(self) -> list[Letter]:
        return [letter for letter in self.letters if letter.delivered_ns is None and not letter.is_lost]
