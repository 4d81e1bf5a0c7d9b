"""`brownout new outage` offers lines that come again, with expressions that go on fitting them."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from brownout import load_campaign
from brownout.errors import UsageError
from brownout.outage import begin
from brownout.outage.begin import patterns


@pytest.mark.parametrize(
    "form",
    [
        "I ({0}) gate4: {0}.5 C at sensor #{0}",
        "[00:00:07.000,000] <inf> app: buffer at 0x{0:08x}",
        '{{"id": "{0:08x}", "t": {0}.0}}',
        "rx {0:02x} {1:02x} {2:02x}",
        "# add a -> b: {0}",
    ],
)
def test_a_line_with_other_numbers_is_one_line(form: str) -> None:
    lines = [form.format(number * 7 + 3, number * 11 % 256, number * 101 % 256) for number in range(400)]
    heard = {"b1": [(number * 0.3, line) for number, line in enumerate(lines[:12])], "b2": []}
    (pattern,) = patterns(heard)
    assert pattern.every_s == 0.3
    assert all(re.search(pattern.expression, line) for line in lines)
    assert not re.search(pattern.expression, "boot")


def test_words_stay_words() -> None:
    heard = {"b1": [(at_s / 2, f"{word} {at_s}") for at_s in range(8) for word in ("add", "bad")]}
    assert {pattern.expression for pattern in patterns(heard)} == {"^add -?[0-9.]+", "^bad -?[0-9.]+"}


@pytest.mark.parametrize(
    ("line", "key", "value"),
    [
        ("saved count %d", "count", "5"),
        ("I (350) store: saved site_id=%d ok", "site_id", "5"),
        ("[store] hours: %d.5 h", "hours", "5.5"),
        ("saved mask=0x%04x", "mask", "0x0005"),
    ],
)
def test_a_line_that_is_chosen_says_what_is_stored(line: str, key: str, value: str, tmp_path: Path) -> None:
    heard = {"b1": [(number / 2, line % number) for number in range(12)]}
    (shown,) = begin.patterns(heard)
    under_test = begin.by_line(shown.expression, shown.every_s, promised=shown.expression)
    file = tmp_path / "outage.toml"
    file.write_text(begin.text_for(begin.campaign_for(under_test, 1), str(file), "rig.toml"))
    campaign = load_campaign(str(file))
    assert campaign.under_test is not None
    found = re.search(campaign.under_test.promised, line % 5)
    assert found is not None
    assert (found["key"], found["value"]) == (key, value)


def test_an_expression_that_names_nothing_is_refused_before_a_file_is_written() -> None:
    with pytest.raises(UsageError, match="does not say what is stored"):
        begin.by_line("^sent", 1.0, promised="^settings saved$")
