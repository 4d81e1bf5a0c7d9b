"""The rules for boards that share a state, have a leader or need each other, on histories that are made by hand."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise
from random import Random

import pytest
from brownout.config.campaign.shared_state import StateSign
from brownout.history.types import MqttEventKind
from brownout.output.report.incidents import headline_metrics
from brownout.output.story import tell_story
from brownout.verdicts import check_history
from cluster_script import COLOUR, LIMIT_S, ROLES, ClusterScript
from simulated_mishaps import add_standstills


def miss_a_change(**options):
    """b3 is cut off from 4 s to 12 s, and the others turn blue meanwhile."""
    script = ClusterScript(**{"state": COLOUR, **options}).say(0, "b1 b2 b3", "colour red").split(4, 12, "b1 b2", "b3")
    return script.say(6.2, "b1", "colour blue").say(6.24, "b2", "colour blue")


def test_board_that_is_left_behind_is_told_as_a_story():
    history = miss_a_change().history()
    story = tell_story(check_history(history), history)
    assert story.headline == 'b3 still shows "red" 5 s after the partition healed (f01); b1 and b2 show "blue"'
    assert [(step.at_s, *step.boards, step.text) for step in story.steps] == [
        (0.0, "b3", 'shows "red"'),
        (4.0, "f01 split began: b1 b2 / b3"),
        (6.2, "b1", 'shows "blue"; b2 follows after 40 ms'),
        (12.0, "f01 split ended"),
        (17.0, "b3", 'still shows "red"'),
    ]


@pytest.mark.parametrize(("caught_up_s", "status"), [(12.1, "valid"), (16.9, "valid"), (17.1, "invalid")])
def test_limit_counts_from_the_heal(caught_up_s, status):
    assert miss_a_change().say(caught_up_s, "b3", "colour blue").judge()[0] == status


@pytest.mark.parametrize("name", ["agreement", "one leader"])
@pytest.mark.parametrize(("settled_s", "verdict"), [(18.9, "valid"), (19.1, "invalid")])
def test_limit_goes_on_after_a_mishap(name, settled_s, verdict):
    script = miss_a_change(**ROLES).say(0.5, "b3", "leading").say(6, "b1", "leading")
    history = add_standstills(script.say(settled_s, "b3", "colour blue", "following").history(), (15, 17))
    assert next(check for check in check_history(history)["checks"] if check["name"] == name)["verdict"] == verdict


def test_report_and_live_page_headline_the_figures():
    checks = check_history(miss_a_change().say(12.5, "b3", "colour blue").history())["checks"]
    headlines = {headline["words"]: headline["value"] for headline in headline_metrics(checks)}
    assert [headlines[f"longest {name}"] for name in ("spread", "catch-up", "difference")] == [
        "6.30 s",
        "500 ms",
        "500 ms",
    ]


def test_later_change_does_not_hide_a_difference():
    assert miss_a_change().say(20, "b1 b2 b3", "colour green").judge()[0] == "invalid"


def test_boards_on_one_side_must_agree_during_the_partition():
    script = ClusterScript(state=COLOUR).say(0, "b1 b2 b3", "colour red").split(4, 20, "b1 b2", "b3")
    status, detail = script.say(6, "b1", "colour blue").say(20.1, "b2 b3", "colour blue").judge()
    assert (status, detail) == ("invalid", 'b2 still shows "red" after 5 s in reach of b1, from 6.0 s; b1 shows "blue"')


def test_those_who_ignore_an_update_are_behind_even_if_they_are_more():
    script = ClusterScript(state=COLOUR).say(0, "b1 b2 b3", "colour red").split(4, 8, "b1", "b2 b3")
    assert script.say(5, "b1", "colour blue").judge()[1].startswith('b2 still shows "red"')


def test_state_that_changes_only_between_faults_is_not_tested():
    script = ClusterScript(state=COLOUR).say(0, "b1 b2 b3", "colour red").say(2, "b1 b2 b3", "colour blue")
    document = check_history(script.split(4, 12, "b1 b2", "b3").history())
    assert "never changed during a fault" in script.judge()[1]
    assert next(row["result"] for row in document["outages"] if row["outage"] == "split") == "unknown"
    (doubt,) = (check for check in document["checks"] if check["verdict"] == "unknown")
    assert "`inputs`" in doubt["remedy"]


def judge_record_of_search(script):
    history = script.history()
    limits = {**history.manifest["checks"], "allow_idle_faults": True}
    return check_history(replace(history, manifest={**history.manifest, "checks": limits}))["verdict"]


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize(("changed_boards", "verdict"), [("b1 b2 b3", "valid"), ("b1 b2", "invalid"), ("", "unknown")])
def test_record_of_a_search_is_judged_by_changes_that_meet_no_fault(seed, changed_boards, verdict):
    random = Random(seed)
    script = ClusterScript(state=COLOUR, on_time=True).say(0, "b1 b2 b3", "colour red")
    for board in changed_boards.split():
        script.say(random.uniform(2, 4), board, "colour blue")
    assert judge_record_of_search(script) == verdict


def test_boards_without_a_state_pass_by_working_through_a_partition():
    assert ClusterScript().split(4, 12, "b1 b2", "b3").judge("comes back")[0] == "valid"


def test_run_that_ends_too_soon_is_unknown():
    assert miss_a_change(duration_s=15).judge()[0] == "unknown"


@pytest.mark.parametrize(("stuck_s", "status"), [(99, "valid"), (20, "invalid")])
def test_counter_may_be_followed_late_but_not_get_stuck(stuck_s, status):
    script = ClusterScript(state=COLOUR).split(4, 8, "b1", "b2 b3").repeat("b1", lambda at_s: f"colour {at_s * 2:.0f}")
    script.repeat("b2 b3", lambda at_s: f"colour {min(at_s, stuck_s) * 2 - 3.5:.0f}", from_s=1.75)
    assert script.judge()[0] == status


@pytest.mark.repeats(keep=35)
@pytest.mark.rest
@pytest.mark.parametrize("seed", [*range(60), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(60, 600))])
def test_changing_states_are_judged_as_by_a_plain_model(seed):
    """b1 steps through values. The model: b2 is sound if it shows b1's very step, at most the limit later."""
    random = Random(seed)
    value_count, step_s = random.choice([2, 2, 3, 6, 1000]), random.choice([0.5, 1.0, 2.0, 3.0])
    habit = random.choice(["follows", "lags", "sticks", "shifts"])
    lag_s = random.uniform(0.3, 3.0) if habit == "lags" else random.uniform(0.01, 0.06)
    shift = random.randrange(1, value_count) if value_count < 10 else random.randrange(14, 30)

    def step_of_b2(at_s):
        step = max(0, int((at_s - lag_s) / step_s))
        if at_s < 10 or (at_s > 14 and habit in ("follows", "lags")):
            return step
        return step - shift if at_s > 14 and habit == "shifts" else int((10 - lag_s) / step_s)

    script = ClusterScript(50, 2, state=COLOUR).split(10, 14, "b1", "b2").say(0, "b1 b2", "colour 0")
    times_s = [tick / 100 for tick in range(5000)]
    for board, step_at in (("b1", lambda at_s: int(at_s / step_s)), ("b2", step_of_b2)):
        for before_s, at_s in pairwise(times_s):
            if (step_at(at_s) - step_at(before_s)) % value_count:
                script.say(at_s, board, f"colour {step_at(at_s) % value_count}")
    check = next(one for one in check_history(script.history())["checks"] if one["name"] == "agreement")
    is_sound = habit in ("follows", "lags")
    assert check["verdict"] == ("valid" if is_sound else "invalid"), (habit, value_count, step_s, lag_s, shift)
    assert (check["metrics"]["longest_difference"]["ms"] <= LIMIT_S * 1000) == is_sound
    assert not is_sound or check["metrics"]["longest_catch_up"]["ms"] <= LIMIT_S * 1000


