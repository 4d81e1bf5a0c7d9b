"""Applications that serve clients, against truths that are known beforehand."""

from __future__ import annotations

import shutil
from collections import Counter
from random import Random

import pytest
from brownout import read_campaign
from brownout.config.campaign.toml_format import format_campaign
from cli_runner import run_brownout_json
from drawn_applications import (
    FOLDER,
    TURNS,
    draw_campaign,
    has_flaw_come_into_play,
    list_objections,
    load_application,
    simulate_campaign,
)
from small_applications import SETTING, SETTING_REQUESTS, find_check, simulate_application

pytestmark = pytest.mark.rest
SHARED_CHECKS = ("durability", "linearizability", "examination", "liveness", "majority", "faults")


# Drawn campaigns.


@pytest.mark.long
@pytest.mark.minutes
@pytest.mark.timeout(3600)
def test_sound_applications_are_not_accused_and_seldom_unknown():
    documents = {seed: simulate_campaign(draw_campaign(seed), seed)[1] for seed in range(200)}
    counts = Counter(document["verdict"] for document in documents.values())
    objections = {seed: list_objections(document) for seed, document in documents.items()}
    assert not counts["invalid"] and counts["unknown"] <= 10, {
        seed: texts for seed, texts in objections.items() if texts
    }


@pytest.mark.long
@pytest.mark.minutes
@pytest.mark.timeout(3600)
def test_flaw_that_came_into_play_is_never_valid():
    counts = Counter()
    for seed in range(200):
        history, document = simulate_campaign(draw_campaign(seed, is_flawed=True), seed)
        if has_flaw_come_into_play(history):
            counts[TURNS[seed % len(TURNS)]] += 1
            assert document["verdict"] != "valid", seed
    assert all(counts[name] >= 20 for name in TURNS)


@pytest.mark.parametrize("seed", [0, 1])
@pytest.mark.parametrize("is_flawed", [False, True])
def test_first_drawn_campaigns_get_their_verdicts(seed, is_flawed):
    history, document = simulate_campaign(draw_campaign(seed, is_flawed=is_flawed), seed)
    assert has_flaw_come_into_play(history) == is_flawed
    assert document["verdict"] == ("invalid" if is_flawed else "valid"), list_objections(document)


@pytest.mark.system
@pytest.mark.long
@pytest.mark.parametrize("seed", [5, 6, 12])
@pytest.mark.parametrize("is_flawed", [False, True])
def test_drawn_campaigns_on_virtual_boards(tmp_path, seed, is_flawed):
    shutil.copy(FOLDER / "valve_rules.py", tmp_path)
    (tmp_path / "drawn.toml").write_text(format_campaign(draw_campaign(seed, is_flawed=is_flawed)))
    # The search would find a flaw in the simulator, and no board would start.
    document = run_brownout_json(tmp_path, "run", "drawn.toml", "--rig", "virtual", "--seed", str(seed), "--no-search")
    has_flaw = any("flaw:" in log.read_text() for log in tmp_path.glob("runs/*/serial/*.log"))
    assert document["verdict"] != ("valid" if has_flaw else "invalid"), list_objections(document)


# The same register as a protocol and as an application.


