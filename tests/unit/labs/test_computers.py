"""Boards that are computers: how a rig file names them, which faults they are spared, which interpreters serve."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from bench_files import FULL_BENCH_RIG
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import Rig, read_rig
from brownout.errors import RigError, UsageError
from brownout.hardware.gateway.computers import find_remote_micropython
from brownout.labs.bench.plan_validation import require_wiring
from brownout.labs.desk.discover import parse_pi_addresses
from test_bench_commands import campaign_with_fault

PI_BOARD_TOML = """
[[board]]
name = "b2"
model = "raspberry-pi"
outlet = "hub/2"
mqtt_port = 9002
[board.ssh]
host = "192.0.2.7"
user = "brownout"
key = "keys/host"
known_hosts = "keys/known_hosts"
"""
FAULTS_TOML = '[faults]\ncut_mid_write = "physical"\ncut = "physical"\n'


def rig_from_text(folder: Path, text: str) -> Rig:
    path = folder / "rig.toml"
    path.write_text(text)
    return read_rig(path)


def test_pi_board_is_its_own_gateway(tmp_path: Path) -> None:
    rig = rig_from_text(tmp_path, FULL_BENCH_RIG + PI_BOARD_TOML)
    board = rig.board("b2")
    assert (board.computer, board.gateway, board.port) == (True, "b2", ".brownout/bin/board/run/console")
    assert (rig.gateways["b2"].host, rig.gateways["b2"].key) == ("192.0.2.7", str(tmp_path / "keys" / "host"))
    assert rig.boots_within_s("b2") > rig.boots_within_s("b1")
    assert rig.computers == ("b2",)


@pytest.mark.parametrize(
    ("old_text", "new_text", "message"),
    [
        ('model = "raspberry-pi"', 'model = "esp32"', "board.*ssh: cannot be used with a esp32"),
        ('mqtt_port = 9002', 'gateway = "east"', "board.*gateway: cannot be used with"),
        ('mqtt_port = 9002', 'port = "/dev/x"', "board.*port: cannot be used with"),
        ('name = "b2"', 'name = "east"', "'east' is already the name of a gateway"),
        ('host = "192.0.2.7"', "", "ssh.host: is missing"),
        (PI_BOARD_TOML[PI_BOARD_TOML.index("[board.ssh]") :], "", "ssh: is missing"),
    ],
)  # fmt: skip
def test_invalid_pi_settings_are_rejected(tmp_path: Path, old_text: str, new_text: str, message: str) -> None:
    assert old_text in PI_BOARD_TOML
    with pytest.raises(UsageError, match=message):
        rig_from_text(tmp_path, FULL_BENCH_RIG + PI_BOARD_TOML.replace(old_text, new_text))


def test_two_boards_on_one_pi_are_rejected(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="each computer once"):
        rig_from_text(
            tmp_path, FULL_BENCH_RIG + PI_BOARD_TOML + PI_BOARD_TOML.replace('"b2"', '"b3"').replace("hub/2", "hub/3")
        )


def test_chip_level_fault_on_pi_is_rejected(tmp_path: Path) -> None:
    pi_boards = "".join(
        PI_BOARD_TOML.replace("hub/2", f"hub/{number}")
        .replace('"b2"', f'"b{number}"')
        .replace("192.0.2.7", f"192.0.2.{number}")
        for number in range(2, 6)
    )
    rig = rig_from_text(
        tmp_path, (FULL_BENCH_RIG + pi_boards + FAULTS_TOML).replace("[jig]\n", '[jig]\narm = ["jig", "{board}"]\n')
    )
    fault = 'kind = "cut_mid_write"\nselect = ["{}"]\nfor_s = 1.0'
    require_wiring(plan(campaign_with_fault(tmp_path, fault.format("b1")), rig, 1), rig)
    require_wiring(plan(campaign_with_fault(tmp_path, 'kind = "cut"\nselect = ["b4"]\nfor_s = 1.0'), rig, 1), rig)
    with pytest.raises(UsageError, match="may hit b4, a raspberry-pi"):
        require_wiring(plan(campaign_with_fault(tmp_path, fault.format("b4")), rig, 1), rig)


@pytest.mark.parametrize(
    ("exit_code", "stdout", "message"),
    [
        (1, "", "no `micropython` on it: `brownout rig setup --install` installs"),
        (0, "/usr/bin/micropython\n1 19 MicroPython v1.19.1 on 2022-11-05\n", "v1.19.1 on 2022-11-05; 1.24 or later"),
        (1, "/usr/bin/micropython\n", "is not usable .exit code 1.: `brownout"),
    ],
)  # fmt: skip
def test_unusable_interpreter_is_reported(exit_code: int, stdout: str, message: str) -> None:
    gateway: Any = SimpleNamespace(
        name="b2", run=lambda *_args, **_options: SimpleNamespace(exit_code=exit_code, stdout=stdout, stderr="")
    )
    with pytest.raises(RigError, match=f"board b2: .*{message}"):
        find_remote_micropython(gateway)


def test_pi_addresses_are_found_in_neighbour_table() -> None:
    text = (
        "192.0.2.7 dev eth0 lladdr b8:27:eb:01:02:03 REACHABLE\n192.0.2.8 dev eth0 lladdr 02:00:00:01:02:03 STALE\n"
        "192.0.2.9 dev eth0  FAILED\n192.0.2.10 dev wlan0 lladdr DC:A6:32:01:02:03 STALE\nlladdr\n"
    )
    assert parse_pi_addresses(text) == ["192.0.2.7", "192.0.2.10"]