@pytest.mark.parametrize(
    ("one", "other", "status"),
    [
        ("{1, 24}", "{24, 1}", "valid"),
        ('{"a": true, "b": [{"x": 1, "y": 2}]}', '{"b":[{"y":2,"x":1}],"a":true}', "valid"),
        ("{'a': [1, 2]}", "{'a': [2, 1]}", "invalid"),
        ("{1, 2", "{2, 1", "invalid"),
    ],
)
def test_sets_and_dictionaries_are_compared_as_values(one, other, status):
    script = ClusterScript(board_count=2, state=StateSign(line="^has (?P<value>.+)")).say(0, "b1 b2", "has {}")
    assert script.split(4, 8, "b1", "b2").say(5, "b1", f"has {one}").say(9, "b2", f"has {other}").judge()[0] == status


@pytest.mark.parametrize("lasts", [False, True])
@pytest.mark.parametrize(("winner", "has_input"), [("off", False), ("off", True), ("red", False)])
def test_value_that_is_lost_at_a_restart_is_named_or_forbidden(lasts, winner, has_input):
    script = ClusterScript(board_count=2, state=replace(COLOUR, lasts=lasts)).say(0, "b1 b2", "colour off")
    script.say(2, "b1 b2", "colour red").cut(4, 6, "b2").say(6.2, "b2", "colour off").say(
        7, "b1 b2", f"colour {winner}"
    )
    if has_input:
        script.do(6.9, lambda: script.script.observer.record_input("b1", "a press", 0))
    document, is_lost = check_history(script.history()), winner == "off" and not has_input
    status_with_lasts = "invalid" if is_lost else "unknown" if has_input else "valid"
    assert script.judge()[0] == (status_with_lasts if lasts else "valid")
    assert ('agreed on "red"' in "".join(document.get("notes", ()))) == (is_lost and not lasts)


