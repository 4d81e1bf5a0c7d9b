"""What the checks and figures ask of a subject; see subject_table.py."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from ....history.fault_dates import Dated
from ....history.manifest import CrashEntry
from ....history.types import Check
from ....history.verdict import VerdictDocument
from ....subject_table import SubjectPart
from ...evidence import Findings
from ..stats.distribution import Duration
from .run import Run

EVENT, OPERATION = "event", "operation"  # the sorts of name that protocols declare


def _explain_if_not_tested(_run: Run, check: Check) -> str:
    return "" if check.tested else check.detail


class Demand(NamedTuple):
    """One way in which a campaign asks for a test; see checkers/asked_for.py."""

    keys: tuple[str, ...]  # of the campaign file
    what: str  # for the user
    check: str  # the name of the one that tests it
    is_made: Callable[[Run], object]  # whether a run that has this check asks for it
    remedy: str  # what would test it, unless the check knows better
    find_gap: Callable[[Run, Check], str] = _explain_if_not_tested  # why it was not tested; empty if it was
    applies_to_one_kind: bool = False  # also a run that tries only one kind of outage has to meet it
    is_excused: Callable[[Run], object] = lambda _run: False  # whether the run may be valid without that test


class VerdictPart(SubjectPart):
    """What a subject adds to the shared checks and figures."""

    file = "verdict"
    remedies: Mapping[str, str] = {}  # replacements for those that name keys which its campaigns cannot have
    lists_every_finding = False  # each finding is an incident of its own, and does not follow from the first

    def select_demands(self, shared_demands: Sequence[Demand]) -> Sequence[Demand]:
        """Those that this run has to meet by itself, among them the subject's own."""
        return shared_demands

    def list_declared_names(self, run: Run, sort: str) -> Sequence[str] | None:
        """Those that a user's check can ask for; None if its boards declare none. sort: EVENT or OPERATION."""
        return None

    def were_boards_idle(self, run: Run) -> bool:
        """Whether the record shows that no board did anything but boot."""
        return False

    def select_crashes(self, run: Run) -> tuple[Sequence[CrashEntry], str]:
        """For the check `crashes`: the recorded errors that were crashes, and clauses to add to its detail."""
        return run.manifest.crashes, ""

    def describe_crash(self, crash: CrashEntry) -> str:
        return f"the firmware of {crash['board']} ended with {crash['error']}"

    def report_void_faults(self, run: Run, findings: Findings) -> list[str]:
        """For the check `faults`: reports the faults that were applied but cannot have acted. Returns their ids."""
        return []

    def measure_catch_up(self, run: Run, recovery: Dated) -> Duration | None:
        """The catch-up of a fault that ended then, if the boards do not report their state. None: it is unknown."""
        return None

    def review_check(self, run: Run, check: Check) -> Check:
        """The result, or a weaker one if the subject knows why it may mislead."""
        return check

    def judge(self, run: Run) -> VerdictDocument | None:
        """The verdict, if it does not come from the subject's checks."""
        return None

    def add_to_verdict(self, document: VerdictDocument, run: Run, checks: list[Check]) -> None:
        """Adds its own figures and notes."""
