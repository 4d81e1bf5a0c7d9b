"""The swarm: what it draws stays within a campaign, and what is wrong with a firmware comes out, with its seed."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest
from brownout.checkers import majority
from brownout.checkers.analysis.run.run import Run
from brownout.cli.explore import print_exploration_result
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.planner import plan
from brownout.config.faults.kinds import BYZANTINE_KINDS
from brownout.config.faults.voltage import total_sag_duration_s
from brownout.config.rig.file import load_rig
from brownout.errors import UsageError
from brownout.history.types import Verdict
from brownout.labs.simulated.network import NetworkNoise
from brownout.labs.simulated.runs import simulate
from brownout.protocols.registry import single_board_config
from brownout.search import endings, themes
from brownout.search.explore import explore_seeds
from brownout.search.one_seed import try_seed
from brownout.search.seed_results import ExplorationResult, SeedResult
from brownout.search.seed_runs import plan_seed
from brownout.search.swarm import MAX_FAULTY_S, MAX_LEARNERS, PROGRESS_TIMEOUT_S, REROUTE_TIMEOUT_S, draw_swarm_run
from brownout.util import resources
from cli_runner import BROWNOUT_ARGV
from hypothesis import example, given, settings
from hypothesis import strategies as st
from patched_firmware import copy_and_patch_firmware, run_with_firmware
from sim_runner import SIM_RIG, parse_campaign_text, run_on_sim
from small_campaign import write_small_campaign
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

CAMPAIGN_NAMES = list(resources.bundled_campaigns())


@settings(max_examples=quick_or_long(60, 200))
@given(st.sampled_from(CAMPAIGN_NAMES), st.integers(0, 10**6))
@example("low-battery", 7)
@example("bitrot", themes.REFUTATION_PERIOD)
@example("sites", endings.LOST_ROUTE_PERIOD)
@example("split-brain", endings.LASTING_FAULT_PERIOD * endings.QUIET_PERIOD)
def test_sampled_campaign_stays_within_limits(name: str, seed: int) -> None:
    campaign = load_campaign(name)
    sample = draw_swarm_run(campaign, seed)
    assert sample == draw_swarm_run(campaign, seed)
    sampled = sample.campaign
    assert 3 <= sampled.voters <= campaign.voters
    assert sampled.learners <= min(campaign.learners, MAX_LEARNERS)
    assert sampled.serial_only <= campaign.serial_only
    core_faults = [fault for fault in sampled.faults if fault.place == "core"]
    assert sample.noise.is_disabled or all(fault.at_s >= sample.noise.until_s for fault in core_faults)
    generated_kinds = {fault.kind for fault in sampled.faults if fault.place in ("core", "victim", "again", "ending")}
    assert set(sampled.kinds) - generated_kinds <= set(campaign.kinds)
    progress_timeout_s = PROGRESS_TIMEOUT_S * (2 if "work" in campaign.protocols else 1)
    theme = themes.choose_theme(campaign, seed, Random(0)).name
    max_duration_s = themes.OCCASIONAL_FAULTY_S.get(theme, MAX_FAULTY_S) + 0.001
    max_duration_s += REROUTE_TIMEOUT_S if campaign.sites else 0.0
    for sag in (fault for fault in sampled.faults if fault.kind == "sag"):  # its ramps are not shortened
        assert sag.at_s <= MAX_FAULTY_S
        max_duration_s = max(max_duration_s, sag.at_s + total_sag_duration_s(sag.for_s, sag.parameters) + 0.001)
    if not core_faults and any(seed % period == 0 for period in (endings.LASTING_FAULT_PERIOD, endings.QUIET_PERIOD)):
        bound_s = max(sampled.checks.progress_within_s + 0.4, sampled.checks.converge_within_s)
        max_duration_s += min(bound_s, endings.MAX_BOUND_S) + endings.MARGIN_S + 0.001
    elif not core_faults and campaign.sites and seed % endings.LOST_ROUTE_PERIOD == 0:
        max_duration_s += REROUTE_TIMEOUT_S + 2 * endings.MARGIN_S + 0.001
    assert sampled.duration_s <= max_duration_s + len(core_faults) * (progress_timeout_s + 1.001)
    if "work" in campaign.protocols:  # who mines alone for so long is beyond what the protocol promises
        assert {fault.kind for fault in core_faults} <= {"cut"}
    assert sampled.workload.operations_per_s <= max(400.0, campaign.workload.operations_per_s)  # what fills a journal
    assert sampled.workload.clients <= max(31, campaign.workload.clients)
    wipes = [fault for fault in sampled.faults if fault.kind == "wipe"]
    assert 2 * len(wipes) < sampled.voters
    if theme != themes.ADVERSARY_THEME:
        run_plan, noise = plan_seed(campaign, SIM_RIG, seed)
        assert noise == sample.noise
        assert all(fault.at_s + fault.for_s <= sampled.duration_s + 0.001 for fault in run_plan.faults)


def test_byzantine_samples_have_enough_voters() -> None:
    for name in ("byzantine", "byzantine-coalition", "byzantine-beyond"):
        samples = [draw_swarm_run(load_campaign(name), seed).campaign for seed in range(60)]
        assert min(sample.voters for sample in samples) == 4
        assert sum(bool(set(BYZANTINE_KINDS) & set(sample.kinds)) for sample in samples) > 25


def test_samples_vary_in_all_dimensions() -> None:
    samples = [draw_swarm_run(load_campaign("proposer-kill"), seed) for seed in range(60)]
    assert {sample.campaign.voters for sample in samples} == {3, 4, 5}
    assert {sample.noise.is_disabled for sample in samples} == {True, False}
    assert {fault.kind for sample in samples for fault in sample.campaign.faults} >= {
        "cut",
        "cycle",
        "isolate",
        "trap",
    }
    assert (
        any(not sample.campaign.faults for sample in samples)
        or min(len(sample.campaign.faults) for sample in samples) <= 2
    )
    assert len({sample.campaign.workload.operations_per_s for sample in samples}) > 10
    assert len({tuple(sample.campaign.timing.items()) for sample in samples}) > 30


def search_totals(search: ExplorationResult) -> tuple[int, int, list[int], list[int]]:
    violations = [seed_result.seed for seed_result in search.violations]
    return search.tried, search.calls, violations, sorted(seed_result.seed for seed_result in search.unknown)


def test_parallel_and_dask_searches_match_serial(tmp_path: Path) -> None:
    from distributed import LocalCluster  # as long to import as all the rest, and all workers import this file

    campaign = load_campaign(str(write_small_campaign(tmp_path)))
    seeds = range(1, 6)
    serial = explore_seeds(campaign, seeds, SIM_RIG, jobs=1, stop_at_first=False)
    assert search_totals(serial)[0] == len(seeds)
    assert not serial.violations, serial.violations
    assert serial.ended == "all seeds"
    parallel = explore_seeds(campaign, seeds, SIM_RIG, jobs=2, stop_at_first=False)
    assert search_totals(parallel) == search_totals(serial)
    with LocalCluster(n_workers=1, threads_per_worker=2, processes=False, dashboard_address=None) as cluster:
        on_dask = explore_seeds(campaign, seeds, SIM_RIG, dask_address=cluster.scheduler_address, stop_at_first=False)
    assert search_totals(on_dask) == search_totals(serial)


def test_time_limit_ends_search() -> None:
    search = explore_seeds(load_campaign("demo"), range(10**6), SIM_RIG, jobs=1, time_limit_s=0.3)
    assert search.ended == "time limit"
    assert search.tried < 1000 and (search.tried or search.is_last_seed_cut_short)


def test_untriggered_trap_is_disarmed(tmp_path: Path) -> None:
    """It once cut a board's power after everything had been healed, and nobody switched it on again."""
    path = tmp_path / "trap.toml"
    path.write_text(
        "[campaign]\nname = 'trap'\nduration_s = 2.0\nvoters = 3\n[workload]\noperations_per_s = 0\n"
        "[[fault]]\nkind = 'trap'\nselect = ['b2']\nat_s = 0.1\nfor_s = 0.1\ncount = 40\n"
        "[[fault]]\nkind = 'isolate'\nselect = ['b2']\nat_s = 0.1\nfor_s = 1.8\n"
    )
    simulated = run_on_sim(path)
    assert not [event for event in simulated.history.events if event.kind == "trapped"]


