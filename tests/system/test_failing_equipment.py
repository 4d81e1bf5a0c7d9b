"""Equipment fails in real time: on the slow mock bench, and in the operations that the simulator does not have."""

import json

import pytest
from brownout import load_campaign, load_rig, run
from brownout.errors import RigError
from brownout.hardware.flashing.journal_at_prompt import JournalAtPrompt
from brownout.labs.virtual.switches import VirtualBrokerSwitch, VirtualConditions
from brownout.labs.watched_rig import WatchedRig
from brownout.subjects.own_firmware.lab.testbed import BlackBoxTestbed
from campaign_process import CampaignProcess
from mqtt_helpers import wait_until
from namespace_bench import NamespaceBench
from tutorial_bench import set_up_as_in_tutorial

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.needs("mosquitto"), pytest.mark.timeout(400)]

BOARDS = ["b1", "b2", "b3"]
TOLERANT = '[checks]\nunjudged_faults_percent = 50\nlost_boards_at_most = "minority"\n'
CUTS = """
fault = [
    { kind = "cut", select = ["b2"], at_s = 1, for_s = 2 },
    { kind = "cut", select = ["b1"], at_s = 6, for_s = 2 },
    { kind = "cut", select = ["b2"], at_s = 11, for_s = 2 },
]
[campaign]
name = "night"
duration_s = 15
voters = 3
[workload]
operations_per_s = 3
"""
# What the hub's tool does with a command for the port of b1, from the second fault on.
FAILS_ONCE = 'mkdir "$HERE/failed" 2> /dev/null && { echo "no answer" >&2; exit 1; }'
IGNORES_ONCE = 'mkdir "$HERE/failed" 2> /dev/null && exit 0'
FAILS_FOR_GOOD = 'echo "no answer" >&2; exit 1'


def spoil_hub(bench, home, action, misbehaviour):
    gateway = bench.folder / "gateways" / "east"
    (gateway / "real").mkdir()
    (gateway / "bin" / "uhubctl").rename(gateway / "real" / "uhubctl")
    (gateway / "bin" / "uhubctl").write_text(
        f'#!/bin/sh\nHERE={home}\ncase " $* " in *" -p 1 -a {action} "*)\n'
        f'if grep -qs f02 "$HERE"/runs/*/faults.jsonl; then {misbehaviour}; fi\nesac\n'
        f'exec {gateway}/real/uhubctl "$@"\n'
    )
    (gateway / "bin" / "uhubctl").chmod(0o755)


@pytest.mark.parametrize(
    ("action", "misbehaviour", "allowances", "verdict", "lost_boards"),
    [
        ("off", FAILS_ONCE, "", "valid", []),
        ("on", IGNORES_ONCE, "", "valid", []),
        ("on", FAILS_FOR_GOOD, TOLERANT, "valid", ["b1"]),
        ("on", FAILS_FOR_GOOD, "", "unknown", ["b1"]),
    ],
    ids=["fails-once", "ignores-once", "dead-outlet", "dead-outlet-not-allowed"],
)
def test_hub_of_slow_bench_fails(tmp_path, action, misbehaviour, allowances, verdict, lost_boards):
    home, notify = tmp_path / "user", 'echo "$BROWNOUT_FOUND" >> notices'
    # News are printed only while the campaign lasts, and a busy machine delays them.
    text = CUTS.replace("duration_s = 15", "duration_s = 45") + allowances
    with NamespaceBench(tmp_path / "lab", {"east": BOARDS}, instant=False) as bench:
        spoil_hub(bench, home, action, misbehaviour)
        with CampaignProcess(home, text, "--rig", bench.rig.source, "--notify", notify) as campaign:
            if verdict == "unknown":  # the notice comes while the run is still going on
                notices = home / "notices"
                wait_until(lambda: notices.exists() and "quarantined" in notices.read_text(), "a notice", 200.0)
                assert campaign.process.poll() is None
            completed = campaign.wait_for_exit(300.0)
    document = json.loads((campaign.run_folder / "verdict.json").read_text())
    assert (document["verdict"], document["judged"]["lost_boards"]) == (verdict, lost_boards), completed.stdout
    assert "the equipment failed in f02" in completed.stderr
    assert ("can no longer end valid" in completed.stderr) == (verdict == "unknown")


