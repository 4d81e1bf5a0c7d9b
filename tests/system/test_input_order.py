"""Inputs and waits of an outage test keep their place among the faults, on simulated boards with slow switches."""

from __future__ import annotations

from random import Random

import pytest
from brownout import UsageError, load_rig, plan, read_campaign, simulate
from brownout.history.types import FaultStage
from cli_runner import run_brownout, run_brownout_json

# A press counts only once the program runs. With FORGETS, the first press after a restart raises an exception.
PROGRAM = """
import machine, os, time
is_restart = "booted" in os.listdir()
with open("booted", "w"):
    pass
button = machine.Pin(0, machine.Pin.IN, machine.Pin.PULL_UP)
for step in range(100000):
    if step % 5 == 0:
        print("alive")
    if not button.value():
        print("pressed")
        assert not (FORGETS and is_restart)
    time.sleep_ms(100)
"""
CUT = '{ kind = "cycle", select = ["b1"], at_s = 1, for_s = 1 }'


def write_campaign(folder, faults, input_times_s, waits="", sim="", keys="", has_bug=False):
    inputs = ", ".join(f"{{ at_s = {at_s}, pin = 0, for_s = 0.15 }}" for at_s in input_times_s)
    (folder / "main.py").write_text(f"FORGETS = {has_bug}{PROGRAM}")
    (folder / "order.toml").write_text(f"""
fault = [{faults}]
wait = [{waits}]
sim = {{ {sim} }}
campaign = {{ name = "order", duration_s = 6, boards = 2 }}
[under_test]
program = "main.py"
works = {{ line = "^alive" }}
every_s = 1
back_within_s = 10
inputs = [{inputs}]
{keys}
""")
    return read_campaign(folder / "order.toml")


def simulate_campaign(campaign):
    return simulate(plan(campaign, load_rig("sim"), 1), load_rig("sim"))


def describe_order(run):
    return next((check["verdict"], check["detail"]) for check in run.checks if check["name"] == "order")


@pytest.mark.repeats(keep=3)
@pytest.mark.rest
@pytest.mark.parametrize("seed", range(4))
def test_steps_come_in_the_planned_order_despite_slow_switches(seed, tmp_path):
    random = Random(seed)
    tenths = random.sample(range(10, 40), 10)
    spans = sorted([sorted(tenths[:2]), sorted(tenths[2:4])])
    kinds = ['kind = "isolate", select = ["b1"]', 'kind = "split", groups = [["b1"], ["b2"]]']
    faults = ", ".join(
        f"{{ {kind}, at_s = {start / 10}, for_s = {(end - start) / 10} }}"
        for kind, (start, end) in zip(kinds, spans, strict=True)
    )
    planned_inputs = sorted(tenths[4:])
    switch = f"switch_ms = {random.randint(500, 2500)}"
    history = simulate_campaign(
        write_campaign(tmp_path, faults, [at / 10 for at in planned_inputs], sim=switch)
    ).history

    inputs_ns = [event.received_ns for event in history.events if event.kind == "input"]
    for fault_id, (start, end) in zip(("f01", "f02"), spans, strict=True):
        stages_ns = {record.stage: record.at_ns for record in history.faults if record.id == fault_id}
        seen = [(stages_ns[FaultStage.APPLIED] <= at, stages_ns[FaultStage.HEALED] <= at) for at in inputs_ns]
        assert seen == [(start < at, end < at) for at in planned_inputs]


@pytest.mark.rest
@pytest.mark.parametrize("has_wait", [True, False])
def test_wait_keeps_an_input_from_a_board_that_still_boots(has_wait, tmp_path):
    waits = '{ at_s = 2, until = "up", within_s = 10 }' * has_wait
    run = simulate_campaign(write_campaign(tmp_path, CUT, [2.5], waits, "boot_ms = 3000"))
    assert any(event.fields.get("text") == "pressed" for event in run.history.events) == has_wait


def test_wait_in_vain_makes_the_run_unknown(tmp_path):
    waits = '{ at_s = 1, until = "proven", within_s = 0.05 }'
    verdict, detail = describe_order(simulate_campaign(write_campaign(tmp_path, CUT, [], waits)))
    assert verdict == "unknown"
    assert "at 1 s it waited in vain for the faults' proofs" in detail


def test_fault_does_not_overtake_an_earlier_step(tmp_path):
    """The input waits for b1, and the second fault has only b2, which is ready."""
    faults = CUT + ', { kind = "isolate", select = ["b2"], at_s = 2.002, for_s = 1 }'
    campaign = write_campaign(tmp_path, faults, [2.001], '{ at_s = 2, until = "up" }', "boot_ms = 2000")
    history = simulate_campaign(campaign).history
    (input_ns,) = [event.received_ns for event in history.events if event.kind == "input"]
    assert history.manifest["began_ns"] + 4e9 < input_ns < min(one.at_ns for one in history.faults if one.id == "f02")


@pytest.mark.rest
def test_cut_inside_another_does_not_hold_up_the_script(tmp_path):
    faults = CUT + ', { kind = "cycle", select = ["b1"], at_s = 1.5, for_s = 2.5 }'
    history = simulate_campaign(write_campaign(tmp_path, faults, [3])).history
    (input_ns,) = [event.received_ns for event in history.events if event.kind == "input"]
    second_ns = {record.stage: record.at_ns for record in history.faults if record.id == "f02"}
    assert second_ns[FaultStage.APPLIED] < input_ns < second_ns[FaultStage.HEALED] < second_ns[FaultStage.APPLIED] + 4e9


def test_input_that_missed_its_fault_is_named(tmp_path):
    faults = CUT + ', { kind = "link_flap", select = ["b2"], at_s = 1.5, for_s = 1.5 }'
    run = simulate_campaign(
        write_campaign(tmp_path, faults, [2.5], '{ at_s = 2, until = "up", within_s = 10 }', "boot_ms = 4000")
    )
    late = "the input at 2.5 s came late: fault f02 (link_flap) at 1.5 s was over by then"
    assert describe_order(run) == ("unknown", late)


@pytest.mark.parametrize(
    ("wait", "keys", "problem"),
    [
        ('message = "proposal"', "", "does not know the messages"),
        ('until = "answered"', "", "proven, up"),
    ],
)
def test_wait_that_cannot_work_is_refused(wait, keys, problem, tmp_path):
    with pytest.raises(UsageError, match=problem):
        write_campaign(tmp_path, CUT, [], f"{{ at_s = 1, {wait} }}", keys=keys)


@pytest.mark.long
def test_failure_shrunk_for_boards_survives_slow_boots(tmp_path):
    write_campaign(tmp_path, CUT, [0.5, 2.4], has_bug=True)
    run_brownout("run", "order.toml", "--rig", "sim", "--seed", "1", folder=tmp_path, code=1)
    shrunk = run_brownout_json(tmp_path, "shrink", "--rig", "virtual", allowed_codes=(1,))
    assert (shrunk["rate_on_model"], shrunk["needs"], shrunk["after"]["inputs"]) == (1.0, "", 1)

    slow_file = tmp_path / "slow.toml"
    slow_file.write_text((tmp_path / "minimal.toml").read_text() + "\n[sim]\nboot_ms = 4000\nswitch_ms = 1000\n")
    assert simulate_campaign(read_campaign(slow_file)).verdict == "invalid"
    write_campaign(tmp_path, CUT, [])
    assert simulate_campaign(read_campaign(slow_file)).verdict == "valid"
