"""Supplies with a voltage: real tools drive stand-ins of the instruments; what does not obey is switched off."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import instruments
import pytest
from brownout.cli import main
from brownout.config.rig.ledger import SafetySpec, WearLedger
from brownout.config.rig.outlets import OutletsSpec
from brownout.contracts import CommandResult
from brownout.drivers.ppk2 import Ppk2
from brownout.drivers.sigrok import Sigrok
from brownout.errors import RigError, UsageError
from brownout.hardware.gateway.connection import LocalGateway
from brownout.labs.bench.jig import Jig
from brownout.labs.bench.power import PowerFeed, PowerSwitch
from brownout.labs.bench.supply import AdjustablePower
from brownout.on_gateway import ppk2_holder
from instruments import running_instrument
from mqtt_helpers import wait_until
from ppk2_api.ppk2_api import PPK2_API

pytestmark = pytest.mark.rest


def make_ppk2_power(port: Path, **safety: float) -> AdjustablePower:
    """Of board b1, whose serial port nobody has looked at."""
    options = {"volts": 3.3, "python": sys.executable}
    gateway = LocalGateway()
    return AdjustablePower(
        {"b1": PowerFeed("b1", "kit", 1)},
        {"kit": OutletsSpec("kit", "ppk2", "", str(port), options, 3.3)},
        lambda _gateway: gateway,
        Jig({}, {}, {}),
        lambda _board: False,
        WearLedger(str(port.parent / "rig.toml"), SafetySpec(**safety)),  # type: ignore[arg-type]
    )


@pytest.fixture
def ppk2_power(tmp_path: Path) -> Iterator[AdjustablePower]:
    with running_instrument("ppk2", tmp_path / "kit") as port:
        power = make_ppk2_power(port)
        yield power
        power.off(["b1"])


def measured_volts(power: AdjustablePower) -> float:
    return power.read(["b1"])["b1"].volts


def test_board_keeps_power_between_commands(ppk2_power: AdjustablePower) -> None:
    """The kit itself takes it away half a second after its port closes."""
    assert (measured_volts(ppk2_power), ppk2_power.state(["b1"])["b1"].evidence["switch"]) == (0.0, "off")
    ppk2_power.on(["b1"])
    assert ppk2_power.state(["b1"])["b1"].evidence["switch"] == "on"
    ppk2_power.set(["b1"], 2.65)
    reading = ppk2_power.read(["b1"])["b1"]
    assert reading.volts == 2.65
    assert reading.amperes is not None and 0.015 < reading.amperes < 0.125
    ppk2_power.off(["b1"])
    assert measured_volts(ppk2_power) == 0.0
    ppk2_power.on(["b1"])
    assert measured_volts(ppk2_power) == 3.3, "its own again"


def test_current_samples_are_timestamped(ppk2_power: AdjustablePower) -> None:
    ppk2_power.on(["b1"])
    samples: list[tuple[float, float]] = []

    def has_enough_samples() -> bool:
        readings = ppk2_power.drawn(["b1"])["b1"]
        samples.extend((time.monotonic() - ago_s, reading.amperes or 0.0) for ago_s, reading in readings)
        return len(samples) >= 50

    wait_until(has_enough_samples, "a second's samples")
    assert samples[-1][0] - samples[0][0] > 0.9, "each stands for 20 ms, and none comes twice"
    mean_amperes = sum(amperes for _, amperes in samples) / len(samples)
    assert 0.03 < mean_amperes < 0.05, "0.12 A for a fifth of the time, 0.02 A else"


class ReplayedPowerProfiler(ppk2_holder.PowerProfiler):
    """The holder's own code, of a kit that has sent `samples` and no more."""

    def __init__(self, port: str, samples: bytes) -> None:
        self.api = PPK2_API(port)
        for range_index, ohms in enumerate(instruments.FakePpk2.SHUNT_OHMS):
            self.api.modifiers["R"][str(range_index)] = ohms
            self.api.modifiers["GS"][str(range_index)] = 0
        self.api.current_vdd = 3300
        (
            self._unprocessed_bytes,
            self._next_sample_index,
            self._current_sum_ua,
            self._sample_count,
            self._period_start_s,
        ) = b"", 0, 0.0, 0, float("inf")
        for offset in range(0, len(samples), 4094):  # pieces that end within samples, as they do
            self.api.get_data = lambda offset=offset: samples[offset : offset + 4094]
            self.read_samples()

    def mean_milliamperes(self) -> float:
        return self._current_sum_ua / self._sample_count / 1e3


