"""What boards drew is what their supplies told, and a record without it is whole."""

from __future__ import annotations

from pathlib import Path

from brownout.measuring.metrics.run_database import RunDatabase
from brownout.measuring.metrics.run_metrics import analyse_run
from brownout.output.report import write_report
from eventful_runs import write_run_folder
from history_builder import booted_builder


def save_run_with_power(folder: Path, power_csv: str | None) -> Path:
    """Three boards decide twice, in ten seconds."""
    builder = booted_builder()
    for value in ("one", "two"):
        builder.decide([(1000, 1, "put", "k", value, None)])
        builder.advance_time(5.0)
    path = write_run_folder(builder.history(), folder)
    if power_csv is not None:
        (path / "power.csv").write_text(f"at_ms,board,millivolts,microamperes\n{power_csv}")
    return path


def test_energy_is_divided_among_decisions(tmp_path: Path) -> None:
    """100 mA for a second, nothing for two, 50 mA for one; and half a line, as a killed host leaves it."""
    power_csv = "1000,b1,3000,100000\n2000,b1,0,0\n4000,b1,3000,50000\n5000,b1,3000,50000\n6000,b1,30"
    folder = save_run_with_power(tmp_path, power_csv)
    with RunDatabase(folder) as database:
        (row,) = analyse_run(database)["energy"]
    assert (row["board"], row["joules"], row["measured_s"], row["most_ma"]) == ("b1", 0.45, 4.0, 100.0)
    assert (row["mean_ma"], row["mj_per_decision"]) == (37.5, 225.0)
    assert "Current drawn by each board" in write_report(folder).read_text()


def test_run_without_power_log_has_no_energy(tmp_path: Path) -> None:
    folder = save_run_with_power(tmp_path, None)
    with RunDatabase(folder) as database:
        assert analyse_run(database)["energy"] == []
    assert "Current drawn by each board" not in write_report(folder).read_text()


def test_empty_power_log_has_no_chart(tmp_path: Path) -> None:
    assert "Current drawn by each board" not in write_report(save_run_with_power(tmp_path, "")).read_text()
