"""Virtual boards are recorded and replayed: a power cycle and all; and a bit that flips in one board's RAM is found.

The bit is flipped by a changed shell, which is no part of what is replayed: to the core it comes from nowhere.
Left to `make long`: tests/unit/output/replay finds such a bit on a simulated board, test_desk.py replays runs of
virtual ones.
"""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from brownout import runner
from brownout.cli import main
from brownout.config.campaign.file import load_campaign
from brownout.config.rig.file import load_rig
from patched_firmware import copy_and_patch_firmware

CAMPAIGN = """
[campaign]
name = "short"
duration_s = 4.0
voters = 3
serial_only = 1

[workload]
clients = 2
operations_per_s = 10.0

[[fault]]
kind = "cycle"
at_s = 1.0
for_s = 0.3
select = ["b1"]
"""
TICK_LINE = "            self.run_step(True)\n"
BIT_FLIP_PATCH = """            if self.config.board == 2 and self.now() >= 3000 and not hasattr(self, "_flipped"):
                self._flipped = True
                self.node.protocol("gossip")._state_hash ^= 1 << 37
"""


@pytest.mark.long
@pytest.mark.system
def test_replay_finds_bit_flip_on_one_board(tmp_path: Path, root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    firmware = tmp_path / "firmware"
    shutil.copytree(root / "firmware", firmware, ignore=shutil.ignore_patterns("__pycache__"))
    shell_file = firmware / "brownout_node" / "shell.py"
    source = shell_file.read_text(encoding="utf-8")
    assert source.count(TICK_LINE) == 1
    shell_file.write_text(source.replace(TICK_LINE, BIT_FLIP_PATCH + TICK_LINE), encoding="utf-8")
    (tmp_path / "short.toml").write_text(CAMPAIGN, encoding="utf-8")
    campaign = load_campaign(str(tmp_path / "short.toml"))
    run_dir = runner.run(campaign, load_rig("virtual"), 1, tmp_path / "runs", firmware=firmware).folder
    assert main(["replay", str(run_dir), "--own-firmware", "--json"]) == 1
    replay = json.loads(capsys.readouterr().out)
    assert replay["replay"] == "differs" and replay["first"].endswith(" of b2")
    for boot in replay["boots"]:
        assert boot["why"] is None and boot["replayed"] == boot["steps"] > 20
    assert {boot["board"] for boot in replay["boots"]} == {"b1", "b2", "b3"}
    assert [boot["boot"] for boot in replay["boots"] if boot["board"] == "b1"] == [1, 2, 3]  # with the further round
    assert {difference["board"] for difference in replay["differences"]} == {"b2"}
    first_difference = replay["differences"][0]
    assert first_difference["what"] in ("the state of gossip", "what it received, stored and sent") or first_difference[
        "what"
    ].startswith("event ")
    assert 3000 <= first_difference["now_ms"] < 3000 + 1600 + 400
    assert first_difference["since"] < first_difference["step"]
    assert isinstance(first_difference["state"]["gossip"]["_state_hash"], int)


LOSING_LINES = """\
            is_due = data[1] == 1 and self.sequence > 20  # in the first boot
            if is_due and _kind(data) == schema.FLIGHT and not hasattr(self, "_has_lost"):
                self._has_lost = True
                self.left_out += bytes((self.sequence >> 8 & 255, self.sequence & 255, schema.FLIGHT))
                return
"""


@pytest.mark.long
@pytest.mark.system
def test_boot_after_a_lost_piece_is_replayed(tmp_path, capsys):
    line = "            self._enqueue_event(queue, data)\n"
    firmware = copy_and_patch_firmware(tmp_path / "firmware", "telemetry.py", line, LOSING_LINES + line)
    (tmp_path / "c.toml").write_text(CAMPAIGN.replace("= 4.0", "= 9.0").replace("at_s = 1.0", "at_s = 7.0"))
    folder = runner.run(
        load_campaign(str(tmp_path / "c.toml")), load_rig("virtual"), 1, tmp_path, firmware=firmware
    ).folder
    assert main(["replay", str(folder), "--own-firmware", "--json"]) == 3
    first, second, *_ = (boot for boot in json.loads(capsys.readouterr().out)["boots"] if boot["board"] == "b1")
    assert first["why"].startswith("pieces of its recording are missing")
    assert second["why"] is None and second["replayed"] == second["steps"] > 20
