"""Whichever key of the campaign differs between two runs or studies, `compare` names it."""

import json
import shutil
import sys
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from random import Random

import brownout
import pytest
from brownout.config.campaign.file import CAMPAIGN_TABLES, list_campaign_tables
from brownout.config.campaign.recorded_tables import TABLES_KEY, find_default, flatten_tables, record_campaign
from brownout.config.campaign.settings import apply_settings, format_setting_value
from brownout.errors import RigError, UsageError
from brownout.measuring.comparing.run_setups import Setup, list_differences
from brownout.protocols import registry
from brownout.search.custom_protocols import option_ranges
from brownout.util.toml_reader import TomlTable, parse_toml
from cli_runner import run_in_process

CAMPAIGN = """
campaign = { name = "keys", duration_s = 2, voters = 3 }
workload = { operations_per_s = 8 }
nemesis = { kinds = ["isolate"], every_s = [0.9, 1], for_s = [0.2, 0.3] }
network = { delay_ms = 1, jitter_ms = 1 }
churn = { up_s = 50, down_s = 1 }
fault = [{ kind = "loss", at_s = 0.2, for_s = 0.4, percent = 10 }]
"""
TABLES = ("campaign", "timing", "bounds", "workload", "nemesis", "checks", "network", "churn", "sim", "chance", "fault")
TEXT_VALUES = ("other", ["cut"], ["gossip"], ["order"], ["x", "y", "z"], [0.4, 0.5], {"put": 1}, {"k": [0, 1]})


def load(settings):
    return apply_settings(TomlTable(parse_toml(CAMPAIGN.encode(), "keys.toml"), "keys.toml"), settings)


@cache
def list_changes():
    """(key, value) for each key of these tables, with 0 and each other value of a few that changes the campaign."""
    plain, changes = load({}), []
    for table in TABLES:
        for name, key in CAMPAIGN_TABLES[table].keys.items():
            dotted = f"{table}{'[0]' * (table == 'fault')}.{name}"
            numbers = (0, 0.5, 1, 4, 30, 300, 3000, *(key.type.limits or ())[:1])
            values = key.type.choices or {"boolean": (True, False)}.get(key.type.name, (*numbers, *TEXT_VALUES))
            for value in values:
                try:
                    changed = load({dotted: value})
                except UsageError:
                    continue
                if (changed != plain or changed.repeat > 1) and not (
                    table in TABLES[1:3] and value == find_default(dotted)
                ):
                    changes.append((dotted, value))
    return changes


@pytest.mark.rest
def test_record_of_a_campaign_tells_each_change_of_each_key():
    plain = Setup(json.loads(json.dumps(record_campaign(load({})))), {})
    assert len(dict(list_changes())) > 80
    for key, value in list_changes():
        changed = Setup(json.loads(json.dumps(record_campaign(load({key: value})))), {})
        for setups in ([plain, changed], [changed, plain]):
            assert key in str(list_differences(setups)), (key, value)


def test_key_that_is_set_to_its_default_is_no_difference():
    settings = {"timing.catch_up_early": 1, "workload.clients": 3, "campaign.learners": 0, "fault[0].for_s": "400ms"}
    assert list_differences([Setup(record_campaign(load(one)), {}) for one in ({}, settings)]) == []


def test_long_list_of_faults_is_recorded_briefly_and_its_key_is_named():
    faults = [{"kind": "cut", "at_s": index / 1000, "for_s": 0.1} for index in range(1000)]
    document = {"campaign": {"name": "many", "duration_s": 5}, "fault": faults}
    records = [record_campaign(apply_settings(TomlTable(document, "f"), one)) for one in ({}, {"fault[777].for_s": 1})]
    assert len(flatten_tables(records[0][TABLES_KEY])) < 60
    assert list_differences([Setup(record, {}) for record in records]) == [
        {"aspect": "faults", "detail": "fault.for_s"}
    ]


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("keys")
    (folder / "keys.toml").write_text(CAMPAIGN)
    simulate(folder, "plain", 1)
    return folder


def simulate(folder, name, seed, *settings):
    """Returns whether the campaign could be run."""
    options = [part for setting in settings for part in ("--set", setting)]
    run_in_process("run", "keys.toml", "--rig", "sim", "--seed", str(seed), "--out", name, *options, folder=folder)
    return any(folder.glob(f"{name}/*/verdict.json"))


@pytest.mark.rest
@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("seed", range(60))
def test_drawn_pair_of_runs_names_the_key_that_differs(folder, seed):
    """Every second pair has a key that is 0. The values are small, so that the runs are quick."""
    random = Random(seed)
    changes = [(key, value) for key, value in list_changes() if value not in (30, 300, 3000) or "_ms" in key]
    changes = [(key, value) for key, value in changes if seed % 2 or value == 0]
    for key, value in random.sample(changes, len(changes)):
        if simulate(folder, f"drawn{seed}", random.choice((1, 2)), f"{key}={format_setting_value(value)}"):
            break
    assert_comparison_names(key, random.sample(["plain", f"drawn{seed}"], 2), folder)


