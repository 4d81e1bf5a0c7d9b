"""Lists the runs in a folder as rows: verdict, campaign, seed, firmware, and first finding.

Reads only manifests and verdicts, not events, so that hundreds of runs are listed quickly. Must not judge or write.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import takewhile
from pathlib import Path
from typing import Any

from ..errors import UsageError
from ..subject_table import find_subject
from .documents import NewerFormatError, find_format_refusal, read_manifest, read_verdict
from .failed_test import TEST_FAILED, read_failed_test
from .folder import MANIFEST, PLAN, REPORT, VERDICT
from .in_progress import is_run_in_progress
from .integrity import read_json_object
from .program_files import digest_program_files, read_program_files

DEFAULT_RUNS_FOLDER = Path("runs")
LATEST = "latest"
START_TIME_PATTERN = re.compile(r"\d{8}T\d{6}(?=Z-)")
SET_KEY = "set"  # in a manifest: what `--set` has changed
BUNDLED_FIRMWARE = "shipped"  # the firmware name if the run specified none


def list_run_folders(runs_folder: Path) -> list[Path]:
    """Returns the run folders in `runs_folder`, newest first."""
    return sorted((path.parent for path in runs_folder.glob(f"*/{MANIFEST}")), key=rank_by_start, reverse=True)


def list_readable_runs(runs_folder: Path) -> list[Path]:
    """Like `list_run_folders`, but without the runs of a newer format."""
    return [folder for folder in list_run_folders(runs_folder) if not find_format_refusal(folder)]


def rank_by_start(run: Path) -> tuple[str, int, str]:
    """A name gives only the second. Within it, the plan's age decides, since that file is written at the start."""
    try:
        planned_ns = (run / PLAN).stat().st_mtime_ns
    except OSError:
        planned_ns = 0
    return _read_start_time(run), planned_ns, run.name


def _read_start_time(run: Path) -> str:
    """Such as 20270105T170842. A folder's name begins with it, unless somebody has renamed the folder."""
    if match := START_TIME_PATTERN.match(run.name):
        return match[0]
    try:
        started_utc = read_manifest(run).get("started_utc", "")
    except UsageError:
        return ""
    return re.sub("[-:Z]", "", str(started_utc))


def newest_run_folder(runs_folder: Path = DEFAULT_RUNS_FOLDER) -> Path:
    """Returns the run that began last. Raises UsageError if there is none."""
    run_folders = list_run_folders(runs_folder)
    if not run_folders:
        raise UsageError(
            f"{runs_folder}: no runs found; name the folder of a run, or make one: brownout run demo --rig sim"
        )
    return run_folders[0]


def firmware_name(manifest: Mapping[str, Any]) -> str:
    """Returns the name of the --firmware folder, or `shipped`. For users' own firmware, returns the program's name."""
    if name := find_subject(manifest).firmware_name:
        return name
    firmware_path = manifest.get("firmware")
    return Path(firmware_path).name if isinstance(firmware_path, str) and firmware_path else BUNDLED_FIRMWARE


def firmware_digests(manifest: Mapping[str, Any]) -> str:
    """Returns the boards' distinct firmware digests, shortened. They distinguish firmware of the same name."""
    digests = [board.get("firmware") for board in manifest.get("boards") or ()]
    digests += map(digest_program_files, read_program_files(manifest).values())
    return " ".join(sorted({str(digest)[:8] for digest in digests if digest}))


