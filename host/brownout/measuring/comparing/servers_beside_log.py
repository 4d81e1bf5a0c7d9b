"""Prepares a comparison of a server with boards that keep a log, so that its rows hold like figures. Must not measure.

A server has one catch-up, which its runs store as that of the store. But it is a catch-up of the data that its clients
write and wait for. On boards with a log, those data are in the log, and the store is a separate one for gossip.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TypeVar

from ...config.faults.kinds import KINDS
from ..metrics.metric_table import name_kind_metric
from .stored_metrics import StoredMetrics

Value = TypeVar("Value")

STORE_CATCH_UP, LOG_CATCH_UP, CALM_WRITE = "store_catch_up_ms", "log_catch_up_ms", "calm_write_ms"
# Each is shown for each kind of fault.
FAULT_METRICS = ("onset_downtime_ms", "downtime_ms", "fault_write_ms", LOG_CATCH_UP)
SERVER_NOTE = "a server's catch-up stands beside that of the log; it is an upper bound, since it is found by reading"


def set_servers_beside_log(runs: Sequence[StoredMetrics]) -> list[str]:
    """If some runs are of servers and others have a log, gives the servers' catch-ups the names of the log's.

    Returns the metrics to show first; none if these runs are not of both sorts.
    """
    server_runs = [run for run in runs if run.catches_up_like_log]
    if not server_runs or not any(LOG_CATCH_UP in run.figures for run in runs):
        return []
    for run in server_runs:
        run.figures = _rename_catch_ups(run.figures)
        run.tails = _rename_catch_ups(run.tails)
        run.samples = _rename_catch_ups(run.samples)
    names = [CALM_WRITE, *(name_kind_metric(metric, kind) for metric in FAULT_METRICS for kind in KINDS)]
    return [name for name in names if any(name in run.figures for run in runs)]


def _rename_catch_ups(by_metric: Mapping[str, Value]) -> dict[str, Value]:
    renamed = dict(by_metric)
    renamed.pop("longest_catch_up_ms", None)  # it is the store's, and the log has no such metric
    for name in by_metric:
        if name.startswith("store_catch_up_"):
            renamed[name.replace("store", "log", 1)] = renamed.pop(name)
    return renamed
