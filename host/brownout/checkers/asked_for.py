"""The one rule for what a campaign asks for by name: if that was never tested, the run is `unknown`.

No other check can make up for it. Checks that merely come by default may stay `not tested`. Each way of asking is a
`Demand`: those of all subjects are here, and a subject adds its own through `VerdictPart.demands`. A test requires each
key of a campaign to be in a demand, or in its own list of keys that ask for nothing.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ..history.finding_kinds import Remedy
from ..history.types import Check, Verdict
from ..protocols.check_file import ALWAYS, CHECK, read_check_file
from ..protocols.hooks import OBSERVED_EVENT
from ..util.plurals import join_names
from .analysis.run import Run
from .analysis.verdict_part import Demand, VerdictPart

OWN_CHECK = ""  # stands for check(run), which chooses its own name
MODEL_CHECK = "{model}"  # stands for the check that has the name of the workload's model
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


def _find_untried_faults(run: Run, check: Check) -> str:
    """The check `faults` itself objects to those that were due, and were not applied or proven."""
    if run.plan.left_out and not check.tested:
        return check.detail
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
    Demand(("wait", "chance"), "the script's order", "order", lambda _run: True, "shrink the failure for this rig"),
    Demand(("checks.file",), "check(run)", OWN_CHECK, _has_own_check, "give the campaign what that check needs",
           lambda _run, check: "" if check.tested or check.measures else check.detail),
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
            check = results[place]
            if check.verdict is Verdict.VALID and demand.is_made(run) and (reason := demand.find_gap(run, check)):
                detail, remedy = f"{demand.what} went untested: {reason}", check.remedy or demand.remedy
                results[place] = replace(check, verdict=Verdict.UNKNOWN, tested=True, detail=detail, remedy=remedy)
    return results
