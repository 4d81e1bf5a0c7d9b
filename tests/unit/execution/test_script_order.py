"""A script keeps its order on slow rigs, or its run says that it has not. All in simulated time."""

from dataclasses import replace
from random import Random

import pytest
from brownout import load_rig, plan
from brownout.checkers import run_checks
from brownout.config.campaign.plan_file import parse_plan
from brownout.errors import UsageError
from brownout.labs.simulated.counterpart import simulate_counterpart
from brownout.labs.simulated.rig_model import RigModel
from brownout.search.one_seed import try_seed
from patched_firmware import copy_firmware_with_bug
from sim_runner import SIM_RIG, find_check, parse_campaign_text, run_on_sim

SLOW_BENCH = RigModel(boot_ms=(1000, 3000), connect_ms=(500, 1500), power_ms=(500, 1500), link_ms=(5, 300))
PUT = '{ at_s = 0.2, operation = "put", key = "k", boards = ["b1"] }'


def make_script(faults="", operations=PUT, waits="", checks=""):
    return parse_campaign_text(f"""
        fault = [{faults}]
        operation = [{operations}]
        wait = [{waits}]
        campaign = {{ name = "script", duration_s = 2.0, voters = 3, protocols = ["vote"] }}
        workload = {{ is_brief = true, until_served = true, operation_timeout_s = 2.0 }}
        checks = {{ operations_at_least = 0 {checks} }}""")


def run_on_slow_bench(campaign, seed=1):
    return SLOW_BENCH.simulate(plan(campaign, SIM_RIG, seed), SIM_RIG, examined=False)


def find_time_ns(run, fault_id, stage):
    return next(record.at_ns for record in run.history.faults if (record.id, record.stage) == (fault_id, stage))


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(8))
def test_steps_keep_their_order_and_distance(seed):
    random = Random(seed)
    times_s = [ms / 1000 for ms in random.sample(range(10, 2000, 10), 10)]
    kinds = ['"cycle", select = ["b1"]', '"cut", select = ["b2"]', '"hold"', '"split", shape = "halves"']
    kinds += ['"skew", ms = 100, select = ["b3"]', '"isolate", select = ["b3"]']
    spans_s = sorted(sorted(times_s[index : index + 2]) for index in (0, 2, 4))
    faults = [
        f"{{ kind = {kind}, at_s = {at_s}, for_s = {end_s - at_s:.3f} }}"
        for kind, (at_s, end_s) in zip(random.sample(kinds, 3), spans_s, strict=True)
    ]
    operations = [f'{{ at_s = {times_s[n]}, client = {n}, operation = "put", key = "k{n}" }}' for n in range(6, 10)]
    run = run_on_slow_bench(make_script(", ".join(faults), ", ".join(operations)), seed)

    actual_ns = {
        times_s[n]: next(entry.invoked_ns for entry in run.history.operations if entry.key == f"k{n}")
        for n in range(6, 10)
    }
    for number, (at_s, end_s) in enumerate(spans_s, 1):
        actual_ns[at_s] = find_time_ns(run, f"f0{number}", "applied")
        actual_ns[end_s] = find_time_ns(run, f"f0{number}", "healed")
    delays_ms = [round(actual_ns[at_s] / 1e6 - 1000 * at_s, 2) for at_s in sorted(times_s)]
    assert delays_ms == pytest.approx(sorted(delays_ms), abs=0.02)
    assert find_check(run, "order")["detail"] == "7 steps kept the script's order"


def test_request_waits_until_restarted_board_has_joined():
    run = run_on_slow_bench(make_script('{ kind = "reset", select = ["b1"], at_s = 0.1 }'))
    assert (run.history.operations[0].tried, run.history.operations[0].status) == (["b1"], "ok")


def test_request_behind_stuck_ones_is_named_as_late():
    operations = ", ".join(PUT.replace("0.2", at_s) for at_s in ("0.2", "0.3", "0.4"))
    run = run_on_slow_bench(make_script('{ kind = "drop", at_s = 0.1, for_s = 1.0 }', operations))
    assert run.verdict == "unknown"
    assert [entry["step"] for entry in run.history.manifest["script"]["late"]] == ["the put of client 1 at 0.4 s"]


def test_step_that_misses_its_flapping_link_is_late():
    faults = '{ kind = "link_flap", select = ["b2"], at_s = 0, for_s = 1.0 }'
    run = run_on_sim(make_script(faults, waits='{ at_s = 0.1, message = "proposal", within_s = 20 }'))
    assert [entry["step"] for entry in run.history.manifest["script"]["late"]] == ["the step at 0.2 s"]


