"""The tables by which a campaign describes an application: `observe`, `requests` and `values`."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest
from brownout import UsageError, load_rig, plan, read_campaign
from brownout.config.campaign.request_forms import fill_request_text
from brownout.config.campaign.settings import load_campaign_with_settings, split_key
from brownout.config.campaign.toml_format import format_campaign
from brownout.config.campaign.under_test import UnderTest
from brownout.subjects.own_firmware.lab import require_rig_support
from brownout.subjects.own_firmware.lab.lab_needs import describe_project
from drawn_applications import FOLDER, load_application
from small_applications import SETTING_REQUESTS, write_application

OK = "ok = { line = '^{request} ok' }"


@pytest.mark.parametrize("is_compact", [False, True])
@pytest.mark.parametrize("name", ["shop", "tally", "valves"])
def test_campaign_is_written_and_stored_as_it_was_read(tmp_path, name, is_compact):
    load = {"workload__operations_per_s": 20, "workload__spare_clients": 128} if name == "shop" else {}
    campaign = load_application(name, **load)
    (tmp_path / "valve_rules.py").write_text((FOLDER / "valve_rules.py").read_text())
    (tmp_path / "copy.toml").write_text(format_campaign(campaign, is_compact=is_compact))
    assert replace(read_campaign(tmp_path / "copy.toml"), source=campaign.source) == campaign
    run_plan = plan(campaign, load_rig("sim"), 1)
    assert UnderTest.from_json(run_plan.to_document()["under_test"]) == run_plan.under_test


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ("observe.a = { pin = 1, line = '(?P<value>.)' }", "observe.a: 2 sources"),
        ("observe.a = { line = 'on' }", "observe.a.line"),
        ("observe.a = { expression = 'x', inverted = true }", "only a pin has a level"),
        ("observe.a = { topic = 'shed/valve' }", "the same for all boards"),
        ("observe.a = 26", "observe.a"),
        ("observe.a = { pin = 1, boards = ['b7'] }", "observe.a.boards: unknown board 'b7'"),
        (f"requests.go = {{ text = 'go', {OK} }}", "a text with {request}"),
        ("requests.go = { text = '{request}', ok = { line = 'ok' } }", "a late answer could be taken"),
        ("requests.go = { text = '{request}' }", "requests.go.ok"),
        ("requests.go = { text = '{request}', ok = { line = '({request}' } }", "requests.go.ok.line"),
        (f"requests.go = {{ text = '{{request}}', {OK}, needs = 'most' }}", "requests.go.needs"),
        (f"requests.go = {{ text = '{{request}}', {OK}, boards = ['b7'] }}", "unknown board 'b7'"),
        (f"requests.put = {{ text = '{{request}}', {OK} }}", "the value of `put` is not sent"),
        (f"requests.get = {{ text = '{{request}}', {OK} }}", "the result of `get` is not read"),
        (SETTING_REQUESTS + "[workload]\nmodel = 'counter'", "none of its operations: add, read"),
        (SETTING_REQUESTS + "[workload]\nmix = { cas = 1 }", "workload.mix"),
        ("[workload]\nmodel = 'register'", "beside [under_test.requests]"),
        ("values.period_s = 5", "no entry of `files` has {period_s}"),
        ("values.board = 5", "a word other than board"),
    ],
)
def test_wrong_table_is_refused_with_its_place(tmp_path, keys, message):
    with pytest.raises(UsageError, match=re.escape(message)):
        plan(read_campaign(write_application(tmp_path, "", keys)), load_rig("sim"), 1)


def test_rule_without_observations_is_refused(tmp_path):
    campaign = read_campaign(write_application(tmp_path, "", "", rules="def always(boards):\n    assert boards\n"))
    with pytest.raises(UsageError, match="neither `observe` nor `state`"):
        plan(campaign, load_rig("sim"), 1)


def test_only_the_named_placeholders_are_replaced():
    values = {"request": "17", "key": "{value}", "value": "a.b"}
    assert fill_request_text('{"id": {request}, "{key}": {count}}', values) == '{"id": 17, "{value}": {count}}'
    assert fill_request_text(r"\d{3} {value}", values, re.escape) == r"\d{3} a\.b"


def test_real_boards_need_consent_for_a_topic_and_have_no_pins(tmp_path):
    rig_file = tmp_path / "rig.toml"
    rig_file.write_text('[rig]\nname = "qemu"\nrung = "virtual"\n[virtual]\nrun = "true"\n')
    rig = load_rig(str(rig_file))
    suggested = load_application("shop", under_test__suggested_topics=["shop/{board}/ask"])
    for campaign, message in (
        (suggested, "sends commands on shop/"),
        (load_application("valves"), "print it, and use `line"),
    ):
        with pytest.raises(UsageError, match=message):
            require_rig_support(plan(campaign, rig, 1), rig, trust_switches=False)


def test_set_varies_one_value_of_a_file():
    settings = ["under_test.values.flawed=true", """under_test.files."a.b=c.py"='FLAWED = {flawed}'"""]
    under_test = load_campaign_with_settings(str(FOLDER / "tally.toml"), settings).under_test
    files = describe_project(under_test, ["b1"])["files"]
    assert files == {"settings.json": '{"flawed": true}', "a.b=c.py": "FLAWED = True"}


@pytest.mark.parametrize(
    ("key", "names"),
    [
        ("fault[0].for_s", ["fault", "0", "for_s"]),
        ('under_test.files."site.json"', ["under_test", "files", "site.json"]),
        ("under_test.files.'a[1].py'.b1", ["under_test", "files", "a[1].py", "b1"]),
        (r'a . "b\"c"', ["a", 'b"c']),
    ],
)
def test_quoted_part_of_a_key_is_one_name(key, names):
    assert split_key(key) == names
