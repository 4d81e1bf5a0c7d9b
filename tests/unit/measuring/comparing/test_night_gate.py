"""`compare --fail-above` passes two nights only for what it has tested."""

import math
import re
from copy import deepcopy
from random import Random

import pytest
from brownout.checkers.analysis.stats.dependence import leads_at_the_ends
from brownout.checkers.analysis.stats.distribution import Figure
from brownout.cli.compare_gate import judge_comparison
from brownout.measuring.comparing.compare import compare_groups
from brownout.measuring.comparing.groups import Groups, Trial
from brownout.measuring.comparing.run_setups import Setup, list_differences
from brownout.measuring.metrics.kind_metrics import list_fault_samples, summarise_faults
from brownout.output.report.comparison import write_comparison
from brownout.output.report.comparison_text import list_changes
from drawn_decays import plan_soak
from drawn_nights import draw_night

KINDS = ("cut", "isolate", "split", "loss")
SECONDS_PER_FAULT = 15.5  # as in `soak`
# Metric -> its usual value in a stretch, and how much that scatters.
STRETCH_FIGURES = {
    "spread_ms": (40, 0.35),
    "operation_put_ms": (90, 0.2),
    "calm_messages_per_s": (19, 0.2),
    "erases_per_hour": (800, 0.15),
    "journal_bytes": (3000, 0.03),
    "memory_bytes": (95_000, 0.01),
}
FAULT_FIGURES = [f"{stem}_{kind}_ms" for stem in ("store_catch_up_after", "downtime_during") for kind in KINDS]


def draw_trial(seed, length_s, doubled="", verdict="valid"):
    random, rows = Random(f"stretches {seed}"), draw_night(seed, round(length_s / SECONDS_PER_FAULT), kinds=KINDS)
    faults = list_fault_samples(rows, "log downtime")
    samples = {
        name: [one._replace(ms=one.ms * (1 + (name == doubled))) for one in ones]
        for name, ones in faults.samples.items()
    }
    figures, stretches = summarise_faults(rows, "log downtime"), {}
    for name, (usual, scatter) in STRETCH_FIGURES.items():
        mood, stretches[name] = random.gauss(), []
        for _ in range(min(96, round(length_s / 6))):
            mood = 0.4 * mood + math.sqrt(1 - 0.4**2) * random.gauss()
            stretches[name].append(usual * math.exp(scatter * mood) * (1 + (name == doubled)))
        figures[name] = Figure(stretches[name][0])
    figures_by_key = {("", name): figure for name, figure in figures.items()}
    return Trial(seed, [verdict], figures_by_key, faults._replace(samples=samples), stretches, length_s)


def compare_trials(before, after, differences=()):
    return compare_groups(Groups("folder", {"a": [before], "b": [after]}, {}, differences=differences))


def judge_pair(seed, length_s, doubled=""):
    return judge_comparison(
        compare_trials(draw_trial(2 * seed, length_s), draw_trial(2 * seed + 1, length_s, doubled)), 20
    )


def draw_figure(seed):
    return Random(seed).choice([*STRETCH_FIGURES, *FAULT_FIGURES])


@pytest.mark.rest
def test_no_pair_of_any_length_passes_with_a_figure_that_is_twice_as_bad():
    lengths_s = [math.exp(Random(seed).uniform(math.log(150), math.log(2400))) for seed in range(60)]
    assert all(judge_pair(seed, length_s, draw_figure(seed)).exit_code for seed, length_s in enumerate(lengths_s))


@pytest.mark.rest
def test_an_hour_names_the_figure_that_is_twice_as_bad():
    results = [(draw_figure(seed), judge_pair(seed, 3600, draw_figure(seed))) for seed in range(20)]
    assert sum(result.exit_code == 1 and name in result.line for name, result in results) >= 19


@pytest.mark.long
def test_unchanged_hours_pass():
    exit_codes = [judge_pair(seed, 3600).exit_code for seed in range(100)]
    assert exit_codes.count(1) <= 5 and exit_codes.count(0) >= 85


def test_short_nights_say_how_long_they_would_have_to_be_and_that_is_enough():
    result = judge_pair(2, 300)
    minutes = int(re.search(r"nights of about (\d+) minutes would tell", result.line)[1])
    assert result.exit_code == 3 and judge_pair(2, 60 * minutes).exit_code == 0


@pytest.mark.parametrize(
    ("verdicts", "exit_code"),
    [(("invalid", "invalid"), 3), (("invalid", "valid"), 3), (("unknown", "unknown"), 3), (("valid", "invalid"), 1)],
)
def test_only_valid_nights_pass(verdicts, exit_code):
    trials = [draw_trial(seed, 900, verdict=verdict) for seed, verdict in enumerate(verdicts)]
    assert judge_comparison(compare_trials(*trials), 200).exit_code == exit_code


