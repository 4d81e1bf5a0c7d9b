"""A bench's own mishaps convict no sound subject, and leave the bench healed."""

import json
import time
from contextlib import closing
from math import inf
from pathlib import Path

import pytest
from bench_failures import active_link_faults, inject_bench_failure, nftables_elements
from broken_equipment import break_operation
from brownout import load_campaign, load_rig, plan
from brownout.contracts import quiet
from brownout.errors import RigError
from brownout.hardware.gateway.connection import open_gateway
from brownout.labs.run_part import RunPart, RunSetup
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.on_gateway.links.rule import LinkRule
from brownout.subjects.servers.session import ServerSession
from brownout.verdicts import check_history
from campaign_process import CampaignProcess
from mqtt_helpers import wait_until
from namespace_bench import NamespaceBench
from sensor_bench import bench_with_sensors
from server_runs import format_small_campaign, list_processes_in

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.needs("sshd", "mosquitto"), pytest.mark.timeout(400)]

BOARDS = ["b1", "b2", "b3"]
CUT = '{ kind = "cut", select = ["b1"], at_s = 1, for_s = 1 }'
HEAD = '[campaign]\nname = "night"\nduration_s = 14\n'
REPLICAS = f"fault = [{CUT}]\n{HEAD}voters = 3\n[workload]\noperations_per_s = 3\n"
SENSORS = (
    f'fault = [{CUT}, {{ kind = "broker_refuse", at_s = 10, for_s = 2 }}]\n{HEAD}boards = 1\n'
    '[under_test]\nworks = { topic = "dev/{board}/reading" }\nevery_s = 3\nback_within_s = 10\n'
)


def reboot(bench, *options):
    inject_bench_failure(bench, "east", "reboot", "off", *options)
    time.sleep(4)  # as long as the gateway is away
    inject_bench_failure(bench, "east", "reboot", "on", *options)


def run_with_mishap(bench, home, text, cause_mishap, *, is_lasting=False):
    """Returns the verdict's document, and the texts of its mishaps. After a lasting one, no run can heal the bench."""
    with CampaignProcess(home, text, "--rig", bench.rig.source, "--trust-switches") as run:
        wait_until(lambda: run.count_faults_at_stage("healed"), "the first fault is over", 120.0)
        cause_mishap()
        completed = run.wait_for_exit(300.0)
    assert completed.returncode in (0, 3) and "may be broken" not in completed.stderr, (
        completed.stdout + completed.stderr
    )
    assert is_lasting or "not healed" not in completed.stderr, completed.stderr
    assert not active_link_faults(bench)
    document = json.loads((run.run_folder / "verdict.json").read_text())
    return document, "; ".join(mishap["text"] for mishap in document["mishaps"])


@pytest.mark.parametrize("options", [(), ("hub",)])
def test_own_firmware_gets_its_proxy_back(tmp_path, options):
    with bench_with_sensors(tmp_path, {"b1": "none"}) as bench:
        document, mishaps = run_with_mishap(bench, tmp_path / "user", SENSORS, lambda: reboot(bench, *options))
    assert "gateway east" in mishaps and "f02" not in document["judged"]["unjudged_faults"]


def test_replicas_lose_power_with_their_gateway(tmp_path):
    with NamespaceBench(tmp_path, {"east": BOARDS}) as bench:
        _, mishaps = run_with_mishap(bench, tmp_path / "user", REPLICAS, lambda: reboot(bench, "hub"))
    assert "b1, b2 and b3 lost power with it" in mishaps and "last heard" not in mishaps


def test_servers_outlast_their_gateway(tmp_path):
    with NamespaceBench(tmp_path / "lab", {"east": BOARDS}, computers=BOARDS) as bench:
        text = format_small_campaign(tmp_path / "user", faults=[CUT], duration_s=12)
        assert "gateway east" in run_with_mishap(bench, tmp_path / "user", text, lambda: reboot(bench))[1]


