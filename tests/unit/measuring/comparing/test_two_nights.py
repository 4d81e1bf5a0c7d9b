"""`compare` answers for two nights over their faults, and respects the errors of what it compares."""

import re
from random import Random

import pytest
from brownout.checkers.analysis.stats.dependence import choose_block_length, estimate_shift, estimate_variance_of_mean
from brownout.checkers.analysis.stats.distribution import Figure
from brownout.measuring.comparing.compare import compare_groups, explain_inconclusive, find_regressions
from brownout.measuring.comparing.groups import Groups, Trial
from brownout.measuring.metrics.kind_metrics import list_fault_samples, summarise_faults
from brownout.output.report.comparison import comparison_tables, write_comparison
from drawn_nights import draw_night

KINDS = ("cut", "isolate")


def make_trial(rows, seed=None):
    figures = {("", name): figure for name, figure in summarise_faults(rows, "log downtime").items()}
    return Trial(seed, ["valid"], figures, list_fault_samples(rows, "log downtime"))


def compare_nights(before, after):
    return compare_groups(Groups("folder", {"a": list(map(make_trial, before)), "b": list(map(make_trial, after))}, {}))


def draw_pair(seed, count=100, dependence=0.0, plant=""):
    before = draw_night(2 * seed, count, kinds=KINDS, dependence=dependence)
    return compare_nights([before], [draw_night(2 * seed + 1, count, kinds=KINDS, dependence=dependence, plant=plant)])


def name_regressions(document, above_percent):
    return [row["metric"] for row in find_regressions(document, above_percent)]


def test_variance_is_that_of_resampling_in_blocks():
    random = Random(1)
    values = [random.gauss() + index // 9 % 2 for index in range(49)]
    length = choose_block_length(len(values))
    blocks = [(values * 2)[start : start + length] for start in range(len(values))]
    means = [sum(map(sum, random.choices(blocks, k=7))) / 49 for _ in range(10_000)]
    variance = sum((mean - sum(values) / 49) ** 2 for mean in means) / len(means)
    assert estimate_variance_of_mean(values) * (1 - length / 49) == pytest.approx(variance, rel=0.05)


@pytest.mark.rest
@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(("count", "dependence"), [(25, 0.5), (25, 0), (100, 0.5)])
def test_interval_covers_the_true_shift(count, dependence):
    def draw(seed, shift_ms):
        return [row["recovery"]["ms"] + shift_ms for row in draw_night(seed, count, dependence=dependence)]

    shifts = [estimate_shift(draw(2 * seed, 0), draw(2 * seed + 1, 500), 0.95) for seed in range(200)]
    assert 180 <= sum(shift.low <= 500 <= shift.high for shift in shifts) < 200


@pytest.mark.rest
@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(("count", "dependence"), [(50, 0.7), (50, 0), (200, 0.7)])
def test_at_most_five_of_a_hundred_unchanged_pairs_are_regressions(count, dependence):
    assert sum(bool(name_regressions(draw_pair(seed, count, dependence), 0)) for seed in range(100)) <= 5


@pytest.mark.rest
def test_catch_up_that_is_twice_as_slow_is_found_with_its_kind():
    found = [name_regressions(draw_pair(seed, dependence=0.3, plant="twice"), 20) for seed in range(20)]
    assert found.count(["store_catch_up_after_cut_ms"]) >= 19


def test_two_nights_get_an_interval_and_both_distributions_but_no_p_value(tmp_path):
    document = draw_pair(1, plant="twice")
    assert explain_inconclusive(document) is None and all(row["chance"] is None for row in document["metrics"])
    assert "p-value" not in [name for table in comparison_tables(document) for name in table.header]
    page = write_comparison(document, tmp_path / "page.html").read_text()
    (chart,) = re.findall(r'<svg [^>]*aria-label="catch-up of the store after a power cut: .*?</svg>', page)
    assert re.findall(r"<title>(\w): 50 faults", chart) == ["a", "b"] and "from night to night" in page


def test_metric_that_faults_do_not_have_stays_unknown():
    assert explain_inconclusive(draw_pair(1), ["recovery_ms"]) is None
    assert "too few runs" in explain_inconclusive(draw_pair(1), ["recovery_ms", "spread_ms"])


def test_run_stays_the_unit_if_there_are_enough_or_if_they_have_few_faults():
    for run_count, fault_count in ((6, 20), (3, 10)):
        nights = [draw_night(seed, fault_count) for seed in range(2 * run_count)]
        document = compare_nights(nights[:run_count], nights[run_count:])
        assert document["faults"] is None and all(row["chance"] for row in document["metrics"])


@pytest.mark.parametrize(("count", "is_unknown"), [(2, False), (30, True)])
def test_cases_that_were_cut_short_make_it_unknown_only_if_they_could_matter(count, is_unknown):
    after = draw_night(2, 50)
    for row in after[:count]:
        row["states"]["log_downtime"] = "cut_short"
        row["during"]["outage"]["log"]["cut_short_after_ms"] = 1
    assert bool(explain_inconclusive(compare_nights([draw_night(1, 50)], [after]))) == is_unknown


def test_boards_that_are_now_left_behind_never_pass():
    before = draw_night(1, 50)
    for row in before[2:]:
        row["states"] |= {"recovery": "nothing", "store_catch_up": "nothing"}
    reason = explain_inconclusive(compare_nights([before], [draw_night(2, 50)]))
    assert reason == "recovery_after_cut_ms has 50 cases in b, and only 2 in a"


@pytest.mark.parametrize(("error_ms", "is_regression"), [(100, True), (300, False)])
def test_difference_within_the_errors_is_no_regression(error_ms, is_regression):
    def make_runs(ms):
        return [Trial(seed, ["valid"], {("", "x_ms"): Figure(ms + seed, error_ms=error_ms)}) for seed in range(8)]

    of_runs = compare_groups(Groups("folder", {"a": make_runs(400), "b": make_runs(800)}, {}))
    nights = [draw_night(1, figure="log downtime"), draw_night(2, figure="log downtime", plant="twice")]
    for row in (*nights[0], *nights[1]):
        row["during"]["outage"]["log"]["error_ms"] = error_ms
    for document in (of_runs, compare_nights(nights[:1], nights[1:])):
        assert bool(find_regressions(document, 20)) == is_regression
        assert any(row["within_error"] for row in document["metrics"]) != is_regression


def test_no_time_falls_by_more_than_all_of_it():
    random = Random(1)
    for _ in range(30):
        groups = {
            name: [Trial(seed, [], {("", "x_ms"): Figure(random.lognormvariate(level, 1))}) for seed in range(6)]
            for name, level in (("a", 6), ("b", 1))
        }
        assert -100 <= compare_groups(Groups("folder", groups, {}))["metrics"][0]["percent"] < -50
