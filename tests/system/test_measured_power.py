"""Virtual boards at a desk, each fed by a supply of its own: a stand-in that the instrument's real tool drives."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from brownout.config.rig.file import read_rig
from brownout.drivers.ppk2 import Ppk2
from brownout.hardware.gateway.connection import open_gateway
from brownout.labs.open_rig import OpenRig
from campaign_process import fault_records
from cli_runner import CliSession
from instruments import build_modem_lines_library, running_instrument, sigrok_port_path
from sshd import Sshd
from virtual_lab_helpers import start_lab

pytestmark = [pytest.mark.rest, pytest.mark.system]

BOARDS = ("b1", "b2")  # no more: a kit sends 100,000 samples a second, and somebody has to read them
POWER_CONFIGS = {
    "ppk2": """
[power.of-{board}]
driver = "ppk2"
device = "{port}"
python = "{python}"
""",
    "korad": """
[power.of-{board}]
driver = "sigrok"
device = "{for_sigrok}"
serial = "115200/8n1"
""",
}
SHORT_CAMPAIGN = """
[campaign]
name = "short"
duration_s = 7.0
voters = 2
[workload]
clients = 1
operations_per_s = 10.0
[[fault]]
kind = "cut"
select = ["b1"]
at_s = 1.0
for_s = 0.5
[[fault]]
kind = "sag"
select = ["b2"]
at_s = 5.0
for_s = 0.5
to_v = 2.4
"""


@pytest.fixture
def desk_shell(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[CliSession]:
    """A shell in a folder with a rig file. Its parameter: which instruments feed the boards."""
    kind = getattr(request, "param", "ppk2")
    shell = CliSession(tmp_path)
    with start_lab(tmp_path / "boards", *BOARDS) as lab, ExitStack() as stack:
        ports_dir = Path(lab.serial_port("b1")).parent
        shell.run("rig", "new", "--port", str(ports_dir))
        rig_text = (tmp_path / "rig.toml").read_text()
        for board in BOARDS:
            powered_board = (str(lab.description["labctl"]), board)
            port = stack.enter_context(running_instrument(kind, tmp_path / f"kit-{board}", powered_board))
            rig_text = rig_text.replace(f'name = "{board}"', f'name = "{board}"\noutlet = "of-{board}/1"')
            rig_text += POWER_CONFIGS[kind].format(
                board=board, port=port, for_sigrok=sigrok_port_path(port), python=sys.executable
            )
        (tmp_path / "rig.toml").write_text(rig_text)
        yield shell


def test_heal_restores_voltage_after_crash(desk_shell: CliSession, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever let b2 sag has gone without a word."""
    monkeypatch.setenv("XDG_STATE_HOME", desk_shell.extra_environment["XDG_STATE_HOME"])
    with OpenRig(read_rig(desk_shell.home / "rig.toml")) as open_rig:
        assert open_rig.supply is not None
        open_rig.power.on(["b2"])
        open_rig.supply.set(["b2"], 2.8)
    assert "b2 has its 3.3 V again, after 2.80 V" in desk_shell.run("heal", "--rig", "rig.toml").stdout


@pytest.mark.needs("sshd", "ssh-keygen")
def test_power_persists_after_ssh_disconnect(tmp_path: Path) -> None:
    """What holds the kit is no part of the session that started it."""
    with Sshd(tmp_path) as server, running_instrument("ppk2", tmp_path / "kit") as port:
        kit = Ppk2(str(port), {"python": sys.executable})
        for commands, is_on in ((kit.switch([1], True), True), ([], True), (kit.switch([1], False), False)):
            with closing(open_gateway(server.spec)) as gateway:
                for argv in commands:
                    gateway.run(argv, timeout_s=30.0)
                assert kit.measured(gateway.run(kit.measure(1)).stdout, 1).volts == (3.3 if is_on else 0.0)


