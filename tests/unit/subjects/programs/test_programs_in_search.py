"""Faults that choose a program's messages by their body, themes, operations of a program's own, and large stores."""

from __future__ import annotations

import json
from pathlib import Path
from random import Random
from typing import Any

import pytest
from brownout import Campaign, UsageError, plan, read_campaign
from brownout.checkers import run_checks
from brownout.checkers.analysis.run.run import Run
from brownout.config.campaign.toml_format import format_campaign
from brownout.labs.simulated.runs import Simulated
from brownout.protocols.programs.bodies import has_matching_body, matches_pattern
from brownout.protocols.programs.lines import encode_json, parse_effects
from brownout.search import themes
from brownout.search.explore import explore_seeds
from brownout.search.seed_runs import THEME_PERIOD
from register_nodes import apply_replacements
from sim_runner import SIM_RIG, run_on_sim, verdicts_by_check
from simulated_mishaps import BOARD_AWAY, Mishap, simulate_mishaps
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

LOCK_SOURCE = (Path(__file__).parent / "own" / "lock.py").read_text(encoding="utf-8")
CAMPAIGN_HEADER = """
[campaign]
name = "lock"
duration_s = 3.0
voters = 3
[program]
run = ["python3", "lock.py"]
"""
MUTEX_WORKLOAD = '[workload]\nmodel = "mutex"\n'
CUT_FAULT = '[[fault]]\nkind = "cut"\nat_s = 1.0\nfor_s = 0.3\n'
# The bug: b1 remembers only each client's last request, so an older one that comes again is carried out again.
LAST_REQUEST_ONLY_BUG = (
    "    if request_key not in stored:\n",
    '    last, stored[str(request["client"])] = stored.get(str(request["client"])), request_key\n'
    "    if request_key != last:\n",
)


def make_lock_campaign(folder: Path, text: str, program: str = LOCK_SOURCE) -> Campaign:
    (folder / "lock.py").write_text(program, encoding="utf-8")
    (folder / "lock.toml").write_text(CAMPAIGN_HEADER + text, encoding="utf-8")
    return read_campaign(folder / "lock.toml")


def non_valid_verdicts(simulated: Simulated) -> dict[str, str]:
    return {name: verdict for name, verdict in verdicts_by_check(simulated).items() if verdict != "valid"}


def operations_toml(*operations: tuple[float, str, str]) -> str:
    template = '[[operation]]\nat_s = {}\noperation = "{}"\nkey = "all"\nboards = ["{}"]\n'
    return "".join(template.format(*operation) for operation in operations) + "[checks]\noperations_at_least = 0\n"


def fault_toml(kind: str, body: str) -> str:
    return f'[[fault]]\nkind = "{kind}"\nbody = {body}\nat_s = 0.1\nfor_s = 2.3\n'


def test_hold_by_body_exposes_planted_bug(tmp_path: Path) -> None:
    """The client gets the lock by asking again elsewhere, and releases it. Its first request arrives after that."""
    operations = operations_toml((0.3, "acquire", 'b2", "b1'), (2.0, "release", "b3"), (2.6, "release", "b3"))
    hold_fault = fault_toml("hold", '{ type = "ask", asked = { operation = "acquire" } }')

    def violated_checks(text: str, program: str) -> list[str]:
        checks = non_valid_verdicts(
            run_on_sim(make_lock_campaign(tmp_path, MUTEX_WORKLOAD + operations + text, program))
        )
        return [name for name, verdict in checks.items() if verdict == "invalid"]

    assert violated_checks(hold_fault, LOCK_SOURCE) == []
    assert violated_checks("", apply_replacements(LOCK_SOURCE, LAST_REQUEST_ONLY_BUG)) == []
    assert violated_checks(hold_fault, apply_replacements(LOCK_SOURCE, LAST_REQUEST_ONLY_BUG)) == ["mutex"]


@pytest.mark.parametrize("kind", ["drop", "hold", "duplicate"])
def test_fault_affects_only_matching_messages(tmp_path: Path, kind: str) -> None:
    operations = operations_toml((0.3, "acquire", "b2"), (0.4, "release", "b2")).replace("0.4\n", "0.4\nclient = 2\n")
    history = run_on_sim(
        make_lock_campaign(tmp_path, MUTEX_WORKLOAD + operations + fault_toml(kind, '{ asked.operation = "release" }'))
    ).history
    (proof,) = (record.evidence for record in history.faults if record.stage == "proven")
    assert proof["b2 -> b1"] == {"matched": 1, "passed": 1}


