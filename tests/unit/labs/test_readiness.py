"""What is said of boards that do not get ready: the end of their logs, and what to mend."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from brownout.labs.readiness import not_ready_error


def not_ready_message(folder: Path, last_log_line: str) -> str:
    """What the host says where that is the last word of a board with Wi-Fi."""
    (folder / "serial").mkdir()
    (folder / "serial" / "b1.log").write_text(f"12.5 {last_log_line}\n")
    endpoint = SimpleNamespace(mqtt_host="192.0.2.1", mqtt_port=9001)
    testbed: Any = SimpleNamespace(
        directory=folder,
        resumption=None,
        worst_starvation_percent=lambda _since_ns: 0,
        rig=SimpleNamespace(wifi={"ssid": "home"}, boards=(), for_campaigns=()),
        boards=[SimpleNamespace(mesh="mqtt")],
        endpoints={"b1": endpoint},
        lab=SimpleNamespace(is_remote=True),
    )
    message = str(not_ready_error(testbed, "no connection to the broker within 30 s from: b1", ["b1"]))
    assert last_log_line in message
    return message


@pytest.mark.parametrize(
    ("status", "explanation"),
    [
        (201, "no access point in range has the name given in [wifi]"),
        (-2, "no access point in range has the name given in [wifi]"),
        (202, "the access point refuses the `password` of [wifi]"),
        (-3, "the access point refuses the `password` of [wifi]"),
        (1001, "the board gets no address in time (is DHCP on?)"),
        (1000, ""),
    ],
)
def test_wifi_status_code_is_explained(tmp_path: Path, status: int, explanation: str) -> None:
    message = not_ready_message(tmp_path, f"brownout: no broker: Wi-Fi: status {status}, no address yet")
    assert ("access point" in message) == bool(explanation)
    assert explanation in message


@pytest.mark.parametrize("exits_again", [False, True])
def test_only_output_after_the_restart_counts_in_a_resume(tmp_path, exits_again):
    banner = '3.0 Type "help()" for more information.\n'
    before, late_echo = f"1.0 KeyboardInterrupt:\n{banner}", "3.1 >>> \n3.2 -- port closed\n"
    (tmp_path / "serial").mkdir()
    (tmp_path / "serial" / "b1.log").write_text(before + late_echo + f"4.0 MemoryError\n{banner}" * exits_again)
    testbed = SimpleNamespace(
        directory=tmp_path,
        resumption=SimpleNamespace(log_sizes={"b1": len(before)}),
        worst_starvation_percent=lambda _since_ns: 0,
        rig=SimpleNamespace(wifi=None),
        boards=[],
    )
    message = str(not_ready_error(testbed, "no boot", ["b1"]))
    assert ("the firmware has exited" in message) == ("MemoryError" in message) == exits_again
    assert "KeyboardInterrupt" not in message


def test_boot_loop_is_quoted_by_its_cause_and_without_the_password(tmp_path):
    start = ["rst:0xc (SW_CPU_RESET),boot:0x13 (SPI_FAST_FLASH_BOOT)", *(f"load:0x{n},len:4" for n in range(8))]
    log = [*start, "joining home/tulip-77", "Brownout detector was triggered"] * 4 + start
    (tmp_path / "serial").mkdir()
    (tmp_path / "serial" / "b1.log").write_text("".join(f"1.0 {line}\n" for line in log))
    testbed = SimpleNamespace(
        directory=tmp_path,
        resumption=None,
        worst_starvation_percent=lambda _since_ns: 0,
        rig=SimpleNamespace(wifi={"ssid": "home", "password": "tulip-77"}),
        boards=[],
    )
    message = str(not_ready_error(testbed, "no boot", ["b1"]))
    assert "for lack of voltage, and printed:\n  joining home/***\n  Brownout detector was triggered\n" in message
    assert "stronger supply" in message


def test_unreachable_broker_differs_from_missing_network(tmp_path: Path) -> None:
    message = not_ready_message(tmp_path, "brownout: no broker: no connection")
    assert "b1 is on its network but cannot reach 192.0.2.1:9001" in message
    assert "`host` of [broker]" in message
