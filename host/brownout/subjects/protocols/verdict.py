"""What the verdict needs to know of boards that run protocols."""

from __future__ import annotations

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.run.verdict_part import OPERATION, VerdictPart
from ...config.campaign.planner import load_custom_code
from ...history.types import Outcome
from ...protocols import registry
from ...protocols.hooks import OBSERVED_EVENT, STARTED_EVENT, STATE_PAGE_EVENT
from .subject import Replicas

# The firmware reports these around any protocol, even one that does nothing.
ROUTINE_EVENTS = frozenset(
    (
        *("boot", "file", "connected", "metrics", "described", "digest", "flight", "left_out", "waited"),
        *(STARTED_EVENT, OBSERVED_EVENT, STATE_PAGE_EVENT),
    )
)


class ReplicasVerdict(Replicas, VerdictPart):
    def list_declared_names(self, run: Run, sort: str) -> list[str]:
        load_custom_code(run.plan.checker, run.plan.sources)
        protocols = registry.filter_protocols(bool, run.protocols)
        if sort == OPERATION:
            return list(registry.protocol_operations(protocols))
        return registry.list_event_names(protocols)

    def were_boards_idle(self, run: Run) -> bool:
        if not run.by_kind or not ROUTINE_EVENTS.issuperset(run.by_kind):
            return False
        if any(operation.outcome is Outcome.OK for operation in run.history.operations):
            return False
        digests = {(event.board, event.fields["protocol"], event.fields["digest"]) for event in run.of("digest")}
        if len(digests) > len({(board, protocol) for board, protocol, _digest in digests}):
            return False
        if run.manifest.rung == "sim":
            observed = run.manifest.observed
            return run.manifest.were_silent and not (observed and observed.get("has_changed"))
        observations = {(event.board, event.fields["text"]) for event in run.of(OBSERVED_EVENT)}
        sent_counts = [event.fields["sent"] for event in run.of("metrics")]
        return bool(sent_counts) and not any(sent_counts) and len(observations) <= len(run.boards)


SUBJECT = ReplicasVerdict
