"""Clients that load a Cluster, and what must hold of the vote whatever happened to it. Judges; injects nothing.

The checks see everything: each message as it leaves with the journal it leaves from, each answer, each record. They
must fail for a replica that sends before it persists, counts quorums short, forgets its lock or votes once wiped.
"""

from __future__ import annotations

import hashlib
import random
from collections import defaultdict

from brownout_node.core import codec, schema
from cluster import Cluster, SentMessage, ViolationError

VOTE_KIND_NAMES = {schema.PREVOTE: "prevote", schema.PRECOMMIT: "precommit", schema.PROPOSAL: "proposal"}


class VoteMonitor:
    """Watches every vote as it leaves: none contradicts an earlier one, wiped since or not, and each obeys the lock."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.votes: dict[tuple[int, int, int, int], bytes | None] = {}  # (board, kind, height, round)
        # (height, round, value): who prevoted
        self.prevoters: dict[tuple[int, int, bytes], set[int]] = defaultdict(set)
        self.locks: dict[tuple[int, int], dict[int, bytes]] = defaultdict(dict)  # (board, height): round -> value
        self.submitted: set[tuple[int, int]] = set()
        self.proposals: dict[tuple[int, int], bytes] = {}
        self.proposers: dict[tuple[int, int], int] = {}
        cluster.on_sent.append(self.check_message)

    def check_message(self, sent: SentMessage) -> None:
        if sent.kind == schema.PROPOSAL:
            self._check_proposal(sent)
            height, round_, _valid_round, value = sent.fields
            if self.proposers.setdefault((height, round_), sent.source) != sent.source:
                return  # it only passes the proposal on
            value_id = hashlib.sha256(value).digest()[:8]
            sent = sent._replace(kind=schema.PREVOTE, fields=(height, round_, value_id))  # others count it as that
        if sent.kind in VOTE_KIND_NAMES:
            height, round_, value_id = sent.fields
            description = (
                f"board {sent.source} at {sent.time_ms} ms:"
                f" {VOTE_KIND_NAMES[sent.kind]} of height {height} round {round_}"
            )
            earlier_value_id = self.votes.setdefault((sent.source, sent.kind, height, round_), value_id)
            if earlier_value_id != value_id:
                raise ViolationError(f"{description} contradicts its earlier one")
            stored_vote_state = self._check_vote_is_durable(sent, description)
            has_later_prevote = (stored_vote_state[0], stored_vote_state[2]) > (height, round_)
            if stored_vote_state[:4] == (height, round_, round_, value_id):
                # Its own prevote counts once it is durable: it may never be sent, as the precommit says more.
                if value_id is not None:
                    self._check_vote_obeys_lock(sent, description)
                self.prevoters[height, round_, value_id].add(sent.source)
            elif has_later_prevote and (sent.source, schema.PREVOTE, height, round_) not in self.votes:
                # One step prevoted, precommitted and went on, and a later round's or height's record took the place.
                self.prevoters[height, round_, value_id].add(sent.source)
            if value_id is not None and sent.kind == schema.PREVOTE:
                self._check_vote_obeys_lock(sent, description)
                self.prevoters[height, round_, value_id].add(sent.source)
            if value_id is not None and sent.kind == schema.PRECOMMIT:
                if round_ == 0:
                    if hashlib.sha256(self.proposals.get((height, 0), b"")).digest()[:8] != value_id:
                        raise ViolationError(f"{description} is not for the proposal")
                elif not self._is_quorum(height, self.prevoters[height, round_, value_id]):
                    raise ViolationError(f"{description} without a quorum of prevotes")
                self.locks[sent.source, height][round_] = value_id

    def _check_proposal(self, sent: SentMessage) -> None:
        height, round_, _valid_round, value = sent.fields
        if self.proposals.setdefault((height, round_), value) != value:
            raise ViolationError(f"board {sent.source} proposed two values at height {height} round {round_}")

    def weights_at(self, height: int) -> dict[int, int]:
        """What each board's vote weighs at that height."""
        return {row[0]: row[2] for row in self.cluster.roster}

    def _is_quorum(self, height: int, boards: set[int]) -> bool:
        weights = self.weights_at(height)
        return 2 * sum(weights[board] for board in boards) > sum(weights.values())

    def _check_vote_is_durable(self, sent: SentMessage, description: str) -> tuple:
        packed = self.cluster.boards[sent.source].journal.get(schema.JOURNAL_VOTE)
        height, round_, value_id = sent.fields
        if packed is None:
            raise ViolationError(f"{description} is not durable")
        stored = codec.unpack("uuidid", packed)
        vote = stored[2:4] if sent.kind == schema.PREVOTE else stored[4:6]
        # A later vote of the same step may already have taken the record's place.
        if (stored[0], vote[0]) < (height, round_) or (
            (stored[0], *vote[:1]) == (height, round_) and vote[1] != value_id
        ):
            raise ViolationError(f"{description} is not durable")
        return stored

    def _check_vote_obeys_lock(self, sent: SentMessage, description: str) -> None:
        height, round_, value_id = sent.fields
        earlier_locks = [
            (earlier_round, value)
            for earlier_round, value in self.locks[sent.source, height].items()
            if earlier_round < round_
        ]
        if not earlier_locks:
            return
        locked_round, locked_value_id = max(earlier_locks)
        if locked_value_id != value_id and not any(
            self._is_quorum(height, self.prevoters[height, earlier_round, value_id])
            for earlier_round in range(locked_round, round_)
        ):
            raise ViolationError(f"{description} ignores the lock of round {locked_round}")


