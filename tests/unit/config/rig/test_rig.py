"""Rig files: those that ship are valid, every mistake is named, and boards get their parts."""

from __future__ import annotations

import json
import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from brownout.config.faults.kinds import KINDS
from brownout.config.rig.boards import SMALL_HEAP_FETCH_BYTES, load_board_model, read_gateway
from brownout.config.rig.file import PlannedBoard, Rig, choose_boards, load_rig, parse_rig
from brownout.contracts import Support
from brownout.errors import RigError, UsageError
from brownout.labs.emulated import ChipSpec
from brownout.labs.open_rig import BoardEndpoints, OpenRig
from brownout.util import resources
from brownout.util.toml_reader import TomlTable, parse_toml
from hypothesis import given
from toml_mutations import mutated_documents

BENCH_TOML = """
[rig]
name = "bench-1"
rung = "bench"
bed = "bench"

[broker]
host = "10.0.0.1"

[wifi]
ssid = "bed"
password = "long enough"

[gateway.east]
transport = "ssh"
host = "10.0.0.2"
user = "lab"
key = "keys/lab"
known_hosts = "keys/known_hosts"

[[board]]
name = "b1"
model = "pico-w"
port = "/dev/serial/by-id/usb-1"
gateway = "east"

[[board]]
name = "b2"
model = "esp32"
port = "/dev/serial/by-id/usb-2"
mesh = "serial"

[faults]
cut = "physical"
"""


def parse_rig_text(text: str) -> Rig:
    return parse_rig(TomlTable(parse_toml(text.encode(), "beds/x.toml"), "beds/x.toml"))


def test_virtual_rig_supports_every_fault() -> None:
    rig = load_rig("virtual")
    assert (rig.name, rig.rung) == ("virtual", "virtual")
    assert rig.capacity >= 50
    assert set(rig.support) == set(KINDS)
    assert Support.ABSENT not in rig.support.values()


def test_bench_parses_boards_gateways_and_broker() -> None:
    rig = parse_rig_text(BENCH_TOML)
    assert [board.name for board in rig.boards] == ["b1", "b2"]
    assert rig.gateways["east"].key == "beds/keys/lab"
    assert rig.broker is not None and rig.broker.port == 1883
    assert rig.support["cut"] is Support.PHYSICAL
    assert rig.support["split"] is Support.ABSENT
    with pytest.raises(UsageError, match=re.escape("beds/x.toml: unknown board 'b3'; allowed: b1, b2")):
        rig.board("b3")


def test_lab_rig_is_read_from_state_file(tmp_path: Path) -> None:
    path = tmp_path / "lab.toml"
    path.write_text('[rig]\nname = "l"\nrung = "virtual"\n[lab]\ndirectory = "state"\n')
    with pytest.raises(RigError, match="no lab is running in .*state; start one: brownout lab up"):
        load_rig(str(path))
    (tmp_path / "state").mkdir()
    state = tmp_path / "state" / "lab.json"
    state.write_text(json.dumps({"boards": {"b1": {}, "b2": {"serial_only": True}}}))
    rig = load_rig(str(path))
    assert [(board.name, board.mesh) for board in rig.boards] == [("b1", "mqtt"), ("b2", "serial")]
    assert rig.boards[0].port == str(tmp_path / "state" / "serial" / "b1")
    for damaged in ("{", "[]", "{}", '{"boards": 3}', '{"boards": {"b1": 3}}'):
        state.write_text(damaged)
        with pytest.raises(RigError, match="cannot be read"):
            load_rig(str(path))


@pytest.mark.parametrize("name", resources.toml_names_in(resources.board_models_directory()))
def test_model_ports_exist_in_firmware(name: str) -> None:
    model = load_board_model(name)
    assert model.name == name
    for port in model.ports:
        assert (resources.firmware_package_directory() / "ports" / f"{port}.py").is_file()


