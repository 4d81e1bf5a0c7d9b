"""What a program did wrong in a run can be replayed, shrunk, and kept as a test."""

from __future__ import annotations

import re
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from brownout import Campaign, load_rig, plan, read_campaign, run, simulate
from brownout.cli import main
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.toml_format import format_campaign
from brownout.config.campaign.workload import PlannedOperation
from brownout.labs.simulated.network import NetworkNoise
from brownout.output.story import read_story
from brownout.search.shrink.reductions import replace_faults_with_repeats
from brownout.shrinking.explicit import FailedRun, make_explicit_campaign
from brownout.util.resources import sample_node_programs
from brownout.verdicts import load_verdict
from register_nodes import apply_replacements, write_node_campaign
from sim_runner import SIM_RIG, run_on_sim

pytestmark = pytest.mark.rest

DOUBLE_APPLY_BUG = ("    if client in done and done[client][0] >= number:\n", "    if False:\n")
RESENT_REQUEST_TOML = """
[[operation]]
at_s = 0.1
operation = "put"
key = "k1"
boards = ["b1"]
again = { b3 = 1.0 }
[[operation]]
at_s = 0.5
operation = "put"
key = "k1"
[checks]
operations_at_least = 0
"""
STORE_LINE = "            say(store={key: kept[key]})  # persist before replying\n"


@pytest.fixture
def lost_write_run(tmp_path: Path) -> tuple[Campaign, Path]:
    """A campaign whose program answers before it stores, and the folder of a run of it."""
    campaign = write_node_campaign(tmp_path, "registers.py")
    program_file = tmp_path / "registers.py"
    program_file.write_text(apply_replacements(program_file.read_text(), (STORE_LINE, "")))
    result = run(campaign, SIM_RIG, 1, tmp_path / "runs")
    assert result.verdict == "invalid"
    return campaign, result.folder


@pytest.mark.long
def test_program_run_replays_and_shrinks(
    tmp_path: Path, lost_write_run: tuple[Campaign, Path], capsys: pytest.CaptureFixture[str]
) -> None:
    original, folder = lost_write_run
    assert main(["replay", str(folder)]) == 0
    assert re.search(r"^faithful: (\d+) of \1 steps on 3 boards", capsys.readouterr().out, re.M)
    shrunk_path = tmp_path / "small.toml"
    assert main(["shrink", str(folder), "--out", str(shrunk_path)]) == 1
    campaign = load_campaign(str(shrunk_path))
    assert campaign.program == original.program
    assert len(campaign.faults) <= 3
    # Power goes at the same moments, whatever the run's seed is.
    assert {run_on_sim(campaign, seed).verdict for seed in range(50, 55)} == {"invalid"}


@pytest.mark.long  # test_export_test.py keeps a run of the firmware
def test_program_run_exports_as_test(tmp_path: Path, lost_write_run: tuple[Campaign, Path]) -> None:
    exported = tmp_path / "tests" / "test_registers.py"
    exported.parent.mkdir()
    assert main(["export", str(lost_write_run[1]), "--format", "test", "--out", str(exported)]) == 0
    pytest_command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(exported)]
    assert subprocess.run(pytest_command, cwd=tmp_path, check=False, capture_output=True).returncode == 1
    (tmp_path / "registers.py").write_text(sample_node_programs()["registers.py"].read_text(encoding="utf-8"))
    subprocess.run(pytest_command, cwd=tmp_path, check=True, capture_output=True)


@pytest.mark.parametrize(("patches", "verdict"), [((), "valid"), ((DOUBLE_APPLY_BUG,), "invalid")])
def test_request_can_be_resent_after_reply(tmp_path: Path, patches: tuple[tuple[str, str], ...], verdict: str) -> None:
    """It is what shrinking leaves of clients who send old requests once more."""
    write_node_campaign(tmp_path, "registers.py", *patches)
    path = tmp_path / "registers.toml"
    head, _, _ = path.read_text().partition("clients = 3")
    path.write_text(head + RESENT_REQUEST_TOML)
    campaign = read_campaign(path)
    assert run_on_sim(campaign).verdict == verdict
    (tmp_path / "again.toml").write_text(format_campaign(campaign))
    assert read_campaign(tmp_path / "again.toml").workload == campaign.workload


@pytest.mark.parametrize(("patches", "verdict"), [((), "valid"), ((DOUBLE_APPLY_BUG,), "invalid")])
def test_resent_requests_replace_faults(tmp_path: Path, patches: tuple[tuple[str, str], ...], verdict: str) -> None:
    """Clients ask again where a fault kept the answer from them; shrinking needs no fault for that."""
    campaign = write_node_campaign(tmp_path, "registers.py", *patches)
    writes = tuple(PlannedOperation(at_s, 1, "put", "k1", boards=("b1",)) for at_s in (0.1, 0.5))
    checks = replace(campaign.checks, operations_at_least=0)
    with_resends = replace_faults_with_repeats(
        replace(campaign, workload=replace(campaign.workload, operations=writes), checks=checks)
    )
    assert not with_resends.faults
    assert run_on_sim(with_resends).verdict == verdict


def test_explicit_campaign_lists_resent_requests(tmp_path: Path) -> None:
    campaign = write_node_campaign(tmp_path, "registers.py")
    campaign = replace(campaign, faults=(), workload=replace(campaign.workload, odd=0.9, operations_per_s=40.0))
    run_plan = plan(campaign, SIM_RIG, 1)
    history = simulate(run_plan, SIM_RIG).history
    operations = make_explicit_campaign(
        FailedRun(dict(history.plan), NetworkNoise(), history, ("durability",)), run_plan
    ).workload.operations
    resends = [entry.again for entry in operations if entry.again]
    assert any(len(boards) > 1 for boards in resends), "asked of several boards at once"
    assert any(after_s > 0.1 for boards in resends for after_s in boards.values()), "sent once more, long afterwards"


@pytest.mark.long
@pytest.mark.system
def test_program_is_told_in_steps_and_follows_them_in_real_time(
    tmp_path: Path, lost_write_run: tuple[Campaign, Path]
) -> None:
    folder, shrunk_path = lost_write_run[1], tmp_path / "small.toml"
    story = read_story(load_verdict(folder), folder)
    assert story.is_shrunk and any(step.label == "restarts" for step in story.steps)
    assert main(["shrink", str(folder), "--rig", "virtual", "--out", str(shrunk_path)]) == 1
    campaign, rig = read_campaign(shrunk_path), load_rig("virtual")
    assert campaign.steps and run(campaign, rig, 1, tmp_path / "faulty").verdict == "invalid"
    (tmp_path / "registers.py").write_text(sample_node_programs()["registers.py"].read_text(encoding="utf-8"))
    assert main(["run", str(shrunk_path), "--rig", "virtual", "--out", str(tmp_path / "mended")]) == 0
