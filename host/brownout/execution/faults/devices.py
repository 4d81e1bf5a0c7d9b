"""Faults that only users' own firmware meets: a broker that refuses or drops them, and a retained command."""

from __future__ import annotations

from typing import Protocol, cast

from ...config.campaign.under_test import UnderTest
from ...history.types import FaultStage
from .lifecycle import ActiveFault
from .monitor import BROKER_KEY_PREFIX
from .testbed import DeviceBroker

REFUSAL_TIMEOUT_S = 60.0  # how long boards may take to try a login, or `back_within_s` if that is longer
MAX_EXTENDED_S = 180.0  # how long a fault may go on because the boards are slow to try again
POLL_INTERVAL_S = 0.5
DROP_POLL_INTERVAL_S = 0.2


class CommandingTestbed(Protocol):
    under_test: UnderTest

    def publish_retained_command(self, board: str, topic: str, text: str) -> bool:
        """Returns whether the broker passed the message on. An empty text removes the command."""


def _attempt_timeout_ns(active: ActiveFault) -> int:
    return int(max(REFUSAL_TIMEOUT_S, cast("CommandingTestbed", active.testbed).under_test.back_within_s) * 1e9)


def refuse_logins(active: ActiveFault) -> None:
    """Lasts until each board that was connected has been refused, and then for the fault's duration.

    With `tries` it goes on until each has been refused that often, which outlasts firmware that counts its attempts.
    """
    testbed, broker = active.testbed, cast("DeviceBroker", active.testbed.broker)
    broker.refuse_logins(str(active.fault.parameters["reason"]))
    active.record_stage(FaultStage.APPLIED, dict(active.fault.parameters))
    started_ns = testbed.now_ns()
    deadline_ns = started_ns + _attempt_timeout_ns(active)
    while True:
        state = broker.state()
        counts = state["refused_logins"] or {}
        is_over = state["refused_logins"] is None or testbed.now_ns() > deadline_ns
        if (counts and all(counts.values())) or is_over or active.shared.no_new_faults.wait(POLL_INTERVAL_S):
            break
    is_proven = any(counts.values())
    active.record_proof(
        is_proven, {"refused_logins": counts} | ({} if is_proven else {"error": "no board tried to log in"})
    )
    removed = {BROKER_KEY_PREFIX: "the broker's acceptance of logins"}
    active.hold_resources_removed(
        removed, lambda: removed if (now := broker.state())["running"] and now["refused_logins"] is None else ()
    )
    tries = int(active.fault.parameters.get("tries", 1))
    while is_proven and tries > 1 and testbed.now_ns() < started_ns + MAX_EXTENDED_S * 1e9:
        counts = broker.state()["refused_logins"] or {}
        if min(counts.values(), default=tries) >= tries or active.shared.no_new_faults.wait(POLL_INTERVAL_S):
            break
    broker.start()
    active.record_stage(FaultStage.HEALED, {"state": broker.state()})


def drop_connections(active: ActiveFault) -> None:
    """Resets the boards' connections `times` times, spread over the fault's duration, each time once all are back."""
    testbed, broker = active.testbed, cast("DeviceBroker", active.testbed.broker)
    times = int(active.fault.parameters["times"])
    active.record_stage(FaultStage.APPLIED, {"times": times})
    end_ns = testbed.now_ns() + int(max(MAX_EXTENDED_S, active.fault.for_s) * 1e9)
    boards = _wait_for_connections(active, set())
    drop_count = 0
    while boards:
        broker.drop_connections()
        drop_count += 1
        if drop_count == 1:
            active.record_proof(True, {"dropped": sorted(boards)})
        is_over = drop_count == times or testbed.now_ns() > end_ns
        if is_over or active.shared.no_new_faults.wait(active.fault.for_s / times):
            break
        boards = _wait_for_connections(active, boards)
    if not drop_count:
        active.record_proof(False, {"error": "no board was connected"})
    active.record_stage(FaultStage.HEALED, {"drops": drop_count})


def _wait_for_connections(active: ActiveFault, boards: set[str]) -> set[str]:
    """Returns the connected boards once there are any, and these are among them; none if that takes too long."""
    deadline_ns = active.testbed.now_ns() + _attempt_timeout_ns(active)
    while True:
        connected = set(active.testbed.broker.state()["connected"])
        if connected and connected >= boards:
            return connected
        if active.testbed.now_ns() > deadline_ns or active.shared.no_new_faults.wait(DROP_POLL_INTERVAL_S):
            return set()


def leave_retained_command(active: ActiveFault) -> None:
    testbed = cast("CommandingTestbed", active.testbed)
    topic, text = (str(active.fault.parameters[name]) for name in ("topic", "text"))
    active.record_stage(FaultStage.APPLIED, {"topic": topic, "text": text})  # first, since a board may restart at once
    evidence = {board: {"published": testbed.publish_retained_command(board, topic, text)} for board in active.boards}
    active.record_proof(all(entry["published"] for entry in evidence.values()), evidence)
    active.hold_for_duration()
    active.record_stage(
        FaultStage.HEALED,
        {board: {"cleared": testbed.publish_retained_command(board, topic, "")} for board in active.boards},
    )