def test_late_reported_failure_detection_is_valid() -> None:
    """An isolated board's events came after the outage; by its own clock it had found its peers dead in time."""
    assert try_seed(load_campaign("split-brain"), SIM_RIG, 3).violated == ()


def test_simulator_error_is_not_violation(capsys: pytest.CaptureFixture[str]) -> None:
    broken_rig = SIM_RIG.with_place(latency_ms=(None, None))
    search = explore_seeds(load_campaign("demo"), range(1, 3), broken_rig, jobs=1)
    (seed_result,) = search.errors
    assert (search.ended, search.violations, seed_result.verdict, seed_result.violated) == ("error", [], "error", ())
    assert "TypeError" in seed_result.detail and ".py:" in seed_result.detail
    print_exploration_result(search, "demo", "sim")
    assert "this is a bug in brownout, not a verdict" in capsys.readouterr().out


def test_explore_requires_simulated_rig() -> None:
    with pytest.raises(UsageError, match=r"has no \[sim\]"):
        try_seed(load_campaign("demo"), load_rig("virtual"), 1)


@pytest.mark.parametrize("kind", ["cut", "isolate"])
def test_stalled_majority_is_detected(kind: str) -> None:
    """The checker on a run whose decisions and answers during the outage are taken out of the record."""
    text = "[campaign]\nname = 'core'\nduration_s = 8.0\nvoters = 3\n[[fault]]\nselect = ['b3']\n"
    text += f"kind = '{kind}'\nat_s = 1.0\nfor_s = 6.0\n[checks]\nprogress_within_s = 5.0\n"
    campaign = parse_campaign_text(text)
    history = run_on_sim(campaign).history
    check = majority.check(Run(history))
    assert check.verdict is Verdict.VALID
    assert check.metrics["outages_of_a_minority_checked"] == 1
    until_ns = 7_500_000_000
    history.events = [
        event for event in history.events if event.kind != "decided" or not 1e9 < event.received_ns < until_ns
    ]
    history.events = [event for event in history.events if event.kind != "applied" or event.received_ns < 1e9]
    for operation in history.operations:
        if operation.finished_ns and 1e9 < operation.finished_ns < until_ns:
            operation.finished_ns = until_ns
    check = majority.check(Run(history))
    assert check.verdict is Verdict.INVALID
    assert "although b1, b2 were up and could reach each other" in check.detail


