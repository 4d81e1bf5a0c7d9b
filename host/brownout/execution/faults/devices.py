"""Faults that only users' own firmware meets: a broker that refuses logins, and a command that was left retained."""

from __future__ import annotations

from typing import Protocol, cast

from ...history.types import FaultStage
from .lifecycle import ActiveFault
from .monitor import BROKER_KEY_PREFIX
from .testbed import DeviceBroker

REFUSAL_TIMEOUT_S = 60.0  # how long boards may take to try their first login
POLL_INTERVAL_S = 0.5


class CommandingTestbed(Protocol):
    def publish_retained_command(self, board: str, topic: str, text: str) -> bool:
        """Returns whether the broker passed the message on. An empty text removes the command."""


def refuse_logins(active: ActiveFault) -> None:
    """Lasts until each board that was connected has been refused, and then for the fault's duration."""
    testbed, broker = active.testbed, cast("DeviceBroker", active.testbed.broker)
    broker.refuse_logins(str(active.fault.parameters["reason"]))
    active.record_stage(FaultStage.APPLIED, dict(active.fault.parameters))
    deadline_ns = testbed.now_ns() + int(REFUSAL_TIMEOUT_S * 1e9)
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
    broker.start()
    active.record_stage(FaultStage.HEALED, {"state": broker.state()})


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
