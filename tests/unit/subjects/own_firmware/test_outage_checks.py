"""Firmware that is not ours, judged by what it shows: each kind of failure has a check that names it, and no other."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from brownout import Run
from brownout.history.consoles.lines import PartialLine
from brownout.history.types import FaultRecord, FaultStage
from brownout.on_gateway.links.rule import LinkRule
from brownout.subjects.own_firmware.checks.kind_results import _explain_crash
from brownout.subjects.own_firmware.lab.switches import ObservedLink
from brownout.verdicts import check_history
from outage_script import OutageScript


def verdicts_by_check(script: OutageScript, ended_s: float | None = None) -> dict[str, Any]:
    """Check -> (verdict, detail), for the checks that had something to test."""
    checks = check_history(script.history(ended_s))["checks"]
    return {check["name"]: (check["verdict"], check["detail"]) for check in checks if check["tested"]}


def cut_power(script: OutageScript, board: str, off_s: float, on_s: float) -> OutageScript:
    return script.at(off_s).power_off(board).at(on_s).power_on(board)


def test_healthy_board_is_valid() -> None:
    script = OutageScript(2).print_heartbeats("b1", 0, 4).print_heartbeats("b2", 0, 20)
    script.at(4.1).print_lines("b1", "promised site attic")
    cut_power(script, "b1", 4.5, 6).at(6.5).print_lines("b1", "found site attic").print_heartbeats("b1", 7, 20)
    results = verdicts_by_check(script)
    assert {verdict for verdict, _ in results.values()} == {"valid"}
    assert results["comes back"][1] == "1 power cut on 1 board, recovered within 1.0 s"
    assert "1 acknowledged value;" in results["remembers"][1]


@pytest.mark.parametrize(
    ("lines_after_cut", "expected_detail"),
    [
        (["found site old"], "it had 'attic' and found 'old'"),
        (["found name x"], "it is no longer found"),
    ],
)
def test_lost_value_is_reported_with_time(lines_after_cut: list[str], expected_detail: str) -> None:
    script = OutageScript().print_heartbeats("b1", 0, 3)
    script.at(3).print_lines("b1", "found site nothing", "promised site old", "promised site attic")
    cut_power(script, "b1", 3.4, 5).at(5.5).print_lines("b1", *lines_after_cut).print_heartbeats("b1", 6, 12)
    verdict, detail = verdicts_by_check(script)["remembers"]
    assert verdict == "invalid"
    assert detail.startswith("b1 lost `site`: the power was cut 0.4 s after it was saved, at 3.4 s"), detail
    assert expected_detail in detail


def test_unpromised_write_passes_but_corrupt_number_fails() -> None:
    def verdict_after_loading(value: str) -> str:
        script = (
            OutageScript()
            .print_heartbeats("b1", 0, 3)
            .at(3)
            .print_lines("b1", "promised count 10", "promised count 15")
        )
        cut_power(script, "b1", 3.4, 5).at(5.5).print_lines("b1", f"found count {value}").print_heartbeats("b1", 6, 12)
        return str(verdicts_by_check(script)["remembers"][0])

    assert [verdict_after_loading("20"), verdict_after_loading("15"), verdict_after_loading("1\ufffd")] == [
        "valid",
        "valid",
        "invalid",
    ]


def remembers_verdict(*boots: str, host_request: str = "", **under_test_options: Any) -> tuple[str, str]:
    """(verdict, detail) of a board whose power is cut between these boots. A boot: its lines, with a / between them."""
    script = OutageScript(**under_test_options)
    for index, boot_lines in enumerate(boots):
        if index:
            script.at(10 * index - 2).power_off("b1").at(10 * index - 1).power_on("b1")
        if index == len(boots) - 1 and host_request:
            script.observer.record_sent_request("b1", host_request)
        script.at(10 * index).print_lines("b1", *boot_lines.split("/")).print_heartbeats(
            "b1", 10 * index + 0.5, 10 * index + 7
        )
    return verdicts_by_check(script).get("remembers", ("none", ""))


SAVE_LOAD_PATTERNS = {"found": r"loaded (?P<key>\w+)=(?P<value>.*)", "promised": r"saved (?P<key>\w+)=(?P<value>.*)"}


@pytest.mark.parametrize(
    ("boots", "verdict"),
    [
        # Nobody changes a setting during a run.
        (["loaded site=north", "loaded site=north"], "valid"),
        (["loaded site=north", "loaded site=factory"], "invalid"),
        (["loaded site=north/loaded starts=1", "loaded site=north/loaded starts=2"], "valid"),
        (["loaded interval=300", "loaded interval=60"], "invalid"),
        (["loaded site=north", "ready"], "invalid"),
        # Factory settings are nothing newer, neither beside one promise nor beside many that look alike.
        (["saved site=attic", "loaded site=factory"], "invalid"),
        (["loaded site=none/saved site=n-1/saved site=n-2/saved site=n-3", "loaded site=factory"], "invalid"),
        (["loaded site=none/saved site=n-1/saved site=n-2/saved site=n-3", "loaded site=n-4"], "valid"),
        (["loaded site=none/saved site=n-1/saved site=n-2/saved site=n-3", "loaded site=n-2"], "invalid"),
        # A number that only grows is older if it is smaller, whether it was promised or not.
        (["saved count=5/saved count=10", "loaded count=7"], "invalid"),
        (["saved count=5/saved count=10", "loaded count=11"], "valid"),
        (["saved count=5/saved count=6/saved count=7", "loaded count=223"], "invalid"),
        # A value that was neither announced nor counted to may be a default.
        (["saved degrees=21/saved degrees=19/saved degrees=20", "loaded degrees=18"], "unknown"),
        (["saved pin=1234", "loaded pin=9999"], "unknown"),
        (["saved pin=1234", "loaded pin=0"], "invalid"),
        (["saved credit=9/saved credit=8/saved credit=7", "loaded credit=6"], "valid"),
        (["saved credit=9/saved credit=8/saved credit=7", "loaded credit=10"], "invalid"),
        (["loaded interval=60", "loaded interval=300"], "unknown"),
        # Writing the default again does not make it right.
        (["saved site=new/loaded site=new/saved site=attic", "saved site=new/loaded site=new"], "invalid"),
        (["saved boots=1/loaded boots=1", "saved boots=2/loaded boots=2"], "valid"),
        # One key that is kept says nothing about another.
        (["loaded count=0/saved count=1/saved pin=7", "loaded count=1"], "unknown"),
        # Values that come again prove nothing, unless the board announces what it writes.
        (["saved relay=on/saved relay=off/saved relay=on", "loaded relay=off"], "unknown"),
        (["saved relay=on/saved relay=off/saved relay=on", "loaded relay=on"], "valid"),
        (["saving relay on/saved relay=on/saving relay off/saved relay=off", "loaded relay=on"], "invalid"),
        (["saving relay on/saved relay=on/saving relay off", "loaded relay=off"], "valid"),
        (["saved mode=a/saved mode=b/saved mode=c/saved mode=a/saved mode=b/saved mode=c", "loaded mode=a"], "unknown"),
        (["/".join(["saved mode=a/saved mode=b/saved mode=c"] * 3), "loaded mode=a"], "valid"),
        (["/".join(["saved mode=a/saved mode=b/saved mode=c"] * 3), "loaded mode=b"], "unknown"),
        # After a loss a board goes on from what it has.
        (["saved count=5/saved count=9", "loaded count=0/saved count=2", "loaded count=2"], "invalid"),
        (["saved site=attic", "loaded site=attic/saved site=roof/loaded site=attic", "loaded site=roof"], "valid"),
    ],
)
def test_remembers_verdict_for_value_sequences(boots: list[str], verdict: str) -> None:
    patterns = SAVE_LOAD_PATTERNS if "saved" in "".join(boots) else {"found": SAVE_LOAD_PATTERNS["found"]}
    assert remembers_verdict(*boots, **patterns)[0] == verdict, remembers_verdict(*boots, **patterns)


@pytest.mark.parametrize("bits", [16, 32])
@pytest.mark.parametrize(("is_torn", "verdict"), [(True, "invalid"), (False, "valid")])
def test_overflowing_counter_is_still_checked(bits: int, is_torn: bool, verdict: str) -> None:
    def boot_lines(first: int) -> str:
        return "/".join([f"loaded n={first}", *(f"saved n={(first + step) % 2**bits}" for step in range(1, 21))])

    boots = [boot_lines(100), boot_lines(2**bits - 5)] if is_torn else [boot_lines(2**bits - 5), boot_lines(16)]
    assert remembers_verdict(*boots, **SAVE_LOAD_PATTERNS)[0] == verdict


def test_partial_promise_allows_matching_value() -> None:
    def verdict_after_loading(value: str) -> str:
        script = OutageScript().print_lines(
            "b1", "promised mode economy", "promised mode comfort", "promised mode economy"
        )
        script.print_heartbeats("b1", 0.5, 3).at(3.1).print_lines("b1", PartialLine("promised mode com"))
        cut_power(script, "b1", 3.2, 5).at(5.5).print_lines("b1", f"found mode {value}").print_heartbeats("b1", 6, 12)
        return str(verdicts_by_check(script)["remembers"][0])

    assert [verdict_after_loading("comfort"), verdict_after_loading("economy"), verdict_after_loading("holiday")] == [
        "valid",
        "valid",
        "unknown",
    ]


def test_announced_write_survives_silent_boot() -> None:
    script = OutageScript().print_lines("b1", "promised relay on", "saving relay off").print_heartbeats("b1", 0.5, 3)
    cut_power(script, "b1", 3.2, 5).at(5.1).print_lines("b1", "boot")
    cut_power(script, "b1", 5.2, 6).at(6.5).print_lines("b1", "found relay off").print_heartbeats("b1", 7, 12)
    assert verdicts_by_check(script)["remembers"][0] == "valid"


def test_ambiguous_value_comes_with_advice() -> None:
    _, detail = remembers_verdict("promised mode a/promised mode b/promised mode a", "found mode b")
    assert "b1 had 'a' as `mode`, and found 'b'" in detail
    assert "let it count up, or print `saving KEY VALUE` before each write" in detail


def test_value_requested_by_host_is_allowed() -> None:
    boots = ("promised site attic", "found site cellar")
    assert remembers_verdict(*boots)[0] == "invalid"
    assert remembers_verdict(*boots, host_request='{"site": "cellar"}')[0] == "valid"
    assert remembers_verdict(*boots, host_request='{"site": "cellars"}')[0] == "invalid"


def test_forgot_pattern_detects_lost_settings() -> None:
    forgot_option = {"forgot": "no settings|defaults"}
    verdict, detail = remembers_verdict(
        "promised site attic", "no settings, using defaults/found site new", **forgot_option
    )
    assert verdict == "invalid"
    assert detail.endswith("it had 'attic' and says 'no settings, using defaults'"), detail
    first_boot = "no settings, using defaults/found site new"  # nobody has made any yet
    assert (
        remembers_verdict(first_boot, first_boot + "/promised site attic", "found site attic", **forgot_option)[0]
        == "valid"
    )


def test_lines_resembling_settings_are_not_violations() -> None:
    """`found` is what the default looks for, and what consoles say of sensors and networks."""
    assert remembers_verdict("found network home -61/promised count 1", "found count 1")[0] == "valid"
    verdict, detail = remembers_verdict("found network -61", "found network -63")
    assert verdict == "unknown"
    assert "if that is a setting, name its line as `found`" in detail
    assert remembers_verdict("found network -61", "found network -63", found="")[0] == "none"


@pytest.mark.parametrize("kind", ["promised", "found"])
def test_unmatched_pattern_is_reported_with_sample_lines(kind: str) -> None:
    patterns = {**SAVE_LOAD_PATTERNS, kind: r"stored (?P<key>\w+)=(?P<value>.*)"}
    verdict, detail = remembers_verdict("loaded site=north/saved site=attic", "loaded site=attic", **patterns)
    assert verdict == "unknown"
    assert f"`{kind}` in [under_test]" in detail
    assert "'loaded site=north'" in detail


def test_board_not_reporting_found_values_is_named() -> None:
    script = OutageScript(2)
    for board in ("b1", "b2"):
        script.at(0).print_lines(board, "promised site attic", f"promised {board} 1").print_heartbeats(board, 0.5, 3)
    cut_power(script, "b1", 4, 5).at(5.5).print_lines("b1", "found b1 1").print_heartbeats("b1", 6, 12)
    cut_power(script, "b2", 4, 5).print_heartbeats("b2", 6, 12)
    verdict, detail = verdicts_by_check(script)["remembers"]
    assert verdict == "unknown"
    assert detail.startswith("b1 acknowledged `site`, but no line reported its value after a restart"), detail
    assert detail.endswith("(and 1 more finding)")


def test_lost_boot_output_gives_unknown() -> None:
    def verdict_with_lines(*later_lines: str) -> tuple[str, str]:
        script = OutageScript().print_lines("b1", "found site attic").print_heartbeats("b1", 0.5, 3)
        script.observer.opened_ns = lambda _board: 5_400_000_000
        script.at(3).print_lines("b1", "promised site cellar")
        cut_power(script, "b1", 3.4, 5).print_heartbeats("b1", 5.5, 6.5).at(6.6).print_lines(
            "b1", *later_lines
        ).print_heartbeats("b1", 7, 15)
        result: tuple[str, str] = verdicts_by_check(script)["remembers"]
        return result

    verdict, detail = verdict_with_lines()
    assert (verdict, "let it repeat them after a second" in detail) == ("unknown", True), detail
    assert verdict_with_lines("found site cellar")[0] == "valid"
    assert verdict_with_lines("found site attic")[0] == "invalid"


def test_initial_value_is_older_than_promise() -> None:
    """An application that stores nothing starts anew with its default."""
    script = (
        OutageScript()
        .print_lines("b1", "found count 0")
        .print_heartbeats("b1", 0.5, 3)
        .at(3)
        .print_lines("b1", "promised count 5")
    )
    cut_power(script, "b1", 3.4, 5).at(5.5).print_lines("b1", "found count 0").print_heartbeats("b1", 6, 12)
    assert verdicts_by_check(script)["remembers"][0] == "invalid"


@pytest.mark.parametrize(("loaded_s", "verdict"), [(6.3, "valid"), (None, "invalid")])
def test_console_line_may_arrive_after_later_message(loaded_s: float | None, verdict: str) -> None:
    script = OutageScript(works=("topic", "plant/{board}/t"))
    script.at(1).print_lines("b1", "found site nothing").at(1.1).observer.on_mqtt_message("plant/b1/t", b"20")
    cut_power(script.at(3).print_lines("b1", "promised site attic"), "b1", 3.4, 5)
    for step in range(30):
        script.at(6 + step / 10).observer.on_mqtt_message("plant/b1/t", b"20")
        if loaded_s == 6 + step / 10:
            script.print_lines("b1", "found site attic")
    assert verdicts_by_check(script)["remembers"][0] == verdict


def test_output_during_reset_belongs_to_right_boot() -> None:
    script = (
        OutageScript()
        .print_lines("b1", "found count 1")
        .print_heartbeats("b1", 0.5, 3)
        .at(3)
        .print_lines("b1", "promised count 2")
    )
    script.at(3.2).reset("b1", "promised count 3", "found count 3", "promised count 4").print_heartbeats("b1", 3.5, 6)
    script.at(6.1).reset("b1", "promised count 5").at(6.11).print_lines("b1", "found count 5").print_heartbeats(
        "b1", 6.5, 9
    )
    report = check_history(script.history())
    check = next(check for check in report["checks"] if check["name"] == "remembers")
    assert (check["verdict"], check["metrics"]["looked_at"]) == ("valid", 2), check
    assert report["coverage"]["boots"] == 3


def test_unverified_promises_give_unknown() -> None:
    script = OutageScript().print_heartbeats("b1", 0, 3).at(3).print_lines("b1", "promised site attic")
    cut_power(script, "b1", 3.4, 5).print_heartbeats("b1", 6, 12)
    assert verdicts_by_check(script)["remembers"][0] == "unknown"


def test_remembers_is_skipped_without_power_cuts() -> None:
    script = (
        OutageScript()
        .print_heartbeats("b1", 0, 3)
        .at(3)
        .print_lines("b1", "promised site attic")
        .set_network(False, "b1")
    )
    assert "remembers" not in verdicts_by_check(script.at(5).set_network(True, "b1").print_heartbeats("b1", 5, 12))


@pytest.mark.parametrize("recovered_s", [None, 13])
def test_late_recovery_is_invalid(recovered_s: float | None) -> None:
    script = (
        cut_power(OutageScript(2).print_heartbeats("b2", 0, 20).print_heartbeats("b1", 0, 3), "b1", 4, 6)
        .at(6.5)
        .print_lines("b1", "boot: no memory")
    )
    if recovered_s is not None:
        script.print_heartbeats("b1", recovered_s, 20)
    report = check_history(script.history(20))
    check = next(check for check in report["checks"] if check["name"] == "comes back")
    assert check["verdict"] == "invalid"
    assert check["detail"].startswith("b1 did not work again within 5 s of the end of cut at 6.0 s")
    assert check["evidence"][0]["text"] == "boot: no memory", "its own console says why"


def test_silent_board_fails_after_its_outage_not_at_its_last_line() -> None:
    script = cut_power(OutageScript(2).print_heartbeats("b2", 0, 20).print_heartbeats("b1", 0, 3), "b1", 4, 6)
    check = next(check for check in check_history(script.history(20))["checks"] if check["name"] == "comes back")
    assert check["first"]["at_s"] == pytest.approx(6, abs=0.01)


def cut_network(script: OutageScript, from_s: float, until_s: float) -> OutageScript:
    return script.at(from_s).set_network(False, "b1").at(until_s).set_network(True, "b1")


def test_power_cut_does_not_prove_network_recovery() -> None:
    """It hangs as soon as its broker is gone. Nobody gives it the time to show that, so nothing is said of it."""
    script = OutageScript(works=("topic", "plant/{board}/t"), alone=None)
    for second in range(3):
        script.at(second).observer.on_mqtt_message("plant/b1/t", b"20")
    cut_network(script, 3, 5)
    cut_power(script, "b1", 7, 8)
    for second in range(9, 15):
        script.at(second).observer.on_mqtt_message("plant/b1/t", b"20")
    report = check_history(script.history(15))
    (check,) = [check for check in report["checks"] if check["name"] == "comes back"]
    assert check["verdict"] == "unknown"
    assert check["detail"].startswith("none of 1 network outage could be judged: the next fault or the end of the run")
    assert (check["metrics"]["power"], check["metrics"]["network"], check["metrics"]["not_judged"]) == (1, 0, 1)
    assert not any(row["shown"] for row in report["provisions"])


def test_detail_lists_unchecked_outages() -> None:
    script = cut_power(
        cut_power(OutageScript().print_heartbeats("b1", 0, 3), "b1", 3.5, 4), "b1", 5, 6
    ).print_heartbeats("b1", 6.5, 12)
    assert verdicts_by_check(script)["comes back"] == (
        "valid",
        "1 power cut on 1 board, recovered within 0.5 s; not judged: 1 power cut, since the next fault or the end"
        " of the run came before the board had worked steadily, or run out of time",
    )


def test_unexplained_restart_is_reported() -> None:
    script = (
        OutageScript()
        .print_heartbeats("b1", 0, 3)
        .at(3.6)
        .print_lines("b1", "rst:0xc (SW_CPU_RESET),boot:0x13")
        .print_heartbeats("b1", 4, 10)
    )
    verdict, detail = verdicts_by_check(cut_power(script, "b1", 11, 12).print_heartbeats("b1", 12.5, 16))["comes back"]
    assert verdict == "unknown"
    assert detail.startswith("b1 restarted (reset cause: reset)"), detail
    assert detail.endswith("and no fault explains that"), detail


def test_deep_sleep_wakeups_are_valid() -> None:
    script = cut_power(OutageScript(every_s=3.0).print_heartbeats("b1", 0, 3), "b1", 4, 5)
    for second in range(6, 20, 3):
        script.at(second).print_lines("b1", "rst:0x5 (DEEPSLEEP_RESET),boot:0x13 (SPI_FAST_FLASH_BOOT)", "sent 20")
    assert verdicts_by_check(script)["comes back"][0] == "valid"


def test_restart_to_reconnect_is_valid() -> None:
    script = (
        cut_network(OutageScript().print_heartbeats("b1", 0, 3), 3, 5)
        .at(6)
        .print_lines("b1", "rst:0xc (SW_CPU_RESET),boot:0x13")
    )
    assert (
        verdicts_by_check(
            cut_power(script.print_heartbeats("b1", 6.5, 10), "b1", 11, 12).print_heartbeats("b1", 12.5, 16)
        )["comes back"][0]
        == "valid"
    )


def test_outage_at_run_end_gives_unknown() -> None:
    script = cut_power(OutageScript(2).print_heartbeats("b2", 0, 7).print_heartbeats("b1", 0, 3), "b1", 4, 6)
    assert verdicts_by_check(script, 7.5)["comes back"][0] == "unknown"


def test_stop_without_fault_is_invalid() -> None:
    script = OutageScript(2).print_heartbeats("b2", 0, 20).print_heartbeats("b1", 0, 5)
    verdict, detail = verdicts_by_check(script, 20)["comes back"]
    assert (verdict, detail) == ("invalid", "b1 did not work from 5.0 s to 20.0 s, and no fault explains that")


@pytest.mark.parametrize(("recovered_s", "verdict"), [(9, "valid"), (16, "invalid")])
def test_packet_loss_excuses_silence_until_healed(recovered_s: float, verdict: str) -> None:
    """TCP makes messages late while a network loses some; no outage is said to have happened."""
    script = OutageScript(works=("topic", "plant/{board}/t"), alone=None)
    for second in (*range(3), *range(recovered_s, 20)):
        script.at(second).observer.on_mqtt_message("plant/b1/t", b"20")
    for stage, at_s in ((FaultStage.APPLIED, 2), (FaultStage.PROVEN, 3), (FaultStage.HEALED, 8)):
        at_ns = int(at_s * 1e9)
        script.faults.append(FaultRecord("f01", "loss", stage, at_ns, at_ns, ("b1",), "injected"))
    report = check_history(script.history(20))
    check = next(check for check in report["checks"] if check["name"] == "comes back")
    assert check["verdict"] == verdict, check
    assert "no outage of the network was judged" in str(report["provisions"])


@pytest.mark.parametrize("kind", ["isolate", "loss"])
@pytest.mark.parametrize("first_ends_s", [6, 16])
@pytest.mark.parametrize(("recovered_s", "verdict"), [(17, "valid"), (24, "invalid")])
def test_recovery_deadline_starts_after_last_overlapping_fault(kind, first_ends_s, recovered_s, verdict) -> None:
    script = OutageScript(works=("topic", "plant/{board}/t"), alone=None)
    rules = SimpleNamespace(apply=lambda _rules: None, clear=lambda _ids: None)
    link = ObservedLink(rules, script.observer, script.board_names, by_address=True)
    spans = {"f01": (2, first_ends_s), "f02": (4, 22 - first_ends_s)}
    for second in range(30):
        if second < 2 or second >= recovered_s:
            script.at(second).observer.on_mqtt_message("plant/b1/t", b"20")
        script.at(second)
        for fault, (from_s, until_s) in spans.items():
            stages = {from_s: (FaultStage.APPLIED, FaultStage.PROVEN), until_s: (FaultStage.HEALED,)}.get(second, ())
            at_ns = second * 10**9
            script.faults += [FaultRecord(fault, kind, stage, at_ns, at_ns, ("b1",), "injected") for stage in stages]
            if kind == "isolate" and second == from_s:
                link.apply([LinkRule(fault, "drop", ("b1",), ("*",))])
            elif kind == "isolate" and second == until_s:
                link.clear([fault])
    actual_verdict, detail = verdicts_by_check(script, 30)["comes back"]
    assert actual_verdict == verdict, detail
    assert verdict == "valid" or f"the end of {kind} at 16.0 s" in detail


def test_silent_board_gives_unknown() -> None:
    script = cut_power(
        OutageScript(3).print_heartbeats("b1", 0, 4).at(1).print_lines("b2", "boot"), "b1", 4, 5
    ).print_heartbeats("b1", 6, 12)
    report = check_history(script.history())
    (check,) = [check for check in report["checks"] if check["name"] == "comes back"]
    assert (check["verdict"], check["detail"]) == ("invalid", "b2 never worked")
    verdict, detail = verdicts_by_check(
        cut_power(OutageScript(2).print_heartbeats("b1", 0, 4), "b1", 4, 5).print_heartbeats("b1", 6, 12)
    )["comes back"]
    assert (verdict, detail.partition(":")[0]) == ("unknown", "nothing was seen of b2")


def test_reconnect_storm_is_reported() -> None:
    script = OutageScript(2).print_heartbeats("b1", 0, 4).print_heartbeats("b2", 0, 4)
    script.at(4).set_network(False, "b1", "b2").at(6).set_network(True, "b1", "b2").print_heartbeats(
        "b1", 6, 10
    ).print_heartbeats("b2", 6, 10)
    for attempt in range(30):
        script.at(6 + attempt / 40).report_link_event("b1", "attempt", 0)
    script.at(7).report_link_event("b2", "attempt", 500)
    verdict, detail = verdicts_by_check(script, 10)["reconnects"]
    assert (verdict, detail) == (
        "invalid",
        "b1 tried the broker 30 times in the second from 6.0 s; limit: 5",
    )


def test_local_work_must_continue_without_network() -> None:
    def works_alone_verdict(until_s: float) -> tuple[str, str]:
        script = OutageScript(works=("topic", "plant/{board}/t"), alone=("line", "^sent"))
        for second in range(5):
            script.at(second).observer.on_mqtt_message("plant/b1/t", b"20")
        script.print_heartbeats("b1", 0, 5).at(5).set_network(False, "b1").print_heartbeats("b1", 5, until_s).at(
            15
        ).set_network(True, "b1")
        script.print_heartbeats("b1", 15, 20)
        for second in range(15, 21):
            script.at(second).observer.on_mqtt_message("plant/b1/t", b"20")
        result: tuple[str, str] = verdicts_by_check(script, 20)["works alone"]
        return result

    assert works_alone_verdict(15)[0] == "valid"
    assert works_alone_verdict(7) == (
        "invalid",
        "b1 showed no local work from 7.0 s to 15.0 s, while it had no network",
    )


def test_unmatched_alone_pattern_gives_unknown() -> None:
    script = (
        OutageScript(alone=("line", "^measures "))
        .print_heartbeats("b1", 0, 4)
        .at(5)
        .set_network(False, "b1")
        .print_heartbeats("b1", 5, 15)
    )
    assert verdicts_by_check(script.set_network(True, "b1").print_heartbeats("b1", 15, 18))["works alone"] == (
        "unknown",
        "`alone` in [under_test], '^measures ', matches no line of any console; the boards printed 'sent 20'",
    )


def test_board_using_other_broker_gives_unknown() -> None:
    script = OutageScript(2).print_heartbeats("b1", 0, 5).print_heartbeats("b2", 0, 5)
    script.at(3).report_link_event("b2", "attempt", 0)
    script.at(5).set_network(False, "b1", "b2").print_heartbeats("b1", 5, 15).print_heartbeats("b2", 5, 15).at(
        15
    ).set_network(True, "b1", "b2")
    history = script.print_heartbeats("b1", 15, 18).print_heartbeats("b2", 15, 18).history()
    history.manifest["counts_connections"] = True
    power_only_history = (
        cut_power(OutageScript().print_heartbeats("b1", 0, 5), "b1", 6, 7).print_heartbeats("b1", 7, 18).history()
    )
    power_only_history.manifest["counts_connections"] = True
    assert check_history(power_only_history)["verdict"] == "valid", "nobody wanted to take its network"
    report = check_history(history)
    check = next(check for check in report["checks"] if check["name"] == "works alone")
    assert (check["verdict"], check["detail"][:18]) == ("unknown", "b1 never connected")
    assert not next(row for row in report["provisions"] if row["provision"] == "5.9-2")["shown"]


def test_reset_reason_contradicting_power_cut_is_invalid() -> None:
    script = cut_power(OutageScript().print_heartbeats("b1", 0, 3), "b1", 4, 6).at(6.3)
    script.print_lines("b1", "rst:0x8 (TG1WDT_SYS_RESET),boot:0x13").print_heartbeats("b1", 7, 12)
    verdict, detail = verdicts_by_check(script)["reset reasons"]
    assert verdict == "invalid"
    assert "TG1WDT_SYS_RESET" in detail
    script = cut_power(OutageScript().print_heartbeats("b1", 0, 3), "b1", 4, 6).at(6.3)
    assert (
        verdicts_by_check(script.print_lines("b1", "rst:0x1 (POWERON_RESET),boot:0x13").print_heartbeats("b1", 7, 12))[
            "reset reasons"
        ][0]
        == "valid"
    )


@pytest.mark.parametrize(
    "lines",
    [
        ["Guru Meditation Error: Core  0 panic'ed (LoadProhibited). Exception was unhandled."],
        ["***ERROR*** A stack overflow in task main has been detected.", "abort() was called at PC 0x400d1 on core 0"],
        ["E: ***** BUS FAULT *****"],
        ["*** PANIC ***"],
        ["Traceback (most recent call last):", '  File "main.py", line 3, in <module>', "ValueError: no site", ">>>"],
    ],
)
def test_crash_is_reported_with_console_context(lines: list[str]) -> None:
    script = (
        OutageScript()
        .print_heartbeats("b1", 0, 3)
        .at(3.5)
        .print_lines("b1", "reads the sensor", *lines)
        .print_heartbeats("b1", 4, 10)
    )
    (check,) = [check for check in check_history(script.history())["checks"] if check["name"] == "crashes"]
    assert check["verdict"] == "invalid"
    assert "b1" in check["detail"]
    # A traceback ends with its exception, and the prompt after it is no part of it.
    assert lines[-2 if lines[-1] == ">>>" else -1] in check["evidence"][0]["trace"]
    assert ">>>" not in check["evidence"][0]["trace"]


def test_crash_dump_counts_as_single_crash() -> None:
    crash_lines = [
        "assert failed: read sensor.c:12 (port)",
        "Core  1 register dump:",
        "Backtrace: 0x400d3b1b:0x3ffb6f40",
    ]
    script = (
        OutageScript()
        .print_heartbeats("b1", 0, 3)
        .at(3.5)
        .print_lines("b1", *crash_lines, "Rebooting...")
        .print_heartbeats("b1", 4, 10)
    )
    (crash,) = script.observer.crashes
    assert crash.error == crash_lines[0]
    assert "\n".join(crash_lines) in crash.trace


@pytest.mark.parametrize(
    ("timed_lines", "boot_count"),
    [
        (  # MCUboot swaps two images before it starts one
            [
                (0.1, "*** Booting Zephyr OS build v3.7.0 ***"),
                (0.2, "I: Starting swap using move algorithm."),
                (20.0, "*** Booting Zephyr OS build v3.7.0 ***"),
            ],
            2,
        ),
        (  # the flash of an ESP32 is late
            [(0.1, "rst:0x1 (POWERON_RESET),boot:0x13"), (0.4, "rst:0x10 (RTCWDT_RTC_RESET),boot:0x13")],
            2,
        ),
        ([(0.9, "rst:0x15 (USB_UART_CHIP_RESET),boot:0x8")], 2),  # the host opens its port
        (
            [
                (0.1, "rst:0x1 (POWERON_RESET),boot:0x13"),
                (9.0, "Brownout detector was triggered"),
                (9.1, "rst:0xc (SW_CPU_RESET),boot:0x13"),
            ],
            3,
        ),
    ],
)
def test_normal_power_on_output_is_valid(timed_lines: list[Any], boot_count: int) -> None:
    script = cut_power(OutageScript().print_heartbeats("b1", 0, 3), "b1", 4, 6)
    for after_s, line in timed_lines:
        script.at(6 + after_s).print_lines("b1", line)
    report = check_history(script.print_heartbeats("b1", 27, 30).history())
    assert {check["name"]: check["verdict"] for check in report["checks"]}.get("reset reasons", "valid") == "valid"
    assert not script.observer.crashes
    assert report["coverage"]["boots"] == boot_count


def test_partial_line_is_not_promise() -> None:
    script = (
        OutageScript()
        .print_heartbeats("b1", 0, 3)
        .at(3)
        .print_lines("b1", "promised count 15", PartialLine("promised count 1"))
    )
    cut_power(script, "b1", 3.4, 5).at(5.5).print_lines("b1", "found count 15").print_heartbeats("b1", 6, 12)
    assert verdicts_by_check(script)["remembers"][0] == "valid"


def test_spontaneous_restart_counts_as_unexplained_boot() -> None:
    script = (
        OutageScript()
        .print_heartbeats("b1", 0, 3)
        .at(3.6)
        .print_lines("b1", "rst:0xc (SW_CPU_RESET),boot:0x13")
        .print_heartbeats("b1", 4, 10)
    )
    report = check_history(script.history())
    assert "b1 restarted (reset cause: reset)" in str(report["checks"])
    assert report["coverage"]["boots"] == 2


def test_run_exposes_lines_and_messages() -> None:
    script = OutageScript().print_heartbeats("b1", 0, 3).at(3)
    script.observer.on_mqtt_message("plant/b1/door", b"open")
    run = Run(script.history())
    assert run.lines("b1")[-1] == (3_000_000_000, "sent 20")
    assert run.messages("plant/b1/door") == [(3_000_000_000, "open")]


def test_provisions_table_explains_missing_evidence() -> None:
    script = OutageScript().print_heartbeats("b1", 0, 4)
    cut_power(script, "b1", 4.5, 6).print_heartbeats("b1", 7, 12)
    rows = {row["provision"]: row for row in check_history(script.history())["provisions"]}
    assert not rows["5.9-1"]["shown"]
    assert rows["5.9-1"]["why"][0] == "no outage of the network was judged"
    assert rows["5.9-3"]["why"][-2] == "attempts to connect were not counted"


def test_remembers_skips_boards_that_keep_power() -> None:
    script = (
        OutageScript(2, found=r"^loaded (?P<key>\S+) (?P<value>.*)")
        .print_lines("b1", "promised site attic")
        .print_heartbeats("b1", 0, 12)
    )
    cut_power(script.print_heartbeats("b2", 0, 3), "b2", 4, 5).print_heartbeats("b2", 6, 12)
    verdict, detail = verdicts_by_check(script)["remembers"]
    assert verdict == "unknown" and detail.endswith("no board that stores values lost its power")


def test_missing_key_near_console_gap_gives_unknown() -> None:
    script = (
        OutageScript()
        .print_lines("b1", "found level 1", "found count 0", "promised count 3")
        .print_heartbeats("b1", 0, 3)
    )
    cut_power(script, "b1", 4, 5).observer.record_console_gap("b1", 10, "unplugged")
    assert (
        verdicts_by_check(script.at(6).print_lines("b1", "found level 1").print_heartbeats("b1", 6, 12))["remembers"][0]
        == "unknown"
    )


@pytest.mark.parametrize(
    ("search", "verdict", "is_tested"),
    [
        (None, "unknown", True),
        ({"verdict": "unknown"}, "unknown", True),
        ({"verdict": "unknown", "ended": "time", "promises": 0}, "unknown", True),
        ({"verdict": "unknown", "ended": "all", "promises": 3}, "unknown", True),
        ({"verdict": "unknown", "ended": "all", "promises": 0}, "valid", False),
        ({"verdict": "invalid", "ended": "time", "promises": 0, "findings": []}, "invalid", True),
        ({"verdict": "valid", "ended": "all", "promises": 3}, "valid", True),
    ],
)
def test_only_a_complete_search_passes(search: dict[str, Any] | None, verdict: str, is_tested: bool) -> None:
    history = OutageScript(search_s=60.0).print_heartbeats("b1", 0, 3).history()
    if search is not None:
        history.manifest["power_cuts"] = {"detail": "searched", **search}
    check = check_history(history)["checks"][-1]
    assert (check["name"], check["verdict"], check["tested"]) == ("power cuts", verdict, is_tested)


@pytest.mark.parametrize(
    ("error", "remedy"),
    [
        ("NameError: name 'clinet' isn't defined", "correct the code: NameError: name 'clinet'"),
        ("RuntimeError: maximum recursion depth exceeded", "correct the code: RuntimeError: maximum recursion"),
        ("OSError: 104", "catch it"),
    ],
)
def test_only_an_error_of_the_network_is_to_be_caught(error: str, remedy: str) -> None:
    script = OutageScript().print_heartbeats("b1", 0, 2)
    script.print_lines(
        "b1", "Traceback (most recent call last):", '  File "main.py", line 3, in <module>', error, ">>>"
    )
    assert f"at main.py:3; {remedy}" in _explain_crash(Run(script.history(9)), "broker restart", 0, 10**10).detail
