"""`compare --fail-above` gates every metric of the table, and passes only what it has tested."""

import math
from copy import deepcopy
from random import Random

import pytest
from brownout.checkers.analysis.stats.change import estimate_change, find_student_chance
from brownout.checkers.analysis.stats.distribution import Figure
from brownout.cli.compare_gate import judge_comparison
from brownout.measuring.comparing.groups import Trial
from brownout.measuring.comparing.run_setups import Setup, list_differences
from brownout.measuring.comparing.samples import list_run_samples
from brownout.measuring.metrics.metric_table import EXTREME, RUN, find_metric
from brownout.output.report.comparison_text import list_answer_lines, tabulate
from drawn_decays import plan_soak
from drawn_metrics import NAMES, assert_numbers_agree, compare_trials, draw_trial, judge_trials
from drawn_nights import draw_night

FEW = ("spread_ms", "recovery_ms", "memory_bytes")


@pytest.mark.parametrize("run_count", [1, 8])
def test_every_metric_of_the_table_is_gated(run_count):
    for name in NAMES:
        names = {name, "boot_ms"}
        before = [draw_trial(seed, names=names, count=24) for seed in range(run_count)]
        after = [draw_trial(seed, 1, name, names=names, count=24) for seed in range(run_count)]
        result = judge_trials(before, after)
        has_one_value = run_count == 1 and find_metric(name).sampled in (RUN, EXTREME)
        assert (result.exit_code, find_metric(name).words in result.line) == (3 if has_one_value else 1, True), name


@pytest.mark.rest
def test_no_pair_passes_with_a_metric_or_its_slowest_quarter_twice_as_bad():
    for case in range(150):
        random = Random(case)
        name, share, seeds = random.choice(NAMES), random.choice((1, 0.25)), range(random.choice((1, 1, 3, 8)))
        if find_metric(name).better == "higher":  # to halve the lowest quarter moves a mean by less than the limit
            share = 1
        other = random.choice((0, 0, 100)) if find_metric(name).sampled not in (RUN, EXTREME) else 0
        before = [draw_trial(1000 * case + seed, names={name, *FEW}) for seed in seeds]
        after = [draw_trial(1000 * case + seed + other, 1, name, share, {name, *FEW}) for seed in seeds]
        assert judge_trials(before, after).exit_code, (case, name, share)


@pytest.mark.rest
def test_harmless_change_passes_and_so_does_a_repetition():
    exit_codes = [judge_trials([draw_trial(seed)], [draw_trial(seed, 1)]).exit_code for seed in range(10)]
    assert exit_codes == [0] * 10
    assert judge_trials([draw_trial(1, count=2)], [draw_trial(1, count=2)], 0).exit_code == 0


@pytest.mark.rest
def test_unchanged_long_runs_with_different_seeds_pass_even_if_one_fault_took_far_longer():
    names = {*FEW, "longest_downtime_ms"}
    for seed in range(10):
        before = draw_trial(seed, names=names, count=400)
        after = draw_trial(seed + 100, worse="longest_downtime_ms", names=names, count=400)
        assert judge_trials([before], [after]).exit_code == 0, seed


@pytest.mark.parametrize(
    ("name", "ratio", "exit_code"),
    [("recovery_after_split_ms", 1.7, 0), ("recovery_after_split_ms", 2.2, 3), ("recovery_ms", 1.6, 3)],
)
def test_one_kind_of_fault_may_be_half_as_bad_again_by_luck(name, ratio, exit_code):
    before = [Trial(seed, ["valid"], {("", name): Figure(100)}) for seed in range(8)]
    after = [Trial(seed, ["valid"], {("", name): Figure(100 * ratio * 4 ** (-1) ** seed)}) for seed in range(8)]
    assert judge_trials(before, after).exit_code == exit_code


def test_metric_with_too_few_pairs_is_named_first():
    before = [draw_trial(seed, names=FEW if seed < 5 else FEW[:1]) for seed in range(8)]
    after = [draw_trial(seed, 1, "recovery_ms", names=FEW if seed < 5 else FEW[:1]) for seed in range(8)]
    document = compare_trials(before, after)
    assert judge_comparison(document).exit_code == 3 and document["metrics"][0]["metric"].startswith("recovery")


