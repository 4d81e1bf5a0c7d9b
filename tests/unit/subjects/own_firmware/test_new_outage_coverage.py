"""The campaign that `brownout new outage` writes checks everything that was heard, and `run` accepts it."""

from __future__ import annotations

import json
import random
import re
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest
from brownout import load_campaign, load_rig
from brownout.config.campaign.under_test import UnderTest
from brownout.errors import RigError, UsageError
from brownout.subjects.own_firmware.wizard import wizard
from brownout.subjects.own_firmware.wizard.listening import MAX_ENTRIES, OutputCapture, TimedTexts
from brownout.subjects.own_firmware.wizard.storage_patterns import describe_stored_value_coverage
from brownout.subjects.own_firmware.wizard.suggestions import patterns_for_lines
from brownout.util.patterns import SlowPatternError
from brownout.verdicts import check_history
from outage_script import OutageScript

BOOT_TIMES_S, ENDED_S = [0.0, 7.5], 15.0
LONG_PREFIX = " ".join(f"sensor_{letter}=1" for letter in "abcdefghijklmnopqrstuvwxyz")


def observe_two_boots(boot_lines: Sequence[str], repeated_lines: Sequence[str], period_s: float = 0.5) -> OutputCapture:
    """What a command prints in two boots. Each % in a repeated line is a new number."""
    lines: TimedTexts = []
    for start_s in BOOT_TIMES_S:
        lines += [(start_s + 0.1, line) for line in boot_lines]
        for tick in range(1, int(7.4 / period_s)):
            lines += [(start_s + tick * period_s, line.replace("%", str(len(lines)))) for line in repeated_lines]
    return OutputCapture({"b1": lines}, start_times_s=BOOT_TIMES_S, ended_s=ENDED_S)


def accept_suggestions(observations: OutputCapture, options: wizard.PatternOptions | None = None) -> UnderTest:
    return wizard.interview_user(
        observations, options or wizard.PatternOptions(), lambda _question, _choices, default: default
    ).under_test


def round_trip_through_campaign_file(folder: Path, under_test: UnderTest) -> UnderTest:
    campaign = wizard.build_campaign(under_test, wizard.FaultTargets(["b1"], [], ["b1"], load_rig("virtual").support))
    (folder / "outage.toml").write_text(wizard.format_campaign_file(campaign, "outage.toml", "rig.toml"))
    loaded = load_campaign(str(folder / "outage.toml")).under_test
    assert loaded is not None
    return loaded


def remembers_verdict(under_test: UnderTest, saved: Sequence[str], loaded: Sequence[str]) -> tuple[str, str]:
    """Judges a board that saves smaller values, then these, and loads those after a cut."""
    earlier = [re.sub(r"(?<=[ =])\d+\b", "1", line) for line in saved]
    script = (
        OutageScript(promised=under_test.promised, found=under_test.found)
        .print_heartbeats("b1", 0, 3)
        .print_lines("b1", *earlier, *saved)
    )
    script.at(3.4).power_off("b1").at(4).power_on("b1").at(4.2).print_lines("b1", *loaded).print_heartbeats(
        "b1", 4.5, 12
    )
    (check,) = (check for check in check_history(script.history())["checks"] if check["name"] == "remembers")
    return check["verdict"], check["detail"]


def format_key_lines(template: str, values: dict[str, object]) -> list[str]:
    """One line for each key; or, if the template has `*`, one line for all."""
    if "*" in template:
        return [template.replace("*", ", ".join(f"{key}={value}" for key, value in values.items()))]
    return [template.replace("KEY", key).replace("VALUE", str(value)) for key, value in values.items()]


@pytest.mark.rest
@pytest.mark.parametrize(
    ("saved", "loaded"),
    [
        ("promised KEY VALUE", "found KEY VALUE"),
        ("saved KEY VALUE", "loaded KEY VALUE"),
        ("I (120) nvs: stored KEY=VALUE ok", "I (31) nvs: restored KEY=VALUE"),
        ("saved app.KEY: VALUE", "loaded app.KEY: VALUE"),
        ("KEY: saved VALUE", "KEY: loaded VALUE"),
        ("saved key=KEY value=VALUE", "loaded key=KEY value=VALUE"),
        ('saved {"KEY": VALUE}', 'loaded {"KEY": VALUE}'),
        ("  saved KEY=VALUE", "  loaded KEY=VALUE"),
        (f"{LONG_PREFIX} saved KEY=VALUE", f"{LONG_PREFIX} loaded KEY=VALUE"),
        ("saved *", "loaded *"),
        ("saved KEY=VALUE", "settings loaded: *"),
        ("saved * took=3", "loaded KEY=VALUE"),
    ],
    ids=lambda template: template[-30:],
)
def test_loss_of_any_key_is_detected(tmp_path: Path, saved: str, loaded: str) -> None:
    keys = random.Random(saved).sample(["count", "pin", "gain", "volume", "relay1", "cal_zero"], 3)
    values: dict[str, object] = {key: 100 + index for index, key in enumerate(keys)}
    observations = observe_two_boots(
        format_key_lines(loaded, values) + format_key_lines(saved, values),
        ["measured %", *format_key_lines(saved, values)[:1]],
    )
    under_test = round_trip_through_campaign_file(tmp_path, accept_suggestions(observations))
    assert (
        remembers_verdict(under_test, format_key_lines(saved, values), format_key_lines(loaded, values))[0] == "valid"
    )
    for key in keys:
        verdict, detail = remembers_verdict(
            under_test, format_key_lines(saved, values), format_key_lines(loaded, {**values, key: 0})
        )
        assert (verdict, f"{key}`" in detail) == ("invalid", True), (under_test.promised, under_test.found)
    (coverage_note,) = describe_stored_value_coverage(under_test, observations.distinct_lines)
    assert coverage_note.startswith("stored values that are checked") and all(key in coverage_note for key in keys)


