"""A comparison says what changed once for each family, and what it could not tell in one line."""

import re
from random import Random

import pytest
from brownout.checkers.analysis.stats.distribution import Figure
from brownout.cli.compare_gate import judge_comparison
from brownout.measuring.comparing import kept_metrics
from brownout.measuring.comparing.findings import estimate_effort, list_undecided
from brownout.measuring.comparing.groups import Trial
from brownout.measuring.metrics.metric_table import FAMILIES, find_metric
from brownout.output.report.comparison import comparison_context
from brownout.output.report.comparison_text import list_answer_lines, list_distinct_rows, tabulate
from drawn_metrics import NAMES, compare_trials, draw_trial

OTHER_SETTING = [{"aspect": "settings", "detail": "timing.catch_up_early 0 against 1 (the default)"}]
RECOVERIES = (
    *("longest_catch_up_ms", "recovery_after_split_ms", "recovery_ms", "recovery_p90_ms"),
    *("store_catch_up_after_split_ms", "store_catch_up_ms", "store_catch_up_p90_ms"),
)


def make_runs(count, **figures):
    """Each metric is a Figure, or a function from the seed to one."""
    return [
        Trial(seed, ["valid"], {("", name): one(seed) if callable(one) else one for name, one in figures.items()})
        for seed in range(count)
    ]


def scatter(value, **marks):
    return lambda seed: Figure(value * (1 + seed / 100), **marks)


def read_answer(document):
    """The lines after those about the sides, as (label, text)."""
    return [line[:2] for line in list_answer_lines(document) if line.label not in ("baseline", "candidate", "differs")]


def test_every_metric_has_a_family_that_has_its_main_metrics():
    assert {find_metric(name).family for name in NAMES} == set(FAMILIES)
    assert all(find_metric(main).family == name for name, family in FAMILIES.items() for main in family.main_metrics)
    names = "downtime_of_arm_during_cut_ms", "catch_up_of_news_p90_ms", "spread_of_news_p99_ms"
    assert [find_metric(name).family for name in names] == ["downtime", "recovery", "spread"]


def test_metrics_with_the_same_samples_count_once():
    def draw(names, factor):
        figures = dict.fromkeys(names, lambda seed: Figure(factor * 200 * Random(seed * factor).lognormvariate(0, 0.5)))
        return make_runs(10, **figures)

    alone, together = (compare_trials(draw(names, 1), draw(names, 6)) for names in (["recovery_ms"], RECOVERIES))
    assert {row["chance"] for row in together["metrics"]} == {alone["metrics"][0]["chance"]}
    assert [row["metric"] for row in list_distinct_rows(together)] == ["recovery_ms"]
    ((label, text),) = read_answer(together)
    assert label == "worse" and re.match(
        r"recovery: time from a fault's end .* from \d+ ms to 1\.\d\d s \(\+\d+ %", text
    )


def test_shares_of_the_false_alarm_add_up_to_one():
    document = compare_trials(*([draw_trial(seed, variant, count=4) for seed in range(6)] for variant in (0, 1)))
    assert sum(row["share"] for row in document["metrics"]) == pytest.approx(1, abs=1e-4)


@pytest.mark.rest
def test_recovery_three_times_as_long_fails_with_ten_seeds_among_all_metrics():
    """Each run's recovery scatters by a factor of 1.9, whatever its seed."""
    others = [[draw_trial(seed, variant, count=4) for seed in range(10)] for variant in (0, 1)]
    found_count = 0
    for case in range(20):
        random = Random(case)
        for trials, factor in zip(others, (200, 600), strict=True):
            for trial in trials:
                trial.figures["", "recovery_ms"] = Figure(factor * random.lognormvariate(0, 0.64))
        found_count += judge_comparison(compare_trials(*others)).exit_code == 1
    assert found_count >= 18


def test_finding_names_the_parts_that_changed_and_no_log():
    def draw(factor):
        whole = dict.fromkeys(("downtime_ms", "log_downtime_ms"), scatter(900 * factor))
        parts = {"downtime_of_arm_ms": scatter(500 * factor), "downtime_of_vote_ms": scatter(300 * factor**2)}
        return make_runs(8, **whole, **parts, downtime_of_ping_ms=scatter(200))

    document = compare_trials(draw(1), draw(2))
    ((label, text),) = read_answer(document)
    assert label == "worse" and re.fullmatch(r"downtime of vote during .*; also downtime of arm during a fault", text)
    assert "log" not in str(tabulate(document, list_distinct_rows(document)))


