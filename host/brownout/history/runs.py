"""Lists the runs in a folder as rows: verdict, campaign, seed, firmware, and first finding.

Reads only manifests and verdicts, not events, so that hundreds of runs are listed quickly. Must not judge or write.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from itertools import takewhile
from pathlib import Path
from typing import Any

from ..errors import UsageError
from .folder import MANIFEST, REPORT, VERDICT, read_document

RUNS = Path("runs")
LATEST = "latest"
SHIPPED = "shipped"  # the firmware name if the run specified none
AS_FOUND = "preinstalled"  # the firmware name if the boards were not flashed


def folders(base: Path) -> list[Path]:
    """Returns the run folders in `base`, newest first. Their names begin with the start time."""
    return sorted((path.parent for path in base.glob(f"*/{MANIFEST}")), key=lambda path: path.name, reverse=True)


def newest(base: Path = RUNS) -> Path:
    """Returns the run that began last. Raises UsageError if there is none."""
    found = folders(base)
    if not found:
        raise UsageError(f"{base}: no runs found; name the folder of a run, or make one: brownout run demo --rig sim")
    return found[0]


def runs_now(manifest: Mapping[str, Any]) -> bool:
    """Whether the run is still in progress: it is not closed, and its host process is alive."""
    return not is_closed(manifest) and is_process(manifest.get("host_pid"))


def is_closed(manifest: Mapping[str, Any]) -> bool:
    """Whether the host has ended the run, either normally or with a recorded reason."""
    return bool(manifest.get("finished")) or "reason" in manifest


def is_process(number: Any) -> bool:
    if type(number) is not int or number < 1:
        return False
    try:
        os.kill(number, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True  # it exists, but belongs to another user
    return True


def firmware_of(manifest: Mapping[str, Any]) -> str:
    """Returns the name of the --firmware folder, or `shipped`. For users' own firmware, returns the program's name."""
    if isinstance(wanted := manifest.get("under_test"), Mapping):
        return Path(wanted.get("program") or "").name or AS_FOUND
    named = manifest.get("firmware")
    return Path(named).name if isinstance(named, str) and named else SHIPPED


def digest_of(manifest: Mapping[str, Any]) -> str:
    """Returns the boards' distinct firmware digests, shortened. They distinguish firmware of the same name."""
    boards = manifest.get("boards") or ()
    return " ".join(sorted({str(board.get("firmware"))[:8] for board in boards if board.get("firmware")}))


def row(folder: Path, manifest: Mapping[str, Any], verdict: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the row of one run. verdict: its verdict.json, or an empty mapping if it was not judged."""
    going = runs_now(manifest)
    duration_ns = manifest.get("ended_ns")
    return {
        "name": folder.name,
        "campaign": manifest.get("campaign"),
        "seed": manifest.get("seed"),
        "firmware": firmware_of(manifest),
        "rung": manifest.get("rung"),
        "rig": manifest.get("rig"),
        "started": manifest.get("started_utc"),
        "boards": len(manifest.get("roster", ())),
        "duration_s": None if duration_ns is None else round(duration_ns / 1e9, 1),
        "going": going,
        "verdict": "running" if going else verdict.get("verdict") or "none",
        "report": (folder / REPORT).exists(),
        "broken": [check["name"] for check in _checks(verdict) if check.get("verdict") == "invalid"],
        "found": found(verdict),
    }


def rows(base: Path) -> list[dict[str, Any]]:
    """Returns a row for each run in a folder, newest first. Unreadable runs are skipped."""
    listed = []
    for folder in folders(base):
        try:
            manifest = read_document(folder, MANIFEST)
            verdict = read_document(folder, VERDICT) if (folder / VERDICT).exists() else {}
        except UsageError:
            continue
        listed.append(row(folder, manifest, verdict))
    return listed


def found(verdict: Mapping[str, Any]) -> str:
    """Describes the first violation, or else why the verdict is unknown. Returns an empty string for a valid run."""
    first = verdict.get("first")
    if isinstance(first, Mapping):
        when = f" {first['when']}" if first.get("when") else ""
        return f"{first.get('check')}{when}: {first.get('detail')}"
    for wanted in ("invalid", "unknown"):
        for check in _checks(verdict):
            if check.get("verdict") == wanted:
                return f"{check['name']}: {check.get('detail', '')}"
    return ""


def _checks(verdict: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Returns the checks of a verdict, or an empty list if the document is malformed."""
    checks = verdict.get("checks")
    listed = checks if isinstance(checks, list) else []
    return [check for check in listed if isinstance(check, dict) and "name" in check]


def campaigns(listed: Iterable[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Returns a row for each campaign and firmware: how many runs are invalid, since when, and which seeds are flaky.

    listed: rows, newest first. In the result, `since` is the start of the first invalid run after the last valid one.
    """
    groups: dict[tuple[str, str], list[Mapping[str, Any]]] = {}
    for one in listed:
        if one["verdict"] in ("valid", "invalid", "unknown"):
            groups.setdefault((str(one["campaign"]), one["firmware"]), []).append(one)
    return [_history(campaign, firmware, runs) for (campaign, firmware), runs in sorted(groups.items())]


def _history(campaign: str, firmware: str, runs: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    recent = takewhile(lambda one: one["verdict"] != "valid", runs)
    broken = [one["started"] for one in recent if one["verdict"] == "invalid"]
    verdicts: dict[Any, set[str]] = {}
    for one in runs:
        verdicts.setdefault(one["seed"], set()).add(one["verdict"])
    return {
        "campaign": campaign,
        "firmware": firmware,
        "latest": runs[0]["verdict"],
        "runs": len(runs),
        "invalid": sum(one["verdict"] == "invalid" for one in runs),
        "unknown": sum(one["verdict"] == "unknown" for one in runs),
        "since": broken[-1] if broken else None,
        "flaky": sorted((seed for seed, told in verdicts.items() if {"valid", "invalid"} <= told), key=str),
    }
