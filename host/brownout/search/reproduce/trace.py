"""Records what became of each message in a simulated run, and when its requests and restarts took effect."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from statistics import median
from typing import Any, NamedTuple

from brownout_node.core import codec
from brownout_node.core.errors import MessageError

from ...config.campaign.file import Campaign, FaultSpec
from ...config.campaign.planner import Plan, plan
from ...config.campaign.workload import PlannedOperation
from ...config.faults.kinds import BROKER_FAULTS, LINK_KINDS
from ...config.rig.file import Rig
from ...history.examination import all_operations
from ...history.types import CLOSING, UNDONE_NS, FaultStage, History
from ...labs.simulated.runs import simulate
from ...labs.simulated.testbed import SimTestbed
from ...on_gateway.links.rules import HOST, message_content, read_kind_and_height
from ...protocols.registry import MESSAGES
from ..explicit import to_explicit_fault, to_planned_operations

LATE_FACTOR = 8  # a message that takes this many times as long as most has been held up by a fault
Deliver = Callable[[bytes], None]


class Channel(NamedTuple):
    """The messages of one kind from one board to another. A fault can single these out on any rig."""

    sender: str
    receiver: str
    kind: str


@dataclass
class TracedMessage:
    """delivered_ns: when it arrived in the usual time; None if it did not. copies_ns: all its other arrivals."""

    channel: Channel
    content: bytes
    sent_ns: int
    delivered_ns: int | None = None
    copies_ns: list[int] = field(default_factory=list)


class TracedRequest(NamedTuple):
    operation: PlannedOperation
    arrivals: list[tuple[int, str]]  # when it reached which board


class TracedFault(NamedTuple):
    spec: FaultSpec
    from_ns: int
    until_ns: int


@dataclass(frozen=True)
class Trace:
    """faults: those that act on boards. What the other faults did shows in the fate of the messages."""

    boards: tuple[str, ...]
    messages: list[TracedMessage]
    requests: list[TracedRequest]
    faults: list[TracedFault]
    began_ns: int
    healed_ns: int
    violated_ns: int


def trace_failure(campaign: Campaign, rig: Rig, seed: int, check: str) -> Trace | None:
    """Simulates the campaign. None if it does not violate the check."""
    tracer, run_plan = _MessageTracer(), plan(campaign, rig, seed)
    simulated = simulate(run_plan, rig, traced=False, make_testbed=tracer.make_testbed)
    violations = [entry for entry in simulated.checks if entry["name"] == check and entry["verdict"] == "invalid"]
    history = simulated.history
    if not violations or "began_ns" not in history.manifest:
        return None
    began_ns = history.manifest["began_ns"]
    healed_ns = history.manifest.get("healed_ns") or history.manifest["ended_ns"]
    violated_s = (violations[0].get("first") or {}).get("at_s")
    return Trace(
        boards=tuple(board.name for board in run_plan.boards),
        messages=tracer.list_messages(),
        requests=tracer.list_requests(history, campaign.workload.model),
        faults=_list_faults_of_boards(run_plan, history, healed_ns),
        began_ns=began_ns,
        healed_ns=healed_ns,
        violated_ns=healed_ns if violated_s is None else began_ns + int(violated_s * 1e9),
    )


class _MessageTracer:
    def __init__(self) -> None:
        self._messages: list[TracedMessage] = []
        self._arrivals_by_request: dict[tuple[int, int], list[tuple[int, str]]] = {}

    def make_testbed(self, *arguments: Any, **keywords: Any) -> SimTestbed:
        self._testbed = SimTestbed(*arguments, **keywords)
        self._testbed.world.network.trace_delivery = self._trace_delivery
        return self._testbed

    def _trace_delivery(self, sender: str, receiver: str, data: bytes, deliver: Deliver) -> Deliver:
        kind, _height = read_kind_and_height(data, MESSAGES)
        if receiver == HOST or kind not in MESSAGES:
            return deliver
        board, now_ns = self._testbed.world.boards[receiver], self._testbed.now_ns
        message = TracedMessage(Channel(sender, receiver, MESSAGES[kind][1]), message_content(data), now_ns())
        if sender != HOST:
            self._messages.append(message)

        def note_and_deliver(delivered_data: bytes) -> None:
            if board.node is not None and (board.by_cable or board.uplink.connected):
                message.copies_ns.append(now_ns())
                if sender == HOST:
                    self._note_request(receiver, data)
            deliver(delivered_data)

        return note_and_deliver

    def _note_request(self, board: str, data: bytes) -> None:
        try:
            _cluster, client, _boot, _sequence, _kind, fields = codec.decode_message(data)
        except MessageError:  # clients send some malformed requests on purpose
            return
        self._arrivals_by_request.setdefault((client, fields[0]), []).append((self._testbed.now_ns(), board))

    def list_messages(self) -> list[TracedMessage]:
        arrived = [message for message in self._messages if message.copies_ns]
        usual_ns = median(message.copies_ns[0] - message.sent_ns for message in arrived) if arrived else 0
        for message in arrived:
            if message.copies_ns[0] - message.sent_ns <= LATE_FACTOR * usual_ns:
                message.delivered_ns = message.copies_ns.pop(0)
        return self._messages

    def list_requests(self, history: History, model: str | None) -> list[TracedRequest]:
        """Those that reached a board."""
        operations = [
            operation
            for operation in all_operations(history)
            if operation.purpose != CLOSING and (operation.client, operation.request) in self._arrivals_by_request
        ]
        planned_operations = to_planned_operations(operations, 0, float("inf"), False, model)
        return [
            TracedRequest(planned, self._arrivals_by_request[operation.client, operation.request])
            for operation, planned in zip(operations, planned_operations, strict=True)
        ]


def _list_faults_of_boards(run_plan: Plan, history: History, healed_ns: int) -> list[TracedFault]:
    records = {(record.id, record.stage): record for record in history.faults}
    faults = []
    for fault in run_plan.faults:
        applied, healed = records.get((fault.id, FaultStage.APPLIED)), records.get((fault.id, FaultStage.HEALED))
        if applied is not None and fault.kind not in (*LINK_KINDS, *BROKER_FAULTS):
            until_ns = healed_ns if healed is None else healed.evidence.get(UNDONE_NS, healed.at_ns)
            faults.append(TracedFault(to_explicit_fault(replace(fault, when=None), applied), applied.at_ns, until_ns))
    return faults