@pytest.mark.parametrize(
    ("before", "after", "values", "exit_code"),
    [
        (scatter(227, is_lower_bound=True), scatter(854, is_lower_bound=True), ["> 235 ms", "> 884 ms"], 1),
        (scatter(227), scatter(854, is_lower_bound=True), ["235 ms", "> 884 ms"], 1),
        (scatter(227, is_lower_bound=True), scatter(290), ["> 235 ms", "300 ms"], 3),  # it may have got better
        (scatter(227, is_upper_bound=True), scatter(854, is_upper_bound=True), ["≤ 235 ms", "≤ 884 ms"], 1),
        (scatter(50, error_ms=393), scatter(186, error_ms=392), ["≤ 445 ms", "≤ 585 ms"], 3),
        (scatter(50, error_ms=393), scatter(2900, error_ms=392), ["≤ 445 ms", "3.00 s"], 1),
    ],
)
def test_bound_gets_no_percentage(before, after, values, exit_code):
    document = compare_trials(make_runs(8, downtime_ms=before), make_runs(8, downtime_ms=after))
    assert tabulate(document, document["metrics"]).rows[0][1:5] == [*values, "–", "–"]
    ((label, text),) = read_answer(document)
    assert (label, judge_comparison(document).exit_code) == ("worse" if exit_code == 1 else "undecided", exit_code)
    assert "%" not in text and "<rect" not in comparison_context(document)["overview"].drawing


def test_candidate_that_is_cut_short_is_not_better():
    before, after = (make_runs(8, downtime_ms=one) for one in (scatter(600), scatter(235, is_lower_bound=True)))
    assert [label for label, _text in read_answer(compare_trials(before, after))] == ["undecided"]


def test_large_gain_of_single_runs_comes_before_a_change_inside_its_error():
    before = make_runs(1, longest_catch_up_ms=Figure(2330, error_ms=2), downtime_ms=Figure(51, error_ms=393))
    after = make_runs(1, longest_catch_up_ms=Figure(8, error_ms=2), downtime_ms=Figure(192, error_ms=392))
    ((label, text),) = read_answer(compare_trials(before, after, differences=OTHER_SETTING))
    assert label == "undecided" and text.startswith("recovery seems better: longest catch-up of the store")
    assert text.endswith(
        "from 2.33 s to 8.0 ms in 1 run; at least 5 more runs on each side would decide recovery;"
        " 1 other family is undecided too"
    )


@pytest.mark.parametrize("seed", range(3))
def test_short_runs_of_one_firmware_get_one_line_without_a_change(seed):
    document = compare_trials([draw_trial(seed, count=2)], [draw_trial(seed + 100, count=2)])
    (text,) = [text for label, text in read_answer(document) if label != "no worse"]
    assert re.match(r"[^+]* in doubt; at least \d+ more (runs|minutes?) on each side would decide [a-z]", text)
    assert len(text) < 170 and " from " not in text


@pytest.mark.rest
@pytest.mark.parametrize("factor", [1, 1.7])
def test_as_many_more_runs_as_are_named_mostly_decide(factor):
    def compare(count, random):
        sides = (lambda _seed, size=size: Figure(size * random.lognormvariate(0, 0.6)) for size in (100, 100 * factor))
        return compare_trials(*(make_runs(count, recovery_ms=side) for side in sides))

    outcomes = []
    for random in map(Random, range(60)):
        document = compare(6, random)
        rows = list_undecided(document["metrics"], False)
        if rows and bool(rows[0]["doubt"]) == (factor > 1):
            longer = compare(6 + estimate_effort(document, rows).run_count, random)
            outcomes.append(longer["metrics"][0]["result"] != "cannot be told")
    assert len(outcomes) >= 10 and sum(outcomes) >= 0.6 * len(outcomes)


@pytest.mark.parametrize(("factor", "arrow_count"), [(3, 0), (40, 1), (1 / 40, 1)])
def test_change_beyond_the_chart_is_marked(factor, arrow_count):
    document = compare_trials(*(make_runs(8, recovery_ms=scatter(ms)) for ms in (400, 400 * factor)))
    assert comparison_context(document)["overview"].drawing.count('class="beyond"') == arrow_count


def test_kept_metrics_of_other_measuring_code_are_passed_over(tmp_path, monkeypatch):
    (tmp_path / "manifest.json").write_text("{}")
    kept_metrics.keep_metrics(
        tmp_path, dict.fromkeys(["figures", "earlier_summaries", "scheduled_downtimes", "samples"], {})
    )
    assert kept_metrics.read_kept_metrics(tmp_path) is not None
    monkeypatch.setattr(kept_metrics, "hash_measuring_code", lambda: "after an update")
    assert kept_metrics.read_kept_metrics(tmp_path) is None


@pytest.mark.parametrize("name", ["recovery_after_split_ms", "recovery_p90_ms", "failover_commit_ms"])
def test_metric_of_few_runs_never_passes_beyond_the_limit(name):
    """It has doubled, but scatters so much that most of its pairs may look harmless."""
    hidden_count = 0
    for random in map(Random, range(40)):
        before, after = make_runs(25, boot_ms=scatter(100)), make_runs(25, boot_ms=scatter(101))
        pairs = [(random.uniform(10, 200), 2 * random.uniform(10, 200)) for _ in range(random.choice((3, 5)))]
        for seed, (old, new) in enumerate(pairs):
            before[seed].figures["", name], after[seed].figures["", name] = Figure(old), Figure(new)
        document = compare_trials(before, after)
        if next(row for row in document["metrics"] if row["metric"] == name)["percent"] > 20:
            hidden_count += 2 * sum(new <= 1.2 * old for old, new in pairs) > len(pairs)
            assert judge_comparison(document).exit_code == 3, pairs
    assert hidden_count


