"""Drops a message and all its repetitions for a while, so that boards disagree about a round.

    burst_loss.should_drop(source, target, data, now_ns)  ->  whether this message is lost

Random loss rarely does that, since boards resend. Here the seed decides once per link and subject whether a message is
lost. The subject is its kind, height and round, or else its whole content. Repetitions are lost too, until `burst_ms`
after the first. In some rounds one board is muted: it hears the others while its own votes are lost, and most
proposals reach only that board. So it alone may lock or decide. Must not know what is decided.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from hashlib import blake2b

from brownout_node.core import schema

from ...on_gateway.links.rules import leading_message_integers, message_content
from ...protocols.registry import MESSAGES

ROUND_FIELDS = ("round", "view")  # what protocols call an attempt at a height
PROPOSAL_LOSS_PERCENT = 90.0  # the share of proposals to other boards that is lost in a round with a muted board
NOBODY = ""  # in place of a board's name
HeaderReader = Callable[[bytes], tuple[int, int | None]]


def _classify_message(fields: str) -> tuple[int, bool, bool]:
    """Returns (how many leading numbers, including the kind, make up the subject; is a vote; is a proposal)."""
    names = [field.partition(":")[0] for field in fields.split()]
    in_round = len(names) > 1 and names[1] in ROUND_FIELDS
    return 2 + in_round + ("phase" in names), in_round and "value" not in names, in_round and "value" in names


class BurstLoss:
    """loss_percents: the loss rate for each kind of message, by name. read_header(data): (kind, height or None)."""

    def __init__(
        self,
        loss_percents: Mapping[str, float],
        muted_round_percent: float,
        burst_ms: float,
        boards: Sequence[str],
        seed: int,
        read_header: HeaderReader,
    ) -> None:
        self._muted_round_percent = muted_round_percent
        self._burst_ns = int(burst_ms * 1e6)
        self._boards = tuple(boards)
        self._seed = seed
        self._read_header = read_header
        self._traits_by_kind = {
            kind: (*_classify_message(row[2]), loss_percents.get(row[1], 0.0)) for kind, row in MESSAGES.items()
        }
        self._lost_until_ns: dict[tuple[str, str, object], int] = {}  # until when a subject is lost on a link; 0: never
        self._muted_board_by_round: dict[tuple[int, ...], str | None] = {}
        self._last_message: tuple[str, bytes] = ("", b"")  # the last message decoded, since each has many receivers
        self._is_lost_vote = False
        self._subject: object = None
        self._loss_percent = 0.0
        self._sole_receiver: str | None = None

    def should_drop(self, source: str, target: str, data: bytes, now_ns: int) -> bool:
        if self._last_message != (source, data):
            self._last_message = source, data
            self._decode_message(source, data)
        if self._is_lost_vote or not self._loss_percent:
            return self._is_lost_vote
        key = source, target, self._subject
        until_ns = self._lost_until_ns.get(key)
        if until_ns is None:
            percent = self._loss_percent
            if self._sole_receiver not in (None, source):
                percent = 0.0 if target == self._sole_receiver else PROPOSAL_LOSS_PERCENT
            is_lost = self._seeded_percent(*key) < percent
            until_ns = self._lost_until_ns[key] = now_ns + self._burst_ns if is_lost else 0
        return now_ns < until_ns

    def _decode_message(self, source: str, data: bytes) -> None:
        """Decodes a message once for all its receivers."""
        kind, height = self._read_header(data)
        subject_length, is_vote, is_proposal, self._loss_percent = self._traits_by_kind.get(
            kind, (0, False, False, 0.0)
        )
        subject = leading_message_integers(data, subject_length) if self._loss_percent or is_vote else ()
        self._is_lost_vote = bool(
            is_vote and self._muted_round_percent and source == self._muted_board_in_round(subject[1:])
        )
        self._sole_receiver = (
            self._muted_board_in_round(subject[1:])
            if is_proposal and self._loss_percent and self._muted_round_percent
            else None
        )
        # In round 0 of `vote` the proposer locks by itself, and among three boards a sole receiver would decide.
        if self._sole_receiver is not None and kind == schema.PROPOSAL and subject[2] == 0:
            self._sole_receiver = NOBODY
        self._subject = message_content(data) if height is None and self._loss_percent else subject

    def _muted_board_in_round(self, height_and_round: tuple[int, ...]) -> str | None:
        """The board whose votes are lost in this (height, round), if there is one."""
        if height_and_round not in self._muted_board_by_round:
            is_none_muted = self._seeded_percent("unheard", height_and_round) >= self._muted_round_percent
            index = int(self._seeded_percent("who", height_and_round) * len(self._boards) / 100)
            self._muted_board_by_round[height_and_round] = None if is_none_muted else self._boards[index]
        return self._muted_board_by_round[height_and_round]

    def _seeded_percent(self, *key: object) -> float:
        """A pseudo-random number from 0 to 100 that depends only on the seed and these arguments."""
        digest = blake2b(repr((self._seed, *key)).encode(), digest_size=4).digest()
        return int.from_bytes(digest, "big") * 100 / 2**32
