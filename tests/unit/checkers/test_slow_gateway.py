"""A slow gateway is never charged to the boards, and excuses nothing but their lateness while it lasts."""

import os
import re
import subprocess
import sys
from dataclasses import asdict, replace
from functools import cache
from random import Random

import pytest
import slow_gateway
from brownout.checkers import overall_verdict, run_checks
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.analysis.stats.distribution import Duration, summarise_durations
from brownout.checkers.analysis.timeline.delays import GATEWAY, Delay, Delays
from brownout.config.campaign.fit import slow_down_campaign
from brownout.config.campaign.message_rate import LESS_LOAD_ADVICE
from brownout.config.campaign.planner import plan
from brownout.execution.mishap_watch import MIN_PATIENCE_S
from brownout.execution.session import RunSession
from brownout.history.finding_kinds import Remedy
from brownout.history.folder import RunFolder, load_history
from brownout.history.path_delays import PATH_DELAYS_KEY, PathDelay
from brownout.history.types import InfrastructureFailure
from brownout.labs.bench.outages import PROXY_LABEL
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.on_gateway.path_probe import PROXY_AND_BROKER, SERIAL_AGENT
from brownout.verdicts import check_history
from brownout.verdicts.streaming.gateway_warning import warn_of_slow_gateway
from brownout.verdicts.streaming.mishap_news import MishapNews
from brownout.verdicts.streaming.stored import judge_in_pieces
from long_campaigns import cut_at_random
from patched_firmware import copy_firmware_with_bug
from sim_runner import SIM_RIG, parse_campaign_text
from simulated_mishaps import generate_night_text, make_plan
from slow_gateway import SECOND, Slowness, SlowTestbed, draw_slowness, simulate_slow_gateway, without_probes
from thoroughness import quick_or_long

CAMPAIGN = """
    [campaign]
    name = "slow"
    duration_s = {duration_s}
    voters = 3
    [workload]
    operations_per_s = 1
    rumours_per_s = 2
    [checks]
    progress_within_s = 2
    converge_within_s = 2
    [[fault]]
    kind = "isolate"
    select = ["b3"]
    at_s = 3
    for_s = 1
"""
QUICK = Slowness(PROXY_AND_BROKER, 0)
CRAWLING = Slowness(PROXY_AND_BROKER, 1000, at_s=2)


@cache
def record(slowness):
    return simulate_slow_gateway(make_plan(CAMPAIGN.format(duration_s=6)), slowness)


def find_delay_row(document, part):
    return next(row for row in document["metrics"]["bench_delay"] if row["part"] == part)


def test_quick_gateway_is_stated_and_marks_nothing():
    document = check_history(record(QUICK))
    assert (document["verdict"], document["mishaps"], document.get("notes")) == ("valid", [], None)
    assert "touched_by" not in str(document)
    faults_check = next(check for check in document["checks"] if check["name"] == "faults")
    assert "the bench added to a message on average 0.2 ms (at most 0.2 ms) in the proxy and" in faults_check["detail"]


def test_delay_that_boards_bear_marks_figures_and_stays_valid():
    quick, slow = (check_history(record(one)) for one in (QUICK, Slowness(PROXY_AND_BROKER, 20, at_s=0)))
    assert (slow["verdict"], slow["mishaps"]) == ("valid", [])
    assert find_delay_row(slow, PROXY_AND_BROKER)["mean_ms"] == pytest.approx(20.25)
    assert find_delay_row(slow, SERIAL_AGENT)["mean_ms"] == pytest.approx(0.25)
    slow_figures, quick_figures = (run["metrics"] | run["metrics"]["overall"] for run in (slow, quick))
    for name in ("spread_ms", "decision_ms_until_all_voters", "decision_ms_on_the_proposers_clock"):
        assert slow_figures[name]["p50"] > quick_figures[name]["p50"] + 15
        assert slow_figures[name]["touched_by"][GATEWAY] > 0
    (note,) = slow["notes"]
    assert "the gateway's own delay may be a fifth or more of the metrics" in note and "stop other programs" in note


def test_missed_deadline_is_unknown_and_names_the_gateway():
    history = record(CRAWLING)
    assert overall_verdict(run_checks(without_probes(history))) == "invalid"
    document = check_history(history)
    (mishap,) = document["mishaps"]
    assert (document["verdict"], mishap["kind"], mishap["subject"]) == ("unknown", "slow gateway", "gateway east")
    assert mishap["from_s"] == pytest.approx(CRAWLING.at_s - history.manifest["began_ns"] / SECOND, abs=0.45)
    doubt = next(check for check in document["checks"] if check["verdict"] == "unknown")
    assert doubt["detail"].startswith("gateway east was slow from")
    assert "at a load of 5.2 and 310 messages a second" in doubt["detail"]
    assert doubt["remedy"] == Remedy.RELIEVE_GATEWAY


