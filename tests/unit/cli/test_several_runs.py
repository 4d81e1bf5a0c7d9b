"""Several campaigns or seeds are one result, and a run that fails stops none of the others."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from brownout import load_campaign, load_rig
from brownout import run as run_campaign
from brownout.cli import main, series
from brownout.errors import RigError
from cli_runner import run_brownout

pytestmark = pytest.mark.rest

SHORT_CAMPAIGN = """
[campaign]
name = "{name}"
duration_s = 0.5
voters = 3
[checks]
operations_at_least = {least}
"""


@pytest.fixture
def campaign_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    for name, min_operations in (("short", 1), ("greedy", 100_000)):  # so many operations are never done: unknown
        Path(f"{name}.toml").write_text(SHORT_CAMPAIGN.format(name=name, least=min_operations))
    return tmp_path


@pytest.mark.long
def test_series_has_one_table_page_and_code(campaign_dir, capsys):
    assert main(["run", "short.toml", "greedy.toml", "--rig", "sim", "--seeds", "1-2", "--out", "kept"]) == 3
    output = capsys.readouterr().out
    assert [line.split()[:3] for line in output.splitlines() if " sim " in line] == [
        ["valid", "short", "1"],
        ["valid", "short", "2"],
        ["unknown", "greedy", "1"],
        ["unknown", "greedy", "2"],
    ]
    assert "2 of 4 runs are not valid" in output
    (page,) = Path("kept").glob("*-series.html")
    html = page.read_text(encoding="utf-8")
    for run in Path("kept").glob("*/report.html"):
        assert f'href="{run.parent.name}/report.html"' in html
    assert html.count("/report.html") == 4


def test_failed_run_does_not_stop_series(campaign_dir, capsys):
    rig = load_rig("sim")

    def run_or_fail(campaign, seed):
        if seed == 1:
            raise RigError("the hub is gone")
        return run_campaign(load_campaign(campaign), rig, seed, Path("kept"))

    code, (first, second) = series.run_series(
        [("short.toml", 1), ("short.toml", 2)], Path("kept"), run_or_fail, as_json=False
    )
    assert (code, first["verdict"], first["found"], second["verdict"]) == (4, "failed", "the hub is gone", "valid")
    assert "the hub is gone" in capsys.readouterr().out


def test_notify_runs_only_for_non_valid_runs(campaign_dir, capfd):
    command = 'echo "$BROWNOUT_CAMPAIGN $BROWNOUT_SEED $BROWNOUT_VERDICT $BROWNOUT_REPORT" >> heard'
    assert main(["run", "short.toml", "--rig", "sim", "--seed", "1", "--notify", command]) == 0
    assert not Path("heard").exists()
    assert main(["run", "greedy.toml", "--rig", "sim", "--seed", "7", "--notify", command]) == 3
    campaign, seed, verdict, report = Path("heard").read_text().split()
    assert (campaign, seed, verdict) == ("greedy", "7", "unknown")
    assert Path(report).is_file()


def test_notify_runs_after_a_rig_failure(campaign_dir, monkeypatch):
    def fail(*_arguments, **_options):
        raise RigError("the hub is gone")

    monkeypatch.setattr("brownout.runner.run", fail)
    command = 'echo "$BROWNOUT_VERDICT $BROWNOUT_EXIT_CODE $BROWNOUT_FOUND" > heard'
    assert main(["run", "short.toml", "--rig", "sim", "--notify", command]) == 4
    assert Path("heard").read_text() == "failed 4 the hub is gone\n"


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed_option", ["--seed", "--seeds"])
def test_output_of_users_code_stays_out_of_the_json(campaign_dir, capfd, seed_option):
    name = f"chatty_{seed_option[2:]}"
    assert main(["new", "protocol", name]) == 0
    source = Path(name, f"{name}.py")
    source.write_text(source.read_text().replace("self._tell_at = 0", "self._tell_at = 0; print('BOOTED')"))
    source.write_text(f"{source.read_text()}print('LOADED')\n")
    capfd.readouterr()
    options = ["--set", "checks.operations_at_least=9999", "--json", "--notify", "echo NOTIFIED"]
    assert main(["run", f"{name}/{name}.toml", "--rig", "sim", seed_option, "1", *options]) == 3
    output = capfd.readouterr()
    assert json.loads(output.out)
    assert all(word in output.err for word in ("LOADED", "BOOTED", "NOTIFIED"))


def test_seed_and_seeds_are_mutually_exclusive(campaign_dir, capsys):
    assert main(["run", "short.toml", "--rig", "sim", "--seed", "1", "--seeds", "1-2"]) == 2
    assert "--seed and --seeds" in capsys.readouterr().err


@pytest.mark.rest
def test_setting_may_make_a_file_valid_and_an_empty_comparison_names_its_folders(tmp_path):
    nemesis = '[nemesis]\nkinds = ["cycle"]\nevery_s = [1, 2]\nfor_s = [0.2, 0.3]\n'
    (tmp_path / "short.toml").write_text(f'[campaign]\nname = "short"\nduration_s = 1\nvoters = 3\n{nemesis}')
    command = ("run", "short.toml", "--rig", "sim", "--seed", "1")
    assert "every_s" in run_brownout(*command, folder=tmp_path, code=2).stderr
    for name in ("before", "after"):
        (tmp_path / name).mkdir()
    comparison = run_brownout("compare", "before", "after", folder=tmp_path, code=2)
    assert "before, after: no finished run" in comparison.stderr
    run_brownout(*command, "--set", "campaign.duration_s=4", folder=tmp_path, code=0)
