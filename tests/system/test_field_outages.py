"""Each network outage of the field, against a real client library: a board with the bug beside its sound twin."""

from __future__ import annotations

import io
import shlex
import sys
from pathlib import Path

import pytest
from brownout.config.campaign.file import load_campaign
from cli_runner import run_brownout_json, run_in_process
from slow_host import findings_by_check

pytestmark = [pytest.mark.system, pytest.mark.rest]

DEVICES = Path(__file__).parent / "devices"
PAHO_COMMAND = shlex.join([sys.executable, str(DEVICES / "paho_device.py")]) + " {host} {port} {name}"
CAMPAIGN = """
[campaign]
name = "field"
duration_s = {duration_s}
boards = {boards}
[under_test]
works = {{ topic = "dev/{{board}}/reading" }}
every_s = 1.5
back_within_s = 7
{settings}
"""
ASK = 'ask = { every_s = 0.5, text = "{count}", topic = "dev/{board}/set" }'
WIFI_SETTINGS = f"""program = "{DEVICES / "wifi"}"
files = {{ "settings.json" = '{{"host": "{{host}}", "port": {{port}}, "name": "{{board}}", "gives_up": "b2"}}' }}"""
BLACKOUT = 'kind = "blackout"\nfor_s = 1'
# The bug -> its faults, the check that finds it, and what that says.
CASES = {
    "never-pings": (['kind = "isolate"\nselect = "all"\nfor_s = 2'], "comes back", "did not notice a dead connection"),
    "refused-at-boot": (['kind = "broker_kill"\nfor_s = 6', BLACKOUT], "comes back", "whose port refused it"),
    "timeout-at-boot": (['kind = "broker_off"\nfor_s = 8', BLACKOUT], "comes back", "whose port did not answer"),
    "wifi-at-boot": (['kind = "roaming"\nfor_s = 6', BLACKOUT], "comes back", "booted before its access point"),
    "takes-refusal-as-final": (['kind = "broker_refuse"\nfor_s = 1'], "comes back", "refused its login"),
    "trusts-its-session": (['kind = "broker_kill"\nfor_s = 1'], "still listens", "the broker lost its sessions"),
    "subscribes-once": (['kind = "roaming"\nfor_s = 2'], "still listens", "without a subscription to dev/b2/set"),
    "says-online-once": (['kind = "broker_refuse"\nfor_s = 1'], "presence", "stayed 'offline' on dev/b2/status"),
    "obeys-retained": (
        ['kind = "retained_command"\ntopic = "dev/{board}/restart"\ntext = "1"\nfor_s = 8', BLACKOUT],
        "retained",
        "each time after the retained command on dev/b2/restart",
    ),
    "resets-on-flicker": (
        ['kind = "power_flap"\nselect = "all"\ntimes = 5\nperiod_s = 3'],
        "remembers",
        "the mains flickered",
    ),
}


def run_campaign(folder, command, faults, *, settings=ASK, boards=2):
    """command: empty for MicroPython. Returns the verdict, and its checks by name."""
    fault_tables = "".join(f"[[fault]]\nat_s = 3\n{fault}\n" for fault in faults)
    (folder / "field.toml").write_text(CAMPAIGN.format(duration_s=11, boards=boards, settings=settings) + fault_tables)
    (folder / "rig.toml").write_text(f"[virtual]\nrun = '{command}'\n")
    verdict = run_brownout_json(folder, "run", "field.toml", "--rig", "rig.toml" if command else "sim", "--seed", "1")
    return verdict, {check["name"]: check for check in verdict["checks"]}


@pytest.mark.long
@pytest.mark.parametrize("bug", CASES)
def test_faulty_board_is_blamed_and_its_twin_is_not(tmp_path, bug):
    faults, check_name, reason = CASES[bug]
    if bug == "wifi-at-boot":
        _verdict, checks = run_campaign(tmp_path, "", faults, settings=WIFI_SETTINGS)
    else:
        _verdict, checks = run_campaign(tmp_path, f"{PAHO_COMMAND} {bug} b2", faults)
    findings = findings_by_check(checks.values())
    assert checks[check_name]["verdict"] == "invalid", findings
    assert reason in checks[check_name]["detail"]
    assert all(detail.startswith("b2 ") for details in findings.values() for detail in details), findings
    if bug != "obeys-retained":  # which makes no outage without the blackout
        assert checks["comes back"]["metrics"]["survived"] >= 1


