"""The workload against a stand-in for boards behind a real broker: outcomes, retries, client ids, the same choices."""

from __future__ import annotations

import threading
from collections import Counter

import paho.mqtt.client as paho
import pytest
from brownout.config.campaign.workload import WorkloadPlan
from brownout.errors import RigError
from brownout.execution.clients import Workload
from brownout.hardware.transport.mqtt import broker_connector
from brownout.history.types import Outcome
from brownout_node.core import codec, schema
from mqtt_helpers import MosquittoBroker, free_port, wait_until

pytestmark = [pytest.mark.system, pytest.mark.needs("mosquitto")]
BOARDS = ("b1", "b2", "b3")
CLUSTER_ID = 7
# For boards that all answer. On a busy host, a late answer would bring a retry, a timeout or a spare client.
PATIENT = {"spare_clients": 0, "attempt_timeout_s": 10, "operation_timeout_s": 20}


REJECTION_STATUSES = {"busy": schema.BUSY, "expired": schema.EXPIRED, "full": schema.FULL, "decided full": schema.FULL}


class FakeBoardCluster:
    """All boards at once: one register map, sessions, and a behaviour that a test can set for each board."""

    def __init__(self, port):
        self.behaviours = dict.fromkeys(BOARDS, "good")
        self.registers = {}
        self.received_requests = []  # (board, client, request)
        self._sessions = {}
        self._client = paho.Client(paho.CallbackAPIVersion.VERSION2, client_id="boards")
        self._client.on_message = self._on_message
        ready = threading.Event()
        self._client.on_subscribe = lambda *_arguments: ready.set()
        self._client.on_connect = lambda client, *_arguments: client.subscribe("bed/cmd/+", 1)
        self._client.reconnect_delay_set(1, 1)
        self._client.connect("127.0.0.1", port)
        self._client.loop_start()
        assert ready.wait(5.0)

    def close(self):
        self._client.disconnect()
        self._client.loop_stop()

    def _on_message(self, _client, _data, message):
        board = message.topic.rpartition("/")[2]
        _cluster, client, _boot, _sequence, kind, fields = codec.decode_message(message.payload)
        assert kind == schema.COMMAND
        request, operation, key, value, expected = fields
        self.received_requests.append((board, client, request))
        behaviour = self.behaviours[board]
        if behaviour == "silent":
            return
        if behaviour == "good" or behaviour == "deaf afterwards":
            if (client, request) not in self._sessions:
                self._sessions[client, request] = self._apply_operation(operation, key, value, expected)
            status, result = self._sessions[client, request]
            if behaviour == "deaf afterwards":
                return
        else:
            status, result = REJECTION_STATUSES[behaviour], None
        height = 0 if behaviour in ("busy", "expired", "full") else 5
        source = BOARDS.index(board) + 1
        reply = codec.encode_message(CLUSTER_ID, source, 1, 1, schema.REPLY, (client, request, status, result, height))
        self._client.publish(f"bed/re/{client}", reply, qos=1)

    def _apply_operation(self, operation, key, value, expected):
        if operation == schema.GET:
            return schema.OK, self.registers.get(key)
        if operation == schema.CAS and self.registers.get(key) != expected:
            return schema.MISMATCH, self.registers.get(key)
        self.registers[key] = value
        return schema.OK, None


class WorkloadLab:
    def __init__(self, directory):
        self.broker = MosquittoBroker(directory)
        self.broker.start()
        self.boards = FakeBoardCluster(self.broker.port)
        self.workloads = []

    def start_workload(self, seed=1, attempt_timeout_s=0.15, **plan):
        on_invoke = plan.pop("on_invoke", None)
        defaults = {"operations_per_s": 200.0, "rumours_per_s": 0.0, "operation_timeout_s": 0.6}
        workload = Workload(
            WorkloadPlan(**{**defaults, **plan}),
            "bed",
            CLUSTER_ID,
            BOARDS,
            seed,
            attempt_timeout_s=attempt_timeout_s,
            on_invoke=on_invoke,
            names_by_number=dict(enumerate(BOARDS, 1)),
        )
        self.workloads.append(workload)
        workload.start(broker_connector("workload", "127.0.0.1", self.broker.port))
        return workload

    def run_workload(self, operation_count, **plan):
        """The operations of a workload of which `operation_count` have been begun, and the workload."""
        workload = self.start_workload(**plan)
        wait_until(lambda: len(workload.operations) >= operation_count, f"{operation_count} operations", 20.0)
        return workload.stop(), workload

    def close(self):
        for workload in self.workloads:
            workload.close()
        self.boards.close()
        self.broker.kill()


