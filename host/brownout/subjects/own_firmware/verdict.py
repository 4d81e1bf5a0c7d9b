"""What an outage test adds to the verdict."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from ...checkers.analysis.holdings.gossip_spread import SpreadMeter
from ...checkers.analysis.holdings.state_part import StatePart, Term
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.run.verdict_part import Demand, VerdictPart
from ...checkers.analysis.stats.distribution import Duration
from ...checkers.analysis.stats.interval_index import Span
from ...checkers.analysis.timeline.run_index import RunIndex
from ...checkers.analysis.timeline.timeline import Timeline
from ...config.faults.kinds import ROAMING
from ...history.fault_dates import Dated
from ...history.finding_kinds import Remedy
from ...history.folder import TRIALS_KEY
from ...history.manifest import CrashEntry
from ...history.types import Check, Verdict
from ...history.verdict import VerdictDocument
from ...verdicts import build_verdict
from .checks import agreement, kind_results, observations, power_cuts, provisions, trial_verdicts
from .checks.bench_outages import doubt_findings_after_outages
from .checks.blind_spots import BlindSpots
from .checks.clients import add_longest_downtime, doubt_after_earlier_data
from .checks.demands import DEMANDS, excuse_records_of_search
from .checks.explanations import explain_findings
from .checks.logged_tracebacks import describe_caveats, find_logged_tracebacks
from .checks.shown_holdings import ShownStateMeter
from .checks.shown_states import EXPRESSION_PERIOD_NS, SHOWS, ShownStates
from .checks.terms import find_terms
from .projects.activity import ASSUMED_KIND_KEY
from .projects.chip_releases import DROPPED_USES_KEY, RELEASE_KEY
from .subject import OwnFirmware

ASSUMED_KIND_NOTE = "the kind of board is a guess, and each loses Wi-Fi in its own way; set `board` in [under_test]"
ASKED_NOTE = (
    "the boards agreed while `ask` kept sending messages; if those set or spread the state, they hide a missed update."
    " Run it without `ask` too, as `by_kind` does with `also_without = true` in `ask`"
)
# An outage test has no [workload], and few of the keys of [checks].
REMEDIES: Mapping[str, str] = {
    Remedy.ADD_A_CHECK: Remedy.ADD_AN_OUTAGE,
    Remedy.ALLOW_UNJUDGED: "run it again",
    Remedy.CHECK_CABLE: "check that board's USB cable",
    Remedy.CHECK_LOST_BOARD: Remedy.CHECK_SUPPLY,
    Remedy.LOOSEN_SCRIPT: "leave more time before that step",
    Remedy.SUSPECT_FIRMWARE: "suspect that board's firmware, and read its log in serial/",
}


class OwnFirmwareVerdict(OwnFirmware, VerdictPart, StatePart):
    remedies = REMEDIES
    lists_every_finding = True

    def select_demands(self, shared_demands: Sequence[Demand]) -> Sequence[Demand]:
        """One kind of outage cannot test everything. So trials only report, and their merged result is judged."""
        if self.under_test.is_trial:
            return ()
        demands = (*shared_demands, *map(excuse_records_of_search, DEMANDS))
        return [demand for demand in demands if demand.applies_to_one_kind or not self.under_test.only]

    def has_figures(self) -> bool:
        return bool(self.under_test.state_signs or self.under_test.has_rules) and not self.under_test.by_kind

    def measure_state(self, run: RunIndex, timeline: Timeline) -> SpreadMeter | None:
        if self.under_test.state is None or not (events := run.by_kind.get(SHOWS)):
            return None
        assert isinstance(run, Run)
        return ShownStateMeter(run, timeline, ShownStates(self.under_test.state, [*timeline.uptimes], events))

    def list_terms(self, timeline: Timeline) -> list[Term]:
        return find_terms(timeline, self.under_test)

    def measure_catch_up(self, run: Run, recovery: Dated) -> Duration | None:
        """For a state without updates, such as a shared clock, which a board still has to get after a boot."""
        return run.store.measure_catch_up(recovery) if run.store else None

    def select_crashes(self, run: Run) -> tuple[Sequence[CrashEntry], str]:
        logged_ids = {*map(id, find_logged_tracebacks(run))}
        crashes = [crash for crash in run.manifest.crashes if id(crash) not in logged_ids]
        return crashes, describe_caveats(run, len(logged_ids))

    def list_disturbances(self, run: RunIndex, boards: Sequence[str]) -> list[Span]:
        assert isinstance(run, Run)
        return observations.list_disturbances(run, boards)

    def find_sampling_delay_ns(self) -> int:
        sources = observations.list_sources(self.under_test).values()
        return EXPRESSION_PERIOD_NS if any(source.expression for source in sources) else 0

    def list_outdated_spans(self, run: RunIndex, board: str) -> list[Span]:
        assert isinstance(run, Run)
        return observations.list_outdated_spans(run, board)

    def review_check(self, run: Run, check: Check) -> Check:
        if check.name in observations.RULE_CHECKS and self.under_test.is_observed:
            check = observations.add_unseen_values(run, check)
        if self.has_clients:
            check = add_longest_downtime(run, doubt_after_earlier_data(run, check))
        return explain_findings(run, doubt_findings_after_outages(run, check))

    def judge(self, run: Run) -> VerdictDocument | None:
        """Combines the verdicts of its trials, if the kinds of outage were runs of their own."""
        if TRIALS_KEY not in run.history.manifest:
            return None
        trials = trial_verdicts.TrialVerdicts(run)
        checks = trials.checks + ([power_cuts.check(run)] if self.under_test.search_s else [])
        document = build_verdict(run.history, checks, run)
        if trials.notes:
            document["notes"] = [*document.get("notes", ()), *trials.notes]
        _add_release(document, trials.manifests)
        return document | {
            "first": trials.first or document["first"],
            "outages": trials.rows,
            "provisions": provisions.build_provision_rows(checks, trials.rows),
        }

    def _warn_of_requests(self, checks: Sequence[Check]) -> list[str]:
        """Such messages may come in the field too, or be all that shows the state, so the verdict stands."""
        request = self.under_test.ask
        if request is None or (request.also_without and self.under_test.by_kind):
            return []
        passed = [check.name for check in checks if check.tested and check.verdict is Verdict.VALID]
        return [ASKED_NOTE] if "agreement" in passed else []

    def add_to_verdict(self, document: VerdictDocument, run: Run, checks: list[Check]) -> None:
        lost_values = [text for check in checks for text in check.metrics.get(agreement.LOST_VALUES_KEY, ())]
        notes = [f"{text}; `lasts = true` in `state` would forbid that" for text in lost_values[:1]]
        if not self.under_test.is_trial:
            notes += self._warn_of_requests(checks)
            notes += observations.describe_unmatched_values(checks)
            has_lost_wifi = any(record.kind == ROAMING for record in run.history.faults)
            if has_lost_wifi and run.history.manifest.get(ASSUMED_KIND_KEY):
                notes.append(ASSUMED_KIND_NOTE)
            blind_spots = BlindSpots(self.under_test)
            blind_spots.add(run.history)
            notes += blind_spots.describe()
        if notes:
            document["notes"] = [*document.get("notes", ()), *notes]
        _add_release(document, [run.history.manifest])
        document["outages"] = kind_results.summarise_outages(run, checks)
        document["provisions"] = provisions.build_provision_rows(checks, document["outages"])


def _add_release(document: VerdictDocument, manifests: Sequence[Mapping[str, Any]]) -> None:
    """Names the MicroPython that virtual boards have imitated, and what the project uses that the newest one lacks."""
    for manifest in manifests:
        if manifest.get(RELEASE_KEY):
            document["micropython"] = manifest[RELEASE_KEY]
        if notes := [note for note in manifest.get(DROPPED_USES_KEY, ()) if note not in document.get("notes", ())]:
            document["notes"] = [*document.get("notes", ()), *notes]


SUBJECT = OwnFirmwareVerdict
