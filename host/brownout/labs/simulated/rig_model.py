"""Simulates a campaign with a rig's own times: its boots, switches and latency, each with its scatter."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from typing import Any, Self

from ...config.campaign.planner import Plan
from ...config.rig.file import Rig
from ...contracts import LinkCount
from ...execution.base_session import RunStoppedError
from ...execution.session import RunSession
from ...history.types import FORGOTTEN_KEY
from .runs import Simulated, simulate
from .testbed import SimLinkSwitch, SimPowerSwitch, SimSwitchContext, SimTestbed

Range = tuple[float, float]
AFTER_SCRIPT_S = 0.5
LEAST_SHARE = 0.4  # within one run, the slow part of a time varies between this share and the whole


@dataclass(frozen=True)
class RigModel:
    """The least and the most that each thing takes. The defaults span virtual boards on a quiet and a busy machine."""

    boot_ms: Range = (100.0, 900.0)
    connect_ms: Range = (5.0, 100.0)
    power_ms: Range = (5.0, 250.0)  # to switch one board
    link_ms: Range = (5.0, 160.0)  # to set or lift a rule, or to read its counts
    hop_ms: Range = (0.2, 4.0)  # the mean latency between a board and the broker
    work_ms: Range = (0.2, 2.0)
    start_ms: Range = (200.0, 4000.0)  # from the last board's connection until the campaign begins
    pauses_for_boots: bool = False  # the rig adds pauses to a plan that has no script

    def simulate(self, plan: Plan, sim_rig: Rig, *, stops_after_script: bool = False, **arguments: Any) -> Simulated:
        """Like `simulate`, with times that the plan's seed draws."""
        random = Random(f"{plan.seed} rig model")
        draw_ms = partial(_draw_ms, random=random, slowness=random.random())
        half_hop_ms = draw_ms(self.hop_ms) / 2
        rig = sim_rig.with_place(
            latency="exponential", latency_ms=(half_hop_ms, half_hop_ms), work_ms=draw_ms(self.work_ms)
        )
        make_testbed = partial(_ModelTestbed, self, draw_ms)
        session = _ScriptOnlyModelSession if stops_after_script else _ModelSession
        return simulate(plan, rig, traced=False, course=session, make_testbed=make_testbed, **arguments)


def _draw_ms(limits_ms: Range, random: Random, slowness: float) -> float:
    """slowness: from 0 to 1, and the same for a whole run, since a busy host slows everything down at once."""
    least_ms, most_ms = limits_ms
    return least_ms + (most_ms - least_ms) * slowness * random.uniform(LEAST_SHARE, 1.0)


class _ModelSession(RunSession):
    @property
    def has_slow_steps(self) -> bool:
        return True


class ScriptOnlySession(RunSession):
    """Stops soon after the last fault. A run's ending can cost more than its script, above all after a bug."""

    def wait_for_progress(self) -> None:
        self.testbed.clock.sleep(AFTER_SCRIPT_S)
        raise RunStoppedError("only its script was simulated")


class _ScriptOnlyModelSession(ScriptOnlySession, _ModelSession):
    pass


class _ScatteredSwitching(SimSwitchContext):
    def __init__(self, testbed: SimTestbed, draw_ms: Callable[[], float]) -> None:
        super().__init__(testbed)
        self._draw_ms = draw_ms

    def wait_for_switching(self) -> None:
        self.clock.sleep(self._draw_ms() / 1000)


class _ModelPowerSwitch(SimPowerSwitch):
    """Switches one board after the other. A board works on until its switch has turned, as behind a real hub."""

    def __init__(self, context: SimSwitchContext, draw_boot: Callable[[str], None]) -> None:
        super().__init__(context)
        self._draw_boot = draw_boot

    def off(self, boards: Sequence[str]) -> None:
        for board in boards:
            self._context.wait_for_switching()
            self._context.rails.switch_off(board)

    def on(self, boards: Sequence[str]) -> None:
        for board in boards:
            self._draw_boot(board)
            super().on([board])


class _ModelLinkSwitch(SimLinkSwitch):
    def counts(self, ids: Collection[str] | None = None) -> list[LinkCount]:
        self._context.wait_for_switching()
        return super().counts(ids)


class _ModelTestbed(SimTestbed):
    def __init__(
        self, model: RigModel, draw_ms: Callable[[Range], float], plan: Plan, rig: Rig, **arguments: Any
    ) -> None:
        super().__init__(plan, rig, **arguments)
        self._model = model
        self._draw_ms = draw_ms
        self.boot_timeout_s += model.boot_ms[1] / 1000
        power_switching = _ScatteredSwitching(self, partial(self._draw_ms, model.power_ms))
        power_switching.rails = self.power_rails
        self.power = _ModelPowerSwitch(power_switching, self._draw_boot)
        self.link = _ModelLinkSwitch(_ScatteredSwitching(self, partial(self._draw_ms, model.link_ms)))

    def _draw_boot(self, board: str) -> None:
        boot_ms, connect_ms = self._draw_ms(self._model.boot_ms), self._draw_ms(self._model.connect_ms)
        self.world.boards[board].spec = replace(self.spec, boot_ms=boot_ms, connect_ms=connect_ms)

    def _power_on_boards(self) -> None:
        self.power.on(self.names)

    def __enter__(self) -> Self:
        super().__enter__()
        self.clock.sleep(self._draw_ms(self._model.start_ms) / 1000)
        return self

    def last_facts(self) -> dict[str, Any]:
        """Leaves out what trial boots have found, since a rig has none."""
        return {key: value for key, value in super().last_facts().items() if key != FORGOTTEN_KEY}

    def facts(self) -> dict[str, Any]:
        """Names the boards' boot time as a bench does, so that a plan without a script gets the same pauses."""
        boot_s = (self._model.boot_ms[1] + self._model.connect_ms[1]) / 1000
        return super().facts() | ({"boot_s": boot_s} if self._model.pauses_for_boots else {})
