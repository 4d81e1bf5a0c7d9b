"""Chooses the faults that give a kind of fault its downtime. Must not measure.

A quiet heal cannot show an outage that lasts into its silence, or that lies within it. Where that matters, the heals
under load take its place: those of the schedule, and those of the further round. Elsewhere every fault of the campaign
is a sample, and none of the further round.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from ...checkers.analysis.service.waiting import NOTABLE_OUTAGE_NS
from ...checkers.analysis.stats.distribution import UNKNOWN_ERROR, Duration

SHORTENED_SHARE = 0.9  # a fault of the further round that lasted less than this of the campaign's was shortened


class Sample(NamedTuple):
    """One fault's value of a figure. meets_heal: its outage lasted until the heal, or came after it."""

    row: Mapping[str, Any]
    duration: Duration
    meets_heal: bool = False

    @property
    def least_ms(self) -> float:
        """What it surely is."""
        if self.duration.error_ms == UNKNOWN_ERROR:
            return self.duration.ms
        return self.duration.ms - self.duration.error_ms


def choose_downtime_samples(candidates: Sequence[Sample]) -> list[Sample]:
    """candidates: the values of one downtime, of all faults of one kind."""
    own = [sample for sample in candidates if not sample.row.get("is_further")]
    loaded = [sample for sample in candidates if not sample.row.get("is_quiet")]
    full_length = [sample for sample in loaded if sample.row.get("is_full_length")]

    # If outages usually follow the heals under load, the quiet ones had them too, where nobody could see them.
    do_outages_follow = 0 < len(loaded) <= 2 * sum(sample.meets_heal for sample in loaded)
    kept: list[Sample] = []
    doubtful: list[Sample] = []
    for sample in own:
        if sample.row.get("is_quiet"):
            is_doubtful = sample.meets_heal or do_outages_follow
        else:
            is_doubtful = sample.duration.is_unfinished and bool(full_length)
        (doubtful if is_doubtful else kept).append(sample)
    if not doubtful:
        return own

    witnesses = [sample for sample in kept if not sample.row.get("is_quiet") and not sample.duration.is_unfinished]
    added = full_length
    if not witnesses and not full_length:
        added = [_mark_if_shortened(sample, doubtful) for sample in loaded if sample.row.get("is_further")]
    if not witnesses and not added:
        return own

    # No figure replaces one that is surely larger.
    longest_ms = max(2 * sample.duration.ms - sample.least_ms for sample in (*witnesses, *added))
    larger = [sample for sample in doubtful if sample.least_ms > longest_ms]
    if larger and not full_length:
        added = []  # beside a longer downtime, that of a shorter fault would only lower the median
    return [*kept, *larger, *added]


def _mark_if_shortened(sample: Sample, own: Sequence[Sample]) -> Sample:
    """After a longer fault, a clear outage may last longer, as with a back-off. So it is only a lower bound."""
    is_shortened = sample.row["lasted_ms"] < SHORTENED_SHARE * max(other.row["lasted_ms"] for other in own)
    if is_shortened and sample.meets_heal and sample.least_ms * 1e6 >= NOTABLE_OUTAGE_NS:
        return sample._replace(duration=sample.duration._replace(is_unfinished=True))
    return sample
