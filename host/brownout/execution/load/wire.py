"""How requests and replies look on the wire, and what the boards at its other end guarantee. Sends nothing."""

from __future__ import annotations

import itertools
import json
from collections.abc import Mapping, Sequence
from functools import cache
from typing import NamedTuple

from brownout_node.core import codec, schema
from brownout_node.core.errors import MessageError

from ...consistency.workloads import operation_id
from ...protocols.operations import ClientOperation
from ...protocols.programs.lines import AnswerAssembler
from .. import edge_cases

STATUS_NAMES = dict(schema.STATUSES)
RequestFields = tuple[str, str, str | None, str | None]  # operation, key, value, expected


class ClientReply(NamedTuple):
    """A reply or a timeout that ends an operation. board: the board that replied, if any."""

    client: int
    request: int
    status: str
    value: str | None = None
    height: int | None = None
    board: str | None = None


class WireFormat:
    """The format of Brownout's firmware, which applies each request only once. The other formats derive from it."""

    takes_invalid_requests = True  # boards recognise a replayed request, and refuse an oversized one
    mismatch_shows_value = True  # the reply to a `cas` that does not match has the key's value
    passing_statuses: tuple[str, ...] = ("busy", "refused", "stale")  # a client that insists asks again after these

    def __init__(self, cluster: int, protocols: Sequence[str], names_by_number: Mapping[int, str]) -> None:
        self._cluster = cluster
        self._names_by_number = dict(names_by_number)
        self._sequence_numbers = itertools.count(1)
        self._operation_number = cache(lambda name: operation_id(name, protocols))

    def address(self, request_fields: RequestFields, boards: list[str]) -> tuple[RequestFields, list[str]]:
        """The request as the boards can take it, and the boards to ask in place of these."""
        return request_fields, boards

    def encode_request(self, client: int, request: int, request_fields: RequestFields) -> bytes:
        name, key, value, expected = request_fields
        fields = (request, self._operation_number(name), key, value, expected)
        return codec.encode_message(self._cluster, client, 0, next(self._sequence_numbers), schema.COMMAND, fields)

    def encode_oversized_request(self, client: int, name: str, key: str) -> bytes:
        sequence = next(self._sequence_numbers)
        return edge_cases.build_oversized_request(self._cluster, client, sequence, self._operation_number(name), key)

    def decode_reply(self, data: bytes) -> ClientReply | None:
        """Returns None if the data is not a whole reply from this run."""
        try:
            cluster, source, _boot, _sequence, kind, fields = codec.decode_message(data)
        except MessageError:
            return None
        if kind != schema.REPLY or cluster != self._cluster:
            return None
        client, request, status, value, height = fields
        status_name = STATUS_NAMES.get(status, str(status))
        return ClientReply(client, request, status_name, value, height, self._names_by_number.get(source))

    def can_retry(self, spec: ClientOperation) -> bool:
        return spec.again


class ChunkedWireFormat(WireFormat):
    """The format of programs on simulated boards, whose long replies arrive in pieces."""

    def __init__(self, cluster: int, protocols: Sequence[str], names_by_number: Mapping[int, str]) -> None:
        super().__init__(cluster, protocols, names_by_number)
        self._reply_assembler = AnswerAssembler()

    def decode_reply(self, data: bytes) -> ClientReply | None:
        reply = super().decode_reply(data)
        if reply is None or not reply.height:
            return reply
        full_value = self._reply_assembler.add_chunk(
            reply.client, reply.request, reply.board, reply.value or "", reply.height
        )
        return None if full_value is None else reply._replace(value=full_value, height=0)


class JsonWireFormat(WireFormat):
    """The format of programs that use none of Brownout's protocols.

    Such a program executes a repeated request a second time, so only requests that change nothing are retried.
    """

    takes_invalid_requests = False

    def encode_request(self, client: int, request: int, request_fields: RequestFields) -> bytes:
        return json.dumps([client, request, *request_fields]).encode()

    def decode_reply(self, data: bytes) -> ClientReply | None:
        return ClientReply(*json.loads(data))

    def can_retry(self, spec: ClientOperation) -> bool:
        return spec.value is None or (spec.closing and spec.again)
