"""Holds the stand-in for ESP-NOW to MicroPython 1.28.0.

Each fact has its place there: C is ports/esp32/modespnow.c, PY is ports/esp32/modules/espnow.py, and DOC is
docs/library/espnow.rst. An error is the negated code of ESP-IDF with its name (ports/esp32/mphalport.c:71-104).
"""

from __future__ import annotations

import pytest
from program_boards import OBEY, run_program

pytestmark = pytest.mark.rest

PROGRAM = """
import espnow, select
from espnow import ESPNow
A, B, ALL, NOBODY = b"2aaaaa", b"2bbbbb", b"\\xff" * 6, b"2ccccc"
KEY, calls, poller = b"k" * 16, [], select.poll()
e, access_point = ESPNow(), network.WLAN(network.AP_IF)
poller.register(e)
def start_afresh():
    e.irq(None), e.active(False), e.config(rxbuf=526, timeout_ms=300000), e.active(True), e.set_pmk(bytes(16))
    wlan.active(True), wlan.disconnect(), wlan.config(channel=1), access_point.active(False)
    e.add_peer(B if wlan.config("mac") == A else A)
    global before
    before = e.stats()
def counted():
    return [now - then for now, then in zip(e.stats(), before)]
def add(count, **options):
    return [e.add_peer(bytes([2, 0, 0, 0, 1, number]), **options) for number in range(count)] and None
"""
IDENTITIES = {"a": {"mac": b"2aaaaa".hex(":")}, "b": {"mac": b"2bbbbb".hex(":")}}
NOT_INIT, ARG, FULL, NOT_FOUND, EXIST, IF, CHAN = (
    [-code, f"ESP_ERR_ESPNOW_{name}"]
    for name, code in {
        "NOT_INIT": 0x3065, "ARG": 0x3066, "FULL": 0x3068, "NOT_FOUND": 0x3069, "EXIST": 0x306B, "IF": 0x306C,
        "CHAN": 0x306D,
    }.items()
)  # fmt: skip
NOTHING = [None, None]
# The fact, its place, and steps: the board, an expression, and its value or its error. Both boards begin active, on
# channel 1, and with each other as their only peer.
FACTS = [
    (
        "the constants",
        "DOC:573-577",
        ("a", "[getattr(espnow, name) for name in ('MAX_DATA_LEN', 'KEY_LEN', 'ADDR_LEN')]", [250, 16, 6]),
    ),
    ("all objects are one", "C:151-162", ("a", "ESPNow().peer_count()", [1, 0])),
    ("the defaults", "C:90-97", ("a", "DEFAULTS", [526, 300000])),
    ("an unknown option is an error", "C:291", ("a", "e.config('rate')", "unknown config param")),
    (
        "nothing works before active(True)",
        "DOC:240, 281, 474",
        ("a", "e.active(False)", False),
        ("a", "e.send(B, 'x')", NOT_INIT),
        ("a", "e.recv(0)", NOT_INIT),
        ("a", "e.add_peer(ALL)", NOT_INIT),
    ),
    (
        "active(False) removes the peers",
        "C:221-230",
        ("a", "e.active(False), e.active(True), e.get_peers()", [False, True, []]),
    ),
    (
        "a message arrives with its sender, who need not be a peer",
        "DOC:255-277",
        ("b", "e.del_peer(A)", None),
        ("a", "e.send(B, 'hello')", True),
        ("b", "e.any(), e.recv(), e.any()", [True, ["2aaaaa", "hello"], False]),
    ),
    (
        "a timeout gives two Nones",
        "PY:15-21",
        ("a", "e.recv(0), e.irecv(1), e.config(timeout_ms=1), next(e)", [NOTHING, NOTHING, None, NOTHING]),
    ),
    (
        "irecv reuses its bytearray",
        "PY:9-17",
        ("a", "e.send(B, 'one'), e.send(B, 'second')", [True, True]),
        ("b", "e.irecv()[1], e.irecv()[1]", ["second", "second"]),
    ),
    (
        "recvinto gives length, signal and time",
        "C:420-470",
        ("a", "e.send(B, 'abc')", True),
        (
            "b",
            "[(e.recvinto(data), data[:3], e.peers_table[A] == data[2:]) for data in [[0, bytearray(250), 0, 0]]]",
            [[3, ["2aaaaa", "abc", -50], True]],
        ),
    ),
    (
        "a message has at most 250 bytes",
        "DOC:222",
        ("a", "e.send(B, 'x' * 250)", True),
        ("a", "e.send(B, 'x' * 251)", ARG),
    ),
    ("a MAC has six bytes", "C:375, 391", ("a", "e.add_peer('short')", "invalid buffer length")),
    (
        "only a peer can be sent to, even by broadcast",
        "DOC:241, 778",
        ("a", "e.send(NOBODY, 'x')", NOT_FOUND),
        ("a", "e.send(ALL, 'x')", NOT_FOUND),
    ),
    (
        "an interface must be active",
        "DOC:242",
        ("a", "wlan.active(False)", False),
        ("a", "e.send(B, 'x')", IF),
        ("b", "e.send(A, 'x')", False),
    ),
    (
        "a send without an answer is False, unless it does not wait",
        "C:546, 565",
        (
            "a",
            "e.add_peer(NOBODY), e.send(NOBODY, 'x', False), e.send(NOBODY, 'x'), counted()",
            [None, True, False, [2, 2, 2, 0, 0]],
        ),
    ),
    (
        "the radio answers even without ESP-NOW",
        "DOC:248-251",
        ("b", "e.active(False)", False),
        ("a", "e.send(B, 'x')", True),
        ("b", "e.active(True), e.recv(0)", [True, NOTHING]),
    ),
    (
        "without a MAC, all peers get it, but not by broadcast",
        "C:540, DOC:785",
        ("a", "e.add_peer(ALL), e.send('x'), e.send(None, 'y'), counted()[0]", [None, True, True, 2]),
        ("b", "counted()[3]", 2),
    ),
    (
        "broadcast and multicast reach all others, and are always True",
        "DOC:770-781",
        (
            "a",
            "e.add_peer(ALL), e.send(ALL, 'x'), e.add_peer('3group'), e.send('3group', 'y'), e.any()",
            [None, True, None, True, False],
        ),
        ("b", "e.recv()[1], e.recv()[1], wlan.active(False)", ["x", "y", False]),
        ("a", "e.send(ALL, 'x')", True),
    ),
    ("a broadcast cannot be encrypted", "DOC:782", ("a", "e.add_peer(ALL, KEY)", ARG)),
    (
        "get_peers leaves out the broadcast address",
        "C:657, 718",
        ("a", "e.add_peer(ALL), e.get_peers(), e.peer_count()", [None, [["2bbbbb", "00" * 16, 0, 0, False]], [2, 0]]),
    ),
    (
        "a peer is added once, and removed once",
        "DOC:475, 495",
        ("a", "e.add_peer(B)", EXIST),
        ("a", "e.del_peer(B), e.del_peer(B)", NOT_FOUND),
    ),
    ("there are 20 peers", "DOC:464, 477", ("a", "add(19)", None), ("a", "e.add_peer(NOBODY)", FULL)),
    ("six of them can be encrypted", "DOC:465", ("a", "add(6, lmk=KEY)", None), ("a", "e.add_peer(NOBODY, KEY)", FULL)),
    (
        "an encrypted message needs the same keys at both ends",
        "DOC:396-398",
        ("a", "e.mod_peer(B, KEY), e.send(B, 'no key')", [None, True]),
        ("b", "e.mod_peer(A, KEY)", None),
        ("a", "e.send(B, 'same'), e.set_pmk(KEY), e.send(B, 'other')", [True, None, True]),
        ("b", "e.recv()[1], e.any()", ["same", False]),
    ),
    (
        "boards on different channels do not hear each other",
        "DOC:248-249, 836-838",
        ("a", "wlan.config(channel=6), e.send(B, 'x')", [None, False]),
        ("b", "e.any(), wlan.config(channel=6), e.send(A, 'x')", [False, None, True]),
    ),
    ("a peer's channel must be the radio's", "DOC:446-450", ("a", "e.mod_peer(B, channel=3), e.send(B, 'x')", CHAN)),
    (
        "joining an access point changes the channel",
        "DOC:806",
        ("a", "wlan.config(channel=11), join(), wlan.config('channel'), e.send(B, 'x')", [None, None, 1, True]),
    ),
    (
        "the access point's interface has a MAC of its own",
        "DOC:452-456, 797",
        ("a", "access_point.active(True), e.mod_peer(B, ifidx=1), e.send(B, 'x')", [True, None, True]),
        ("b", "e.recv()[0]", "2aaaab"),
    ),
    (
        "the buffer takes 13 bytes more than each message, and drops what it has acknowledged",
        "C:73-94, 578; DOC:384",
        ("a", "all([e.send(B, 'x' * 100) for _ in range(6)])", True),
        ("b", "counted()[3:], len(e.recv()[1])", [[4, 2], 100]),
        ("a", "e.send(B, 'x' * 173), e.send(B, 'x' * 172)", [True, True]),
        ("b", "counted()[3:]", [5, 3]),
    ),
    (
        "a new size applies from the next activation",
        "DOC:158-160",
        ("b", "e.config(rxbuf=5000)", None),
        ("a", "all([e.send(B, 'x' * 200) for _ in range(3)])", True),
        ("b", "counted()[3:], e.active(False), e.active(True)", [[2, 1], False, True]),
        ("a", "all([e.send(B, 'x' * 200) for _ in range(3)])", True),
        ("b", "counted()[3:]", [5, 1]),
    ),
    (
        "a callback gets the object, while the program sleeps",
        "C:595, PY:23",
        ("b", "e.irq(lambda source: calls.append(source.recv(0)[1]))", None),
        ("a", "e.send(B, 'x'), e.send(B, 'y')", [True, True]),
        ("b", "wait_for(lambda: len(calls) == 2), calls", [None, ["x", "y"]]),
    ),
    (
        "it can be polled, as aioespnow does",
        "C:846-852",
        ("b", "poller.poll(0)[0][1]", 4),
        ("a", "e.send(B, 'x')", True),
        ("b", "poller.poll(0)[0][1]", 5),
    ),
]


@pytest.fixture(scope="module")
def boards(tmp_path_factory):
    source = PROGRAM + "DEFAULTS = e.config('rxbuf'), e.config('timeout_ms')" + OBEY
    with run_program(tmp_path_factory.mktemp("espnow"), source, "a", "b", identities=IDENTITIES) as boards:
        yield {board.name: board for board in boards}


@pytest.mark.parametrize("fact", FACTS, ids=lambda fact: fact[0])
def test_fact(boards, fact):
    assert [board.ask("start_afresh()") for board in boards.values()] == [None, None]
    for board, expression, expected in fact[2:]:
        assert boards[board].ask(expression) == expected, f"{expression}; see {fact[1]}"