def test_fault_without_match_is_unproven(tmp_path: Path) -> None:
    campaign = make_lock_campaign(tmp_path, MUTEX_WORKLOAD + fault_toml("drop", '{ type = "aks" }'))
    assert non_valid_verdicts(run_on_sim(campaign)) == {"faults": "unknown"}


@pytest.mark.parametrize(
    ("value", "pattern", "expected"),
    [
        ({"type": "append", "term": 2}, {"type": "append"}, True),
        ({"type": "append"}, {"type": "append", "term": 2}, False),
        ({"term": 2.0}, {"term": 2}, True),
        ({"ok": 1}, {"ok": True}, False),
        (["ask", "k1", [3, "b1"]], ["ask"], True),
        (["ask"], ["ask", "k1"], False),
        (["ask", "k1", [3, "b1"]], {"2": [3]}, True),
        ("ask", ["a"], False),
        ("ping", "ping", True),
    ],
)
def test_body_pattern_matches_subsets(value: Any, pattern: Any, expected: bool) -> None:
    assert matches_pattern(value, pattern) is expected


def test_only_maelstrom_messages_match_body_pattern() -> None:
    line, pattern = b'{"src":"n0","dest":"n1","body":{"type":"gossip"}}\n', '{"type": "gossip"}'
    assert [has_matching_body(data, pattern) for data in (line, b"", b"{", b"{}", b"\xff")] == [True, *4 * [False]]


@pytest.mark.parametrize(
    ("text", "expected_error"),
    [
        (fault_toml("drop", "{}"), "body: is empty"),
        (fault_toml("drop", "{ day = 2020-01-01 }"), "body: contains a date"),
        ('operations = ["put"]\n', "operations: 'put' is taken"),
        ('operations = ["Renew"]\n', "operations: "),
        ("store_bytes = 5_000_000\n", "store_bytes: "),
        ('speaks = "maelstrom"\noperations = ["renew"]\n', "does not apply to Maelstrom nodes"),
    ],
)
def test_invalid_program_options_are_rejected(tmp_path: Path, text: str, expected_error: str) -> None:
    with pytest.raises(UsageError, match=expected_error):
        make_lock_campaign(tmp_path, text)


def test_body_filter_requires_program(tmp_path: Path) -> None:
    (tmp_path / "vote.toml").write_text(CAMPAIGN_HEADER.partition("[program]")[0] + fault_toml("drop", '["ask"]'))
    with pytest.raises(UsageError, match=r"only the messages of a \[program\]"):
        read_campaign(tmp_path / "vote.toml")


def test_program_options_round_trip_through_toml(tmp_path: Path) -> None:
    text = 'operations = ["renew"]\nstore_bytes = 90000\n' + fault_toml(
        "hold", '{ type = "ask", asked = { 0 = [1, true] } }'
    )
    campaign = make_lock_campaign(tmp_path, text)
    (tmp_path / "lock.toml").write_text(format_campaign(campaign), encoding="utf-8")
    assert read_campaign(tmp_path / "lock.toml") == campaign


def test_clients_use_program_and_model_operations(tmp_path: Path) -> None:
    """One process runs these in turn, although their operations have the same numbers."""
    cases = [
        ('operations = ["renew", "acquire"]\n', {"renew", "acquire"}),
        ('operations = ["renew"]\n' + MUTEX_WORKLOAD + "mix = { renew = 1, acquire = 1 }\n", {"renew", "acquire"}),
        ('operations = ["acquire"]\n' + MUTEX_WORKLOAD, {"acquire", "release"}),
        ('operations = ["renew"]\n', {"renew"}),
    ]
    for campaign, names in [(make_lock_campaign(tmp_path, text), names) for text, names in cases]:
        operations = run_on_sim(campaign).history.operations
        assert {operation.operation for operation in operations if operation.status == "ok"} == names
    assert {operation.status for operation in operations} == {"ok"}, (
        "the program was told `renew`, which always succeeds"
    )