def test_figure_that_the_later_night_has_lost_does_not_pass():
    before, after = draw_trial(1, 1200), draw_trial(2, 1200)
    del after.stretches["memory_bytes"], after.figures["", "memory_bytes"]
    assert "not measured in both nights: memory in use" in judge_comparison(compare_trials(before, after), 50).line
    result = judge_comparison(compare_trials(after, before), 50)
    assert result.exit_code == 0 and any("memory in use" in caveat for caveat in result.caveats)


def test_few_milliseconds_are_no_regression_and_a_bound_has_no_percentage():
    before, after = draw_trial(1, 1200), draw_trial(2, 1200, "spread_ms")
    for trial in (before, after):
        trial.stretches["spread_ms"] = [ms / 12 for ms in trial.stretches["spread_ms"]]
    bounds = after.faults.samples["recovery_after_cut_ms"]
    bounds[:] = [sample._replace(is_upper_bound=True) for sample in bounds]
    document = compare_trials(before, after)
    rows = {row["metric"]: row for row in document["metrics"]}
    assert rows["spread_ms"]["percent"] > 50 and judge_comparison(document, 50).exit_code == 0
    assert rows["recovery_after_cut_ms"]["percent"] is None


def test_error_that_both_nights_share_does_not_hide_their_difference():
    before, after = draw_trial(1, 1200), draw_trial(2, 1200, "downtime_during_cut_ms")
    for trial in (before, after):
        samples = trial.faults.samples["downtime_during_cut_ms"]
        samples[:] = [sample._replace(error_ms=300.0) for sample in samples]
    assert judge_comparison(compare_trials(before, after), 20).line.endswith("%: downtime_during_cut_ms")


def test_answer_comes_first_in_words_and_each_axis_fits_its_data(tmp_path):
    document = compare_trials(
        draw_trial(1, 1200, "erases_per_hour"), draw_trial(2, 1200, "store_catch_up_after_cut_ms")
    )
    worse, better = list_changes(document)
    assert re.fullmatch(r"catch-up of the store after a power cut, from \d+ ms to \d+ ms \(\+\d+ %\)", worse[1])
    assert (worse[0], better[0]) == ("worse", "better") and better[1].startswith("flash erases of the busiest board")
    page = write_comparison(document, tmp_path / "page.html").read_text()
    assert page.index(worse[1]) < page.index("<table")
    (chart,) = re.findall(r'<svg [^>]*aria-label="memory in use.*?</svg>', page)
    ticks = [float(tick.replace(",", "")) for tick in re.findall(r">([\d,.]+) bytes</text>", chart)]
    assert len(ticks) > 2 and all(88_000 < tick < 102_000 for tick in ticks)


def make_setup(seed):
    manifest = {"rung": "sim", "rig": "sim", "protocols": ["gossip", "vote"], "boards": [{"firmware": "aa"}]}
    return Setup(manifest, deepcopy(plan_soak(seed, 900).to_document()))


CHANGES = {
    "rig": lambda setup: setup.manifest.update(rung="virtual", boards=[{"firmware": "bb"}]),
    "boards": lambda setup: setup.plan["boards"].pop(),
    "load": lambda setup: setup.plan["workload"].update(operations_per_s=3),
    "faults": lambda setup: [fault.update(for_s=fault["for_s"] / 3) for fault in setup.plan["faults"]],
    "protocols": lambda setup: setup.manifest["protocols"].pop(),
    "firmware": lambda setup: setup.plan["timing"].update(gossip_period_ms=1000),
}


@pytest.mark.parametrize(("seed", "aspect"), list(enumerate(CHANGES)))
def test_what_differs_is_named_and_only_other_firmware_can_pass(seed, aspect):
    first, second = make_setup(2 * seed), make_setup(2 * seed + 1)
    assert list_differences([first, second]) == []
    CHANGES[aspect](second)
    differences = list_differences([first, second])
    assert [difference["aspect"] for difference in differences] == [aspect]
    result = judge_comparison(compare_trials(draw_trial(1, 900), draw_trial(2, 900), differences), 200)
    assert (result.exit_code, aspect in result.line) == ((0, False) if aspect == "firmware" else (3, True))


def draw_downtimes(random, count=55):
    """As under `soak`: most faults cost no more than the gap between probes, and some cost up to a timeout."""
    return [random.uniform(11, 13) if random.random() < 0.4 else random.uniform(20, 300) for _ in range(count)]


def test_doubling_of_scattered_downtimes_is_seen_at_their_ends():
    random = Random(1)
    pairs = [(draw_downtimes(random), draw_downtimes(random)) for _ in range(100)]
    assert sum(leads_at_the_ends(first, second, 0.002) for first, second in pairs) <= 1
    assert sum(leads_at_the_ends(first, [2 * ms for ms in second], 0.002) for first, second in pairs) >= 95