def test_numbers_in_a_row_agree():
    document = compare_trials([draw_trial(1)], [draw_trial(2, 1, "spread_ms")])
    for cells in tabulate(document, document["metrics"]).rows:
        assert_numbers_agree(cells)


@pytest.mark.parametrize(("score", "degrees"), [(12.706, 1), (4.303, 2), (2.571, 5), (2.228, 10), (1.984, 100)])
def test_chance_is_that_of_students_table(score, degrees):
    assert find_student_chance(score, degrees) == pytest.approx(0.05, abs=1e-4)


@pytest.mark.parametrize(("count", "is_paired", "dependence"), [(6, True, 0), (12, False, 0), (100, False, 0.5)])
def test_interval_of_an_unchanged_metric_covers_zero(count, is_paired, dependence):
    random = Random(count)

    def draw():
        moods = [random.gauss()]
        while len(moods) < count:
            moods.append(dependence * moods[-1] + math.sqrt(1 - dependence**2) * random.gauss())
        return list(map(math.exp, moods))

    changes = [estimate_change(draw(), draw(), is_paired=is_paired, is_in_order=count > 50) for _ in range(200)]
    assert 180 <= sum(change.low <= 0 <= change.high for change in changes) < 200


def make_night(rows, schedule=None):
    return Trial(None, ["valid"], {}, list_run_samples(rows, "log downtime", {}), schedule)


@pytest.mark.rest
@pytest.mark.parametrize("dependence", [0, 0.7])
def test_at_most_one_unchanged_pair_of_nights_in_twenty_is_a_regression(dependence):
    nights = [make_night(draw_night(seed, 50, kinds=("cut", "isolate"), dependence=dependence)) for seed in range(120)]
    pairs = zip(nights[::2], nights[1::2], strict=True)
    assert sum(judge_trials([before], [after]).exit_code == 1 for before, after in pairs) <= 3


def test_slower_kind_of_fault_is_named():
    before, after = draw_night(1, kinds=("cut", "isolate")), draw_night(2, kinds=("cut", "isolate"), plant="twice")
    names = [row["metric"] for row in judge_trials([make_night(before)], [make_night(after)]).regressions]
    assert "store_catch_up_after_cut_ms" in names and not any("isolate" in name for name in names)


@pytest.mark.parametrize(("count", "is_unknown"), [(2, False), (30, True)])
def test_cases_that_were_cut_short_make_it_unknown_only_if_they_could_matter(count, is_unknown):
    after = draw_night(1, 50)
    for row in after[:count]:
        row["states"]["log_downtime"] = "cut_short"
        row["during"]["outage"]["log"]["cut_short_after_ms"] = 1
    result = judge_trials([make_night(draw_night(1, 50), "same")], [make_night(after, "same")])
    assert (result.exit_code, "did not finish" in result.line) == (3 * is_unknown, is_unknown)


def test_boards_that_are_now_left_behind_never_pass():
    before = draw_night(1, 50)
    for row in before[2:]:
        row["states"] |= {"recovery": "nothing", "store_catch_up": "nothing"}
    document = compare_trials([make_night(before, "same")], [make_night(draw_night(1, 50), "same")], 200)
    assert judge_comparison(document).exit_code == 3 and document["metrics"][0]["doubt"] == "more cases"


@pytest.mark.parametrize(("error_ms", "exit_code"), [(100, 1), (300, 3)])
def test_difference_within_the_errors_is_unknown(error_ms, exit_code):
    def make_runs(ms):
        return [Trial(seed, ["valid"], {("", "boot_ms"): Figure(ms + seed, error_ms=error_ms)}) for seed in range(8)]

    assert judge_trials(make_runs(400), make_runs(800)).exit_code == exit_code


