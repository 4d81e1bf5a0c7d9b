"""The dense probes and the onset downtime, held to stalls whose truth is known beforehand (known_stalls.py)."""

import re
from dataclasses import replace
from itertools import pairwise
from random import Random
from statistics import median

import known_stalls
import pytest
from brownout import plan
from brownout.checkers.analysis.stats.distribution import Duration
from brownout.config.campaign.toml_format import format_campaign
from brownout.config.campaign.workload import WorkloadPlan
from brownout.execution.load.onset_pace import Edge, OnsetPace
from brownout.history.types import CHANGES, FaultStage
from brownout.measuring.metrics.fault_summary import (
    MEDIAN_INTERVAL_KEY,
    ONSET_DOWNTIME,
    pick_headline_figures,
    summarise_figure,
)
from brownout.output.report.convergence import (
    describe_headline_figures,
    fault_table,
    format_figure,
    format_figure_with_interval,
    format_time,
)
from brownout.verdicts import check_history
from known_stalls import MANNERS, SOAK_LOAD, START_S, Draw, Stall, format_fault, simulate_draw
from register_nodes import write_node_campaign
from sim_runner import SIM_RIG, parse_campaign_text, parse_schedule, run_on_sim

BOARDS = known_stalls.name_boards(3)
MS = 1_000_000
LOG_CAMPAIGN = '[campaign]\nname = "log"\nduration_s = 5\nvoters = 5\n[workload]\noperations_per_s = 0.8\n'


def measure_rows(draw, seed=1):
    return check_history(simulate_draw(draw, seed))["metrics"]["faults"]


@pytest.mark.rest
@pytest.mark.parametrize("count", [27, pytest.param(300, marks=pytest.mark.long)])
def test_drawn_onsets_are_right_and_narrow(count):
    results = [known_stalls.measure_onset(seed) for seed in range(count)]
    misses = [(draw, stated) for draw, stated, is_right in results if not is_right]
    assert len(misses) <= 0.05 * count, misses
    for manner in MANNERS:
        assert median(stated["error_ms"] for draw, stated, _ in results if draw.stalls[0].manner == manner) <= 25


@pytest.mark.rest
@pytest.mark.parametrize("manner", MANNERS)
def test_quiet_heal_leaves_the_onset_at_the_beginning_as_it_is(manner):
    draw = Draw(3, 7, SOAK_LOAD, format_fault("isolate", 1.5, 4), [Stall(BOARDS, manner, START_S + 1.5, 0.7)])
    (loaded,), (quiet,) = (measure_rows(draw._replace(quiet_heals=share)) for share in (0, 1))
    assert quiet["is_quiet"] and quiet["onset_downtime"] == loaded["onset_downtime"]


@pytest.mark.rest
def test_summary_of_equal_stalls_narrows_around_their_length():
    """A fixed phase would put every figure at the same distance from the truth."""
    starts_s = [2 + 2 * index for index in range(48)]
    faults = "".join(format_fault("isolate", at_s, 1) for at_s in starts_s)
    stalls = [Stall(BOARDS, "refuse", START_S + at_s + 0.02, 0.11) for at_s in starts_s]
    rows = measure_rows(Draw(3, starts_s[-1] + 2, "operations_per_s = 0.8\nonset_per_s = 50", faults, stalls))
    few, many = (summarise_figure(part, ONSET_DOWNTIME)[MEDIAN_INTERVAL_KEY] for part in (rows[:6], rows))
    assert many[0] <= 110 <= many[1] and many[1] - many[0] <= min(21, few[1] - few[0])


@pytest.mark.rest
def test_interval_of_a_median_narrows_and_holds_it():
    random, widths_ms, hit_count = Random(1), {10: [], 160: []}, 0
    for count in (10, 160) * 200:
        times = (Duration(random.uniform(90, 110), error_ms=10).to_json() for _ in range(count))
        rows = [{"fault": f"f{index}", "kind": "cut", "onset_downtime": time} for index, time in enumerate(times)]
        low_ms, high_ms = summarise_figure(rows, ONSET_DOWNTIME)[MEDIAN_INTERVAL_KEY]
        widths_ms[count].append(high_ms - low_ms)
        hit_count += low_ms <= 100 <= high_ms
    assert hit_count >= 0.93 * 400 and median(widths_ms[160]) < median(widths_ms[10]) / 3