@pytest.mark.parametrize(
    ("has_input", "shown_s", "texts", "status"),
    [
        pytest.param(True, 10.2, ["red", "dim in hall"], "valid", id="kept"),
        pytest.param(True, 10.2, ["off", "dim in hall"], "invalid", id="lost"),
        pytest.param(True, 10.2, ["red"], "unknown", id="one key is not shown again"),
        pytest.param(True, 14.0, ["red", "dim in hall"], "unknown", id="each boot shows the default late"),
        pytest.param(False, 10.2, ["red", "dim in hall"], "unknown", id="nothing has set it"),
    ],
)
def test_value_can_last_although_no_default_is_shown(has_input, shown_s, texts, status):
    script = ClusterScript(board_count=2, state=replace(COLOUR, lasts=True))
    if has_input:
        script.do(3.9, lambda: script.script.observer.record_input("b1", "a press", 0))
    script.say(4, "b1 b2", "colour red").say(4, "b1 b2", "colour dim in hall").cut(8, 10, "b1").cut(8, 10, "b2")
    for text in texts:
        script.say(shown_s, "b1 b2", f"colour {text}")
    assert script.judge()[0] == status


def test_board_that_reports_rarely_gets_the_time_until_its_next_report():
    script = ClusterScript(40, state=COLOUR).split(4, 12.1, "b1 b2", "b3")
    script.repeat("b1 b2", lambda at_s: "colour blue" if at_s > 5 else "colour red", period_s=6)
    assert script.repeat("b3", lambda at_s: "colour blue" if at_s > 13 else "colour red", 6).judge()[0] == "valid"


def test_missing_key_is_a_lost_update():
    script = miss_a_change().say(12.5, "b3", "colour blue").say(7, "b1 b2", "colour green in hall")
    assert script.judge()[1].startswith("b3 still shows nothing for hall 5 s after the partition healed")


def test_board_that_shows_nothing_after_its_boot_is_not_blamed():
    script = ClusterScript(state=COLOUR).say(0, "b1 b2 b3", "colour red").cut(4, 6, "b3")
    status, detail = script.judge()
    assert status == "unknown" and "has not shown that since its boot" in detail


def test_board_that_boots_with_its_default_is_the_one_behind():
    script = ClusterScript(board_count=2, state=COLOUR).say(0, "b1 b2", "colour red").cut(4, 6, "b2")
    detail = script.say(6.5, "b2", "colour off").judge()[1]
    assert detail == 'b2 still shows "off" 6 s after the power of b2 returned (f01); b1 shows "red"'


