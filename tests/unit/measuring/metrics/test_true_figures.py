"""Every figure of a report is held to the boards' real state, over generated campaigns.

The campaigns have every kind of fault that the simulator has. Clients' latencies must be exact. In a single run, any
other figure may be off by 2 %, or by 15 ms, since boards' clocks are known only so well. But those errors have no
direction: over a batch of runs, the median error of each short time is at most 1.25 ms, so that 2 ms are noticed.

Some figures jump when two events swap places: an update that arrives a millisecond before its board loses power, or
after. Such a figure must equal the truth of a run in which each board's changes happen up to 5 ms earlier or later, and
its stops up to 10 ms, the time of a switch.
"""

from __future__ import annotations

import json
import os
import re
from collections import Counter, defaultdict
from dataclasses import replace
from itertools import compress
from pathlib import Path
from random import Random
from statistics import fmean, median

import pytest
from brownout import load_campaign
from brownout.checkers.analysis.timeline.clocks import estimate_boot_clock, first_send_times
from brownout.measuring.comparing.run_summary import summarise_run
from brownout.measuring.metrics.figures import measure_run
from brownout.measuring.metrics.run_metrics import analyse_figures
from brownout.output.report.formats import render_report
from brownout.protocols.skeleton import create_starter_protocol
from brownout.verdicts import build_metrics
from generated_networks import draw_network_campaign
from observed_runs import draw_kinds, generate_campaign, observe_run
from sim_runner import SIM_RIG, find_check, parse_campaign_text, parse_schedule, run_on_sim
from thoroughness import quick_or_long
from true_figures import MS, Between, Downtime, Truth

CAMPAIGN_COUNT = int(os.environ.get("BROWNOUT_CAMPAIGNS", quick_or_long(200, 1000)))
BATCH_SIZE = 25
TOLERANCE_MS = 15
EXACT_MS = 0.01  # figures are rounded
MAX_BIAS_MS = 1.25
MAX_TAIL_BIAS_MS = 2.5  # the greatest of many times tends to be one whose error is upwards
MIN_BIAS_RUNS = 5  # the median error of a figure is taken if so many runs of a batch have it
SHIFT_TRIES = 60
UNTIMED_EVENTS = ("connected", "rerouted", "waited")  # these are emitted outside a step, with the time of the last one
# Writes that waited for a stalled broker, a tombstone that lasts one step, stores that agree for half a millisecond,
# and suspicions, writes and decisions whose events were lost in a wipe, in a cut, or behind an unplugged cable.
HARD_SEEDS = (1116, 1268, 1036, 1776, 1694, 2284, 2352, 2705, 3289, 3546, 3876, 4265, 4351, 4928)


def is_close(name, reported, true):
    if isinstance(true, Downtime):
        return true.admits(reported, TOLERANCE_MS)
    if isinstance(true, Between):
        return reported is not None and true.low - 0.02 <= reported <= true.high + 0.02
    if isinstance(true, list):
        return list(reported or ()) == true
    if not isinstance(true, float) or reported is None:
        return reported == true or (name == "unfinished" and not true and reported is None)
    tolerance = {"per_minute": 0.001, "residue": 0.001}.get(name, TOLERANCE_MS / (1000 if name.endswith("_s") else 1))
    return abs(reported - true) <= max(tolerance, 0.02 * true)


def compare(reported, true, path=(), unreported_count=0):
    """Yields (path, "right" | "wrong" | "uncertain", reported, true) for each figure.

    unreported_count: how many updates the run says it knows nothing of.
    """
    if isinstance(true, dict) and isinstance(reported, dict):
        for name, value in true.items():
            twin = reported.get("longest") if name == "share" else None
            # A median may do without the updates that were never reported, but without no others.
            is_spread_count = name == "count" and path[-2:] == ("metrics", "spread_ms")
            lacks_samples = is_spread_count and 0 < value - reported[name] <= unreported_count
            if reported.get("uncertain") or (twin or {}).get("uncertain") or lacks_samples:
                yield (*path, name), "uncertain", None, None
            else:
                yield from compare(reported.get(name), value, (*path, name), unreported_count)
    elif isinstance(true, list) and true and isinstance(true[0], dict) and len(true) == len(reported):
        for index, value in enumerate(true):
            yield from compare(reported[index], value, (*path, index))
    elif isinstance(reported, dict) and reported.get("last", reported).get("uncertain"):
        yield path, "uncertain", None, None
    else:
        name = "caught_up_s" if "caught_up_s" in path else path[-1]
        is_right = is_close(name, reported, true)
        if (
            is_right
            and isinstance(true, float)
            and any(str(part).startswith(("operation_", "latency_")) for part in path)
        ):
            is_right = abs(reported - true) <= EXACT_MS  # the host's clock alone measures it
        yield path, "right" if is_right else "wrong", reported, true