@pytest.mark.long
@pytest.mark.parametrize(("bug", "expected_verdict"), [("lockstep", "invalid"), ("none", "valid")])
def test_fleet_must_not_retry_in_lockstep(tmp_path, bug, expected_verdict):
    faults, settings = ['kind = "broker_refuse"\nfor_s = 4'], f"{ASK}\nstaggered = true"
    verdict, checks = run_campaign(tmp_path, f"{PAHO_COMMAND} {bug}", faults, settings=settings, boards=4)
    assert verdict["verdict"] == expected_verdict, checks
    assert ("4 boards retry in lockstep" in checks["reconnects"]["detail"]) == (bug == "lockstep")
    assert any("lockstep" in reason for reason in verdict["provisions"][2]["why"]) == (bug == "lockstep")
    assert checks["still listens"]["tested"]
    assert checks["presence"]["tested"]


@pytest.mark.long
def test_answer_may_be_the_only_sign_of_work(tmp_path):
    (tmp_path / "rig.toml").write_text(f"[virtual]\nrun = '{PAHO_COMMAND} none'\n")
    campaign = CAMPAIGN.format(duration_s=2, boards=1, settings=ASK).replace("/reading", "/state")
    (tmp_path / "field.toml").write_text(f'{campaign}[[fault]]\nkind = "cycle"\nat_s = 1\n')
    assert run_brownout_json(tmp_path, "run", "field.toml", "--rig", "rig.toml")["verdict"] == "valid"


def write_default_campaign(folder, monkeypatch, *options, listen_s=8):
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    result = run_in_process("new", "outage", *options, "--listen", str(listen_s), folder=folder)
    assert result.returncode == 0, result.stderr
    return load_campaign(str(folder / "outage.toml")), result.stderr


@pytest.mark.long
def test_new_outage_plans_every_outage_and_offers_topics(tmp_path, monkeypatch):
    campaign, questions = write_default_campaign(
        tmp_path, monkeypatch, "--run", f"{PAHO_COMMAND} none", "--boards", "2", listen_s=16
    )
    assert {"isolate", "broker_kill", "broker_off", "broker_refuse", "power_flap"} <= {*campaign.kinds}
    assert campaign.under_test.by_kind
    assert not campaign.under_test.staggered  # two boards cannot show a lockstep
    assert "dev/{board}/set" in questions and "dev/{board}/restart" in questions
    assert campaign.under_test.ask is None and "retained_command" not in campaign.kinds  # nobody has named a topic
    assert "a board gets 120 s to notice a dead connection" in questions


def test_new_outage_takes_wifi_from_micropython_programs(tmp_path, monkeypatch):
    campaign, _questions = write_default_campaign(tmp_path, monkeypatch, "--program", str(DEVICES / "wifi"))
    assert "roaming" in campaign.kinds
    assert campaign.under_test.ask is None
    assert Path(campaign.under_test.program).resolve() == (DEVICES / "wifi").resolve()


@pytest.mark.long
def test_sound_device_passes_the_default_campaign(tmp_path, monkeypatch):
    write_default_campaign(tmp_path, monkeypatch, "--run", f"{PAHO_COMMAND} none", "--boards", "3")
    verdict = run_brownout_json(tmp_path, "run", "outage.toml", "--rig", "rig.toml", "--seed", "1")
    assert verdict["verdict"] == "valid", [check for check in verdict["checks"] if check["verdict"] != "valid"]
    untested = {check["name"] for check in verdict["checks"] if not check["tested"]}
    assert untested <= {"reset reasons", "still listens", "retained"}  # the last two need a topic


@pytest.mark.long
def test_refusal_outlasts_a_kill_of_the_broker_inside_it(tmp_path):
    faults = ['kind = "broker_refuse"\nfor_s = 5', 'kind = "broker_kill"\nfor_s = 1\njitter_s = 3']
    _verdict, checks = run_campaign(tmp_path, f"{PAHO_COMMAND} none", faults)
    assert checks["faults"]["verdict"] == "valid", checks["faults"]["detail"]
