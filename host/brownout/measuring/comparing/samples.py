"""Lists the samples by which single runs are compared: one for each fault, or for each stretch between the faults."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from ...checkers.analysis.stats.distribution import Figure
from ..metrics.fault_summary import FaultRow
from ..metrics.kind_metrics import list_fault_samples
from ..metrics.metric_table import find_metric, name_statistic

TAIL_BLOCK = 4  # the slowest of so many neighbours is a sample of the slow tail
Samples = dict[str, dict[str, Figure]]  # metric -> a fault, or the number of a stretch or block -> its value


def list_run_samples(rows: Sequence[FaultRow], main_downtime: str, stretches: Mapping[str, Sequence[float]]) -> Samples:
    """stretches: as in the metric `costs`, which has the slow tails of latency and spread too."""
    samples: Samples = dict(list_fault_samples(rows, main_downtime))
    samples |= {name: _number(map(Figure, values)) for name, values in stretches.items()}
    for name, own_samples in list(samples.items()):
        metric = find_metric(name)
        if metric and not metric.part_of and name_statistic(name) not in samples:
            samples[name_statistic(name)] = _number(_list_slowest(list(own_samples.values())))
    return samples


def _number(samples: Iterable[Figure]) -> dict[str, Figure]:
    return {str(index): sample for index, sample in enumerate(samples)}


def _list_slowest(samples: Sequence[Figure]) -> list[Figure]:
    """The slowest of each block. The last block also takes what is left over."""
    starts = [index * TAIL_BLOCK for index in range(max(1, len(samples) // TAIL_BLOCK))]
    blocks = (samples[start:end] for start, end in zip(starts, [*starts[1:], len(samples)], strict=True))
    return [max(block) for block in blocks if block]
