"""A study's settings take effect or draw a warning, its results belong to its code, and `expects` is reported."""

from __future__ import annotations

import csv
import json
import shlex
import sys
from dataclasses import replace

import pytest
from brownout import UsageError, load_campaign, read_study
from brownout.config.campaign.board_settings import TIMING_KEYS
from brownout.config.campaign.ineffective import list_ineffective_settings
from brownout.config.campaign.settings import format_setting_value, load_campaign_with_settings, parse_settings
from brownout.config.campaign.sweep import SweepSpec
from brownout.history.study_folder import write_run_tables
from brownout.search.sweep.grid import list_study_warnings, plan_study
from brownout.subjects.programs.code_files import MAX_ENTRIES
from brownout.util import resources
from cli_runner import run_brownout

CAMPAIGN = '[campaign]\nname = "g"\nduration_s = 3\nvoters = 3\nprotocols = ["gossip"]\n'
LOSS = '[[fault]]\nkind = "loss"\npercent = 20\nat_s = 1\nfor_s = 1\n'
NEVER_CONVERGES = "--set campaign.learners=9 --set timing.sync_period_ms=600000 --set timing.gossip_rounds=1"


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "g.toml").write_text(CAMPAIGN)
    return tmp_path


def run_command(folder, command, arguments, code=0):
    options = "--out s --jobs 1" if command == "sweep" else "--rig sim"
    return run_brownout(command, "g.toml", *shlex.split(f"{options} {arguments}"), folder=folder, code=code)


def plan_program_study(folder):
    program = f"[program]\nrun = {json.dumps([sys.executable, 'main.py'])}\n"
    (folder / "main.py").write_text("import helper\n")
    (folder / "p.toml").write_text(f'[campaign]\nname = "p"\nduration_s = 2\nvoters = 3\n{program}')
    return plan_study(str(folder / "p.toml"), SweepSpec({}, "", (), None), range(1, 2))


