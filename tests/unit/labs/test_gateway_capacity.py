"""A campaign is stretched until its gateway can carry it, and the run says so before it begins."""

from dataclasses import replace
from itertools import count
from unittest.mock import Mock, call

import pytest
from bench_files import FULL_BENCH_RIG
from brownout.config.campaign.fit import slow_down_campaign
from brownout.config.campaign.message_rate import MAX_FACTOR, estimate_messages_per_s, estimate_needed_capacity
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import read_rig
from brownout.errors import RigError
from brownout.execution.session import RunSession
from brownout.labs.bench import qualify
from brownout.labs.bench.qualify import OutletFinding, write_qualification
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.testbed import SimTestbed
from brownout.runner.planning import TOO_SLOW, RunRequest, plan_run
from sim_runner import SIM_RIG, parse_campaign_text

CALM = "[campaign]\nname = 'calm'\nduration_s = 8\nvoters = {}\n[workload]\noperations_per_s = {}\nrumours_per_s = {}\n"


def plan_on_bench(folder, campaign, capacity, work_us=0.0, links=""):
    """Returns the planned run, and what it has said."""
    boards = "".join(
        FULL_BENCH_RIG[FULL_BENCH_RIG.index("[[board]]") :]
        .replace('"b1"', f'"b{number}"')
        .replace("/dev/x", f"/dev/x{number}")
        .replace("hub/1", f"hub/{number}")
        .replace("2.5", f"2.1{number}")
        for number in range(1, 6)
    )
    path = folder / "rig.toml"
    path.write_text(
        FULL_BENCH_RIG[: FULL_BENCH_RIG.index("[[board]]")].replace("[links]", f"[links]\n{links}") + boards
    )
    rig, lines = read_rig(path), []
    write_qualification(rig.source, [OutletFinding("b1", "hub/1", work_us=work_us)], capacity)
    switches = dict.fromkeys(("trust_switches", "force", "drawn", "resume"), False)
    request = RunRequest(
        campaign, rig, 1, folder, progress=lambda line, *_: lines.append(line), firmware=None, weather=None, **switches
    )
    return plan_run(request), lines


@pytest.mark.parametrize("capacity", [None, 5000])
def test_quick_or_unmeasured_gateway_changes_nothing(tmp_path, capacity):
    planned, lines = plan_on_bench(tmp_path, parse_campaign_text(CALM.format(5, 1, 1)), capacity)
    assert (planned.plan.duration_s, lines) == (8, [])


@pytest.mark.parametrize("capacity", [150, 400, 700])
def test_campaign_gets_the_smallest_stretch_that_fits(tmp_path, capacity):
    campaign = parse_campaign_text(CALM.format(5, 1, 1))
    planned, (line,) = plan_on_bench(tmp_path, campaign, capacity)
    factor = planned.plan.duration_s / 8
    assert line.startswith(f"{factor:g} times as slow: gateway ") and f"can carry {capacity} messages" in line
    assert estimate_needed_capacity(planned.campaign) <= capacity
    assert estimate_needed_capacity(slow_down_campaign(campaign, factor - 0.5)) > capacity


def test_slower_of_boards_and_gateway_sets_the_stretch(tmp_path):
    planned, (line,) = plan_on_bench(tmp_path, parse_campaign_text(CALM.format(5, 1, 1)), 400, work_us=5 * 18_800)
    assert planned.plan.duration_s == 40 and "b1 takes" in line


@pytest.mark.parametrize(
    ("capacity", "board_factor", "factor"), [(None, 1, 4), (5000, 1, 4), (400, 1, 4), (150, 1, 7.5), (5000, 5, 5)]
)
def test_rig_file_sets_the_least_stretch(tmp_path, capacity, board_factor, factor):
    campaign = parse_campaign_text(CALM.format(5, 1, 1))
    planned, _lines = plan_on_bench(tmp_path, campaign, capacity, board_factor * 18_800, "slower = 4")
    assert planned.plan.duration_s == 8 * factor == 8 * planned.manifest["slowdown"]


@pytest.mark.parametrize("has_budget", [True, False])
def test_gateway_is_timed_with_the_commands_of_faults(monkeypatch, has_budget):
    switches = Mock()
    switches.power.off.side_effect = None if has_budget else RigError("no cuts are left")
    monkeypatch.setattr(qualify, "time", Mock(monotonic=count().__next__))
    qualify.rehearse_faults(switches, ["b1"], until_s=4)
    readings = [call.power.state(["b1"]), call.link.counts()]
    assert switches.mock_calls == [call.power.off(["b1"]), call.power.on(["b1"]), *readings, *readings]
    assert qualify.time.sleep.mock_calls == [call(3), call(1)]


@pytest.mark.parametrize("own_factor", [None, 1.5])
def test_gateway_that_is_too_slow_is_named_before_the_run(tmp_path, own_factor):
    campaign = parse_campaign_text(CALM.format(5, 1, 1))
    planned, lines = plan_on_bench(tmp_path, slow_down_campaign(campaign, own_factor) if own_factor else campaign, 20)
    assert planned.plan.duration_s == 8 * (own_factor or MAX_FACTOR)
    assert lines[-1].startswith(f"warning: {TOO_SLOW}")


@pytest.mark.rest
@pytest.mark.parametrize(
    ("voters", "operations", "rumours", "factor"), [(5, 0.8, 0.5, 1), (5, 0.8, 0.5, 3), (3, 5, 3, 1)]
)
def test_estimate_is_near_the_simulators_count(voters, operations, rumours, factor):
    campaign = replace(parse_campaign_text(CALM.format(voters, operations, rumours)), duration_s=20)
    run_plan = plan(slow_down_campaign(campaign, factor), SIM_RIG, 1)
    testbed, counts = SimTestbed(run_plan, SIM_RIG), []
    send_to_targets = testbed.world.network.send_to_targets

    def count_and_send(source, targets, data, depart_ns, *more):
        if depart_ns < run_plan.duration_s * 1e9:
            counts.append(1 + len(targets))
        send_to_targets(source, targets, data, depart_ns, *more)

    testbed.world.network.send_to_targets = count_and_send
    RunSession(run_plan, SIM_RIG, InMemoryRunRecorder(run_plan), testbed).run()
    assert estimate_messages_per_s(campaign, factor) == pytest.approx(sum(counts) / run_plan.duration_s, rel=0.4)
