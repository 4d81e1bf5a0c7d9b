"""The checks on what a board does at its broker, in the cases that the model of devices does not generate."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from random import Random

import pytest
from brownout import checkers, verdicts
from brownout.config.campaign.under_test import PeriodicRequest
from brownout.history.types import FaultStage
from brownout.subjects.own_firmware.checks import provisions
from outage_script import OutageScript

ASK = PeriodicRequest(0.5, "{count}", "dev/{board}/set")
NEW_CHECKS = ("still listens", "presence", "retained")


def run_checks(script, **manifest):
    history = script.history()
    history.manifest.update(manifest)
    return {check.name: check for check in checkers.run_checks(history)}


def log_in(script, board="b1", keep_alive_s=10, will_topic=""):
    script.report_link_event(board, "attempt")
    fields = {"keep_alive_s": keep_alive_s, "will_topic": will_topic, "will_text": "offline"}
    return script.report_link_event(board, "mqtt_login", accepted=True, **fields)


def script_requests(publish, *, until_s=40, outage_s=(10, 12)):
    """Asks twice a second around one outage. publish(count, is_after_outage) returns the topics and payloads."""
    script = OutageScript(ask=ASK)
    log_in(script.print_lines("b1", "sent"))
    for count in range(1, 2 * until_s):
        at_s = count / 2
        if at_s in outage_s:
            script.at(at_s - 0.01).set_network(at_s == outage_s[1], "b1")
        script.at(at_s).observer.record_sent_request("b1", str(count), count)
        script.at(at_s + 0.3).print_lines("b1", "sent")
        for topic, payload in () if outage_s[0] <= at_s < outage_s[1] else publish(count, at_s >= outage_s[1]):
            script.observer.on_mqtt_message(topic, payload.encode())
    return script


def test_checks_without_evidence_are_not_tested():
    checks = run_checks(script_requests(lambda _count, _is_after: []))
    assert [checks[name].tested for name in NEW_CHECKS[1:]] == [False] * 2
    assert checks["still listens"].verdict == "unknown"  # the campaign has asked for it


@pytest.mark.parametrize(
    "publish",
    [
        lambda _count, _is_after: [("dev/b1/reading", "2.3 of 4, 5")],  # constants that were once counts
        lambda count, is_after: [("dev/b1/uptime", str(count - 30 * is_after))],  # a counter that kept step
    ],
)
def test_own_numbers_are_not_taken_for_answers(publish):
    check = run_checks(script_requests(publish))["still listens"]
    assert check.verdict == "unknown" and "no board was seen to answer" in check.detail


@pytest.mark.parametrize(("is_deaf", "verdict"), [(False, "valid"), (True, "invalid")])
def test_periodic_state_must_show_a_new_request(is_deaf, verdict):
    def publish(count, is_after):
        return [("dev/b1/state", f'{{"target": {19 if is_deaf and is_after else count}, "rssi": -{1000 + count}}}')]

    check = run_checks(script_requests(publish))["still listens"]
    assert (check.verdict, check.tested) == (verdict, True)


def test_run_that_ends_before_an_answer_is_unknown():
    script = script_requests(lambda count, is_after: [] if is_after else [("dev/b1/state", str(count))], until_s=14)
    assert run_checks(script)["still listens"].verdict == "unknown"


def test_will_is_no_sign_of_work_and_may_come_late():
    script = OutageScript(works=("topic", "dev/{board}/status"), alone=None, every_s=60.0)
    script.observer.on_mqtt_message("dev/b1/status", b"online")
    log_in(script, will_topic="dev/b1/status").report_link_event(
        "b1", "mqtt_online", topic="dev/b1/status", text="online"
    )
    script.at(5).observer.on_mqtt_message("dev/b1/status", b"offline")
    assert [event.received_ns for event in script.events if event.kind == "works"] == [0]
    assert "the will of an old connection" in run_checks(script.at(200))["presence"].detail


def test_dead_connection_is_found_although_the_console_goes_on():
    script = OutageScript()
    log_in(script.print_heartbeats("b1", 0, 5))
    script.set_network(False, "b1", cause="isolated").report_link_event(
        "b1", "mqtt_cut", for_good=True, keep_alive_s=10
    )
    script.print_heartbeats("b1", 5, 8).set_network(True, "b1", cause="isolated").print_heartbeats("b1", 8, 27)
    script.observer.on_link_events([])
    check = run_checks(script.print_heartbeats("b1", 27, 150))["reconnects"]
    assert check.verdict == "invalid"
    assert "b1 did not notice a dead connection in 142 s, from 5.0 s; usual cause: it does not ping" in check.detail


@pytest.mark.parametrize(("request_period_s", "verdict"), [(10, "valid"), (1, "unknown")])
def test_only_commands_to_restart_explain_restarts(request_period_s, verdict):
    script = OutageScript(ask=ASK)
    script.print_lines("b1", "rst:0x1 (POWERON_RESET),boot:0x13 (SPI_FAST_FLASH_BOOT)").print_heartbeats("b1", 0, 3)
    script.set_network(False, "b1").at(3.1).power_off("b1").at(3.2).power_on("b1").set_network(True, "b1")
    script.faults[:] = [record for record in script.faults if record.kind == "cut"]
    for second in range(4, 60):
        if second % request_period_s == 0:
            script.at(second).observer.record_sent_request("b1", "restart", second)
        if second % 10 == 0 or second == 4:
            script.at(second + 0.1).print_lines("b1", "rst:0xc (SW_CPU_RESET),boot:0x13 (SPI_FAST_FLASH_BOOT)")
        script.at(second + 0.5).print_lines("b1", "sent")
    assert run_checks(script)["comes back"].verdict == verdict


def script_fleet(board_count, next_delay_s, *, sees_refused_attempts, **settings):
    """The broker is killed from 5 to 11.3 s."""
    script = OutageScript(board_count, **settings)
    for board in script.board_names:
        log_in(script.at(0).print_heartbeats(board, 0, 30).at(0), board)
    script.at(5).set_network(False, *script.board_names).at(11.3).set_network(True, *script.board_names)
    script.faults[:] = [replace(record, kind="broker_kill") for record in script.faults]
    assert script.faults[-1].stage is FaultStage.HEALED
    for board in script.board_names:
        at_s = 5.0
        while (at_s := at_s + next_delay_s()) < 11.3:
            if sees_refused_attempts:
                script.at(at_s).report_link_event(board, "attempt")
        log_in(script.at(at_s), board)
    return script.at(30)


@pytest.mark.long
@pytest.mark.parametrize("sees_refused_attempts", [True, False])
def test_lockstep_is_told_from_random_delays(sees_refused_attempts):
    for seed in range(40):
        random = Random(seed)
        for (low_s, high_s), is_lockstep in {(1, 1.01): True, (0.6, 2.5): False, (0.25, 0.5): False}.items():
            script = script_fleet(8, lambda: random.uniform(low_s, high_s), sees_refused_attempts=sees_refused_attempts)  # noqa: B023
            assert run_checks(script)["reconnects"].metrics["lockstep"] == is_lockstep, (seed, low_s)


@pytest.mark.parametrize(("staggered", "verdict"), [(False, "valid"), (True, "invalid")])
def test_lockstep_is_never_shown_as_orderly(staggered, verdict):
    checks = run_checks(script_fleet(3, lambda: 1, sees_refused_attempts=True, staggered=staggered))
    assert checks["reconnects"].verdict == verdict
    assert "lockstep" in " ".join(provisions.build_provision_rows([*checks.values()])[2]["why"])


@pytest.mark.parametrize("board_count", [1, 2, 3, 5])
@pytest.mark.parametrize("delay_s", [1, 4, 7])
@pytest.mark.parametrize("jitter", [0, 0.5])
def test_staggered_passes_only_boards_that_were_seen_apart(board_count, delay_s, jitter):
    next_delay_s = partial(Random(1).uniform, delay_s * (1 - jitter), delay_s)
    script = script_fleet(board_count, next_delay_s, sees_refused_attempts=True, staggered=True)
    check = next(one for one in verdicts.check_history(script.history())["checks"] if one["name"] == "reconnects")
    assert (check["verdict"] == "valid") == (board_count > 1 and jitter > 0)


def test_unseen_retries_do_not_show_order():
    checks = run_checks(script_fleet(1, lambda: 0.01, sees_refused_attempts=False), counts_syns=False)
    assert "takes root or CAP_NET_RAW" in checks["reconnects"].detail
    assert "attempts to connect were not counted" in provisions.build_provision_rows([*checks.values()])[2]["why"]


@pytest.mark.parametrize(("has_tried", "verdict"), [(True, "valid"), (False, "unknown")])
def test_starved_board_may_have_booted_after_its_broker(has_tried, verdict):
    script = OutageScript()
    log_in(script.print_heartbeats("b1", 0, 5)).set_network(False, "b1").power_off("b1").at(6).power_on("b1")
    script.faults[:] = [replace(record, id=record.kind) for record in script.faults]
    script.at(9).print_lines("b1", "sent")
    if has_tried:
        script.report_link_event("b1", "attempt")
    script.at(10).set_network(True, "b1").faults[-1] = replace(script.faults[-1], id="isolate")
    log_in(script.at(10.2)).print_heartbeats("b1", 10.5, 20)
    assert run_checks(script)["comes back"].verdict == "valid"
    assert run_checks(script, processor={"spells": [[6e9, 9e9, 90]]})["comes back"].verdict == verdict


@pytest.mark.parametrize(("obeys_retained", "verdict"), [(False, "valid"), (True, "invalid")])
def test_restart_is_put_down_to_the_latest_command(obeys_retained, verdict):
    script = OutageScript(ask=replace(ASK, retain=True))
    for at_s in range(0, 20, 4):
        script.at(at_s).print_lines("b1", "rst:0xc (SW_CPU_RESET),boot:0x13 (SPI_FAST_FLASH_BOOT)", "sent")
        script.at(at_s + 1).report_link_event("b1", "mqtt_delivery", topic="dev/b1/set", retained=True)
        if not obeys_retained:
            script.at(at_s + 3).report_link_event("b1", "mqtt_delivery", topic="dev/b1/set", retained=False)
    check = run_checks(script)["retained"]
    assert (check.verdict, check.tested) == (verdict, True)


@pytest.mark.parametrize(
    ("send_times_s", "advice"),
    [
        (
            (6,),
            "without a timeout; to fix: set the timeout before each wait, since umqtt's wait_msg",
        ),
        ((6, 20, 60, 110), "goes on although no answer comes; to fix: note when the broker was last heard"),
        ((), "it pings, but waits for the answer without a timeout, or does not miss it"),
    ],
)
def test_program_that_pings_is_told_what_is_still_missing(send_times_s, advice):
    script = OutageScript()
    log_in(script.print_heartbeats("b1", 0, 5)).report_link_event("b1", "mqtt_ping")
    script.set_network(False, "b1", cause="isolated")
    script.report_link_event("b1", "mqtt_cut", for_good=True, keep_alive_s=10)
    for second in range(5, 150):
        script.print_heartbeats("b1", second, second + 0.5).observer.on_link_events([])
        if second == 8:
            script.set_network(True, "b1", cause="isolated")
        if second in send_times_s:
            script.report_link_event("b1", "mqtt_unanswered" if second == 6 else "mqtt_still_sending")
    detail = run_checks(script)["reconnects"].detail
    assert advice in detail and "docs/guides/own-firmware.md" in detail and "ping, and reconnect" not in detail


def test_program_that_retries_is_not_told_to_retry():
    script = log_in(OutageScript(alone=None).print_heartbeats("b1", 0, 5))
    script.set_network(False, "b1").at(8).set_network(True, "b1")
    for second in range(9, 30):
        script.at(second).report_link_event("b1", "attempt")
    assert "its attempts end before they log in" in run_checks(script)["comes back"].detail


def log_memory(lost_by_login, lost_per_s=0):
    """A login each second, with the noise of a conservative collector."""
    random = Random(1)
    logins = [
        (1000 * count, 200_000 - lost_by_login(count) - lost_per_s * count - random.choice((0, 0, 96, 640)))
        for count in range(26)
    ]
    return {"b1": {"logins": logins, "longest_connection": (10_000, 10 * lost_per_s)}}


@pytest.mark.parametrize(
    ("memory", "verdict"),
    [
        (log_memory(lambda count: 1024 * count), "invalid"),
        (log_memory(lambda count: 500 * count, lost_per_s=300), "invalid"),
        (log_memory(lambda count: 3000 * (count // 3)), "invalid"),
        (log_memory(lambda count: 0), "valid"),
        (log_memory(lambda count: 2000 * min(count, 10)), "valid"),  # a list of the last ten errors
        (log_memory(lambda count: 0, lost_per_s=800), "valid"),  # a buffer of readings that is filling
    ],
)
def test_memory_that_falls_with_each_reconnect_is_a_finding(memory, verdict):
    check = run_checks(log_in(OutageScript().print_heartbeats("b1", 0, 30)), memory=memory)["reconnects"]
    assert (check.verdict, "fell with each reconnect" in check.detail) == (verdict, verdict == "invalid")


@pytest.mark.parametrize(("has_broker", "verdict"), [(False, "unknown"), (True, "valid")])
def test_imitated_link_alone_makes_no_run_valid(has_broker, verdict):
    script = OutageScript().print_heartbeats("b1", 0, 30)
    check = run_checks(log_in(script) if has_broker else script, stand_ins=["ESPNow", "Pin"])["reconnects"]
    assert check.verdict == verdict and "not tested: ESP-NOW" in check.detail
