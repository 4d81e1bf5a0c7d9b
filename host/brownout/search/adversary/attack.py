"""Runs one seed with an adversary, and returns what it did as a campaign.

    attack = Attack(campaign, rig, seed)
    attack.run()  ->  Simulated
    attack.campaign  ->  the record

Must not write anything.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any

from ... import checkers
from ...config.campaign.file import Campaign
from ...config.campaign.planner import load_code_of, plan
from ...config.rig.file import Rig
from ...execution.session import RunSession
from ...history.types import EXAMINATION_KEY
from ...labs.simulated.runs import Simulated, simulate
from ...labs.simulated.testbed import SimTestbed
from ..custom_protocols import has_own_code
from .cues import Action, watch_boards
from .moves import Moves
from .setting import draw_setting
from .strategy import Adversary
from .tactics import Means, draw_tactics


class Attack:
    """One seed's attack. Creating it draws its tactics and its setting."""

    def __init__(self, campaign: Campaign, rig: Rig, seed: int) -> None:
        load_code_of(campaign)  # another process may have read the campaign
        self._rig, self._seed = rig, seed
        self._random = Random(f"adversary {campaign.name}:{seed}")
        self.tactics = draw_tactics(self._random)
        self.setting = draw_setting(campaign, self.tactics, self._random, seed)
        self.campaign = self.setting.campaign  # after `run`, this is the record: the same run for the same seed
        self._moves: Moves | None = None  # it and the adversary exist once the boards are up
        self._adversary: Adversary | None = None
        self._has_ended = False

    def run(self) -> Simulated:
        """Simulates the attack, and checks the run as if the record had been its campaign."""
        simulated = simulate(
            plan(self.campaign, self._rig, self._seed),
            self._rig,
            parts=watch_boards(self._on_step, has_own_code(self.campaign)),
            traced=False,
            checked=False,
            course=partial(AttackedSession, self),
        )
        history = simulated.history
        if self._moves is not None:
            self.end()  # a crash or a storm may have stopped the run
            # The checks excuse only what the history's faults explain.
            recorded_plan = plan(self.campaign, self._rig, self._seed)
            records = self._moves.iter_fault_records(recorded_plan.faults, history.faults)
            faults = sorted(records, key=lambda record: record.at_ns)
            history = replace(history, faults=faults, plan=recorded_plan.to_document())
        return replace(simulated, history=history, found=checkers.run_checks(history))

    # What its session calls.

    def begin(self, session: RunSession, testbed: SimTestbed) -> None:
        self._moves = Moves(self.campaign, session, testbed, self.setting.excluded_kinds)
        for fault in self.setting.clock_faults:
            self._moves.disturb_clock(fault)
        self._adversary = Adversary(self.setting, self.tactics, self._moves, self._random)
        if testbed.state_observer is not None:
            testbed.state_observer.change_listener = self._on_observed_change

    @property
    def is_over(self) -> bool:
        """Whether the adversary has finished, and its last move has taken effect."""
        assert self._adversary is not None and self._moves is not None
        return self._adversary.is_over and self._moves.next_ms > self._moves.last_move_ms + 1

    def end(self) -> None:
        """Stops the adversary if it is still at work, and completes the record."""
        assert self._adversary is not None and self._moves is not None
        if not self._has_ended:
            self._has_ended = self._adversary.is_over = True
            self.campaign = self._moves.finish()

    def _on_step(self, board: str, actions: Sequence[Action]) -> None:
        if self._adversary is not None:
            self._adversary.on_step(board, actions)

    def _on_observed_change(self, board: str, names: Sequence[str]) -> None:
        self._on_step(board, [(Means.OBSERVATION_CUES, name) for name in names])


class AttackedSession(RunSession):
    """A session whose campaign lasts until the adversary has finished."""

    testbed: SimTestbed

    def __init__(self, attack: Attack, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._attack = attack
        # The plan does not show yet that clients will repeat old requests.
        self.manifest[EXAMINATION_KEY]["cluster"]["has_repeats"] |= Means.LATE_COPIES in attack.setting.means

    def wait_for_campaign_duration(self, start_ns: int) -> None:
        self._attack.begin(self, self.testbed)
        super().wait_for_campaign_duration(start_ns)
        self._attack.end()
        # The closing requests and the final reads ask for the keys of the script.
        self.workload.plan = self._attack.campaign.workload

    def should_end_early(self) -> bool:
        return self._attack.is_over or super().should_end_early()
