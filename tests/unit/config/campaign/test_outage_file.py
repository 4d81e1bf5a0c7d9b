"""A field log becomes the same faults in each of its forms, and what cannot be used is named."""

from math import inf
from random import Random

import brownout
import pytest
from brownout.config.campaign.ineffective import list_ineffective_settings
from brownout.config.campaign.outage_events import find_meaning
from brownout.config.campaign.outage_file import read_outage_file
from brownout.errors import UsageError
from sim_runner import SIM_RIG, parse_campaign_text

# Kind -> the words with which a log begins it, and those with which it ends it.
EVENTS = {
    "cut": (("power lost", "POWER_OFF", "PowerFailure", "offline"), ("power back", "online", "Power on", "boot")),
    "isolate": (("disconnected", "Wi-Fi lost", "WiFi down", "connection lost"), ("connected", "link up", "online")),
    "reset": (("reboot", "Restarted"), ()),
}
# The header, and the line of an event.
EVENT_FORMS = [
    ("time,device,event", "{day} {time},{board},{event}"),
    ("Status;Date;Time;Node", "{event};{day};{time};{board}"),
    ("timestamp\ttopic\tpayload", "{day}T{time}Z\thome/{board}/status\t{event}"),
    ("time device event", "{day} {time} {board} {event}"),
    ("", "{day} {time},{board},{event}"),
    ("", "{time} {board} {event}"),
]


def read(tmp_path, text, usual_kind="cut"):
    (tmp_path / "log.csv").write_text(text, encoding="utf-8")
    outages, _is_by_clock, warnings = read_outage_file(tmp_path / "log.csv", None, usual_kind)
    return [(outage.board, outage.start_s, outage.end_s, outage.kind) for outage in outages], warnings


def draw_night(random):
    """The outages of three boards, in seconds since the first."""
    night = []
    for board in ("barn", "hub", "porch"):
        end_s = 0
        for _ in range(3):
            kind, start_s = random.choice(list(EVENTS)), end_s + random.randint(1, 3000)
            end_s = start_s + (0 if kind == "reset" else random.randint(1, 3000))
            night.append((board, start_s, end_s, kind))
    first_s = min(start_s for _board, start_s, *_ in night)
    night = [(board, start_s - first_s, end_s - first_s, kind) for board, start_s, end_s, kind in night]
    return sorted(night, key=lambda outage: (outage[1], outage[0]))


def format_moment(at_s):
    """The night begins at 22:00."""
    days, seconds = divmod(22 * 3600 + at_s, 86_400)
    return {"day": f"2026-03-0{1 + days}", "time": f"{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"}


@pytest.mark.parametrize("seed", range(5))
def test_each_form_of_a_night_gives_its_outages(tmp_path, seed):
    random = Random(seed)
    night = draw_night(random)
    moment = "{day} {time}".format_map
    lines = [f"{board},{moment(format_moment(a))},{moment(format_moment(b))},{kind}" for board, a, b, kind in night]
    for header in ("board,start,end,kind", ""):
        assert read(tmp_path, "\n".join([header, *lines])) == (night, [])

    events = [(start_s, board, random.choice(EVENTS[kind][0])) for board, start_s, _end_s, kind in night]
    events += [(end_s, board, random.choice(EVENTS[kind][1])) for board, _, end_s, kind in night if kind != "reset"]
    for header, form in EVENT_FORMS:
        lines = [form.format(**format_moment(at_s), board=board, event=event) for at_s, board, event in sorted(events)]
        for ordered in (lines, lines[::-1]):
            assert read(tmp_path, "\n".join([header, *ordered])) == (night, []), form


@pytest.mark.parametrize(("events", "outages"), [
    ("offline, offline, online, online", [(1, 3, "isolate")]),
    ("online, offline", [(2, inf, "isolate")]),
    ("power lost, disconnected, power back, connected", [(1, 3, "cut"), (2, 4, "isolate")]),
    ("power lost, offline, reboot, online", [(1, 3, "cut")]),
    ("disconnected, reboot, connected", [(1, 3, "isolate"), (2, 2, "reset")]),
])  # fmt: skip
def test_events_that_overlap(tmp_path, events, outages):
    lines = [f"{at_s},b1,{event}" for at_s, event in enumerate(events.split(", "), 1)]
    warnings = ["log.csv:3: this outage of 'b1' never ends"] if outages[0][1] == inf else []
    expected = [("b1", *one) for one in outages], warnings
    assert read(tmp_path, "\n".join(["time,board,event", *lines]), "isolate") == expected


@pytest.mark.parametrize("words", ["not connected", "power low", "battery dead", "update failed", "up down", ""])
def test_unclear_words_have_no_meaning(words):
    assert find_meaning(words) is None


@pytest.mark.parametrize(("text", "warning"), [
    ("board,start,end,note\nb1,1,2,storm", "log.csv: the column 'note' is not used"),
    ("board,start,end,type\nb1,1,2,isolate", "the column 'type' is not used; call it `kind`"),
    ("board,start,end,kind\nb1,1,2,storm", "log.csv:2: 'storm' is no kind of outage, so it counts as cut"),
    ("time,board,event,rssi\n1,b1,offline,-80\n2,b1,online,-60", "the column 'rssi' is not used"),
    ("time,board,event\n1,b1,offline\n1,b1,ota\n2,b1,online\n3,b1,ota", "log.csv:3: 'ota' (in 2 lines) is no known"),
    ("time,board,event\n1,b1,offline\n2,B1.,online", "log.csv:3: 'B1.' is taken for 'b1'"),
    ("time,board,event\n1,b1,offline\n2,b1,online\n2,b7,online", "log.csv:4: 'b7' has no outage"),
])  # fmt: skip
def test_what_is_not_used_is_named_and_changes_nothing(tmp_path, text, warning):
    outages, (found,) = read(tmp_path, text)
    assert outages == [("b1", 1, 2, "cut")] and warning in found
    head = 'campaign = { name = "c", duration_s = 5 }\noutages = { file = "log.csv" }'
    assert found in list_ineffective_settings(parse_campaign_text(head, str(tmp_path / "c.toml")))


def test_log_without_an_outage_is_refused_with_its_words(tmp_path):
    with pytest.raises(UsageError, match=r"no outage begins.*kaputt"):
        read(tmp_path, "time,board,event\n1,b1,kaputt\n2,b1,online")


def test_outages_without_their_boards_are_not_taken_for_events(tmp_path):
    with pytest.raises(UsageError, match="allowed: a header"):
        read(tmp_path, "start,end,kind\n21:02:11,21:02:15,cut\n22:15:40,23:41:03,isolate")


def test_plan_cites_each_line_and_knows_the_names(tmp_path):
    read(tmp_path, "time,device,event\n2026-03-01 23:00:00,hub,reboot\n2026-03-01 23:00:02,gate,offline\n23,x,ota\n")
    text = 'campaign = { name = "c", duration_s = 5, boards = 2 }\noutages = { file = "log.csv" }'
    plan = brownout.plan(parse_campaign_text(text, str(tmp_path / "c.toml")), SIM_RIG, 1)
    assert [(fault.kind, fault.at_s, fault.boards) for fault in plan.faults] == [
        ("reset", 1, ("b2",)),
        ("cut", 3, ("b1",)),
    ]
    assert plan.own_names == {"b1": "gate", "b2": "hub"}
    assert plan.citations == {"f01": "log.csv:2, at 2026-03-01 23:00:00", "f02": "log.csv:3, from 2026-03-01 23:00:02"}
