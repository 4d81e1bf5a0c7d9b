"""On boards that run in real time, no known password reaches the run's folder, even if the run is killed."""

import json
import re
import time

import pytest
from all_commands import OUTAGE, write_inputs
from brownout.history.secret_forms import STAND_IN
from campaign_process import CampaignProcess
from cli_runner import run_brownout
from virtual_lab_helpers import start_lab

pytestmark = [pytest.mark.system, pytest.mark.long]
PASSWORD = "MARKED-wifi"
ENDLESS = OUTAGE.replace("by_kind = true", "").replace("duration_s = 8", "duration_s = 100")
ECHO = f"""
campaign = {{ name = "echo", duration_s = 100, boards = 1 }}
under_test = {{ works = {{ line = "print" }}, ask = {{ every_s = 0.2, text = "print('MAR' + '{PASSWORD[3:]}')" }} }}
"""


def kill_once_masked(campaign):
    """Returns all that the run has written, except for the state of its lab."""
    shown = re.compile(f"{STAND_IN.pattern}|{PASSWORD}")
    for name in ("serial/b1.log", "events.jsonl"):
        while not any(shown.search(path.read_text()) for path in campaign.runs_folder.glob(f"*/{name}")):
            assert campaign.process.poll() is None, campaign.process.communicate()
            time.sleep(0.1)
    campaign.process.kill()
    campaign.process.wait()
    paths = (path for path in campaign.run_folder.rglob("*") if path.is_file())
    return b"".join(path.read_bytes() for path in paths if not path.is_relative_to(campaign.run_folder / "lab"))


@pytest.mark.needs("micropython")
def test_killed_run_on_virtual_boards_has_no_password_of_the_project(tmp_path):
    write_inputs(tmp_path, PASSWORD)
    with CampaignProcess(tmp_path, ENDLESS, "--rig", "virtual") as campaign:
        written = kill_once_masked(campaign)
    run_brownout("heal", folder=tmp_path)
    assert b"joining with XX" in written and PASSWORD.encode() not in written


def test_killed_run_at_a_desk_has_no_password_of_the_rig_file(tmp_path):
    with start_lab(tmp_path / "boards", "b1") as lab:
        board = f'{{ name = "b1", model = "virtual", port = {json.dumps(str(lab.serial_port("b1")))} }}'
        rig = f'rig = {{ name = "desk" }}\nwifi = {{ ssid = "attic", password = "{PASSWORD}" }}\nboard = [{board}]\n'
        (tmp_path / "rig.toml").write_text(rig)
        with CampaignProcess(tmp_path, ECHO, "--rig", "rig.toml") as campaign:
            written = kill_once_masked(campaign)
    assert PASSWORD.encode() not in written
