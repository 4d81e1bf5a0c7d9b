"""Compares the verdicts and metrics of two groups of runs, which are split by a key of their manifests.

Each run contributes only its median: values within a run are not independent, so pooling them would show differences
that do not exist. p-values are corrected for the number of metrics (Holm, 1979). This module must not judge a run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from ...contracts import Progress, quiet
from ...errors import RigError, UsageError
from ...history.folder import MANIFEST, VERDICT, read_json_object
from ...history.runs import firmware_digests, firmware_name
from .confidence import CONFIDENCE, compare_medians, median, median_interval, round_significant
from .run_database import RunDatabase
from .run_metrics import metric_samples

FIRMWARE = "firmware"
MAX_LISTED_GROUPS = 8  # the most groups that an error message lists
MIN_RUNS_PER_GROUP = 6  # runs per group; with fewer, even a difference that every run shows may be chance


def compare_runs(runs: Sequence[Path], group_by: str, progress: Progress = quiet) -> dict[str, Any]:
    """Builds the output of `brownout compare`. Raises UsageError unless the key yields exactly two groups.

    group_by: a manifest key. `firmware` groups by the --firmware folder, or by the boards' files if the folder is the
    same.
    """
    manifests, skip_reasons = _read_finished_manifests(runs)
    medians_by_group: dict[str, list[dict[str, float]]] = {}
    verdict_counts_by_group: dict[str, Counter[str]] = {}
    group_by_run = (
        _firmware_labels(manifests)
        if group_by == FIRMWARE
        else {run: _manifest_value(manifests[run], group_by, run) for run in manifests}
    )
    group_names = list(dict.fromkeys(group_by_run.values()))
    if len(group_names) != 2:
        groups_text = ", ".join(group_names[:MAX_LISTED_GROUPS]) + (
            ", ..." if len(group_names) > MAX_LISTED_GROUPS else ""
        )
        raise UsageError(
            f"--by {group_by}: makes {len(group_names)} groups of these {len(runs)} runs ({groups_text});"
            " it must make two"
        )
    for done_count, (run, group_name) in enumerate(group_by_run.items()):
        progress("reading runs", done_count, len(group_by_run))
        with RunDatabase(run) as database:
            medians = {name: median(sorted(values)) for name, values in metric_samples(database).items() if values}
        medians_by_group.setdefault(group_name, []).append(medians)
        verdict_counts_by_group.setdefault(group_name, Counter())[read_stored_verdict(run)] += 1
    smallest_size = min(len(group) for group in medians_by_group.values())
    (first_group, before), (second_group, after) = medians_by_group.items()
    metric_names = sorted(
        {name for group_runs in medians_by_group.values() for medians in group_runs for name in medians}
    )
    metrics = [
        _compare_metric(name, _metric_medians(before, name), _metric_medians(after, name)) for name in metric_names
    ]
    _apply_holm_correction([metric for metric in metrics if metric["chance"] is not None])
    return {
        "by": group_by,
        "groups": {first_group: len(before), second_group: len(after)},
        "verdicts": {name: dict(sorted(counts.items())) for name, counts in verdict_counts_by_group.items()},
        "too_few": f"too few runs to say what moved: {smallest_size}, {MIN_RUNS_PER_GROUP} of each are needed"
        if smallest_size < MIN_RUNS_PER_GROUP
        else None,
        "passed_over": skip_reasons,
        "metrics": metrics,
    }


def _read_finished_manifests(runs: Sequence[Path]) -> tuple[dict[Path, Mapping[str, Any]], dict[str, str]]:
    """Returns the manifests of the runs that ended normally, and the reason why each other run is skipped."""
    manifests: dict[Path, Mapping[str, Any]] = {}
    skip_reasons = {}
    for run in runs:
        try:
            manifest = read_json_object(run, MANIFEST)
        except (RigError, UsageError):
            skip_reasons[str(run)] = "no run"
            continue
        if manifest.get("finished") is False or "reason" in manifest:
            skip_reasons[str(run)] = "did not end by itself"
        else:
            manifests[run] = manifest
    return manifests, skip_reasons


def _firmware_labels(manifests: Mapping[Path, Mapping[str, Any]]) -> dict[Path, str]:
    """Run -> the name of its firmware's folder. If all names are the same, a digest of the files is appended."""
    names = {run: firmware_name(manifest) for run, manifest in manifests.items()}
    if len(set(names.values())) > 1:
        return names
    return {run: f"{names[run]} {firmware_digests(manifest)}".strip() for run, manifest in manifests.items()}


def format_verdict_summary(document: Mapping[str, Any]) -> str:
    """Summarises the verdicts in one line: `new: 7 of 10 not valid; shipped: all 10 valid`."""
    parts = []
    for name, counts in document["verdicts"].items():
        judged_count, valid_count = sum(counts.values()) - counts.get("none", 0), counts.get("valid", 0)
        tally = (
            f"all {judged_count} valid"
            if valid_count == judged_count
            else f"{judged_count - valid_count} of {judged_count} not valid"
        )
        parts.append(f"{name}: {tally if judged_count else 'not judged'}")
    return "; ".join(parts)


def read_stored_verdict(run: Path) -> str:
    """The verdict in the run's verdict.json, or `none` if that file is missing."""
    return str(read_json_object(run, VERDICT).get("verdict")) if (run / VERDICT).exists() else "none"


def _manifest_value(manifest: Mapping[str, Any], dotted_key: str, run: Path) -> str:
    """Looks up a key in the manifest. Dots select nested keys, as in timing.gossip_period_ms."""
    value: Any = manifest
    for part in dotted_key.split("."):
        if not isinstance(value, Mapping) or part not in value:
            raise UsageError(f"--by {dotted_key}: the manifest of {run} has no such key; it has {', '.join(manifest)}")
        value = value[part]
    return str(value)


def _metric_medians(medians_per_run: Sequence[Mapping[str, float]], name: str) -> list[float]:
    return [medians[name] for medians in medians_per_run if name in medians]


def _compare_metric(name: str, before: list[float], after: list[float]) -> dict[str, Any]:
    change = compare_medians(before, after)
    return {
        "metric": name,
        "values": {
            "before": [round_significant(value) for value in before],
            "after": [round_significant(value) for value in after],
        },
        "before": median_interval_json(before),
        "after": median_interval_json(after),
        **{name: round_significant(getattr(change, name)) if change else None for name in ("shift", "low", "high")},
        "chance": change.chance if change else None,
        "moved": False,
    }


def median_interval_json(values: Sequence[float]) -> dict[str, Any] | None:
    interval = median_interval(values)
    return None if interval is None else interval.to_json()


def _apply_holm_correction(metrics: list[dict[str, Any]]) -> None:
    """Holm's correction: of three p-values, multiplies the smallest by 3 and the next by 2, keeping their order."""
    adjusted_p = 0.0
    for rank, metric in enumerate(sorted(metrics, key=lambda metric: float(metric["chance"]))):
        adjusted_p = min(1.0, max(adjusted_p, metric["chance"] * (len(metrics) - rank)))
        metric["chance"] = round_significant(adjusted_p)
        metric["moved"] = adjusted_p <= 1 - CONFIDENCE
