"""`brownout new outage` offers lines and topics that come again, and what it writes of the answers can be planned."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import pytest
from brownout import load_campaign, load_rig
from brownout.config.campaign.file import Campaign
from brownout.config.campaign.fit import fit_campaign_to_rig, with_duration
from brownout.config.campaign.planner import plan
from brownout.config.campaign.under_test import PeriodicRequest, UnderTest
from brownout.config.rig.file import Rig
from brownout.errors import RigError, UsageError
from brownout.subjects.own_firmware.campaign_file import format_under_test
from brownout.subjects.own_firmware.lab import require_rig_support
from brownout.subjects.own_firmware.wizard import wizard
from brownout.subjects.own_firmware.wizard.command_topics import add_requests
from brownout.subjects.own_firmware.wizard.listening import ObservedMqttClient, OutputCapture, TimedTexts
from brownout.subjects.own_firmware.wizard.suggestions import build_suggestions


def repeated_lines(template: str) -> TimedTexts:
    return [(number / 2, template.replace("%", str(number))) for number in range(12)]


def run_interview(observations: OutputCapture, *answers: str) -> UnderTest:
    """With these answers, and then with those that are offered."""
    remaining_answers = list(answers)

    def next_answer(_question: str, _choices: Mapping[str, str], default: str) -> str:
        return remaining_answers.pop(0) if remaining_answers else default

    return wizard.interview_user(observations, wizard.PatternOptions(), next_answer).under_test


def make_desk_rig(folder: Path, *board_settings: str) -> Rig:
    tables = [
        f'[[board]]\nname = "b{number}"\nport = "p{number}"\n{settings}\n'
        for number, settings in enumerate(board_settings, 1)
    ]
    (folder / "rig.toml").write_text('[rig]\nname = "desk"\nrung = "bench"\n' + "".join(tables))
    return load_rig(str(folder / "rig.toml"))


def write_and_load_campaign(
    folder: Path, under_test: UnderTest, fault_targets: wizard.FaultTargets, *, night: bool = False
) -> Campaign:
    file = folder / "outage.toml"
    file.write_text(
        wizard.format_campaign_file(
            wizard.build_campaign(under_test, fault_targets, night=night), str(file), "rig.toml"
        )
    )
    return load_campaign(str(file))


@pytest.mark.parametrize(
    "template",
    [
        "I ({0}) gate4: {0}.5 C at sensor #{0}",
        "[00:00:07.000,000] <inf> app: buffer at 0x{0:08x}",
        '{{"id": "{0:08x}", "t": {0}.0}}',
        "rx {0:02x} {1:02x} {2:02x}",
        "# add a -> b: {0}",
    ],
)
def test_lines_differing_in_numbers_share_pattern(template: str) -> None:
    lines = [template.format(number * 7 + 3, number * 11 % 256, number * 101 % 256) for number in range(400)]
    lines_by_board = {"b1": [(number * 0.3, line) for number, line in enumerate(lines[:12])], "b2": []}
    (suggestion,) = build_suggestions(lines_by_board, {})
    assert suggestion.periods_s == {"b1": 0.3}
    assert all(re.search(suggestion.health_check[1], line) for line in lines)
    assert not re.search(suggestion.health_check[1], "boot")


def test_hex_like_words_stay_literal() -> None:
    lines_by_board = {"b1": [(at_s / 2, f"{word} {at_s}") for at_s in range(8) for word in ("add", "bad")]}
    assert {suggestion.health_check[1] for suggestion in build_suggestions(lines_by_board, {})} == {
        "^add -?[0-9.]+",
        "^bad -?[0-9.]+",
    }


def test_suggestions_rank_topics_first_and_errors_last() -> None:
    lines = sorted(
        [*repeated_lines("E (%) sensor: timeout"), *repeated_lines("measured %")[::2], *repeated_lines("segment %")[:4]]
    )
    suggestions = build_suggestions(
        {"b1": lines}, {"b1": ObservedMqttClient("", ["plant-7c9e"], repeated_lines("plant/7c9e/degrees")[::3])}
    )
    assert [suggestion.health_check[1] for suggestion in suggestions if suggestion.periods_s] == [
        "plant/{board}/degrees",
        "^measured -?[0-9.]+",
        r"^E \(-?[0-9.]+\) sensor: timeout",
    ]


@pytest.mark.parametrize(
    ("saved", "loaded", "key"),
    [
        ("saved count %", "loaded count %", "count"),
        ("I (%0) store: saved site_id=% ok", "I (31) store: restored site_id=%", "site_id"),
        ("[store] saved hours: % h", "[store] found hours: % h", "hours"),
        ('{"saved": %}', '{"restored": %}', ""),
        ("slot=a% stored mask=%", "slot=b loaded gain=2, mask=%", "mask"),
    ],
)
def test_suggested_patterns_match_saved_and_loaded_values(saved: str, loaded: str, key: str) -> None:
    lines = [(0.0, loaded.replace("%", "7")), *repeated_lines("measured %"), *repeated_lines(saved)]
    under_test = run_interview(OutputCapture({"b1": sorted(lines)}))
    assert under_test.works == ("line", "^measured -?[0-9.]+")
    for expression, line in ((under_test.promised, saved), (under_test.found, loaded)):
        match = re.search(expression, line.replace("%", "512"))
        assert match is not None and (match["key"], match["value"]) == (key, "512")


@pytest.mark.parametrize("options", [{"promised": "^settings saved$"}, {"works": "("}])
def test_invalid_pattern_is_rejected_before_listening(options: dict[str, str]) -> None:
    with pytest.raises(UsageError, match="allowed: "):
        wizard.PatternOptions(**options)


def test_no_repeated_lines_error_suggests_listen() -> None:
    with pytest.raises(RigError, match="--listen"):
        run_interview(OutputCapture({"b1": [(0.0, "hello")]}))


def test_health_checks_and_faults_are_per_board(tmp_path: Path) -> None:
    lines = {
        "b1": repeated_lines("measured %"),
        "b2": [(0.0, "got ip 192.0.2.7"), *repeated_lines("published %")],
        "b3": [],
    }
    clients = {
        "192.0.2.7": ObservedMqttClient(
            "192.0.2.7", ["ESP-a1", "ESP-77"], repeated_lines("tele/tasmota_11AA22/SENSOR")
        ),
        "192.0.2.9": ObservedMqttClient("192.0.2.9", ["clock"], repeated_lines("house/clock")),
        "192.0.2.8": ObservedMqttClient("192.0.2.8", ["DVES_D851A7"] * 2, repeated_lines("tele/tasmota_D851A7/SENSOR")),
    }
    rig = make_desk_rig(tmp_path, "", "", "")
    under_test = run_interview(OutputCapture(lines, clients), "b9", "b3", "99")
    fault_targets = wizard.FaultTargets(list(lines), ["b2", "b3"], ["b1"], rig.support)
    planned = plan(fit_campaign_to_rig(write_and_load_campaign(tmp_path, under_test, fault_targets), rig)[0], rig, 1)
    assert planned.under_test == replace(under_test, by_kind=True)
    assert [under_test.health_checks(board) for board in lines] == [
        {"works": ("line", "^measured -?[0-9.]+")},
        {"works": ("topic", "tele/tasmota_11AA22/SENSOR")},
        {"works": ("topic", "tele/tasmota_D851A7/SENSOR")},
    ]
    identities = [
        (under_test.board_overrides(board).address, under_test.board_overrides(board).client_id) for board in lines
    ]
    assert identities == [("", ""), ("192.0.2.7", ""), ("", "DVES_D851A7")]
    assert {(fault.kind, fault.boards) for fault in planned.faults if fault.kind != "broker_kill"} == {
        ("reset", ("b1",)),
        ("isolate", ("b2", "b3")),
        ("broker_refuse", ()),
        ("broker_drop", ()),
    }
    night_plan = plan(write_and_load_campaign(tmp_path, under_test, fault_targets, night=True), rig, 1)
    assert night_plan.duration_s == 8 * 3600 and {fault.kind for fault in night_plan.faults} == {
        "broker_kill",
        "broker_refuse",
    }


def test_unconnected_boards_get_no_network_faults(tmp_path: Path) -> None:
    rig, under_test = make_desk_rig(tmp_path, ""), run_interview(OutputCapture({"b1": repeated_lines("measured %")}))
    for night in (False, True):
        campaign = write_and_load_campaign(
            tmp_path, under_test, wizard.FaultTargets(["b1"], [], ["b1"], rig.support), night=night
        )
        assert {fault.kind for fault in plan(fit_campaign_to_rig(campaign, rig)[0], rig, 1).faults} == {"reset"}
    with pytest.raises(UsageError, match="--night: nothing can"):
        wizard.build_campaign(under_test, wizard.FaultTargets(["b1"], [], [], rig.support), night=True)


def test_rig_overrides_topic_name_and_health_check(tmp_path: Path) -> None:
    rig = make_desk_rig(tmp_path, 'topic_name = "7c9e"', 'works = { line = "^ok" }', "")
    planned = plan(fit_campaign_to_rig(load_campaign("outage"), rig)[0], rig, 1).under_test
    assert planned is not None
    assert [planned.health_checks(board)["works"][1] for board in ("b1", "b2", "b3")] == [
        "plant/7c9e/degrees",
        "^ok",
        "plant/b3/degrees",
    ]
    rig = make_desk_rig(tmp_path, 'topic_name = "b2"', "", "")
    with pytest.raises(UsageError, match="is the same for b1 and b2"):
        plan(fit_campaign_to_rig(load_campaign("outage"), rig)[0], rig, 1)


def test_bundled_firmware_needs_board_model(tmp_path: Path) -> None:
    rig = make_desk_rig(tmp_path, "", *['model = "pico-w"'] * 3)
    assert [board.name for board in plan(fit_campaign_to_rig(load_campaign("demo"), rig)[0], rig, 1).boards] == [
        "b2",
        "b3",
        "b4",
    ]


def test_duration_override_repeats_faults_and_extends_nemesis() -> None:
    outage, rig = load_campaign("outage"), load_rig("virtual")
    assert [fault.at_s for fault in with_duration(outage, 50).faults][-3:] == [36, 45, 48]
    assert len(with_duration(outage, 10).faults) == 3
    assert 40 < len(plan(with_duration(load_campaign("endurance"), 3600), rig, 1).faults) < 90
    with pytest.raises(UsageError, match="nemesis"):
        with_duration(outage, 86_400)


@pytest.mark.parametrize(
    ("offline_lines", "option", "expected"),
    [
        ([], None, None),
        (["measured 1"], None, None),
        (["measured 1"] * 2, None, "^measured -?[0-9.]+"),
        ([], "^m", "^m"),
    ],
)
def test_local_work_is_named_by_the_user_or_seen_without_a_network(offline_lines, option, expected):
    client = ObservedMqttClient("", ["b1"], [(number / 2, "shed/degrees") for number in range(12)])
    capture = OutputCapture({"b1": repeated_lines("measured %")}, {"b1": client}, offline_lines={"b1": offline_lines})
    interview = wizard.interview_user(capture, wizard.PatternOptions(alone=option), lambda *question: question[-1])
    assert interview.under_test.alone == (expected and ("line", expected))
    assert (interview.possible_local_work is None) == bool(expected)


@pytest.mark.parametrize(("is_imitated", "answer"), [(True, ""), (True, "heater/ping"), (False, "1")])
def test_real_boards_get_commands_only_on_topics_that_the_user_has_named(is_imitated, answer, tmp_path):
    client = ObservedMqttClient("", ["heater"], subscriptions=["heater/target/set"])
    capture = OutputCapture({"b1": repeated_lines("alive")}, {"heater": client}, is_imitated=is_imitated)
    capture.request = PeriodicRequest(2.0, "{count}", "{board}/target/set") if is_imitated else None

    def prompt(question, _choices, default):
        if "retained" in question:
            return "none"
        return answer if answer and "test messages" in question else default

    under_test, _command = add_requests(UnderTest(("line", "alive")), {"b1": client}, prompt, capture)
    rig = make_desk_rig(tmp_path, 'model = "pico-w"')
    text = '[campaign]\nname = "c"\nduration_s = 5\nboards = 1\n' + format_under_test(under_test)
    (tmp_path / "c.toml").write_text(text)
    run_plan = plan(fit_campaign_to_rig(load_campaign(str(tmp_path / "c.toml")), rig)[0], rig, 1)
    with nullcontext() if answer else pytest.raises(UsageError, match=r"commands on \S+/target/set.*suggested"):
        require_rig_support(run_plan, rig, trust_switches=True)
