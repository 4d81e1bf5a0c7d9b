"""Restarts that firmware announces, as an updater does, and the trial boots between them."""

from __future__ import annotations

from typing import Any

import pytest
from brownout.history.consoles.notices import COMMAND_RESTARTS
from brownout.subjects.own_firmware.lab.recovery_monitor import RecoveryMonitor
from brownout.verdicts import check_history
from outage_script import OutageScript

ANNOUNCEMENT = "update staged, restarting"
START_LINES = {"command": [COMMAND_RESTARTS], "esp32": ["rst:0xc (SW_CPU_RESET),boot:0x13"], "none": []}


def stage_update(*last_lines: str, **options: Any) -> OutageScript:
    script = OutageScript(**options).print_lines("b1", "found version 1", "promised version 1")
    return script.print_heartbeats("b1", 0, 4).print_lines("b1", "saving version 2", *last_lines)


def start(script: OutageScript, at_s: float, *lines: str, system: str = "command") -> OutageScript:
    script.at(at_s).print_lines("b1", *START_LINES[system], *lines)
    return script.print_heartbeats("b1", at_s, at_s + 4)


def problems_after_cut(script: OutageScript, version: int, system: str = "command") -> dict[str, tuple[str, str]]:
    """Cuts the power, lets the board find this version, and returns the checks that are not valid."""
    cut_s = script.now_s + 0.1
    script.at(cut_s).power_off("b1").at(cut_s + 1).power_on("b1")
    start(script, cut_s + 1.1, f"found version {version}", system="none" if system == "command" else system)
    checks = check_history(script.history())["checks"]
    return {check["name"]: (check["verdict"], check["detail"]) for check in checks if check["verdict"] != "valid"}


@pytest.mark.parametrize("system", START_LINES)
@pytest.mark.parametrize("version", [1, 2])
def test_unconfirmed_update_may_stay_or_revert(system: str, version: int) -> None:
    """The restart takes longer than the pause that a working board may make."""
    script = start(stage_update(ANNOUNCEMENT), 8, "found version 2", system=system)
    assert problems_after_cut(script, version, system) == {}


def test_campaign_names_its_own_announcement() -> None:
    script = start(stage_update("reboot!", restarts="^reboot"), 5, "found version 2")
    assert problems_after_cut(script, 1) == {}


@pytest.mark.parametrize(("lines", "version"), [(["promised version 2"], 1), ([], 3)])
def test_confirmed_or_unknown_version_is_checked(lines: list[str], version: int) -> None:
    script = start(stage_update(ANNOUNCEMENT), 5, "found version 2", *lines)
    assert problems_after_cut(script, version)["remembers"][0] == "invalid"


def test_unannounced_restart_excuses_nothing() -> None:
    problems = problems_after_cut(start(stage_update(), 5, "found version 2"), 1)
    assert (problems["comes back"][0], problems["remembers"][0]) == ("unknown", "invalid")


def test_announcement_covers_one_restart() -> None:
    script = start(start(stage_update(ANNOUNCEMENT), 4.5, "found version 2"), 8.6, "found version 2")
    assert "no fault explains" in problems_after_cut(script, 2)["comes back"][1]


def test_announcement_without_restart_excuses_no_pause() -> None:
    script = stage_update(ANNOUNCEMENT).print_heartbeats("b1", 8, 12)
    assert problems_after_cut(script, 1)["comes back"][0] == "invalid"


def test_announced_boot_loop_is_invalid_and_not_waited_for() -> None:
    script = stage_update()
    monitor = RecoveryMonitor(script.at(0).observer, ["b1"], script.under_test)
    script.at(4).print_lines("b1", ANNOUNCEMENT)
    is_waiting = []
    for at_s in range(5, 13):
        script.at(at_s).print_lines("b1", COMMAND_RESTARTS, "found version 2", "self-test failed, restarting")
        is_waiting.append(monitor.is_any_board_undecided(["b1"], at_s * 10**9))
    assert is_waiting == [True] * 5 + [False] * 3
    verdict, detail = problems_after_cut(script, 1)["comes back"]
    assert verdict == "invalid"
    assert "within 5 s of the restart that it announced" in detail


@pytest.mark.parametrize(
    ("line", "restart_s"),
    [("MPY: soft reboot", 0.3), ("MPY: soft reboot", 3.0), (COMMAND_RESTARTS, 0.3), (START_LINES["esp32"][0], 3.0)],
)
def test_start_line_of_restart_is_not_awaited_after_power_cut(line: str, restart_s: float) -> None:
    """The board prints that line only when it restarts itself, and reports its value as soon as power returns."""
    script = OutageScript().print_lines("b1", "found version 1", "promised version 1").print_heartbeats("b1", 0, 4)
    script.at(4.1).power_off("b1").at(5).power_on("b1").at(5.05).print_lines("b1", "found version 1")
    script.print_heartbeats("b1", 5.1, 5.1 + restart_s).print_lines("b1", line, "found version 1")
    script.print_heartbeats("b1", 5.2 + restart_s, 12)
    assert "remembers" not in problems_after_cut(script, 1, system="none")
