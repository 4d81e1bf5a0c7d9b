"""Each thing has one name wherever people read it, and the former names keep working for programs."""

import csv
import json
import re
from pathlib import Path

import click
import pytest
from brownout import read_study
from brownout.cli import brownout, main
from brownout.cli.common import TimeParamType
from brownout.cli.help import iter_leaf_commands
from brownout.util.misspelling import find_intended_name
from brownout.util.renamed_metrics import FORMER_METRIC_NAMES

ROOT = Path(__file__).resolve().parents[3]
COMMANDS = dict(iter_leaf_commands(brownout))
RETIRED_PATTERN = re.compile(
    "|".join(FORMER_METRIC_NAMES.values())
    + r"|\b(log|gossip)[ _]outage|\brungs?\b|extra\s+clients"
    + r"|--(as|off-s|ms|hours)(?![\w-])|make (night|bench)(?![\w-])",
    re.IGNORECASE,
)


def find_retired_names(text):
    return {match[0] for match in RETIRED_PATTERN.finditer(text)}


def visible_text(page):
    return re.sub(r"(?s)<(script|style)\b.*?</\1>", "", page.read_text(encoding="utf-8"))


def test_manual_has_retired_names_only_in_their_list():
    pages = [ROOT / "README.md", ROOT / "CONTRIBUTING.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("firmware/**/*.md")]
    parts = {page: page.read_text(encoding="utf-8").partition("\n## Former names\n") for page in pages}
    assert {page.name: found for page, (text, _, _) in parts.items() if (found := find_retired_names(text))} == {}
    (the_list,) = [rest for _, _, rest in parts.values() if rest]
    assert find_retired_names(the_list) >= {*FORMER_METRIC_NAMES.values(), "--as", "--off-s", "--ms", "--hours", "rung"}


def test_help_has_no_retired_names(capsys):
    for name in ("", *COMMANDS):
        assert main([*name.split(), "--help"]) == 0
    assert main(["rig", "list"]) == main(["rig", "show", "sim"]) == 0
    assert not find_retired_names(capsys.readouterr().out)


def test_help_names_the_routes_of_the_manual(capsys):
    routes = re.findall(r"(?m)^## (I .*)", (ROOT / "docs/README.md").read_text(encoding="utf-8"))
    assert main(["--help"]) == 0
    assert re.findall(r"(?m)^  (I .*?)  ", capsys.readouterr().out) == routes and len(routes) == 3


@pytest.mark.rest
def test_run_shows_new_names_and_keeps_former_keys(run_folder, tmp_path, capsys):
    run = run_folder("demo", tmp_path)
    for command in ("check", "report --format md", "report"):
        assert main([*command.split(), str(run)]) == 0
    shown = capsys.readouterr().out + visible_text(run / "report.html")
    assert "log downtime" in shown and "store catch-up" in shown and not find_retired_names(shown)
    assert not re.findall(r"\b\w+_ms\b", shown), "these are the names for programs"

    assert main(["report", str(run), "--format", "json"]) == 0
    metrics = json.loads(capsys.readouterr().out)["analysis"]["metrics"]
    for name in ("spread_ms", "store_catch_up_ms", "log_catch_up_ms", "downtime_ms"):
        assert metrics[name] and metrics[name] == metrics[FORMER_METRIC_NAMES[name]]
    for fault in csv.DictReader((run / "faults.csv").read_text().splitlines()):
        assert fault["log_outage_ms"] == fault["log_downtime_ms"] != ""
        assert fault["gossip_outage_ms"] == fault["gossip_downtime_ms"]

    for option in ("--as", "--format"):
        assert main(["export", str(run), option, "jsonl", "--out", str(tmp_path / option)]) == 0
    assert (tmp_path / "--as").read_bytes() == (tmp_path / "--format").read_bytes()


def sweep(folder, more_text):
    campaign = folder / "c.toml"
    campaign.write_text('campaign = {name = "c", duration_s = 3, voters = 3}\n' + more_text)
    arguments = ["sweep", str(campaign), "--seeds", "1", "--jobs", "1", "--out", str(folder / "study")]
    assert main([*arguments, "--set", "timing.gossip_fanout=1,2"]) == 0
    return folder / "study"


@pytest.mark.rest
def test_study_shows_new_names_and_keeps_former_columns(tmp_path, capsys):
    table = '\n[sweep]\nmetrics = ["rumour_to_all_ms"]\nformulas = {rumour_to_all_ms = "10 * boards"}\n'
    study = sweep(tmp_path, table)
    assert main(["compare", str(study), "--all"]) == main(["compare", str(study), "--metric", "rumour_to_all_ms"]) == 0
    shown = capsys.readouterr().out + visible_text(study / "report.html")
    assert "spread_p90_ms" in shown and not find_retired_names(shown)

    for row in (*read_study(study), *csv.DictReader((study / "runs.csv").read_text().splitlines())):
        assert row["spread_ms"] and all(row.get(name) == row.get(old) for name, old in FORMER_METRIC_NAMES.items())
    cell = json.loads((study / "study.json").read_text())["cells"][0]
    assert cell["metrics"]["rumour_to_all_ms"] == cell["metrics"]["spread_ms"]
    assert cell["theory"]["rumour_to_all_ms"]["value"] == cell["theory"]["spread_ms"]["value"] == 10 * cell["boards"]
    assert (study / "charts/rumour_to_all_ms-cdf.svg").read_text() == (study / "charts/spread_ms-cdf.svg").read_text()
    assert ",rumour_to_all_ms," in (study / "curves.csv").read_text()
    assert main(["compare", str(study), "--json"]) == 0
    names = {row["metric"]: row["name"] for row in json.loads(capsys.readouterr().out)["metrics"]}
    assert names["rumour_to_all_ms"] == "spread_ms"


@pytest.mark.rest
def test_users_metric_keeps_a_name_that_is_now_ours(tmp_path, capsys):
    (tmp_path / "own.py").write_text(
        "from brownout import Findings\n"
        "def check(run):\n"
        "    findings = Findings('own')\n"
        "    findings.measure('spread_ms', -7)\n"
        "    return findings.check('measured')\n"
    )
    study = str(sweep(tmp_path, 'checks = {file = "own.py"}'))
    assert all(row["spread_ms"] == -7 and row["rumour_to_all_ms"] > 0 for row in read_study(study))
    capsys.readouterr()
    assert main(["compare", study, "--json"]) == 0
    medians = {row["metric"]: row["before"]["median"] for row in json.loads(capsys.readouterr().out)["metrics"]}
    assert medians["spread_ms"] == -7 and medians["rumour_to_all_ms"] > 0


@pytest.mark.parametrize(
    ("command", "arguments", "parameter", "value"),
    [
        ("power cycle", "b1 --off-s 2", "off_s", 2),
        ("power cycle", "b1 --for 5m", "off_s", 300),
        ("link delay", "b1 --ms 5", "ms", 5),
        ("link delay", "b1 --by 2s", "ms", 2000),
        ("rig lock", "--rig r --for 90s", "for_s", 90),
        ("new outage", "--rig r --listen 5m", "for_s", 300),
        ("new outage", "--rig r --long-outage 90s", "long_outage_min", 1.5),
        ("new outage", "--rig r --long-outage 2", "long_outage_min", 2),
        ("test", "--bin x -w echo --latency 1s", "latency", 1000),
        ("test", "--bin x -w echo --latency 10", "latency", 10),
    ],
)
def test_durations_take_units(command, arguments, parameter, value):
    assert COMMANDS[command].make_context(command, arguments.split()).params[parameter] == value


def test_no_duration_option_is_a_plain_number():
    for name, command in COMMANDS.items():
        for option in command.params:
            if re.search(r"(?i)how long|\b(milli)?seconds\b|\bminutes\b|\bhours\b", getattr(option, "help", "") or ""):
                assert option.is_flag or option.type is click.STRING or isinstance(option.type, TimeParamType), (
                    name,
                    option,
                )


@pytest.mark.parametrize(
    ("typed", "allowed", "intended"),
    [
        ("blackot", "blackout brownout", "blackout"),
        ("splitbrain", "split-brain split", "split-brain"),
        ("probe_period_s", "probe_period_ms probe_timeout_ms", "probe_period_ms"),
        ("--time", "--time-limit --timeouts", "--time-limit"),
        ("leader", "learners voters", None),
        ("west", "east", None),
        ("minority", "majority", None),
        ("min_volts", "max_volts", None),
        ("set", "get put", None),
        ("b6", "b5", None),
        ("gossip", "gossip_fanout gossip_period_ms", None),
    ],
)
def test_suggestion_is_never_another_word(typed, allowed, intended):
    assert find_intended_name(typed, allowed.split()) == intended


def test_unknown_option_gets_only_a_likely_suggestion(capsys):
    assert main(["run", "demo", "--rigg", "sim"]) == 2
    assert "--rig'" in capsys.readouterr().err.replace("--rig?", "--rig'")
    assert main(["run", "demo", "--speed", "2"]) == main(["run", "demo", "--form", "x"]) == 2
    assert "--force" not in capsys.readouterr().err
