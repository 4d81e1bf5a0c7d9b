"""`new outage` takes no echo for work or for a state, lets a list have any length, and tries what it has chosen."""

import random
import re

import pytest
from brownout.config.campaign.under_test import PeriodicRequest
from brownout.errors import RigError
from brownout.subjects.own_firmware.projects.activity import Activity
from brownout.subjects.own_firmware.wizard.boot_check import BootOutcome, interview_until_it_boots
from brownout.subjects.own_firmware.wizard.listening import ObservedMqttClient, OutputCapture
from brownout.subjects.own_firmware.wizard.processor_budget import BudgetSpentError
from brownout.subjects.own_firmware.wizard.suggestions import patterns_for_lines
from brownout.subjects.own_firmware.wizard.survey import Survey
from brownout.subjects.own_firmware.wizard.wizard import PatternOptions, interview_user

BOARDS = ("b1", "b2", "b3")
REQUEST = PeriodicRequest(2.0, "{count}", "fan/set")
LIST_FORMATS = {
    "spaces": lambda items: " ".join(["peers", *items]),
    "commas": lambda items: "peers: " + ", ".join(items),
    "joined": lambda items: "peers=" + ",".join(items),
    "Python": lambda items: f"known nodes {items}",
    "after a time": lambda items: f"t=17 peers: {items}",
}
ITEM_FORMATS = ("192.0.2.{}", "{}", "node{}", "24:0a:c4:00:1f:{:02x}")


def take_default(_question, _choices, default):
    return default