def assert_comparison_names(key, sides, folder):
    result = run_in_process("compare", *sides, "--fail-above", "20%", "--out", "page.html", folder=folder)
    assert result.returncode in (0, 1, 3), result.stderr
    assert any(line.startswith("differs") and key in line for line in result.stdout.splitlines()), (key, result.stdout)
    assert key in (folder / "page.html").read_text()


# Table -> a campaign that has it. Servers cannot be simulated; test_every_key.py has their keys, with all others.
HEAD = 'campaign = { name = "keys", duration_s = 1, voters = 3 }\n'
OTHER_CAMPAIGNS = {
    "operation[0]": HEAD + 'operation = [{ at_s = 0.3, operation = "cas", key = "k" }]',
    "step[0]": HEAD + 'step = [{ board = "b1", request = "cas", key = "k" }, { wait_ms = 10 }]',
    "protocol.lifeguard": HEAD.replace(" }", ', protocols = ["lifeguard"] }'),
    "protocol.commit": HEAD.replace(" }", ', protocols = ["commit"] }'),
    "program": HEAD + f'program = {{ run = ["{sys.executable}", "registers.py"] }}',
    "under_test": 'campaign = { name = "keys", duration_s = 3, boards = 1 }\n'
    'under_test = { program = "app.py", works = { line = "alive" } }',
}


def list_key_names(table):
    if table.startswith("protocol."):
        return [name for name, *_range in option_ranges(table.removeprefix("protocol."))]
    return list(list_campaign_tables()[table.removesuffix("[0]")].keys)


@pytest.mark.long
@pytest.mark.needs("micropython")
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("table", OTHER_CAMPAIGNS)
def test_drawn_pair_of_runs_names_a_key_of_a_script_protocol_or_subject(tmp_path, table, seed):
    (tmp_path / "app.py").write_text("import time\nwhile True:\n    print('alive')\n    time.sleep(1)\n")
    shutil.copy(Path(brownout.__file__).parent / "subjects/bundled/nodes/registers.py", tmp_path)
    (tmp_path / "keys.toml").write_text(OTHER_CAMPAIGNS[table])
    assert simulate(tmp_path, "plain", 1)

    # Every second pair tries 0 first. A value that the campaign refuses, or has already, is passed over.
    random, document = Random(f"{table} {seed}"), TomlTable.read(tmp_path / "keys.toml")
    changes = [(f"{table}.{name}", value) for name in list_key_names(table) for value in (0, 2, 50, True, "b2", ["b2"])]
    random.shuffle(changes)
    for key, value in sorted(changes, key=lambda change: seed % 2 == 0 and change[1] != 0):
        with suppress(UsageError):
            campaigns = [apply_settings(document, settings) for settings in ({}, {key: value})]
            if describe_effect(campaigns[0]) != describe_effect(campaigns[1]) and simulate(
                tmp_path, "drawn", random.choice((1, 2)), f"{key}={format_setting_value(value)}"
            ):
                break
    assert_comparison_names(key, random.sample(["plain", "drawn"], 2), tmp_path)


def describe_effect(campaign):
    """The campaign, with each option that it leaves at its default."""
    options = [
        registry.option_values(name, campaign.options) for name in campaign.protocols if name in registry.PROTOCOLS
    ]
    return replace(campaign, options={}), options


@pytest.mark.rest
def test_runs_of_an_earlier_release_name_a_setting_of_zero_with_its_default(folder):
    simulate(folder, "late", 1, "timing.catch_up_early=0")
    earlier = shutil.copytree(next((folder / "plain").iterdir()), folder / "earlier")
    manifest = json.loads((earlier / "manifest.json").read_text())
    del manifest[TABLES_KEY]
    (earlier / "manifest.json").write_text(json.dumps(manifest))
    printed = run_in_process("compare", "earlier", str(next((folder / "late").iterdir())), folder=folder).stdout
    assert "\ndiffers   settings: timing.catch_up_early 1 (the default) against 0\n" in printed


@pytest.mark.rest
def test_studies_name_a_key_that_was_edited_in_the_file(folder):
    (folder / "edited.toml").write_text(CAMPAIGN.replace("delay_ms = 1", "delay_ms = 0"))
    for name in ("keys", "edited"):
        run_in_process("sweep", f"{name}.toml", "--seeds", "1", "--jobs", "1", "--out", f"{name}-study", folder=folder)
    printed = run_in_process("compare", "keys-study", "edited-study", folder=folder).stdout
    assert "\ndiffers   rig: network.delay_ms 1 against 0 (the default)\n" in printed


@pytest.mark.rest
def test_studies_whose_runs_all_failed_name_the_cause(folder, monkeypatch):
    def fail(*_arguments):
        raise RigError("board b1 does not boot")

    monkeypatch.setattr("brownout.search.sweep.runs.simulate_and_count", fail)
    for name in ("failed-a", "failed-b"):
        run_in_process("sweep", "keys.toml", "--seeds", "1-2", "--jobs", "1", "--out", name, folder=folder)
    result = run_in_process("compare", "failed-a", "failed-b", folder=folder)
    assert result.returncode == 2 and "none of its runs could be carried out" in result.stderr
    assert "b1 does not boot" in result.stderr and "--by" not in result.stderr
