"""A summary of faults answers how fast the boards converge, whatever else the run holds."""

import csv
import json
import re
import tarfile
from dataclasses import replace
from pathlib import Path
from statistics import median

import pytest
from brownout import run
from brownout.history.folder import load_history
from brownout.history.types import FaultStage
from brownout.measuring.comparing.run_summary import summarise_run
from brownout.measuring.metrics.fault_summary import summarise_by_kind
from brownout.measuring.metrics.figures import measure_run
from brownout.measuring.metrics.run_metrics import analyse_figures
from brownout.output.report.convergence import lag_chart
from brownout.output.report.timelines import run_time_scale
from brownout.verdicts import check_run_folder
from brownout.verdicts.streaming.stored import judge_in_pieces
from sim_runner import SIM_RIG, parse_campaign_text, run_on_sim
from simulated_breaks import drive_bench
from simulated_mishaps import SECOND

CAMPAIGN = """
fault = [{faults}]
[campaign]
name = "summary"
duration_s = {duration_s}
voters = {voters}
[workload]
operations_per_s = 3
rumours_per_s = {rumours_per_s}
quiet_heals = 1
[checks]
unjudged_faults_percent = 50
{more}
"""
CATCH_UP_METRICS = re.compile("catch_up|recovery")


def write_campaign(faults, duration_s, voters=3, rumours_per_s=8, more=""):
    """faults: (the keys of a fault, at_s, for_s) for each."""
    tables = ", ".join(f"{{ {keys}, at_s = {at_s}, for_s = {for_s} }}" for keys, at_s, for_s in faults)
    return CAMPAIGN.format(faults=tables, duration_s=duration_s, voters=voters, rumours_per_s=rumours_per_s, more=more)


def simulate_faults(*args, seed=1, **options):
    return run_on_sim(parse_campaign_text(write_campaign(*args, **options)), seed).history


def summarise_catch_ups(history):
    metrics = summarise_run(measure_run(history), None)
    return {name: figure for name, figure in metrics.items() if CATCH_UP_METRICS.search(name)}


HALVES = [('kind = "split", shape = "halves"', at_s, 1) for at_s in (0.5, 3, 5.5)]


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_faults_that_leave_nobody_behind_change_no_catch_up(seed):
    """The added faults come last, so the seed gives both runs the same beginning. Updates are always on their way."""
    harmless = [('kind = "delay", ms = 5', at_s, 0.5) for at_s in (9, 10, 11, 12)]
    plain, added = (simulate_faults(faults, 13, rumours_per_s=40, seed=seed) for faults in (HALVES, HALVES + harmless))
    assert summarise_catch_ups(plain) == summarise_catch_ups(added)
    assert summarise_by_kind(measure_run(added).study_fault_rows)["delay"]["recovery"]["states"] == {"nothing": 4}


def test_summary_is_the_median_of_the_faults_that_are_samples():
    figures = measure_run(simulate_faults([*HALVES, ('kind = "delay", ms = 5', 8, 0.5)], 9))
    splits, medians = figures.study_fault_rows[:3], analyse_figures(figures)["metrics"]
    for name in ("store", "log"):
        times_ms = [row["catch_up"][name]["ms"] for row in splits if row["states"][f"{name}_catch_up"] == "measured"]
        assert medians[f"{name}_catch_up_ms"]["median"] == pytest.approx(median(times_ms), rel=1e-3)
    downtimes_ms = [row["during"]["outage"]["log"]["ms"] for row in figures.study_fault_rows]
    assert medians["downtime_ms"]["median"] == pytest.approx(median(downtimes_ms), rel=1e-3)
    assert (medians["store_catch_up_ms"]["count"], splits[0]["parameters"]["shape"]) == (3, "halves")


@pytest.mark.rest
@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("cause", ["unproven", "stall"])
def test_faults_that_are_not_judged_change_no_summary(cause, seed):
    later = [('kind = "split", shape = "halves"', at_s, 1) for at_s in (12, 14)]
    plain, added = (simulate_faults(faults, 16, seed=seed) for faults in (HALVES, HALVES + later))
    if cause == "unproven":
        proofs = [one for one in added.faults if one.stage is FaultStage.PROVEN and one.id in ("f04", "f05")]
        records = [replace(one, stage=FaultStage.UNPROVEN) if one in proofs else one for one in added.faults]
        added = replace(added, faults=records)
    else:
        from_ns = added.manifest["began_ns"] + round(12.5 * SECOND)
        stall = {"what": "host", "how": "at a standstill", "from_ns": from_ns, "until_ns": from_ns + 2 * SECOND}
        added = replace(added, manifest={**added.manifest, "surroundings": [stall]})
    plain_splits, added_splits = (
        summarise_by_kind(measure_run(history).study_fault_rows)["split"] for history in (plain, added)
    )
    for figure in ("store catch-up", "recovery", "log downtime", "all cleared"):
        assert added_splits[figure].pop("states") == {**plain_splits[figure].pop("states"), "not_judged": 2}
        assert added_splits[figure] == plain_splits[figure]


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("seed", [1, 2])
def test_length_of_a_break_changes_no_share(tmp_path, seed):
    """Both runs break off at the same request. What follows differs by chance, but a break would dilute it fivefold."""
    faults = [('kind = "isolate", select = ["b3"]', at_s, 2) for at_s in (1, 5, 9)]
    documents = []
    for break_s in (0.1, 60):

        def scenario(bench, break_s=break_s):
            bench.break_at(6)
            assert bench.run_until_break(resume=True)
            bench.testbed.clock.sleep(break_s)
            return bench.run(resume=True).folder

        (tmp_path / str(break_s)).mkdir()
        folder = drive_bench(tmp_path / str(break_s), write_campaign(faults, 12), seed, scenario)
        documents += [check_run_folder(folder), judge_in_pieces(folder, should_cut=lambda _window, _share: True)]
    short = documents[0]["metrics"]["overall"]
    for metrics in (document["metrics"] for document in documents):
        overall = metrics["overall"]
        assert overall["divergence"]["share"] == pytest.approx(short["divergence"]["share"], rel=0.25)
        assert overall["spread_ms"]["max"] < 4000 and overall["outage"]["log"]["ms"] < 2000
        assert [row["is_judged"] for row in metrics["faults"]] == [True, False, True]

    figures = measure_run(load_history(folder))
    assert run_time_scale(figures.run).shown_span < 20
    lags_s = re.findall(r"at most ([\d.]+) s behind", lag_chart(figures.run))
    assert lags_s and max(map(float, lags_s)) < 4


