"""With its default answers, `new outage` writes a campaign that starts, and that judges a drawn device rightly."""

import io

import pytest
from cli_runner import run_brownout_json, run_in_process
from drawn_devices import PEER, draw_device

pytestmark = [pytest.mark.needs("micropython"), pytest.mark.rest]

# The health signal comes only while the boards agree.
SPLIT = """
campaign = { name = "split", duration_s = 20, boards = 3 }
fault = [{ kind = "split", at_s = 5, for_s = 10, groups = [["b1", "b2"], ["b3"]] }]

[under_test]
program = "main.py"
board = "pico-w"
works = { line = "^peers anna ben cleo" }
state = { line = "^peers (?P<value>.+)" }
needs = { b1 = ["b3"], b2 = ["b3"], b3 = ["b1"] }
every_s = 3
back_within_s = 10
"""


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("seed", range(200))
def test_no_planted_failure_is_valid_and_no_sound_device_invalid(seed, tmp_path, monkeypatch, record_property):
    device = draw_device(seed)
    (tmp_path / "app").mkdir()
    (tmp_path / "app/main.py").write_text(device.source)
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    options = ("--program", "app", "--board", "pico-w", "--boards", str(device.board_count))
    written = run_in_process("new", "outage", *options, folder=tmp_path)
    assert written.returncode == 0, f"{device.habits}\n{written.stderr}"

    run = ("run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", device.outage)
    verdict = run_brownout_json(tmp_path, *run)["verdict"]
    record_property("verdict", verdict)
    assert verdict != ("valid" if device.failure else "invalid"), f"{device[1:]}\n{written.stderr}"
    campaign = (tmp_path / "outage.toml").read_text()
    (works,) = (line for line in campaign.splitlines() if line.startswith("works"))
    assert not any(echo in works for echo in ("got", "unknown", "shed/done", "shed/log")), works


def test_boards_that_disagree_are_not_told_to_add_timeouts(tmp_path):
    habits = {"name": "'anna ben cleo'.split()[number % 3]", "list_text": "'peers', *peers", "chatter": "pass"}
    (tmp_path / "main.py").write_text(
        PEER.format(**habits, patience=3, is_due=True, takes_back="sender not in dropped")
    )
    (tmp_path / "split.toml").write_text(SPLIT)
    (row,) = (
        row
        for row in run_brownout_json(tmp_path, "run", "split.toml", "--rig", "sim", "--seed", "1")["outages"]
        if row["result"] == "invalid"
    )
    assert "send the state again" in row["remedy"] and "timeout" not in row["detail"]
