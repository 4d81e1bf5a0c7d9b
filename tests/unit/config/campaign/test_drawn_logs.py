"""Outages that a seed has drawn are read back from a log of any form, or the reader warns or refuses."""

import json
from datetime import UTC, datetime, timedelta, timezone
from math import inf
from random import Random

import pytest
from brownout.config.campaign.outage_file import read_outage_file
from brownout.errors import UsageError

MIDNIGHT_S = datetime(2026, 3, 14, tzinfo=UTC).timestamp()
BOARDS = ("gate", "node-1", "pump", "shed")
# Warnings that do not question how an outage was read, and so excuse no misreading.
IDLE_WARNINGS = ("is not used", "has no outage", "never ends", "is no known event", "is taken for a state")


def spell(pattern, zone=UTC):
    return lambda at_s: datetime.fromtimestamp(MIDNIGHT_S + at_s, zone).strftime(pattern)


DATED_SPELLINGS = {
    "iso": spell("%Y-%m-%dT%H:%M:%S.000Z"),
    "zone": spell("%Y-%m-%d %H:%M:%S%z", timezone(timedelta(hours=-3, minutes=-30))),
    "german": spell("%d.%m.%Y %H:%M:%S"),
    "american": spell("%m/%d/%Y %I:%M:%S %p"),
    "unix": lambda at_s: f"{MIDNIGHT_S + at_s:.0f}",
    "unix ms": lambda at_s: f"{(MIDNIGHT_S + at_s) * 1000:.0f}",
}
SPELLINGS = DATED_SPELLINGS | {"day": spell("%H:%M:%S"), "half day": spell("%I:%M:%S %p")}
# Each form has a header, the pattern of a line, the words that begin and end an outage, and other states.
FORMS = {
    "events": (
        "time,device,event,note",
        "{time},{board},{word},back soon",
        ["down", "offline"],
        ["up"],
        ["ota", "off"],
    ),
    "bare": ("", "{time};{board};{word}", ["power lost"], ["power back", "online"], []),
    "history": (
        "entity_id,state,last_changed",
        "{board},{word},{time}",
        ["unavailable"],
        ["off", "0", "unknown", "18.4"],
        ["on", "off", "0", "1", "-1", "false", "idle"],
    ),
    "payloads": (
        "time,topic,payload",
        "{time},home/{board}/availability,{word}",
        ['{"state":"offline"}', '"{""state"":""offline""}"', '{"state": "ON", "online": false}'],
        ['{"state":"online","rssi":-70}', "online"],
        [json.dumps({"battery": 0, "linkquality": 1})],
    ),
    "mosquitto": (
        "",
        "{time}: {word}",
        ["Client {board} has exceeded timeout, disconnecting.", "Socket error on client {board}, disconnecting."],
        ["New client connected from 192.0.2.1:5000 as {board} (p2, c1, k15, u'x')."],
        ["New connection from 192.0.2.1:5000 on port 1883.", "Received PINGREQ from {board}"],
    ),
    "outages": ("board,start,end", "{board},{time},{word}", [], [], []),
}
ORDERS = {
    "oldest first": lambda events, _random: events,
    "newest first": lambda events, _random: events[::-1],
    "by device": lambda events, _random: sorted(events, key=lambda event: event[1]),
    "by device, newest first": lambda events, _random: sorted(events, key=lambda event: event[1])[::-1],
    "shuffled": lambda events, random: random.sample(events, len(events)),
}


def draw_outages(random, span_s):
    """Some take less than a second, and some never end."""
    begin_s, outages = random.randrange(86_400), []
    for board in random.sample(BOARDS, random.randint(2, 4)):
        times_s = sorted(random.sample(range(begin_s, begin_s + span_s, 10), 2 * random.randint(1, 3)))
        for start_s, end_s in zip(times_s[::2], times_s[1::2], strict=True):
            is_endless = end_s == times_s[-1] and random.random() < 0.1
            outages.append((board, start_s, inf if is_endless else start_s if random.random() < 0.1 else end_s))
    return sorted(outages, key=lambda outage: (outage[1], outage[0]))