def simulate_both(folder, faults, *, flawed=False, stall_ms=0, seed=1):
    """Returns the two verdicts."""
    source = (FOLDER / "shop" / "register.py").read_text() + (FOLDER / "register_shell.py").read_text()
    (folder / "shop.py").write_text(source)
    tables = "".join("[[fault]]\n" + "".join(f"{key} = {value!r}\n" for key, value in one.items()) for one in faults)
    duration_s = max(fault["at_s"] + fault["for_s"] for fault in faults) + stall_ms / 1000 + 3
    (folder / "protocol.toml").write_text(f"""
        campaign = {{ name = "shop", duration_s = {duration_s}, voters = 3, protocols = ["shop.py"] }}
        workload = {{ model = "register", operations_per_s = 4, further_round = false, quiet_heals = 0 }}
        protocol.shop = {{ flawed = {int(flawed)}, stall_ms = {stall_ms} }}
        {tables}""")
    application = load_application(
        "shop",
        {"fault": faults},
        campaign__duration_s=duration_s,
        workload__further_round=False,
        workload__quiet_heals=0,
        under_test__back_within_s=3,
        under_test__values__flawed=flawed,
        under_test__values__stall_ms=stall_ms,
    )
    return [simulate_campaign(campaign, seed)[1] for campaign in (read_campaign(folder / "protocol.toml"), application)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("for_s", "flaw", "broken_check"),
    [(12, {}, ""), (1, {"flawed": True}, "linearizability"), (1, {"stall_ms": 14_000}, "liveness")],
)
def test_register_gets_the_same_verdicts_both_ways(tmp_path, for_s, flaw, broken_check):
    documents = simulate_both(tmp_path, [{"kind": "cut", "select": ["b2"], "at_s": 2, "for_s": for_s}], **flaw)
    protocol, application = (
        {name: (check["verdict"], check["tested"]) for name in SHARED_CHECKS if (check := find_check(one, name))}
        for one in documents
    )
    assert protocol == application
    assert [one["verdict"] for one in documents] == ["invalid" if broken_check else "valid"] * 2
    assert not broken_check or application[broken_check][0] == "invalid"


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_planted_downtime_is_measured_within_its_error(tmp_path, seed):
    stall_ms = Random(seed).randint(1500, 7000)
    faults = [{"kind": "cut", "select": ["b2"], "at_s": 2, "for_s": 1}]
    for document in simulate_both(tmp_path, faults, stall_ms=stall_ms, seed=seed):
        downtime = document["metrics"]["faults"][0]["parts"]["downtime of put/get"]
        assert abs(downtime["ms"] - stall_ms) <= downtime["error_ms"] < 1500, document["campaign"]


@pytest.mark.long
def test_each_kind_of_fault_is_healed_in_quiet_and_under_load():
    split = {"kind": "split", "shape": "majority-minority", "at_s": 2, "for_s": 3}
    history, document = simulate_campaign(load_application("shop", {"fault": [split]}))
    heals = [record for record in history.faults if record.stage == "healed"]
    assert sorted("quiet_from_ns" in record.evidence for record in heals) == [False, True]
    for heal in heals:
        requests = [one for one in history.operations if 0 < one.invoked_ns - heal.at_ns < 1e9]
        assert bool(requests) != ("quiet_from_ns" in heal.evidence)
    assert document["verdict"] == "valid"


# Requests and answers.


def simulate_setting(folder, more="", keys=SETTING_REQUESTS, **options):
    return simulate_application(folder, SETTING.format(more=more), keys, **options)


def test_default_value_and_a_single_key_are_no_violation(tmp_path):
    history, document = simulate_setting(tmp_path)
    assert {operation.operation for operation in history.operations} == {"put", "get"}
    assert document["verdict"] == "valid" and find_check(document, "linearizability")["tested"]


SHOW_EACH_SECOND = """if not shown_ms or time.ticks_ms() - shown_ms > 1000:
        shown_ms = time.ticks_ms()
        print("alive", value)"""


@pytest.mark.parametrize("is_lost", [False, pytest.param(True, marks=pytest.mark.long)])
def test_write_that_was_not_yet_shown_is_no_lost_state(tmp_path, is_lost):
    more = "shown_ms = 0" + "\nvalue = 'default'" * is_lost
    source = SETTING.format(more=more).replace('print("alive")', SHOW_EACH_SECOND)
    keys = SETTING_REQUESTS + "state = { line = '^alive (?P<value>.+)', lasts = true }"
    writes = "".join(
        f'[[operation]]\nat_s = {at_s}\noperation = "put"\nkey = "k"\nvalue = "{at_s}"\n' for at_s in (0.3, 1.9)
    )
    _history, document = simulate_application(tmp_path, source, keys, checks=writes, duration_s=8)
    assert (find_check(document, "agreement")["verdict"] == "invalid") == is_lost