def test_keys_in_different_formats_are_all_checked() -> None:
    saved, loaded = ["saved count 5", "wifi: stored channel=6"], ["loaded count 5", "wifi: restored channel=6"]
    under_test = accept_suggestions(observe_two_boots(loaded + saved, ["measured %"]))
    assert remembers_verdict(under_test, saved, loaded)[0] == "valid"
    assert remembers_verdict(under_test, saved, ["loaded count 5", "wifi: restored channel=1"])[0] == "invalid"
    assert remembers_verdict(under_test, saved, ["loaded count 0", "wifi: restored channel=6"])[0] == "invalid"


def test_default_lines_keep_default_patterns() -> None:
    under_test = accept_suggestions(observe_two_boots(["found count 1"], ["measured %", "promised count %"]))
    assert (under_test.promised, under_test.found) == (UnderTest.promised, UnderTest.found)


def test_unpromised_values_may_change() -> None:
    under_test = accept_suggestions(
        observe_two_boots(["loaded bank=0", "loaded count=1"], ["measured %", "saved count=%"])
    )
    assert (
        remembers_verdict(under_test, ["loaded bank=a", "saved count=5"], ["loaded bank=b", "loaded count=5"])[0]
        == "valid"
    )


def test_unchecked_values_are_named() -> None:
    observations = observe_two_boots(
        ["loaded count=1", "saved pin=4", "log: wrote level: 3"], ["measured %", "saved count=%"]
    )
    checked, unreported, unmatched = describe_stored_value_coverage(
        accept_suggestions(observations), observations.distinct_lines
    )
    assert checked.endswith(": count") and unreported.endswith(": pin") and ": level;" in unmatched


def test_hundred_keys_fit_into_one_pattern(tmp_path: Path) -> None:
    values: dict[str, object] = {f"setting_{number}": 7 for number in range(100)}
    saved, loaded = format_key_lines("saved KEY=VALUE", values), format_key_lines("loaded KEY=VALUE", values)
    under_test = round_trip_through_campaign_file(
        tmp_path, accept_suggestions(observe_two_boots(loaded + saved, ["measured %"]))
    )
    assert remembers_verdict(under_test, saved, [*loaded[:-1], "loaded setting_99=0"])[0] == "invalid"


@pytest.mark.parametrize(
    "line",
    ["RESULT = " + json.dumps({f"field_{letter}": 12 for letter in "abcdefghijklmnopqrstuvwxyz"}), "." * 900, " x %"],
)
def test_health_pattern_fits_limit_and_matches_line(tmp_path: Path, line: str) -> None:
    under_test = round_trip_through_campaign_file(tmp_path, accept_suggestions(observe_two_boots([], [line])))
    assert re.search(under_test.works[1], line.replace("%", "5"))
    assert not re.search(under_test.works[1], "boot")


def test_save_announcement_is_not_health_check() -> None:
    observations = observe_two_boots([], ["saving count %"], period_s=0.1)
    with pytest.raises(RigError, match="--listen"):
        accept_suggestions(observations)
    observations.lines["b1"] = sorted(observations.lines["b1"] + observe_two_boots([], ["measured %"]).lines["b1"])
    assert accept_suggestions(observations).works == ("line", "^measured -?[0-9.]+")


@pytest.mark.parametrize(
    "observations",
    [
        observe_two_boots([f"mounting partition {number}" for number in range(3)], []),
        observe_two_boots([], ["rst:0x10 (RTCWDT_RTC_RESET),boot:0x13 (SPI_FAST_FLASH_BOOT)", "load:0x40080000,len:%"]),
        OutputCapture(
            {"b1": [(start_s + step / 2, f"init {step}") for start_s in BOOT_TIMES_S for step in range(5)]}, ended_s=15
        ),
        OutputCapture(
            {"b1": [(start_s + 0.1, "hello") for start_s in range(15)]}, start_times_s=[*range(15)], ended_s=15
        ),
    ],
    ids=["burst", "boot loop", "slow steps", "command exits"],
)
def test_boot_line_is_not_health_check(observations: OutputCapture) -> None:
    with pytest.raises(RigError, match="--listen"):
        accept_suggestions(observations)


def test_flood_does_not_hide_later_lines() -> None:
    observations = OutputCapture({"b1": []})
    for number in range(MAX_ENTRIES + 10):
        observations.on_console_line("b1", f"adc {number}")
    observations.on_console_line("b1", "found count 3")
    assert len(observations.lines["b1"]) == MAX_ENTRIES + 1 and observations.lines["b1"][-1][1] == "found count 3"


def test_pattern_inference_scales_linearly() -> None:
    def count_calls(line_count: int) -> int:
        lines, calls = [f"adc {number} {number * 7}" for number in range(line_count)], []
        sys.setprofile(lambda *_: calls.append(1))
        try:
            patterns_for_lines(lines)
        finally:
            sys.setprofile(None)
        return len(calls)

    assert count_calls(800) < 5 * count_calls(200)


def test_overlong_user_pattern_is_rejected() -> None:
    with pytest.raises(UsageError, match="up to 400"):
        wizard.PatternOptions(works="a" * 401)


@pytest.mark.rest
def test_backtracking_user_pattern_is_rejected() -> None:
    observations = observe_two_boots(
        ["state waiting for the sensor to answer after a restart of the bus!"], ["state ok"]
    )
    with pytest.raises(SlowPatternError):
        accept_suggestions(observations, wizard.PatternOptions(works=r"^state (\w+ ?)+$"))