def report_figures(figures):
    return json.loads(json.dumps({"metrics": build_metrics(figures), "analysis": analyse_figures(figures)}))


def iter_shifted_truths(observation, run):
    """First with each change as near to its reported time as the 5 ms allow, then with random shifts."""
    errors = {}
    for event in run.history.events:
        true_ns = observation.event_times_ns.get((event.board, event.boot, event.sequence), 0)
        errors[event.board, true_ns] = max(-5 * MS, min(5 * MS, run.times.happened_ns(event) - true_ns))
    recorded_stops = {
        (board, at_ns): uptime.until_ns - at_ns
        for at_ns, board in observation.stops
        for uptime in run.timeline.uptimes[board]
        if abs(uptime.until_ns - at_ns) <= 10 * MS + 1
    }
    yield Truth(observation, lambda *change: errors.get(change, 0), None, recorded_stops)
    for stop_shift in (0, 10 * MS):
        yield Truth(observation, lambda *change: errors.get(change, 0), None, dict.fromkeys(run.boards, stop_shift))
    random = Random(0)
    for _ in range(SHIFT_TRIES):
        common_stop = random.choice((0, 10 * MS, None))
        stops = {board: random.randint(0, 10 * MS) if common_stop is None else common_stop for board in run.boards}
        shifts = {board: random.choice((-5 * MS, 0, 5 * MS, random.randint(-5 * MS, 5 * MS))) for board in run.boards}
        shift_update = random.choice((None, lambda *_: random.choice((-5 * MS, 0, 5 * MS))))
        yield Truth(observation, lambda board, _, shifts=shifts: shifts[board], shift_update, stops)
    # No switch stops a board whose flash fails. That moment is dated by its own clock, so it may also seem earlier.
    if degraded_boards := {event.board for event in run.of("degraded")}:
        yield Truth(observation, lambda *_: -5 * MS, None, dict.fromkeys(degraded_boards, -5 * MS))


def judge_figures(observation, figures):
    """Path -> (outcome, reported, true). The outcome "jumps" is for a figure that is right only with shifted times."""
    reported = report_figures(figures)
    round_count = max([0, *(point["round"] + 1 for point in reported["analysis"]["rumours"]["curve"])])
    unreported_count = figures.run.store.holdings.unreported_count if figures.run.store else 0
    compared = compare(reported, Truth(observation).figures(round_count), (), unreported_count)
    results = {path: result for path, *result in compared}
    truths = iter_shifted_truths(observation, figures.run)
    while (wrong := [path for path, result in results.items() if result[0] == "wrong"]) and (
        truth := next(truths, None)
    ):
        shifted = list(compare(reported, truth.figures(round_count), (), unreported_count))
        for path in wrong:
            outcomes = [
                outcome for other, outcome, *_ in shifted if other[: len(path)] == path or path[: len(other)] == other
            ] or [outcome for other, outcome, *_ in shifted if other[:-1] == path[:-1]]  # it has no case there
            if outcomes and "wrong" not in outcomes:
                results[path][0] = "jumps"
    return results


def collect_errors_ms(results):
    """Figure -> its median error in one run, for times of up to 100 ms. Rows of different faults count as one."""
    errors_ms = defaultdict(list)
    for path, (outcome, reported, true) in results.items():
        name = ".".join(part for part in path if isinstance(part, str))
        if (
            outcome == "right"
            and isinstance(true, float)
            and 0 < true <= 100
            and re.search(r"[._]ms\b|_ms_", name)
            and "staleness" not in name
        ):
            errors_ms[name].append(reported - true)
    return {name: median(errors) for name, errors in errors_ms.items()}


def find_biases_ms(errors_by_run):
    """Figure -> its median error over the runs, if that is too large to be chance."""
    errors_ms = defaultdict(list)
    for errors in errors_by_run:
        for name, error_ms in errors.items():
            errors_ms[name].append(error_ms)
    biases_ms = {name: median(errors) for name, errors in errors_ms.items() if len(errors) >= MIN_BIAS_RUNS}
    return {
        name: bias_ms
        for name, bias_ms in biases_ms.items()
        if abs(bias_ms) > (MAX_TAIL_BIAS_MS if name.endswith((".p90", ".p99", ".max")) else MAX_BIAS_MS)
    }


