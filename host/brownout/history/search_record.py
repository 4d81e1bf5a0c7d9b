"""The keys of search.json, which holds the result of the short search that `brownout run` makes beside a run."""

from __future__ import annotations

from pathlib import Path
from typing import NotRequired, TypedDict, cast

from .integrity import read_json_object

SEARCH_CHECK, SEARCH_FILE = "search", "search.json"
COUNTEREXAMPLE_FOLDER = "search"  # within the run's folder; it is a run too


class SearchRecord(TypedDict):
    """The stored result of a search.

    status: valid, invalid or `not tested`. kind: that of a find. note: a line for the end of the run's screen.
    """

    status: str
    detail: str
    metrics: NotRequired[dict[str, int]]
    kind: NotRequired[str]
    note: NotRequired[str]


def read_search_record(folder: Path) -> SearchRecord | None:
    return cast("SearchRecord", read_json_object(folder, SEARCH_FILE)) if (folder / SEARCH_FILE).exists() else None


def find_counterexample(folder: Path) -> Path | None:
    """The folder of the run in which this run's search has found a violation."""
    path = folder / COUNTEREXAMPLE_FOLDER
    return path if (folder / SEARCH_FILE).exists() and path.is_dir() and not path.is_symlink() else None
