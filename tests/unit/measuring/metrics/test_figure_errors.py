"""A figure counts from the observed dates of its fault, and its error covers all that the observations allow."""

import tarfile
from dataclasses import replace
from pathlib import Path
from random import Random
from statistics import median

import pytest
from brownout.checkers.analysis.stats.distribution import Duration, duration_percentile, percentile
from brownout.history.folder import load_history
from brownout.measuring.metrics.figures import measure_run
from brownout.output.report.convergence import format_time
from brownout.output.report.timelines import fault_rows
from brownout.output.story.faults import list_fault_spans

MS = 1_000_000


@pytest.fixture(scope="module")
def demo(tmp_path_factory):
    """A recorded run on virtual boards, whose second fault is a split."""
    folder = tmp_path_factory.mktemp("demo")
    with tarfile.open(Path(__file__).parents[3] / "released/data/5567d7b/run-demo-1.tar.gz") as tar:
        tar.extractall(folder, **({"filter": "data"} if hasattr(tarfile, "data_filter") else {}))
    return load_history(next(folder.iterdir()))


def alter_heal_of_split(history, record_ms=0, earliest_ms=0, latest_ms=0):
    """Moves the record, and the ends of the interval in which the links returned."""
    records = []
    for record in history.faults:
        if (record.kind, record.stage) == ("split", "healed"):
            changes = [dict(change) for change in record.evidence["changes"]]
            for change in changes:
                change["earliest_ns"] += earliest_ms * MS
                change["latest_ns"] += latest_ms * MS
            records.append(replace(record, at_ns=record.at_ns + record_ms * MS, evidence={"changes": changes}))
        else:
            records.append(record)
    return replace(history, faults=records)


def test_late_record_moves_no_figure_and_no_picture(demo):
    late = alter_heal_of_split(demo, record_ms=400)
    figures, late_figures = measure_run(demo), measure_run(late)
    assert late_figures.fault_rows() == figures.fault_rows()
    assert fault_rows(late_figures.run) == fault_rows(figures.run)
    assert list_fault_spans(late) == list_fault_spans(demo)
    assert figures.fault_rows()[1]["catch_up"]["store"]["ms"] > 0


def test_vague_heal_gives_an_error_to_figures_and_its_benefit_to_checks(demo):
    exact, vague = measure_run(demo), measure_run(alter_heal_of_split(demo, 100, -80, 80))
    assert vague.run.undone_ns(vague.run.outages[1]) == exact.run.undone_ns(exact.run.outages[1]) + 80 * MS
    stated = vague.fault_rows(())[1]["catch_up"]
    assert stated["store"]["ms"] == exact.fault_rows(())[1]["catch_up"]["store"]["ms"]
    for true_ms in (-80, 80):
        true = measure_run(alter_heal_of_split(demo, 100, true_ms, true_ms)).fault_rows(())[1]["catch_up"]
        for state in ("store", "log"):
            assert abs(true[state]["ms"] - stated[state]["ms"]) <= stated[state]["error_ms"]


@pytest.mark.parametrize("seed", range(5))
def test_error_of_a_percentile_covers_the_true_one(seed):
    random = Random(seed)
    for count in range(1, 30):
        durations = [Duration(random.uniform(50, 500), error_ms=random.choice([0, 2, 50])) for _ in range(count)]
        true_ms = sorted(duration.ms + random.choice([-1, 1]) * duration.error_ms for duration in durations)
        assert percentile(true_ms, 50) == median(true_ms)
        for percent in (0, 50, 90, 100):
            stated = duration_percentile(durations, percent)
            assert abs(stated.ms - percentile(true_ms, percent)) <= stated.error_ms + 1e-9 < 50.1


@pytest.mark.parametrize(
    ("duration", "text"),
    [
        (Duration(170, error_ms=40), "170 ± 40 ms"),
        (Duration(170, error_ms=4), "170 ms"),
        (Duration(900, error_ms=1401), "≤ 2.31 s"),
        (Duration(1900, error_ms=1401), "1.90 ± 1.41 s"),
        (Duration(31, error_ms=12), "31 ± 12 ms"),
        (Duration(31, error_ms=305), "≤ 336 ms"),
        (Duration(2, error_ms=3.14), "≤ 5.2 ms"),
        (Duration(31, is_unfinished=True, error_ms=305), "> 0 ms"),
        (Duration(170, is_uncertain=True, error_ms=40), "170 ms?"),
    ],
)
def test_error_is_shown_where_it_matters(duration, text):
    assert format_time(duration.to_json()) == text