def test_unknown_rig_or_model_lists_choices() -> None:
    with pytest.raises(UsageError, match=re.escape("unknown rig 'virtul' (did you mean 'virtual'?); allowed")):
        load_rig("virtul")
    with pytest.raises(UsageError, match="no such file"):
        load_rig("./none.toml")
    with pytest.raises(UsageError, match="unknown board model 'uno'; allowed: esp32, .*pico-w, .*virtual"):
        load_board_model("uno")


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ('rung = "bench"', 'rung = "virtual"', "rig.rung: 'virtual'; allowed: bench with [[board]]"),
        ('rung = "bench"', 'rung = "moon"', "rig.rung: unknown rung 'moon'; allowed: virtual, sim, chip, bench"),
        ("[rig]", "[virtual]\n[rig]", "2 kinds of boards; allowed: one of [virtual], [lab], [sim], [chip], [[board]]"),
        ('name = "b2"', 'name = "b1"', "board[1].name: 'b1'; allowed: each name once"),
        ('name = "b2"', 'name = "all"', "board[1].name: 'all'; allowed: each name once"),
        ('name = "b2"', 'name = "B 2"', "board[1].name: 'B 2'; allowed: lower-case letters"),
        ("usb-2", "usb-1", "board[1].port: '/dev/serial/by-id/usb-1' belongs to another board"),
        ('gateway = "east"', 'gateway = "west"', "board[0].gateway: unknown gateway 'west'; allowed: east"),
        ('model = "esp32"', 'model = "esp"', "board[1].model: unknown model 'esp'"),
        (
            'model = "esp32"',
            'model = "esp32"\nclock_mhz = 200',
            "board[1].clock_mhz: cannot be used with esp32; allowed: a bo",
        ),
        (
            'model = "esp32"',
            'model = "pico-2-w"\nclock_mhz = 200',
            "board[1].clock_mhz: cannot be used with pico-2-w; allowed",
        ),
        (
            'model = "esp32"',
            'model = "pico-w"\nclock_mhz = 250',
            "board[1].clock_mhz: 250; allowed: an integer from 48 to",
        ),
        (
            'model = "esp32"',
            'model = "pico-w"\nclock_mhz = 199',
            "board[1].clock_mhz: 199 MHz cannot be derived from the",
        ),
        ('mesh = "serial"', 'mesh = "radio"', "board[1].mesh: unknown mesh 'radio'; allowed: mqtt, serial"),
        ('transport = "ssh"', 'transport = "local"', "gateway.east.host: unknown key"),
        ('host = "10.0.0.1"', "port = 0", "broker.host: is missing"),
        ('cut = "physical"', 'cut = "yes"', "faults.cut: unknown cut 'yes'; allowed: physical, injected, absent"),
        ('cut = "physical"', 'cuts = "physical"', "faults.cuts: unknown key (did you mean 'cut'?)"),
    ],
)
def test_invalid_rig_error_names_key(old: str, new: str, message: str) -> None:
    assert old in BENCH_TOML
    with pytest.raises(UsageError) as raised:
        parse_rig_text(BENCH_TOML.replace(old, new))
    assert str(raised.value).startswith("beds/x.toml: ")
    assert message in str(raised.value)


def test_pico_clock_speed_reaches_configuration() -> None:
    rig = parse_rig_text(BENCH_TOML.replace('model = "esp32"', 'model = "pico-w"\nclock_mhz = 200'))
    assert [board.clock_mhz for board in rig.boards][:2] == [0, 200]
    chip = parse_rig_text('[rig]\nname = "c"\nrung = "chip"\n[chip]\nclock_mhz = 200\n').with_image(Path("x.uf2")).place
    assert chip == ChipSpec(image=Path("x.uf2"), clock_mhz=200)


def test_esp32_with_wifi_catches_up_in_small_steps() -> None:
    def fetch_bytes(model: str, mesh: str, **campaign_bounds: int) -> int | None:
        open_rig = OpenRig(parse_rig_text(BENCH_TOML.replace('"esp32"', f'"{model}"')))
        open_rig.endpoints = {"b2": BoardEndpoints("b2", "", "10.0.0.1", 1883)}
        open_rig.lab = SimpleNamespace(mqtt_options=lambda name: {})
        board = PlannedBoard(board=2, name="b2", weight=1, mesh=mesh, model=model)
        return open_rig.board_config(board, [], cluster=1, seed=1, **campaign_bounds).get("fetch_bytes")

    assert fetch_bytes("esp32", "mqtt") == SMALL_HEAP_FETCH_BYTES
    assert fetch_bytes("esp32", "mqtt", fetch_bytes=200) == 200
    assert fetch_bytes("esp32", "serial") is fetch_bytes("pico-w", "mqtt") is None