# The command.


@pytest.mark.long
def test_firmware_crash_is_detected_and_replayed(tmp_path: Path) -> None:
    crashing_code = "        if self.register.next_height == 2:\n            raise IndexError('two')\n"
    old = "    def on_tick(self):\n"
    firmware = copy_and_patch_firmware(tmp_path / "firmware", "core/vote.py", old, old + crashing_code)
    campaign = str(write_small_campaign(tmp_path))
    result = run_with_firmware(firmware, "explore", campaign, "--seeds", "1..20", "--jobs", "1", "--json")
    assert result.returncode == 1, result.stderr
    report = json.loads(result.stdout)
    assert report["ended"] == "first violation"
    (first, *_) = report["violations"]
    assert "crashes" in first["violated"]
    assert first["replay"] == f"brownout explore {campaign} --seed {first['seed']} --firmware {firmware}"
    replay = run_with_firmware(
        firmware, "explore", campaign, "--seed", str(first["seed"]), "--out", str(tmp_path / "runs")
    )
    assert replay.returncode == 1, replay.stderr
    assert "IndexError: two" in replay.stdout
    (folder,) = (tmp_path / "runs").iterdir()
    verdict = json.loads((folder / "verdict.json").read_text())
    assert [check["name"] for check in verdict["checks"] if check["verdict"] == "invalid"] == first["violated"]
    assert (folder / "report.html").exists()


