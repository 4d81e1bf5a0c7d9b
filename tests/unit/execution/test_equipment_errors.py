"""Each operation of the equipment fails in simulated runs: once, for a while and for good, before and after it acts."""

import inspect
from dataclasses import replace
from functools import cache
from importlib import import_module
from itertools import product
from math import inf
from random import Random
from types import SimpleNamespace
from typing import Protocol

import pytest
from broken_equipment import break_operation
from brownout import plan
from brownout.errors import RigError
from brownout.execution.session import RunSession
from brownout.labs.metering import CurrentRecorder
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.testbed import SimTestbed
from brownout.verdicts import check_history
from device_rig import DeviceRig, generate_firmware, judge_outage_run, load_virtual_rig
from generated_faults import draw_fault, protocols_for, sites_for
from sim_runner import SIM_RIG, parse_campaign_text
from simulated_mishaps import SECOND, make_plan
from thoroughness import IS_LONG_RUN

BOARDS = ["b1", "b2", "b3"]
MODULES_OF_INTERFACES = ("brownout.contracts", "brownout.execution.faults.testbed", "brownout.execution.base_session")
# Each interface -> the attribute of the simulator's testbed that has it; none for those that it has itself.
PARTS = {
    "PowerSwitch Power": "power",
    "Link": "link",
    "Broker SiteBrokers": "broker",
    "Cable": "cable",
    "Storage": "storage",
    "Supply": "supply",
    "Pauses Uptimes Conditions": "conditions",
    "BrokerGroup HardwareGroup FirmwareGroup FaultTestbed SessionTestbed": "",
}
PART_BY_INTERFACE = {interface: part for interfaces, part in PARTS.items() for interface in interfaces.split()}
# The interfaces and operations that are not made to fail here, and why.
LEFT_OUT = {
    "only drivers call them, whose errors come out of the parts above": "Gateway Outlets Adjustable",
    "test_failing_equipment.py makes them fail in real time": "DeviceGroup DeviceBroker JournalGroup OpenJournal"
    " set_uptime uptimes_us",
    "test_varied_world.py makes them fail for a project": "WorldGroup",
    "it has a test of its own below": "Meter",
    "they answer from what the host has noted, or come before the campaign": "Progress ObservedBoards RunRecorder"
    " support narrow_change drive facts last_facts",
    "it only waits, and a gateway that is away ends the wait without an error": "wait_for_held_events",
    "it reads only the host's own counts": "WearingBoards",
    "it raises only if no majority can work": "check_standing",
    "only `observe` in a test calls it, and the test gets the error": "request_state_page",
}
LEFT_OUT_NAMES = {name for names in LEFT_OUT.values() for name in names.split()}
OPERATIONS = sorted(
    {
        (PART_BY_INTERFACE[interface], name)
        for module in map(import_module, MODULES_OF_INTERFACES)
        for interface, members in vars(module).items()
        if inspect.isclass(members) and Protocol in members.__bases__ and interface not in LEFT_OUT_NAMES
        if members.__module__ == module.__name__
        for name, member in vars(members).items()
        if inspect.isfunction(member) and not name.startswith("_") and name not in LEFT_OUT_NAMES
    }
)
# Kind of fault -> operations that it calls. A new operation needs a place here, or its test fails.
CALLS = {
    "cut": "power.off power.on power.state supply.restore conditions.heal .request_hand_over .heal"
    " .wait_for_silence .announce_start",
    "reset": "power.reset",
    "cut_mid_write": "power.cut_mid_write .wait_for_power",
    "isolate": "link.apply link.clear link.counts link.silences",
    "roaming": ".monitor_traffic",
    "broker_kill": "broker.kill broker.start broker.state .wait_for_broker",
    "broker_stall": "broker.stall",
    "bridge": "broker.cut_bridge broker.restore_bridge broker.is_bridge_up .probe_bridge",
    "uplink": "broker.cut_uplinks broker.restore_uplinks broker.connected_boards .is_uplink_answering"
    " .wait_for_site_broker",
    "unplug": "cable.unplug cable.plug cable.state .wait_for_port_loss",
    "wipe": "storage.wipe",
    "sag": "supply.set supply.read",
    "skew": "conditions.clock conditions.read_clocks",
    "pause": "conditions.pause conditions.paused",
    "full": "conditions.refuse conditions.refused",
    "pressure": "conditions.press conditions.pressed",
    "bitrot": "conditions.headers conditions.flip",
    "silent": ".set_behaviour",
    "trap": ".arm_trap",
    "upgrade": ".prepare_upgrade .reconnect",
    "restore": ".create_state_client",
}
KIND_BY_OPERATION = {tuple(call.split(".")): kind for kind, calls in CALLS.items() for call in calls.split()}
# Without these for good, no majority can work, and the run ends as a rig failure.
VITAL = {("broker", "start"), ("broker", "restore_bridge")}
MODES = list(product((0, 2, inf), ("before", "after")))
CASES = [
    pytest.param(operation, *mode, id=f"{'.'.join(operation)}-{mode[0]}-{mode[1]}")
    for index, operation in enumerate(OPERATIONS)
    for mode in (MODES if IS_LONG_RUN else [MODES[index % len(MODES)]])
    if not (operation in VITAL and mode[0] == inf)
]
STARTING_PROTOCOL = """
MESSAGES = ()


class Starter:
    kinds = operations = ()

    def __init__(self, node, stored):
        pass

    def on_start(self):
        pass


PROTOCOL = Starter
"""


