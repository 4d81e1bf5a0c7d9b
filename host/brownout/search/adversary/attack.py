"""Runs one seed with an adversary, and returns what it did as a campaign.

    attack_boards(campaign, rig, seed)  ->  Attack

Must not write anything.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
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
from .setting import Setting, draw_setting
from .strategy import Adversary
from .tactics import Means, Tactics, draw_tactics


@dataclass(frozen=True)
class Attack:
    """campaign: gives this run again with the same seed. simulated: the run, checked as if that campaign had made it."""

    campaign: Campaign
    simulated: Simulated
    tactics: Tactics


@dataclass
class AttackState:
    """What the boards and the session share. The adversary and its moves exist once the campaign has begun."""

    setting: Setting
    tactics: Tactics
    random: Random
    moves: Moves | None = None
    adversary: Adversary | None = None
    duration_s: float | None = None  # unknown if the run was stopped

    def on_step(self, board: str, actions: Sequence[Action]) -> None:
        if self.adversary is not None:
            self.adversary.on_step(board, actions)

    def on_observed_change(self, board: str, names: Sequence[str]) -> None:
        self.on_step(board, [(Means.OBSERVATION_CUES, name) for name in names])


class AttackedSession(RunSession):
    """A session whose campaign lasts until the adversary has finished."""

    testbed: SimTestbed

    def __init__(self, state: AttackState, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._state = state
        # The plan does not show yet that clients will repeat old requests.
        self.manifest[EXAMINATION_KEY]["cluster"]["has_repeats"] = Means.LATE_COPIES in state.setting.means

    def wait_for_campaign_duration(self, start_ns: int) -> None:
        state = self._state
        self._moves = state.moves = Moves(state.setting.campaign, self, self.testbed)
        self._adversary = state.adversary = Adversary(state.setting, state.tactics, self._moves, state.random)
        if self.testbed.state_observer is not None:
            self.testbed.state_observer.change_listener = state.on_observed_change
        super().wait_for_campaign_duration(start_ns)
        self._adversary.is_over = True  # the user's `until` may have ended the campaign before it
        self._moves.lift_remaining_cuts()
        state.duration_s = round((self.testbed.now_ns() - start_ns) / 1e9, 3)
        # The closing requests and the final reads ask for the keys of the script.
        self.workload.plan = self._moves.to_campaign(state.duration_s).workload

    def should_end_early(self) -> bool:
        is_over = self._adversary.is_over and self._moves.next_ms > self._moves.last_move_ms + 1
        return is_over or super().should_end_early()


def can_attack(campaign: Campaign, rig: Rig) -> bool:
    """The adversary chooses the boards and the requests, so it cannot take a campaign that names them."""
    names_boards = campaign.churn or campaign.names or campaign.sites or (campaign.network and campaign.network.links)
    is_free = campaign.boards > 1 and not names_boards and not campaign.workload.operations
    return is_free and rig.place.imports_firmware and rig.sites is None


def attack_boards(campaign: Campaign, rig: Rig, seed: int) -> Attack:
    load_code_of(campaign)  # another process may have read the campaign
    random = Random(f"adversary {campaign.name}:{seed}")
    tactics = draw_tactics(random)
    state = AttackState(draw_setting(campaign, tactics, random), tactics, random)
    drawn = state.setting.campaign
    simulated = simulate(
        plan(drawn, rig, seed),
        rig,
        parts=watch_boards(state.on_step, has_own_code(campaign)),
        traced=False,
        checked=False,
        course=partial(AttackedSession, state),
    )
    history, moves = simulated.history, state.moves
    if moves is not None:  # otherwise the boards have crashed before the campaign began
        moves.lift_remaining_cuts()
        drawn = moves.to_campaign(state.duration_s or moves.next_ms / 1e3)
        # The checks excuse only what the history's faults explain.
        recorded_plan = plan(drawn, rig, seed)
        records = sorted(moves.iter_fault_records(recorded_plan.faults, history.faults), key=lambda one: one.at_ns)
        history = replace(history, faults=records, plan=recorded_plan.to_document())
    return Attack(drawn, replace(simulated, history=history, found=checkers.run_checks(history)), tactics)
