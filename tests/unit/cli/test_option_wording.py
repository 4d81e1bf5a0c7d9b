"""Help follows the manual, durations take units, and a suggestion is never a wild guess."""

import re
from pathlib import Path

import click
import pytest
from brownout.cli import brownout, main
from brownout.cli.common import TimeParamType
from brownout.cli.help import iter_leaf_commands
from brownout.util.misspelling import find_intended_name

ROOT = Path(__file__).resolve().parents[3]
COMMANDS = dict(iter_leaf_commands(brownout))


def test_help_names_the_routes_of_the_manual(capsys):
    routes = re.findall(r"(?m)^## (I .*)", (ROOT / "docs/README.md").read_text(encoding="utf-8"))
    assert main(["--help"]) == 0
    assert re.findall(r"(?m)^  (I .*?)  ", capsys.readouterr().out) == routes and len(routes) == 3


@pytest.mark.parametrize(
    ("command", "arguments", "parameter", "value"),
    [
        ("power cycle", "b1 --for 5m", "off_s", 300),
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
