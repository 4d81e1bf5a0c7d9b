"""Decides which requests and inputs an attack on an application makes. An input counts as a write."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from random import Random

from ....config.campaign.file import Campaign
from ....config.campaign.shared_state import BoardInput
from ....config.campaign.workload import ANY_CLIENT, PlannedOperation
from ....protocols.operations import OperationContext
from ...outage_variations import draw_single_input, list_input_targets
from ..requests import RequestMix
from .moves import ApplicationMoves

ONE_BOARD_SHARE = 0.6  # of the writes: they are retried only where they were first sent, which may have just restarted
SAME_KEY_SHARE = 0.6  # of the writes: they are for the key of the last, so that two can conflict
RECENT_COUNT = 4  # so many writes may be repeated
FIRST_STEP_S, STEP_GAP_S = 0.5, 0.25


class ApplicationClients:
    """Makes the requests and inputs of one attack.

    campaign: the user's. Set `moves` once the run has begun.
    """

    moves: ApplicationMoves

    def __init__(self, campaign: Campaign, boards: Sequence[str], random: Random) -> None:
        assert campaign.under_test is not None
        self._under_test, self._boards, self._random = campaign.under_test, boards, random
        self._timeout_s = campaign.workload.operation_timeout_s
        self._mix = RequestMix(campaign, random)
        self._reads = [name for name in self._mix.names if self._mix.specs[name].is_read]
        self._writes = [name for name in self._mix.names if name not in self._reads]
        self._request_numbers = count(1)
        self._written_keys: list[str] = []
        # A level that stays belongs to the boards' surroundings, and so does an input that they need all the time.
        self._inputs = [entry for entry in self._under_test.inputs if not _is_surrounding(entry)]

    @property
    def key_count(self) -> int:
        return self._mix.key_count

    @property
    def can_write(self) -> bool:
        return bool(self._writes or self._inputs)

    def list_first_requests(self) -> list[PlannedOperation]:
        """One of each operation, since the closing examination asks for those that were used."""
        times_s = count(FIRST_STEP_S, STEP_GAP_S)
        names = [*self._writes, *self._reads]
        return [self._draw_request(name, self._random.choice(self._boards), next(times_s)) for name in names]

    def list_first_inputs(self) -> list[BoardInput]:
        """The campaign's lasting ones, and one of each other, which shows what the boards do for it."""
        lasting = [entry for entry in self._under_test.inputs if entry.is_lasting]
        times_s = count(FIRST_STEP_S + STEP_GAP_S / 2, STEP_GAP_S)
        others = (entry for entry in self._inputs if not entry.is_lasting)
        return [*lasting, *(self._draw_input(entry, self._boards, next(times_s)) for entry in others)]

    def _draw_request(self, name: str, board: str, at_s: float = 0.0) -> PlannedOperation:
        random, is_write = self._random, name in self._writes
        name, key = self._mix.draw_request(name, OperationContext(random, 1, next(self._request_numbers), 1, {}))
        last_key = self._written_keys[-1] if self._written_keys else key
        if _is_of_same_form(key, last_key) and (not is_write or random.random() < SAME_KEY_SHARE):
            key = last_key
        if is_write:
            self._written_keys.append(key)
        only = not is_write or random.random() < ONE_BOARD_SHARE
        return PlannedOperation(at_s, ANY_CLIENT, name, key, boards=(board,), only=only)

    def _draw_input(self, entry: BoardInput, boards: Sequence[str], at_s: float = 0.0) -> BoardInput:
        targets = list_input_targets(entry, self._under_test, self._boards)
        return draw_single_input(entry, at_s, [board for board in targets if board in boards] or targets, self._random)

    def write(self, boards: Sequence[str], after_ms: int = 0) -> None:
        """At one of these boards."""
        if not self.can_write:
            return
        choices: list[str | BoardInput] = [*self._writes, *self._inputs]
        choice = self._random.choice(choices)
        if isinstance(choice, BoardInput):
            self.moves.add_input(self._draw_input(choice, boards), after_ms)
        else:
            self.moves.add_request(self._draw_request(choice, self._random.choice(boards)), after_ms)

    def read(self, board: str, after_ms: int = 0) -> None:
        """Asks for what was written last."""
        if self._reads:
            self.moves.add_request(self._draw_request(self._random.choice(self._reads), board), after_ms)

    def repeat_recent_writes(self) -> None:
        """As a client does that has missed the answer. It gives up after its timeout, so no later copy is made."""
        operations, now_s = self.moves.operations, self.moves.next_ms / 1e3
        numbers = [number for number, entry in enumerate(operations) if entry.operation in self._writes]
        for number in numbers[-RECENT_COUNT:]:
            entry = operations[number]
            if self._mix.specs[entry.operation].again and now_s < entry.at_s + self._timeout_s:
                self.moves.repeat_request(number, entry.boards[0])


def _is_surrounding(entry: BoardInput) -> bool:
    return entry.throughout or (entry.is_lasting and not entry.every_s)


def _is_of_same_form(key: str, other_key: str) -> bool:
    return key.rstrip("0123456789") == other_key.rstrip("0123456789")
