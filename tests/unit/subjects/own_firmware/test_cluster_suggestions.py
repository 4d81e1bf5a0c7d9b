"""`new outage` notices boards that talk to each other, and proposes what they must agree on."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest
from brownout import load_rig, plan
from brownout.config.campaign.shared_state import BoardInput
from brownout.config.campaign.toml_format import format_campaign
from brownout.config.campaign.under_test import PeriodicRequest
from brownout.config.rig.health_checks import RUNNING_SIGN
from brownout.errors import RigError
from brownout.subjects.own_firmware.lab.trials import split_into_trials
from brownout.subjects.own_firmware.projects.activity import Activity
from brownout.subjects.own_firmware.wizard.field_outages import FaultTargets
from brownout.subjects.own_firmware.wizard.listening import ObservedMqttClient, OutputCapture
from brownout.subjects.own_firmware.wizard.survey import Sighting, Survey
from brownout.subjects.own_firmware.wizard.wizard import PatternOptions, build_campaign, interview_user
from sim_runner import parse_campaign_text

BOARDS = ("b1", "b2", "b3")
PRESS = BoardInput(each_fault=True, pin=12, level=1.0)


def make_survey(before="", after="", kind="line", name=""):
    """Of boards that hear each other. Pin 3 does nothing, and pin 12 of b1 changes what all of them show."""
    presses = [
        None,
        replace(PRESS, pin=3, boards=("b1",)),
        *(replace(PRESS, boards=(board,)) for board in ("b1", "b3")),
    ]
    texts = enumerate([before, before, before, after, after], -1)
    sightings = [Sighting(board, kind, name, text, index) for index, text in texts for board in BOARDS if text]
    return Survey(
        {board: Activity(peers={*BOARDS} - {board}) for board in BOARDS}, presses=presses, sightings=sightings
    )


def interview(*lines, survey=None, clients=None, has_roles=False, request=None):
    """Each board prints these lines every second. The user takes every suggestion."""
    heard = {
        board: [(float(at_s), line.format(at_s=at_s, board=board)) for at_s in range(8) for line in lines]
        for board in BOARDS
    }
    if has_roles:
        for board in BOARDS:
            heard[board].append((7.0, "I am the master" if board == "b1" else "following master 1"))
    capture = OutputCapture(heard, clients or {}, survey=survey or make_survey())
    capture.is_imitated, capture.request = True, request
    return interview_user(capture, PatternOptions(), lambda _question, _choices, default: default)


@pytest.mark.parametrize(
    ("heard", "later", "value"),
    [
        ("colour off", "colour dark red", "dark red"),
        ("showing preset 0", "showing preset 12", "12"),
        ("t={at_s} mode=eco heap=1{at_s}", "t=99 mode=boost heap=7", "boost"),
        ("LED colour: (0, 0, 0)", "LED colour: (255, 0, 9)", "(255, 0, 9)"),
    ],
)
def test_proposed_state_captures_later_values(heard, later, value):
    under_test = interview(
        "uptime {at_s}", "I am {board}", heard, survey=make_survey(heard.format(at_s=7), later)
    ).under_test
    assert re.search(under_test.state.line, later)["value"] == value
    assert under_test.inputs == (replace(PRESS, boards=("b1",)),)


def test_press_that_changes_nothing_is_not_written():
    assert not interview("colour red", survey=make_survey("colour red", "colour red")).under_test.inputs


def test_line_with_the_state_shows_work_with_any_state():
    under_test = interview("colour red").under_test
    assert re.search(under_test.works[1], "colour blue") and under_test.alone == under_test.works


def test_counter_is_not_taken_for_the_state():
    outcome = interview("uptime {at_s}")
    assert outcome.is_cluster and outcome.under_test.state is None


def test_quiet_boards_are_judged_by_an_output():
    under_test = interview(survey=make_survey("0", "1", "output", "led.value()")).under_test
    assert (under_test.works, under_test.alone, under_test.state.expression) == (RUNNING_SIGN, None, "led.value()")
    assert under_test.inputs[0].pin == 12
    with pytest.raises(RigError, match="no button changed"):
        interview()


def test_roles_are_proposed():
    under_test = interview("tick", has_roles=True).under_test
    assert (under_test.leads.line, under_test.follows.line) == ("^I am the master", "^following master -?[0-9.]+")


@pytest.mark.parametrize(("subscription", "is_cluster"), [("lamp/+/colour", True), ("lamp/{board}/set", False)])
def test_mqtt_clients_are_a_cluster_if_they_hear_each_other(subscription, is_cluster):
    clients = {
        board: ObservedMqttClient(
            "",
            [board],
            [(float(at_s), f"lamp/{board}/colour") for at_s in range(8)],
            [subscription.format(board=board)],
        )
        for board in BOARDS
    }
    outcome = interview("tick", survey=Survey(), clients=clients)
    assert outcome.is_cluster == is_cluster
    assert not is_cluster or outcome.under_test.state.topic == "lamp/{board}/colour"


def test_lamps_that_publish_only_on_change_are_known_by_a_press():
    clients = {board: ObservedMqttClient("", [board], [], ["lamps/set"]) for board in BOARDS}
    request = PeriodicRequest(2.0, "{count}", "lamps/set")
    alone = interview("colour red", survey=Survey(), clients=clients, request=request)
    assert not alone.is_cluster and alone.under_test.ask
    topics = {board: {"lamps/set"} for board in BOARDS}
    survey = Survey({board: Activity() for board in BOARDS}, subscriptions=topics, topics=topics)
    shared = interview("colour red", survey=survey, clients=clients, request=request)
    assert shared.under_test.state and not shared.under_test.ask


@pytest.mark.parametrize("is_cluster", [False, True])
@pytest.mark.parametrize("sleeps", [False, True])
def test_partitions_and_uptime_are_planned(is_cluster, sleeps):
    rig = load_rig("virtual")
    targets = FaultTargets(BOARDS, [], BOARDS, rig.support, is_cluster=is_cluster, sleeps=sleeps)
    campaign = parse_campaign_text(format_campaign(build_campaign(interview("colour red").under_test, targets)))
    kinds = {trial.kind for trial in split_into_trials(campaign)}
    assert ({"split", "one_way"} <= kinds, "uptime" in kinds) == (is_cluster, not sleeps)
    assert len(plan(campaign, rig, 1).faults) == len(campaign.faults)
