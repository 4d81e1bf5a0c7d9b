"""Applies the ordinary checks to the record of a lean cluster: the user's, the model's, and those of safety."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, cast

from ...checkers import custom, run_rows, workload
from ...checkers.analysis.holdings.kept_updates import KeptUpdates
from ...checkers.analysis.run.run import Run
from ...config.campaign.check_table import CheckRow, Holds, select_rows
from ...consistency.workloads.model import WorkloadProblem
from ...errors import UsageError
from ...history.held_versions import read_kind
from ...history.types import BOOT_TIMES_KEY, History, Verdict
from ...protocols.check_file import CHECK
from .cluster import NS_PER_MS, LeanCluster

UPDATES = "updates"
WATCHED_AT_EACH_STEP = ("crashes", "invariants")
NAMES_OF_FAULTS = ("outages", "outages_in", "disturbed")


class RunWithoutFaults:
    """Stands in for a Run. What steps do to messages is no fault, so a check that asks for faults would be misled."""

    def __init__(self, run: Run) -> None:
        self._run = run

    def __getattr__(self, name: str) -> Any:
        if name in NAMES_OF_FAULTS:
            raise UsageError(f"it asks for run.{name}")
        return getattr(self._run, name)


class QuickRules:
    """The checks that apply to a lean cluster.

    left_out: the checks that cannot run here, each with its reason.
    """

    def __init__(self, cluster: LeanCluster) -> None:
        self._cluster = cluster
        self.left_out: dict[str, str] = {}
        session, load = cluster.setting.session, cluster.setting.campaign.workload
        self._plan = session.plan.to_document()
        rows = select_rows(self._plan, session.manifest, load.mix)
        self._rows: list[CheckRow] = [
            row for row in rows if row.holds is Holds.AT_ONCE and row.name not in WATCHED_AT_EACH_STEP
        ]
        self.model = workload.checkable_model(History([], [], [], [], session.manifest, self._plan))
        self.watches_updates = any(row.name == UPDATES for row in rows)
        if load.availability:
            self.left_out["availability"] = "it needs the campaign's own faults"

    def _make_run(self) -> Run:
        cluster = self._cluster
        boot_times_ns = {
            f"b{board}": {str(boot): at_ms * NS_PER_MS for boot, at_ms in enumerate(cluster.boot_times_ms[board], 1)}
            for board in cluster.boards
        }
        ending = {"began_ns": 0, "healed_ns": cluster.now_ns, "ended_ns": cluster.now_ns, "finished": True}
        manifest = {**cluster.setting.session.manifest, **ending, BOOT_TIMES_KEY: boot_times_ns}
        events = [event for own_events in cluster.events for event in own_events]
        return Run(History(cluster.clients.operations, events, [], [], manifest, self._plan))

    def iter_model_problems(self) -> Iterator[WorkloadProblem]:
        if self.model is not None and self.model.check is not None:
            yield from self.model.check(self._cluster.clients.operations)

    def _is_update_lost(self, run: Run) -> bool:
        """Lean boards report no digests, which could show that they have kept more than they say."""
        if all(len(times_ms) <= 1 for times_ms in self._cluster.boot_times_ms):
            return False
        kept = KeptUpdates()
        kept.add_piece(run)
        return bool(kept.list_lost(repeated_kinds={read_kind(key) for key in kept.newest}))

    def find_broken_rule(self) -> str | None:
        """The name of a check that the record so far fails."""
        if self.model is not None and not all(problem.may_resolve for problem in self.iter_model_problems()):
            return self.model.name
        run, rules = self._make_run(), self._cluster.rules
        for check in run_rows(self._rows, run):
            if check.verdict is Verdict.INVALID:
                return check.name
        if self.watches_updates and self._is_update_lost(run):
            return UPDATES
        if CHECK not in rules.late or rules.file in self.left_out:
            return None
        # It may be called several times in one run. Only `always` has a reason to leave variables for it.
        rules = rules.restart() if self._cluster.has_rule_variables and rules.always is None else rules
        try:
            check = custom.call_check(cast("Run", RunWithoutFaults(run)), rules)
        except UsageError as error:
            self.left_out[rules.file] = str(error.__cause__ or error)
            return None
        return rules.file if check.verdict is Verdict.INVALID else None
