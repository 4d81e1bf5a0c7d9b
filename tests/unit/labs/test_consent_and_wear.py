"""Nothing is sent to an unknown port, switched at a failed outlet, or erased beyond a budget."""

import json
from types import SimpleNamespace

import pytest
from brownout import RigError, load_rig
from brownout.cli import main
from brownout.config.rig.ledger import FlashWearCounter, WearLedger
from brownout.labs.bench.budgets import EraseWatch
from brownout.labs.desk import discover, ports

BOARDS = "".join(f'[[board]]\nname = "b{n}"\nmodel = "pico"\nport = "/p{n}"\nmesh = "serial"\n' for n in (1, 2, 3))


@pytest.fixture
def desk_file(tmp_path):
    """Without a power switch."""
    path = tmp_path / "rig.toml"
    path.write_text('[rig]\nname = "desk"\n[safety]\nerases_per_day = 150\n' + BOARDS)
    return path


@pytest.mark.rest
def test_long_run_that_would_wear_the_flash_is_refused_before_it_starts(desk_file, tmp_path, capsys):
    campaign = tmp_path / "c.toml"
    campaign.write_text('[campaign]\nname = "c"\nduration_s = 10\n[workload]\noperations_per_s = 2\n')
    assert main(["run", str(campaign), "--rig", str(desk_file), "--for", "8h", "--out", str(tmp_path / "runs")]) == 4
    assert "erases_per_day" in capsys.readouterr().err
    assert not (tmp_path / "runs").exists()


@pytest.mark.parametrize("erase_count", [150, 151])
def test_run_enters_its_erases_and_stops_beyond_the_budget(desk_file, erase_count):
    rig, counter = load_rig(str(desk_file)), FlashWearCounter()
    ledger = WearLedger(rig.source, rig.safety)
    counter.on_events([SimpleNamespace(kind="metrics", board="b2", boot=1, fields={"erases": erase_count})])
    watch = EraseWatch(rig, ledger, counter)
    if erase_count > 150:
        with pytest.raises(RigError, match="the run is stopped: b2 .* --force"):
            watch.require_budget()
    else:
        watch.require_budget()
    assert json.loads(ledger.path.read_text())["boards"]["b2"]["erased"] == erase_count


@pytest.mark.parametrize("answer", [False, True])
def test_port_that_looks_like_no_board_is_used_only_if_confirmed(answer):
    pico, modem = (f"{discover.BY_ID_FOLDER}/usb-{name}-if00" for name in ("MicroPython_Board_in_FS_mode", "Quectel"))
    listing = f"{pico}\0../../ttyACM0\0{modem}\0../../ttyUSB0\0"
    gateway = SimpleNamespace(
        name="g", run=lambda argv, **_: SimpleNamespace(stdout=listing if argv[0] == "find" else "")
    )
    asked = []

    def confirm(port):
        asked.append(port)
        return answer

    assert ports.list_ports((), gateway, confirm) == ([pico, modem] if answer else [pico])
    assert asked == [modem]
