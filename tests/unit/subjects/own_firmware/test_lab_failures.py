"""What happens around the firmware is recorded as such, and is not blamed on it."""

from __future__ import annotations

import os
from contextlib import closing
from dataclasses import asdict, replace
from types import SimpleNamespace
from typing import Any

import pytest
from brownout.contracts import PowerState
from brownout.hardware.transport.cables import SerialHub
from brownout.history.consoles import notices
from brownout.history.consoles.lines import TORN_LINE_MARK, ConsoleLineReader, PartialLine
from brownout.history.types import History, InfrastructureFailure
from brownout.subjects.own_firmware.lab.switches import ObservedPower
from brownout.verdicts import check_history
from outage_script import OutageScript

ROM_BANNER = "rst:0x1 (POWERON_RESET),boot:0x13 (SPI_FAST_FLASH_BOOT)"
EXIT_NOTICE = notices.COMMAND_ENDED + "exit 1"


def verdicts_by_check(history: History, **manifest: Any) -> dict[str, tuple[str, str]]:
    report = check_history(replace(history, manifest={**history.manifest, **manifest}))
    return {check["name"]: (check["verdict"], check["detail"]) for check in report["checks"]}


def script_after_power_cut() -> OutageScript:
    """A board that has promised a value, and got its power back at 5 s."""
    script = OutageScript().print_heartbeats("b1", 0, 4).print_lines("b1", "promised count 7")
    return script.at(4.5).power_off("b1").at(5).power_on("b1")


def boot_count(script: OutageScript) -> int:
    return sum(event.kind == "boot" for event in script.events)


def test_slow_rom_banner_is_not_second_boot() -> None:
    script = (
        script_after_power_cut()
        .at(5.1)
        .print_lines("b1", "emulator: flash attached")
        .at(7)
        .print_lines("b1", ROM_BANNER)
    )
    assert boot_count(script) == 2
    assert boot_count(script.at(7.5).print_lines("b1", "app", ROM_BANNER)) == 3


def test_first_banner_after_work_is_restart() -> None:
    assert boot_count(script_after_power_cut().print_heartbeats("b1", 5.5, 7).print_lines("b1", ROM_BANNER)) == 3


def test_restarted_command_starts_new_boot() -> None:
    assert (
        boot_count(script_after_power_cut().at(5.1).print_lines("b1", "hello", EXIT_NOTICE, notices.COMMAND_RESTARTS))
        == 3
    )


def test_notices_do_not_count_as_work() -> None:
    script = OutageScript(works=("line", "."), alone=None).print_lines("b1", EXIT_NOTICE, notices.COMMAND_RESTARTS)
    script.print_lines("b1", notices.format_loss_notice(5, notices.OVERFLOW))
    assert not [event for event in script.events if event.kind == "works"]


@pytest.mark.parametrize("torn_line", [b"found count 12", b"found count 12\x1b[0;3", b"found count 12\x1b"])
def test_torn_line_is_marked_partial(torn_line: bytes) -> None:
    partial, complete = ConsoleLineReader().feed(torn_line + TORN_LINE_MARK + b"\nfound count 123\n")
    assert isinstance(partial, PartialLine) and partial.startswith("found count 12")
    assert not isinstance(complete, PartialLine) and complete == "found count 123"


def test_output_during_cut_belongs_to_previous_boot() -> None:
    script, (board_fd, port_fd) = OutageScript().print_heartbeats("b1", 0, 1), os.openpty()
    hub = SerialHub(
        "", 1, {"b1": os.ttyname(port_fd)}, script.observer, on_line=script.observer.on_console_line, framed=False
    )
    switch = SimpleNamespace(
        state=lambda boards: {name: PowerState(name, False, {}) for name in boards},
        off=lambda _boards: None,
        on=lambda _boards: os.write(board_fd, b"found count 12\n"),
    )
    power = ObservedPower(switch, script.observer, hub.finish_output)
    with closing(hub):
        hub.start()
        power.off(["b1"])
        os.write(board_fd, b"promised count 11\npromised count 1")
        power.on(["b1"])
        hub.finish_output("b1")
    os.close(board_fd)
    os.close(port_fd)
    values = [(event.boot, event.kind, event.fields["value"]) for event in script.events if "value" in event.fields]
    assert values == [(1, "promised", "11"), (1, "half promised", "1"), (2, "found", "12")]


@pytest.mark.parametrize(
    ("reason", "verdict", "expected_detail"),
    [
        (notices.OVERFLOW, "unknown", "the console of b1 has a gap from 2.0 s to 2.4 s: 120 bytes"),
        (notices.UNPLUGGED, "valid", "120 bytes of console output were lost"),
    ],
)
def test_telemetry_names_lost_console_output(reason: str, verdict: str, expected_detail: str) -> None:
    script = (
        OutageScript()
        .print_heartbeats("b1", 0, 2)
        .at(2.4)
        .print_lines("b1", notices.format_loss_notice(120, reason))
        .print_heartbeats("b1", 2.5, 4)
    )
    result, detail = verdicts_by_check(script.history())["telemetry"]
    assert result == verdict
    assert expected_detail in detail and "no gaps" not in detail


def test_telemetry_reports_log_only_lines() -> None:
    script = OutageScript().print_lines("b1", *["debug"] * 500).print_heartbeats("b1", 1, 2)
    result, detail = verdicts_by_check(script.history())["telemetry"]
    assert result == "valid"
    assert "100 console lines" in detail and "no gaps" not in detail


@pytest.mark.parametrize(("failed_s", "verdict"), [(4.7, "unknown"), (9, "invalid")])
def test_lab_failure_excuses_only_later_violations(failed_s: float, verdict: str) -> None:
    script = (
        script_after_power_cut()
        .at(5.5)
        .print_lines("b1", "found count 0", EXIT_NOTICE, notices.COMMAND_RESTARTS)
        .print_heartbeats("b1", 6, 12)
    )
    failure = {"from_ns": int(failed_s * 1e9), "what": "the flash file of b1 was deleted"}
    checks = verdicts_by_check(script.history(), lab_failure=failure)
    for name in ("remembers", "crashes"):
        assert checks[name][0] == verdict
        assert (failure["what"] in checks[name][1]) == (verdict == "unknown")


@pytest.mark.parametrize(("exit_s", "verdict"), [(1, "invalid"), (4.1, "unknown"), (9, "invalid")])
def test_suspension_excuses_only_crash_on_resume(exit_s: float, verdict: str) -> None:
    script = OutageScript().print_heartbeats("b1", 0, 0.5).at(exit_s).print_lines("b1", EXIT_NOTICE)
    suspension = InfrastructureFailure("b1", "at a standstill", 2 * 10**9, 4 * 10**9)
    assert verdicts_by_check(script.history(10), surroundings=[asdict(suspension)])["crashes"][0] == verdict