@pytest.mark.parametrize(("boards", "status"), [((), "unknown"), (("b1", "b2"), "valid")])
def test_board_without_a_state_has_to_be_left_out(boards, status):
    script = ClusterScript(state=replace(COLOUR, boards=boards)).say(0, "b1 b2", "colour red").cut(4, 8, "b3")
    assert script.say(5, "b1 b2", "colour blue").judge()[0] == status


def test_lost_console_lines_leave_it_open():
    script = miss_a_change()
    assert script.do(14, lambda: script.script.observer.record_console_gap("b3", 80)).judge()[0] == "unknown"


def test_time_to_agree_begins_when_the_board_has_logged_in_again():
    script = ClusterScript(state=COLOUR, back_within_s=10).say(0, "b1 b2 b3", "colour red")
    observer = script.script.observer
    script.add_fault("isolate", 4, 8, ["b3"]).say(5, "b1 b2", "colour blue").say(18, "b3", "colour blue")
    script.do(4, lambda: observer.record_network_change(["b3"], available=False, reason="isolated"))
    script.do(8, lambda: observer.record_network_change(["b3"], available=True, reason="isolated"))
    login = {"accepted": True, "will_topic": "", "keep_alive_s": 0, "clean": True}
    assert (
        script.do(16, lambda: script.script.report_link_event("b3", MqttEventKind.LOGIN, **login)).judge()[0] == "valid"
    )


@pytest.mark.parametrize(("value", "status"), [("20.4", "valid"), ("20.5", "valid"), ("20.6", "invalid")])
def test_tolerance(value, status):
    script = ClusterScript(state=replace(COLOUR, tolerance=0.5)).say(0, "b1 b2 b3", "colour 10")
    script.split(4, 8, "b1 b2", "b3").say(5, "b1 b2", "colour 20").say(9, "b3", f"colour {value}")
    assert script.judge()[0] == status


@pytest.mark.parametrize(("behind_ms", "status"), [(30, "valid"), (300, "invalid")])
def test_clocks_are_compared_at_the_same_moment(behind_ms, status):
    script = ClusterScript(state=replace(COLOUR, tolerance=50, counts_per_s=1000)).cut(4, 6, "b3")
    script.repeat("b1 b2", lambda at_s: f"colour {at_s * 1000:.0f}", period_s=1)
    script.repeat("b3", lambda at_s: f"colour {at_s * 1000 - behind_ms * (at_s > 4):.0f}", period_s=1, from_s=0.4)
    found, detail = script.judge()
    assert found == status and (status == "valid" or detail.endswith("that is 300 behind b1 and b2"))


def test_topics_with_wildcards_are_keys():
    script = ClusterScript(board_count=2, state=StateSign(topic="lamp/{board}/+", payload=r'"on": (?P<value>\w+)'))
    publish = script.split(4, 8, "b1", "b2").script.observer.on_mqtt_message
    script.do(1, lambda: [publish(f"lamp/{board}/hall", b'{"on": false}') for board in ("b1", "b2")])
    assert (
        script.do(5, lambda: publish("lamp/b1/hall", b'{"on": true}'))
        .judge()[1]
        .startswith('b2 still shows "false" for hall')
    )


@pytest.mark.parametrize(("needs", "status"), [({}, "invalid"), ({"others": ["b1"]}, "valid")])
def test_followers_need_not_agree_without_their_hub(needs, status):
    script = ClusterScript(state=COLOUR, needs=needs).say(0, "b1 b2 b3", "colour red").say(4.01, "b2", "colour blue")
    assert script.cut(4, 14, "b1").say(14.5, "b1 b3", "colour blue").judge()[0] == status


@pytest.mark.parametrize(
    ("needs", "resumed_s", "verdict", "words"),
    [
        ({}, 13, "invalid", 'set `needs = { b2 = ["b1"] }`'),
        ({}, 99, "invalid", "no fault explains that"),
        ({"others": ["b1"]}, 13, "valid", ""),
        ({"others": ["b1"]}, 99, "invalid", "b2 did not work again within 5 s of the return of b1"),
    ],
)
def test_followers_are_excused_only_while_their_hub_is_away(needs, resumed_s, verdict, words):
    script = ClusterScript(board_count=2, works=("line", "^delivered"), needs=needs).cut(4, 12, "b1")
    script.repeat("b1", lambda _at_s: "delivered")
    script.repeat("b2", lambda at_s: "delivered" if at_s < 3.9 or at_s >= resumed_s else None)
    document = check_history(script.history())
    assert document["verdict"] == verdict
    assert next(row["result"] for row in document["outages"] if row["outage"] == "power cut") == verdict
    assert words in script.judge("comes back")[1]
    assert verdict == "valid" or "before the first fault" not in document["first"]["when"]


