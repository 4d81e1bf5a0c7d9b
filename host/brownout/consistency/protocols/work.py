"""`work`: a chain to which clients add posts. It has no read, so only the heights in the answers can be judged."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping

from ...history.types import Operation, Outcome
from .model import Circumstances, Cluster, Needs, ProtocolModel, Report
from .steps import LONGEST_KEYS, LONGEST_VALUES, MAX_VALUE_BYTES, Examiner, Script, Step, own_key, send_malformed

MAX_PENDING_POSTS = 16  # per board, including those of other boards' clients
MAX_REMEMBERED_ANSWERS = 64
# Blocks are found by luck, and after a run of quick ones they are up to four times as hard to find.
PATIENCE_FACTOR = 8


def slowest_answer_s(options: Mapping[str, int]) -> float:
    """How long a post may take with bad luck."""
    return PATIENCE_FACTOR * options["confirmations"] * options["interval_ms"] / 1e3


class WorkModel(ProtocolModel):
    name = "work"
    operations = ("post",)
    needs = Needs(share=2 / 3)  # fewer boards would find blocks too, but too slowly for a client's timeout
    is_slow = True

    def __init__(self, cluster: Cluster, circumstances: Circumstances, report: Report) -> None:
        super().__init__(cluster, circumstances, report)
        self._options = cluster.options["work"]
        self._answers: deque[Operation] = deque(maxlen=MAX_REMEMBERED_ANSWERS)  # each with a new greatest height

    def end(self, operation: Operation) -> None:
        if operation.outcome is not Outcome.OK:
            return
        earlier = next((one for one in reversed(self._answers) if (one.finished_ns or 0) <= operation.invoked_ns), None)
        if not operation.height or operation.value is None:
            self.wrong(operation, f"ok for {operation.value!r} at height {operation.height}, which no block can hold")
        elif earlier is not None and operation.height <= (earlier.height or 0):
            self.wrong(operation, f"height {operation.height}, which was final before the request", earlier)
        elif not self._answers or operation.height > (self._answers[-1].height or 0):
            self._answers.append(operation)

    def forget_board(self, board: str) -> None:
        if self.journal_lost_ns.keys() >= self.cluster.weights.keys():
            self._answers.clear()  # the chain may have begun anew

    def can_refuse(self, operation: Operation) -> bool:
        if operation.status == "busy":
            return self.may_be_crowded(operation, MAX_PENDING_POSTS)
        return operation.status == "refused" and operation.value is None

    def examine(self, examiner: Examiner) -> None:
        if not examiner.is_brief:  # one post would take as long as the rest of the run
            examiner.run(map(self._post, self.cluster.boards))
        send_malformed(examiner, self.cluster.boards[0], "post", None)

    def _post(self, board: str) -> Script:
        key, text = own_key(board), f"posted at {board}"[:MAX_VALUE_BYTES]
        if board == self.cluster.boards[0]:
            key, text = LONGEST_KEYS[0], LONGEST_VALUES[0]
        yield Step(board, "post", key, text, extra_s=slowest_answer_s(self._options), is_doubled=True)