@cache
def plan_with(kind, has_hand_over):
    """The fault comes once, and a harmless one follows."""
    random = Random(1)
    protocols = protocols_for([kind], ["membership", "vote", *["hand_over"] * has_hand_over])
    text = f'[campaign]\nname = "failing"\nduration_s = 4\nvoters = 3\nprotocols = {protocols}\n'
    text += "[workload]\noperations_per_s = 2\n" + sites_for(random, [kind], BOARDS)
    text += f"[[fault]]\nat_s = 0.5\n{draw_fault(random, kind, ['b2'], ['b1', 'b3'], 1.0)}\n"
    text += 'first = "hand over"\n' * has_hand_over
    text += '[[fault]]\nkind = "cycle"\nselect = ["b2"]\nat_s = 3\n'
    return make_plan(text + '[checks]\nunjudged_faults_percent = 50\nlost_boards_at_most = "minority"\n')


def write_starting_campaign(folder):
    (folder / "starter.py").write_text(STARTING_PROTOCOL)
    protocols = ["membership", "vote", str(folder / "starter.py")]
    return f'[campaign]\nname = "starting"\nduration_s = 4\nvoters = 3\nprotocols = {protocols}\n'


def run_failing(run_plan, testbed, on_failure=lambda _failure: None):
    testbed.world.traced = False
    record = InMemoryRunRecorder(run_plan)
    session = RunSession(run_plan, SIM_RIG, record, testbed)
    session.watch.equipment_log.on_failure = on_failure
    session.run()
    return record.history(), check_history(record.history())


@pytest.mark.repeats(keep=9)
@pytest.mark.rest
@pytest.mark.parametrize(("operation", "for_s", "when"), CASES)
def test_any_error_is_named_and_the_run_gets_its_verdict(tmp_path, operation, for_s, when):
    run_plan = plan_with(KIND_BY_OPERATION[operation], operation[1] == "request_hand_over")
    if operation[1] == "announce_start":  # only the boards of a protocol with `on_start` are told
        run_plan = make_plan(write_starting_campaign(tmp_path))
    testbed = SimTestbed(run_plan, SIM_RIG)
    error = RigError("no answer", definite=False) if when == "before" else OSError("no answer")
    failed_ns = break_operation(testbed, operation, for_s, when, error)
    named_ns = []
    history, document = run_failing(run_plan, testbed, lambda _failure: named_ns.append(testbed.now_ns()))
    assert named_ns[0] - failed_ns[0] < SECOND
    assert history.manifest["finished"] and document["verdict"] != "invalid", document["first"]
    first_failure = history.manifest["equipment_failures"][0]
    assert "no answer" in first_failure["error"] and first_failure["from_ns"] <= failed_ns[0]
    assert any("no answer" in mishap["text"] for mishap in document["mishaps"])
    if for_s != inf and operation != ("conditions", "clock"):  # a second step of a clock would add to the first
        assert document["judged"]["lost_boards"] == []
        assert not testbed.world.network.link_counts()


DEVICE_CALLS = {
    'kind = "cut"': "power.off power.on power.state .heal .wait_for_silence",
    'kind = "isolate"': "link.apply link.clear link.counts",
    'kind = "broker_kill"': "broker.kill broker.start broker.state .wait_for_broker",
    'kind = "broker_stall"': "broker.stall",
    'kind = "broker_off"': "broker.switch_off",
    'kind = "broker_refuse"': "broker.refuse_logins",
    'kind = "broker_drop", times = 2': "broker.drop_connections",
    'kind = "unplug"': "cable.unplug cable.plug cable.state",
}


