"""Command builders of the bench with hostile values: a shell makes of them exactly what was meant, and no more."""

from __future__ import annotations

import json
import shlex
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest
from bench_files import FULL_BENCH_RIG, SHELL_INJECTION_TEXTS
from brownout.config.campaign.file import Campaign, read_campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import parse_rig, read_rig
from brownout.config.rig.outlets import DRIVERS, OutletsSpec, open_outlets
from brownout.config.rig.wired import JIG_PLACEHOLDERS
from brownout.drivers import gpioset, shelly, tasmota, uhubctl, usbrelay
from brownout.drivers.command import CommandDriver, fill_template
from brownout.errors import RigError, UsageError
from brownout.hardware.gateway.connection import shell_line_with_timeout
from brownout.labs.bench import BenchSpec, links
from brownout.labs.bench.jig import Jig
from brownout.labs.bench.plan_validation import boards_without_reset_pin
from brownout.labs.bench.qualify import OutletFinding, require_proven_outlets, write_qualification
from brownout.labs.kinds import lab_kind_for
from brownout.labs.testbed import redact_passwords
from brownout.on_gateway.links.rule import LinkRule
from brownout.util.toml_reader import TomlTable
from hypothesis import example, given, settings
from hypothesis import strategies as st
from thoroughness import quick_or_long

FEW_EXAMPLES = settings(max_examples=quick_or_long(10, 25), deadline=None)


def argv_after_shell_parsing(argv: list[str], folder: Path) -> list[str]:
    """The arguments that a program would get, when the far side's shell has read the line."""
    tokens = shlex.split(shell_line_with_timeout(argv, 5.0))  # what is meant; the shell itself is asked next
    assert tokens[0] == "PATH=/usr/local/lib/brownout:$PATH:/usr/local/sbin:/usr/sbin:/sbin"
    assert tokens[1:5] == ["timeout", "-k", "1", "5"]
    script = shell_line_with_timeout(["printf", "%s\\0", *argv], 5.0)
    result = subprocess.run(["/bin/sh", "-c", script], capture_output=True, cwd=folder, check=True)
    return result.stdout.decode("utf-8").split("\0")[:-1]


def driver_options(driver: str, hostile_text: str) -> dict[str, object]:
    if driver == "command":
        return {action: ["switch", "{device}", "{outlet}", action] for action in ("on", "off", "state")}
    return {"url": f"http://{hostile_text}", "backend": hostile_text} if driver in ("pdudaemon", "labgrid") else {}


@FEW_EXAMPLES
@given(
    driver=st.sampled_from(sorted(DRIVERS)), device=SHELL_INJECTION_TEXTS, number=st.integers(0, 99), on=st.booleans()
)
@example(driver="tasmota", device="$(touch CANARY)", number=1, on=True)
def test_hostile_device_name_executes_nothing(
    tmp_path_factory: pytest.TempPathFactory, driver: str, device: str, number: int, on: bool
) -> None:
    folder = tmp_path_factory.mktemp("shell")
    outlets = open_outlets(OutletsSpec("p", driver, "east", device, driver_options(driver, device)))
    for argv in [*outlets.switch([number], on), *outlets.query([number])]:
        assert argv[0] in (
            "uhubctl",
            "usbrelay",
            "gpioset",
            "gpioget",
            "curl",
            "mosquitto_pub",
            "python3",
            "switch",
            "sh",
        )
        assert argv_after_shell_parsing(argv, folder) == argv
    assert list(folder.iterdir()) == []


@FEW_EXAMPLES
@given(device=SHELL_INJECTION_TEXTS, version=st.sampled_from([1, 2]))
def test_gpio_scripts_pass_chip_name_intact(
    tmp_path_factory: pytest.TempPathFactory, device: str, version: int
) -> None:
    """These run in a shell themselves; gpioset and gpioget only write down what they were told."""
    programs, folder = tmp_path_factory.mktemp("programs"), tmp_path_factory.mktemp("shell")
    for name in ("gpioset", "gpioget"):
        (programs / name).write_text('#!/bin/sh\nprintf "%s\\0" "$@" >> "$0.told"; echo 1\n')
        (programs / name).chmod(0o700)
    pins = gpioset.Gpioset(device, {"libgpiod": version})
    for argv in [*pins.switch([17], on=True), *pins.query([17])]:
        subprocess.run(argv, env={"PATH": f"{programs}:/usr/bin:/bin"}, cwd=folder, check=True, capture_output=True)
    recorded_args = (programs / "gpioset.told").read_bytes().decode().split("\0")
    assert recorded_args[:-1] == [
        *(["--daemonize", "-c"] if version == 2 else ["--mode=signal", "--background"]),
        device,
        "17=1",
    ]
    assert (programs / "gpioget.told").exists() == (version == 2)
    assert list(folder.iterdir()) == []


