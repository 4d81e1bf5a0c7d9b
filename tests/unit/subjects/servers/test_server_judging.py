"""The catch-up of servers, and the rules of the check `final_values`, on histories whose truth is known."""

from __future__ import annotations

from itertools import pairwise
from random import Random

import pytest
from brownout.checkers.analysis.service.waiting import Request, Waits, _read_request
from brownout.history.piece import FOREVER_NS
from brownout.history.types import Operation, Outcome
from brownout.subjects.servers.catch_up import MARKER_KEY, MarkerHistory
from brownout.subjects.servers.check_final_values import (
    find_disagreements,
    find_invented_values,
    find_lasting_mismatches,
)
from brownout.subjects.servers.check_sequential import find_order_violations
from brownout.subjects.servers.load import NEVER_WRITTEN

BOARDS = ("b1", "b2", "b3")
INTERVAL, LATENCY = 200, 5


def call(name, key, value, board, at_ns, outcome=Outcome.OK):
    is_ok = outcome is Outcome.OK
    operation = Operation(0, 0, 0, name, key, value if name == "put" else None, None, board, at_ns, outcome=outcome)
    operation.finished_ns, operation.answered = (at_ns + LATENCY, board) if is_ok else (None, None)
    operation.result = value if name == "get" and is_ok else None
    return operation


@pytest.mark.parametrize("seed", range(40))
def test_catch_up_is_at_most_one_interval_above_the_truth(seed):
    """b3 is cut off, and until it has caught up it either serves what it had, or nothing."""
    random = Random(seed)
    cut_ns, healed_ns = random.randrange(500, 1500), random.randrange(3000, 4000)
    caught_up_ns, is_stale = healed_ns + random.randrange(3000), random.random() < 0.5
    operations = []
    for number, at_ns in enumerate(range(0, 8000, INTERVAL), 1):
        is_behind, writer = cut_ns <= at_ns + LATENCY < caught_up_ns, BOARDS[number % 3]
        outcome = Outcome.INFO if is_behind and writer == "b3" else Outcome.OK
        operations.append(call("put", MARKER_KEY, str(number), writer, at_ns, outcome))
        operations += [call("get", MARKER_KEY, str(number), board, at_ns) for board in BOARDS[: 3 - is_behind]]
        if is_behind:
            operations.append(call("get", MARKER_KEY, "1", "b3", at_ns, Outcome.OK if is_stale else Outcome.INFO))
    markers = MarkerHistory(operations)
    assert caught_up_ns <= markers.find_caught_up_ns("b3", healed_ns) <= caught_up_ns + INTERVAL
    assert healed_ns <= markers.find_caught_up_ns("b1", healed_ns) <= healed_ns + INTERVAL
    too_short = MarkerHistory(operation for operation in operations if operation.invoked_ns + LATENCY < caught_up_ns)
    assert too_short.find_caught_up_ns("b3", healed_ns) == FOREVER_NS


@pytest.mark.parametrize(("do_reads_count", "downtime_ms"), [(False, 6005), (True, 100)])
def test_reads_do_not_hide_a_downtime_of_writes(do_reads_count, downtime_ms):
    """No write is served from 2 s to 8 s. A read is answered every 100 ms."""
    requests = []
    for at_ms in range(0, 10_000, 100):
        is_served = not 2000 <= at_ms < 8000
        until_ms = at_ms + (5 if is_served else 5000)
        requests.append(Request(at_ms * 10**6, until_ms * 10**6, is_served, False, "put"))
        requests.append(Request(at_ms * 10**6, at_ms * 10**6, True, False, "get", do_reads_count))
    assert Waits(sorted(requests)).longest_outage(0, 10**10).ms == downtime_ms


def problems_after(*answers, consistency="eventual", boards=BOARDS):
    operations = [call("put", "k0", "x", "b1", 0), call("get", "k0", "old", "b2", 1)]
    for at_ns, (board, value) in enumerate(answers, 100):
        operations.append(call("get", "k0", value, board, at_ns, Outcome.INFO if value == "silent" else Outcome.OK))
    return [problem.detail for problem in find_disagreements(operations, boards, consistency)]


def test_only_the_last_answers_have_to_agree():
    assert problems_after(("b1", "x"), ("b2", None), ("b3", "x"), ("b2", "x")) == []
    assert problems_after(("b1", "x"), ("b2", "x"), ("b3", "x"), ("b2", None)) == [
        "key 'k0': b1 and b2 still answer differently at the end"
    ]


def test_silent_board_is_named_unless_it_is_lost():
    answers = ("b1", "x"), ("b2", "x"), ("b3", "silent")
    assert problems_after(*answers) == ["b3 does not answer a `get` of 'k0' at the end"]
    assert problems_after(*answers, boards=BOARDS[:2]) == []