@pytest.mark.repeats(keep=72)
@pytest.mark.rest
@pytest.mark.parametrize(("for_s", "when"), MODES)
@pytest.mark.parametrize(
    ("fault", "call"), [(one, call) for one, calls in DEVICE_CALLS.items() for call in calls.split()]
)
def test_no_error_convicts_sound_own_firmware(fault, call, for_s, when):
    random = Random(f"{call} {for_s} {when}")
    firmware = replace(generate_firmware(random), health_check="topic", backs_off=False, answer="")
    campaign = parse_campaign_text(
        f'fault = [{{ {fault}, at_s = 3, for_s = 4 }}, {{ kind = "cut", at_s = 12, for_s = 2 }}]\n'
        '[campaign]\nname = "c"\nboards = 1\nduration_s = 15\n[under_test]\nworks.topic = "plant/{board}/degrees"\n'
        f"every_s = {firmware.every_s}\nback_within_s = {firmware.back_within_s}\n"
    )
    rig = DeviceRig(plan(campaign, load_virtual_rig(), 1), [firmware], random, "")
    part, name = call.split(".")
    # The error comes from the equipment itself, below the layer that records what was switched.
    equipment = SimpleNamespace(now_ns=rig.now_ns, part=getattr(rig, part) if part else rig)
    equipment.part = getattr(equipment.part, "_inner", getattr(equipment.part, "inner", equipment.part))
    error = RigError("no answer", definite=False)
    failed_ns = break_operation(equipment, ("part", name), for_s, when, error, lambda: rig.now_ns() > SECOND)
    try:
        case = judge_outage_run(1, rig)
    except RigError:
        assert for_s == inf
        return
    assert failed_ns and case.verdict != "invalid", [check.detail for check in case.checks if check.verdict != "valid"]
    if for_s != inf:
        assert rig.power.state(["b1"])["b1"].on and rig.cable.state(["b1"])["b1"] and not rig.link.inner.rules
        assert rig.broker_model.is_running and rig.broker_model.refused_logins is None


def plan_cuts(*selections):
    text = '[campaign]\nname = "cuts"\nduration_s = 6\nvoters = 3\n[workload]\noperations_per_s = 3\n'
    for index, boards in enumerate(selections):
        text += f'[[fault]]\nkind = "cut"\nselect = {boards}\nat_s = {0.5 + 4 * index}\nfor_s = 0.5\n'
    return make_plan(text + '[checks]\nunjudged_faults_percent = 50\nlost_boards_at_most = "minority"\n')


def test_command_that_fails_once_is_repeated():
    run_plan = plan_cuts(["b1"])
    testbed = SimTestbed(run_plan, SIM_RIG)
    break_operation(testbed, ("power", "off"), 0, "before", RigError("no answer"))
    _history, document = run_failing(run_plan, testbed)
    assert (document["verdict"], document["judged"]["faults"]) == (
        "valid",
        len(run_plan.faults) + len(run_plan.further_faults),
    )
    assert [mishap["kind"] for mishap in document["mishaps"]] == ["equipment error"]


def test_dead_outlet_costs_one_fault_and_one_board():
    run_plan = plan_cuts(["b1", "b2"], ["b2"])
    testbed = SimTestbed(run_plan, SIM_RIG)
    switch_on = testbed.power.on

    def switch_on_without_b2(boards):
        if "b2" in boards:
            raise RigError("the switch of b2 does not say on")
        switch_on(boards)

    testbed.power.on = switch_on_without_b2
    _history, document = run_failing(run_plan, testbed)
    judged = document["judged"]
    assert (document["verdict"], judged["unjudged_faults"], judged["lost_boards"]) == ("valid", ["f01"], ["b2"])


def test_board_without_its_port_is_set_aside():
    run_plan = plan_cuts(["b1"], ["b2"])
    testbed = SimTestbed(run_plan, SIM_RIG)
    testbed.engine.call_at(SECOND // 2, setattr, testbed.world.boards["b3"], "plugged", False)
    _history, document = run_failing(run_plan, testbed)
    assert document["verdict"] != "invalid" and document["judged"]["lost_boards"] == ["b3"]


def test_meter_that_fails_is_named_once(tmp_path):
    def read_current(_boards):
        raise ValueError("no answer")

    said = []
    meter, boards = SimpleNamespace(drawn=read_current), ["b1", "b1"]
    CurrentRecorder(meter, boards, tmp_path / "power.csv", lambda: 0, lambda text, *_counts: said.append(text)).close()
    assert said == ["the current of b1 cannot be read: ValueError: no answer"]


def test_outlet_that_keeps_its_board_off_for_long_leaves_the_majority_judged():
    text = '[campaign]\nname = "long"\nduration_s = 14\nvoters = 3\n[workload]\noperations_per_s = 3\n'
    run_plan = make_plan(text + '[[fault]]\nkind = "cut"\nselect = ["b1"]\nat_s = 0.5\nfor_s = 9.8\n')
    testbed = SimTestbed(run_plan, SIM_RIG)
    break_operation(testbed, ("power", "on"), 0, "before", RigError("no answer"))
    _history, document = run_failing(run_plan, testbed)
    (majority,) = (check for check in document["checks"] if check["name"] == "majority")
    assert (document["verdict"], majority["tested"]) == ("valid", True)