@pytest.mark.long
def test_ppk2_campaign_reports_energy(desk_shell: CliSession) -> None:
    (desk_shell.home / "short.toml").write_text(SHORT_CAMPAIGN.replace("to_v = 2.4", "to_v = 3.7"))
    stderr = " ".join(desk_shell.run("run", "short.toml", "--rig", "rig.toml", code=2).stderr.split())
    assert "fault f02 (sag) would set 3.7 V, and b2 may get 3.6 V at most" in stderr
    (desk_shell.home / "short.toml").write_text(SHORT_CAMPAIGN.replace("to_v = 2.4", "to_v = 0.5"))
    assert (
        "0.5; the kit supplies 0.8 to 5.0 V" in desk_shell.run("run", "short.toml", "--rig", "rig.toml", code=2).stderr
    )
    (desk_shell.home / "short.toml").write_text(SHORT_CAMPAIGN)
    verdict = desk_shell.run_json("run", "short.toml", "--rig", "rig.toml", "--seed", "1")
    assert verdict["verdict"] == "valid", verdict
    (folder,) = (desk_shell.home / "runs").iterdir()
    faults = fault_records(desk_shell.home / "runs")
    proofs = {fault["id"]: fault["evidence"] for fault in faults if fault["stage"] == "proven"}
    cut, sag = proofs["f01"]["b1"], proofs["f02"]["b2"]
    assert (cut["switch"], cut["silent"]) == ("off", True)
    assert sag["volts"] == 2.4 and 0 < sag["amperes"] < 0.2
    energy_rows = json.loads(desk_shell.run("report", str(folder), "--format", "json").stdout)["analysis"]["energy"]
    assert [row["board"] for row in energy_rows] == list(BOARDS)
    for row in energy_rows:
        assert 20 < row["mean_ma"] < 60 and row["most_ma"] > 100
        assert 0.9 < row["joules"] / (3.3 * row["mean_ma"] / 1000 * row["measured_s"]) < 1.01, "less while it sagged"
        assert row["mj_per_decision"] > row["mj_per_message"] > 0
    assert "Current drawn by each board" in (folder / "report.html").read_text()
    assert "b2 has 3.30 V" in desk_shell.run("rig", "doctor", "--rig", "rig.toml").stdout


@pytest.mark.long
def test_sag_is_unproven_when_supply_is_off(desk_shell: CliSession) -> None:
    """It reads 0 V, whatever it was told."""
    overlapping_campaign = (
        SHORT_CAMPAIGN.replace('"b2"', '"b1"')
        .replace("at_s = 5.0", "at_s = 4.0")
        .replace("for_s = 0.5", "for_s = 6.0", 1)
    )
    overlapping_campaign = overlapping_campaign.replace("duration_s = 7.0", "duration_s = 12.0")
    (desk_shell.home / "short.toml").write_text(overlapping_campaign)
    verdict = desk_shell.run_json("run", "short.toml", "--rig", "rig.toml", "--seed", "1", code=3)
    assert verdict["verdict"] == "unknown"
    faults = fault_records(desk_shell.home / "runs")
    (proof,) = [fault["evidence"]["b1"] for fault in faults if fault["kind"] == "sag" and fault["stage"] == "unproven"]
    assert proof["volts"] == 0.0


@pytest.mark.long  # test_real_sigrok.py does by hand what a campaign does
@pytest.mark.needs("sigrok-cli", "clang")
@pytest.mark.parametrize("desk_shell", ["korad"], indirect=True)
def test_campaign_runs_on_korad_supplies(desk_shell: CliSession, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each of their commands takes seconds, so that the voltage goes in one step."""
    monkeypatch.setenv("LD_PRELOAD", build_modem_lines_library(desk_shell.home))
    (desk_shell.home / "short.toml").write_text(SHORT_CAMPAIGN)
    verdict = desk_shell.run_json("run", "short.toml", "--rig", "rig.toml", "--seed", "1")
    assert verdict["verdict"] == "valid", verdict
    faults = fault_records(desk_shell.home / "runs")
    proofs = {fault["kind"]: fault["evidence"] for fault in faults if fault["stage"] == "proven"}
    assert proofs["cut"]["b1"]["switch"] == "off"
    assert proofs["sag"]["b2"]["volts"] == 2.4
