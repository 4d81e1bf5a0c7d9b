"""From boards with other people's firmware at this machine's ports to a verdict, by the manual's commands."""

from __future__ import annotations

import contextlib
import io
import json
import re
import signal
import socket
import subprocess
import termios
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from brownout import load_campaign, load_rig
from brownout.cli import main
from brownout.config.campaign.fit import fit_campaign_to_rig
from brownout.config.campaign.planner import plan
from brownout.config.campaign.toml_format import format_campaign
from campaign_process import CampaignProcess
from cli_runner import BROWNOUT_ARGV
from fake_boards import (
    RELAY_RIG_SECTION,
    FakeFirmware,
    FakeSerialBoard,
    arduino_firmware,
    esp_idf_firmware,
    make_publishing_firmware,
)
from mqtt_helpers import free_port, wait_until

pytestmark = [pytest.mark.rest, pytest.mark.system, pytest.mark.needs("mosquitto")]

CUT_CAMPAIGN = """
[campaign]
name = "cut"
duration_s = 3
boards = 1
[under_test]
works = { line = "^measured" }
every_s = 0.8
back_within_s = 3
promised = 'stored (?P<key>offset)=(?P<value>.*)'
found = 'loaded (?P<key>offset)=(?P<value>.*)'
[[fault]]
kind = "cut"
at_s = 0.8
for_s = 1
"""
PlugBoard = Callable[..., FakeSerialBoard]