def test_restart_search_themes_require_power_cuts(tmp_path: Path) -> None:
    def chosen_themes(text: str) -> set[str]:
        campaign = make_lock_campaign(tmp_path, MUTEX_WORKLOAD + text)
        return {themes.choose_theme(campaign, seed, Random(seed)).name for seed in range(12)}

    assert chosen_themes(CUT_FAULT) - chosen_themes("") == {themes.TORN_STEPS_THEME}


def test_torn_step_theme_detects_split_store(tmp_path: Path) -> None:
    split_store_bug = (
        "        emit(store=change)\n",
        "        for key in change:\n            emit(store={key: change[key]})\n",
    )
    campaign = make_lock_campaign(
        tmp_path, MUTEX_WORKLOAD + CUT_FAULT, apply_replacements(LOCK_SOURCE, split_store_bug)
    )
    seeds = range(1, 400)
    torn_seeds = [
        seed * THEME_PERIOD
        for seed in seeds
        if themes.choose_theme(campaign, seed, Random(seed)).name == themes.TORN_STEPS_THEME
    ]
    (seed_result,) = explore_seeds(campaign, torn_seeds, SIM_RIG, jobs=1).violations
    assert seed_result.violated == ("mutex",)


def test_correct_lock_has_no_safety_violations(tmp_path: Path) -> None:
    """Except of serving nobody while b1 is away, which is true."""
    campaign = make_lock_campaign(tmp_path, MUTEX_WORKLOAD + CUT_FAULT + fault_toml("hold", '{ type = "ask" }'))
    search = explore_seeds(campaign, range(1, quick_or_long(5, 200)), SIM_RIG, jobs=1, stop_at_first=False)
    assert search.errors == []
    assert {name for seed_result in search.violations for name in seed_result.violated} <= {"liveness", "majority"}


LARGE_STORE_SOURCE = """
import json, sys
big = lambda life: {"long": str(life) * 150_000, **{f"k{number}": life for number in range(5000)}}
for line in sys.stdin:
    given = json.loads(line)
    if given["input"] == "boot":
        print(json.dumps({"tell": "found", "whole": given["stored"] == big(given["life"] - 1)}))
        print(json.dumps({"store": big(given["life"])}))
    print('"done"', flush=True)
"""


def test_large_store_survives_power_cuts(tmp_path: Path) -> None:
    cuts = "".join(f'[[fault]]\nkind = "reset"\nselect = ["b1"]\nat_s = {at_s}\n' for at_s in (0.5, 1.2, 1.9))
    text = "store_bytes = 190_000\n[workload]\nclients = 0\n[checks]\nprogress_within_s = 0.1\n" + cuts
    campaign = make_lock_campaign(tmp_path, text, LARGE_STORE_SOURCE)
    events = run_on_sim(campaign).history.events
    intact_by_boot = [event.fields["whole"] for event in events if (event.board, event.kind) == ("b1", "found")]
    assert intact_by_boot == [False, True, True, True]


@pytest.mark.parametrize("value", [["a, b", "c: d"], {"a": [1, {"b": None}]}, ['", ', "\\", ", "], "é", [1.5, True]])
def test_json_whitespace_is_ignored(value: Any) -> None:
    (effect,) = parse_effects(json.dumps({"send": "b2", "body": value}).encode())
    assert encode_json(effect["body"]) == encode_json(value)


def test_unplanned_boot_during_split_is_judged(tmp_path: Path) -> None:
    """While it joins its network again, the board is cut off by no fault. The search for side channels allows that."""
    split = '[[fault]]\nkind = "split"\ngroups = [["b1", "b2"], ["b3"]]\nat_s = 0.2\nfor_s = 2.5\n'
    campaign = make_lock_campaign(tmp_path, f"{MUTEX_WORKLOAD}[sim]\nconnect_ms = 400\n{split}")
    history = simulate_mishaps(plan(campaign, SIM_RIG, 1), Mishap(BOARD_AWAY, 1.2, 0.1, "b2"))
    assert any(fault.effect == "cut" and not fault.fault for fault in Run(history).timeline.link_faults)
    faults_check = next(check for check in run_checks(history) if check.name == "faults")
    assert "sockets or files" not in faults_check.detail
