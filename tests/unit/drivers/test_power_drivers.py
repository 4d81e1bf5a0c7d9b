"""Power drivers are found by name, a file of one's own included, and what is wrong with one names its file."""

from __future__ import annotations

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
from bench_files import FULL_BENCH_RIG as WITH_HUB
from brownout.cli import main
from brownout.config.rig.file import read_rig
from brownout.config.rig.ledger import SafetySpec, WearLedger
from brownout.config.rig.outlets import (
    DRIVERS,
    OutletsSpec,
    describe_readback_guarantee,
    driver_option_names,
    open_outlets,
)
from brownout.errors import RigError
from brownout.hardware.gateway.connection import LocalGateway
from brownout.labs.bench import BenchSpec
from brownout.labs.bench.jig import Jig
from brownout.labs.bench.power import BenchPower, PowerFeed, PowerSwitch
from brownout.labs.bench.supply import AdjustablePower

RIG_TOML = (
    WITH_HUB.replace("[power.hub]", "[power.own]")
    .replace('"uhubctl"', '"relays.py"')
    .replace('"1-1"', '"rack"')
    .replace("hub/1", "own/3")
)
# Keeps one file an outlet, as a relay keeps its state.
RELAYS_SCRIPT = """\
#!/bin/sh
if [ -n "$2" ]; then echo "$2" > "$0.$1"; else cat "$0.$1"; fi
"""


@pytest.fixture(scope="module")
def example_driver_source(root: Path) -> str:
    """The driver that docs/reference/power-drivers.md shows."""
    return (root / "tools/relays.py").read_text()


def test_custom_driver_switches_outlet(tmp_path: Path, example_driver_source: str) -> None:
    (tmp_path / "relays.py").write_text(example_driver_source)
    program = tmp_path / "relays"
    program.write_text(RELAYS_SCRIPT)
    program.chmod(0o755)
    rig_file = tmp_path / "rig.toml"
    rig_file.write_text(RIG_TOML.replace('device = "rack"', f'device = "rack"\ncommand = "{program}"'))
    rig = read_rig(rig_file)
    assert isinstance(rig.place, BenchSpec)
    spec = rig.place.outlets["own"]
    gateway = LocalGateway("east")
    program.with_suffix(".3").write_text("on\n")
    power = BenchPower(
        {"b1": PowerFeed("b1", "own", 3)},
        {"own": PowerSwitch(gateway, open_outlets(spec))},
        Jig({}, {}, {}),
        lambda _board: program.with_suffix(".3").read_text() == "on\n",
        ledger=WearLedger(rig.source, rig.place.safety),
    )
    power.off(["b1"])
    assert (program.with_suffix(".3").read_text(), power.state(["b1"])["b1"].on) == ("off\n", False)
    power.on(["b1"])
    assert (program.with_suffix(".3").read_text(), power.state(["b1"])["b1"].on) == ("on\n", True)


def test_write_only_switch_reports_last_successful_command(tmp_path: Path) -> None:
    program = tmp_path / "relay"
    program.write_text('#!/bin/sh\ntest ! -e "$0.broken"\n')
    program.chmod(0o755)
    options: dict[str, object] = {state: [str(program), "{outlet}", state] for state in ("on", "off")}
    power = BenchPower(
        {"b1": PowerFeed("b1", "own", 3)},
        {"own": PowerSwitch(LocalGateway("east"), open_outlets(OutletsSpec("own", "command", "east", "x", options)))},
        Jig({}, {}, {}),
        lambda _board: True,
        ledger=WearLedger(str(tmp_path / "rig.toml"), SafetySpec()),
    )
    states = [power.state(["b1"])["b1"].evidence["switch"]]
    for action in (power.off, power.on):
        action(["b1"])
        states.append(power.state(["b1"])["b1"].evidence["switch"])
    program.with_suffix(".broken").touch()
    with pytest.raises(RigError, match=r"the switch of b1 does not say off; gateway east: .*exit code 1"):
        power.off(["b1"])
    assert [*states, power.state(["b1"])["b1"].evidence["switch"]] == ["unknown", "off", "on", "unknown"]


def test_staggered_boards_get_power_after_one_has_failed(tmp_path: Path) -> None:
    options = {state: ["sh", "-c", f"[ $0 != 1 ] && touch {tmp_path}/$0", "{outlet}"] for state in ("on", "off")}
    power = BenchPower(
        {f"b{number}": PowerFeed(f"b{number}", "own", number) for number in (1, 2)},
        {"own": PowerSwitch(LocalGateway("east"), open_outlets(OutletsSpec("own", "command", "east", "x", options)))},
        Jig({}, {}, {}),
        bool,
        ledger=WearLedger(str(tmp_path / "rig.toml"), SafetySpec(stagger_s=0.01)),
    )
    with pytest.raises(RigError, match="the switch of b1 does not say on"):
        power.switch_on(["b1", "b2"])
    assert (tmp_path / "2").exists()


def test_copied_bundled_driver_loads_as_custom(tmp_path: Path) -> None:
    driver_file = tmp_path / "usbrelay.py"
    driver_file.write_text(Path(str(sys.modules["brownout.drivers.usbrelay"].__file__)).read_text())
    outlets = open_outlets(OutletsSpec("p", str(driver_file), "east", "BRLY1", {"inverted": True}))
    assert outlets.switch([2], True) == [["usbrelay", "-q", "BRLY1_2=0"]]
    with pytest.raises(RigError, match="no relay 2 on BRLY1"):
        outlets.read(["BRLY1_1=1"], [2])