@pytest.mark.parametrize(
    ("verdicts", "exit_code"),
    [(("invalid", "invalid"), 3), (("invalid", "valid"), 3), (("unknown", "unknown"), 3), (("valid", "invalid"), 1)],
)
def test_only_valid_nights_pass(verdicts, exit_code):
    assert judge_trials(*([draw_trial(1, names=FEW, verdict=verdict)] for verdict in verdicts)).exit_code == exit_code


def test_metric_that_the_candidate_has_lost_does_not_pass():
    whole, lacking = ([draw_trial(1, names=names)] for names in (FEW, FEW[:2]))
    assert judge_trials(whole, lacking).line.endswith("did not measure memory (most memory in use on any board)")
    assert judge_trials(lacking, whole).exit_code == 0
    assert "memory (measured only in the candidate)" in str(list_answer_lines(compare_trials(lacking, whole)))


def make_setup(seed):
    manifest = {"rung": "sim", "rig": "sim", "protocols": ["gossip", "vote"], "boards": [{"firmware": "aa"}]}
    return Setup(manifest, deepcopy(plan_soak(seed, 900).to_document()))


CHANGES = {
    "rig": lambda setup: setup.manifest.update(rung="virtual", boards=[{"firmware": "bb"}]),
    "boards": lambda setup: setup.plan["boards"].pop(),
    "load": lambda setup: setup.plan["workload"].update(operations_per_s=3),
    "faults": lambda setup: [fault.update(for_s=fault["for_s"] / 3) for fault in setup.plan["faults"]],
    "protocols": lambda setup: setup.manifest["protocols"].pop(),
    "firmware": lambda setup: setup.manifest.update(boards=[{"firmware": "bb"}]),
    "settings": lambda setup: setup.plan["timing"].update(gossip_period_ms=1000),
}


@pytest.mark.parametrize(("seed", "aspect"), list(enumerate(CHANGES)))
def test_what_differs_is_named_and_only_other_firmware_or_settings_can_pass(seed, aspect):
    first, second = make_setup(2 * seed), make_setup(2 * seed + 1)
    assert list_differences([first, second]) == []
    CHANGES[aspect](second)
    differences = list_differences([first, second])
    assert [difference["aspect"] for difference in differences] == [aspect]
    result = judge_trials([draw_trial(1, names=FEW)], [draw_trial(2, names=FEW)], 200, differences)
    assert (result.exit_code, aspect in result.line) == (
        (0, False) if aspect in ("firmware", "settings") else (3, True)
    )


def make_run_with_few_splits(split_ms, p99_ms=100, count=24):
    """Its other faults take 100 to 300 ms, the same in each run."""
    splits = {f"split {number}": Figure(ms) for number, ms in enumerate(split_ms)}
    others = {str(number): Figure(100 + number * 200 / count) for number in range(count)}
    samples = {"recovery_ms": others | splits, "recovery_after_split_ms": splits, "operation_put_ms": others}
    return Trial(1, ["valid"], {("", "operation_put_p99_ms"): Figure(p99_ms)}, samples, "same")


@pytest.mark.parametrize(
    ("before_ms", "after_ms", "exit_code"),
    [
        ([20, 30], [120, 60], 0),
        ([20, 30, 25], [120, 25, 140], 0),
        ([20, 30, 25], [60, 70, 65], 3),
        ([20], [900], 3),
    ],
)
def test_few_faults_of_a_kind_block_only_if_all_got_worse_or_one_is_far_out(before_ms, after_ms, exit_code):
    before, after = map(make_run_with_few_splits, (before_ms, after_ms))
    assert judge_trials([before], [after]).exit_code == exit_code


@pytest.mark.parametrize(("count", "after_ms", "exit_code"), [(24, 300, 0), (24, 600, 3), (400, 300, 3)])
def test_99th_percentile_blocks_only_in_a_long_run_or_if_far_worse(count, after_ms, exit_code):
    before, after = (make_run_with_few_splits([20], p99_ms, count) for p99_ms in (100, after_ms))
    assert judge_trials([before], [after]).exit_code == exit_code
