"""Recognises a run in which the search's own load has filled a journal. That is no fault of a user's protocol."""

from __future__ import annotations

from ..config.campaign.file import Campaign
from ..config.faults.kinds import KINDS
from ..history.types import History
from .custom_protocols import custom_protocol_names

FULL_JOURNAL_ERROR = "full"  # how the error of the firmware's journal begins


def count_filling_requests(campaign: Campaign, history: History) -> int:
    """How many requests had been made when a journal was full; 0 if none was, or if a fault may have filled it."""
    if not custom_protocol_names(campaign) or any(KINDS[record.kind].group == "storage" for record in history.faults):
        return 0
    full_times_ns = [
        event.received_ns
        for event in history.events
        if event.kind == "degraded" and event.fields["reason"].startswith(FULL_JOURNAL_ERROR)
    ]
    return sum(operation.invoked_ns <= min(full_times_ns, default=-1) for operation in history.operations)


def describe_filling(request_count: int) -> str:
    return f"about {request_count:,} requests would fill a journal, so the search has judged no run with so many"