def elect_on_both_sides(**options):
    script = ClusterScript(**{**ROLES, **options}).say(0.5, "b1", "leading").split(4, 12, "b1", "b2 b3")
    return script.say(6, "b2", "leading")


@pytest.mark.parametrize(("stepped_down_s", "status"), [(16.9, "valid"), (17.1, "invalid")])
def test_two_leaders_after_a_heal(stepped_down_s, status):
    found, detail = elect_on_both_sides().say(stepped_down_s, "b2", "following").judge("one leader")
    assert found == status
    assert status == "valid" or detail == "b1 and b2 both lead 5 s after the partition healed (f01)"


def test_three_leaders_are_one_finding():
    detail = elect_on_both_sides().say(11, "b3", "leading").judge("one leader")[1]
    assert detail.startswith("b1, b2 and b3 all lead") and "more" not in detail


def test_without_follows_only_a_repeated_claim_proves_two_leaders():
    assert elect_on_both_sides(follows=None).judge("one leader")[0] == "unknown"
    for until_s, status in ((13, "valid"), (30, "invalid")):
        script = elect_on_both_sides(follows=None).repeat("b1", lambda _at_s: "leading")
        script.repeat("b2", lambda at_s, until_s=until_s: "leading" if at_s < until_s else None, from_s=6)
        assert script.judge("one leader")[0] == status


def test_line_that_matches_both_roles_is_a_followers():
    script = ClusterScript(leads=StateSign(line="master"), follows=StateSign(line="^following")).split(4, 6, "b1", "b2")
    script.repeat("b1", lambda _at_s: "master").repeat("b2 b3", lambda _at_s: "following the master")
    (check,) = (one for one in check_history(script.history())["checks"] if one["name"] == "one leader")
    assert check["metrics"]["terms"] == 1


def test_group_without_a_leader():
    script = ClusterScript(**ROLES).say(0.5, "b1", "leading").cut(4, 14, "b1").say(15, "b1", "leading")
    assert script.judge("one leader") == ("invalid", "b2 and b3 have no leader 5 s into cut (f01)")


@pytest.mark.parametrize(("majority", "status"), [(False, "invalid"), (True, "valid")])
def test_minority_may_do_without_a_leader(majority, status):
    script = ClusterScript(board_count=5, **{**ROLES, "leads": replace(ROLES["leads"], majority=majority)})
    script.say(0.5, "b4", "leading").split(4, 14, "b1 b2 b3", "b4 b5")
    assert script.say(5, "b4", "following").say(6, "b1", "leading").judge("one leader")[0] == status


def test_failover_is_that_of_the_board_that_still_led():
    script = elect_on_both_sides().say(12.5, "b2", "following").cut(20, 26, "b1").say(21.5, "b3", "leading")
    failover = check_history(script.history())["metrics"]["failover"]
    assert (failover["cuts"], failover["takeover_ms"]["max"]) == (1, 1500)


