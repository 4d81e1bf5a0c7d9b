"""Declares for each metric of an outage test how the values of its trials give that of the whole run.

A metric without a row keeps its value only if all trials agree on it. A test requires a row for each of ours.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from ....checkers.analysis.run.own_metrics import find_common_value
from ....checkers.merging import Combiner, combine_by_name
from ....consistency.workloads import MODELS
from ....history.types import NOTHING_TO_ACT_ON
from . import agreement, clients, lockstep, observations, one_leader, remembers, still_listens


def _join(lists: Sequence[Sequence[Any]]) -> list[Any]:
    return [entry for entries in lists for entry in entries]


def _unite(lists: Sequence[Sequence[str]]) -> list[str]:
    return list(dict.fromkeys(_join(lists)))


def _find_longest(durations: Sequence[Mapping[str, Any]]) -> Mapping[str, Any]:
    return max(durations, key=lambda duration: duration["ms"])


def _find_greatest(values: Sequence[float | None]) -> float | None:
    return max((value for value in values if value is not None), default=None)


def _keep_common_keys(tables: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    return {key: value for key, value in tables[0].items() if all(key in table for table in tables)}


def _for_each_key(combiner: Combiner) -> Combiner:
    return partial(combine_by_name, combiners={}, default=combiner)


def _add_buckets(lists: Sequence[Sequence[Mapping[str, Any]]]) -> list[dict[str, Any]]:
    buckets_by_limit: dict[float, list[Mapping[str, Any]]] = {}
    for bucket in _join(lists):
        buckets_by_limit.setdefault(bucket["within_s"] or math.inf, []).append(bucket)
    return [combine_by_name(buckets_by_limit[limit], {"cuts": sum, "lost": sum}) for limit in sorted(buckets_by_limit)]


def _sums(*names: str) -> dict[str, Combiner]:
    return dict.fromkeys(names, sum)


_RECOVERIES: Mapping[str, Combiner] = {
    "count": sum,
    "not_recovered": sum,
    "slowest_s": max,
    "median_s": find_common_value,
}
COMBINERS_BY_CHECK: Mapping[str, Mapping[str, Combiner]] = {
    "faults": {
        **_sums("planned", "applied", "proven", "paused_s", "waited_s"),
        "left_out": _unite,
        NOTHING_TO_ACT_ON: _join,
        "dated_within_ms": max,
        "cuts_apart_ms": _for_each_key(max),
    },
    "order": {"unmet_waits": _join},
    "telemetry": {
        **_sums("events", "boots", "operations_done", "malformed", "lost_frames", "starved_s"),
        **_sums("events_left_out", "boots_cut_before_they_spoke", "events_lost_with_the_broker"),
        "host_lag_worst_ms": max,
    },
    "comes back": {
        **_sums("outages", "survived", "not_judged", "power", "network"),
        **dict.fromkeys(("slowest_s", "back_after_s", "longest_outage_s", "most_reconnects"), max),
        "by_fault": _for_each_key(partial(combine_by_name, combiners=_RECOVERIES)),
    },
    "remembers": {
        **_sums("promises", "looked_at", "kept", "flash_changes_seen", "flash_changes_cut"),
        remembers.AFTER_PROMISE_KEY: sum,
        remembers.BY_SETTING_KEY: _for_each_key(sum),
        "by_moment": _add_buckets,
    },
    "reconnects": {
        **_sums("attempts", "retries", "retries_in_step", lockstep.COMPARED_KEY, lockstep.COINCIDING_KEY),
        **dict.fromkeys(("lockstep", "retries_seen"), any),
        "retries_unseen": all,
        "most_in_a_second": max,
    },
    "still listens": _sums("outages", still_listens.RENEWALS_KEY),
    "presence": _sums("wills"),
    "retained": _sums("deliveries"),
    "agreement": {
        **_sums("faults_with_changes", agreement.SETTLED_KEY, agreement.UNTESTED_PARTITIONS_KEY),
        **dict.fromkeys((agreement.RESTARTS_KEY, agreement.BLACKOUTS_KEY), _for_each_key(sum)),
        **dict.fromkeys((agreement.IDLE_OUTAGES_KEY, agreement.TESTED_OUTAGES_KEY), _unite),
        **dict.fromkeys(("longest_spread", "longest_catch_up", "longest_difference"), _find_longest),
        agreement.LOST_VALUES_KEY: _join,
        "longest_delay_of_reports_ms": max,
    },
    **dict.fromkeys(observations.RULE_CHECKS, {observations.UNSEEN_KEY: _keep_common_keys}),
    "durability": _sums("acknowledged_in_the_log", "acknowledged_by_gossip"),
    "linearizability": {**_sums("operations", "search_steps"), "keys": max},
    "examination": {"requests": sum, "boards": min, "kinds": min},
    "liveness": {
        **_sums("operations_after_heal", "operations_after_heal_done"),
        "first_ok_after_heal_s": max,
        clients.DOWNTIME_KEY: _find_longest,
    },
    "majority": {**_sums("outages_of_a_minority_checked", "unseen"), "longest_stall_s": _find_greatest},
    **dict.fromkeys(MODELS, _sums("answers")),
    "one leader": {**_sums("terms", one_leader.ELECTIONS_KEY), "longest_failover": _find_longest},
}
