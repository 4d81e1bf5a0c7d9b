"""An outage excuses the part of a silence that it covers, and one sign of work is no recovery."""

from __future__ import annotations

import pytest
from brownout.history.types import FaultStage
from brownout.verdicts import check_history
from outage_script import OutageScript


def recovery_verdict(script, ended_s=None):
    check = next(check for check in check_history(script.history(ended_s))["checks"] if check["name"] == "comes back")
    return check["verdict"], check["detail"]


def test_later_cut_does_not_excuse_hang():
    script = (
        OutageScript()
        .print_heartbeats("b1", 0, 6)
        .at(30)
        .power_off("b1")
        .at(30.3)
        .power_on("b1")
        .print_heartbeats("b1", 31, 36)
    )
    assert recovery_verdict(script) == ("invalid", "b1 did not work from 6.0 s to 30.0 s, and no fault explains that")


def test_hang_after_every_start_is_invalid():
    script = OutageScript().print_heartbeats("b1", 0, 1)
    for cut_s in (12, 24):
        script.at(cut_s).power_off("b1").at(cut_s + 0.5).power_on("b1").print_heartbeats("b1", cut_s + 1, cut_s + 2)
    assert recovery_verdict(script, 45)[0] == "invalid"


@pytest.mark.parametrize(("ended_s", "verdict"), [(3.5, "unknown"), (7, "unknown"), (25, "invalid")])
def test_single_work_event_is_not_recovery(ended_s, verdict):
    script = (
        OutageScript()
        .print_heartbeats("b1", 0, 2)
        .at(2)
        .power_off("b1")
        .at(2.3)
        .power_on("b1")
        .print_heartbeats("b1", 2.5, 2.5)
    )
    assert recovery_verdict(script, ended_s)[0] == verdict


@pytest.mark.parametrize(("resumed_s", "verdict"), [(7, "valid"), (7.5, "invalid")])
def test_startup_pause_must_end_before_deadline(resumed_s, verdict):
    script = (
        OutageScript()
        .print_heartbeats("b1", 0, 2)
        .at(2)
        .power_off("b1")
        .at(2.3)
        .power_on("b1")
        .print_heartbeats("b1", 2.5, 2.5)
    )
    assert recovery_verdict(script.print_heartbeats("b1", resumed_s, 12))[0] == verdict


def test_short_pause_after_recovery_is_invalid():
    script = OutageScript(back_within_s=30.0).print_heartbeats("b1", 0, 2).at(2).power_off("b1").at(3).power_on("b1")
    assert recovery_verdict(script.print_heartbeats("b1", 3.5, 10).print_heartbeats("b1", 20, 40))[0] == "invalid"


@pytest.mark.parametrize(("proof_stage", "outage_count"), [(FaultStage.PROVEN, 1), (FaultStage.UNPROVEN, 0)])
def test_unproven_outage_is_not_counted(proof_stage, outage_count):
    script = OutageScript(works=("topic", "{board}/up"), alone=None)
    for second in range(20):
        script.at(second)
        if second in (2, 3):
            (script.power_off if second == 2 else script.power_on)("b1")
        elif second in (9, 12):
            script.set_network(second == 12, "b1", proof=proof_stage)
        elif second not in (10, 11):
            script.observer.on_mqtt_message("b1/up", b"")
    report = check_history(script.history())
    check = next(check for check in report["checks"] if check["name"] == "comes back")
    assert (check["metrics"]["power"], check["metrics"]["network"]) == (1, outage_count)
    assert ("no outage of the network was judged" in report["provisions"][0]["why"]) != bool(outage_count)


def test_network_outage_counts_only_if_work_stops():
    script = OutageScript(works=("http", "http://{address}/"), alone=None).at(0)
    for step in range(60):
        if step in (8, 12):
            (script.power_off if step == 8 else script.power_on)("b1")
        elif step in (30, 42):
            script.set_network(step == 42, "b1")
        if not 8 <= step <= 12:
            script.observer.record_probe_answer("b1", "works")
        script.at((step + 1) / 4)
    assert recovery_verdict(script) == (
        "valid",
        "1 power cut on 1 board, recovered within 0.2 s; the run tested up to 3 s without a network",
    )