@pytest.mark.parametrize(
    ("wait", "least_s"),
    [('until = "answered"', 0.2), ('message = "precommit", from = ["b1", "b2"], to = ["b3"]', 0.2)],
)
def test_next_step_comes_after_what_is_awaited(wait, least_s):
    faults = '{ kind = "delay", select = "all", ms = 100, at_s = 0, for_s = 1 }, { kind = "reset", at_s = 0.21 }'
    run = run_on_sim(make_script(faults, waits=f"{{ at_s = 0.2, {wait} }}"))
    (record,) = run.history.manifest["script"]["waits"]
    waited_s = (find_time_ns(run, "f02", "applied") - run.history.operations[0].invoked_ns) / 1e9
    assert record["is_met"] and least_s <= record["waited_s"] == pytest.approx(waited_s, abs=0.03)
    assert run.verdict == "valid"
    assert parse_plan(dict(run.history.plan)).to_document() == run.history.plan


@pytest.mark.parametrize(("until", "stage"), [("proven", "proven"), ("up", "healed")])
def test_wait_follows_a_trap(until, stage):
    faults = '{ kind = "trap", select = ["b2"], at_s = 0.1 }, { kind = "hold", at_s = 0.201, for_s = 1 }'
    run = run_on_sim(make_script(faults, waits=f'{{ at_s = 0.2, until = "{until}" }}'))
    assert 0 < find_time_ns(run, "f02", "planned") - find_time_ns(run, "f01", stage) < 200_000_000


@pytest.mark.parametrize(("checks", "verdict"), [("", "unknown"), (", allow_idle_faults = true", "valid")])
def test_wait_in_vain_is_always_named(checks, verdict):
    run = run_on_sim(make_script(waits='{ at_s = 0.2, message = "proposal", count = 9, within_s = 1 }', checks=checks))
    assert run.verdict == verdict
    assert "not reached: at 0.2 s it waited in vain for 9 times proposal" in find_check(run, "order")["detail"]


@pytest.mark.parametrize("seed", range(1, 6))
def test_search_draws_its_own_order(seed):
    campaign = make_script('{ kind = "reset", at_s = 1 }', waits='{ at_s = 0.2, message = "proposal", count = 99 }')
    assert try_seed(campaign, SIM_RIG, seed).verdict == "valid"


def test_campaign_with_chance_is_not_valid_on_boards():
    campaign = replace(make_script(), chance={"seed": 3})
    run = run_on_sim(campaign)
    on_boards = replace(run.history, plan=plan(campaign, load_rig("virtual"), 3).to_document())
    assert run.verdict == "valid"
    assert [check.name for check in run_checks(on_boards) if check.verdict == "unknown"] == ["order"]


@pytest.mark.parametrize(
    ("wait", "problem"),
    [
        ("{ at_s = 1 }", "either until or message"),
        ('{ at_s = 1, message = "prevot" }', "prevote"),
        ('{ at_s = 3, until = "up" }', "0 to 2"),
        ('{ at_s = 1, until = "up", count = 2 }', "count"),
        ('{ at_s = 1, message = "prevote", to = ["b9"] }', "unknown board 'b9'"),
    ],
)
def test_wrong_wait_is_refused(wait, problem):
    with pytest.raises(UsageError, match=problem):
        plan(make_script(waits=wait), SIM_RIG, 1)


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("has_bug", [True, False])
def test_pass_on_boards_is_unknown_while_the_simulator_fails(has_bug, tmp_path):
    faults = '{ kind = "drop", kinds = ["precommit"], at_s = 0, for_s = 2 }, { kind = "reset", at_s = 1 }'
    campaign = make_script(faults, checks=", allow_idle_faults = true")
    firmware = copy_firmware_with_bug(tmp_path / "firmware", "lock-not-persisted") if has_bug else None
    names = simulate_counterpart(campaign, plan(campaign, load_rig("virtual"), 1), firmware).violated
    assert ("promises" in names) == has_bug
    passed = run_on_sim(campaign).history
    checks = run_checks(replace(passed, manifest={**passed.manifest, "fails_in_simulator": names}))
    assert [check.name for check in checks if check.verdict != "valid"] == ["order"] * has_bug


@pytest.mark.parametrize("seed", range(3))
def test_restart_comes_after_a_torn_write_that_was_planned_before_it(seed):
    torn = '{ kind = "cut_mid_write", select = ["b1"], at_s = 0.1, for_s = 0.05 }'
    run = run_on_slow_bench(make_script(torn + ', { kind = "reset", select = ["b1"], at_s = 0.201 }'), seed)
    assert find_time_ns(run, "f01", "healed") <= find_time_ns(run, "f02", "planned")