def test_probes_are_dense_only_at_the_edges_with_a_drawn_phase():
    phases_ms = set()
    for seed in range(3):
        history = simulate_draw(Draw(3, 7, SOAK_LOAD, format_fault("isolate", 2, 4), []), seed)
        sent_ns = [operation.invoked_ns for operation in history.operations]
        edges_ns = [record.at_ns for record in history.faults if record.stage in ("applied", "healed")]
        for edge_ns in edges_ns:
            near_ns = [at_ns for at_ns in sent_ns if -70 * MS < at_ns - edge_ns < 330 * MS]
            assert near_ns[0] < edge_ns - 20 * MS and near_ns[-1] >= edge_ns + 300 * MS
            assert max(later - earlier for earlier, later in pairwise(near_ns)) <= 21 * MS
            phases_ms.add(round((near_ns[0] - edge_ns) / MS))
        assert sum(edges_ns[0] + 500 * MS < at_ns < edges_ns[1] - 500 * MS for at_ns in sent_ns) <= 12
    assert len(phases_ms) >= 4


@pytest.mark.parametrize(("latency_s", "period_s"), [(0.002, 0.02), (0.15, 0.3)])
def test_rate_follows_the_usual_latency_and_not_an_outage(latency_s, period_s):
    pace = OnsetPace(50, seed=1)
    for second in range(9):
        pace.note_answer(second, second + latency_s)
    for index in range(40):
        pace.note_answer(10 + index / 50, 11.0)
    pace.note_edge("cut", Edge(11.0, 11.0, ()))
    assert pace.find_period_s(11.0) == pytest.approx(period_s)


def test_stall_in_the_middle_of_a_fault_is_no_onset():
    (row,) = measure_rows(Draw(3, 7, SOAK_LOAD, format_fault("isolate", 1.5, 4), [Stall(BOARDS, "queue", 3, 1.5)]))
    assert row["onset_downtime"]["ms"] <= 25 and row["during"]["outage"]["log"]["ms"] > 1000


def test_probes_that_wait_do_not_move_the_median_write():
    """The stall takes a quarter of the fault, but most of the requests."""
    stall = Stall(BOARDS, "queue", START_S + 1.5, 1)
    (row,) = measure_rows(
        Draw(3, 6, "operations_per_s = 8\nonset_per_s = 100", format_fault("isolate", 1.5, 4), [stall])
    )
    assert row["onset_downtime"]["ms"] > 950 and row["during"]["write"]["ms"] < 20


def test_stall_that_never_ends_is_a_lower_bound():
    (row,) = measure_rows(Draw(3, 3, SOAK_LOAD, format_fault("isolate", 1.5, 1), [Stall(BOARDS, "refuse", 1.8, 60)]))
    assert row["onset_downtime"]["more_than"] and row["onset_downtime"]["ms"] > 1000


def test_stall_of_the_next_fault_is_not_this_ones():
    faults = format_fault("isolate", 1.5, 1) + format_fault("delay", 2.6, 1)
    first, second = measure_rows(Draw(3, 5, SOAK_LOAD, faults, [Stall(BOARDS, "queue", START_S + 2.65, 0.5)]))
    assert first["onset_downtime"]["ms"] <= 25
    assert abs(second["onset_downtime"]["ms"] - 505) <= second["onset_downtime"]["error_ms"] + 5 <= 30


@pytest.mark.rest
@pytest.mark.parametrize("timeout_ms", [80, 380])
def test_onset_of_the_log_is_the_wait_for_a_dead_proposer(timeout_ms):
    timing = f"[timing]\nnotice_absence = 0\npropose_timeout_ms = {timeout_ms}\n"
    text = f"{LOG_CAMPAIGN}around_faults_per_s = 2.5\n{timing}{format_fault('cut', 2, 2)}"
    history = run_on_sim(parse_schedule(text)).history
    (row,) = check_history(history)["metrics"]["faults"]
    served = [one for one in history.operations if one.finished_ns and len(one.tried) == 1]
    waits_ms = [(one.finished_ns - one.invoked_ns) / MS for one in served]
    assert timeout_ms <= max(waits_ms) <= timeout_ms + 100
    assert abs(row["onset_downtime"]["ms"] - max(waits_ms)) <= row["onset_downtime"]["error_ms"] <= 0.2 * max(waits_ms)


@pytest.mark.rest
def test_program_gets_an_onset_downtime(tmp_path):
    """Its first fault stops the service, so the outage is the longest time between two answers."""
    campaign = write_node_campaign(tmp_path, "registers.py")
    history = run_on_sim(replace(campaign, workload=replace(campaign.workload, onset_per_s=50))).history
    onset = check_history(history)["metrics"]["faults"][0]["onset_downtime"]
    healed_ns = next(record.at_ns for record in history.faults if record.stage == "healed")
    answers_ns = sorted(one.finished_ns for one in history.operations if one.value and one.status in ("ok", "mismatch"))
    gap_ms = max(later - earlier for earlier, later in pairwise(answers_ns) if earlier < healed_ns) / MS
    assert gap_ms > 1000 and abs(onset["ms"] - gap_ms) <= onset["error_ms"] + 0.01 <= 100