def write_log(random, outages, form, order, spell_time):
    header, pattern, beginnings, endings, states = FORMS[form]
    events = []
    for board, start_s, end_s in outages:
        if form == "outages":
            events.append((start_s, board, "" if end_s == inf else spell_time(end_s)))
            continue
        events.append((start_s, board, random.choice(beginnings)))
        if end_s < inf:
            events.append((end_s, board, random.choice(endings)))
            events += [(end_s + 5, board, random.choice(states))] if states and random.random() < 0.5 else []
    events = ORDERS[order](sorted(events, key=lambda event: event[0]), random)
    lines = [
        pattern.format(time=spell_time(at_s), board=board, word=word.replace("{board}", board))
        for at_s, board, word in events
    ]
    return "\n".join([header, *lines])


def read(tmp_path, text):
    (tmp_path / "log.csv").write_text(text, encoding="utf-8")
    outages, _is_by_clock, warnings = read_outage_file(tmp_path / "log.csv", None)
    return [(outage.board, outage.start_s, outage.end_s) for outage in outages], warnings


@pytest.mark.parametrize("seed", [*range(3), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(3, 60))])
@pytest.mark.parametrize("form", FORMS)
def test_no_drawn_log_is_misread_in_silence(tmp_path, form, seed):
    for order in ORDERS:
        for spelling, spell_time in SPELLINGS.items():
            if form == "mosquitto" and spelling in ("american", "half day"):
                continue
            random, has_dates = Random(f"{form} {seed} {order} {spelling}"), spelling in DATED_SPELLINGS
            # Without dates and without an order in time, nothing can tell a long day from the night around it.
            hours = 70 if has_dates else 23 if order.endswith("st first") and "device" not in order else 11
            drawn = draw_outages(random, hours * 3600)
            text = write_log(random, drawn, form, order, spell_time)
            expected = [(board, start_s - drawn[0][1], end_s - drawn[0][1]) for board, start_s, end_s in drawn]
            try:
                outages, warnings = read(tmp_path, text)
            except UsageError:
                assert not has_dates, text
                continue
            doubts = [warning for warning in warnings if not any(idle in warning for idle in IDLE_WARNINGS)]
            assert outages == expected or doubts, text
            assert outages == expected or not has_dates or order == "shuffled", text
            assert sum("never ends" in one for one in warnings) == sum(end_s == inf for *_, end_s in outages), text


@pytest.mark.parametrize(("lines", "outages", "warnings"), [
    ("06:00,pump,offline 06:05,pump,online 09:00,gate,offline 19:30,gate,online 23:00,pump,offline 23:10,pump,online",
     [("pump", 0, 300), ("gate", 10_800, 48_600), ("pump", 61_200, 61_800)], []),
    ("09:00,gate,offline 19:30,gate,online", [("gate", 0, 37_800)], []),
    ("23:00,gate,offline 01:00,gate,online", [("gate", 0, 7200)], []),
    ("19:30,gate,online 09:00,gate,offline", [("gate", 0, 37_800)], ["log.csv:3: the times have no dates"]),
    ("7200,gate,offline 7200,gate,online 0,pump,offline 300,pump,online", [("pump", 0, 300), ("gate", 7200, 7200)], []),
    ("5,gate,online 5,gate,offline", [("gate", 5, 5)], ["log.csv:3: 'gate' goes and returns at 5"]),
    ("1,gate,offline", [("gate", 1, inf)], ["log.csv:2: this outage of 'gate' never ends"]),
    ("1,gate,off 2,gate,on", [("gate", 1, 2)], ["log.csv:2: 'off' is taken for an outage"]),
    ("1,gate,offline 2,gate,online 3,gate,0", [("gate", 1, 2)], ["log.csv:4: '0' is taken for a state"]),
    ("1,gate,unavailable 2,gate,off 3,gate,offline", [("gate", 1, 2)], ["log.csv:4: 'offline' begins no outage"]),
])  # fmt: skip
def test_only_a_choice_or_an_endless_outage_gets_a_warning(tmp_path, lines, outages, warnings):
    found_outages, found_warnings = read(tmp_path, "\n".join(["time,device,event", *lines.split()]))
    assert found_outages == outages and len(found_warnings) == len(warnings)
    assert all(found.startswith(warning) for found, warning in zip(found_warnings, warnings, strict=True))


