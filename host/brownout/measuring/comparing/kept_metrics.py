"""Keeps what `compare` needs of a run in its folder, since measuring it again takes seconds.

The file is only a shortcut. One that is damaged, or belongs to another run or other code, is passed over.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ...checkers.analysis.stats.distribution import UNKNOWN_ERROR, Figure
from ...history.documents import read_manifest
from ...util.atomic_write import write_text
from .measuring_code import hash_measuring_code

KEPT_METRICS = "metrics.json"


def _seal(folder: Path, fields: Mapping[str, Any]) -> str:
    """Changes with the code that measures, the run and the contents."""
    contents = json.dumps([read_manifest(folder), hash_measuring_code(), fields])
    return hashlib.sha256(contents.encode()).hexdigest()


def keep_metrics(folder: Path, fields: Mapping[str, Any]) -> None:
    """fields: those of a StoredMetrics. An unknown error is infinite, which JSON cannot express, so it becomes null."""
    plain = json.loads(json.dumps(fields), parse_constant=lambda _name: None)
    (folder / KEPT_METRICS).unlink(missing_ok=True)  # in somebody else's folder, it could be a link to any file
    write_text(folder / KEPT_METRICS, json.dumps({"seal": _seal(folder, plain), "fields": plain}))


def read_kept_metrics(folder: Path) -> dict[str, Any] | None:
    try:
        document = json.loads((folder / KEPT_METRICS).read_bytes())
        fields = dict(document["fields"])
        if document["seal"] != _seal(folder, fields):
            return None
        return fields | {
            "figures": _read_figures(fields["figures"]),
            "earlier_summaries": _read_figures(fields["earlier_summaries"]),
            "scheduled_downtimes": _read_figures(fields["scheduled_downtimes"]),
            "samples": {name: _read_figures(samples) for name, samples in fields["samples"].items()},
        }
    except (OSError, ValueError, KeyError, TypeError, RecursionError):
        return None


def _read_figures(entries: Mapping[str, Any]) -> dict[str, Figure]:
    return {
        name: Figure(value, is_lower, is_uncertain, is_upper, UNKNOWN_ERROR if error is None else error, tuple(causes))
        for name, (value, is_lower, is_uncertain, is_upper, error, causes) in entries.items()
    }