def find_misdated_events(observation, run):
    """The events that lie outside their clock's bound."""
    send_times, misdated = first_send_times(run.history.operations), []
    for boot in (boot for boots in run.boots.values() for boot in boots):
        windows = estimate_boot_clock(boot.events, send_times, run.times.clock_changes.get(boot.board, ()))
        for event in boot.events:
            bound_ns = next(window for window in reversed(windows) if window.from_ms <= event.now_ms).bound_ns
            true_ns = observation.event_times_ns.get((event.board, event.boot, event.sequence))
            if event.kind in UNTIMED_EVENTS or None in (true_ns, bound_ns):  # a degraded board's steps are not observed
                continue
            if abs(run.times.happened_ns(event) - true_ns) > bound_ns:
                misdated.append(event)
    return misdated


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    "seeds",
    [
        *(
            pytest.param(range(first, first + BATCH_SIZE), marks=pytest.mark.rest if first else ())
            for first in range(0, CAMPAIGN_COUNT, BATCH_SIZE)
        ),
        HARD_SEEDS,
    ],
    ids=lambda seeds: f"from-{seeds[0]}",
)
def test_figures_match_the_boards_real_state(seeds):
    outcomes, problems, errors_by_run = Counter(), [], []
    for seed in seeds:
        observation = observe_run(generate_campaign(seed, () if seeds == HARD_SEEDS else draw_kinds(seed)), seed)
        figures = measure_run(observation.history)
        results = judge_figures(observation, figures)
        outcomes.update(result[0] for result in results.values())
        problems += [(seed, *path, *result[1:]) for path, result in results.items() if result[0] == "wrong"]
        problems += [(seed, event) for event in find_misdated_events(observation, figures.run)[:1]]
        errors_by_run.append(collect_errors_ms(results))
    print(dict(outcomes))
    assert find_biases_ms(errors_by_run) == {}
    assert not problems, "\n".join(map(str, problems))
    least_share = 0.8 if seeds == HARD_SEEDS else 0.85  # most of those were chosen for their lost events
    assert outcomes["right"] > least_share * outcomes.total(), "too few figures were held to the truth"


@pytest.mark.long
@pytest.mark.parametrize("is_early", [0, 1])
def test_board_that_degrades_at_once_is_not_dated_before_its_fault(is_early):
    campaign = generate_campaign(520, draw_kinds(520))
    observation = observe_run(replace(campaign, timing={**campaign.timing, "catch_up_early": is_early}), 520)
    results = judge_figures(observation, measure_run(observation.history))
    assert [path for path, result in results.items() if result[0] == "wrong"] == []


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("protocol", ["gossip", "newest.py", "deltas.py"])
@pytest.mark.rest
def test_figures_match_on_topologies_with_lasting_faults(tmp_path, protocol):
    folder = Path(__file__).parents[3] / "theory/crdt"
    if protocol == "newest.py":
        create_starter_protocol("newest", folder := tmp_path / "newest")
    outcomes, problems = Counter(), []
    for seed in range(quick_or_long(7, 70)):
        text = draw_network_campaign(seed, [protocol], limit_s=3)
        observation = observe_run(parse_campaign_text(text, str(folder / "c.toml")), seed)
        results = judge_figures(observation, measure_run(observation.history))
        outcomes.update(result[0] for path, result in results.items() if "spread_ms" in path)
        problems += [(seed, *path, *result[1:]) for path, result in results.items() if result[0] == "wrong"]
    assert not problems, "\n".join(map(str, problems))
    assert outcomes["right"] > 0.7 * outcomes.total() > 100, outcomes


@pytest.mark.rest
def test_updates_after_a_total_wipe_take_time_to_spread():
    """Their stamps begin anew, below those of the deletes that the boards had forgotten."""
    observation = observe_run(load_campaign("gossip"), 2)
    figures = measure_run(observation.history)
    assert [path for path, result in judge_figures(observation, figures).items() if result[0] == "wrong"] == []
    run = figures.run
    durations_ms = [duration.ms for update, *_, duration in run.store.spreads if update.at_ns > run.last_heal_ns]
    assert len(durations_ms) == sum(run.times.happened_ns(event) > run.last_heal_ns for event in run.of("written")) > 50
    assert min(durations_ms) > 0


@pytest.mark.parametrize(("count", "outcome"), [(50, "right"), (48, "uncertain"), (47, "wrong"), (51, "wrong")])
def test_only_unreported_updates_excuse_missing_spreads(count, outcome):
    ((_path, result, *_),) = compare({"count": count}, {"count": 50}, ("metrics", "spread_ms"), unreported_count=2)
    assert result == outcome


