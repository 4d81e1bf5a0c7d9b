"""The one table of metrics: what each is, its unit and family, which way is better, and how it is sampled.

Reports and studies take their names and labels from here, the check for degradation what it follows, and `compare` what
it gates. Must not measure.
"""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, replace
from functools import cache
from typing import Any, NamedTuple

from ...checkers.analysis.run.own_metrics import HIGHER, LOWER
from ...checkers.analysis.service.waiting import DOWNTIME_OF
from ...checkers.analysis.stats.change import LINEAR_SHARE
from ...config.faults.kinds import KINDS
from .fault_summary import (
    CATCH_UP_OF,
    FAILOVER_COMMIT,
    FAILOVER_TAKEOVER,
    FAULT_SPREAD,
    FAULT_WRITE,
    LEADERLESS,
    ONSET_DOWNTIME,
    RECOVERY_FIGURES,
)

# What gives a metric a sample: each fault, each stretch of time between the faults, or only the whole run. An extreme
# also has one value in a run, which a single slow case can move.
FAULT, STRETCH, RUN, EXTREME = "faults", "stretches", "runs", "extreme"
# The costs that degradation/cost_table.py follows between the faults.
LATENCY, SPREAD, MESSAGES, TRAFFIC = "latency", "spread", "messages", "traffic"
ERASES, JOURNAL, MEMORY, SUSPICIONS = "erases", "journal", "memory", "suspicions"
COSTS = (LATENCY, SPREAD, MESSAGES, ERASES, JOURNAL, MEMORY, TRAFFIC, SUSPICIONS)
STALENESS_DELAYS_MS = (10, 100, 1000)
TAIL_PERCENTILES = (90, 99)
# What a metric of the run's traffic is counted from, which says when it is uncertain.
SENT, SENT_PER_UPDATE, RECEIVED = "sent", "sent per update", "received"
# A unit -> a change that is too small to matter, whatever its percentage. A share has no unit.
TOLERANCES = {"ms": 0.5, "per second": 0.1, "per minute": 0.2, "per hour": 10.0, "bytes": 64.0, "": 0.002}
TOLERANCES_ON_BOARDS = TOLERANCES | {"ms": 5.0}  # two runs on boards differ by that much whatever they run
STRIKING_RATIO, DOUBLED_RATIO = 1.5, 2.0
WAIT_LINEAR_SHARE = 1.5  # a wait for a timer may be near zero by chance, which must not weigh much
# In a title, the names of these kinds of fault would say nothing to the reader of a paper.
KIND_PHRASES = {"split": "a partition", "cut": "a power cut", "cycle": "a power cycle", "blackout": "a blackout"}


class Family(NamedTuple):
    """Metrics that a comparison reports as one finding.

    figures: how the `figure` of its metrics begins. main_metrics: those that speak for it, besides a protocol's parts.
    weight: its share of the chance of a false alarm. Times of faults scatter most, so they need the largest.
    must_finish: a comparison cannot pass if the candidate has only a lower bound of one of its medians. A latency
        need not finish, since that of a request which no board could serve is always the client's timeout.
    """

    figures: tuple[str, ...]
    main_metrics: tuple[str, ...]
    weight: int = 1
    must_finish: bool = False


# fmt: off
FAMILIES = {
    "recovery": Family((*RECOVERY_FIGURES, CATCH_UP_OF, "boot", "join"), ("recovery_ms",), 10, must_finish=True),
    "downtime": Family((ONSET_DOWNTIME, "log downtime", "gossip downtime", DOWNTIME_OF, LEADERLESS, FAILOVER_COMMIT,
        FAILOVER_TAKEOVER), ("onset_downtime_ms", "downtime_ms"), 4, must_finish=True),
    "latency": Family((LATENCY,), ("calm_write_ms",)),
    "spread": Family((SPREAD,), ("spread_ms", "own_spread_ms")),
    "failure detection": Family(("first suspicion", "all suspect", "first cleared", "all cleared", SUSPICIONS),
        ("first_suspicion_ms",)),
    "anti-entropy": Family((), ("repair_interval_ms",)),
    "traffic": Family((MESSAGES, TRAFFIC), ("messages_sent_per_s", "bytes_sent_per_s")),
    "wear": Family((ERASES, JOURNAL), ("erases_per_hour",)),
    "memory": Family((MEMORY,), ("memory_bytes",)),
}
# fmt: on


