"""Faults that only users' own firmware meets: a broker that refuses or drops them, and a retained command."""

from __future__ import annotations

from functools import partial
from typing import cast

from ...history.types import FaultStage
from .brokers import REFUSES_LOGINS, STALLED, BrokerMode, make_broker_poll, take_brokers
from .holds import BROKER, RETAINED_MESSAGE
from .lifecycle import ActiveFault
from .testbed import DeviceBroker

REFUSAL_TIMEOUT_S = 60.0  # how long boards may take to try a login, or `back_within_s` if that is longer
MAX_EXTENDED_S = 180.0  # how long a fault may go on because the boards are slow to try again
POLL_INTERVAL_S = 0.5
DROP_POLL_INTERVAL_S = 0.2


def _attempt_timeout_ns(active: ActiveFault) -> int:
    return int(max(REFUSAL_TIMEOUT_S, active.require(active.testbed.groups.devices).back_within_s) * 1e9)


def refuse_logins(active: ActiveFault) -> None:
    """Lasts until each board that was connected has been refused, and then for the fault's duration.

    With `tries` it goes on until each has been refused that often, which outlasts firmware that counts its attempts.
    It does not wait for a board that has stopped trying.
    """
    testbed, broker = active.testbed, cast("DeviceBroker", active.brokers.broker)
    take_brokers(active, BrokerMode(REFUSES_LOGINS, str(active.fault.parameters["reason"])))
    active.record_stage(FaultStage.APPLIED, dict(active.fault.parameters))
    started_ns = testbed.now_ns()
    deadline_ns = started_ns + _attempt_timeout_ns(active)
    while True:
        state = broker.state()
        counts = state["refused_logins"] or {}
        is_overruled = active.shared.holds_on(BROKER).state("") >= STALLED  # for now, another fault stops the broker
        is_over = (state["refused_logins"] is None and not is_overruled) or testbed.now_ns() > deadline_ns
        if (counts and all(counts.values())) or is_over or active.shared.no_new_faults.wait(POLL_INTERVAL_S):
            break
    found_nothing = "" if state["refused_logins"] is None else "no board tried to log in"
    active.record_proof(any(counts.values()), {"refused_logins": counts}, found_nothing)
    active.in_effect_ns = testbed.now_ns()
    tries = int(active.fault.parameters.get("tries", 1))
    reached_ns_by_count: dict[int, int] = {}

    def list_accepting() -> list[str]:
        now = broker.state()
        is_accepting = now["running"] and now["refused_logins"] is None
        return ["the broker's acceptance of logins"] if is_accepting else []

    def needs_more_tries() -> bool:
        if not active.is_proven or tries == 1 or active.shared.no_new_faults.is_set():
            return False
        count, now_ns = min((broker.state()["refused_logins"] or {}).values(), default=tries), testbed.now_ns()
        is_trying = now_ns < reached_ns_by_count.setdefault(count, now_ns) + _attempt_timeout_ns(active)
        return count < tries and is_trying and now_ns < started_ns + MAX_EXTENDED_S * 1e9

    active.hold_for_duration(make_broker_poll(active, list_accepting), should_prolong=needs_more_tries)
    active.release(BROKER)
    active.record_stage(FaultStage.HEALED, {"state": broker.state()})


def drop_connections(active: ActiveFault) -> None:
    """Ends the boards' connections `times` times, spread over the fault's duration, each time once all are back."""
    testbed, broker = active.testbed, cast("DeviceBroker", active.brokers.broker)
    times = int(active.fault.parameters["times"])
    active.record_stage(FaultStage.APPLIED, {"times": times})
    end_ns = testbed.now_ns() + int(max(MAX_EXTENDED_S, active.fault.for_s) * 1e9)
    boards = _wait_for_connections(active, set())
    drop_count = 0
    while boards:
        broker.drop_connections(in_order=active.fault.parameters.get("way") == "closed")
        drop_count += 1
        if drop_count == 1:
            active.record_proof(True, {"dropped": sorted(boards)})
        is_over = drop_count == times or testbed.now_ns() > end_ns
        if is_over or active.shared.no_new_faults.wait(active.fault.for_s / times):
            break
        boards = _wait_for_connections(active, boards)
    if not drop_count:
        active.record_proof(False, {}, "no board was connected")
    active.record_stage(FaultStage.HEALED, {"drops": drop_count})


def _wait_for_connections(active: ActiveFault, boards: set[str]) -> set[str]:
    """Returns the connected boards once there are any, and these are among them; none if that takes too long."""
    deadline_ns = active.testbed.now_ns() + _attempt_timeout_ns(active)
    while True:
        connected = set(active.brokers.broker.state()["connected"])
        if connected and connected >= boards:
            return connected
        if active.testbed.now_ns() > deadline_ns or active.shared.no_new_faults.wait(DROP_POLL_INTERVAL_S):
            return set()


def leave_retained_command(active: ActiveFault) -> None:
    devices = active.require(active.testbed.groups.devices)
    topic, text = (str(active.fault.parameters[name]) for name in ("topic", "text"))
    board_by_name = {f"{topic} {board}": board for board in active.boards}
    published: dict[str, bool] = {}

    def switch_commands(names: list[str], _before: str | None, new_text: str | None) -> None:
        for board in map(board_by_name.__getitem__, names):
            published[board] = devices.publish_retained_command(board, topic, new_text or "")

    # first, since a board may restart at once
    record_applied = partial(active.record_stage, FaultStage.APPLIED, {"topic": topic, "text": text})
    active.take(RETAINED_MESSAGE, board_by_name, switch_commands, text, on_turn=record_applied)
    evidence = {board: {"published": published[board]} for board in active.boards}
    active.record_proof(all(published.values()), evidence)
    active.hold_for_duration()
    published.clear()
    active.release(RETAINED_MESSAGE)
    active.record_stage(FaultStage.HEALED, {board: {"cleared": published.get(board, False)} for board in active.boards})
