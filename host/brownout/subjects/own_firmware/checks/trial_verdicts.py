"""Combines the verdicts of a run's trials (subjects/own_firmware/lab/trials.py) into the verdict of the run."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from ....checkers import run_checks
from ....checkers.analysis.run.run import Run
from ....checkers.asked_for import require_what_was_asked_for
from ....checkers.merging import check_from_json, merge_checks, select_worst
from ....config.campaign.check_table import RUN_HEALTH_CHECKS
from ....config.campaign.under_test import UnderTest
from ....history.folder import MANIFEST, RUN_FOLDER_KEY, TRIALS_KEY, load_unmasked_history
from ....history.stored_plan import StoredPlan
from ....history.types import Check, History, Verdict
from ....history.verdict import FirstViolation, VerdictDocument
from ....util.plurals import format_count
from ....verdicts import build_verdict
from .agreement import SETTLED_KEY
from .blind_spots import BlindSpots
from .comes_back import BACK_AFTER_KEY
from .kind_results import NOT_TRIED, KindResult, build_outage_rows, list_planned_kinds
from .trial_metrics import COMBINERS_BY_CHECK


class TrialVerdicts:
    """The merged results of a run's trials. The times of `checks` count from the start of the trial that they name."""

    def __init__(self, run: Run) -> None:
        history = run.history
        self.notes: list[str] = []
        self.manifests: list[Mapping[str, object]] = []  # of the trials that count
        self._checks_by_name: dict[str, list[tuple[str, Check]]] = {}  # each with its kind of outage
        self.first: FirstViolation | None = None
        under_test = UnderTest.from_json(StoredPlan.of(history).under_test)
        blind_spots = BlindSpots(under_test)
        results = []
        for trial in history.manifest[TRIALS_KEY]:
            kind, folder = trial["outage"], Path(history.manifest[RUN_FOLDER_KEY], trial["folder"])
            if not (folder / MANIFEST).exists():
                results.append(self._skip_trial(kind, trial.get("error", "the run ended before it")))
                continue
            trial_history = load_unmasked_history(folder)
            document, checks = _judge_trial(trial_history)
            row = next(row for row in document["outages"] if row["outage"] == kind)
            result = KindResult(**{**row, "folder": trial["folder"]})
            if "other_board" in trial:
                # The project may not be meant for that board, so a failure there leaves the verdict as it is.
                if result.result != "valid" and all(one.result == "valid" for one in results if one.outage == kind):
                    self.notes.append(
                        f"{kind} is valid on the assumed board, but {result.result} on the {trial['other_board']}:"
                        f" {result.detail}. Set `board` in [under_test] to yours"
                    )
                continue
            blind_spots.add(trial_history)
            self.manifests.append(trial_history.manifest)
            for check in checks:
                self._checks_by_name.setdefault(check.name, []).append((kind, check))
            is_acquitted = result.result == NOT_TRIED and document["verdict"] == Verdict.INVALID
            if self.first is None and (first := document["first"]):
                detail = first["detail"] if is_acquitted else f"{kind}: {first['detail']}"
                self.first = {**first, "detail": detail, "outage": kind, "folder": trial["folder"]}
            if result.result == NOT_TRIED and not (result.has_missed or is_acquitted):
                results.append(self._skip_trial(kind, trial.get("error", row["detail"])))
            else:
                results.append(result)
        merged = [_merge_trials(parts) for parts in self._checks_by_name.values()]
        # Only some trials have `order`, and the user's own check has to stay the last.
        merged.sort(key=lambda check: check.name not in RUN_HEALTH_CHECKS)
        self.checks = require_what_was_asked_for(run, merged)
        self.rows = build_outage_rows(map(self._doubt_untested_partition, results), under_test, list_planned_kinds(run))
        self.notes += blind_spots.describe()

    def _skip_trial(self, kind: str, reason: str) -> KindResult:
        check = Check("faults", Verdict.UNKNOWN, f"not tried: {reason}")
        self._checks_by_name.setdefault("faults", []).append((kind, check))
        return KindResult(kind, NOT_TRIED, reason)

    def _doubt_untested_partition(self, result: KindResult) -> KindResult:
        """If no trial has tested the state with a partition, the rows of the partitions say so."""
        for check in self.checks:
            if result.result == "valid" and check.verdict is Verdict.UNKNOWN and check.metrics.get(SETTLED_KEY) == 0:
                for kind, part in self._checks_by_name[check.name]:
                    if kind == result.outage and SETTLED_KEY in part.metrics:
                        return replace(result, result="unknown", detail=part.detail)
        return result


def _judge_trial(history: History) -> tuple[VerdictDocument, list[Check]]:
    """Its verdict, and its checks with the times of that verdict."""
    run = Run(history)
    checks = run_checks(history, run)
    document = build_verdict(history, checks, run)
    # A check that had nothing to test may know what it needs, which verdict.json leaves out.
    pairs = zip(checks, document["checks"], strict=True)
    return document, [replace(check_from_json(entry), remedy=check.remedy) for check, entry in pairs]


def _merge_trials(kinds_and_checks: Sequence[tuple[str, Check]]) -> Check:
    """Each trial has a clock of its own, so the sentence and its evidence are those of the first worst one."""
    if all(check.verdict is Verdict.VALID for _kind, check in kinds_and_checks):
        # The time of recovery in the sentence must hold for all trials.
        kinds_and_checks = sorted(kinds_and_checks, key=lambda pair: -pair[1].metrics.get(BACK_AFTER_KEY, 0))
    parts = [
        replace(check, findings=[finding | {"outage": kind} for finding in check.findings])
        for kind, check in kinds_and_checks
    ]
    worst = select_worst(parts)
    kinds = [kind for (kind, _check), part in zip(kinds_and_checks, parts, strict=True) if part in worst]
    first, other_count = worst[0], len(set(kinds)) - 1
    detail = first.detail
    merged = merge_checks(parts, COMBINERS_BY_CHECK.get(first.name, {}))
    # Even if all trials have the same sentence, its counts are those of one of them.
    has_other_details = other_count and any(part.detail != detail or part.metrics != merged.metrics for part in worst)
    is_acquitted = all(part.findings and "acquittal" in part.findings[0] for part in worst)
    if not is_acquitted and (first.verdict is not Verdict.VALID or (first.tested and has_other_details)):
        detail = f"{kinds[0]}: {detail}"
        if other_count:
            detail += f"; {first.verdict} in {format_count(other_count, 'more kind')} of outage"
    return replace(
        merged, detail=detail, evidence=first.evidence, first=first.first, kind=first.kind, earliest=first.earliest
    )
