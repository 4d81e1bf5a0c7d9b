"""The one rule for what a campaign asks for by name: if that was never tested, the run is `unknown`.

No other check can make up for it. Checks that merely come by default may stay `not tested`. Each way of asking is a
`Demand`: those of all subjects are here, and a subject adds its own through `select_demands`. A test requires each
key of a campaign to be in a demand, or in its own list of keys that ask for nothing.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from ..history.finding_kinds import Remedy
from ..history.types import Check, Verdict
from ..protocols.check_file import ALWAYS, CHECK, EVENTUALLY, read_check_file
from ..protocols.hooks import OBSERVED_EVENT
from ..util.plurals import format_count, join_names
from .analysis.run.run import Run
from .analysis.run.verdict_part import Demand, VerdictPart

OWN_CHECK = ""  # stands for check(run), which chooses its own name
MODEL_CHECK = "{model}"  # stands for the check that has the name of the workload's model
CHECKS_OF_EVERY_TEST = ("faults", "invariants", "eventually")
LET_CLIENTS_WORK = "give the campaign clients, and the time for their requests"


def _asks_for_rule(run: Run) -> bool:
    """If the boards have no observations, a function that only may be a rule is taken for an older file's helper."""
    if (file := run.history.plan.get("checker")) is None:
        return False
    contents = read_check_file(file, run.plan.sources[file])
    has_observations = (run.manifest.observed or {"changes": 0})["changes"] or OBSERVED_EVENT in run.by_kind
    return ALWAYS in (contents.parts if has_observations else contents.plain_rules)


def _has_own_check(run: Run) -> bool:
    file = run.history.plan.get("checker")
    return file is not None and CHECK in read_check_file(file, run.plan.sources[file]).parts


def _has_other_rules(run: Run) -> bool:
    """Then `not_tested` is the author's word that this campaign is not meant for check(run)."""
    file = run.history.plan["checker"]
    return _asks_for_rule(run) or EVENTUALLY in read_check_file(file, run.plan.sources[file]).parts


def _find_untried_faults(run: Run, check: Check) -> str:
    """The check `faults` itself objects to those that were due, and were not applied or proven."""
    if run.plan.left_out and not check.tested:
        return check.detail
    if kinds := set(run.plan.cut_off_kinds) - {fault["kind"] for fault in run.plan.faults}:
        return f"the run ends before any {join_names(sorted(kinds))}"
    skipped_ids = set(run.manifest.not_begun if run.manifest.ended_early else ())
    kinds = {fault["kind"] for fault in run.plan.faults if fault["id"] in skipped_ids}
    kinds -= {fault["kind"] for fault in run.plan.faults if fault["id"] not in skipped_ids}
    return f"`until` ended the campaign before any {join_names(sorted(kinds))}" if kinds else ""


# fmt: off
DEMANDS = (
    Demand(("fault", "nemesis", "churn", "outages"), "the campaign's faults", "faults", lambda _run: True,
           Remedy.LET_FAULTS_COME, _find_untried_faults, applies_to_one_kind=True),
    Demand(("checks.file",), "`always`", "invariants", _asks_for_rule,
           "give the protocol an `observe` whose values fit into a report, or use --rig sim"),
    # The next two checks know best why they could not test, and are then unknown by themselves.
    Demand(("checks.file",), "`eventually`", "eventually", lambda _run: True, "let the faults end"),
    Demand(("wait", "chance", "step"), "the script's order", "order", lambda _run: True,
           "shrink the failure for this rig"),
    Demand(("checks.file",), "check(run)", OWN_CHECK, _has_own_check, "give the campaign what that check needs",
           lambda _run, check: "" if check.tested or check.measures else check.detail, is_excused=_has_other_rules),
    Demand(("workload.model", "workload.consistency"), "`model`", MODEL_CHECK, lambda run: run.plan.workload.model,
           LET_CLIENTS_WORK),
    Demand(("workload.availability",), "`availability`", "availability", lambda _run: True, LET_CLIENTS_WORK),
    Demand(("program.same",), "`same`", "digests", lambda run: (run.history.plan.get("program") or {}).get("same"),
           "run two boards or more, which report their digests"),
)
# fmt: on


def require_what_was_asked_for(run: Run, checks: Sequence[Check]) -> list[Check]:
    """Makes each check `unknown` that has passed without testing what the campaign asked of it."""
    results = list(checks)
    for demand in VerdictPart.of(run.subject).select_demands(DEMANDS):
        model = run.plan.workload.model
        name = demand.check.format(model="linearizability" if model == "register" else model)
        places = [place for place, check in enumerate(checks) if check.name == name][:1]
        # The user's own check comes last.
        for place in [len(checks) - 1] if demand.check == OWN_CHECK else places:
            if checks[place].verdict is Verdict.VALID and demand.is_made(run):
                results[place] = _apply_demand(run, demand, checks[place], results[place])
    return results


def _apply_demand(run: Run, demand: Demand, check: Check, result: Check) -> Check:
    """check: as it has passed. result: the same after the earlier demands, of which the first unmet one is told."""
    reason = demand.find_gap(run, check)
    if reason or check.tested or check.measures:
        is_tested = not reason and result.demands.get(demand.what, True)
        result = replace(result, demands={**result.demands, demand.what: is_tested})
    if not reason or result.verdict is not Verdict.VALID or demand.is_excused(run):
        return result
    # A test that drives the boards takes their description from a campaign, and itself says what it is about.
    if run.plan.is_driven and demand.check not in CHECKS_OF_EVERY_TEST:
        return result
    detail, remedy = f"{demand.what} went untested: {reason}", check.remedy or demand.remedy
    return replace(result, verdict=Verdict.UNKNOWN, tested=True, detail=detail, remedy=remedy)


# In a search or a study, one run that tests a demand is enough.


def collect_demands(checks: Iterable[Mapping[str, Any]]) -> dict[str, bool]:
    """For each demand on a run, whether it was tested. checks: as in verdict.json."""
    return {what: is_tested for check in checks for what, is_tested in check.get("demands", {}).items()}


def list_missing_tests(checks: Iterable[Mapping[str, Any]]) -> list[str]:
    """The demands for whose sake a run is unknown. Empty if it has any other reason not to be valid."""
    missing = []
    for check in checks:
        if check["verdict"] != Verdict.VALID:
            untested = [what for what, is_tested in check.get("demands", {}).items() if not is_tested]
            if not untested:
                return []
            missing += untested
    return missing


class DemandCounts:
    """In how many runs each demand was tested."""

    def __init__(self) -> None:
        self._tested = Counter[str]()
        self._missed: set[str] = set()

    def add_run(self, demands: Mapping[str, bool]) -> None:
        self._tested.update(what for what, is_tested in demands.items() if is_tested)
        self._missed.update(what for what, is_tested in demands.items() if not is_tested)

    def makes_up_for(self, missing_tests: Sequence[str]) -> bool:
        return bool(missing_tests) and all(self._tested[what] for what in missing_tests)

    def to_json(self) -> dict[str, int]:
        """Only the demands that some run has not tested."""
        return {what: self._tested[what] for what in sorted(self._missed)}


def describe_demand_counts(counts: Mapping[str, int], total: int, noun: str) -> list[str]:
    return [f"{count} of {format_count(total, noun)} tested {what}" for what, count in counts.items()]