def test_campaigns_have_every_kind_of_fault():
    campaigns = (generate_campaign(seed, draw_kinds(seed)) for seed in range(quick_or_long(200, 1000)))
    supported = {kind for kind, support in SIM_RIG.support.items() if support != "absent"}
    assert {fault.kind for campaign in campaigns for fault in campaign.faults} == supported


def add_to_times(node, error_ms, is_time=False):
    if isinstance(node, dict):
        return {name: add_to_times(value, error_ms, is_time or "_ms" in name) for name, value in node.items()}
    return node + error_ms if is_time and isinstance(node, float) else node


@pytest.mark.rest
def test_error_of_2_ms_in_a_figure_of_5_ms_is_noticed():
    text = '[campaign]\nname = "c"\nduration_s = 1\nvoters = 3\n[workload]\noperations_per_s = 30\nrumours_per_s = 20'
    observations = [observe_run(parse_campaign_text(text), seed) for seed in range(MIN_BIAS_RUNS)]
    reports = [report_figures(measure_run(observation.history)) for observation in observations]
    truths = [Truth(observation).figures(0) for observation in observations]

    def find_faulty_figures(error_ms):
        runs = [
            {path: result for path, *result in compare(add_to_times(report, error_ms), truth) if "curve" not in path}
            for report, truth in zip(reports, truths, strict=True)
        ]
        wrong = {
            ".".join(map(str, path)) for results in runs for path, result in results.items() if result[0] == "wrong"
        }
        return wrong | set(find_biases_ms(map(collect_errors_ms, runs)))

    medians = {
        f"metrics.{name}.p50": summary["p50"] for name, summary in truths[0]["metrics"].items() if "p50" in summary
    }
    medians |= {
        f"analysis.metrics.{name}.median": value["median"]
        for name, value in truths[0]["analysis"]["metrics"].items()
        if value
    }
    small_figures = {name for name, true_ms in medians.items() if 0 < true_ms < 10}
    assert len(small_figures) >= 8 and find_faulty_figures(0) == set()
    assert small_figures <= find_faulty_figures(2) & find_faulty_figures(-2)


# The numbers of a report that are no figure of the boards' state, and the test file that holds each to its truth.
TESTED_ELSEWHERE = {
    r"analysis\.(clocks|events)": "test_analysis_clocks.py",
    r"analysis\.(traffic|metrics\.(redundancy|bytes_per_decision))": "test_traffic.py",
    r"(analysis|metrics)\.faults\.dated_within_ms": "test_observed_changes.py",
    r".*errors?_ms": "test_figure_errors.py",
    r"\w+\.faults\.(recovery|released_s|parameters|.*cut_short_after_ms)": "test_fault_summary.py",
    r"analysis\.metrics\.(downtime|store_catch_up|log_catch_up)_ms": "test_fault_summary.py",
    r"\w+\.faults\.during\.write": "test_write_figures.py",
    r"\w+\.faults\.onset_downtime": "test_onset_downtime.py",
    r"analysis\.energy": "test_energy.py",
    r"analysis\.(detection\.expected_|rumours\.curve\.expected)": "test_theory.py",
    r"analysis\.divergence|metrics\.faults\.failover": "test_true_figures.py",
    r"metrics\.failover\.(?!commit_ms|takeover_ms)": "test_failover.py",
    r"metrics\.anomalies": "test_anomalies.py",
    r"metrics\.costs": "test_decay.py",
    r"metrics\.rounds": "test_analysis.py",
}


def iter_number_names(node, name=""):
    if isinstance(node, dict):
        for key, value in node.items():
            yield from iter_number_names(value, f"{name}.{key}".lstrip("."))
    elif isinstance(node, list):
        for value in node:
            yield from iter_number_names(value, name)
    elif isinstance(node, Downtime):
        yield from (name, f"{name}.ms")
    elif isinstance(node, Between | int | float) and not isinstance(node, bool):
        yield name


@pytest.mark.rest
def test_fail_over_of_a_fault_is_the_one_that_the_run_sums_up(run_folder, tmp_path):
    metrics = json.loads(render_report(run_folder("demo", tmp_path), "json"))["metrics"]
    failovers = [row["failover"] for row in metrics["faults"] if "failover" in row]
    for name in ("commit", "takeover"):
        longest_ms = max(failover[name]["ms"] for failover in failovers)
        assert longest_ms == pytest.approx(metrics["failover"][f"{name}_ms"]["max"], abs=0.01)