def summarize_run(folder: Path, manifest: Mapping[str, Any], verdict: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the row of one run. verdict: its verdict.json, or an empty mapping if it was not judged."""
    is_running = is_run_in_progress(manifest)
    duration_ns = manifest.get("ended_ns")
    return {
        "name": folder.name,
        "campaign": manifest.get("campaign"),
        "set": [f"{entry['name']}={entry['value']}" for entry in manifest.get(SET_KEY, ())],
        "seed": manifest.get("seed"),
        "firmware": firmware_name(manifest),
        "rung": manifest.get("rung"),
        "rig": manifest.get("rig"),
        "started": manifest.get("started_utc"),
        "boards": len(manifest.get("roster", ())),
        "duration_s": None if duration_ns is None else round(duration_ns / 1e9, 1),
        "going": is_running,
        "verdict": "running" if is_running else verdict.get("verdict") or "none",
        "report": (folder / REPORT).exists(),
        "broken": [check["name"] for check in _well_formed_checks(verdict) if check.get("verdict") == "invalid"],
        "found": describe_first_finding(verdict),
        "failed_test": failed_test.summary if (failed_test := read_failed_test(folder)) else None,
    }


def summarize_runs(runs_folder: Path, notify: Callable[[str], None] = lambda _refusal: None) -> list[dict[str, Any]]:
    """Returns a row for each run in a folder, newest first. Unreadable runs are skipped.

    notify: is told of each run that is skipped for its newer format.
    """
    summaries = []
    for folder in list_run_folders(runs_folder):
        try:
            manifest = read_manifest(folder)
            verdict: Mapping[str, Any] = read_verdict(folder, verify=False) if (folder / VERDICT).exists() else {}
        except NewerFormatError as error:
            notify(str(error))
            continue
        except UsageError:
            continue
        summaries.append(summarize_run(folder, manifest, verdict))
    return summaries


def summarize_searches(runs_folder: Path) -> list[dict[str, Any]]:
    """Returns a row like that of a run for each result of `brownout power-cuts`."""
    summaries = []
    for path in runs_folder.glob("*-power-cuts-*/result.json"):
        with suppress(UsageError, ValueError, KeyError, TypeError):
            result = read_json_object(path.parent, path.name)
            started = datetime.fromisoformat(path.parent.name.partition("-")[0])
            manifest = {"campaign": "power-cuts", "started_utc": f"{started:%Y-%m-%dT%H:%M:%SZ}"}
            damage = f"{len(result['broken'])} of {result['cuts']} cuts did damage"
            found = damage if result["broken"] else "; ".join(result["unsure"])
            summaries.append(summarize_run(path.parent, manifest, result) | {"firmware": None, "found": found})
    return summaries


def describe_first_finding(verdict: Mapping[str, Any]) -> str:
    """Describes the first violation, or else why the verdict is unknown. Returns an empty string for a valid run."""
    first_finding = verdict.get("first")
    if isinstance(first_finding, Mapping):
        time_text = f" {first_finding['when']}" if first_finding.get("when") else ""
        return f"{first_finding.get('check')}{time_text}: {first_finding.get('detail')}"
    for status in ("invalid", "unknown"):
        for check in _well_formed_checks(verdict):
            if check.get("verdict") == status:
                return f"{check['name']}: {check.get('detail', '')}"
    return ""


def _well_formed_checks(verdict: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Returns the checks of a verdict, or an empty list if the document is malformed."""
    checks = verdict.get("checks")
    entries = checks if isinstance(checks, list) else []
    return [check for check in entries if isinstance(check, dict) and "name" in check]


def name_outcome(summary: Mapping[str, Any]) -> str:
    """A run's verdict, unless the test that made it has failed. summary: its row."""
    return TEST_FAILED if summary.get("failed_test") else str(summary["verdict"])


def has_outcome(summary: Mapping[str, Any], outcome: str) -> bool:
    """For filters. A run whose test has failed is never valid, and is found among the invalid ones too."""
    if not summary.get("failed_test"):
        return bool(summary["verdict"] == outcome)
    return outcome in (TEST_FAILED, "invalid") or (outcome == summary["verdict"] != "valid")


def summarize_campaigns(summaries: Iterable[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Returns a row for each campaign and firmware: how many runs are invalid, since when, and which seeds are flaky.

    summaries: rows, newest first. In the result, `since` is the start of the first invalid run after the last valid
    one. A run whose test has failed counts as invalid.
    """
    groups: dict[tuple[str, str], list[Mapping[str, Any]]] = {}
    for summary in summaries:
        if name_outcome(summary) in ("valid", "invalid", "unknown", TEST_FAILED):
            groups.setdefault((str(summary["campaign"]), summary["firmware"]), []).append(summary)
    return [_summarize_campaign(campaign, firmware, runs) for (campaign, firmware), runs in sorted(groups.items())]


def _summarize_campaign(campaign: str, firmware: str, runs: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    latest = name_outcome(runs[0])
    runs = [{**run, "verdict": "invalid"} if run.get("failed_test") else run for run in runs]
    runs_since_last_valid = takewhile(lambda run: run["verdict"] != "valid", runs)
    invalid_starts = [run["started"] for run in runs_since_last_valid if run["verdict"] == "invalid"]
    verdicts_by_seed: dict[Any, set[str]] = {}
    for run in runs:
        verdicts_by_seed.setdefault(run["seed"], set()).add(run["verdict"])
    return {
        "campaign": campaign,
        "firmware": firmware,
        "latest": latest,
        "runs": len(runs),
        "invalid": sum(run["verdict"] == "invalid" for run in runs),
        "unknown": sum(run["verdict"] == "unknown" for run in runs),
        "since": invalid_starts[-1] if invalid_starts else None,
        "flaky": sorted(
            (seed for seed, seed_verdicts in verdicts_by_seed.items() if {"valid", "invalid"} <= seed_verdicts), key=str
        ),
    }
