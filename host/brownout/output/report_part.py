"""What the report and the live page ask of a subject; see subject_table.py."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Protocol

from ..checkers.analysis.run.run import Run
from ..config.campaign.planner import Plan
from ..config.rig.file import Rig
from ..history.causes import ToldStep
from ..history.stored_plan import StoredPlan
from ..history.verdict import CheckDocument, VerdictDocument
from ..subject_table import SubjectPart


class LiveSection(Protocol):
    """What the live page shows in place of votes and figures."""

    now_ns: int  # the page keeps these two up to date
    schedule_delay_s: float  # how far the campaign is behind its plan

    def on_event(self, event: Mapping[str, object]) -> None: ...

    def check_so_far(self, folder: Path) -> Sequence[CheckDocument]:
        """Judges the run in this folder as if it ended now."""

    def update_findings(self, checks: Sequence[CheckDocument]) -> None: ...

    def to_json(self, start_ns: int | None) -> Mapping[str, object]: ...


class ReportPart(SubjectPart):
    """What a subject shows of a run."""

    file = "report"

    def list_report_sections(self, run: Run) -> list[tuple[str, str]]:
        """(heading, HTML) for each section that it adds to the usual page."""
        return []

    def render_report(self, folder: Path, verdict: VerdictDocument) -> str | None:
        """A page of its own; None for the usual one."""
        return None

    def create_live_section(self, plan: StoredPlan) -> LiveSection | None:
        """None: the live page shows votes and figures."""
        return None

    def tell_actions(self, plan: Plan, rig: Rig, check: Mapping[str, object], until_s: float) -> list[ToldStep] | None:
        """What its boards did until that time, for the story of a failed check. None if it has no way to tell."""
        return None