@pytest.mark.rest
def test_every_figure_of_a_report_has_a_test(run_folder, tmp_path):
    report = json.loads(render_report(run_folder("demo", tmp_path), "json"))
    true_names = set(iter_number_names(Truth(observe_run(load_campaign("demo"), 1)).figures(2)))
    names = set(iter_number_names({part: report[part] for part in ("metrics", "analysis")}))
    untested = {name for name in names - true_names if not re.match("|".join(TESTED_ELSEWHERE), name)}
    assert {name for name in untested if not name.endswith(".uncertain")} == set()
    tests_folder = Path(__file__).parents[2]
    assert [file for file in TESTED_ELSEWHERE.values() if not any(tests_folder.rglob(file))] == []


@pytest.mark.rest
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_row_of_a_study_matches_the_real_state(seed):
    cut = '[[fault]]\nkind = "cut"\nselect = "one"\nat_s = 5.0\nfor_s = 3.0\n'
    observation = observe_run(parse_campaign_text(SPLIT_CAMPAIGN.replace("4.0", "9.0") + cut), seed)
    truth, row = Truth(observation), summarise_run(measure_run(observation.history), None)
    figures, spreads = truth.figures(0), truth.spreads[1]
    overall, fault_rows = figures["metrics"]["overall"], list(map(truth.fault_row, truth.faults))
    is_during_fault = [any(fault["begin"] <= at < fault["end"] for fault in truth.faults) for at, *_ in truth.updates]
    tails = {f"operation_{name}": summary for name, summary in figures["metrics"]["operation_ms"].items()}
    tails["spread"] = overall["spread_ms"]
    expected = {
        **{name: value["median"] for name, value in figures["analysis"]["metrics"].items() if value},
        **{f"{name}_{rank}_ms": summary[rank] for name, summary in tails.items() for rank in ("p90", "p99")},
        **{f"stale_{name}_share": share for name, share in overall["staleness"].items()},
        **{f"{name}_per_minute": overall[name]["per_minute"] for name in ("false_suspicions", "false_deaths")},
        "spread_mean_ms": fmean(time.ms for time in spreads),
        "first_suspicion_mean_ms": fmean(time.ms for time in truth.first_suspicions()),
        "fault_spread_ms": median(time.ms for time in compress(spreads, is_during_fault)),
        "longest_spread_ms": overall["spread_ms"]["max"],
        "divergence_share": overall["divergence"]["share"],
        "longest_divergence_ms": overall["divergence"]["longest"]["ms"],
        "residue": figures["analysis"]["rumours"]["residue"],
    }
    times_ms = defaultdict(list)
    for true_row in fault_rows:
        kind, catch_up_ms = true_row["kind"], true_row["catch_up"]["store"]["ms"]
        before_ms = sum(true_row[part]["ms"] for part in ("boot", "join") if true_row[part])
        for name, name_for_kind, ms in (
            ("store_catch_up", "store_catch_up_after", catch_up_ms),
            ("recovery", "recovery_after", before_ms + catch_up_ms),
            ("all_suspect", "all_suspect_during", true_row["membership"]["fault"]["last"]["ms"]),
            ("all_cleared", "all_cleared_after", true_row["membership"]["heal"]["last"]["ms"]),
        ):
            times_ms[f"{name}_ms"].append(ms)
            expected[f"{name_for_kind}_{kind}_ms"] = ms
        times_ms["first_cleared_ms"].append(true_row["membership"]["heal"]["first"]["ms"])
        expected |= {f"{part}_ms": true_row[part]["ms"] for part in ("boot", "join") if true_row[part]}
        expected[f"downtime_during_{kind}_ms"] = true_row["during"]["outage"]["gossip"]
    expected |= {name: median(values) for name, values in times_ms.items()}
    expected["longest_catch_up_ms"] = max(times_ms["store_catch_up_ms"])
    bounds_ms = list(zip(*(true_row["during"]["outage"]["gossip"][:2] for true_row in fault_rows), strict=True))
    expected |= dict.fromkeys(("downtime_ms", "gossip_downtime_ms"), Downtime(*map(median, bounds_ms)))
    expected["longest_downtime_ms"] = Downtime(*map(max, bounds_ms))
    assert row.keys() == expected.keys()
    for name, true in expected.items():
        assert is_close("per_minute" if name.endswith("per_minute") else name, row[name].value, true), (name, true)