class Luck(NamedTuple):
    """How many times as bad a metric may come out and still pass, if the change is not clear. 1 allows only the limit.

    It depends on the samples. over_runs: enough runs. within_run: enough faults or stretches of single runs.
    few_pairs, few_unpaired: too few for an interval, with the same faults on both sides or with others.
    hidden: single runs with different faults pass only if its interval ends below this ratio.
    """

    over_runs: float = STRIKING_RATIO
    within_run: float = STRIKING_RATIO
    few_pairs: float = 1.0
    few_unpaired: float = 1.0
    hidden: float = DOUBLED_RATIO


# The longest times of different faults cannot be compared; their tail is tested instead.
EXTREME_LUCK = Luck(few_pairs=STRIKING_RATIO, few_unpaired=math.inf)
# Among the dozens of kinds of fault, some are half as bad again by luck. Their faults also count in the whole metric.
KIND_LUCK = Luck(over_runs=DOUBLED_RATIO, within_run=DOUBLED_RATIO, hidden=math.inf)
# Not every sample of a tail lies in the slowest quarter of a run, so the tail rises by less if that quarter doubles.
TAIL_LUCK = Luck(within_run=1.0, hidden=STRIKING_RATIO)


@dataclass(frozen=True)
class Metric:
    """One row of the table of metrics.

    words: what it is. sampled: FAULT, STRETCH, RUN or EXTREME.

    figure: the series in which its degradation shows, which is one of COSTS or a figure of fault_summary.py.
    by_kind: its name and its words for the faults of one kind. statistics: those that a study has beside the median.
    part_of: the metric of which it is a statistic, or the part for one kind of fault.
    own_family: its family, if that does not follow from its figure.
    linear_share: of the scale on which it is averaged, as in stats/change.py.
    luck, tail_luck: what the gate of `compare` tolerates in it, and in its slow tail.
    counted_from: SENT, SENT_PER_UPDATE or RECEIVED, if traffic.py measures it.
    has_distribution: a study keeps its distribution, as it does for those with `statistics`.
    grows: it rises, or falls, as a run goes on. So it cannot be compared between runs of different lengths.
    """

    words: str
    unit: str
    sampled: str
    figure: str
    better: str | None = LOWER
    by_kind: tuple[str, str] | None = None
    statistics: tuple[str, ...] = ()
    part_of: str = ""
    own_family: str = ""
    linear_share: float = LINEAR_SHARE
    luck: Luck = Luck()
    tail_luck: Luck = TAIL_LUCK
    counted_from: str = ""
    has_distribution: bool = False
    grows: bool = False
    is_tail: bool = False  # it is a statistic of `part_of`, and not its part for one kind of fault
    is_far_tail: bool = False  # that statistic is the 99th percentile
    resolution: float = 0.0  # its values are multiples of this, so a change by one such step is always allowed

    @property
    def is_detail(self) -> bool:
        """Whether it stands for only some of another metric's cases."""
        return bool(self.part_of) or self.sampled == EXTREME

    @property
    def family(self) -> str:
        names = (name for name, family in FAMILIES.items() if self.figure.startswith(family.figures))
        return self.own_family or next(names)

    @property
    def must_finish(self) -> bool:
        """See Family. One slow case makes a bound of a tail, but not of the median of a kind of fault."""
        is_median = self.sampled == FAULT and not self.is_tail
        return is_median and self.family in FAMILIES and FAMILIES[self.family].must_finish

    def find_tolerance(self, is_on_boards: bool) -> float:
        """The change that is always allowed. The metrics of a user's check, which have no figure, have none."""
        tolerances = TOLERANCES_ON_BOARDS if is_on_boards else TOLERANCES
        return max(tolerances.get(self.unit, 0.0), self.resolution) if self.figure else 0.0

    @property
    def label(self) -> str:
        return f"{self.words}, {self.unit}" if self.unit else self.words


def _of_faults(words: str, figure: str, *by_kind: str, **columns: Any) -> Metric:
    kind_texts = (by_kind[0], by_kind[1]) if by_kind else None
    return Metric(words, "ms", FAULT, figure, by_kind=kind_texts, **columns)


def _longest(words: str, figure: str) -> Metric:
    return Metric(f"longest {words}", "ms", EXTREME, figure, luck=EXTREME_LUCK, grows=True)


def _of_vote(words: str) -> Metric:
    return Metric(words, "ms", RUN, LATENCY, resolution=1.0)  # It is read from a board's own clock.