@pytest.fixture
def lab(tmp_path):
    lab = WorkloadLab(tmp_path)
    yield lab
    lab.close()


def test_healthy_boards_answer_all_operations(lab):
    operations, workload = lab.run_workload(60, **PATIENT)
    assert all(operation.outcome in (Outcome.OK, Outcome.FAIL) for operation in operations)
    assert {operation.status for operation in operations} <= {"ok", "mismatch"}
    assert {operation.operation for operation in operations} == {"put", "get", "cas"}
    assert {operation.process for operation in operations} == {0, 1, 2}
    values = [operation.value for operation in operations if operation.value is not None]
    assert len(values) == len(set(values))
    assert all(operation.finished_ns > operation.invoked_ns for operation in operations)
    for process in range(3):
        process_operations = [operation for operation in operations if operation.process == process]
        assert all(
            later.invoked_ns >= earlier.finished_ns
            for earlier, later in zip(process_operations, process_operations[1:], strict=False)
        )
    cas_operations = [operation for operation in operations if operation.operation == "cas"]
    assert any(operation.outcome is Outcome.OK for operation in cas_operations)
    reads = workload.run_final_reads()
    assert {operation.key: operation.result for operation in reads} == {
        key: lab.boards.registers.get(key) for _name, key in workload.final_read_keys()
    }


def test_workload_is_deterministic_per_seed(lab):
    def operation_choices(seed):
        operations, workload = lab.run_workload(40, seed=seed, clients=1, **PATIENT)
        workload.close()
        lab.boards.registers.clear()
        lab.boards._sessions.clear()
        return [(operation.operation, operation.key, operation.board) for operation in operations[:40]]

    first = operation_choices(5)
    assert first == operation_choices(5)
    assert first != operation_choices(6)


def test_silent_board_triggers_retry_on_another_board(lab):
    lab.boards.behaviours["b1"] = "deaf afterwards"
    operations, _ = lab.run_workload(40, operation_timeout_s=20)
    assert all(operation.status in ("ok", "mismatch") for operation in operations)
    attempts = Counter((client, request) for _board, client, request in lab.boards.received_requests)
    assert max(attempts.values()) >= 2
    assert any(operation.board != "b1" for operation in operations if attempts[operation.client, operation.request] > 1)


def test_timeout_retires_process_and_client_id(lab):
    lab.boards.behaviours = dict.fromkeys(BOARDS, "silent")
    operations, _ = lab.run_workload(9)
    assert {operation.outcome for operation in operations} == {Outcome.INFO}
    assert {operation.status for operation in operations} == {"timeout"}
    assert all(operation.finished_ns is None for operation in operations)
    processes = [operation.process for operation in operations]
    clients = [operation.client for operation in operations]
    assert len(set(processes)) == len(processes)
    assert len(set(clients)) == len(clients)
    assert sorted(clients)[0] == schema.FIRST_CLIENT


@pytest.mark.parametrize("behaviour", ["busy", "full"])
def test_rejection_is_definite_failure(lab, behaviour):
    lab.boards.behaviours = dict.fromkeys(BOARDS, behaviour)
    operations, _ = lab.run_workload(12, **PATIENT)
    assert {(operation.outcome, operation.status) for operation in operations} == {(Outcome.FAIL, behaviour)}
    assert {operation.process for operation in operations} == {0, 1, 2}
    assert {operation.client for operation in operations} == {1000, 1001, 1002}


def test_expired_session_starts_new_client(lab):
    lab.boards.behaviours = dict.fromkeys(BOARDS, "expired")
    operations, _ = lab.run_workload(9, **PATIENT)
    assert {(operation.outcome, operation.status) for operation in operations} == {(Outcome.FAIL, "expired")}
    assert {operation.process for operation in operations} == {0, 1, 2}
    assert len({operation.client for operation in operations}) == len(operations)


