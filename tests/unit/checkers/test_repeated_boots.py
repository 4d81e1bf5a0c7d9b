"""A board that starts twice with one boot number is named, and nobody is blamed for the events that this mixes up."""

import pytest
from brownout.history.events import MQTT, SERIAL, EventArrivalTracker
from brownout.history.folder import load_history
from brownout.labs.simulated.factories import BoardFactories
from brownout.verdicts import check_history
from brownout.verdicts.streaming.stored import judge_in_pieces
from brownout_node.core.node import Node
from long_campaigns import cut_at_random, look_out, record_run

CAMPAIGN = """
campaign = {{ name = "again", duration_s = 40, voters = 3 }}
workload = {{ operations_per_s = 4 }}
fault = [{earlier}{{ kind = "cut", select = ["b2"], at_s = 6, for_s = 1 }}]
"""


class ForgetfulNode(Node):
    def _next_boot_number(self, _stored, _entropy):
        return 1


def record_forgetful_run(folder, earlier=""):
    return record_run(
        CAMPAIGN.format(earlier=earlier), 1, folder, factories=lambda _: BoardFactories(node=ForgetfulNode)
    )


def list_violations(document):
    return [check["name"] for check in document["checks"] if check["verdict"] == "invalid"]


@pytest.mark.long
def test_only_the_board_that_repeats_its_number_is_blamed(tmp_path):
    folder = record_forgetful_run(tmp_path)
    whole = check_history(load_history(folder))
    assert whole["first"]["detail"].startswith("b2 started with boot number 1 again at 7.")
    for document in (whole, *(judge_in_pieces(folder, should_cut=cut_at_random(seed)) for seed in range(2))):
        assert list_violations(document) == ["crashes"]
    assert {entry["check"] for entry in look_out(folder) if entry["type"] == "violation"} == {"crashes"}


@pytest.mark.rest
def test_damaged_journal_excuses_it(tmp_path):
    folder = record_forgetful_run(tmp_path, '{ kind = "bitrot", select = ["b2"], at_s = 2 }, ')
    assert check_history(load_history(folder))["verdict"] == "unknown"


@pytest.mark.parametrize(("second_stamp", "repeated_boots"), [(5, {}), (6, {"b1": (1, 200)})])
def test_boot_event_that_is_only_sent_again_is_no_new_boot(second_stamp, repeated_boots):
    tracker = EventArrivalTracker()
    tracker.add_events("b1", [(1, 1, 0, 5, "boot", {"journal": 0})], SERIAL, 100)
    tracker.add_events("b1", [(1, 1, 0, second_stamp, "boot", {"journal": 0})], MQTT, 200)
    assert tracker.repeated_boots == repeated_boots
