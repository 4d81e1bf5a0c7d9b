"""The real sigrok-cli of this machine and a Korad KA3005P: a stand-in that speaks the instrument's serial protocol."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from brownout.config.rig.ledger import SafetySpec, WearLedger
from brownout.config.rig.outlets import OutletsSpec
from brownout.errors import RigError
from brownout.hardware.gateway.connection import LocalGateway
from brownout.labs.bench.jig import Jig
from brownout.labs.bench.power import PowerFeed
from brownout.labs.bench.supply import AdjustablePower
from instruments import build_modem_lines_library, running_instrument, sigrok_port_path

pytestmark = [pytest.mark.rest, pytest.mark.system, pytest.mark.needs("sigrok-cli", "clang")]


@pytest.fixture(autouse=True)
def preload_modem_lines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LD_PRELOAD", build_modem_lines_library(tmp_path))


def make_korad_supply(port: Path) -> AdjustablePower:
    """As board b1 has it. A pseudo-terminal has no speed, and sigrok waits less at a higher one."""
    options = {"volts": 3.3, "model": "korad-kaxxxxp", "serial": "115200/8n1"}
    local_gateway = LocalGateway()
    return AdjustablePower(
        {"b1": PowerFeed("b1", "lab", 1)},
        {"lab": OutletsSpec("lab", "sigrok", "", sigrok_port_path(port), options, 3.3)},
        lambda _gateway: local_gateway,
        Jig({}, {}, {}),
        lambda _board: False,
        WearLedger(str(port.parent / "rig.toml"), SafetySpec()),
    )


@pytest.fixture
def supply(tmp_path: Path) -> Iterator[AdjustablePower]:
    with running_instrument("korad", tmp_path / "korad") as port:
        yield make_korad_supply(port)


@pytest.mark.long
def test_supply_sets_voltage_and_switches_power(supply: AdjustablePower) -> None:
    supply.on(["b1"])
    assert supply.state(["b1"])["b1"].evidence["switch"] == "on"
    supply.set(["b1"], 2.65)
    reading = supply.read(["b1"])["b1"]
    assert round(reading.volts, 2) == 2.65 and reading.amperes
    assert supply.restore() == ["b1 has its 3.3 V again, after 2.65 V"]
    supply.off(["b1"])
    assert supply.read(["b1"])["b1"].volts == 0.0


@pytest.mark.long
def test_overvolting_supply_is_switched_off(tmp_path: Path) -> None:
    with running_instrument("korad", tmp_path / "korad", offset_v=0.5) as port:
        power = make_korad_supply(port)
        with pytest.raises(RigError, match=r"gives 3\.80 V.*limit is 3\.6 V\. It was switched off"):
            power.on(["b1"])
        assert power.state(["b1"])["b1"].evidence["switch"] == "off"