def test_rejection_after_retry_is_indeterminate(lab):
    lab.boards.behaviours = {"b1": "silent", "b2": "busy", "b3": "silent"}
    operations, _ = lab.run_workload(20)
    for operation in operations:
        was_sent_once = (
            sum(entry[1:] == (operation.client, operation.request) for entry in lab.boards.received_requests) == 1
        )
        assert operation.outcome is (Outcome.FAIL if operation.status == "busy" else Outcome.INFO)
        assert was_sent_once or operation.status == "timeout"


@pytest.mark.parametrize("behaviour", ["expired", "full"])
def test_local_rejection_leaves_earlier_attempt_indeterminate(lab, behaviour):
    """b1 may have done it and lost its answer: b2's state, or its lack of room, tells nothing of that."""
    lab.boards.behaviours = {"b1": "deaf afterwards", "b2": behaviour, "b3": "deaf afterwards"}
    operations, _ = lab.run_workload(20)
    attempts = Counter((client, request) for _board, client, request in lab.boards.received_requests)
    rejected = [operation for operation in operations if operation.status == behaviour]
    assert {attempts[operation.client, operation.request] > 1 for operation in rejected} == {True, False}
    for operation in rejected:
        was_retried = attempts[operation.client, operation.request] > 1
        assert operation.outcome is (Outcome.INFO if was_retried else Outcome.FAIL)


def test_decided_full_status_fails_all_attempts(lab):
    lab.boards.behaviours = {"b1": "silent", "b2": "decided full", "b3": "silent"}
    operations, _ = lab.run_workload(20)
    rejected = [operation for operation in operations if operation.status == "full"]
    attempts = Counter((client, request) for _board, client, request in lab.boards.received_requests)
    assert any(attempts[operation.client, operation.request] > 1 for operation in rejected)
    assert {operation.outcome for operation in rejected} == {Outcome.FAIL}


def test_rumour_writes_and_deletes_are_sent_once(lab):
    invoked = []
    operations, _ = lab.run_workload(
        40,
        operations_per_s=0.0,
        rumours_per_s=200.0,
        deletes=0.3,
        on_invoke=lambda operation: invoked.append(operation),
    )
    assert invoked == operations
    operations = [operation for operation in operations if not operation.purpose]  # without the reads that witness them
    assert {operation.operation for operation in operations} == {"write", "delete"}
    assert all((operation.value is None) == (operation.operation == "delete") for operation in operations)
    assert max(Counter((client, request) for _board, client, request in lab.boards.received_requests).values()) == 1
    assert {operation.board for operation in operations} == set(BOARDS)


def test_unsent_operations_never_reach_boards(lab):
    workload = lab.start_workload()
    wait_until(lambda: workload.operations, "it runs")
    lab.broker.kill()
    wait_until(
        lambda: any(operation.status == "unsent" for operation in workload.operations), "an operation could not be sent"
    )
    lab.broker.start()
    count_before_restart = len(workload.operations)
    wait_until(
        lambda: any(operation.status == "ok" for operation in workload.operations[count_before_restart:]),
        "it goes on",
        15.0,
    )
    unsent = {(operation.client, operation.request) for operation in workload.stop() if operation.status == "unsent"}
    assert not unsent & {entry[1:] for entry in lab.boards.received_requests}


def test_operation_records_answering_board(lab):
    lab.boards.behaviours["b1"] = "silent"
    operations, _ = lab.run_workload(40)
    assert {operation.answered for operation in operations if operation.status in ("ok", "mismatch")} == {"b2", "b3"}
    # On a busy host, a board's answer may come after the client has gone on to the next.
    assert all(one.answered in (one.board, *one.tried[:-1]) for one in operations if one.status == "ok")
    assert all(operation.answered is None for operation in operations if operation.status in ("timeout", "unsent"))


def test_missing_broker_raises_rig_error():
    workload = Workload(WorkloadPlan(), "bed", CLUSTER_ID, BOARDS, 1)
    port = free_port()
    with pytest.raises(RigError, match=f"no MQTT broker answers at 127.0.0.1:{port}"):
        workload.start(broker_connector("workload", "127.0.0.1", port, timeout_s=0.3))
    workload.close()
