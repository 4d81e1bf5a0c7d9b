"""Boards at this machine: what their answers become, and where they are once cables were moved."""

from __future__ import annotations

import os
import select
from pathlib import Path

import pytest
from brownout.config.rig.boards import BoardSpec
from brownout.config.rig.file import read_rig
from brownout.errors import RigError
from brownout.labs.desk import DeskSpec
from brownout.labs.desk.ports import PortIdentity, format_rig_file, locate_boards, model_for_machine


def fake_port_probes(folder: Path, **unique_ids: str):
    """Ports with boards of these numbers, as locate_boards asks them."""
    id_by_port = {str(folder / port): unique_id for port, unique_id in unique_ids.items()}
    for port in id_by_port:
        Path(port).touch()
    return (
        lambda ports: [PortIdentity(port, "pico", unique_id=id_by_port[port]) for port in ports],
        lambda: list(id_by_port),
    )


def board_specs(folder: Path, **unique_ids: str) -> list[BoardSpec]:
    return [
        BoardSpec(f"b{number}", "pico", str(folder / port), unique_id=unique_id)
        for number, (port, unique_id) in enumerate(unique_ids.items(), 1)
    ]


def test_boards_are_located_after_cables_move(tmp_path: Path) -> None:
    specs = board_specs(tmp_path, one="aa", two="bb", three="cc", four="")
    probes = fake_port_probes(tmp_path, two="aa", one="bb", five="cc", four="dd")
    assert locate_boards(specs, *probes) == {
        "b1": str(tmp_path / "two"),
        "b2": str(tmp_path / "one"),
        "b3": str(tmp_path / "five"),
        "b4": str(tmp_path / "four"),
    }


def test_unmoved_boards_need_no_port_scan(tmp_path: Path) -> None:
    probe, _list_ports = fake_port_probes(tmp_path, one="aa", two="bb")
    specs = board_specs(tmp_path, one="aa", two="bb")
    assert locate_boards(specs, probe, lambda: pytest.fail("it looked around")) == {
        board.name: board.port for board in specs
    }


def test_unknown_board_at_expected_port_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(RigError, match="b1: another board is at .*one"):
        locate_boards(board_specs(tmp_path, one="aa"), *fake_port_probes(tmp_path, one="ff"))


def test_generated_rig_file_reflects_probe_results(tmp_path: Path) -> None:
    probe_results = [
        PortIdentity("/dev/a", "esp32", has_radio=True, unique_id="246f"),
        PortIdentity('/dev/b "x"', "pico"),
        PortIdentity("/dev/c", "virtual"),
    ]
    path = tmp_path / "rig.toml"
    path.write_text(format_rig_file(probe_results, {"ssid": 'the "lab"', "password": "\\ä\x7f"}), encoding="utf-8")
    rig = read_rig(path)
    assert isinstance(rig.place, DeskSpec)
    assert rig.wifi == {"ssid": 'the "lab"', "password": "\\ä\x7f"}
    assert [(board.port, board.mesh, board.unique_id) for board in rig.boards] == [
        ("/dev/a", "mqtt", "246f"),
        ('/dev/b "x"', "serial", ""),
        ("/dev/c", "mqtt", ""),
    ]
    path.write_text(format_rig_file(probe_results, {"ssid": "open", "password": ""}), encoding="utf-8")
    assert read_rig(path).wifi == {"ssid": "open", "password": ""}
    path.write_text(format_rig_file(probe_results, None), encoding="utf-8")
    assert [board.mesh for board in read_rig(path).boards] == ["serial", "serial", "mqtt"]


@pytest.mark.parametrize(
    ("machine", "model"),
    [
        ("Generic ESP32 module with ESP32", "esp32"),
        ("LILYGO TTGO LoRa32 with ESP32-PICO-D4", "esp32"),
        ("Generic ESP32S2 module with ESP32S2", "esp32-s2"),
        ("Raspberry Pi Pico2 with RP2350", "pico-2"),
        ("Raspberry Pi Pico2 with RP2350-RISCV", "pico-2"),
        ("Raspberry Pi Pico 2 W with RP2350", "pico-2-w"),
        ("Pimoroni Pico LiPo 4MB with RP2040", "pico"),
        ("ESP module with ESP8266", ""),
        ("ESP32C3 module with ESP32C3", "esp32-c3"),
        ("ESP32-S3-DevKit with ESP32S3", "esp32-s3"),
        ("Raspberry Pi Pico W with RP2040", "pico-w"),
        ("Generic ESP32P4 module with WIFI module of external ESP32C6 with ESP32P4", ""),
        *((f"ESP32{chip} module with ESP32{chip}", "") for chip in ("C2", "C5", "C61", "H2", "P4")),
    ],
)
def test_model_is_derived_from_chip_name(machine: str, model: str) -> None:
    assert model_for_machine(machine) == model


@pytest.mark.rest
def test_search_sends_nothing_to_other_devices(tmp_path: Path, terminal: tuple[int, str]) -> None:
    printer, port = terminal
    os.write(printer, b"start\r\necho: Marlin\r\n")
    specs = board_specs(tmp_path, gone="aa")
    assert locate_boards(specs, list_other_ports=lambda: [port]) == {"b1": specs[0].port}
    assert not select.select([printer], [], [], 0)[0] or b"\x03" not in os.read(printer, 4096)
