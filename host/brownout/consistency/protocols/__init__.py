"""A small model of each built-in protocol, as a client sees it, and the closing examination that goes with it.

A model takes the clients' requests and answers in order, keeps a bounded state, and reports each answer that it cannot
explain. It follows the protocol's page in the manual. Must not import the firmware, or read the boards' events.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from ...history.types import Operation
from .commit import CommitModel
from .gossip import GossipModel
from .log import ByzantineModel, LogModel
from .mirror import MirrorModel
from .model import NEVER_NS, Circumstances, Cluster, ProtocolModel, Report
from .sampling import SamplingModel
from .work import WorkModel

# In the order in which they are examined.
MODEL_CLASSES: dict[str, type[ProtocolModel]] = {
    "gossip": GossipModel,
    "mirror": MirrorModel,
    "sampling": SamplingModel,
    "commit": CommitModel,
    "work": WorkModel,
    "byzantine": ByzantineModel,
    "vote": LogModel,  # with stake, breaker and hand_over; last, since boards that have handed over stop serving
}


class ProtocolModels:
    """Passes each request and answer of a run to the model of its protocol."""

    def __init__(self, cluster: Cluster, circumstances: Circumstances, report: Report) -> None:
        self.models = [MODEL_CLASSES[name](cluster, circumstances, report) for name in cluster.models]
        self.model_by_operation = {name: model for model in self.models for name in model.operations}

    def on_request(self, operation: Operation) -> None:
        if (model := self.model_by_operation.get(operation.operation)) is not None:
            model.on_request(operation)

    def on_end(self, operation: Operation, at_ns: int) -> None:
        if (model := self.model_by_operation.get(operation.operation)) is not None:
            model.on_end(operation, at_ns)

    def pause_at(self, at_ns: int) -> None:
        """Takes what has happened to the boards by then, and lets go of the circumstances and the report."""
        for model in self.models:
            model.pause_at(at_ns)

    def consume(self, operations: Iterable[Operation], from_ns: int = -NEVER_NS, until_ns: int = NEVER_NS) -> None:
        """Takes the requests and answers of that period from operations that are already recorded."""
        for at_ns, is_end, operation in in_order_of_time(operations):
            if not from_ns <= at_ns < until_ns:
                continue
            if is_end:
                self.on_end(operation, at_ns)
            else:
                self.on_request(operation)


def in_order_of_time(operations: Iterable[Operation]) -> Iterator[tuple[int, bool, Operation]]:
    """Yields (time, whether it is the end, operation) for each request, and for each answer or timeout.

    At equal times, operations keep the order of their requests, so a client's answer precedes its next request.
    """
    moments = []
    for index, operation in enumerate(operations):
        moments.append((operation.invoked_ns, index, False, operation))
        if (ended_ns := operation.finished_ns or operation.gave_up_ns) is not None:
            moments.append((ended_ns, index, True, operation))
    moments.sort(key=lambda moment: moment[:3])
    return ((at_ns, is_end, operation) for at_ns, _index, is_end, operation in moments)
