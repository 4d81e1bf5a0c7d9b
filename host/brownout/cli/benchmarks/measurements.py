"""A measured figure with its baseline and its target, and the output of figures as a table or a document.

This module must not measure anything.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any

from rich.console import Console
from rich.table import Table
from rich.text import Text

from ...checkers.analysis.stats.distribution import percentile


@dataclass(frozen=True)
class SampleSummary:
    """The median and 99th percentile of some measurements. A count or a mean has no percentile."""

    median: Any
    p99: float | None
    count: int

    @classmethod
    def from_values(cls, values: Sequence[float]) -> SampleSummary:
        ordered = sorted(values)
        return cls(percentile(ordered, 50), percentile(ordered, 99), len(ordered))


@dataclass(frozen=True)
class Measurement:
    """One row of the table. `measure` selects what is compared with the target: "ratio" or "value"."""

    name: str
    value: float | None  # None: it could not be measured; the note says why
    unit: str
    target: float | None  # None: the figure is only reported
    samples: int
    p99: float | None = None
    compared_to: str = ""
    compared_value: float | None = None
    compared_p99: float | None = None
    measure: str = "ratio"
    exact: bool = False  # the figure must equal the target
    strict: bool = False  # the figure must be strictly below the target
    at_least: bool = False  # the figure must reach or exceed the target
    is_undecided: bool = False  # a figure is only a bound, and its true value may lie on either side of the target
    note: str = ""

    @classmethod
    def from_values(
        cls,
        name: str,
        measured: float | Sequence[float] | None,
        unit: str,
        target: float | None,
        baseline: tuple[str, float | Sequence[float] | None] | None = None,
        **overrides: Any,
    ) -> Measurement:
        """Builds a figure. The target applies to the ratio if there is a baseline, and otherwise to the value.

        measured: a single value, or measurements whose median counts.
        baseline: the baseline, as (name, value or measurements).
        overrides: other fields, which override the derived ones.
        """
        summary, baseline_summary = (
            SampleSummary.from_values(values) if isinstance(values, Sequence) else SampleSummary(values, None, 1)
            for values in (measured, baseline and baseline[1])
        )
        fields = {"p99": summary.p99, "samples": summary.count, "measure": "value"}
        if baseline is not None:
            fields |= {
                "compared_to": baseline[0],
                "compared_value": baseline_summary.median,
                "compared_p99": baseline_summary.p99,
            }
            fields["measure"] = "ratio"
        return cls(name, summary.median, unit, target, **{**fields, **overrides})

    @property
    def ratio(self) -> float | None:
        if self.value is None or not self.compared_value:
            return None
        return self.value / self.compared_value

    @property
    def meets_target(self) -> bool:
        measured = self.ratio if self.measure == "ratio" else self.value
        if measured is None or self.is_undecided:
            return False
        if self.target is None:
            return True
        if self.exact:
            return measured == self.target
        if self.at_least:
            return measured >= self.target
        return measured < self.target if self.strict else measured <= self.target

    @property
    def target_text(self) -> str:
        if self.target is None:
            return "none"
        operator = "=" if self.exact else "≥" if self.at_least else "<" if self.strict else "≤"
        return f"{operator} {self.target:g} {'×' if self.measure == 'ratio' else self.unit}"

    def to_json(self) -> dict[str, Any]:
        entry = asdict(self)
        entry |= {
            "ratio": self.ratio,
            "target": self.target_text,
            "target_value": self.target,
            "reached": self.meets_target,
        }
        return {key: round(value, 4) if isinstance(value, float) else value for key, value in entry.items()}


def measurements_to_json(measurements: Sequence[Measurement], machine: str) -> dict[str, Any]:
    return {"figures": [measurement.to_json() for measurement in measurements], "machine": machine}


def _format_number(value: float | None, unit: str = "") -> str:
    if value is None:
        return "–"
    text = f"{value:,.0f}" if abs(value) >= 1000 else f"{value:.3g}"
    return f"{text} {unit}".strip()


def print_table(measurements: Sequence[Measurement], machine: str, console: Console) -> None:
    """machine: the description for the title; empty if it has been printed already."""
    title = Text(f"brownout benchmark · {machine}") if machine else None
    table = Table(title=title, title_justify="left", expand=False)
    for heading, justify in (
        ("metric", "left"),
        ("median", "right"),
        ("p99", "right"),
        ("compared to", "left"),
        ("median", "right"),
        ("p99", "right"),
        ("ratio", "right"),
        ("target", "right"),
        ("", "left"),
        ("n", "right"),
    ):
        table.add_column(heading, justify=justify)  # type: ignore[arg-type]
    for measurement in measurements:
        cells = (
            measurement.name,
            _format_number(measurement.value, measurement.unit),
            _format_number(measurement.p99),
            measurement.compared_to,
            _format_number(measurement.compared_value),
            _format_number(measurement.compared_p99),
            _format_number(measurement.ratio),
            measurement.target_text,
        )
        status = Text("reached", "green") if measurement.meets_target else Text("missed", "red")
        if measurement.target is None:
            status = Text()
        elif measurement.is_undecided:
            status = Text("no winner")
        table.add_row(*map(Text, cells), status, f"{measurement.samples:,}")
    console.print(table)
    for measurement in measurements:
        if measurement.note:
            console.print(Text.assemble((measurement.name, "bold"), f": {measurement.note}"))