def test_lag_and_distinct_states_follow_the_real_state():
    observation = observe_run(parse_campaign_text(SPLIT_CAMPAIGN), 1)
    truth, figures = Truth(observation), measure_run(observation.history)
    series = analyse_figures(figures)["divergence"]
    lags = {board: list(figures.run.store.holdings.iter_lags(board, truth.end)) for board in figures.run.boards}
    greatest_lag_ms = 0
    for at_ns in range(truth.zero, truth.end, 37 * MS):
        if truth.at(at_ns - 8 * MS) is truth.at(at_ns + 8 * MS):  # nothing changes within the error of a clock
            count = next(count for at_s, count in reversed(series) if at_s <= (at_ns - truth.zero) / 1e9)
            assert count == truth.count_states(truth.at(at_ns))
            for board, periods in lags.items():
                lag_ms = next(((at_ns - written) / MS for start, end, written in periods if start <= at_ns < end), 0)
                assert lag_ms == pytest.approx(truth.lag_ms(board, at_ns), abs=TOLERANCE_MS)
                greatest_lag_ms = max(greatest_lag_ms, lag_ms)
    assert greatest_lag_ms > 1000


def create_digest_only_protocol(name, folder):
    """That of `brownout new protocol`, without its reports of what it holds."""
    create_starter_protocol(name, folder)
    source = folder / f"{name}.py"
    source.write_text(re.sub(r".*node\.holds.*\n", "", source.read_text()))


@pytest.fixture(scope="module")
def own_campaign(tmp_path_factory):
    folder = tmp_path_factory.mktemp("own") / "latest_wins"
    create_digest_only_protocol("latest_wins", folder)
    return folder / "latest_wins.toml"