@FEW_EXAMPLES
@given(board=SHELL_INJECTION_TEXTS, port=SHELL_INJECTION_TEXTS)
def test_command_template_is_filled_per_argument(
    tmp_path_factory: pytest.TempPathFactory, board: str, port: str
) -> None:
    folder = tmp_path_factory.mktemp("shell")
    template = ["jig", "{board}", "--at={port},{board}", "{port}", "{operation}", "{x"]
    argv = fill_template(template, {"board": board, "port": port})
    assert argv == ["jig", board, f"--at={port},{board}", port, "{operation}", "{x"]
    assert argv_after_shell_parsing(argv, folder) == argv
    assert list(folder.iterdir()) == []


def test_power_command_rejects_unknown_placeholder() -> None:
    """What nothing fills would reach the switch as it stands, and switch nothing."""
    commands = {"on": ["relay", "--on={outlet}"], "off": ["awk", "/x/{print}"]}
    assert CommandDriver("rack", commands).switch([3], on=True) == [["relay", "--on=3"]]
    for argument in ("{board}", "at={port}", "{outlets}"):
        with pytest.raises(UsageError, match="off: .* allowed: {device}, {outlet}"):
            CommandDriver("rack", commands | {"off": ["relay", argument]})


@FEW_EXAMPLES
@given(name=SHELL_INJECTION_TEXTS)
def test_link_rules_survive_shell_quoting(tmp_path_factory: pytest.TempPathFactory, name: str) -> None:
    folder = tmp_path_factory.mktemp("shell")
    rule = LinkRule(name, "drop", (name,), ("b2",))
    argv = ["linkctl", "link", "apply", json.dumps([rule.__dict__]), "10"]
    assert argv_after_shell_parsing(argv, folder) == argv
    assert list(folder.iterdir()) == []


@FEW_EXAMPLES
@given(address=SHELL_INJECTION_TEXTS)
def test_nftables_accepts_only_addresses(address: str) -> None:
    """nft reads a language of its own in its argument, so quoting for the shell is not enough."""
    with pytest.raises(ValueError):
        links.nft_add_command("up", [address], 10.0)
    with pytest.raises(ValueError):
        links.nft_remove_command("up", [address])
    assert links.nft_add_command("up", ["192.0.2.1"], 10.0) == [
        "nft",
        "add element inet brownout up { 192.0.2.1 timeout 10s }",
    ]


UHUBCTL_OUTPUT = """\
Current status for hub 1-1 [2109:3431 USB2.0 Hub, USB 2.10, 4 ports, ppps]
  Port 1: 0000 off
  Port 2: 0100 power
  Port 3: 0103 power enable connect [10c4:ea60 Silicon Labs CP2102 power off 0001]
  Port 4: 0507 power highspeed suspend enable connect [0781:5581 SanDisk Ultra]
"""


def test_drivers_parse_tool_output() -> None:
    assert uhubctl.Uhubctl("1-1", {}).read([UHUBCTL_OUTPUT], [1, 2, 3, 4]) == {1: False, 2: True, 3: True, 4: True}
    assert usbrelay.Usbrelay("BRLY1", {}).read(["BRLY1_1=1\nBRLY1_2=0\n"], [1, 2]) == {1: True, 2: False}
    assert usbrelay.Usbrelay("BRLY1", {"inverted": True}).read(["BRLY1_1=1\n"], [1]) == {1: False}
    assert gpioset.Gpioset("gpiochip0", {}).read(["17=1\n18=0\n"], [17, 18]) == {17: True, 18: False}
    assert gpioset.Gpioset("gpiochip0", {"libgpiod": 1}).read(["17=?\n18=0\n"], [17, 18]) == {17: None, 18: False}
    assert tasmota.Tasmota("192.0.2.7", {}).read(['{"POWER":"OFF"}', '{"POWER2":"ON"}'], [1, 2]) == {1: False, 2: True}
    assert shelly.Shelly("192.0.2.8", {}).read(['{"id":0,"output":true}'], [0]) == {0: True}
    assert shelly.Shelly("192.0.2.8", {"generation": 1}).read(['{"ison":false}'], [0]) == {0: False}