@pytest.fixture
def plug_board(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[PlugBoard]:
    monkeypatch.chdir(tmp_path)
    boards: list[FakeSerialBoard] = []
    with contextlib.ExitStack() as stack:

        def plug_in(firmware: FakeFirmware, broker_port: int = 0) -> FakeSerialBoard:
            boards.append(
                stack.enter_context(
                    contextlib.closing(FakeSerialBoard(tmp_path, len(boards) + 1, firmware, broker_port))
                )
            )
            return boards[-1]

        yield plug_in


def write_relay_rig(*boards: FakeSerialBoard) -> None:
    tables = [
        f'[[board]]\nname = "b{number}"\nport = "{board.port}"\noutlet = "relay/{number}"\nmesh = "serial"\n'
        for number, board in enumerate(boards, 1)
    ]
    Path("rig.toml").write_text(
        '[rig]\nname = "desk"\nrung = "bench"' + RELAY_RIG_SECTION.format(folder=Path.cwd()) + "".join(tables)
    )


def checks_by_name(verdict_json: str) -> dict[str, Any]:
    return {check["name"]: check for check in json.loads(verdict_json)["checks"]}


def test_rig_new_detects_foreign_firmware_without_writing(plug_board: PlugBoard, capsys: Any) -> None:
    boards = [plug_board(arduino_firmware), plug_board(esp_idf_firmware, free_port())]
    assert main(["rig", "new", "--port", "ports"]) == 0
    output = "".join(capsys.readouterr())
    assert (
        "tty2: its own firmware, which prints 'I (" in output
        and "brownout new outage" in output
        and "eras" not in output
    )
    assert [board.read_input() for board in boards] == [b"", b""]
    assert [board.model for board in load_rig("rig.toml").boards] == ["", ""]
    for command in (["run", "demo"], ["flash"]):
        assert main([*command, "--rig", "rig.toml"]) == 2
        assert "no board has a `model`, so none is flashed" in " ".join(capsys.readouterr().err.split())


def firmware_at_9600_baud(board: FakeSerialBoard) -> Iterator[None]:
    """At 115200 baud, a UART reads each long low level as a zero byte, or as one with only its last bits set."""
    while True:
        board.print_bytes(b"measured\r\n" if board.host_speed == termios.B9600 else b"\0\x80\0\xf8\0\x80\xf8\0")
        yield


def test_outage_wizard_names_the_option_for_another_baud_rate(plug_board: PlugBoard, capsys: Any, monkeypatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    plug_board(firmware_at_9600_baud)
    command = ["new", "outage", "--port", "ports", "--broker", f"127.0.0.1:{free_port()}", "--listen", "2"]
    assert main(command) == 4
    output = " ".join(capsys.readouterr().err.split())
    assert re.search("b1 printed (garbage|nothing) at 115200 baud. .* give it with --baud-rate", output)
    assert main([*command, "--baud-rate", "9600", "--works", "^measured"]) == 0
    assert load_rig("rig.toml").board("b1").console_baud_rate == 9600
    assert main(["new", "outage", "--force", "--baud-rate", "9600"]) == 2
    assert "set `baud_rate` in the board's table" in " ".join(capsys.readouterr().err.split())


@pytest.mark.long
def test_outage_wizard_defaults_give_valid_run(plug_board: PlugBoard, capsys: Any) -> None:
    port = free_port()
    boards = [
        plug_board(arduino_firmware),
        plug_board(esp_idf_firmware, port),
        plug_board(make_publishing_firmware("DVES_D851A7", "tele/tasmota_D851A7/SENSOR"), port),
    ]
    plug_board(make_publishing_firmware("dashboard", "house/clock"), port).port.unlink()
    argv = [*BROWNOUT_ARGV, "new", "outage", "--port", "ports", "--broker", f"127.0.0.1:{port}", "--listen", "5"]
    with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as wizard:
        assert wizard.stderr is not None
        assert any(line.startswith("Restart the boards once") for line in wizard.stderr)
        wait_until(lambda: all(board.publish_count > 1 for board in boards[1:]), "both have connected")
        for board in boards:
            board.restart()
        prompts = wizard.stderr.read()
    assert wizard.returncode == 0, prompts
    assert "Which part of `stored offset=" in prompts and "stored values are left out" in prompts
    campaign = load_campaign("outage.toml")
    assert [fault.select for fault in campaign.faults if fault.kind == "isolate"] == [("b2", "b3")] * 3

    # The first two network outages, without the long waits in which the campaign watches for endless reconnects.
    kinds = [fault.kind for fault in campaign.faults]
    faults = [
        replace(campaign.faults[kinds.index(kind)], at_s=at_s, for_s=6.0)
        for kind, at_s in (("isolate", 8), ("broker_kill", 17))
    ]
    Path("outage.toml").write_text(format_campaign(replace(campaign, faults=tuple(faults))))
    exit_code = main(["run", "outage.toml", "--rig", "rig.toml", "--seed", "1", "--for", "26s", "--json"])
    output = capsys.readouterr().out
    assert exit_code == 0, output
    check_results = checks_by_name(output)
    assert check_results["comes back"]["metrics"]["network"] == 4, "two outages of both that have connected"
    assert {"reconnects", "works alone"} <= check_results.keys()
    assert [board.read_input() for board in boards] == [b""] * 3


@pytest.mark.long
def test_silence_proves_cut_when_adapter_stays_powered(plug_board: PlugBoard, capsys: Any) -> None:
    """Another program has the board's MQTT port meanwhile, which only a campaign with a topic needs."""
    write_relay_rig(plug_board(arduino_firmware))
    Path("cut.toml").write_text(CUT_CAMPAIGN)
    Path("topic.toml").write_text(CUT_CAMPAIGN.replace('line = "^measured"', 'topic = "degrees"'))
    with socket.create_server(("127.0.0.1", 0)) as other_listener:
        rig_text = (
            Path("rig.toml").read_text().replace('mesh = "serial"', f"mqtt_port = {other_listener.getsockname()[1]}")
        )
        Path("rig.toml").write_text(f'{rig_text}[broker]\nhost = "127.0.0.1"\n')
        assert main(["run", "topic.toml", "--rig", "rig.toml"]) == 4
        assert "stop what listens there" in " ".join(capsys.readouterr().err.split())
        exit_code = main(["run", "cut.toml", "--rig", "rig.toml", "--json"])
    output = capsys.readouterr().out
    assert exit_code == 0, output
    assert checks_by_name(output)["comes back"]["metrics"]["power"] == 1
    assert checks_by_name(output)["remembers"]["verdict"] == "valid"


def test_new_outage_skips_set_aside_boards(plug_board: PlugBoard) -> None:
    write_relay_rig(plug_board(arduino_firmware), plug_board(arduino_firmware))
    rig_text = Path("rig.toml").read_text().replace('mesh = "serial"', f"mqtt_port = {free_port()}")
    Path("rig.toml").write_text(f'{rig_text}[broker]\nhost = "127.0.0.1"\n')
    assert main(["rig", "set-aside", "b1", "--why", "loose"]) == 0
    assert main(["new", "outage", "--works", "^measured", "--listen", "0.1"]) == 0
    desk_rig = load_rig("rig.toml")
    assert [
        board.name for board in plan(fit_campaign_to_rig(load_campaign("outage.toml"), desk_rig)[0], desk_rig, 1).boards
    ] == ["b2"]
    assert Path("relay2").read_text() == "1\n"


def test_failed_start_leaves_board_powered(plug_board: PlugBoard, capsys: Any) -> None:
    write_relay_rig(board := plug_board(arduino_firmware))
    Path("cut.toml").write_text(
        CUT_CAMPAIGN.replace("^measured", "^never").replace("back_within_s = 3", "back_within_s = 0.5")
    )
    assert main(["run", "cut.toml", "--rig", "rig.toml"]) == 4
    assert "b1 last printed" in " ".join(capsys.readouterr().err.split())
    assert board.relay_file.read_text() == "1\n"


@pytest.mark.long
def test_qualify_distinguishes_powered_adapter_from_welded_relay(plug_board: PlugBoard, capsys: Any) -> None:
    write_relay_rig(good_board := plug_board(arduino_firmware), welded_board := plug_board(arduino_firmware))
    welded_board.is_welded = True
    assert main(["rig", "qualify", "--json"]) == 4
    results = json.loads(capsys.readouterr().out)
    assert [(result["verdict"], result["port_stays"]) for result in results] == [("proven", True), ("lies", False)]
    assert good_board.read_input() == b""
    assert main(["power", "off", "b1", "--rig", "rig.toml"]) == 0
    assert capsys.readouterr().out.split()[:2] == ["b1", "off"]


@pytest.mark.long  # an unproven cut waits for a start that never comes
def test_welded_relay_leaves_cut_unproven(plug_board: PlugBoard, capsys: Any) -> None:
    write_relay_rig(board := plug_board(arduino_firmware))
    board.is_welded = True
    Path("cut.toml").write_text(CUT_CAMPAIGN)
    assert main(["run", "cut.toml", "--rig", "rig.toml", "--json"]) == 3
    assert "could not be proven" in checks_by_name(capsys.readouterr().out)["faults"]["detail"]


@pytest.mark.long
def test_ctrl_c_gives_verdict_on_partial_run(plug_board: PlugBoard) -> None:
    write_relay_rig(board := plug_board(arduino_firmware))
    with CampaignProcess(Path.cwd(), CUT_CAMPAIGN, "--rig", "rig.toml", "--for", "10m", "--json") as run:
        wait_until(lambda: run.count_faults_at_stage("applied") > 1, "a second cut", 60)
        run.process.send_signal(signal.SIGINT)
        result = run.wait_for_exit()
    output = result.stdout
    assert (result.returncode, json.loads(output)["verdict"]) == (130, "valid"), output
    assert "the run was stopped by Ctrl-C before" in checks_by_name(output)["faults"]["detail"]
    assert board.relay_file.read_text() == "1\n"
