"""Checks that the model of its protocol explains every answer that a client got; see consistency/protocols/.

It also holds the gossip store's events to what its reads return. Runs of earlier releases have no such check.
"""

from __future__ import annotations

import io
import pickle
from collections import Counter
from types import FunctionType
from typing import Any

from ..consistency.protocols import ProtocolModels
from ..consistency.protocols.model import Circumstances, Cluster, Report, ignore_problem
from ..history.piece import FOREVER_NS, STATE_PREFIX
from ..history.types import Check, Operation
from ..util.plurals import format_count, inflect
from .analysis.run.circumstances import RunCircumstances
from .analysis.run.run import Run
from .evidence import Findings
from .gossip_reads import compare_reads_with_events
from .own_service import report_ignored_clients
from .service import report_silent_boards

WRONG = (
    "a client got a wrong value, an `ok` for a request that had no effect, or a refusal without a reason. Or a "
    "working board [left requests unanswered](../reference/rules.md#unanswered-requests)"
)


MODELS_KEY = (
    f"{STATE_PREFIX}answers"  # among a piece's totals: (until when the models have followed the run, the models)
)


def _copy_models(models: ProtocolModels, circumstances: Circumstances, report: Report) -> ProtocolModels:
    """A copy for the next piece. It shares the operations, whose answers may still be to come."""
    shared: list[object] = []

    class Writer(pickle.Pickler):
        def persistent_id(self, value: Any) -> int | None:
            if not isinstance(value, Operation | Circumstances | FunctionType):
                return None
            # The paused models get this piece's report and circumstances. Their other functions stay as they are.
            own = circumstances if isinstance(value, Circumstances) else value
            shared.append(report if value is ignore_problem else own)
            return len(shared) - 1

    class Reader(pickle.Unpickler):
        def persistent_load(self, index: int) -> object:
            return shared[index]

    Writer(stream := io.BytesIO()).dump(models)
    copied: ProtocolModels = Reader(io.BytesIO(stream.getvalue())).load()
    return copied


def _follow_answers(run: Run, cluster: Cluster, report: Report) -> ProtocolModels:
    """Gives the models the requests and answers of the piece."""
    from_ns, earlier = run.piece.earlier_totals.get(MODELS_KEY, (-FOREVER_NS, None))
    circumstances, until_ns = RunCircumstances(run, from_ns), max(from_ns, run.piece.until_ns)
    models = _copy_models(earlier, circumstances, report) if earlier else ProtocolModels(cluster, circumstances, report)
    models.consume(run.history.operations, from_ns, until_ns)
    if not run.piece.is_last:
        models.pause_at(until_ns)
        run.piece.totals.setdefault(MODELS_KEY, (until_ns, models))
    return models


def check(run: Run) -> Check:
    findings, cluster = Findings("answers", run.piece), Cluster(**run.manifest.examination["cluster"])
    operations = [operation for operation in run.whole.history.operations if run.piece.has(operation.invoked_ns)]
    models = _follow_answers(
        run.whole, cluster, lambda problem: findings.wrong(problem.detail, *problem.evidence, kind=problem.kind)
    )
    report_silent_boards(run.whole, models.model_by_operation, findings)
    counts = sum((model.answer_counts for model in models.models), Counter[str]())
    refusal_count = counts.total() - counts["ok"] - counts["mismatch"]
    findings.metrics |= {"answers": counts.total(), "refusals": refusal_count}
    own_count = 0
    if cluster.own_operations:
        own_count = findings.count("own_answers", report_ignored_clients(run.whole, cluster, findings))
    if own_count and not counts:
        return findings.check(f"{format_count(own_count, 'answer')}, and no working board ignored its clients")
    if not counts:
        return findings.not_tested("no client was answered")
    summary = (
        f"{format_count(counts.total(), 'answer')}, {refusal_count} of them"
        f" {inflect(refusal_count, 'a refusal', 'refusals')}, all have an explanation"
    )
    if "gossip" in cluster.models:
        read_count = findings.count("reads_compared", compare_reads_with_events(run.whole, operations, findings))
        summary += f"; {format_count(read_count, 'gossip read matches', 'gossip reads match')} the boards' events"
    return findings.check(summary)
