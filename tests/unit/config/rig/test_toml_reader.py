"""TOML documents are read strictly, and what is wrong is named with file, key and what is allowed."""

from __future__ import annotations

from fractions import Fraction
from pathlib import Path

import pytest
from brownout.config.campaign.file import read_campaign
from brownout.config.rig.file import read_rig
from brownout.errors import UsageError
from brownout.protocols.skeleton import create_starter_protocol
from brownout.util import resources
from brownout.util.toml_reader import MAX_DOCUMENT_BYTES, TomlTable, parse_duration, parse_seed, parse_toml, read_toml
from hypothesis import given
from hypothesis import strategies as st


def parse_table(text: str) -> TomlTable:
    return TomlTable(parse_toml(text.encode(), "x.toml"), "x.toml")


def test_unreadable_path_error_names_cause(tmp_path: Path) -> None:
    for path, expected_error in (
        (tmp_path / "none.toml", "no such file"),
        (tmp_path, "is a folder"),
        (Path("/dev/zero"), "not a regular file"),
        (Path("a\0b.toml"), "cannot be read"),
        (Path("x" * 5000), "cannot be read"),
    ):
        with pytest.raises(UsageError, match=expected_error):
            read_toml(path)


def test_invalid_encoding_or_toml_error_gives_position(tmp_path: Path) -> None:
    path = tmp_path / "c.toml"
    path.write_bytes(b"\x7fELF\x02\x01\x00\xff\xfe")
    with pytest.raises(UsageError, match=r"c\.toml: not a text file \(byte 7 is not UTF-8\)"):
        read_toml(path)
    path.write_text("[campaign\nname = 1")
    with pytest.raises(UsageError, match=r"c\.toml: not valid TOML: .*line 1"):
        read_toml(path)
    path.write_bytes(b"#" * (MAX_DOCUMENT_BYTES + 1))
    with pytest.raises(UsageError, match="larger than"):
        read_toml(path)


@pytest.mark.parametrize("text", ["x = " + "[" * 20_000, "x = " + "9" * 5_000, "x = " + "{a=" * 5_000])
def test_pathological_toml_is_rejected(text: str) -> None:
    with pytest.raises(UsageError):
        parse_toml(text.encode(), "x.toml")


@given(st.binary(max_size=200))
def test_arbitrary_bytes_parse_or_raise_usage_error(data: bytes) -> None:
    try:
        parse_toml(data, "x.toml")
    except UsageError as error:
        assert str(error).startswith("x.toml: ")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("duraton_s = 1", "x.toml: duraton_s: unknown key (did you mean 'duration_s'?); allowed: duration_s, kind"),
        ("kind = 'a'", "x.toml: duration_s: is missing; allowed: a number of seconds from 0 to 60"),
        ("duration_s = -3", "x.toml: duration_s: -3; allowed: a number of seconds from 0 to 60"),
        ("duration_s = 'soon'", "x.toml: duration_s: 'soon' is not a time; allowed: a number of seconds from 0 to 60"),
        ("duration_s = '2m'", "x.toml: duration_s: 120; allowed: a number of seconds from 0 to 60"),
        ("duration_s = true", "x.toml: duration_s: True is a boolean; allowed: a number of seconds from 0 to 60"),
        ("duration_s = nan", "x.toml: duration_s: nan; allowed: a number of seconds from 0 to 60"),
        ("duration_s = 1979-05-27", "datetime.date(1979, 5, 27) is date; allowed: a number of seconds from 0 to 60"),
        ("duration_s = 1\nkind = 'ct'", "x.toml: kind: unknown kind 'ct' (did you mean 'cut'?); allowed: cut, split"),
    ],
)
def test_errors_name_file_key_and_allowed_values(text: str, message: str) -> None:
    table = parse_table(text)
    with pytest.raises(UsageError) as raised:
        table.reject_unknown_keys("duration_s", "kind")
        table.get_seconds("duration_s", 0, 60)
        table.get_choice("kind", ("cut", "split"))
    assert message in str(raised.value)


