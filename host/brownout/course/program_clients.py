"""Clients of programs, whose answers are as long as they have to be. Must not judge."""

from __future__ import annotations

import json
from typing import Any

from ..programs.lines import Joined
from ..protocols.operations import ClientOperation
from .clients import Reply, Workload


class LinesClients(Workload):
    """Of programs on simulated boards, whose long answers come in pieces."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._joined = Joined()

    def _unpack(self, data: bytes) -> Reply | None:
        reply = super()._unpack(data)
        if reply is None or not reply.height:
            return reply
        whole = self._joined.add(reply.client, reply.request, reply.board, reply.value or "", reply.height)
        return None if whole is None else reply._replace(value=whole, height=0)


class ProgramClients(Workload):
    """Of programs that know no protocol of ours: requests and answers are JSON.

    Such a program does what it is asked once more, so only what changes nothing is asked again.
    """

    def _pack(self, client: int, request: int, name: str, key: str, value: str | None, expected: str | None) -> bytes:
        return json.dumps([client, request, name, key, value, expected]).encode()

    def _unpack(self, data: bytes) -> Reply | None:
        return Reply(*json.loads(data))

    @staticmethod
    def _may_ask_again(row: ClientOperation) -> bool:
        return row.value is None or (row.closing and row.again)