def test_recording_is_left_to_the_flasher_unless_it_is_set() -> None:
    assert [board.flight for board in parse_rig_text(BENCH_TOML).boards] == [None, None]
    assert [
        board.flight for board in parse_rig_text(BENCH_TOML.replace('"esp32"', '"esp32"\nflight = true')).boards
    ] == [None, True]


@pytest.mark.parametrize("heap", ["224", "k", "63k", "1m", "-5k", "٣٣k"])
def test_invalid_heap_size_is_rejected(heap: str) -> None:
    with pytest.raises(UsageError, match="virtual.heap"):
        parse_rig_text(f'[rig]\nname = "v"\nrung = "virtual"\n[virtual]\nheap = "{heap}"')


def test_boards_are_assigned_roles() -> None:
    rig = load_rig("virtual")
    boards = choose_boards(rig, "c", voter_count=3, learner_count=2, serial_only_count=2)
    assert [(board.board, board.name, board.weight, board.mesh) for board in boards] == [
        (1, "b1", 1, "mqtt"),
        (2, "b2", 1, "mqtt"),
        (3, "b3", 1, "mqtt"),
        (4, "b4", 0, "serial"),
        (5, "b5", 0, "serial"),
    ]
    bench = parse_rig_text(BENCH_TOML)
    assert [board.name for board in choose_boards(bench, "c", 2, 0, 1)] == ["b1", "b2"]
    with pytest.raises(UsageError, match=re.escape("campaign 'c' needs 50 boards (7 voters, 43 learners)")):
        choose_boards(bench, "c", 7, 43, 0)
    with pytest.raises(UsageError, match="needs 2 boards with mesh = 'mqtt'; rig 'bench-1' has 1"):
        choose_boards(bench, "c", 2, 0, 0)


RIG_DOCUMENTS = [
    parse_toml(BENCH_TOML.encode(), "bench"),
    parse_toml((resources.rigs_directory() / "virtual.toml").read_bytes(), "virtual"),
]


@pytest.mark.rest
@given(mutated_documents(RIG_DOCUMENTS))
def test_mutated_rig_parses_or_raises_usage_error(document: dict[str, Any]) -> None:
    document.pop("lab", None)
    try:
        parse_rig(TomlTable(document, "x.toml"))
    except UsageError as error:
        assert str(error).startswith("x.toml: ")


LINKS_TOML = """
[links]
gateway = "east"
control = "/home/lab/links/bin/linkctl"
plain_port = 9002
"""


def test_boards_get_distinct_default_mqtt_ports() -> None:
    bench_toml = BENCH_TOML.replace(
        'host = "10.0.0.1"', 'host = "10.0.0.1"\nport = 9001\ngateway = "east"\nca = "c"\npasswords = "p"'
    ).replace("[faults]", LINKS_TOML + "[faults]")

    def mqtt_ports(text: str) -> list[int]:
        return [board.mqtt_port for board in parse_rig_text(text).boards]

    assert mqtt_ports(bench_toml) == [9003, 9004]
    third_board = '[[board]]\nname = "b3"\nmodel = "pico"\nport = "/dev/c"\nmesh = "serial"\nmqtt_port = 9003\n'
    assert mqtt_ports(bench_toml.replace("[faults]", third_board + "[faults]")) == [9004, 9005, 9003]
    assert mqtt_ports(bench_toml.replace('mesh = "serial"', "mqtt_port = 9007")) == [1883, 9007], "as it always was"


def test_error_in_a_range_names_the_unit_of_its_key(tmp_path):
    path = tmp_path / "rig.toml"
    path.write_text('[rig]\nname = "slow"\nrung = "sim"\n[sim]\nlatency_ms = [2, 1]\n')
    with pytest.raises(UsageError, match="two numbers of milliseconds"):
        load_rig(str(path))


def test_local_gateway_keeps_its_tools_in_the_home_folder(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    assert read_gateway("here", TomlTable({"transport": "local"}, "rig.toml")).tools == f"{tmp_path}/.brownout/bin"