def swing(value, factor):
    return lambda seed: Figure(value * factor ** (-1) ** seed)


def test_family_in_doubt_is_named_alone_with_its_words_and_a_round_effort():
    steady = dict.fromkeys(("spread_ms", "recovery_ms", "downtime_ms", "calm_write_ms"), scatter(100))
    scattered = dict.fromkeys(steady, swing(100, 3)) | {"spread_ms": swing(170, 5)}
    document = compare_trials(make_runs(8, **steady), make_runs(8, **scattered))
    ((_label, text),) = read_answer(document)
    assert re.fullmatch(
        r"spread is in doubt; about \d0+ more .* decide spread; 3 other families are undecided too", text
    )
    line = judge_comparison(document).line
    assert line.startswith("UNKNOWN: spread of an update to all boards came out more than 20 % worse")
    assert line.endswith("the other undecided families only scatter, which blocks no pass")
    results = [cells[-1] for cells in tabulate(document, document["metrics"]).rows]
    assert results == ["in doubt", *["undecided"] * 3]


@pytest.mark.parametrize(("slow_ms", "medians"), [(18, []), (400, ["medians 18 ms and 180 ms"])])
def test_finding_gives_the_medians_of_a_study_where_they_differ(slow_ms, medians):
    def draw(factor):
        return make_runs(9, recovery_ms=lambda seed: Figure(factor * (slow_ms if seed < 3 else 18)))

    ((_label, text),) = read_answer(compare_trials(draw(1), draw(10)))
    assert re.findall(r"medians [^)]*", text) == medians


@pytest.mark.parametrize(("name", "exit_code"), [("downtime_of_set_ms", 3), ("recovery_ms", 3), ("fault_write_ms", 0)])
def test_two_lower_bounds_are_never_no_worse(name, exit_code):
    runs = make_runs(6, **{name: scatter(1250, is_lower_bound=True), "spread_ms": scatter(80)})
    document = compare_trials(runs, runs)
    (row,) = (row for row in document["metrics"] if row["metric"] == name)
    assert row["result"] == "cannot be told" and judge_comparison(document).exit_code == exit_code


@pytest.mark.parametrize("seed", range(5))
def test_each_side_keeps_its_number_when_they_are_swapped(seed):
    random = Random(seed)
    sides = [make_runs(6, recovery_ms=lambda _, ms=ms: Figure(ms * random.lognormvariate(0, 1))) for ms in (4, 40)]
    (row,), (swapped,) = (compare_trials(*order)["metrics"] for order in (sides, sides[::-1]))
    assert (row["before"], row["after"]) == (swapped["after"], swapped["before"])


def test_value_below_its_error_has_no_percentage():
    before, after = (make_runs(6, downtime_ms=scatter(ms, error_ms=200)) for ms in (3, 900))
    assert compare_trials(before, after)["metrics"][0]["percent"] is None


def test_family_in_doubt_is_not_better():
    before = make_runs(6, recovery_ms=scatter(900), boot_ms=scatter(100))
    after = make_runs(6, recovery_ms=scatter(300), boot_ms=scatter(100, is_lower_bound=True))
    assert [label for label, _text in read_answer(compare_trials(before, after))] == ["undecided"]


@pytest.mark.parametrize(("length_s", "exit_code"), [(30, 1), (300, 0)])
def test_what_grows_is_compared_only_between_equal_lengths(length_s, exit_code):
    def make_side(duration_s, factor):
        runs = make_runs(
            6, journal_bytes=scatter(900 * factor), bytes_sent=scatter(7e4 * factor), spread_ms=scatter(80)
        )
        return [run._replace(duration_s=duration_s) for run in runs]

    document = compare_trials(make_side(30, 1), make_side(length_s, 10))
    assert judge_comparison(document).exit_code == exit_code and bool(document["notes"]) == (not exit_code)


@pytest.mark.parametrize(("count", "is_in_doubt"), [(6, False), (12, True)])
def test_tail_of_a_few_samples_raises_no_doubt(count, is_in_doubt):
    def make_run(*times_ms):
        samples = {str(index): Figure(times_ms[index % len(times_ms)]) for index in range(count)}
        return [Trial(1, ["valid"], {}, {"fault_write_p90_ms": samples}, "the same faults")]

    (row,) = compare_trials(make_run(10), make_run(40, 5))["metrics"]
    assert row["result"] == "cannot be told" and bool(row["doubt"]) == is_in_doubt


@pytest.mark.parametrize(("times_ms", "exit_code"), [((150, 150, 150), 3), ((190, 190, 90), 0)])
def test_rare_kind_of_fault_is_in_doubt_only_if_each_of_its_runs_got_worse(times_ms, exit_code):
    before, after = (make_runs(6, downtime_ms=scatter(80)) for _side in range(2))
    for old, new, ms in zip(before, after, times_ms, strict=False):
        old.figures["", "downtime_during_cut_ms"], new.figures["", "downtime_during_cut_ms"] = Figure(100), Figure(ms)
    assert judge_comparison(compare_trials(before, after)).exit_code == exit_code