def test_swapped_ports_are_named(tmp_path):
    def swap_ports():
        one, two = (Path(bench.rig.board(name).port).name for name in ("b1", "b2"))
        for words in ("b1", "spare"), ("b2", one), ("b1", two):
            inject_bench_failure(bench, "east", "rename", *words)

    with NamespaceBench(tmp_path, {"east": BOARDS}) as bench:
        _, mishaps = run_with_mishap(bench, tmp_path / "user", REPLICAS, swap_ports, is_lasting=True)
    assert "the serial port of b1 was found to lead to b2" in mishaps


def test_restarted_proxy_gets_its_rules_again(tmp_path):
    with NamespaceBench(tmp_path, {"east": BOARDS}) as bench, closing(bench.open_lab()) as lab:
        link = lab.open_switches().link
        link.apply([LinkRule(id="r1", action="drop", sources=("b1",), targets=("b2",))])
        reboot(bench)
        with closing(open_gateway(bench.rig.gateways["east"])) as gateway:
            state = [lab.spec.links.control, "link", "state"]
            wait_until(lambda: "r1" in gateway.run(state).stdout, "the rule is back", 60.0)
        with pytest.raises(RigError, match="ended early"):
            link.counts(["r1"])


SERVER_CALLS = {
    'kind = "cut", for_s = 0.5': "power.off power.on power.state .heal",
    'kind = "reset"': "power.reset",
    'kind = "isolate", for_s = 0.5': "link.apply link.clear link.counts",
    'kind = "pause", for_s = 0.5': "conditions.pause conditions.paused",
}


@pytest.mark.parametrize(("for_s", "when"), [(0, "before"), (2, "after"), (inf, "before")])
@pytest.mark.parametrize(
    ("fault", "call"), [(one, call) for one, calls in SERVER_CALLS.items() for call in calls.split()]
)
def test_no_error_of_the_equipment_convicts_a_sound_server(tmp_path, fault, call, for_s, when):
    text = format_small_campaign(tmp_path, faults=[f'{{ {fault}, select = ["b3"], at_s = 0.2 }}'], limit_s=10)
    (tmp_path / "c.toml").write_text(text)
    rig = load_rig("virtual")
    run_plan, failures = plan(load_campaign(str(tmp_path / "c.toml")), rig, 1), []

    class BreakingSession(ServerSession):
        def start_watch(self):
            super().start_watch()
            error = RigError("no answer", definite=False)
            failures.append(break_operation(self.testbed, call.split("."), for_s, when, error))

    testbed = RunPart.of(run_plan.subject).create_testbed(rig, RunSetup(run_plan, tmp_path, None, quiet, None))
    BreakingSession(run_plan, rig, record := InMemoryRunRecorder(run_plan), testbed).run()
    document = check_history(record.history())
    assert failures[0] and document["verdict"] != "invalid", document["first"]
    assert any("no answer" in mishap["text"] for mishap in document["mishaps"])
    assert not list_processes_in(tmp_path)


def test_expired_rules_are_taken_back_after_a_break(tmp_path):
    by_proxy = LinkRule(id="r1", action="drop", sources=("b1",), targets=("b2",))
    by_firewall = LinkRule(id="r2", action="drop", sources=("b3",), targets=("*",))
    with NamespaceBench(tmp_path, {"east": BOARDS}) as bench, closing(bench.open_lab()) as lab:
        link, gateway = lab.open_switches().link, lab.gateways["east"]
        link.apply([by_proxy, by_firewall])
        inject_bench_failure(bench, "east", "sshd", "kill")
        time.sleep(lab.spec.links.lease_s + 1)
        inject_bench_failure(bench, "east", "sshd", "start")
        state = [lab.spec.links.control, "link", "state"]
        wait_until(lambda: "r1" in gateway.run(state).stdout and nftables_elements(lab), "the rules are back", 60.0)
        for rule in by_proxy, by_firewall:
            with pytest.raises(RigError, match="ended early"):
                link.counts([rule.id])