@pytest.mark.parametrize(
    ("driver", "output"),
    [
        ("uhubctl", "No compatible devices detected!\n"), ("usbrelay", "OTHER_1=1\n"), ("gpioset", "2\n"),
        ("tasmota", "<html>"), ("tasmota", "[]"), ("shelly", "{}"), ("labgrid", "Traceback"),
    ],
)  # fmt: skip
def test_unparsable_tool_output_raises_rig_error(driver: str, output: str) -> None:
    outlets = open_outlets(OutletsSpec("p", driver, "east", "192.0.2.7", {}))
    with pytest.raises(RigError):
        outlets.read([output], [1])


def test_gpioset_arguments_depend_on_libgpiod_version() -> None:
    """A gpioset that ends lets go of its pin: it stays in the background, and each pin has its own."""
    v1_commands = gpioset.Gpioset("gpiochip0", {"libgpiod": 1}).switch([17], True)
    assert [argv[4:] for argv in v1_commands] == [["--mode=signal", "--background", "gpiochip0", "17=1"]]
    v2_commands = gpioset.Gpioset("gpiochip0", {"libgpiod": 2, "active_low": True}).switch([17, 18], True)
    assert [argv[4:] for argv in v2_commands] == [["--daemonize", "-c", "gpiochip0", f"{pin}=0"] for pin in (17, 18)]


@pytest.mark.parametrize(
    ("old_text", "new_text", "message"),
    [
        ('outlet = "hub/1"', 'outlet = "hub/one"', "outlet"),
        ('outlet = "hub/1"', 'outlet = "other/1"', "outlet"),
        ('address = "192.0.2.5"', 'address = "192.0.2.5; flush ruleset"', "address"),
        ('["jig", "{board}"]', '["jig", "{operation}"]', "reset"),
        ('["jig", "{board}"]', '["jig", "--number={outlet}"]', "{outlet}"),
        ('["jig", "{board}"]', '["jig", "{bord}"]', "{bord}"),
        ('["jig", "{board}"]', '"jig; rm -rf /"', "reset"),
        ('driver = "uhubctl"', 'driver = "uhubctl2"', "driver"),
        ('device = "1-1"', 'device = "-a"', "device"),
        ('name = "b1"', 'name = "-rf"', "name"),
        ('port = "/dev/x"', 'port = "-x"', "port"),
        ('outlet = "hub/1"', 'access_point = "attic"', "access_point"),
        ('outlet = "hub/1"', 'station = "02:00:00:00:00:01"', "both access_point and station"),
        ('outlet = "hub/1"', 'station = "wlan0; reboot"', "station"),
        ("[jig]", '[access_point.attic]\ngateway = "east"\ndevice = "-x"\n[jig]', "device"),
        ('control = "/opt/linkctl"', 'control = "/opt/linkctl"\ndelay = "netem"', "delay"),
    ],
)
def test_invalid_rig_value_is_rejected(tmp_path: Path, old_text: str, new_text: str, message: str) -> None:
    path = tmp_path / "rig.toml"
    path.write_text(FULL_BENCH_RIG)
    assert isinstance(parse_rig(TomlTable.read(path)).place, BenchSpec)
    path.write_text(FULL_BENCH_RIG.replace(old_text, new_text))
    with pytest.raises(UsageError, match=message):
        parse_rig(TomlTable.read(path))


def test_board_without_reset_lines_is_reset_at_its_prompt(tmp_path: Path) -> None:
    path = tmp_path / "rig.toml"
    for model, command, needs_prompt in (
        ("pico", "/home/brownout/bin/brownout-serial", True),
        ("esp32", "/home/brownout/bin/brownout-serial", False),
        ("pico", "boardjig", False),
    ):
        text = FULL_BENCH_RIG.replace('["jig", "{board}"]', f'["{command}", "reset", "{{port}}"]').replace(
            '"virtual"', f'"{model}"'
        )
        path.write_text(text + '[faults]\nreset = "physical"\n')
        rig = read_rig(path)
        commands, restarted = [], []
        jig = Jig(rig.place.jig, {"b1": SimpleNamespace(run=commands.append)}, {"b1": "/dev/ttyACM0"})
        jig.pinless_boards, jig.restart_boards = boards_without_reset_pin(rig), restarted.extend
        jig.run("reset", ["b1"])
        assert (restarted, commands) == ((["b1"], []) if needs_prompt else ([], [[command, "reset", "/dev/ttyACM0"]]))


