"""Combines the verdicts of a run's trials (subjects/own_firmware/lab/trials.py) into the verdict of the run."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from ....config.campaign.under_test import UnderTest
from ....history.folder import MANIFEST, RUN_FOLDER_KEY, TRIALS_KEY, load_history
from ....history.stored_plan import StoredPlan
from ....history.types import NOT_TESTED, Check, History, Verdict, check_status
from ....history.verdict import FirstViolation, VerdictDocument
from ....util.plurals import format_count
from .blind_spots import BlindSpots
from .kind_results import NOT_TRIED, KindResult, build_outage_rows

STATUSES = (NOT_TESTED, "valid", "unknown", "invalid")  # the worst last
PEAK_METRIC = re.compile("longest|slowest|most")
Document = dict[str, Any]


class TrialVerdicts:
    """judge: returns the contents of a history's verdict.json."""

    def __init__(self, history: History, judge: Callable[[History], VerdictDocument]) -> None:
        self.notes: list[str] = []
        self._checks_by_name: dict[str, list[tuple[str, Mapping[str, Any]]]] = {}
        self.first: FirstViolation | None = None
        under_test = UnderTest.from_json(StoredPlan.of(history).under_test)
        blind_spots = BlindSpots(under_test)
        results = []
        for trial in history.manifest[TRIALS_KEY]:
            kind, folder = trial["outage"], Path(history.manifest[RUN_FOLDER_KEY], trial["folder"])
            if not (folder / MANIFEST).exists():
                results.append(self._skip_trial(kind, trial.get("error", "the run ended before it")))
                continue
            trial_history = load_history(folder)
            document = judge(trial_history)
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
            for check in document["checks"]:
                self._checks_by_name.setdefault(check["name"], []).append((kind, check))
            if self.first is None and (first := document["first"]):
                self.first = {**first, "detail": f"{kind}: {first['detail']}", "outage": kind}
            if result.result == NOT_TRIED and not result.has_missed:
                results.append(self._skip_trial(kind, trial.get("error", row["detail"])))
            else:
                results.append(result)
        self.rows = build_outage_rows(results, under_test)
        self.notes += blind_spots.describe()

    def _skip_trial(self, kind: str, reason: str) -> KindResult:
        check = {"verdict": "unknown", "tested": True, "detail": f"not tried: {reason}", "evidence": [], "metrics": {}}
        self._checks_by_name.setdefault("faults", []).append((kind, check))
        return KindResult(kind, NOT_TRIED, reason)

    @property
    def checks(self) -> list[Check]:
        """Their times count from the start of the trial that they name."""
        return [_combine_checks(name, checks) for name, checks in self._checks_by_name.items()]


def _combine_checks(name: str, checks: Sequence[tuple[str, Mapping[str, Any]]]) -> Check:
    status = max((check_status(check) for _kind, check in checks), key=STATUSES.index)
    worst = [(kind, check) for kind, check in checks if check_status(check) == status]
    (kind, first), other_count = worst[0], len(dict(worst)) - 1
    detail = first["detail"]
    if status in ("invalid", "unknown") or (other_count and any(check["detail"] != detail for _, check in worst)):
        others_text = f"; {status} in {format_count(other_count, 'more kind')} of outage" * bool(other_count)
        detail = detail if status == NOT_TESTED else f"{kind}: {detail}{others_text}"
    findings = [finding | {"outage": kind} for kind, check in worst for finding in check.get("findings", ())]
    metrics = _combine_metrics([check["metrics"] for _kind, check in checks])
    verdict = Verdict(first["verdict"])
    check = Check(name, verdict, detail, first["evidence"], metrics, first.get("first"), findings, first["tested"])
    return replace(
        check,
        kind=first.get("kind", ""),
        remedy=first.get("remedy", ""),
        earliest=first.get("earliest"),
        kinds=sorted({name for _kind, one in worst for name in one.get("kinds", ())}),
        finding_count=sum(one.get("finding_count", 0) for _kind, one in worst),
        rules_out_loss=all(one.get("rules_out_loss") for _kind, one in checks),
    )


def _combine_metrics(all_metrics: Sequence[Mapping[str, Any]]) -> Document:
    """Counts add up, and peaks are the highest. A median of several trials cannot be had from theirs."""
    combined: Document = {}
    for name in dict.fromkeys(name for metrics in all_metrics for name in metrics):
        values = [metrics[name] for metrics in all_metrics if name in metrics]
        if name == "retries_unseen":  # a trial with refused logins has seen them
            combined[name] = not any(metrics.get("retries_seen") for metrics in all_metrics)
        elif name == "median_s":
            combined[name] = values[0] if len(values) == 1 else None
        elif isinstance(values[0], Mapping) and "ms" in values[0]:  # a duration, which is a peak
            combined[name] = max(values, key=lambda duration: duration["ms"])
        elif isinstance(values[0], Mapping):
            combined[name] = _combine_metrics(values)
        elif isinstance(values[0], list):
            combined[name] = [entry for value in values for entry in value]
        elif any(type(value) not in (int, float, bool) for value in values):
            combined[name] = values[0]
        else:
            combined[name] = max(values) if PEAK_METRIC.search(name) or isinstance(values[0], bool) else sum(values)
    return combined