class SequentialClients:
    """Sequential clients of random boards: each retries through another board until it is answered or gives up."""

    def __init__(
        self,
        cluster: Cluster,
        client_count: int = 3,
        *,
        key_count: int = 3,
        retry_ms: int = 1500,
        give_up_ms: int = 20000,
        seed: int = 0,
    ) -> None:
        self.cluster = cluster
        self.random = random.Random(f"clients {cluster.seed} {seed}")
        self.key_count = key_count
        self.retry_ms = retry_ms
        self.give_up_ms = give_up_ms
        self.next_client = schema.FIRST_CLIENT + 100 * seed
        self.invoked: dict[tuple[int, int], tuple[int, tuple]] = {}  # (client, request): time, operation
        self.answered: dict[tuple[int, int], tuple[int, int, str | None, int]] = {}  # time, status, value, height
        self.pending: list[tuple[int, int]] = []
        self.is_stopped = False
        self._processed_reply_count = 0
        for _ in range(client_count):
            self._start_request(self._new_client_id(), 1)

    def _new_client_id(self) -> int:
        self.next_client += 1
        return self.next_client

    def _start_request(self, client: int, request: int) -> None:
        if self.is_stopped:
            return
        operation = self.random.choice((schema.PUT, schema.GET, schema.CAS))
        key = f"k{self.random.randrange(self.key_count)}"
        value = None if operation == schema.GET else f"{client}.{request}"
        expected = None
        if operation == schema.CAS:
            written_values = [row[1][2] for row in self.invoked.values() if row[1][1] == key] + [None]
            expected = self.random.choice(written_values[-4:])
        self.invoked[client, request] = (self.cluster.now_ms, (operation, key, value, expected))
        self.pending.append((client, request))
        self._send_request(client, request)

    def _send_request(self, client: int, request: int) -> None:
        self.collect_replies()
        if (client, request) not in self.pending:
            return
        started_ms, operation = self.invoked[client, request]
        if self.cluster.now_ms - started_ms > self.give_up_ms:
            self.pending.remove((client, request))
            self._start_request(self._new_client_id(), 1)
            return
        self.cluster.deliver_command(self.random.choice(list(self.cluster.boards)), client, request, *operation)
        self.cluster.call_at(
            self.cluster.now_ms + self.random.randrange(self.retry_ms // 2, self.retry_ms),
            self._send_request,
            client,
            request,
        )

    def collect_replies(self) -> None:
        """Take the answers that have come, and go on with the next requests."""
        replies = self.cluster.replies
        while self._processed_reply_count < len(replies):
            reply = replies[self._processed_reply_count]
            self._processed_reply_count += 1
            answer = (reply.time_ms, reply.status, reply.value, reply.height)
            key = (reply.client, reply.request)
            if key in self.answered:
                # Each board that is asked may answer a read by itself.
                if self.answered[key][1:] != answer[1:] and self.invoked[key][1][0] != schema.GET:
                    raise ViolationError(f"two answers to {key}: {self.answered[key]} and {answer}")
            elif key in self.pending and reply.status not in (schema.BUSY, schema.REFUSED):
                self.answered[key] = answer
                self.pending.remove(key)
                self.cluster.call_at(
                    self.cluster.now_ms + self.random.randrange(1, 80), self._start_request, key[0], key[1] + 1
                )

    def stop(self) -> None:
        self.is_stopped = True


def decided_log(cluster: Cluster) -> dict[int, bytes]:
    """height -> value, from every event and every journal; agreement is that there is one value for each."""
    value_ids: dict[int, tuple[bytes, int]] = {}
    for event in cluster.events:
        if event.name == "decided":
            decision = (event.fields["value_id"], event.board)
            first_decision = value_ids.setdefault(event.fields["height"], decision)
            if first_decision[0] != decision[0]:
                raise ViolationError(
                    f"height {event.fields['height']}: boards {first_decision[1]} and {event.board} decided differently"
                )
    # Journals keep the last decisions alone; earlier values are found by their id among what was proposed.
    proposed = {
        hashlib.sha256(sent.fields[3]).digest()[:8]: sent.fields[3]
        for sent in cluster.sent
        if sent.kind == schema.PROPOSAL
    }
    log = {
        height: (proposed[value_id], board) for height, (value_id, board) in value_ids.items() if value_id in proposed
    }
    for sent in cluster.sent:
        if sent.kind == schema.ENTRIES:
            for index, (value,) in enumerate(sent.fields[2]):
                _check_agreement(log, sent.fields[0] + index, value, sent.source)
    for board, state in cluster.boards.items():
        for key in state.journal.keys(schema.JOURNAL_LOG, schema.JOURNAL_LOG + schema.LOG_ENTRIES):
            _check_agreement(log, *codec.unpack("ub", state.journal.get(key)), board)
    return {height: log[height][0] for height in sorted(log)}


def _check_agreement(log: dict[int, tuple[bytes, int]], height: int, value: bytes, board: int) -> None:
    first_decision = log.setdefault(height, (value, board))
    if first_decision[0] != value:
        raise ViolationError(f"height {height}: boards {first_decision[1]} and {board} hold different decisions")


def expected_replies(
    log: dict[int, bytes], clients: SequentialClients
) -> dict[tuple[int, int], tuple[int, str | None, int, int]]:
    """Apply the log to a model; what each (client, request) must have been answered: status, value, height, place."""
    values: dict[str, str] = {}
    last_request: dict[int, int] = {}
    results: dict[tuple[int, int], tuple[int, str | None, int, int]] = {}
    position = max_evicted_client = 0
    for height in range(1, max(log, default=0) + 1):
        if height not in log:
            raise ViolationError(f"height {height} was decided by nobody, a later one was")
        for client, request, operation, key, value, expected in codec.unpack(schema.BATCH, log[height])[0]:
            if operation == schema.ADMIT:
                continue
            if clients.invoked.get((client, request), (0, None))[1] != (operation, key, value, expected):
                raise ViolationError(f"height {height}: nobody asked for request {request} of client {client}")
            if request <= last_request.get(client, 0) or (client not in last_request and client <= max_evicted_client):
                continue
            if client not in last_request and len(last_request) == schema.MAX_SESSIONS:
                max_evicted_client = max(max_evicted_client, min(last_request))
                del last_request[min(last_request)]
            last_request[client] = request
            position += 1
            status, result = schema.OK, None
            if operation == schema.GET:
                result = values.get(key)
            elif operation == schema.CAS and values.get(key) != expected:
                status, result = schema.MISMATCH, values.get(key)
            elif key not in values and len(values) == schema.MAX_KEYS:
                status = schema.FULL
            else:
                values[key] = value
            results[client, request] = (status, result, height, position)
    return results


def expect_unlogged_read(results: dict, clients: SequentialClients, key: str, height: int) -> tuple:
    """What a read without an entry must have been answered, as in `expected_replies`. It follows all of that height."""
    value, place = None, 0
    for request, (status, _result, applied_height, position) in results.items():
        operation, written_key, written_value, _expected = clients.invoked[request][1]
        if applied_height <= height:
            place = position
            if operation != schema.GET and status == schema.OK and written_key == key:
                value = written_value
    return schema.OK, value, height, place + 0.5


def check_safety(cluster: Cluster, clients: SequentialClients) -> None:
    """Agreement, validity, requests applied once, durable and linearizable answers, equal states at equal heights."""
    clients.collect_replies()
    logged = expected_replies(decided_log(cluster), clients)
    results = dict(logged)
    for key, (_time_ms, status, _value, height) in clients.answered.items():
        operation, read_key, *_ = clients.invoked[key][1]
        if operation == schema.GET and status == schema.OK and (key not in logged or logged[key][2] != height):
            results[key] = expect_unlogged_read(logged, clients, read_key, height)
    for key, (_time_ms, status, value, height) in clients.answered.items():
        if status != schema.EXPIRED and results.get(key, ())[:3] != (status, value, height):
            raise ViolationError(f"{key} was answered {(status, value, height)}, the log says {results.get(key)}")
    completed = sorted((answer[0], results[key][3], key) for key, answer in clients.answered.items() if key in results)
    for key, (invoked_ms, _operation) in clients.invoked.items():
        if key in results:
            for answered_ms, position, other in completed:
                if answered_ms >= invoked_ms:
                    break
                if position > results[key][3]:
                    raise ViolationError(f"{key} began after {other} was answered, yet took effect before it")
    applied = defaultdict(set)
    digests: dict[int, bytes] = {}
    for event in cluster.events:
        if event.name == "applied":
            applied[event.fields["client"], event.fields["request"]].add(event.fields["height"])
        if event.name == "digest" and event.fields["protocol"] not in ("gossip", "membership"):
            height, digest = event.fields["height"], event.fields["digest"]
            if digests.setdefault(height, digest) != digest:
                raise ViolationError(f"board {event.board} has another state at height {height}")
    applied_twice = {key: heights for key, heights in applied.items() if len(heights) > 1}
    if applied_twice:
        raise ViolationError(f"applied twice: {applied_twice}")


def next_height(cluster: Cluster, board: int = 1) -> int:
    return cluster.node(board).protocols[0].register.next_height


def check_liveness(cluster: Cluster, clients: SequentialClients, timeout_ms: int = 15000) -> None:
    """After the last fault: what is asked is answered within the bound, and every board comes to the same height."""
    clients.stop()

    def are_all_answered() -> bool:
        clients.collect_replies()
        return not clients.pending

    if not cluster.run_until(are_all_answered, timeout_ms):
        raise ViolationError(f"seed {cluster.seed}: no answer within {timeout_ms} ms to {clients.pending}")

    def have_same_height() -> bool:
        return len({next_height(cluster, board) for board in cluster.boards}) == 1

    if not cluster.run_until(have_same_height, timeout_ms):
        heights = {board: next_height(cluster, board) for board in cluster.boards}
        raise ViolationError(f"seed {cluster.seed}: heights differ after {timeout_ms} ms: {heights}")
    states = {cluster.node(board).protocols[0].digest() for board in cluster.boards}
    if len(states) != 1:
        raise ViolationError(f"seed {cluster.seed}: states differ at the same height")