def _of_traffic(words: str, unit: str, figure: str, counted_from: str = SENT) -> Metric:
    return Metric(words, unit, RUN, figure, counted_from=counted_from, grows=not unit)  # without a unit, it is a sum


# fmt: off
METRICS = {
    "spread_ms": Metric("spread of an update to all boards", "ms", STRETCH, SPREAD, statistics=("mean", "p90", "p99")),
    "longest_spread_ms": _longest("spread of an update to all boards", SPREAD),
    "fault_spread_ms": _of_faults("spread of updates written during a fault", FAULT_SPREAD),
    "store_catch_up_ms": _of_faults("catch-up of the store after a heal", "store catch-up",
        "store_catch_up_after_{}_ms", "catch-up of the store after {}", has_distribution=True),
    "longest_catch_up_ms": _longest("catch-up of the store after a heal", "store catch-up"),
    "log_catch_up_ms": _of_faults("catch-up of the log after a heal", "log catch-up",
        "log_catch_up_after_{}_ms", "catch-up of the log after {}"),
    "recovery_ms": _of_faults("time from a fault's end until the boards agree, with their boots and joins", "recovery",
        "recovery_after_{}_ms", "time until the boards agree after {}", linear_share=WAIT_LINEAR_SHARE),
    "boot_ms": _of_faults("time from the return of the power until a fault's boards have booted", "boot"),
    "join_ms": _of_faults("time from their boots until a fault's boards have reached their broker", "join"),
    "own_spread_ms": Metric("spread in your protocol, if it runs beside gossip or mirror", "ms", STRETCH, SPREAD,
        has_distribution=True),
    "own_catch_up_ms": _of_faults("catch-up in your protocol, if it runs beside gossip or mirror", "own catch-up"),
    "repair_interval_ms": Metric("mean time between requests to a board to compare stores", "ms", RUN, MESSAGES,
        own_family="anti-entropy", counted_from=SENT),
    "onset_downtime_ms": _of_faults("downtime at the onset or the end of a fault", ONSET_DOWNTIME,
        "onset_downtime_of_{}_ms", "downtime at the onset or the end of {}"),
    "downtime_ms": _of_faults("downtime during a fault", "log downtime",
        "downtime_during_{}_ms", "downtime during {}"),
    "longest_downtime_ms": _longest("downtime during any fault", "log downtime"),
    "log_downtime_ms": _of_faults("downtime of the log or of your own operations during a fault", "log downtime"),
    "gossip_downtime_ms": _of_faults("downtime of the gossip store during a fault", "gossip downtime"),
    "calm_write_ms": Metric("latency of a write between faults", "ms", RUN, LATENCY),
    "fault_write_ms": _of_faults("latency of a write during a fault", FAULT_WRITE,
        "write_during_{}_ms", "latency of a write during {}"),
    "leaderless_time_ms": _of_faults("time without a leader after a fault that took the leader away", LEADERLESS),
    "failover_commit_ms": _of_faults("from the proposer's power cut to the next decision", FAILOVER_COMMIT),
    "failover_takeover_ms": _of_faults("time until another board replaces a dead proposer or leader",
        FAILOVER_TAKEOVER, statistics=("mean",)),
    "first_suspicion_ms": _of_faults("time from a fault to the first suspicion", "first suspicion",
        statistics=("mean",)),
    "all_suspect_ms": _of_faults("time from a fault until all boards suspect those that it has put out of reach",
        "all suspect", "all_suspect_during_{}_ms", "time until all boards suspect during {}"),
    "first_cleared_ms": _of_faults("time from a board's return until the first suspicion of it is cleared",
        "first cleared"),
    "all_cleared_ms": _of_faults("time from a board's return until all suspicions of it are cleared", "all cleared",
        "all_cleared_after_{}_ms", "time until all suspicions are cleared after {}"),
    "false_suspicions_per_minute": Metric("false suspicions", "per minute", RUN, SUSPICIONS),
    "false_deaths_per_minute": Metric("false declarations of death", "per minute", RUN, SUSPICIONS),
    "divergence_share": Metric("share of the time in which stores differ", "", RUN, SPREAD),
    "longest_divergence_ms": _longest("time in which stores differ", SPREAD),
    **{
        f"stale_after_{ms}_ms_share": Metric(f"share of reads that miss a write after {ms} ms", "", RUN, SPREAD)
        for ms in STALENESS_DELAYS_MS
    },
    "residue": Metric("share of boards that an update never reached", "", RUN, SPREAD),
    "messages_sent": _of_traffic("messages sent by all boards", "", MESSAGES),
    "bytes_sent": _of_traffic("bytes sent by all boards", "", TRAFFIC),
    "messages_received": _of_traffic("messages received by all boards", "", MESSAGES, RECEIVED),
    "bytes_received": _of_traffic("bytes received by all boards", "", TRAFFIC, RECEIVED),
    "messages_sent_per_s": _of_traffic("messages sent by all boards", "per second", MESSAGES),
    "bytes_sent_per_s": _of_traffic("bytes sent by all boards", "per second", TRAFFIC),
    "messages_per_update": _of_traffic("messages sent", "per update", MESSAGES, SENT_PER_UPDATE),
    "bytes_per_update": _of_traffic("bytes sent", "per update", TRAFFIC, SENT_PER_UPDATE),
    "copies_per_board": _of_traffic("copies of an update received", "per board", TRAFFIC),
    "redundancy": _of_traffic("copies of updates received", "per copy that was new", TRAFFIC),
    "bytes_per_decision": _of_traffic("traffic of the log", "bytes per decision", TRAFFIC),
    "calm_messages_per_s": Metric("messages sent by the busiest board between faults", "per second", STRETCH, MESSAGES),
    "calm_bytes_per_s": Metric("bytes sent by the busiest board between faults", "per second", STRETCH, TRAFFIC),
    "erases_per_hour": Metric("flash erases of the busiest board", "per hour", STRETCH, ERASES,
        tail_luck=TAIL_LUCK._replace(hidden=DOUBLED_RATIO)),  # erases are too rare for their tail to show less
    "flash_life_days": Metric("life of a new flash at that rate of erases", "days", RUN, ERASES, HIGHER),
    "journal_bytes": Metric("most data in any board's journal", "bytes", STRETCH, JOURNAL, grows=True),
    "journal_fill_share": Metric("share of its journal that this data takes", "", RUN, JOURNAL, grows=True),
    "memory_bytes": Metric("most memory in use on any board", "bytes", STRETCH, MEMORY, grows=True),
    "least_free_memory_bytes": Metric("least free memory on any board", "bytes", RUN, MEMORY, HIGHER, grows=True),
    "proposal_to_prevote_ms": _of_vote("from a proposal to a board's first vote (prevote)"),
    "prevote_to_precommit_ms": _of_vote("from a board's first vote to its second (precommit)"),
    "precommit_to_decision_ms": _of_vote("from a board's second vote to its decision"),
}
# fmt: on
OPERATION = Metric("latency of {}", "ms", STRETCH, LATENCY, statistics=("p90", "p99"))  # `operation_put_ms`, and so on
# The metrics of the parts of a user's protocol, by the beginning of their names: `downtime_of_arm_ms`, and so on.
# Here `by_kind` begins with the word that comes before the kind of fault in a name.
PART_METRICS = {
    "downtime_of_": _of_faults("downtime of {} during a fault", DOWNTIME_OF + "{}", "during", "downtime of {} during"),
    "catch_up_of_": _of_faults(
        "catch-up of {} after a heal",
        CATCH_UP_OF + "{}",
        "after",
        "catch-up of {} after",
        linear_share=WAIT_LINEAR_SHARE,
    ),
    "spread_of_": Metric("spread of {} to all boards", "ms", RUN, SPREAD, statistics=("mean", "p90", "p99")),
}
_PART_PATTERN = re.compile(rf"({'|'.join(PART_METRICS)})(\w+)_ms")
_KIND_OF_PART_PATTERN = re.compile(rf"(\w+)_(?:during|after)_({'|'.join(KINDS)})_ms")
_STATISTIC_PATTERN = re.compile(r"_(mean|p90|p99)(?=(_ms)?$)")