def test_agreeing_on_nothing_is_a_lost_write():
    answers = [(board, None) for board in BOARDS]
    assert problems_after(*answers) == ["an acknowledged write of 'k0' is gone: at the end, no board has that key"]
    assert problems_after(*answers, consistency=None) == []  # `durability` reports it, and waiting would not help


def test_value_must_have_been_written_to_its_key_before():
    writes = [call("put", "k0", "maybe", "b1", 10, Outcome.INFO), call("put", "k0", "late", "b1", 90)]
    sound = [call("get", "k0", "maybe", "b2", 20), call("get", "k0", None, "b2", 30)]
    invented = [call("get", "k1", "maybe", "b2", 40), call("get", "k0", "late", "b2", 50)]
    assert list(find_invented_values([*writes, *sound, *invented])) == invented


def compare_and_set(key, expected, status, at_ns):
    cas = call("cas", key, None, "b1", at_ns, Outcome.OK if status == "ok" else Outcome.FAIL)
    cas.expected, cas.value, cas.status = expected, f"v{at_ns}", status
    return cas


def test_cas_may_match_only_what_was_written():
    first, second = compare_and_set("k0", None, "ok", 0), compare_and_set("k0", "v0", "ok", 10)
    wrong = compare_and_set("k0", "other", "ok", 20)
    assert list(find_invented_values([first, second, wrong, compare_and_set("k0", "other", "mismatch", 30)])) == [wrong]


@pytest.mark.parametrize(
    ("key", "expected", "last_status", "is_found"),
    [
        ("brownout-cas-b1", None, "mismatch", True),
        ("brownout-cas-b1", "v0", "mismatch", True),
        ("brownout-cas-b1", "v0", "ok", False),
        ("brownout-cas-b1", NEVER_WRITTEN, "mismatch", False),
        ("k0", "v0", "mismatch", False),  # others write it too
    ],
)
def test_cas_has_to_match_a_key_of_its_own_in_the_end(key, expected, last_status, is_found):
    tries = [compare_and_set(key, expected, "mismatch", 10), compare_and_set(key, expected, last_status, 20)]
    assert list(find_lasting_mismatches(tries)) == [tries] * is_found


def test_only_a_write_that_saw_a_value_replaces_it():
    def find_problems(*operations):
        final_reads = [call("get", "k0", "x", board, 100) for board in BOARDS]
        return list(
            find_disagreements([call("put", "k0", "x", "b1", 0), *operations, *final_reads], BOARDS, "eventual")
        )

    assert not find_problems(call("put", "k0", "y", "b2", 20))
    assert not find_problems(call("put", "k0", "y", "b1", 2))  # the two overlap
    assert not find_problems(call("put", "k0", "y", "b1", 20, Outcome.INFO))
    assert find_problems(call("put", "k0", "y", "b1", 20))
    assert find_problems(call("get", "k0", "x", "b2", 10), call("put", "k0", "y", "b2", 20))


@pytest.mark.parametrize(("reading_board", "is_sequential"), [("b1", False), ("b2", True)])
def test_session_must_read_its_own_write(reading_board, is_sequential):
    operations = [call("put", "k0", "x", "b1", 0), call("put", "k0", "y", "b1", 10)]
    operations.append(call("get", "k0", "x", reading_board, 20))
    for number, operation in enumerate(operations):
        operation.request = number
    assert (not list(find_order_violations(operations))) == is_sequential


@pytest.mark.parametrize("seed", range(30))
def test_downtime_is_the_longest_gap_between_acknowledged_writes(seed):
    """The server refuses connections until long after its fault, or for ever. Each error comes at once."""
    random = Random(seed)
    from_ms = random.randrange(1000, 2000)
    healed_ms = from_ms + random.choice((1, 500))
    back_ms = healed_ms + random.choice((random.randrange(200, 7000), 10**6))
    operations = [
        call("put", "k0", "x", "b1", at_ms * 10**6, Outcome.INFO if from_ms <= at_ms < back_ms else Outcome.OK)
        for at_ms in range(0, 12_000, 50)
    ]
    for operation in (operation for operation in operations if not operation.finished_ns):
        operation.status, operation.gave_up_ns = "error", operation.invoked_ns + LATENCY
    waits = Waits([_read_request(one, min(one.invoked_ns + 5 * 10**9, 12 * 10**9), None) for one in operations])
    answers_ns = [operation.finished_ns for operation in operations if operation.finished_ns]
    gap_ms = max(later - earlier for earlier, later in pairwise([*answers_ns, 12 * 10**9])) / 1e6
    downtime = waits.measure_downtime(from_ms * 10**6, healed_ms * 10**6)
    assert (downtime.ms, downtime.is_unfinished) == (pytest.approx(gap_ms, abs=51), back_ms > 12_000)