def fail_once(monkeypatch, owner, name, when):
    sound_call, calls = getattr(owner, name), []

    def call(*arguments, **options):
        calls.append(arguments)
        if len(calls) > 1:
            return sound_call(*arguments, **options)
        if when == "after":
            sound_call(*arguments, **options)
        raise RigError("no answer", definite=False)

    monkeypatch.setattr(owner, name, call)


def assert_error_cost_at_most_its_fault(result):
    assert result.document["verdict"] != "invalid", result.document["first"]
    assert any("no answer" in mishap["text"] for mishap in result.document["mishaps"])
    assert result.document["judged"]["faults"] >= 1
    assert result.document["judged"]["lost_boards"] == []


SENSOR = r"""import socket, time
while True:
    link = socket.socket()
    try:
        link.settimeout(1)
        link.connect(socket.getaddrinfo("broker.example", 1883)[0][-1])
        link.write(b"\x10\x10\0\4MQTT\4\2\x0e\x10\0\4shed")
        while link.read(4) == b"\x20\2\0\0":
            while True:
                link.write(b"\x30\x10\0\x0cshed/degrees21\xc0\0")
                if not link.read(2):
                    raise OSError
                time.sleep(0.3)
    except OSError:
        pass
    link.close()
    time.sleep(0.3)
"""


@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize(
    ("owner", "name", "fault"),
    [
        (VirtualBrokerSwitch, "switch_off", 'kind = "broker_off"'),
        (VirtualBrokerSwitch, "refuse_logins", 'kind = "broker_refuse"'),
        (VirtualBrokerSwitch, "drop_connections", 'kind = "broker_drop", times = 2'),
        (BlackBoxTestbed, "publish_retained_command", 'kind = "retained_command", topic = "shed/do", text = "1"'),
        (VirtualConditions, "set_uptime", 'kind = "uptime", counter = "ticks_ms"'),
        (VirtualConditions, "uptimes_us", 'kind = "uptime", counter = "ticks_ms"'),
    ],
    ids=lambda value: value if isinstance(value, str) and value.isidentifier() else "",
)
def test_operation_of_outage_test_fails(tmp_path, monkeypatch, owner, name, fault, when):
    (tmp_path / "sensor").mkdir()
    (tmp_path / "sensor" / "main.py").write_text(SENSOR)
    (tmp_path / "c.toml").write_text(
        f'fault = [{{ {fault}, at_s = 1, for_s = 1.5 }}, {{ kind = "cut", at_s = 6, for_s = 1 }}]\n'
        '[campaign]\nname = "c"\nduration_s = 9\nboards = 1\n'
        '[under_test]\nprogram = "sensor"\nworks = { topic = "shed/degrees" }\nevery_s = 2\nback_within_s = 6\n'
    )
    fail_once(monkeypatch, owner, name, when)
    campaign = load_campaign(str(tmp_path / "c.toml"))
    assert_error_cost_at_most_its_fault(run(campaign, load_rig("virtual"), 1, tmp_path / "runs"))


@pytest.mark.parametrize(
    ("owner", "name", "kind", "when"),
    [
        (WatchedRig, "open_journal", "wipe", "before"),
        (WatchedRig, "resume_listening", "wipe", "before"),
        (JournalAtPrompt, "wipe", "wipe", "after"),
        (JournalAtPrompt, "read_headers", "bitrot", "before"),
        (JournalAtPrompt, "flip", "bitrot", "after"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_operation_at_a_boards_prompt_fails(tmp_path, monkeypatch, owner, name, kind, when):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))  # it has the user's SSH key
    (tmp_path / "c.toml").write_text(
        f'fault = [{{ kind = "{kind}", select = ["b2"], at_s = 2 }}, {{ kind = "cycle", select = ["b2"], at_s = 8 }}]\n'
        '[campaign]\nname = "c"\nvoters = 3\nduration_s = 11\nprotocols = ["membership", "vote", "recovery"]\n'
        f"[workload]\noperations_per_s = 5\n{TOLERANT}"
    )
    with NamespaceBench(tmp_path, {"east": BOARDS}, bare=True):
        rig = set_up_as_in_tutorial(tmp_path)
        fail_once(monkeypatch, owner, name, when)
        assert_error_cost_at_most_its_fault(run(load_campaign(str(tmp_path / "c.toml")), rig, 1, tmp_path / "runs"))
