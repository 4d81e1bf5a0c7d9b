"""The served comparison: which runs are compared in which order, and the keys that a user may group them by.

The result is that of `brownout compare` for the same runs. Must not compute any of it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from ...contracts import quiet
from ...errors import RigError, UsageError
from ...measuring.comparing.compare import compare_groups
from ...measuring.comparing.groups import read_groups
from ..report.comparison import comparison_context
from .run_files import require_no_link_out

MAX_GROUPS = 6
# What a user has chosen for a run. The manifest's other keys say how the run went.
CHOSEN_KEYS = ("campaign", "seed", "rig", "firmware")
CHOSEN_TABLES = ("timing", "checks")


def build_comparison_context(folders: Sequence[Path], key: str | None) -> dict[str, Any]:
    """For compare.html. folders: the baseline first. key: what to group them by; None leaves that to `compare`."""
    if len(folders) < 2:
        return {"document": None, "wrong": "Tick at least two runs, and press Compare."}
    try:
        for folder in folders:
            require_no_link_out(folder)
        document = compare_groups(read_groups(folders, key, quiet))
    except (UsageError, RigError) as error:
        return {"document": None, "wrong": f"{error}. Tick two runs, or choose what tells the groups apart."}
    return {"document": document, "wrong": None, **comparison_context(document)}


def manifest_grouping_keys(manifests: Sequence[Mapping[str, Any]]) -> dict[str, dict[str, int]]:
    """Maps each setting that divides the runs into a few groups to the number of runs with each value.

    `compare` accepts only a key that every run has.
    """
    settings_by_run = [_read_settings(manifest) for manifest in manifests]
    groups_by_key = {}
    for key in settings_by_run[0] if settings_by_run else ():
        counts = Counter(settings.get(key) for settings in settings_by_run)
        if None not in counts and 2 <= len(counts) <= MAX_GROUPS:
            groups_by_key[key] = {str(value): count for value, count in sorted(counts.items(), key=str)}
    return groups_by_key


def _read_settings(manifest: Mapping[str, Any]) -> dict[str, str]:
    values = {key: manifest.get(key) for key in CHOSEN_KEYS}
    for name in CHOSEN_TABLES:
        if isinstance(manifest.get(name), Mapping):
            values |= {f"{name}.{key}": value for key, value in manifest[name].items()}
    return {key: str(value) for key, value in values.items() if isinstance(value, str | int | float)}