def write_files(folder, *names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(name)


def test_fingerprint_follows_code_but_not_output(tmp_path):
    fingerprints = [plan_program_study(tmp_path).cells[0].fingerprint]
    for name in ("helper.py", "lib/deep/helper.js", "package-lock.json"):
        write_files(tmp_path, name)
        fingerprints.append(plan_program_study(tmp_path).cells[0].fingerprint)
    assert len(set(fingerprints)) == 4
    write_files(tmp_path, "node.log", ".git/hook.sh", "env/pyvenv.cfg", "env/a.py", "s/study.json", "s/a.py")
    write_files(tmp_path, "runs/a/manifest.json", "runs/a/plan.json", "runs/a/a.py")
    assert plan_program_study(tmp_path).cells[0].fingerprint == fingerprints[-1]


def test_folder_too_large_to_watch_draws_warning(tmp_path):
    assert list_study_warnings(plan_program_study(tmp_path)) == []
    write_files(tmp_path, *(f"lib/{number}.py" for number in range(MAX_ENTRIES)))
    assert "too much to watch" in list_study_warnings(plan_program_study(tmp_path))[0]


@pytest.mark.long
@pytest.mark.parametrize(("command", "seeds"), [("run", "--seed 1"), ("run", "--seeds 1-2"), ("sweep", "--seeds 1")])
def test_expected_violation_decides_exit_code_on_request(folder, command, seeds):
    misspelt = run_command(folder, command, f"{seeds} --set campaign.expects=[gosip]")
    assert "gosip: there is no such check (did you mean 'gossip'?)" in " ".join(misspelt.stdout.split())
    missed = run_command(folder, command, f"{seeds} --set campaign.expects=[gossip] --require-expected", 1)
    assert "a violation by gossip: not found" in missed.stdout
    arguments = f"{seeds} {NEVER_CONVERGES} --require-expected"
    run_command(folder, command, arguments, 1)
    found = run_command(folder, command, f"{arguments} --set campaign.expects=[gossip,durability]")
    assert "a violation by gossip: found" in found.stdout


def test_notification_names_the_missed_violation(folder):
    notify = """--notify 'echo "$BROWNOUT_FOUND" > found'"""
    run_command(folder, "run", f"--seed 1 --set campaign.expects=[gossip] --require-expected {notify}", 1)
    assert (folder / "found").read_text() == "g.toml expects a violation by gossip: not found\n"


def test_period_below_tick_is_named_and_predicted_as_tick(folder):
    output = run_command(folder, "sweep", "--set timing.gossip_period_ms=10,50 --set timing.gossip_early=0 --seeds 1")
    assert "gossip_period_ms = 10 acts as 50" in output.stderr and "= 50 acts" not in output.stderr
    short, tick = json.loads((folder / "s/study.json").read_text())["cells"]
    assert short["theory"] == tick["theory"] != {}


def test_run_warns_of_key_without_reader(folder):
    assert "timing.suspicion_ms has no effect" in run_command(folder, "run", "--set timing.suspicion_ms=900").stderr


def test_keys_draw_warnings_only_without_their_protocol():
    campaign = replace(load_campaign("demo"), timing=dict.fromkeys(TIMING_KEYS, 100))
    assert list_ineffective_settings(campaign) == []
    for protocol, key in (("gossip", "gossip_fanout"), ("membership", "suspicion_ms"), ("vote", "vote_timeout_ms")):
        others = replace(campaign, protocols=tuple(set(campaign.protocols) - {protocol}), timing={key: 100})
        assert key in list_ineffective_settings(others)[0]
        assert list_ineffective_settings(replace(others, sources={"mine.py": f"node.config.{key}"})) == []


def test_dip_that_is_no_dip_draws_warning(folder):
    for dip_v, count in ((2.0, 0), (3.0, 1)):
        sag = f'[[fault]]\nkind = "sag"\nat_s = 1\nfor_s = 0.5\nto_v = 2.5\ndip_v = {dip_v}\n'
        (folder / "g.toml").write_text(CAMPAIGN + sag)
        assert len(list_ineffective_settings(load_campaign(str(folder / "g.toml")))) == count


def test_shipped_campaigns_draw_no_warning():
    assert not [name for name in resources.bundled_campaigns() if list_ineffective_settings(load_campaign(name))]


def test_table_has_quantities_as_numbers_and_a_baseline(folder):
    (folder / "g.toml").write_text(CAMPAIGN + LOSS)
    run_command(folder, "sweep", "--set fault.loss.percent=0,30% --set timing.gossip_period_ms=.5s --seeds 1 --force")
    baseline, lossy = read_study(folder / "s")
    assert (baseline["fault.loss.percent"], lossy["fault.loss.percent"]) == (0, 30)
    assert lossy["timing.gossip_period_ms"] == 500 and "--force" in lossy["command"]
    assert baseline["downtime_ms"] is None and lossy["downtime_ms"] is not None


def test_settings_take_ranges_and_bare_fractions():
    assert parse_settings(["a.b=1..3,7"]) == {"a.b": [1, 2, 3, 7]}
    assert parse_settings([f"a.b={format_setting_value('1..3')}"]) == {"a.b": ["1..3"]}
    for text in ("3..1", "1..99999999999"):
        with pytest.raises(UsageError, match="A <= B"):
            parse_settings([f"a.b={text}"])
    settings = ["workload.rumours_per_s=.5", "fault[1].for_s=.5", "campaign.description=1..3"]
    campaign = load_campaign_with_settings("lifeguard", [*settings, "campaign.protocols=[lifeguard,gossip]"])
    assert (campaign.workload.rumours_per_s, campaign.faults[1].for_s, campaign.description) == (0.5, 0.5, "1..3")


def test_text_is_no_formula_in_csv_and_whole_in_parquet(tmp_path):
    texts = ["=1+1", "+A1", "-A1", "@SUM(A1)", "\t=1"]
    write_run_tables(tmp_path, {"text": "VARCHAR", "number": "BIGINT"}, [{"text": t, "number": -1} for t in texts])
    rows = list(csv.reader((tmp_path / "runs.csv").read_text().splitlines()))
    assert rows[1:] == [[f"'{text}", "-1"] for text in texts]
    assert [row["text"] for row in read_study(tmp_path)] == texts
