"""The judge of Kafka-style logs leaves sound answers alone and names each anomaly; figures of a broadcast."""

from __future__ import annotations

import json
from random import Random

import pytest
from brownout.consistency.workloads.kafka import KAFKA, check_kafka_logs
from brownout.history.types import Operation, Outcome
from brownout.measuring.metrics.node_traffic import stable_latencies_ms

LOST, REFUSED = "lost", "refused"
KafkaStep = tuple[str, object, object]  # operation, what was asked, the answer


def make_operations(*steps: KafkaStep) -> list[Operation]:
    """One client asks one board for these, a millisecond apart. Messages go to key 0."""
    operations = []
    for index, (name, value, result) in enumerate(steps):
        operation = Operation(
            0, 1000, index, name, "0" if name == "send" else "all", json.dumps(value), None, "b1", index * 10**6
        )
        operation.outcome = Outcome.INFO if result == LOST else Outcome.FAIL if result == REFUSED else Outcome.OK
        if result != LOST:
            operation.result, operation.finished_ns = json.dumps(result), operation.invoked_ns + 1
        operations.append(operation)
    return operations


def poll_step(offset: int, *pairs: object) -> KafkaStep:
    return "poll", {"0": offset}, {"0": pairs}


SEND_STEPS: list[KafkaStep] = [("send", 7, 2), ("send", 8, 5), ("send", 9, 6)]
POLL_ALL = poll_step(0, [2, 7], [5, 8], [6, 9])
COMMIT_STEP: KafkaStep = ("commit_offsets", {"0": 2}, LOST)


@pytest.mark.parametrize(
    "steps",
    [
        [POLL_ALL],
        [poll_step(0), ("poll", {"0": 0}, {}), ("poll", {"0": 0}, {"0": None}), POLL_ALL],
        [poll_step(0, [2, 7]), poll_step(3, [5, 8], [6, 9])],
        [("send", 10, LOST), ("send", 11, LOST), POLL_ALL, poll_step(7, [9, 11])],
        [POLL_ALL, COMMIT_STEP, poll_step(0, [5, 8])],
        [
            POLL_ALL,
            ("list_committed_offsets", ["0", "1"], {"0": 0}),
            COMMIT_STEP,
            ("list_committed_offsets", ["0"], {"0": 3}),
        ],
    ],
)
def test_gaps_lag_and_unanswered_requests_are_valid(steps: list[KafkaStep]) -> None:
    assert [problem.detail for problem in check_kafka_logs(make_operations(*SEND_STEPS, *steps))] == []


@pytest.mark.parametrize(
    ("steps", "expected_detail"),
    [
        ([("send", 10, 5)], "inconsistent offsets: offset 5 of key 0 holds messages 8 and 10"),
        ([poll_step(0, [2, 8])], "inconsistent offsets"),
        ([poll_step(7, [7, 9])], "duplicate: message 9 of key 0 is at offsets 6 and 7"),
        ([poll_step(7, [7, 10]), ("send", 10, 7)], "message 10 of key 0, which nobody had sent"),
        ([poll_step(0, [2, "7"])], "which nobody had sent"),
        ([("send", 10, REFUSED), poll_step(7, [7, 10])], "aborted read"),
        ([("send", 10, 3)], "nonmonotonic send"),
        ([POLL_ALL, poll_step(0, [5, 8], [2, 7])], "nonmonotonic poll"),
        ([POLL_ALL, poll_step(0, [2, 7], [2, 7])], "nonmonotonic poll"),
        ([POLL_ALL, poll_step(3, [2, 7], [5, 8])], "nonmonotonic poll"),
        ([POLL_ALL, poll_step(0, [2, 7], [6, 9])], "without message 8 at 5"),
        ([POLL_ALL, poll_step(3, [6, 9])], "without message 8 at 5"),
        ([POLL_ALL, poll_step(0, [5, 8]), COMMIT_STEP], "without message 7 at 2"),
        ([POLL_ALL, COMMIT_STEP, ("list_committed_offsets", ["0"], {"0": 6})], "nobody had committed 5"),
        ([poll_step(0, [2, 7])], "lost write: no poll returned message 8 of key 0 at offset 5, nor 1 more"),
        ([("send", 10, "7")], "expected an offset"),
        *(
            ([("poll", {"0": 0}, reply)], "expected a table of keys with [offset, message] pairs")
            for reply in ([], {"0": 1}, {"0": [[1]]}, {"0": [["2", 7]]})
        ),
        ([POLL_ALL, ("list_committed_offsets", ["0"], {"0": "2"})], "expected a table of keys with offsets"),
    ],
)
def test_each_anomaly_is_named(steps: list[KafkaStep], expected_detail: str) -> None:
    (problem,) = check_kafka_logs(make_operations(*SEND_STEPS, *steps))
    assert expected_detail in problem.detail
    assert problem.evidence
    assert problem.may_resolve == expected_detail.startswith("lost write")


def test_final_polls_cover_existing_keys_and_stop() -> None:
    poll_spec = KAFKA.operations[1]
    assert poll_spec.further is not None
    assert poll_spec.begins(make_operations(*SEND_STEPS)) == ['{"0":0}']
    assert [
        poll_spec.further(operation) for operation in make_operations(POLL_ALL, poll_step(7), poll_step(7, [2, 7]))
    ] == ['{"0":7}', None, None]


@pytest.mark.parametrize("seed", range(10))
def test_stable_latency_ends_at_last_incomplete_read(seed: int) -> None:
    random = Random(seed)
    steps: list[KafkaStep] = []
    for element in range(20):
        steps += [
            ("add", element, None),
            ("read", None, [added for added in range(element + 1) if random.random() < 0.9]),
        ]
    operations = make_operations(*steps, ("read", None, list(range(19))))
    expected = []
    for element in range(19):  # the last one never becomes stable
        incomplete_reads = [
            index for index, (name, _, elements) in enumerate(steps) if name == "read" and element not in elements
        ]  # type: ignore[operator]
        expected.append(max(0, max(incomplete_reads, default=0) - 2 * element))
    assert sorted(stable_latencies_ms(operations)) == sorted(expected)