DEAF_AFTER_BOOT = """
until_ms, plain_serve = time.ticks_ms() + ({seconds} * 1000 if "value" in os.listdir() else 0), serve
def serve(*words):
    if time.ticks_ms() >= until_ms:
        plain_serve(*words)
"""


@pytest.mark.parametrize(("seconds", "verdict"), [(7, "valid"), pytest.param(99, "invalid", marks=pytest.mark.long)])
def test_board_owes_no_answer_before_its_time_to_come_back(tmp_path, seconds, verdict):
    more, checks = DEAF_AFTER_BOOT.format(seconds=seconds), "progress_within_s = 3"
    _history, document = simulate_setting(tmp_path, more, checks=checks)
    assert (document["verdict"], find_check(document, "liveness")["verdict"]) == (verdict, verdict)


FIRST_COPY_IS_LOST = """
seen, plain_serve = set(), serve
def serve(request, *words):
    print("got", request, *words)
    if request in seen or int(request) % 3:
        plain_serve(request, *words)
    seen.add(request)
"""


@pytest.mark.parametrize("again", [False, True])
def test_write_is_repeated_only_if_the_campaign_allows_it(tmp_path, again):
    keys = SETTING_REQUESTS.replace("put = {", f"put = {{ again = {str(again).lower()},")
    history, _document = simulate_setting(tmp_path, FIRST_COPY_IS_LOST, keys)
    lines = Counter(one.fields["text"] for one in history.events if one.fields.get("text", "").startswith("got "))
    repeated_verbs = {line.split()[2] for line, count in lines.items() if count > 1}
    assert repeated_verbs == ({"get", "set"} if again else {"get"})
    assert len({line.split()[1] for line in lines}) == len(lines)
    assert again or any(one.operation == "put" and one.outcome == "info" for one in history.operations)


SWAP = """
plain_serve = serve
def serve(request, verb, new=None, expected=None):
    if int(request) % 5 == 0:
        print(request, "is busy")
    elif verb == "swap" and expected != value:
        print(request, "is not", expected)
    else:
        plain_serve(request, "set" if new else verb, new)
"""
SWAP_REQUEST = """requests.cas = { text = '{request} swap {value} {expected}', ok = { line = '^{request} is' }, \
mismatch = { line = '^{request} is not {expected}$' } }
"""


def test_busy_and_mismatch_have_changed_nothing(tmp_path):
    keys = (SETTING_REQUESTS + SWAP_REQUEST).replace("ok = {", "busy = { line = '^{request} is busy$' }, ok = {")
    history, document = simulate_setting(tmp_path, SWAP, keys, duration_s=12)
    outcomes = {(one.status, str(one.outcome)) for one in history.operations if one.operation == "cas"}
    assert outcomes >= {("ok", "ok"), ("mismatch", "fail"), ("busy", "fail")}
    assert not list_objections(document)


def test_operations_of_any_name_go_only_to_their_boards(tmp_path):
    keys = """requests.reset = { text = '{request} set 0', ok = { line = '^{request} is' }, boards = ["b2"] }
        requests.look = { text = '{request} get', ok = { line = '^{request} is' }, needs = "none" }"""
    history, document = simulate_setting(tmp_path, keys=keys, boards=3)
    asked = {(one.operation, board) for one in history.operations for board in one.tried}
    assert asked == {("app_reset", "b2"), ("look", "b1"), ("look", "b2"), ("look", "b3")}
    assert not list_objections(document)


@pytest.mark.long
def test_slow_application_is_not_buried_by_the_default_load(tmp_path):
    more = "plain_serve = serve\ndef serve(*words):\n    time.sleep(0.25)\n    plain_serve(*words)\n"
    faults = '{ kind = "pause", at_s = 2, for_s = 6 }, { kind = "cut", at_s = 12, for_s = 1 }'
    _history, document = simulate_setting(tmp_path, more, faults=faults, duration_s=20)
    assert not list_objections(document)
