"""Boards at this machine, one user at a time. A run starts their broker and links; outside a run there are none."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager

from ...config.campaign.planner import Plan
from ...config.rig.file import Rig
from ..bench.budgets import require_cut_budget
from ..bench.plan_validation import validate_bench_plan
from ..flashed import FlashedLabKind
from ..lab import Lab, LabSetup
from ..speed import measure_rig_pace
from .lab import DeskLab


class DeskKind(FlashedLabKind):
    def validate_plan(self, plan: Plan, *, trust_switches: bool) -> None:
        if self.spec.is_persistent:
            validate_bench_plan(plan, self.rig, trust_switches=trust_switches)
        else:
            require_cut_budget(plan, self.rig)

    def rig_with_measured_speed(self, boards: Sequence[str]) -> Rig:
        return measure_rig_pace(self.rig, boards)

    @contextmanager
    def open_lab(self, holder: str, setup: LabSetup | None = None, *, read_only: bool = False) -> Iterator[Lab]:
        """Locks the desk even if `read_only` is set, because its serial ports are opened."""
        with self.lock_boards(holder) as guard, closing(DeskLab(self.rig, guard)) as lab:
            if setup is not None:
                setup.progress("starting broker and links", 0, 1)
                lab.start(setup)
                setup.progress("starting broker and links", 1, 1)
            yield lab


KIND = DeskKind
