"""Which subscriptions a board has to make again, in the cases that the model of devices does not generate."""

from __future__ import annotations

from itertools import product
from random import Random

import pytest
from brownout import checkers
from brownout.config.campaign.file import load_campaign
from brownout.errors import UsageError
from brownout.on_gateway import mqtt_packets
from brownout.on_gateway.devices.packets import PacketScanner, parse_subscribe
from brownout.subjects.own_firmware.checks.subscriptions import covers
from outage_script import OutageScript
from paho.mqtt.client import topic_matches_sub

OUTAGE, RESTART = "outage", "restart"


class Device:
    """Works once a second. Each of its methods takes a second, unless it says otherwise."""

    def __init__(self, **keys):
        self.script, self.now_s, self.connection = OutageScript(**keys), 0, 0
        self.work()

    def work(self, for_s=1):
        for _ in range(for_s):
            self.now_s += 1
            self.script.at(self.now_s).print_lines("b1", "sent")

    def report(self, kind, **fields):
        self.script.report_link_event("b1", kind, connection=self.connection, **fields)

    def log_in(self, *topics, session_id=1, keeps_session=False, has_session=False):
        self.connection += 1
        fields = {"session_id": session_id, "keeps_session": keeps_session, "has_session": has_session}
        self.report("mqtt_login", accepted=True, keep_alive_s=9, will_topic="", connections=1, **fields)
        self.subscribe(*topics)

    def subscribe(self, *topics):
        for topic in topics:
            self.report("mqtt_subscribe", topic=topic)
        self.work()

    def say_goodbye(self, age_s=1):
        self.report("mqtt_closed", age_s=age_s, said_goodbye=True)

    def suffer(self, loss):
        if loss == OUTAGE:
            self.script.set_network(False, "b1")
            self.report("mqtt_cut", for_good=False)
            self.script.at(self.now_s + 0.5).set_network(True, "b1")
        else:
            self.script.power_off("b1")
            self.script.at(self.now_s + 0.5).power_on("b1")
        self.work()

    def find_missing(self):
        """The topics that the check names, after the device has had its time."""
        self.work(150)
        check = next(one for one in checkers.run_checks(self.script.history()) if one.name == "still listens")
        assert check.verdict != "unknown", check.detail
        return check.detail.partition("subscription to ")[2].partition(" for ")[0] if check.verdict == "invalid" else ""


@pytest.mark.parametrize(
    ("before", "loss", "after", "missing"),
    [
        (["a/b", "a/c"], OUTAGE, ["a/c", "a/b"], ""),
        (["a/b", "a/c"], OUTAGE, ["a/c"], "a/b"),
        (["a/b", "a/c"], RESTART, [], "a/b and a/c"),
        (["a/b", "a/c/d"], OUTAGE, ["a/+"], "a/c/d"),
        (["a/#"], OUTAGE, ["a/b/c"], "a/#"),
        (["valve/open"], OUTAGE, ["valve/opne"], "valve/open"),
        (["dev/ab/set", "dev/all/set"], RESTART, ["dev/xy/set", "dev/all/set"], ""),
        (["dev/ab/set", "dev/all/get"], RESTART, ["dev/xy/set"], "dev/all/get"),
        (["reply/7f3a"], OUTAGE, ["reply/09bc"], ""),
        (["relay/1", "relay/2"], RESTART, ["relay/1"], "relay/2"),
        (["setup/b1/key", "setup/b2/key"], OUTAGE, [], "setup/b2/key"),
    ],
)
def test_missing_topics_are_named(before, loss, after, missing):
    device = Device(optional_subscriptions=("setup/{board}/#",))
    device.log_in(*before)
    device.suffer(loss)
    device.log_in(*after)
    assert device.find_missing() == missing


def test_kept_session_need_not_bring_back_its_old_names():
    device = Device()
    for name in ("ab", "cd", "ef"):
        device.log_in(f"dev/{name}/set", keeps_session=True, has_session=name != "ab")
        device.suffer(RESTART if name != "ef" else OUTAGE)
    device.log_in("dev/ef/set", keeps_session=True)
    assert device.find_missing() == ""


@pytest.mark.parametrize(("loss", "missing"), [(OUTAGE, "late/topic"), (RESTART, "")])
def test_subscription_long_after_the_boot_is_not_expected_of_the_next(loss, missing):
    device = Device()
    device.log_in()
    device.work(200)
    device.subscribe("late/topic")
    device.suffer(loss)
    device.log_in()
    assert device.find_missing() == missing


@pytest.mark.parametrize(
    ("errand_count", "age_s", "keeps_session", "missing"),
    [(1, 1, False, ""), (2, 1, False, "config"), (1, 60, False, "config"), (1, 1, True, "config")],
)
def test_only_a_single_brief_errand_gives_a_topic_up(errand_count, age_s, keeps_session, missing):
    device = Device()
    for _ in range(errand_count):
        device.log_in("config", keeps_session=keeps_session)
        device.say_goodbye(age_s)
    device.log_in()
    assert device.find_missing() == missing


def test_second_client_may_hold_the_subscription():
    device = Device()
    device.log_in("set", session_id=1)
    device.suffer(OUTAGE)
    device.log_in(session_id=2)
    device.work(2)
    device.log_in("set", session_id=3)
    device.log_in(session_id=2)
    assert device.find_missing() == ""


def test_run_of_an_earlier_release_is_not_judged():
    device = Device()
    for topics in (["set"], []):
        device.script.report_link_event("b1", "mqtt_login", accepted=True, keep_alive_s=9, will_topic="")
        for topic in topics:
            device.script.report_link_event("b1", "mqtt_subscribe", topic=topic)
    assert device.find_missing() == ""


def test_wider_filter_matches_all_topics_of_the_narrower():
    topics = ["/".join(levels) for count in range(1, 5) for levels in product(("a", "b", "c", "$s"), repeat=count)]
    random = Random(1)

    def draw_filter():
        return "/".join([*random.choices(("a", "b", "+", "$s"), k=random.randrange(3)), random.choice("ab+#")])

    matches = {
        one: {topic for topic in topics if topic_matches_sub(one, topic)} for one in {draw_filter() for _ in range(30)}
    }
    for wider, narrower in product(matches, repeat=2):
        if (wider, narrower) != ("+/#", "#"):  # they match the same, and no program swaps them
            assert covers(wider, narrower) == (matches[wider] >= matches[narrower]), (wider, narrower)


def test_long_list_of_filters_is_read_whole():
    packet = mqtt_packets.build_subscribe(1, [(f"house/room {number}/lamp", 0) for number in range(500)])
    ((_first_byte, body),) = PacketScanner().feed(packet)
    assert len(parse_subscribe(body, 4)) == 500


@pytest.mark.parametrize("topic", ["a/#/b", "a+", "a/b#"])
def test_malformed_exemption_is_refused(tmp_path, topic):
    (tmp_path / "a.toml").write_text(
        f'[campaign]\nname = "a"\nduration_s = 5\n[under_test]\nworks = {{ line = "x" }}\n'
        f'optional_subscriptions = ["{topic}"]\n'
    )
    with pytest.raises(UsageError, match=r"optional_subscriptions.*as a whole level"):
        load_campaign(str(tmp_path / "a.toml"))