@pytest.mark.parametrize(
    ("value_count", "step_of_b2", "is_sound"),
    [
        pytest.param(2, lambda at_s: at_s / 1.7, False, id="own pace"),
        pytest.param(3, lambda at_s: -at_s, False, id="backwards"),
        pytest.param(2, lambda at_s: Random(int(at_s + 0.5)).randrange(2), False, id="at random"),
        pytest.param(2, lambda at_s: at_s - 0.5, True, id="lags"),
        pytest.param(3, lambda at_s: at_s // 1.7 * 1.7, True, id="polls"),
    ],
)
def test_values_that_often_coincide_agree_only_if_one_board_follows(value_count, step_of_b2, is_sound):
    script = ClusterScript(50, 2, state=COLOUR).split(2, 4, "b1", "b2").say(0, "b1 b2", "colour 0")
    for board, step_at in (("b1", float), ("b2", step_of_b2)):
        values = [int(step_at(tick / 10)) % value_count for tick in range(500)]
        for tick, (before, value) in enumerate(pairwise(values), 1):
            if value != before:
                script.say(tick / 10, board, f"colour {value}")
    assert script.judge()[0] == ("valid" if is_sound else "unknown")


def draw_changes(random, shape, until_s=90.0):
    """(time, value) of a state that rests at 0 between its pulses, or that keeps stepping through a cycle."""
    changes, at_s = [], 0.0
    while at_s < until_s:
        if shape in ("pulses", "rare pulses"):
            at_s += random.uniform(1, 5) if shape == "pulses" else random.uniform(3, 12)
            changes += [(at_s, 1), (at_s + random.uniform(0.3, 0.6), 0)]
        else:
            at_s += random.uniform(0.3, 1.8)
            changes.append((at_s, (len(changes) + 1) % (2 if shape == "toggles" else 4)))
    return changes


def judge_random_habit(seed):
    """Returns the case, whether b2 listens to b1, and the check's status."""
    random = Random(seed)
    shape = random.choice(["pulses", "rare pulses", "toggles", "cycles"])
    habit = random.choice(
        ["follows", "takes turns", "lags", "polls", "independent", "independent", "idle", "goes deaf"]
    )
    has_short_stretches = habit != "goes deaf" and random.random() < 0.5
    first = draw_changes(random, shape)
    lag_s = random.uniform(0.3, 2) if habit == "lags" else 0.05
    second = [(at_s + lag_s * random.choice([1, -1 if habit == "takes turns" else 1]), value) for at_s, value in first]
    if habit == "polls":
        polls = [max([(0, 0), *(one for one in first if one[0] < tick * 0.7)])[1] for tick in range(128)]
        second = [(tick * 0.7, value) for tick, (before, value) in enumerate(pairwise(polls), 1) if value != before]
    elif habit in ("independent", "idle", "goes deaf"):
        deaf_s, own = 30 * (habit == "goes deaf"), [] if habit == "idle" else draw_changes(random, shape)
        second = [one for one in second if one[0] < deaf_s] + [one for one in own if one[0] > deaf_s]
    script = ClusterScript(90, 2, state=COLOUR).say(0, "b1 b2", "colour 0").split(17, 30, "b1", "b2")
    for from_s in (9, *range(38, 85, 9)) if has_short_stretches else ():
        script.split(from_s, from_s + 1, "b1", "b2")
    for board, changes in (("b1", first), ("b2", second)):
        for at_s, value in (one for one in changes if one[0] < 90):
            script.say(at_s, board, f"colour {value}")
    rests_at_heal = not any(30 < at_s < 30 + LIMIT_S - lag_s for at_s, _ in first)
    return (
        (shape, habit, has_short_stretches, rests_at_heal),
        habit in ("follows", "takes turns", "lags", "polls"),
        script.judge()[0],
    )


@pytest.mark.rest
@pytest.mark.parametrize("seed", [*range(12), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(12, 300))])
def test_only_boards_that_listen_agree_however_rarely_they_differ(seed):
    case, is_listening, status = judge_random_habit(seed)
    has_little_to_show = case[:2] == ("rare pulses", "polls")  # it misses many of the few pulses
    has_nothing_to_settle = case[0] == "rare pulses" and case[2:] == (False, True)
    may_be_unknown = has_little_to_show or has_nothing_to_settle
    assert (status == "valid") == is_listening or (may_be_unknown and status == "unknown"), case


@pytest.mark.parametrize(("undone_s", "status"), [(8, "unknown"), (12.5, "valid")])
def test_change_that_is_undone_before_the_heal_tests_nothing(undone_s, status):
    script = ClusterScript(board_count=2, state=COLOUR).say(0, "b1 b2", "colour off").split(4, 12, "b1", "b2")
    assert script.say(5, "b1", "colour on").say(undone_s, "b1", "colour off").judge()[0] == status