def test_errors_name_nested_key_paths() -> None:
    table = parse_table("[[fault]]\nselect = ['b1', 'b1']\n[[fault]]\nevery_s = [2, 1]\ngroups = [['a'], ['a']]")
    first, second = table.get_table_array("fault")
    for call, expected_error in (
        (lambda: first.get_text_list("select"), "fault[0].select[1]: 'b1' appears twice"),
        (lambda: second.get_interval("every_s", 0, 9), "fault[1].every_s: [2, 1] is the wrong way round"),
        (lambda: second.get_board_groups("groups"), "fault[1].groups[1]: 'a' appears twice"),
        (lambda: table.get_table("fault"), "fault: [{'select': ['b1', 'b1']}"),
    ):
        with pytest.raises(UsageError) as raised:
            call()
        assert expected_error in str(raised.value)


def test_seed_must_be_decimal_integer_in_range() -> None:
    assert parse_seed("0") == 0
    assert parse_seed(str(2**63 - 1)) == 2**63 - 1
    for invalid_seed in ("", "-1", "1.5", "one", "1_0", " 1", "٣", str(2**63), "9" * 5000, "0x10"):
        with pytest.raises(UsageError, match="allowed: an integer"):
            parse_seed(invalid_seed)


def test_byte_order_mark_is_ignored(tmp_path: Path) -> None:
    """Of a campaign, the protocol and the check beside it, and a rig: Windows begins what it saves with one."""
    files = create_starter_protocol("marked", tmp_path / "marked")
    rig = tmp_path / "marked" / "rig.toml"
    rig.write_text((resources.rigs_directory() / "sim.toml").read_text(encoding="utf-8"), encoding="utf-8")
    (campaign,) = (path for path in files if path.suffix == ".toml")
    before = read_campaign(campaign), read_rig(rig)
    for path in (*files, rig):
        path.write_text(path.read_text(encoding="utf-8"), encoding="utf-8-sig")
    assert (read_campaign(campaign), read_rig(rig)) == before
    assert "marked.py" in before[0].sources


# Times.

MS_PER_UNIT = {"ms": 1, "s": 1000, "m": 60_000, "min": 60_000, "h": 3_600_000}


@given(st.integers(0, 10**9), st.integers(0, 3), st.sampled_from(sorted(MS_PER_UNIT)))
def test_durations_convert_exactly_between_units(digits: int, decimals: int, unit: str) -> None:
    """On the command line, in a file, as text or as the number that it stands for; without an error of rounding."""
    text = f"{digits / 10**decimals:.{decimals}f}"
    exact = Fraction(digits * MS_PER_UNIT[unit], 10**decimals)
    exact_ms, exact_s = float(exact), float(exact / 1000)
    assert parse_duration(f"{text}{unit}", "ms") == exact_ms
    assert parse_duration(f"{text} {unit}") == exact_s
    assert parse_duration(text, unit) == float(text)
    table = parse_table(f'for_s = "{text}{unit}"\nlatency_ms = "{text}{unit}"\nevery_s = ["{text}{unit}", 1e99]')
    assert table.get_seconds("for_s", 0, 1e99) == exact_s
    assert table.get_number("latency_ms", 0, 1e99) == exact_ms
    assert table.get_interval("every_s", 0, 1e99) == (exact_s, 1e99)
    if exact_ms.is_integer():
        assert table.get_integer("latency_ms", 0, 10**18) == exact_ms
    else:
        with pytest.raises(UsageError, match="is a number"):
            table.get_integer("latency_ms", 0, 10**18)


@pytest.mark.rest
@given(st.text(max_size=12))
def test_arbitrary_duration_parses_or_raises_value_error(text: str) -> None:
    try:
        assert parse_duration(text) >= 0
    except ValueError as error:
        assert "such as 500ms, 90s" in str(error)


@pytest.mark.parametrize("text", ["", "s", "-1s", "1e3", "nan", "1:30", "٣s", "1 year", "1.s", "5S"])
def test_invalid_duration_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="is not a time"):
        parse_duration(text)


def test_only_duration_keys_accept_text() -> None:
    for key in ("operations_per_s", "bytes_per_s", "percent", "voters"):
        with pytest.raises(UsageError, match="is text"):
            parse_table(f"{key} = '5s'").get_number(key, 0, 60)