@pytest.mark.parametrize(
    ("keys", "rate"),
    [("", 0), ("around_faults_per_s = 2", 50), ("around_faults_per_s = 2\nonset_per_s = 0", 0), ("onset_per_s = 9", 9)],
)
def test_rate_survives_a_saved_campaign_and_a_stored_plan(keys, rate):
    campaign = parse_campaign_text(LOG_CAMPAIGN + keys)
    saved = format_campaign(campaign)
    for text in (saved, format_campaign(campaign, is_compact=True)):
        assert parse_campaign_text(text).workload.onset_per_s == rate
    saved_earlier = re.sub(r"onset_per_s = .*\n", "", saved)
    assert parse_campaign_text(saved_earlier).workload.onset_per_s == 0
    stored = plan(campaign, SIM_RIG, 1).workload
    assert WorkloadPlan.from_json(stored).onset_per_s == rate and ("onset_per_s" in stored) == bool(rate)


@pytest.mark.parametrize("seed", range(8))
def test_pause_counts_however_late_its_end_is_recorded(seed):
    """On a busy machine, the board has long answered when the command that resumed it returns."""
    random = Random(seed)
    load = f"operations_per_s = {random.choice((0.8, 20))}"
    history = simulate_draw(Draw(1, 4, load, format_fault("pause", 1, 2), [Stall(("b1",), "queue", 1.2, 2)]), seed)
    healed = history.faults[-1]
    assert healed.stage is FaultStage.HEALED
    late_ns = healed.at_ns + random.randint(20, 600) * MS
    change = {"resource": "processor", "board": "b1", "is_taken": False, "earliest_ns": healed.at_ns - MS}
    evidence = {**healed.evidence, CHANGES: [{**change, "latest_ns": late_ns}]}
    faults = [*history.faults[:-1], replace(healed, at_ns=late_ns, evidence=evidence)]
    (row,) = check_history(replace(history, faults=faults))["metrics"]["faults"]
    assert 1980 <= row["during"]["outage"]["log"]["ms"] <= 2000 + (late_ns - healed.at_ns) / MS + 20


def test_printed_time_holds_what_is_known_and_has_no_larger_error():
    random = Random(1)
    for _ in range(2000):
        time = Duration(10 ** random.uniform(-1, 5), error_ms=10 ** random.uniform(-1, 5)).to_json()
        for text in (format_time(time), format_figure({**time, "median": time["ms"]}, "median") + " ms"):
            numbers = [float(word) * (1 if text.endswith("ms") else 1000) for word in re.findall(r"[\d.]+", text)]
            assert text.startswith("≤") == (time["error_ms"] >= time["ms"])
            if text.startswith("≤"):
                assert 1 - 1e-9 <= numbers[0] / (time["ms"] + time["error_ms"]) <= 1.5, (time, text)
            assert numbers[-1] <= numbers[0], (time, text)


def test_bound_of_several_runs_is_never_below_their_interval():
    random = Random(1)
    bound_count = 0
    for _ in range(2000):
        low, middle, high = sorted(10 ** random.uniform(0, 3) for _ in range(3))
        figure = {"median": middle, "low": low, "high": high, "error_ms": 10 ** random.uniform(0, 3)}
        text = format_figure_with_interval(figure, "median")
        numbers = [float(word) for word in re.findall(r"[\d.]+", text)]
        if text.startswith("≤"):
            bound_count += 1
            assert len(numbers) == 1 and numbers[0] >= high, (figure, text)
        else:
            assert [numbers[0], *numbers[-2:]] == pytest.approx([middle, low, high], rel=0.01), (figure, text)
    assert 200 < bound_count < 1800


@pytest.mark.parametrize(("kind", "is_anybody_behind"), [("duplicate", False), ("isolate", True)])
def test_fault_that_left_nobody_behind_says_so(kind, is_anybody_behind):
    (row,) = measure_rows(Draw(3, 4, "operations_per_s = 8", format_fault(kind, 1, 2), []))
    line = describe_headline_figures(pick_headline_figures(row))
    assert ("catch-up" in line, "left nobody behind" in line) == (is_anybody_behind, not is_anybody_behind)
    ((_fault, cell),) = fault_table([row], ["store catch-up"]).rows
    assert (cell == "nobody behind") != is_anybody_behind