@pytest.mark.rest
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_own_protocol_gets_figures_from_its_digest(own_campaign, seed):
    observation = observe_run(load_campaign(str(own_campaign)), seed)
    truth, figures = Truth(observation), measure_run(observation.history)
    for row, true_row in zip(figures.fault_rows(), map(truth.fault_row, truth.faults), strict=True):
        for name in ("divergence", "outage"):
            assert not [
                result for result in compare(row["during"][name], true_row["during"][name]) if "wrong" in result
            ]
        assert row["catch_up"]["store"]["ms"] == pytest.approx(true_row["catch_up"]["store"]["ms"], abs=TOLERANCE_MS)
    assert len(figures.spreads) == len(truth.updates) > 50
    # Digests show only that two states are equal, so across a partition they give an upper bound.
    assert all(spread.all.is_upper_bound for spread in figures.spreads)
    excess_ms = sorted(spread.all.ms - true.ms for spread, true in zip(figures.spreads, truth.spreads[1], strict=True))
    assert excess_ms[0] > -TOLERANCE_MS and excess_ms[len(excess_ms) * 2 // 3] < TOLERANCE_MS


FORWARD_TO_LEADER = {
    "self._tell_at = 0": "self._tell_at, self.waiting = 0, {}",
    "        self._keep((value, s": """        if self.node.board != 1:
            self.waiting[value] = client, request
            return self.node.send(1, TELL, (value, 0, 99))
        self._keep((value, s""",
    "        if self.node.clock.observe": """        if fields[2] == 99:
            self._keep((fields[0], self.node.clock.now(), 1))
            return self.node.send(schema.ALL, TELL, self.kept)
        if self.node.clock.observe""",
    "self._keep(fields)": """self._keep(fields)
            if fields[0] in self.waiting:
                self.node.reply(*self.waiting.pop(fields[0]), schema.OK, fields[0], 0)""",
}


@pytest.mark.parametrize("delay_ms", [30, 100])
def test_forwarded_write_is_timed_from_the_first_board_that_has_it(tmp_path, delay_ms):
    folder = tmp_path / f"leader_{delay_ms}"
    create_digest_only_protocol(folder.name, folder)
    source, campaign = folder / f"{folder.name}.py", folder / f"{folder.name}.toml"
    for old, new in FORWARD_TO_LEADER.items():
        assert old in source.read_text()
        source.write_text(source.read_text().replace(old, new))
    header = campaign.read_text().split("[[fault]]")[0].replace("clients = 2", "clients = 1").replace("10.0", "2.0")
    campaign.write_text(f'{header}[[fault]]\nkind = "delay"\nat_s = 0.0\nfor_s = 7.5\nms = {delay_ms}\n')
    observation = observe_run(load_campaign(str(campaign)), 1)
    true_ms = [spread.ms for spread in Truth(observation).spreads[1]]
    assert sum(ms > delay_ms for ms in true_ms) > 5
    measured_ms = [spread.all.ms for spread in measure_run(observation.history).spreads]
    assert measured_ms == pytest.approx(true_ms, abs=TOLERANCE_MS)


@pytest.mark.rest
@pytest.mark.parametrize("state_count", [2, 5, 2**64])
def test_figures_from_a_digest_that_recurs_are_uncertain(tmp_path, state_count):
    folder = tmp_path / f"states_{state_count.bit_length()}"
    create_digest_only_protocol(folder.name, folder)
    source = folder / f"{folder.name}.py"
    digest = "sha256(codec.pack(_KEPT, self.kept)).digest()[:8]"
    few_digests = f'(int.from_bytes({digest}, "big") % {state_count}).to_bytes(8, "big")'
    source.write_text(source.read_text().replace(digest, few_digests))
    figures = measure_run(observe_run(load_campaign(str(source.with_suffix(".toml"))), 1).history)
    summary = figures.summarise_spreads(spread.all for spread in figures.spreads)
    does_recur = state_count < 2**64
    assert bool(summary.get("uncertain")) == does_recur
    assert figures.run.store.catch_up(figures.run.store.holdings.states[-1][0]).is_uncertain == does_recur


SPLIT_CAMPAIGN = """
[campaign]
name = "split"
duration_s = 4.0
protocols = ["membership", "gossip"]
[[fault]]
kind = "split"
groups = [["b1", "b2"], ["b3", "b4", "b5"]]
at_s = 1.0
for_s = 2.0
"""
LATE_CONVERGENCE = """
[timing]
catch_up_early = 0
sync_period_ms = 10000
[[operation]]
at_s = 1.5
operation = "write"
key = "k0"
boards = ["b1"]
[checks]
converge_within_s = 0.5
operations_at_least = 1
"""


@pytest.mark.parametrize("duration_s", [3, 20])
def test_convergence_deadline_counts_from_the_heal(duration_s):
    text = SPLIT_CAMPAIGN.replace("4.0", str(duration_s)) + LATE_CONVERGENCE
    assert find_check(run_on_sim(parse_schedule(text), 2), "gossip")["verdict"] == "invalid"


@pytest.mark.rest
@pytest.mark.parametrize("duration_s", [3, 9])
def test_progress_deadline_counts_from_the_heal(duration_s):
    text = SPLIT_CAMPAIGN.replace("4.0", str(duration_s)).replace('"gossip"', '"vote"').replace(', "b5"]', '], ["b5"]')
    text += "[timing]\nresend_ms = 5000\n[checks]\nprogress_within_s = 0.1"
    check = find_check(run_on_sim(parse_schedule(text), 2), "liveness")
    assert check["verdict"] == "invalid" and "after the last heal" in check["detail"]


@pytest.mark.parametrize("board_count", [2, 16])
def test_blackout_lasts_as_long_as_planned(board_count):
    text = f'[campaign]\nname = "c"\nduration_s = 2\nvoters = {board_count}\nprotocols = ["gossip"]\n'
    observation = observe_run(parse_campaign_text(text + '[[fault]]\nkind = "blackout"\nat_s = 0.5\nfor_s = 1'), 1)
    off_ns, on_ns = (
        max(at_ns for at_ns, _, state in observation.states if state is None),
        min(at_ns for at_ns, _, state in observation.states if state and at_ns > 1.5e9),
    )
    assert 1.15 <= (on_ns - off_ns) / 1e9 <= 1.2  # a simulated board takes 0.15 s to boot


def test_takeover_that_the_proposers_return_ends_is_a_lower_bound():
    text = '[campaign]\nname = "c"\nduration_s = 3\nprotocols = ["vote"]\n[timing]\npropose_timeout_ms = 3000\n'
    text += "notice_absence = 0\n"
    text += '[workload]\noperations_per_s = 20\n[[fault]]\nkind = "cut"\nselect = "proposer"\nat_s = 0.5\nfor_s = 1.5'
    observation = observe_run(parse_campaign_text(text), 1)
    (takeover,), (true_takeover,) = (
        measure_run(observation.history).samples["failover_takeover_ms"],
        Truth(observation).failovers()[1],
    )
    assert takeover.is_unfinished and true_takeover.is_unfinished
    assert takeover.ms == pytest.approx(true_takeover.ms, abs=TOLERANCE_MS) and takeover.ms > 1000


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    ("tables", "is_outage"),
    [
        ('[[fault]]\nkind = "full"\nselect = "all"\nat_s = 1\nfor_s = 4\n', True),
        ("[bounds]\nstore_keys = 8\n[workload]\nkeys = 20\n", False),
    ],
    ids=["full flash", "full store"],
)
@pytest.mark.rest
def test_full_is_a_refusal_only_from_a_board_that_has_stopped(tables, is_outage):
    history = run_on_sim(parse_schedule(f'[campaign]\nname = "full"\nduration_s = 7\n{tables}'), 1).history
    full_count = sum(
        operation.status == "full" and operation.finished_ns is not None for operation in history.operations
    )
    waits = measure_run(history).run.waits
    assert full_count > 5
    assert sum(request.is_refused for kind in waits.values() for request in kind.requests) == full_count * is_outage
    assert (max(until_ns - from_ns for from_ns, until_ns in waits["log"].outages_ns) > 3000 * MS) == is_outage