@pytest.mark.parametrize(("second_pulse_s", "status"), [(15.1, "valid"), (24, "unknown")])
def test_few_pulses_agree_only_if_one_is_passed_on(second_pulse_s, status):
    script = ClusterScript(30, 2, state=COLOUR).say(0, "b1 b2", "colour off").split(4, 12, "b1", "b2")
    for at_s, board in ((5, "b1"), (15, "b1"), (second_pulse_s, "b2")):
        script.say(at_s, board, "colour on").say(at_s + 1, board, "colour off")
    assert script.judge()[0] == status


def test_followers_may_skip_different_values_of_one_source():
    script, changes = ClusterScript(90, state=COLOUR).split(2, 4, "b1", "b2 b3"), draw_changes(Random(1), "pulses", 80)
    script.say(0, "b1 b2 b3", "colour 0")
    for index, (at_s, value) in enumerate(changes):
        script.say(at_s, "b1", f"colour {value}").say(at_s + 0.05, f"b{2 + index // 2 % 2}", f"colour {value}")
    assert script.judge()[0] == "valid"


@pytest.mark.parametrize(("term_s", "status"), [(0.5, "unknown"), (1.9, "valid"), (2.1, "valid"), (3.9, "unknown")])
def test_boards_that_take_turns_must_mostly_have_one_leader(term_s, status):
    script = ClusterScript(30, 2, **ROLES).split(0.2, 3, "b1", "b2")
    for at_s in range(0, 30, 2):
        board = f"b{1 + at_s // 2 % 2}"
        script.say(at_s, board, "leading")
        if at_s < 28:
            script.say(min(at_s + term_s, 28.2), board, "following")
    assert script.judge("one leader")[0] == status


@pytest.mark.parametrize(("board", "status"), [("b1", "valid"), ("b2", "unknown")])
def test_cut_of_a_former_leader_tests_no_failover(board, status):
    script = ClusterScript(**ROLES).say(0.5, "b1 b2", "leading").say(1, "b2", "following").cut(4, 6, board)
    assert script.say(5, "b3" if board == "b1" else "b1", "leading").judge("one leader")[0] == status


@pytest.mark.parametrize(("behind", "rest_s", "status"), [(0, 99, "unknown"), (40, 99, "invalid"), (0, 20, "invalid")])
@pytest.mark.parametrize("sign", [1, -1])
def test_counter_that_outruns_its_reports_convicts_nobody(behind, rest_s, status, sign):
    script = ClusterScript(40, 2, state=COLOUR).split(1, 3, "b1", "b2")
    for step in range(2 * min(rest_s, 40)):
        script.say(step / 2, "b1", f"colour {sign * 2 * step}")
        script.say(step / 2 + 0.25, "b2", f"colour {sign * (2 * step + 1 - behind)}")
    assert script.judge()[0] == status


@pytest.mark.parametrize("seed", range(3))
def test_boards_may_lead_in_turn_and_tell_each_other_slowly(seed):
    random, at_s = Random(seed), 0.0
    script = ClusterScript(120, 2, state=COLOUR).say(0, "b1 b2", "colour 0").split(1, 4, "b1", "b2")
    for step in range(1, 100):
        if (at_s := at_s + random.choice([0.7, 0.7, 1.2, 2.0])) < 119:
            first, second = random.sample(["b1", "b2"], 2)
            script.say(at_s, first, f"colour {step % 2}").say(
                at_s + random.uniform(0, 0.6), second, f"colour {step % 2}"
            )
    assert script.judge()[0] == "valid"


def test_values_that_never_recur_cannot_meet_by_chance():
    """Both boards keep making values of their own, and b1 takes some of b2's after that one has moved on."""
    script = ClusterScript(board_count=2, state=COLOUR).say(0, "b1 b2", "colour red").split(1, 3, "b1", "b2")
    script.say(2, "b1", "colour blue").say(3.2, "b2", "colour blue")
    for at_s in range(4, 28, 2):
        script.say(at_s, "b1", f"colour own{at_s}").say(at_s + 0.1, "b2", f"colour shared{at_s}")
        script.say(at_s + 0.5, "b2", f"colour next{at_s}").say(at_s + 1, "b1", f"colour shared{at_s}")
    assert script.judge()[0] == "valid"