def test_search_without_conclusive_seeds_is_unknown() -> None:
    search = ExplorationResult("demo")
    assert search.verdict == "unknown", "no seed was tried"
    search.add_seed_result(SeedResult(1, "unknown", unknown=("telemetry",)))
    assert search.verdict == "unknown"
    search.add_seed_result(SeedResult(2, "valid"))
    assert search.verdict == "valid"
    search.add_seed_result(SeedResult(3, "invalid", violated=("crashes",)))
    assert search.verdict == "invalid"


def test_seed_without_a_fault_does_not_outvote_unknown_seeds() -> None:
    search = ExplorationResult("demo")
    search.add_seed_result(SeedResult(1, "valid", is_faultless=True))
    assert search.verdict == "valid"
    search.add_seed_result(SeedResult(2, "unknown", unknown=("one valve",)))
    assert search.verdict == "unknown"
    search.add_seed_result(SeedResult(3, "valid"))
    search.add_seed_result(SeedResult(4, "unknown", unknown=("one valve",), is_faultless=True))
    assert search.verdict == "valid"


def test_interrupt_prints_partial_results() -> None:
    process = subprocess.Popen(
        [*BROWNOUT_ARGV, "explore", "commit", "--seeds", "1..1000000", "--jobs", "2"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    assert process.stderr is not None
    assert any("explore commit" in line for line in process.stderr)  # the first results are in
    os.killpg(process.pid, signal.SIGINT)
    output, _ = process.communicate(timeout=60)
    assert process.returncode == 130
    assert "ended by: interrupted" in output


def test_watchdog_that_ctrl_c_left_running_is_stopped_before_exit() -> None:
    # Exit functions run in reverse order, so this one sees what the watchdog's has left.
    script = """
import atexit, signal
atexit.register(lambda: print(signal.getitimer(signal.ITIMER_VIRTUAL)))
from brownout.labs.simulated.watchdog import interrupt_endless_loops
watchdog = interrupt_endless_loops(None)
watchdog.__enter__()
"""
    assert subprocess.check_output([sys.executable, "-c", script], text=True) == "(0.0, 0.0)\n"


@pytest.mark.parametrize(
    ("arguments", "expected_error"),
    [
        (("demo", "--seeds", "9..1"), "--seeds"),
        (("demo", "--seeds", "a..b"), "--seeds"),
        (("demo", "--time-limit", "soon"), "--time-limit"),
        (("no-such", "--seeds", "1..2"), "no-such"),
        (("demo", "--rig", "virtual", "--jobs", "1"), "[sim]"),
        (("demo", "--dask", "nowhere"), "--dask"),
    ],
)
def test_invalid_explore_arguments_are_reported(
    arguments: tuple[str, ...], expected_error: str, capfd: pytest.CaptureFixture[str]
) -> None:
    from brownout.cli import main

    assert main(["explore", *arguments]) == 2
    assert expected_error in capfd.readouterr().err


def test_zero_noise_leaves_trace_unchanged() -> None:
    run_plan = plan(load_campaign("chips"), SIM_RIG, 5)
    assert simulate(run_plan, SIM_RIG, weather=NetworkNoise()).trace_hash == simulate(run_plan, SIM_RIG).trace_hash


@pytest.mark.parametrize(
    "name", ["chips", *(pytest.param(name, marks=pytest.mark.long) for name in ("mixed-serial", "torn-write", "sites"))]
)
def test_tracing_does_not_change_run(name: str) -> None:
    run_plan, noise = plan_seed(load_campaign(name), SIM_RIG, 2)
    traced = simulate(run_plan, SIM_RIG, weather=noise)
    untraced = simulate(run_plan, SIM_RIG, weather=noise, traced=False)
    assert traced.trace_hash and not untraced.trace_hash and not untraced.struck
    assert untraced.calls == traced.calls
    assert untraced.history.events == traced.history.events
    assert untraced.history.operations == traced.history.operations
    assert untraced.found == traced.found


def test_explore_avoids_heavy_imports() -> None:
    program = (
        "import sys, brownout.search.explore;"
        "heavy = {'duckdb', 'fabric', 'jinja2', 'paho', 'rich'} & set(sys.modules); assert not heavy, heavy"
    )
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)


def test_deadlines_scale_with_sampled_timings() -> None:
    """A lock may cost a turn of all proposers, and boards that ask each other seldom need two rounds of it."""
    for name in ("wiped-voter", "mirror"):
        campaign = load_campaign(name)
        default_timeout_ms = single_board_config({}).propose_timeout_ms
        for seed in range(200):
            sampled = draw_swarm_run(campaign, seed).campaign
            config = single_board_config(sampled.timing)
            slowdown = max(1.0, config.propose_timeout_ms / default_timeout_ms)
            assert sampled.checks.progress_within_s >= min(
                PROGRESS_TIMEOUT_S * slowdown, campaign.checks.progress_within_s
            )
            rounds_s = (2 * config.sync_period_ms + config.digest_period_ms) / 1e3
            assert sampled.checks.converge_within_s >= min(rounds_s, campaign.checks.converge_within_s)


def test_proof_of_work_deadlines_allow_bad_luck() -> None:
    """Two of three boards mine, after blocks that came by luck and made the next ones four times as hard."""
    campaign = load_campaign("work")
    for seed in range(100):
        sampled = draw_swarm_run(campaign, seed).campaign
        options = sampled.options["work"]
        tries_per_s = 2 * options["hashes"] * 1000 / single_board_config(sampled.timing).tick_ms
        expected_s = options["confirmations"] * 4 * 2 ** options["bits"] / tries_per_s
        assert min(sampled.checks.progress_within_s, sampled.workload.operation_timeout_s) > 2 * expected_s


@pytest.mark.parametrize(
    ("name", "seed", "noise"),
    [
        ("breaker", 20, NetworkNoise(duplicate_percent=10.0, late_ms=1000.0, until_s=3.312)),
        ("byzantine-coalition", 192, NetworkNoise()),
        ("commit", 15, NetworkNoise()),
        ("hand-over", 36, NetworkNoise(duplicate_percent=3.0, late_ms=1000.0, until_s=2.226)),
        ("wiped-voter", 316, NetworkNoise()),
        ("mirror", 1368, NetworkNoise()),
        ("cut-off", 7, NetworkNoise()),
        ("sampling", 85, NetworkNoise()),
    ],
    ids=[
        "all breakers tripped",
        "all sessions expired",
        "the last word of one cut off",
        "a crowd",
        "a lock's owner is found after a turn of slow rounds",
        "mirrors that ask each other seldom",
        "the only one who was asked had handed over",
        "requests that wait for one key while another is served",
    ],
)
def test_past_false_alarms_stay_valid(name: str, seed: int, noise: NetworkNoise) -> None:
    """Runs that once were false alarms, as a search drew them then."""
    campaign = load_campaign(str(Path(__file__).with_name("accused") / f"{name}.toml"))
    assert run_on_sim(campaign, seed, weather=noise).verdict == "valid"


def test_only_free_text_is_padded() -> None:
    def pads_values(name: str) -> bool:
        campaign = load_campaign(name)
        return any(draw_swarm_run(campaign, seed).campaign.workload.long_values for seed in range(1, 201))

    assert pads_values("demo") and not pads_values("commit-non-blocking")


def test_chain_is_not_divided_for_a_test_of_membership() -> None:
    def choose_theme(name: str) -> str:
        return themes.choose_theme(load_campaign(name), themes.REFUTATION_PERIOD, Random(0)).name

    assert choose_theme("demo") == themes.REFUTATION_THEME != choose_theme("work")


def test_substitutes_are_explored(tmp_path: Path) -> None:
    (tmp_path / "c.toml").write_text(
        '[campaign]\nname = "c"\nvoters = 3\nduration_s = 3\n'
        '[[fault]]\nkind = "broker_refuse"\nat_s = 1\nfor_s = 1\ninstead = "reset"\n'
    )
    campaign, rig = load_campaign(str(tmp_path / "c.toml")), load_rig("sim")
    kinds = {fault.kind for seed in range(20) for fault in plan_seed(campaign, rig, seed)[0].faults}
    assert "reset" in kinds and "broker_refuse" not in kinds
    assert not explore_seeds(campaign, range(2), rig, jobs=1).errors