@pytest.mark.parametrize(
    ("sleep_a", "transmit_a", "burst_sample_count"), [(20e-6, 0.2, 100), (20e-6, 0.02, 100), (0.02, 0.2, 300)]
)
def test_bursty_current_is_averaged_correctly(
    sleep_a: float, transmit_a: float, burst_sample_count: int, terminal: tuple[int, str]
) -> None:
    """A sensor that sends for 1 ms in each 20 ms, and sleeps in another range of the kit."""
    sample_block = instruments.FakePpk2.encode_sample_block
    period_sample_count = 2_007
    waveform = (
        sample_block(transmit_a)[:4] * burst_sample_count
        + sample_block(sleep_a)[:4] * (period_sample_count - burst_sample_count)
    ) * 47
    true_ma = (
        1e3
        * (transmit_a * burst_sample_count + sleep_a * (period_sample_count - burst_sample_count))
        / period_sample_count
    )
    _kit, port = terminal
    assert ReplayedPowerProfiler(port, waveform).mean_milliamperes() == pytest.approx(true_ma, rel=0.02)


def test_voltage_above_limit_is_rejected(ppk2_power: AdjustablePower) -> None:
    ppk2_power.on(["b1"])
    with pytest.raises(RigError, match=r"board b1: 3\.7 V would exceed its limit of 3\.6 V.*most_volts"):
        ppk2_power.set(["b1"], 3.7)
    assert measured_volts(ppk2_power) == 3.3


def test_restore_resets_nominal_voltage(ppk2_power: AdjustablePower) -> None:
    ppk2_power.on(["b1"])
    assert ppk2_power.restore() == []
    ppk2_power.set(["b1"], 2.5)
    assert make_ppk2_power(Path(ppk2_power._switches["kit"].outlets.device)).restore() == [
        "b1 has its 3.3 V again, after 2.50 V"
    ]
    assert measured_volts(ppk2_power) == 3.3


def test_overvoltage_supply_is_switched_off(tmp_path: Path) -> None:
    with running_instrument("ppk2", tmp_path / "kit", offset_v=0.5) as port:
        power = make_ppk2_power(port)
        with pytest.raises(
            RigError, match=r"the supply of b1 \(kit\) gives 3\.80 V.*limit is 3\.6 V\. It was switched"
        ):
            power.on(["b1"])
        assert power.state(["b1"])["b1"].evidence["switch"] == "off"


def test_voltage_outside_ppk2_range_is_rejected() -> None:
    for volts in (0.7, 5.1):
        with pytest.raises(UsageError, match=r"volts: .*; the kit supplies 0\.8 to 5\.0 V"):
            Ppk2("/dev/ttyACM0", {"volts": volts})
        with pytest.raises(UsageError, match="the kit supplies"):
            Ppk2("/dev/ttyACM0", {}).set(1, volts)


def test_sigrok_sets_voltage_before_enabling_output(tmp_path: Path) -> None:
    """It carries out settings in their order, and ends at the first that fails. Here it only says what it was told."""
    (tmp_path / "sigrok-cli").write_text('#!/bin/sh\necho "$*"\n')
    (tmp_path / "sigrok-cli").chmod(0o755)

    def echoed_arguments(argv: list[str]) -> str:
        environment = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
        return subprocess.run(argv, env=environment, check=True, capture_output=True, text=True).stdout.strip()

    korad = Sigrok("/dev/ttyACM0", {"volts": 3.0, "serial": "9600/8n1"})
    device_args = "-d korad-kaxxxxp:conn=/dev/ttyACM0:serialcomm=9600/8n1"
    query_args = "--get enabled --get voltage --get current"
    assert (
        echoed_arguments(korad.switch([1], True)[0])
        == f"{device_args} --config voltage_target=3.000 --config enabled=on {query_args}"
    )
    assert echoed_arguments(korad.switch([1], False)[0]) == f"{device_args} --config enabled=off {query_args}"
    assert echoed_arguments(korad.set(1, 2.65)) == f"{device_args} --config voltage_target=2.650 {query_args}"
    rigol = Sigrok("tcp-raw/192.0.2.5/5555", {"model": "scpi-pps", "channels": True})
    assert echoed_arguments(rigol.measure(2)) == (
        "-d scpi-pps:conn=tcp-raw/192.0.2.5/5555 --get channel_group=2:enabled --get channel_group=2:voltage"
        " --get channel_group=2:current"
    )