def name_kind_spread(kind_of_data: str) -> str:
    return f"spread_of_{kind_of_data}_ms"


def is_part_metric(name: str) -> bool:
    """Whether it is that of a part of a user's protocol, or is named after one."""
    return bool(_PART_PATTERN.fullmatch(name))


def _find_whole_metric(name: str) -> Metric | None:
    """A metric of the table, of an operation, or of a part of a user's protocol."""
    if operation := re.fullmatch(r"operation_(.+)_ms", name):
        return replace(OPERATION, words=OPERATION.words.format(operation[1]))
    if (part := _PART_PATTERN.fullmatch(name)) is None:
        return METRICS.get(name)
    metric, by_kind = PART_METRICS[part[1]], None
    if metric.by_kind:
        by_kind = f"{part[1]}{part[2]}_{metric.by_kind[0]}_{{}}_ms", metric.by_kind[1].format(part[2]) + " {}"
    return replace(metric, words=metric.words.format(part[2]), figure=metric.figure.format(part[2]), by_kind=by_kind)


def _find_kind_texts(name: str) -> tuple[str, str] | None:
    metric = _find_whole_metric(name)
    return metric.by_kind if metric else None


def is_divided_by_kind(name: str) -> bool:
    return _find_kind_texts(name) is not None and split_kind_metric(name) is None