@pytest.mark.parametrize(("from_s", "until_s", "verdict"), [(0, 1000, "unknown"), (0, 0.4, "invalid")])
def test_slow_gateway_makes_no_failing_run_valid(from_s, until_s, verdict):
    """Firmware that floods its gateway makes it slow all the time. Outside the slow part, nothing is excused."""
    history = record(CRAWLING)
    period = PathDelay("east", PROXY_AND_BROKER, int(from_s * SECOND), int(until_s * SECOND), 9, 500, 900, True, 9.0)
    history = replace(history, manifest={**history.manifest, PATH_DELAYS_KEY: [asdict(period)]})
    assert overall_verdict(run_checks(history)) == verdict


def make_first_minutes(slow_periods, until_s=100, **entries):
    """slow_periods: (from_s, until_s, delay_ms). The run's record is drawn out until that time."""
    history = record(QUICK)
    zero_ns = history.manifest["began_ns"]
    periods = [
        PathDelay("east", SERIAL_AGENT, zero_ns + from_s * SECOND, zero_ns + to_s * SECOND, 9, ms, ms, True, 3.0)
        for from_s, to_s, ms in slow_periods
    ]
    entries |= {PATH_DELAYS_KEY: list(map(asdict, periods)), "ended_ns": zero_ns + until_s * SECOND}
    return Run(replace(history, manifest={**history.manifest, **entries}))


@pytest.mark.parametrize(
    ("slow_periods", "entries", "ending"),
    [
        ([(10, 50, 180)], {}, "40% of the time; set `slower = 6` in [links] of the rig file, and start a new run"),
        ([(10, 50, 180)], {"slowdown": 8.0}, LESS_LOAD_ADVICE),
        ([(10, 13, 2500), (40, 43, 2500)], {}, "6% of the time; set `slower = 8` in [links] of the rig file, and"),
        ([(10, 13, 2500)], {}, None),
        ([(10, 30, 180)], {}, None),
        ([(10, 90, 60)], {}, None),
        ([(10, 30, 180)], {"until_s": 40}, None),
    ],
)
def test_run_warns_once_of_a_gateway_that_is_slower_than_planned(slow_periods, entries, ending):
    run, news = make_first_minutes(slow_periods, **entries), MishapNews()
    texts = [entry["text"] for _ in range(2) for entry in news.report(run, [], is_final=False)]
    warnings = [text for text in texts if text.startswith("the run will probably end UNKNOWN: gateway east")]
    assert [ending in warning for warning in warnings] == ([True] if ending else [])


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_stretch_that_the_warning_names_will_do(seed):
    slowness = Slowness(PROXY_AND_BROKER, Random(seed).randint(150, 235))
    campaign = parse_campaign_text(CAMPAIGN.format(duration_s=60))
    warning = warn_of_slow_gateway(Run(simulate_slow_gateway(plan(campaign, SIM_RIG, seed), slowness)))
    stretched = slow_down_campaign(campaign, float(re.search(r"slower = ([\d.]+)", warning)[1]))
    document = check_history(simulate_slow_gateway(plan(stretched, SIM_RIG, seed), slowness))
    assert (document["verdict"], document["mishaps"]) == ("valid", [])


def test_last_events_are_awaited_from_a_slow_serial_agent():
    assert overall_verdict(run_checks(record(Slowness(SERIAL_AGENT, 1500)))) == "valid"


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("seed", range(quick_or_long(6, 300)))
def test_sound_firmware_is_never_invalid_nor_needlessly_unknown(seed):
    run_plan = make_plan(generate_night_text(seed), seed)
    history = simulate_slow_gateway(run_plan, draw_slowness(Random(seed), run_plan))
    verdict = overall_verdict(run_checks(history))
    assert verdict != "invalid"
    assert (verdict == "valid") == (overall_verdict(run_checks(without_probes(history))) == "valid")


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize(
    ("bug", "slowness", "kind"),
    [
        ("merged-item-not-persisted", "200 0 1000", "lost"),
        ("quorum-off-by-one", "200 0 1000", "contradiction"),
        ("dead-stay-dead", "700 0 3", "late"),
    ],
)
def test_planted_bug_is_invalid_behind_a_slow_gateway(tmp_path, bug, slowness, kind):
    environment = {**os.environ, "PYTHONPATH": str(copy_firmware_with_bug(tmp_path / "firmware", bug))}
    argv = [sys.executable, slow_gateway.__file__, *slowness.split()]
    verdict, *kinds = subprocess.run(argv, env=environment, capture_output=True, text=True, check=True).stdout.split()
    assert verdict == "invalid"
    assert kind in kinds