@pytest.mark.parametrize(
    ("driver", "source", "expected_fragments"),
    [
        ('"relay"', None, ("power.own.driver", "unknown driver 'relay'", "usbrelay", "my_switch.py")),
        ('"my-relays.py"', "", ("power.own.driver", "letters, digits and _")),
        ('"relays.py"', None, ("relays.py", "No such file")),
        ('"relays.py"', 'OPTIONS = "url"\n', ("not a power driver", "OPTIONS, a tuple", "PROVES, a string", "DRIVER")),
        ('"relays.py"', "OPTIONS = (\n", ("relays.py:1",)),
        ('"relays.py"', "\nOPTIONS = 1 / 0\n", ("relays.py:2", "ZeroDivisionError")),
        ('"relays.py"', "raise SystemExit(0)\n", ("relays.py", "SystemExit")),
        ("3", None, ("power.own.driver", "3 is an integer")),
    ],
)
def test_invalid_driver_is_rejected(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    driver: str,
    source: str | None,
    expected_fragments: tuple[str, ...],
) -> None:
    if source is not None:
        (tmp_path / driver.strip('"')).write_text(source)
    rig_file = tmp_path / "rig.toml"
    rig_file.write_text(RIG_TOML.replace('"relays.py"', driver))
    assert main(["rig", "show", "--rig", str(rig_file)]) == 2
    stderr = " ".join(capsys.readouterr().err.split())
    assert [fragment for fragment in expected_fragments if fragment not in stderr] == [], stderr


def test_unknown_driver_option_is_rejected(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], example_driver_source: str
) -> None:
    (tmp_path / "relays.py").write_text(example_driver_source)
    (tmp_path / "rig.toml").write_text(RIG_TOML.replace('device = "rack"', 'device = "rack"\ncomand = "x"'))
    assert main(["rig", "show", "--rig", str(tmp_path / "rig.toml")]) == 2
    assert "did you mean 'command'?" in " ".join(capsys.readouterr().err.split())


def test_driver_bug_is_reported_on_use(tmp_path: Path, example_driver_source: str) -> None:
    driver_file = tmp_path / "relays.py"
    spec = OutletsSpec("own", str(driver_file), "east", "rack", {})
    for old_text, new_text, method, message in (
        ("[[self.command, str(number), ", "[[self.comand, ", "switch", r"relays\.py:\d+: AttributeError"),
        ("return [[self.command, str(number)] for", "return [self.command for", "query", "a list of commands"),
        ("STATES[text.strip()] for", "text for", "read", "True or False for each outlet"),
    ):
        assert old_text in example_driver_source
        driver_file.write_text(example_driver_source.replace(old_text, new_text))
        outlets = open_outlets(spec)
        with pytest.raises(RigError, match=message):
            {
                "switch": lambda driver=outlets: driver.switch([1], True),
                "query": lambda driver=outlets: driver.query([1]),
                "read": lambda driver=outlets: driver.read(["on"], [1]),
            }[method]()


@pytest.mark.parametrize("driver", DRIVERS)
def test_every_driver_documents_its_configuration(driver: str) -> None:
    docstring = sys.modules[f"brownout.drivers.{driver}"].__doc__ or ""
    assert describe_readback_guarantee(driver)
    assert f'driver = "{driver}"' in docstring
    assert "Proves" in docstring
    assert "https://" in docstring or driver == "command"
    for key in driver_option_names(driver):
        assert f"{key} = " in docstring, f"{driver}: its sample does not show {key}"


# What tools say to a driver that fits them not: uhubctl 2.4.0 and 2.5.0, gpioset 1.6.3 and 2.2.1.
TOOL_ERRORS = (
    ("uhubctl", "uhubctl", {}, "uhubctl: invalid option -- 'N'", "uhubctl 2.5 or later is needed there"),
    ("uhubctl", "uhubctl", {}, "There were permission problems while accessing USB.", "the udev rules"),
    ("gpioset", "gpioset", {}, "gpioset: unrecognized option '--daemonize'", "set `libgpiod = 1`"),
    ("gpioset", "gpioset", {"libgpiod": 1}, "gpioset: unrecognized option '--mode=signal'", "set `libgpiod = 2`"),
)


@pytest.mark.parametrize(("driver", "tool", "options", "tool_error", "advice"), TOOL_ERRORS)
def test_tool_error_includes_advice(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    driver: str,
    tool: str,
    options: dict[str, object],
    tool_error: str,
    advice: str,
) -> None:
    (tmp_path / tool).write_text(f'#!/bin/sh\necho "{tool_error}" >&2\nexit 1\n')
    (tmp_path / tool).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    outlets = open_outlets(OutletsSpec("p", driver, "east", "1-1", options))
    with pytest.raises(RigError) as caught:
        PowerSwitch(LocalGateway("east"), outlets).run(outlets.switch([1], False)[0])
    assert tool_error in str(caught.value)
    assert advice in str(caught.value)


def test_commands_to_one_hub_take_turns(tmp_path: Path) -> None:
    meeting, overlaps = threading.Barrier(2, timeout=0.2), []

    def run(_argv, **_options):
        with suppress(threading.BrokenBarrierError):
            overlaps.append(meeting.wait())
        return SimpleNamespace(stdout="  Port 1: 0100 power\n  Port 2: 0100 power\n")

    feeds = {f"b{number}": PowerFeed(f"b{number}", "hub", number) for number in (1, 2)}
    outlets = {"hub": OutletsSpec("hub", "uhubctl", "east", "1", {})}
    ledger = WearLedger(str(tmp_path / "rig.toml"), SafetySpec())
    power = AdjustablePower(feeds, outlets, lambda _name: SimpleNamespace(run=run), Jig({}, {}, {}), bool, ledger)
    with ThreadPoolExecutor(2) as pool:
        assert all(pool.map(lambda board: power.state([board])[board].on, feeds))
    assert not overlaps
