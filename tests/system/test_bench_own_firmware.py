"""Users' own firmware on the mock bench gets the faults, the checks and the verdicts that it gets at a desk."""

from __future__ import annotations

import io
import subprocess
import sys

import pytest
from brownout.config.campaign.file import load_campaign
from cli_runner import run_brownout, run_brownout_json
from namespace_bench import TIMEOUT_S, NamespaceBench
from sensor_bench import bench_with_sensors
from slow_host import findings_by_check

pytestmark = pytest.mark.system
# The bug -> the check that finds it, and what that says.
FINDINGS = {
    "keep-alive-0": ("comes back", "dead connection"),
    "gives-up-at-boot": ("comes back", "it booted before its broker"),
    "subscribes-once": ("still listens", "without a subscription"),
}
ASK = 'ask = { every_s = 1, text = "{count}", topic = "dev/{board}/set" }'
CAMPAIGN = """
fault = [
    { kind = "delay", ms = 300, at_s = 1, for_s = 3 },
    { kind = "loss", percent = 50, at_s = 5, for_s = 4 },
    { kind = "broker_refuse", at_s = 10, for_s = 2 },
]
[campaign]
name = "short"
duration_s = 14
boards = 2
[under_test]
works = { topic = "dev/{board}/reading" }
ask = { every_s = 1, text = "{count}", topic = "dev/{board}/set" }
every_s = 3
back_within_s = 10
"""


def run_campaign(folder, file):
    """Returns the verdict, and the checks by name."""
    document = run_brownout_json(folder, "run", file, "--seed", "1")
    return document["verdict"], {check["name"]: check for check in document["checks"]}


@pytest.mark.long
def test_own_topics_are_heard_and_link_faults_are_proven(tmp_path, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    with bench_with_sensors(tmp_path, {"b1": "none", "b2": "subscribes-once"}):
        run_brownout("new", "outage", "--listen", "6", code=0, folder=tmp_path)
        proposed = load_campaign(str(tmp_path / "outage.toml"))
        assert (proposed.under_test.works, proposed.under_test.alone) == (("topic", "dev/{board}/reading"), None)
        assert {"isolate", "broker_kill", "broker_refuse"} <= {*proposed.kinds}

        (tmp_path / "short.toml").write_text(CAMPAIGN)
        _verdict, checks = run_campaign(tmp_path, "short.toml")
        findings = findings_by_check(checks.values())
        assert list(findings) == ["still listens"], findings
        assert all(detail.startswith("b2 ") for detail in findings["still listens"]), findings


@pytest.mark.long
def test_lost_subscription_is_seen_without_a_message_to_the_board(tmp_path):
    faults = """fault = [
        { kind = "broker_refuse", reason = "closed", at_s = 3, for_s = 1 },
        { kind = "broker_refuse", reason = "closed afterwards", at_s = 6, for_s = 1 },
        { kind = "broker_drop", way = "closed", times = 1, at_s = 9, for_s = 1 },
    ]
    """
    (tmp_path / "short.toml").write_text(faults + CAMPAIGN[CAMPAIGN.index("[campaign]") :].replace(ASK, ""))
    with bench_with_sensors(tmp_path, {"b1": "none", "b2": "subscribes-once"}):
        verdict, checks = run_campaign(tmp_path, "short.toml")
    findings = findings_by_check(checks.values())
    assert (verdict, list(findings), checks["faults"]["metrics"]["proven"]) == ("invalid", ["still listens"], 3), (
        findings
    )
    assert all(text.startswith("b2 ") and "subscription to dev/b2/" in text for text in findings["still listens"]), (
        findings
    )


@pytest.mark.long
def test_brownouts_own_firmware_is_pointed_out(tmp_path):
    with NamespaceBench(tmp_path, {"east": ["b1", "b2"]}):
        run_brownout("flash", code=0, folder=tmp_path)
        (tmp_path / "short.toml").write_text(CAMPAIGN.replace("back_within_s = 10", "back_within_s = 3"))
        for command in (("run", "short.toml"), ("new", "outage", "--listen", "4")):
            assert "Brownout's firmware runs on b1, b2" in run_brownout(*command, code=4, folder=tmp_path).stderr


@pytest.mark.long
@pytest.mark.minutes
@pytest.mark.timeout(2400)  # a faulty device takes up to twenty minutes
@pytest.mark.parametrize("bug", ["none", *FINDINGS])
def test_default_campaign_tells_sound_from_faulty(tmp_path, monkeypatch, bug):
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    with bench_with_sensors(tmp_path, {"b1": bug}):
        run_brownout("new", "outage", code=0, folder=tmp_path)

        # A real device gets commands only on a topic that the user has named.
        campaign = tmp_path / "outage.toml"
        assert load_campaign(str(campaign)).under_test.ask is None
        campaign.write_text(campaign.read_text().replace("\n[under_test]\n", f"\n[under_test]\n{ASK}\n"))
        verdict, checks = run_campaign(tmp_path, "outage.toml")
    failures = {name: check for name, check in checks.items() if check["verdict"] != "valid"}
    assert verdict == ("valid" if bug == "none" else "invalid"), failures
    if bug in FINDINGS:
        check_name, reason = FINDINGS[bug]
        assert any(reason in finding["detail"] for finding in checks[check_name]["findings"]), failures


def test_split_of_boards_that_use_no_broker_is_refused(tmp_path):
    (tmp_path / "main.py").write_text("import time\nwhile True:\n    print('alive')\n    time.sleep(0.2)\n")
    (tmp_path / "split.toml").write_text(
        'fault = [{ kind = "split", shape = "halves", at_s = 1, for_s = 2 }]\n'
        '[campaign]\nname = "radio"\nduration_s = 4\nboards = 2\n'
        '[under_test]\nworks = { line = "alive" }\nback_within_s = 5\n'
    )
    with NamespaceBench(tmp_path, {"east": ["b1", "b2"]}) as bench:
        for board in bench.rig.boards:
            mpremote = [sys.executable, "-m", "mpremote", "connect", board.port, "resume"]
            subprocess.run([*mpremote, "cp", "main.py", ":"], cwd=tmp_path, check=True, timeout=TIMEOUT_S)
        assert "only at its MQTT broker" in run_brownout("run", "split.toml", code=4, folder=tmp_path).stderr
