"""Clients for users' programs, whose replies can be of any length. Must not judge."""

from __future__ import annotations

import json
from typing import Any

from ..protocols.operations import ClientOperation
from ..protocols.programs.lines import AnswerAssembler
from .clients import Workload
from .load.requests import ClientReply


class ChunkedReplyWorkload(Workload):
    """Clients for programs on simulated boards, whose long replies arrive in pieces."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._reply_assembler = AnswerAssembler()

    def _decode_reply(self, data: bytes) -> ClientReply | None:
        reply = super()._decode_reply(data)
        if reply is None or not reply.height:
            return reply
        full_value = self._reply_assembler.add_chunk(
            reply.client, reply.request, reply.board, reply.value or "", reply.height
        )
        return None if full_value is None else reply._replace(value=full_value, height=0)


class JsonWorkload(Workload):
    """Clients for programs that use none of Brownout's protocols. Requests and replies are JSON.

    Such a program executes a repeated request a second time, so only requests that change nothing are retried.
    """

    def _encode_request(
        self, client: int, request: int, name: str, key: str, value: str | None, expected: str | None
    ) -> bytes:
        return json.dumps([client, request, name, key, value, expected]).encode()

    def _decode_reply(self, data: bytes) -> ClientReply | None:
        return ClientReply(*json.loads(data))

    def _send_invalid_request(self, *_arguments: object) -> None:
        """Sends nothing: such a program has no limit of size, and does not recognise a replay."""

    @staticmethod
    def _can_retry(spec: ClientOperation) -> bool:
        return spec.value is None or (spec.closing and spec.again)
