"""Waits until the servers answer, and tries each function of the client, before a campaign begins.

A mistake in the client would otherwise look like an outage, and data of an earlier run like a violation.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Mapping, Sequence

from ...config.campaign.planner import Plan
from ...consistency.workloads.model import SINGLE_KEY
from ...errors import CannotStartError
from ...execution.load.requests import ATTEMPT_TIMEOUT_S
from ...execution.load.wire import ClientReply, RequestFields
from .board import ServerBoard
from .caller import FIND_LEADER, SET_UP
from .campaign import ServerTable
from .catch_up import MARKER_KEY
from .clients import ClientProcess

TRIAL_KEY = "brownout-trial"
RETRY_INTERVAL_S = 0.1
PAUSED_TRIAL_S = 0.5  # a server that is not paused answers within this time
SET_UP_CALL: RequestFields = (SET_UP, "the cluster", None, None)


class Readiness:
    """Each method raises CannotStartError if the servers do not do their part within `starts_within_s`."""

    def __init__(
        self,
        server: ServerTable,
        plan: Plan,
        client: ClientProcess,
        boards: Mapping[str, ServerBoard],
        require_running_servers: Callable[[], None],
    ) -> None:
        self._server, self._workload, self._client, self._boards = server, plan.workload, client, boards
        self._require_running_servers = require_running_servers
        self._deadline_s = time.monotonic() + server.starts_within_s
        self._has_model = bool(plan.workload.get("model"))

    def wait_for_reads(self) -> None:
        """Sets the cluster up, if the client does that, and waits until every board answers a read."""
        if self._server.setup:
            self._call_until_answered(list(self._boards)[:1], SET_UP_CALL, self._server.starts_within_s)
        for name in self._boards:
            if self._has_model:
                self._require_empty_data(name)
            # Every run writes the marker, and none has yet.
            elif (value := self._call_until_answered([name], ("get", MARKER_KEY, None, None)).value) is not None:
                raise CannotStartError(
                    f"{name} answered {value!r} for the key {MARKER_KEY!r}, which nobody has written yet. `get` must"
                    " return None for a missing key, and the server must keep all its data in $BROWNOUT_FOLDER"
                )

    def wait_for_restart(self) -> None:
        """For servers that have their data from before a break: waits until every board answers a read."""
        for name in self._boards:
            self._call_until_answered([name], ("read" if self._has_model else "get", TRIAL_KEY, None, None))

    def require_no_answers(self) -> None:
        """For the moment in which all that the start scripts have started is paused."""
        read = ("read" if self._has_model else "get", TRIAL_KEY, None, None)
        replies = self._client.try_calls(dict.fromkeys(self._boards, read), PAUSED_TRIAL_S)
        if answering := [name for name, reply in replies.items() if reply.status == "ok"]:
            raise CannotStartError(
                f"{answering[0]} answers while the processes of `start` are stopped, so `pause` and `reset` would miss"
                " its server. Stop the service or container that runs it there. Then start the server's own program"
                " with `exec`, or leave those two faults out"
            )

    def wait_for_writes(self) -> bool:
        """Waits until some board serves each kind of write. Returns whether several do, and not just a leader."""
        names = list(self._boards)
        if self._has_model:
            writer = self._call_until_answered(names, ("add", TRIAL_KEY, "1", None)).board
            self._require_empty_data(writer or names[0])
            write_names = ["add"]
        else:
            self._call_until_answered(names, ("put", TRIAL_KEY, "first", None))
            write_names = ["put"]
            if "cas" in self._workload["mix"] and self._server.has_cas:
                self._call_until_answered(names, ("cas", TRIAL_KEY, "second", "first"))
                write_names.append("cas")
        if self._server.leader:
            self._call_until_answered(names, (FIND_LEADER, "the cluster", None, None))
        return len(names) == 1 or any(map(self._is_served_by_several, write_names))

    def _is_served_by_several(self, operation: str) -> bool:
        """Asks all boards twice, so that a leader and its successor are not taken for two boards that serve at once."""
        writers = list(self._boards)
        for attempt in (1, 2):
            requests = {name: (operation, f"{TRIAL_KEY}-{operation}-{name}-{attempt}", "1", None) for name in writers}
            replies = self._client.try_calls(requests, ATTEMPT_TIMEOUT_S)
            writers = [name for name, reply in replies.items() if reply.status == "ok"]
        return len(writers) > 1

    def _require_empty_data(self, name: str) -> None:
        if (value := self._call_until_answered([name], ("read", SINGLE_KEY, None, None)).value) not in ("0", "[]"):
            raise CannotStartError(
                f"{name} answered {value} for the key {SINGLE_KEY!r}, to which nobody has added yet. Each key must have"
                " a counter or a set of its own, and the server must keep all its data in $BROWNOUT_FOLDER"
            )

    def _call_until_answered(
        self, names: Sequence[str], request_fields: RequestFields, timeout_s: float | None = None
    ) -> ClientReply:
        for name in itertools.cycle(names):
            self._require_running_servers()
            reply = self._client.try_call(name, request_fields, timeout_s or self._workload["operation_timeout_s"])
            if reply.status in ("ok", "mismatch"):
                break
            if time.monotonic() > self._deadline_s:
                own_names = {SET_UP: self._server.setup, FIND_LEADER: self._server.leader}
                raise CannotStartError(
                    f"the server of {name} has not answered a `{own_names.get(request_fields[0], request_fields[0])}`"
                    f" within {self._server.starts_within_s:g} s (`starts_within_s`). The client said: {reply.value}."
                    f" {self._boards[name].quote_output()}"
                )
            time.sleep(RETRY_INTERVAL_S)
        return reply
