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
from ...measuring.comparing.groups import GroupingError, read_groups
from ...measuring.comparing.run_setups import list_grouping_keys
from ..report.comparison import comparison_context
from .run_files import require_no_link_out

MAX_GROUPS = 6


def build_comparison_context(folders: Sequence[Path], key: str | None) -> dict[str, Any]:
    """For compare.html. folders: the baseline first. key: what to group them by; None leaves that to `compare`."""
    if len(folders) < 2:
        return {"document": None, "wrong": "Tick at least two runs, and press Compare."}
    try:
        for folder in folders:
            require_no_link_out(folder)
        document = compare_groups(read_groups(folders, key, quiet))
    except GroupingError as error:
        return {
            "document": None,
            "wrong": f"Here {error.cause}. Tick two runs, or choose under “Group by” what differs.",
        }
    except (UsageError, RigError) as error:
        return {"document": None, "wrong": f"{error}."}
    return {"document": document, "wrong": None, **comparison_context(document)}


def manifest_grouping_keys(manifests: Sequence[Mapping[str, Any]]) -> dict[str, dict[str, int]]:
    """Maps each setting that divides the runs into a few groups to the number of runs with each value."""
    counts = {key: Counter(values) for key, values in list_grouping_keys(manifests).items()}
    return {
        key: dict(sorted(own_counts.items())) for key, own_counts in counts.items() if len(own_counts) <= MAX_GROUPS
    }