@pytest.mark.long
@pytest.mark.parametrize(("delay_ms", "verdict"), [(60, "valid"), (700, "unknown")])
def test_pieces_agree_with_the_whole(tmp_path, delay_ms, verdict):
    run_plan, folder = make_plan(CAMPAIGN.format(duration_s=80)), RunFolder.create(tmp_path, "", 1, name="run")
    folder.write_plan(run_plan.to_document())
    slowness = Slowness(PROXY_AND_BROKER, delay_ms, at_s=10, for_s=30)
    RunSession(run_plan, SIM_RIG, folder, SlowTestbed(run_plan, slowness)).run()
    whole, pieced = check_history(load_history(folder.path)), judge_in_pieces(folder.path, should_cut=cut_at_random(1))
    assert pieced["pieces"] > 2
    assert whole["verdict"] == pieced["verdict"] == verdict
    assert whole["mishaps"] == pieced["mishaps"] != []
    assert whole["metrics"]["bench_delay"] == pieced["metrics"]["bench_delay"]
    assert whole["notes"] == pieced["notes"]


@pytest.mark.parametrize(
    ("from_s", "ms", "causes"),
    [
        (1, 100, ("gateway",)),  # half of it
        (1, 1000, ()),  # a twentieth
        (11, 100, ()),  # nothing was added then
        (19, 5000, ("disk",)),  # two fifths of it lie in a time without progress
        (19, 50_000, ()),  # a twenty-fifth does
    ],
)
def test_figure_is_marked_with_the_causes_that_matter(from_s, ms, causes):
    delays = Delays([Delay("gateway", 0, 10 * SECOND, 50), Delay("disk", 20 * SECOND, 22 * SECOND, 0, lost_share=1)])
    duration = delays.mark(Duration(ms), from_s * SECOND)
    assert (duration.touched_by, duration.is_uncertain) == (causes, bool(causes))
    assert Duration.from_json(duration.to_json()) == duration
    assert summarise_durations([duration, Duration(1)]).get("touched_by", {}) == dict.fromkeys(causes, 1)


class StutteringTestbed(SlowTestbed):
    """Its proxy is also known to stand still for one second in every `period_ns`, from the start of the slowness."""

    period_ns = SECOND

    def describe_surroundings(self):
        facts = super().describe_surroundings()
        starts_ns = range(int(self._slowness.at_s * SECOND), self.now_ns() - SECOND, self.period_ns)
        standstills = [InfrastructureFailure(PROXY_LABEL, "at a standstill", at, at + SECOND) for at in starts_ns]
        assert self.now_ns() < 3600 * SECOND, "the run does not end"
        return {**facts, "surroundings": [*facts.get("surroundings", ()), *map(asdict, standstills)]}


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(quick_or_long(2, 10)))
def test_run_ends_although_its_proxy_keeps_standing_still(seed):
    """No message arrives any more, and no pause between two standstills is as long as a deadline."""
    random = Random(seed)
    run_plan = make_plan(CAMPAIGN.format(duration_s=6), seed)
    testbed = StutteringTestbed(run_plan, Slowness(PROXY_AND_BROKER, 10**7, at_s=random.uniform(1, 6)))
    testbed.period_ns = round(random.uniform(1.02, 1.9) * SECOND)
    recorder = InMemoryRunRecorder(run_plan)
    RunSession(run_plan, SIM_RIG, recorder, testbed).run()
    history = recorder.history()
    assert history.manifest["examination"]["failures"] and overall_verdict(run_checks(history)) == "unknown"
    assert 2 * MIN_PATIENCE_S < testbed.now_ns() / SECOND < 3 * MIN_PATIENCE_S


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(quick_or_long(2, 10)))
def test_examination_has_its_patience_once_and_not_for_each_step(seed):
    """Messages pass for a moment now and then, so the steps succeed one by one."""
    random = Random(seed)
    run_plan = make_plan(CAMPAIGN.format(duration_s=6), seed)
    slowness = Slowness(PROXY_AND_BROKER, random.randint(20_000, 40_000), at_s=5, awake_ms=200)
    testbed = StutteringTestbed(run_plan, slowness)
    recorder = InMemoryRunRecorder(run_plan)
    RunSession(run_plan, SIM_RIG, recorder, testbed).run()
    assert overall_verdict(run_checks(recorder.history())) == "unknown"
    assert testbed.now_ns() / SECOND < 4 * MIN_PATIENCE_S
