"""Turns a study's results into its summary (study.json) and its table of runs. Reads one cell at a time.

Every run that was carried out counts, valid or not: leaving out those that failed to converge would flatter the rest.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ...checkers.analysis.stats.confidence import round_significant
from ...checkers.analysis.stats.distribution import Figure
from ...checkers.asked_for import DemandCounts
from ...checkers.expected_violations import merge_outcomes
from ...config.campaign.fit import fit_campaign_to_rig
from ...config.campaign.planner import load_code_of
from ...config.campaign.recorded_tables import record_campaign
from ...config.campaign.settings import format_setting_value, parse_setting_quantity
from ...history.runs import BUNDLED_FIRMWARE
from ...history.stored_study import QUIET_HEALS_KEY, SETUP_KEY, STUDY_FORMAT
from ...history.study_folder import (
    BOARDS,
    CURVES_CSV,
    EARLIER_SUMMARIES,
    ERRORS,
    FAULTS_CSV,
    FIRMWARE,
    JSON_COLUMNS,
    LOWER_MEDIANS,
    MARK_COLUMNS,
    RIG,
    SCHEDULED_DOWNTIMES,
    SLOW_TAILS,
    SLOWDOWN,
    SUMMARY,
    TEXT_COLUMNS,
    ResultStore,
    RunRow,
    write_run_tables,
    write_table,
)
from ...measuring.comparing.run_summary import (
    list_main_metrics,
    metric_label,
    summarise_mean,
    summarise_runs,
)
from ...measuring.metrics.metric_table import list_kind_metrics, metric_sort_key
from ...output.report.fault_csv import list_fault_columns
from ...util.atomic_write import write_text
from .curves import combine_curves, summarise_spread
from .grid import Cell, Study, hash_files, list_firmware_files
from .theory import apply_formulas, predict_metrics

MAX_LISTED_RUNS = 10  # of a cell's runs that are not valid; runs.csv has them all
OWN_METRIC_KEYS = ("unit", "better", "x_label")


def write_study_tables(study: Study, store: ResultStore) -> dict[str, Any]:
    """Writes the tables of runs, faults and curves, and study.json. Returns the contents of the last."""
    demands = DemandCounts()
    for cell in study.cells:
        for row in store.read_rows(cell.fingerprint, study.seeds):
            demands.add_run(row.demands)
    cells = [
        _summarise_cell(study, cell, store.read_rows(cell.fingerprint, study.seeds), demands) for cell in study.cells
    ]
    names = sorted({name for cell in cells for name in cell["metrics"]}, key=metric_sort_key)
    own_metrics = {name: entry for cell in cells for name, entry in cell.pop("own_metrics").items()}
    labels = {name: ", ".join(filter(None, [name, entry["unit"]])) for name, entry in own_metrics.items()}
    spec = study.spec
    summary = {
        "format": STUDY_FORMAT,
        "campaign": study.cells[0].campaign.name,
        "description": study.cells[0].campaign.description,
        "seeds": [study.seeds[0], study.seeds[-1]],
        "keys": list(cells[0]["values"]),
        "against": spec.against,
        "main_metrics": list(spec.metrics)
        or [name for name in dict.fromkeys((*spec.formulas, *own_metrics, *list_main_metrics(names))) if name in names]
        or names[:1],
        "metrics": {name: labels.get(name) or metric_label(name) for name in names},
        "own_metrics": own_metrics,
        "formulas": dict(spec.formulas),
        "labels": dict(spec.labels),
        "demands": demands.to_json(),
        "cells": cells,
        QUIET_HEALS_KEY: any(cell.campaign.workload.quiet_heals and cell.campaign.kinds for cell in study.cells),
    }
    write_run_tables(store.folder, _list_run_columns(summary), _iter_table_rows(study, store, cells))
    write_table(store.folder / FAULTS_CSV, _iter_fault_rows(study, store, cells))
    write_table(store.folder / CURVES_CSV, _iter_curve_rows(cells))
    write_text(store.folder / SUMMARY, json.dumps(summary, ensure_ascii=False) + "\n")
    return summary


def _list_run_columns(summary: Mapping[str, Any]) -> dict[str, str]:
    """Name -> SQL type. What later releases added comes last, so that the other columns keep their places."""
    columns = {key: _column_type([cell["values"][key] for cell in summary["cells"]]) for key in summary["keys"]}
    columns |= {"seed": "BIGINT", BOARDS: "BIGINT", "verdict": "VARCHAR"}
    columns |= {name: "DOUBLE" for name in summary["metrics"] if name not in list_kind_metrics()}
    columns |= dict.fromkeys(TEXT_COLUMNS, "VARCHAR") | {SLOWDOWN: "DOUBLE"}
    return columns | dict.fromkeys(summary["metrics"], "DOUBLE") | dict.fromkeys(JSON_COLUMNS, "VARCHAR")


def _column_type(values: Sequence[Any]) -> str:
    types = set(map(type, values))
    return "BIGINT" if types == {int} else "DOUBLE" if types <= {int, float} else "VARCHAR"


def _summarise_cell(study: Study, cell: Cell, rows: Sequence[RunRow], demands: DemandCounts) -> dict[str, Any]:
    samples: dict[str, list[Figure]] = defaultdict(list)
    for row in rows:
        for name, value in row.metrics.items():
            samples[name].append(Figure(*value))
    campaign, _ = fit_campaign_to_rig(cell.campaign, cell.rig)
    values = {
        key: parse_setting_quantity(key, value) if type(value) in (int, float, str) else format_setting_value(value)
        for key, value in study.mask_settings(cell).items()
    }
    load_code_of(campaign)
    own_metrics = {
        name: {key: entry.get(key) for key in OWN_METRIC_KEYS}
        for row in rows
        for name, entry in row.details.items()
        if "unit" in entry  # of Brownout's metrics, the details hold only the distribution
    }
    predictions = {name: entry for name, entry in predict_metrics(campaign).items() if name not in own_metrics}
    predictions |= apply_formulas(study.spec.formulas, campaign, cell.settings)
    measured_factors = {row.slowdown or 1.0 for row in rows} - {1.0, cell.rig.pace[1]}
    surprises = [row for row in rows if not (row.is_expected or demands.makes_up_for(row.missing_tests))]
    return {
        "values": {**values, FIRMWARE: str(cell.firmware or BUNDLED_FIRMWARE), RIG: cell.rig_name},
        BOARDS: campaign.boards,
        SETUP_KEY: _describe_setup(study, cell),
        "notes": [*cell.notes, *(f"{factor:g} times as slow, as measured" for factor in sorted(measured_factors))],
        "verdicts": dict(Counter(row.verdict for row in rows)),
        "unexpected": dict(Counter(row.verdict for row in surprises)),
        "expected": merge_outcomes(row.expected for row in rows),
        "findings": [_describe_run(study, cell, row) for row in surprises[:MAX_LISTED_RUNS]],
        "metrics": {name: summarise_runs(run_values) for name, run_values in samples.items()},
        "means": {name: summarise_mean(run_values) for name, run_values in samples.items()},
        "over_runs": {name: summarise_spread(run_values) for name, run_values in samples.items()},
        "ones": {  # a median says little about a metric that is either 0 or 1
            name: sum(figure[0] == 1 for figure in figures)
            for name, figures in samples.items()
            if name in own_metrics and {figure[0] for figure in figures} == {0, 1}
        },
        "curves": combine_curves(rows),
        "own_metrics": own_metrics,
        "theory": {
            name: {"value": round_significant(value), "model": model} for name, (value, model) in predictions.items()
        },
    }


def _describe_setup(study: Study, cell: Cell) -> dict[str, Any]:
    entries = record_campaign(study.stand_ins.mask(cell.campaign))
    firmware_hash = hash_files(list_firmware_files(cell.firmware))
    return entries | {RIG: cell.rig_name, FIRMWARE: str(cell.firmware or ""), BOARDS: [{FIRMWARE: firmware_hash}]}


def _describe_run(study: Study, cell: Cell, row: RunRow) -> dict[str, Any]:
    command = study.rerun_command(cell, row.seed)
    return {"seed": row.seed, "verdict": row.verdict, "found": row.found, "folder": row.folder, "command": command}


def _iter_table_rows(study: Study, store: ResultStore, summaries: Sequence[Any]) -> Iterator[dict[str, Any]]:
    for cell, summary in zip(study.cells, summaries, strict=True):
        for row in store.read_rows(cell.fingerprint, study.seeds):
            yield {
                **summary["values"],
                BOARDS: summary[BOARDS],
                SLOWDOWN: row.slowdown,
                ERRORS: json.dumps(_list_errors_ms(row)),
                LOWER_MEDIANS: json.dumps(row.lower_medians),
                SLOW_TAILS: json.dumps(row.slow_tails),
                EARLIER_SUMMARIES: json.dumps(row.earlier_summaries),
                SCHEDULED_DOWNTIMES: json.dumps(row.scheduled_downtimes),
                **_describe_run(study, cell, row),
                **{name: figure[0] for name, figure in row.metrics.items()},
                **{
                    column: " ".join(name for name, figure in row.metrics.items() if figure[place])
                    for place, column in enumerate(MARK_COLUMNS, 1)
                },
            }


def _list_errors_ms(row: RunRow) -> dict[str, float]:
    """Metric -> its error, for those that have a known one."""
    marks = {name: Figure(*figure).marks for name, figure in row.metrics.items()}
    return {name: marks[name]["error_ms"] for name in marks if "error_ms" in marks[name]}


def _iter_fault_rows(study: Study, store: ResultStore, summaries: Sequence[Any]) -> Iterator[list[Any]]:
    rows = (row for cell in study.cells for row in store.read_rows(cell.fingerprint, study.seeds))
    columns = list_fault_columns((fault for row in rows for fault in row.faults), has_names=True)
    yield [*summaries[0]["values"], "seed", *columns]
    for cell, summary in zip(study.cells, summaries, strict=True):
        for row in store.read_rows(cell.fingerprint, study.seeds):
            for fault in row.faults:
                yield [*summary["values"].values(), row.seed, *map(fault.get, columns)]


def _iter_curve_rows(summaries: Sequence[Any]) -> Iterator[list[Any]]:
    yield [*summaries[0]["values"], "metric", "kind", "x", "y", "marks", "low", "high"]
    for summary in summaries:
        for name, curve in summary["curves"].items():
            marks = " ".join(mark for mark in ("uncertain", "at_most") if summary["metrics"][name].get(mark))
            band = {x: bounds for x, *bounds in curve.get("band", ())}
            for x, y in curve["points"]:
                yield [*summary["values"].values(), name, curve["kind"], x, y, marks, *band.get(x, (None, None))]
