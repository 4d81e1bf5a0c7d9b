"""Picks the step at which a chasing adversary strikes at whichever board has taken the lead.

A board that takes over goes through a few stages: it stands, wins, and completes its first piece of work. A chase
counts the steps in which it does something new, and ends at a number that was drawn beforehand. So a late stage is as
likely to be hit as an early one, as with the change points of PCT (Burckhardt et al., ASPLOS 2010).
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from .cues import Action

DEPTH_CHOICES = ((1, 2, 3), (1, 2, 3, 4), (2, 3), (2, 2, 3, 5))  # one seed draws all its depths from one of these


class Chase:
    def __init__(self, random: Random) -> None:
        self._random = random
        self._depths = random.choice(DEPTH_CHOICES)
        self._taken_actions: set[tuple[str, Action]] = set()
        self._remaining_steps = 0

    def begin(self) -> None:
        self._taken_actions.clear()
        self._remaining_steps = self._random.choice(self._depths)

    def count_step(self, board: str, actions: Sequence[Action]) -> bool:
        """Counts the step if the board has not taken all its actions since the chase began. Returns whether it ends."""
        new_actions = {(board, action) for action in actions} - self._taken_actions
        self._taken_actions |= new_actions
        self._remaining_steps -= bool(new_actions)
        return self._remaining_steps <= 0