def repeat(text, every_s, until_s=60, first_s=0.3):
    return [(first_s + at_s, text.format(count=at_s // every_s + 1)) for at_s in range(0, until_s, every_s)]


def capture_of(lines, topics=(), ended_s=60):
    client = ObservedMqttClient("", ["b1"], list(topics), ["fan/set"])
    return OutputCapture({"b1": sorted(lines)}, {"b1": client}, start_times_s=[0], ended_s=ended_s, is_imitated=True)


def capture_asked(answer, unasked, own_lines=()):
    """The board answers each test message 1.3 s later, which is too late to tell by the time alone."""
    capture = capture_of([*repeat(answer, 2, first_s=1.5), *own_lines])
    capture.request, capture.unasked = REQUEST, unasked
    capture.request_times_s = [0.2 + at_s for at_s in range(0, 60, 2)]
    return capture


def choose(capture):
    return interview_user(capture, PatternOptions(), take_default).under_test


@pytest.mark.parametrize("answer", ["got {count}", "moved", "unknown command"])
def test_report_ranks_above_an_answer_however_late_it_comes(answer):
    unasked = capture_of([], repeat("attic/degrees", 600, until_s=1300, first_s=500), ended_s=1800)
    under_test = choose(capture_asked(answer, unasked))
    assert under_test.works == ("topic", "attic/degrees") and under_test.every_s > 600


@pytest.mark.parametrize("answer", ["got {count}", "message on fan/set", "unknown command", "bad value, ignored"])
def test_echo_or_complaint_is_no_health_signal(answer):
    under_test = choose(capture_asked(answer, capture_of([])))
    assert under_test.works_by_delivery("b1")


def test_echo_is_none_even_if_the_board_once_heard_a_message_of_its_own():
    assert choose(capture_asked("got {count}", capture_of([(1, "got 0")]))).works_by_delivery("b1")


def test_signal_that_needs_messages_keeps_them():
    under_test = choose(capture_asked("moved", capture_of([])))
    assert (under_test.works, under_test.ask.topic) == (("line", "^moved"), "fan/set")


def test_answers_cannot_hide_the_end_of_reports_that_look_the_same():
    under_test = choose(capture_asked("level 40", capture_of(repeat("level 40", 20))))
    assert under_test.every_s > 20 and under_test.ask.also_without


def cluster_of(lines, lone_lines=()):
    survey = Survey({board: Activity(peers={*BOARDS} - {board}) for board in BOARDS})
    capture = OutputCapture({board: sorted(lines) for board in BOARDS}, ended_s=60, survey=survey, start_times_s=[0])
    capture.lone_lines = {board: [*lone_lines] for board in BOARDS}
    return capture


def test_echo_is_no_state():
    capture = cluster_of([*repeat("tick", 1), *repeat("state on", 2, first_s=1.5)])
    capture.request, capture.request_times_s = PeriodicRequest(2.0, "on", "all/set"), [*range(1, 60, 2)]
    capture.unasked = cluster_of(repeat("tick", 1))
    assert choose(capture).state is None


@pytest.mark.parametrize("item_format", ITEM_FORMATS)
@pytest.mark.parametrize("name", LIST_FORMATS)
def test_list_is_one_value_of_any_length(name, item_format):
    rng, format_list = random.Random(name + item_format), LIST_FORMATS[name]
    items = [item_format.format(rng.randrange(1, 100)) for _ in range(7)]
    line = format_list(items[:3])
    pattern, state = patterns_for_lines([line])[line], choose(cluster_of(repeat(line, 2))).state.line
    for count in (1, 2, 3, 7):
        assert re.search(pattern, other := format_list(items[:count]))
        assert all(item in re.search(state, other)["value"] for item in items[:count])


@pytest.mark.parametrize(
    ("heard", "longer", "complaint"),
    [
        ("read 21.5 40.1", "read 22.0 39.9 1013.2", "read failed"),
        ("read 21;40", "read 21;40;7", "read failed"),
        ("read [21.5, 40.1]", "read [1, 2, 3]", "read [None, None]"),
        ("links: wifi, mqtt", "links: wifi, mqtt, ntp", "links: error"),
        ('{"peers": ["a", "b"], "n": 2}', '{"peers": [], "n": 0}', '{"error": 2}'),
    ],
)
def test_pattern_of_a_list_matches_no_complaint(heard, longer, complaint):
    pattern = patterns_for_lines([heard])[heard]
    assert re.search(pattern, longer) and not re.search(pattern, complaint)


@pytest.mark.parametrize(
    ("line", "alone", "is_state"),
    [("crew anna ben", "crew anna", True), ("peers 3", "peers 1", True), ("uptime {count}", "uptime 1", False)],
)
def test_value_is_the_default_if_it_is_steady_and_comes_from_the_peers(line, alone, is_state):
    assert (choose(cluster_of(repeat(line, 2), [(1, alone)])).state is not None) == is_state


def interview_with_boots(capture, is_good, options=PatternOptions()):  # noqa: B008
    questions, notes = [], []

    def prompt(question, _choices, default):
        questions.append(question)
        return default

    def try_boot(under_test):
        return BootOutcome(True) if is_good(under_test) else BootOutcome(False, "nothing came")

    under_test = interview_until_it_boots(capture, options, prompt, try_boot, notes.append).under_test
    assert len(questions) == len({*questions})
    return under_test, notes


def test_signal_that_does_not_come_gives_way_to_the_next():
    capture = capture_of(repeat("tick", 1), repeat("attic/degrees", 5))
    under_test, (note,) = interview_with_boots(capture, lambda under_test: under_test.works[0] == "line")
    assert under_test.works == ("line", "^tick") and "nothing came; the health signal is now 'tick'" in note


def test_messages_that_stop_the_signal_are_left_out():
    capture = capture_asked("moved", capture_of(repeat("idle", 5)))
    under_test, _ = interview_with_boots(capture, lambda under_test: under_test.ask is None)
    assert (under_test.works, under_test.ask) == (("line", "^idle"), None)


def test_campaign_that_cannot_start_is_not_written_unless_the_user_named_its_signal():
    capture = capture_of(repeat("tick", 1))
    with pytest.raises(RigError, match="cannot start: nothing came"):
        interview_with_boots(capture, lambda _: False)
    under_test, notes = interview_with_boots(capture, lambda _: False, PatternOptions(works="^rare"))
    assert under_test.works == ("line", "^rare") and notes == ["warning: in a run without faults, nothing came"]


@pytest.mark.parametrize("is_spinning", [False, True])
def test_only_a_loop_that_spins_is_told_to_sleep(is_spinning):
    assert ("sleep" in str(BudgetSpentError(is_spinning=is_spinning))) == is_spinning
