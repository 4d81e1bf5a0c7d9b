"""Waits until the servers answer, and tries each function of the client, before a campaign begins.

A mistake in the client would otherwise look like an outage, and data of an earlier run like a violation.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Mapping, Sequence

from ...config.campaign.planner import Plan
from ...errors import CannotStartError
from ...execution.clients import ClientReply, RequestFields
from .board import ServerBoard
from .campaign import ServerTable
from .catch_up import MARKER_KEY
from .clients import ClientProcess

TRIAL_KEY = "brownout-trial"
RETRY_INTERVAL_S = 0.1


def wait_until_serving(
    server: ServerTable,
    plan: Plan,
    client: ClientProcess,
    boards: Mapping[str, ServerBoard],
    require_running_servers: Callable[[], None],
) -> None:
    """Raises CannotStartError unless every board answers a `get`, and some board a `put` and a `cas`."""
    deadline_s = time.monotonic() + server.starts_within_s

    def call_until_answered(names: Sequence[str], request_fields: RequestFields) -> ClientReply:
        for name in itertools.cycle(names):
            require_running_servers()
            reply = client.try_call(name, request_fields, plan.workload["operation_timeout_s"])
            if reply.status in ("ok", "mismatch"):
                break
            if time.monotonic() > deadline_s:
                raise CannotStartError(
                    f"the server of {name} has not answered a `{request_fields[0]}` within {server.starts_within_s:g} s"
                    f" (`starts_within_s`). The client said: {reply.value}. {boards[name].quote_output()}"
                )
            time.sleep(RETRY_INTERVAL_S)
        return reply

    # Every run writes the marker, and none has yet.
    for name in boards:
        if (value := call_until_answered([name], ("get", MARKER_KEY, None, None)).value) is not None:
            raise CannotStartError(
                f"{name} answered {value!r} for the key {MARKER_KEY!r}, which nobody has written yet. `get` must return"
                " None for a missing key, and the server must keep all its data in $BROWNOUT_FOLDER"
            )
    call_until_answered(list(boards), ("put", TRIAL_KEY, "first", None))
    if "cas" in plan.workload["mix"] and server.has_cas:
        call_until_answered(list(boards), ("cas", TRIAL_KEY, "second", "first"))
