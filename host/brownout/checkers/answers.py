"""Checks that the model of its protocol explains every answer that a client got; see consistency/protocols/.

It also holds the gossip store's events to what its reads return. Runs of earlier releases have no such check.
"""

from __future__ import annotations

from collections import Counter

from ..consistency.protocols import ProtocolModels
from ..consistency.protocols.model import Cluster
from ..history.types import EXAMINATION_KEY, Check
from .analysis.circumstances import RunCircumstances
from .analysis.run import Run
from .evidence import Findings
from .gossip_reads import compare_reads_with_events

WRONG = (
    "a client got an answer that the rules of the protocol do not explain: a wrong value, an `ok` without its effect, "
    "or a refusal for which neither the other requests nor a fault give a reason"
)


def check(run: Run) -> Check:
    findings, cluster = Findings("answers"), Cluster(**run.history.manifest[EXAMINATION_KEY]["cluster"])
    operations = run.whole.history.operations
    models = ProtocolModels(
        cluster, RunCircumstances(run.whole), lambda problem: findings.wrong(problem.detail, *problem.evidence)
    )
    models.consume(operations)
    counts = sum((model.answer_counts for model in models.models), Counter[str]())
    refusal_count = counts.total() - counts["ok"] - counts["mismatch"]
    findings.metrics |= {"answers": counts.total(), "refusals": refusal_count}
    if not counts:
        return findings.not_tested("no client was answered")
    summary = f"{counts.total()} answers, {refusal_count} of them refusals, all have an explanation"
    if "gossip" in cluster.models:
        findings.metrics["reads_compared"] = read_count = compare_reads_with_events(run.whole, operations, findings)
        summary += f"; {read_count} gossip reads match the boards' events"
    return findings.check(summary)
