"""Runs a study with one call, for notebooks and scripts. It leaves the same folder as `brownout sweep`."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Iterable, Mapping
from contextlib import closing
from dataclasses import dataclass, field, replace
from html import escape
from pathlib import Path
from typing import Any

from ...config.campaign.sweep import read_campaign_sweep
from ...errors import UsageError
from ...history.stored_study import read_study, require_continuable
from ...history.study_folder import STUDIES_FOLDER, ResultStore
from ...output.report.study import draw_metric_charts, write_study_report
from ...output.report.study_tables import describe_verdicts, list_answer_metrics, list_metric_tables
from ...util.seeds import parse_seeds
from .grid import list_study_warnings, plan_study, require_known_metrics
from .runs import execute_runs, list_missing_runs, require_rigs_ready
from .summary import write_study_tables


@dataclass(frozen=True)
class StudyResult:
    """summary: the contents of study.json. rows: one for each run, as `read_study` gives them."""

    folder: Path
    summary: dict[str, Any] = field(repr=False)
    rows: list[dict[str, Any]] = field(repr=False)

    def _repr_html_(self) -> str:
        """What a notebook shows: the charts and tables of the main metrics."""
        parts = [f"<p>{escape(describe_verdicts(self.summary))}</p>"]
        for name in list_answer_metrics(self.summary):
            for chart in draw_metric_charts(self.summary, name).values():
                parts.append(f'<div style="display:inline-block;width:30em">{chart}</div>')
            for title, table in list_metric_tables(self.summary, name):
                rows = ("".join(f"<td>{escape(text)}</td>" for text in row) for row in (table.header, *table.rows))
                parts.append(f"<p>{escape(title)}</p><table><tr>{'</tr><tr>'.join(rows)}</tr></table>")
        return "\n".join(parts)


def run_study(
    campaign: str | Path,
    settings: Mapping[str, Iterable[Any]] | None = None,
    *,
    seeds: range | str | None = None,
    out: str | Path | None = None,
    jobs: int | None = None,
) -> StudyResult:
    """Carries out the runs that the study still lacks. Raises UsageError or RigError, as `brownout sweep` would fail.

    settings: key -> its values, such as {"campaign.boards": [5, 10]}; also `rig`, which is `sim` by default.
    seeds: such as range(1, 41) or "1-40". Like the settings, they override the campaign's [sweep] table.
    jobs: the number of processes. By default a notebook uses all cores, and a script one: each further process would
        run the script again, unless it has `if __name__ == "__main__"`.
    """
    spec = read_campaign_sweep(str(campaign))
    spec = replace(
        spec, grid={**spec.grid, **{key: _list_values(key, values) for key, values in (settings or {}).items()}}
    )
    seed_range = parse_seeds(seeds or spec.seeds) if isinstance(seeds, str | None) else seeds
    if not isinstance(seed_range, range) or not seed_range or seed_range.step != 1 or seed_range.start < 0:
        raise UsageError(f'seeds: {seeds!r}; allowed: a range without gaps, such as range(1, 41) or "1-40"')
    study = plan_study(str(campaign), spec, seed_range)
    for warning in list_study_warnings(study):
        warnings.warn(warning, stacklevel=2)
    jobs = jobs or (1 if hasattr(sys.modules["__main__"], "__file__") else None)
    folder = Path(out or STUDIES_FOLDER / study.cells[0].campaign.name)
    require_continuable(folder)
    with closing(ResultStore(folder)) as store:
        runs = list_missing_runs(study, store)
        require_rigs_ready(study, runs)
        try:
            with closing(execute_runs(study, runs, store, jobs)) as results:
                for _result in results:
                    pass  # each is stored as it arrives
        finally:  # the results so far are worth a report, also after an interruption
            summary = write_study_tables(study, store)
            write_study_report(summary, store.folder)
    if not any(cell["unexpected"] for cell in summary["cells"]):
        require_known_metrics(spec, summary["own_metrics"])
    return StudyResult(store.folder, summary, read_study(store.folder))


def _list_values(key: str, values: Iterable[Any]) -> list[Any]:
    """Takes NumPy's arrays and numbers too, and a single value."""
    listed = list(values) if isinstance(values, Iterable) and not isinstance(values, str) else [values]
    if not listed:
        raise UsageError(f"{key}: no values; allowed: a list of the values to try")
    return [value.item() if hasattr(value, "item") else value for value in listed]