@pytest.mark.parametrize(("text", "words"), [
    ("entity_id,state,last_changed\nswitch.a,off,1\nswitch.a,on,2", "in line 2, 'off' is taken for a state"),
    ("time,sensor,state\n1,a,1\n2,a,0\n3,a,-1", "in line 3, '0' is taken for a state"),
    ("id,monitor_id,status,time,down_count\n1,1,0,2026-03-01 22:00:00,0", "the column `board` is missing"),
    ("device,status\npump,offline", "the column `time` is missing"),
    ("board,start,length\npump,1,2", "the column `end` is missing"),
])  # fmt: skip
def test_refusal_says_what_is_wrong(tmp_path, text, words):
    with pytest.raises(UsageError, match=words):
        read(tmp_path, text)


def test_what_mosquitto_cannot_tell_is_named(tmp_path):
    messages = [
        "Client pump closed its connection.",
        "New client connected from 192.0.2.1:1 as pump (p2, c1, k15).",
        "Client pump already connected, closing old connection.",
        "Client <unknown> disconnected due to protocol error.",
        "Client pump disconnected.",
        "mosquitto version 2.0.18 terminating",
        "New client connected from 192.0.2.1:1 as pump (p2, c1, k15).",
    ]
    outages, warnings = read(tmp_path, "\n".join(f"{1772406000 + at_s}: {one}" for at_s, one in enumerate(messages)))
    assert outages == [("pump", 0, 1), ("pump", 4, 6)]
    assert [warning.split(":")[1] for warning in warnings] == ["3", "4", "5", "6"]


PREFIXES = [
    "",
    "Mar 03 08:17:41 hub addon_core_mosquitto[432]: ",
    "2026-03-03T08:17:41+0100 hub mosquitto[432]: ",
    "Mar  3 08:17:41 hub mosquitto: ",
    "[ 1234.567890] hub mosquitto[432]: ",
    "mosquitto-1  | ",
    "2026-03-03T08:17:41.123456789Z ",
    "broker_1  | 2026-03-03T08:17:41.123456789Z ",
    "2026-03-03T08:17:41.123456789+00:00 stderr F ",
    "[pod/broker-0/mosquitto] ",
]
REPLACED = "Client pump already connected, closing old connection."
TAKEOVERS = [
    [REPLACED],
    [REPLACED, "Client pump disconnected."],
    [REPLACED, "Socket error on client pump, disconnecting."],
    [REPLACED, "Client pump closed its connection."],
    ["Client pump [192.0.2.1:1] disconnected: session taken over."],
]


@pytest.mark.parametrize("prefix", PREFIXES)
@pytest.mark.parametrize("takeover", TAKEOVERS)
def test_mosquitto_is_read_behind_a_prefix_and_a_takeover_is_no_outage(tmp_path, prefix, takeover):
    connected = "New client connected from 192.0.2.1:1 as pump (p2, c1, k15)."
    lost = "Client pump has exceeded timeout, disconnecting."
    messages = [(1, connected), *((10, one) for one in takeover), (10, connected), (20, lost), (50, connected)]
    for spell_time in (lambda at_s: 1772406000 + at_s, "2026-03-03 09:40:{:02}".format):
        outages, warnings = read(tmp_path, "\n".join(f"{prefix}{spell_time(at_s)}: {one}" for at_s, one in messages))
        assert [(board, end_s - start_s) for board, start_s, end_s in outages] == [("pump", 30)]
        assert len(warnings) == 1 and "was back before the broker missed it" in warnings[0]