def name_kind_metric(name: str, kind: str) -> str:
    by_kind = _find_kind_texts(name)
    assert by_kind is not None
    return by_kind[0].format(kind)


@cache
def list_kind_metrics() -> dict[str, tuple[str, str]]:
    """The name of each metric of the table for one kind of fault -> (the metric of all faults, the kind)."""
    divided_names = [name for name, metric in METRICS.items() if metric.by_kind]
    return {name_kind_metric(name, kind): (name, kind) for name in divided_names for kind in KINDS}


def split_kind_metric(name: str) -> tuple[str, str] | None:
    """(the metric of all faults, the kind), if it is a metric of one kind of fault."""
    match = _KIND_OF_PART_PATTERN.fullmatch(name)
    if match and is_part_metric(name) and _find_kind_texts(f"{match[1]}_ms"):
        return f"{match[1]}_ms", match[2]
    return list_kind_metrics().get(name)


def name_statistic(name: str, statistic: str = "p90") -> str:
    """`spread_p90_ms`, which is the slow tail of `spread_ms`."""
    return f"{name.removesuffix('_ms')}_{statistic}_ms" if name.endswith("_ms") else f"{name}_{statistic}"


def find_metric(name: str) -> Metric | None:
    """A metric of the table, or one that is named after it: of an operation, a part, a kind of fault or a statistic."""
    if divided := split_kind_metric(name):
        whole_name, kind = divided
        whole = _find_whole_metric(whole_name)
        assert whole is not None and whole.by_kind is not None
        words = whole.by_kind[1].format(KIND_PHRASES.get(kind, f"the fault {kind.replace('_', ' ')}"))
        return Metric(words, whole.unit, whole.sampled, whole.figure, part_of=whole_name, luck=KIND_LUCK)
    whole_name, statistic = _STATISTIC_PATTERN.sub("", name), _STATISTIC_PATTERN.search(name)
    metric = _find_whole_metric(whole_name)
    if metric is None or statistic is None:
        return metric or _find_whole_metric(name)
    sampled, luck = (metric.sampled, metric.tail_luck) if statistic[1] == "p90" else (EXTREME, EXTREME_LUCK)
    words, family = f"{statistic[1]} {metric.words}", metric.own_family
    tail = Metric(words, metric.unit, sampled, metric.figure, part_of=whole_name, own_family=family, luck=luck)
    tail = replace(tail, grows=metric.grows, resolution=metric.resolution)
    return replace(tail, is_tail=True, is_far_tail=statistic[1] == "p99")


def list_statistics(name: str) -> tuple[str, ...]:
    """Those that a study has beside the median of that metric."""
    return (_find_whole_metric(name) or OPERATION).statistics


def has_distribution(name: str) -> bool:
    """Whether a study keeps the distribution of that metric's samples."""
    metric = _find_whole_metric(name) or OPERATION
    return metric.has_distribution or bool(metric.statistics)


def metric_label(name: str) -> str | None:
    """What a column of a study is, and its unit; None if there is no such column."""
    if (metric := find_metric(name)) is None:
        return None
    if metric.part_of and not split_kind_metric(name):
        columns = [name_statistic(metric.part_of, statistic) for statistic in list_statistics(metric.part_of)]
        return metric.label if name in columns else None
    return metric.label


def metric_sort_key(name: str) -> tuple[int, str]:
    """Sorts metrics as in the table, each before its mean, its tails and its kinds of fault."""
    metric = find_metric(name)
    whole_name = metric.part_of if metric and metric.part_of else name
    return [*METRICS, whole_name].index(whole_name), name.removesuffix("_ms")