def test_sigrok_output_is_parsed_into_readings() -> None:
    """Numbers are printed as they are: of a Korad's 3.30 V sigrok makes the nearest one of 32 bits."""
    korad = Sigrok("/dev/ttyACM0", {})
    on_output, off_output = "true\n3.2999999523162842\n0.10999999940395355\n", "false\n0.0\n0.0\n"
    reading = korad.measured(on_output, 1)
    assert (reading.volts, reading.amperes) == (3.3, 0.11)
    assert (korad.read([on_output], [1]), korad.read([off_output], [1])) == ({1: True}, {1: False})
    assert korad.measured(off_output, 1).volts == 0.0
    for malformed_output in ("", "true\n3.3\n", "true\nx\n0.1\n", "1\n3.3\n0.1\n"):
        with pytest.raises(RigError, match="sigrok /dev/ttyACM0: answered"):
            korad.measured(malformed_output, 1)


def test_supply_off_with_current_is_queried_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """libsigrok takes whatever is in its memory for the state, where a Korad has not answered."""
    monkeypatch.setattr("brownout.labs.bench.power.UNREADABLE_TIMEOUT_S", 0.0)
    replies = ["false\n3.3\n0.042\n", "true\n3.3\n0.042\n"] + ["false\n3.3\n0.042\n"] * 2

    class ScriptedGateway(LocalGateway):
        def run(self, argv: Sequence[str], **_options: Any) -> CommandResult:
            return CommandResult(tuple(argv), 0, replies.pop(0), "", 1.0, "here")

    switch = PowerSwitch(ScriptedGateway(), Sigrok("/dev/ttyACM0", {}))
    assert switch.read_outlets([1]) == {1: True}
    with pytest.raises(RigError, match=r"off, but supplies 0\.042 A"):
        switch.read_outlets([1])


def test_unknown_korad_model_suggests_force_detect(tmp_path: Path) -> None:
    tool = tmp_path / "sigrok-cli"
    tool.write_text("#!/bin/sh\necho \"sr: korad: Unknown model ID 'KORAD KA3005P V5.8' detected\" >&2\nexit 1\n")
    tool.chmod(0o700)
    argv = Sigrok("/dev/ttyACM0", {}).query([1])[0]
    with pytest.raises(RigError, match="force_detect"):
        PowerSwitch(LocalGateway(), Sigrok("/dev/ttyACM0", {})).run(["env", f"PATH={tmp_path}:/usr/bin:/bin", *argv])


RIG_TEMPLATE = """\
[rig]
name = "r"
rung = "bench"
[power.kit]
driver = "ppk2"
device = "/dev/ttyACM0"
{volts}
[[board]]
name = "b1"
model = "esp32"
port = "/dev/ttyUSB0"
outlet = "kit/1"
[safety]
{most}
"""


@pytest.mark.parametrize(
    ("volts_line", "limit_line", "message"),
    [
        ("", "", ""),
        ("volts = 5.0", "", ""),
        ("volts = 5.5", "", "power.kit.volts: 5.5 V; allowed: up to 5.25; raise `most_volts` in [safety]"),
        ("volts = 5.5", "most_volts = 5.5", ""),
        ("", "most_volts = 3.0", "power.kit.volts: 3.3 V; allowed: up to 3"),
        ("volts = 0", "", "power.kit.volts"),
    ],
)
def test_rig_file_enforces_voltage_limit(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], volts_line: str, limit_line: str, message: str
) -> None:
    (tmp_path / "rig.toml").write_text(RIG_TEMPLATE.format(volts=volts_line, most=limit_line))
    assert main(["rig", "show", "--rig", str(tmp_path / "rig.toml")]) == (2 if message else 0)
    assert message in " ".join(capsys.readouterr().err.split())


def test_missing_ppk2_is_reported(tmp_path: Path) -> None:
    with pytest.raises(RigError, match=r"the switch of b1 does not say on.*could not open port"):
        make_ppk2_power(tmp_path / "kit").on(["b1"])
