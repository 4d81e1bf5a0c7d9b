"""The [program] table of a campaign: read, written, planned, and refused where nothing can be started."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from brownout import UsageError, load_rig, plan, read_campaign
from brownout.config.campaign.plan_file import parse_plan
from brownout.config.campaign.toml_format import format_campaign

CAMPAIGN_HEADER = '[campaign]\nname = "x"\nduration_s = 2.0\nvoters = 3\n'


def write_campaign(folder: Path, table: str) -> Path:
    path = folder / "x.toml"
    path.write_text(CAMPAIGN_HEADER + table)
    return path


def test_program_round_trips_through_toml_and_plan(tmp_path: Path) -> None:
    campaign = read_campaign(write_campaign(tmp_path, '[program]\nrun = ["sh", "node.sh"]\n'))
    other_folder = tmp_path / "elsewhere"
    other_folder.mkdir()
    (other_folder / "x.toml").write_text(format_campaign(campaign))
    assert read_campaign(other_folder / "x.toml").program == campaign.program
    planned = plan(campaign, load_rig("sim"), 1)
    reloaded = parse_plan(json.loads(json.dumps(planned.to_document())))
    assert reloaded.program == planned.program == campaign.program
    assert reloaded.configuration == planned.configuration
    assert planned.configuration["protocols"] == ["program"]


@pytest.mark.parametrize(
    ("table", "expected_error"),
    [
        ("[program]\n", "program.run: is missing"),
        ("[program]\nrun = []\n", "program.run: []"),
        ('[program]\nrun = "node"\n', "program.run: 'node'"),
        ('[program]\nrun = ["./my-raft"]\n', "there is no program './my-raft'"),
        ('[program]\nrun = ["sh"]\nspeaks = "line"\n', "did you mean"),
        ('[program]\nrun = ["sh"]\nfolder = "away"\n', "is not a folder"),
        ('protocols = ["vote"]\n[program]\nrun = ["sh"]\n', "cannot be combined with [program]"),
    ],
)
def test_invalid_program_table_is_rejected(tmp_path: Path, table: str, expected_error: str) -> None:
    with pytest.raises(UsageError) as raised:
        read_campaign(write_campaign(tmp_path, table))
    assert expected_error in str(raised.value)


@pytest.mark.parametrize(
    ("interpreter", "mode", "expected_error"),
    [
        ("/bin/sh", 0o644, "'./node' is not executable; try chmod +x"),
        ("/no/such/bb -f", 0o755, "'./node' is a script for /no/such/bb, which does not exist"),
        ("/bin/sh\r", 0o755, "'./node' is a script with Windows line ends"),
    ],
)
def test_unstartable_file_error_names_cause(tmp_path: Path, interpreter: str, mode: int, expected_error: str) -> None:
    (tmp_path / "node").write_text(f"#!{interpreter}\n")
    (tmp_path / "node").chmod(mode)
    with pytest.raises(UsageError, match=re.escape(expected_error)):
        read_campaign(write_campaign(tmp_path, '[program]\nrun = ["./node"]\n'))
