"""Computes each board's energy use, in total and per decision and message, from `power.csv` if the run has one.

Covers the time from the start of the campaign to the end of the run. This module must not judge a run.
"""

from __future__ import annotations

import csv
from collections.abc import Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from ...checkers.analysis.stats.confidence import round_significant
from ...history.integrity import POWER, translate_read_errors, verify_checksums
from .run_database import RunDatabase
from .tables import board_metrics

MAX_SAMPLE_HOLD_S = 15.0  # the longest that a sample is assumed to hold while no other follows
COLUMN_SCALES = {"at_ms": 1e3, "millivolts": 1e3, "microamperes": 1e6}  # columns of the file, in PowerSample's order
DECISION_COUNTS_SQL = "SELECT board, count(*) FROM votes WHERE step = 'decision' AND NOT caught_up GROUP BY board"


class PowerSample(NamedTuple):
    """One sample. at_s: seconds since the recording began."""

    at_s: float
    volts: float
    amperes: float


def read_power_samples(database: RunDatabase) -> dict[str, list[PowerSample]]:
    """Board -> its samples, in time order. Empty if the run's power supplies measured nothing."""
    path = database.folder / POWER
    if not path.exists():
        return {}
    verify_checksums(database.folder, database.history.manifest, (POWER,))
    samples_by_board: dict[str, list[PowerSample]] = {}
    with translate_read_errors(path):
        # a killed host may leave half a line
        complete_text, _, _partial_line = path.read_text(encoding="utf-8").rpartition("\n")
        for row in csv.DictReader(complete_text.splitlines()):
            sample = PowerSample(*(int(row[name]) / scale for name, scale in COLUMN_SCALES.items()))
            samples_by_board.setdefault(row["board"], []).append(sample)
    return {board: sorted(samples) for board, samples in sorted(samples_by_board.items())}


def energy_by_board(database: RunDatabase, samples_by_board: dict[str, list[PowerSample]]) -> list[dict[str, Any]]:
    """Returns one row of figures per board."""
    decision_counts = dict(database.fetch_rows(DECISION_COUNTS_SQL))
    metrics_by_board = board_metrics(database.folder)
    rows = []
    for board, samples in samples_by_board.items():
        campaign_samples = [
            sample for sample in samples if database.run.zero_ns / 1e9 <= sample.at_s <= database.run.ended_ns / 1e9
        ]
        if len(campaign_samples) < 2:
            continue
        joules, coulombs, measured_s = _integrate_samples(campaign_samples)
        message_count = sum(metrics_by_board.get(board, {}).get(name, 0) for name in ("sent", "received"))
        rows.append(
            {
                "board": board,
                "measured_s": round_significant(measured_s),
                "joules": round_significant(joules),
                "mean_ma": round_significant(1e3 * coulombs / max(measured_s, 1e-9)),
                "most_ma": round_significant(1e3 * max(sample.amperes for sample in campaign_samples)),
                "mj_per_decision": _millijoules_per_item(joules, decision_counts.get(board, 0)),
                "mj_per_message": _millijoules_per_item(joules, message_count),
            }
        )
    return rows


def _integrate_samples(samples: Sequence[PowerSample]) -> tuple[float, float, float]:
    """Integrates the samples. Returns (joules, coulombs, the seconds that the samples cover)."""
    joules = coulombs = measured_s = 0.0
    for sample, next_sample in pairwise(samples):
        duration_s = min(MAX_SAMPLE_HOLD_S, next_sample.at_s - sample.at_s)
        joules += sample.volts * sample.amperes * duration_s
        coulombs += sample.amperes * duration_s
        measured_s += duration_s
    return joules, coulombs, measured_s


def _millijoules_per_item(joules: float, count: int) -> float | None:
    return round_significant(1e3 * joules / count) if count else None