@pytest.mark.rest
def test_break_of_a_stored_night_spoils_no_later_catch_up(tmp_path):
    with tarfile.open(Path(__file__).parents[3] / "released/data/3b08c69/run-resumed-1.tar.gz") as tar:
        tar.extractall(tmp_path)
    figures = measure_run(load_history(next(tmp_path.glob("*/manifest.json")).parent))
    summaries = [summary["store catch-up"] for summary in summarise_by_kind(figures.study_fault_rows).values()]
    assert sum(summary["states"].get("not_judged", 0) for summary in summaries) == 1
    assert not any(summary["count"] for summary in summaries), "that release healed every fault under load"
    times = [row["catch_up"]["store"] for row in figures.study_fault_rows if row["is_judged"]]
    assert max(time["ms"] for time in times) < 2000, "b2 has caught up unheard, during the break"
    assert sum(time["uncertain"] for time in times) == 1, "only the first cut after it lacks events"
    assert 0.1 < figures.overall["divergence"]["share"] < 0.3


def test_catch_up_into_the_next_fault_is_a_lower_bound(tmp_path):
    """b3 has power at 2 s, boots, and has joined about 1.2 s later. By then it is split off."""
    faults = [('kind = "cut", select = ["b3"]', 0.5, 1.5), ('kind = "split", groups = [["b1", "b2"], ["b3"]]', 2.6, 2)]
    writes = (f'{{ at_s = {at_s}, operation = "write", key = "g{at_s}", boards = ["b1"] }}' for at_s in (1, 4))
    text = write_campaign(faults, 5, more="operations_at_least = 1\n[sim]\nconnect_ms = 1000")
    script = f"operation = [{', '.join(writes)}]" + re.sub(r"\[workload\][^[]*", "", text)
    campaign = parse_campaign_text(script)
    result = run(campaign, SIM_RIG, 1, tmp_path)
    cut, split = csv.DictReader((result.folder / "faults.csv").read_text().splitlines())
    assert float(cut["store_catch_up_ms"]) > 1300, "a single catch-up keeps its definition"
    assert (cut["store_catch_up_state"], split["store_catch_up_state"]) == ("cut_short", "measured")
    assert float(cut["recovery_cut_short_after_ms"]) == pytest.approx(600, abs=30)
    assert json.loads(split["parameters"])["groups"] == [["b1", "b2"], ["b3"]] and float(split["all_cleared_ms"]) > 0
    summary = summarise_catch_ups(load_history(result.folder))["store_catch_up_after_cut_ms"]
    assert (summary.value, summary.is_lower_bound) == (0, True)


def test_recovery_is_divided_into_its_parts():
    faults = [('kind = "cut", select = ["b3"]', 0.5, 1), ('kind = "roaming", select = ["b2"]', 5, 2)]
    history = simulate_faults(faults, 12, more="[sim]\nboot_ms = 700\nconnect_ms = 1500")
    figures = measure_run(history)
    cut, roaming = figures.study_fault_rows
    assert cut["released_s"] == pytest.approx(1.5, abs=0.03) and cut["recovery"]["board"] == "b3"
    parts_ms = [cut["recovery"][part] for part in ("booting_ms", "connecting_ms", "exchanging_ms")]
    catch_up_ms = max(catch_up["ms"] for catch_up in cut["catch_up"].values())
    assert parts_ms == pytest.approx([cut["boot"]["ms"], 1500, catch_up_ms], abs=5)

    # b2 keeps its power, and so has no join. Its catch-up begins with the wait for its connection.
    connected_s = figures.run.since_s(
        [event for event in history.received("connected") if event.board == "b2"][-1].received_ns
    )
    waited_ms = 1000 * (connected_s - roaming["released_s"])
    assert roaming["join"] is None and waited_ms > 50
    assert roaming["recovery"]["connecting_ms"] == pytest.approx(waited_ms, abs=25)
    assert roaming["recovery"]["ms"] == max(catch_up["ms"] for catch_up in roaming["catch_up"].values())