SECOND_BOARD_TOML = """
[[board]]
name = "b2"
model = "virtual"
gateway = "east"
port = "/dev/y"
outlet = "{outlet}"
[power.{name}]
driver = "uhubctl"
gateway = "east"
device = "{device}"
"""


@pytest.mark.parametrize(
    ("outlet", "name", "device"), [("hub/1", "other", "1-2"), ("hub/01", "other", "1-2"), ("same/1", "same", "1-1")]
)
def test_two_boards_on_one_outlet_are_rejected(tmp_path: Path, outlet: str, name: str, device: str) -> None:
    path = tmp_path / "rig.toml"
    path.write_text(FULL_BENCH_RIG + SECOND_BOARD_TOML.format(outlet=f"{name}/1", name=name, device="1-2"))
    assert len(read_rig(path).boards) == 2
    path.write_text(FULL_BENCH_RIG + SECOND_BOARD_TOML.format(outlet=outlet, name=name, device=device))
    with pytest.raises(UsageError, match=f"'{outlet}' feeds b1 too"):
        read_rig(path)


def test_passwords_are_removed_from_recorded_config() -> None:
    """Flight recordings hold what boards were told; their passwords were among it."""
    config = {"board": 1, "mqtt": {"host": "192.0.2.1", "password": "secret", "tls": {"ca": "x"}}}
    assert "secret" not in json.dumps(redact_passwords(config))
    assert "secret" not in json.dumps(redact_passwords({"board": 1, "wifi": {"ssid": "bed", "password": "secret"}}))
    assert config["mqtt"]["password"] == "secret"  # the board itself still gets it
    assert redact_passwords({"board": 1, "mqtt": None}) == {"board": 1, "mqtt": None}


def test_unproven_outlet_blocks_power_faults(tmp_path: Path) -> None:
    path = tmp_path / "rig.toml"
    boards = "".join(
        FULL_BENCH_RIG[FULL_BENCH_RIG.index("[[board]]") :]
        .replace('"b1"', f'"b{number}"')
        .replace("/dev/x", f"/dev/x{number}")
        .replace("hub/1", f"hub/{number}")
        for number in range(1, 6)
    )
    faults = '[faults]\ncut = "physical"\nsplit = "injected"\n'
    path.write_text(FULL_BENCH_RIG[: FULL_BENCH_RIG.index("[[board]]")] + boards + faults)
    rig = read_rig(path)
    cut_campaign = campaign_with_fault(tmp_path, 'kind = "cut"\nselect = ["b2"]\nfor_s = 1.0')
    split_campaign = campaign_with_fault(tmp_path, 'kind = "split"\nshape = "halves"\nfor_s = 1.0')
    require_proven_outlets(plan(cut_campaign, rig, 1), rig)  # nobody has asked yet
    assert lab_kind_for(rig).rig_with_measured_speed(["b1"]).pace[1] == 1, "nobody has timed them"
    slow_finding = OutletFinding("b1", "hub/1", work_us=3 * 18_800)
    write_qualification(rig.source, [slow_finding, OutletFinding("b2", "hub/1", work_us=9 * 18_800)])
    assert lab_kind_for(rig).rig_with_measured_speed(["b1"]).pace == ("b1 takes 56 ms for what a Pico does in 19", 3.0)
    write_qualification(
        rig.source, [OutletFinding("b1", "hub/1"), OutletFinding("b2", "hub/1", "lies", detail="still there")]
    )
    with pytest.raises(RigError, match="b2.*lies.*--trust-switches"):
        require_proven_outlets(plan(cut_campaign, rig, 1), rig)
    require_proven_outlets(plan(split_campaign, rig, 1), rig)


def campaign_with_fault(folder: Path, fault_toml: str) -> Campaign:
    path = folder / "campaign.toml"
    header = '[campaign]\nname = "c"\nduration_s = 5.0\nvoters = 5\n[workload]\nclients = 1\noperations_per_s = 1.0\n'
    path.write_text(f"{header}[[fault]]\n{fault_toml}\nat_s = 1.0\n")
    return read_campaign(path)


def test_every_jig_command_accepts_board_placeholder() -> None:
    assert all("board" in placeholders for placeholders in JIG_PLACEHOLDERS.values())