def test_deadline_holds_for_a_digest_that_recurs(tmp_path):
    create_digest_only_protocol("toggle", tmp_path / "toggle")
    source, campaign = tmp_path / "toggle/toggle.py", tmp_path / "toggle/toggle.toml"
    text = source.read_text().replace("sha256(codec.pack(_KEPT, self.kept))", "sha256(str(self.kept[0]).encode())")
    source.write_text(text.replace("period_ms:200:", "period_ms:6000:"))
    writes = "".join(
        f'[[operation]]\nat_s = {at_s}\noperation = "toggle_set"\nkey = "k0"\nvalue = "{value}"\nboards = ["b1"]\n'
        for at_s, value in ((0.2, "on"), (0.5, "off"), (1.5, "on"))
    )
    split = SPLIT_CAMPAIGN.replace('"gossip"', '"toggle.py"').replace("4.0", "8.0")
    campaign.write_text(f"{split}{writes}[checks]\nconverge_within_s = 0.5\n")
    check = find_check(run_on_sim(campaign, 1), "digests")
    assert check["verdict"] == "invalid" and "after the last change or heal" in check["detail"]


def test_own_protocol_owes_equal_states_between_faults(tmp_path):
    """Its boards tell each other of a write too seldom. The end of the run, long after the write, shows nothing."""
    create_digest_only_protocol("lever", tmp_path / "lever")
    source, campaign = tmp_path / "lever/lever.py", tmp_path / "lever/lever.toml"
    source.write_text(source.read_text().replace("period_ms:200:", "period_ms:6000:"))
    campaign.write_text(
        '[campaign]\nname = "c"\nduration_s = 20\nvoters = 2\nprotocols = ["lever.py"]\n'
        '[[operation]]\nat_s = 0.2\noperation = "lever_set"\nkey = "k0"\nvalue = "on"\nboards = ["b1"]\n'
        '[[fault]]\nkind = "isolate"\nselect = ["b2"]\nat_s = 0.1\nfor_s = 6.5\n'
        '[[fault]]\nkind = "isolate"\nselect = ["b2"]\nat_s = 18\nfor_s = 1\n[checks]\nconverge_within_s = 0.5\n'
    )
    assert "in 0.5 s without writes or faults" in find_check(run_on_sim(campaign), "digests")["detail"]


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_frozen_board_is_not_expected_to_suspect_the_others(seed):
    text = SPLIT_CAMPAIGN.split("kind =")[0] + 'kind = "pause"\nselect = ["b2"]\nat_s = 0.5\nfor_s = 3.0\n'
    history = observe_run(parse_campaign_text(text), seed).history
    paused_ns = next(record.at_ns for record in history.faults if record.stage == "applied")
    suspected_ns = min(
        event.received_ns
        for event in history.events
        if event.kind == "member" and event.fields["board"] == 2 and event.received_ns > paused_ns
    )
    measured_ms = [duration.ms for duration in measure_run(history).first_suspicions()]
    assert measured_ms == pytest.approx([(suspected_ns - paused_ns) / 1e6], abs=TOLERANCE_MS)


@pytest.mark.parametrize(("last_value", "does_recur"), [("None", True), ("other", False)])
def test_return_to_the_first_digest_is_noticed_after_a_reboot(tmp_path, last_value, does_recur):
    name = f"lamp_{last_value.lower()}"
    create_digest_only_protocol(name, tmp_path / name)
    source, campaign = tmp_path / name / f"{name}.py", tmp_path / name / f"{name}.toml"
    source.write_text(
        source.read_text().replace("256(codec.pack(_KEPT, self.kept))", "256(str(self.kept[0]).encode())")
    )
    text = SPLIT_CAMPAIGN.replace('"gossip"', f'"{name}.py"').split("kind =")[0]
    text += 'kind = "blackout"\nat_s = 1.0\nfor_s = 0.3\n'
    for at_s, value in ((0.3, "on"), (3.0, last_value)):
        text += (
            f'[[operation]]\nat_s = {at_s}\noperation = "{name}_set"\nkey = "k"\nvalue = "{value}"\nboards = ["b1"]\n'
        )
    campaign.write_text(text)
    store = measure_run(observe_run(load_campaign(str(campaign)), 1).history).run.store
    assert store.catch_up(store.holdings.states[-1][0]).is_uncertain == does_recur
