"""Sends requests to boards that are running, outside any run. The client is the one that runs have."""

from __future__ import annotations

import queue
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace

from brownout_node.core import codec
from brownout_node.core.errors import MessageError

from ..config.campaign.file import Campaign
from ..config.campaign.workload import PlannedOperation, WorkloadPlan, read_operation
from ..consistency.workloads import operation_definition
from ..errors import UsageError
from ..execution.clients import Workload
from ..hardware.transport.mqtt import connect_to_brokers, multi_broker_connector
from ..history.types import Operation
from ..protocols.registry import DEFAULT_PROTOCOLS
from ..util.clock import WallClock
from ..util.toml_reader import TomlTable
from . import cluster_file
from .open_rig import OpenRig

LISTENING_S = 2.0
FIRST_CLIENT_AT_S = 1_700_000_000  # client ids count the seconds since this Unix time


def read_manual_request(keys: Mapping[str, str], campaign: Campaign | None) -> PlannedOperation:
    """keys: those of an [[operation]]. Raises UsageError."""
    table = TomlTable({"at_s": 0.0, **keys}, "request")
    model = None if campaign is None else campaign.workload.model
    try:
        entry = read_operation(table, 0.0, model, DEFAULT_PROTOCOLS if campaign is None else campaign.protocols)
    except UsageError as error:
        if campaign is not None:
            raise
        raise UsageError(f"{error}. For other protocols, name their campaign with --campaign") from None
    # A campaign's clients would make a value up, and that would replace the user's data.
    if entry.value is None and operation_definition(model, entry.operation).is_write:
        raise UsageError(f"request: `{entry.operation}` needs a VALUE after its KEY; nothing was sent")
    return entry


def send_requests(
    open_rig: OpenRig, entry: PlannedOperation, boards: Sequence[str], campaign: Campaign | None
) -> list[Operation]:
    """Asks each board in turn, and returns how the requests have ended."""
    for board in boards:
        if open_rig.rig.board(board).mesh != "mqtt":
            raise UsageError(f"{board} has only a serial cable, so it takes requests only during a run")
    operations = tuple(replace(entry, boards=(board,), only=True) for board in boards)
    plan = WorkloadPlan() if campaign is None else campaign.workload
    ended = WallClock().inbox()
    # Boards remember their clients' requests. So each call needs a higher id, or within one second a higher number.
    cluster = _find_cluster(open_rig)
    seconds, milliseconds = divmod(time.time_ns() // 1_000_000, 1000)
    workload = Workload(
        WorkloadPlan(operations=operations, model=plan.model, operation_timeout_s=plan.operation_timeout_s),
        open_rig.rig.bed,
        cluster,
        boards,
        seed=0,
        first_client=seconds - FIRST_CLIENT_AT_S,
        on_complete=ended.put,
        protocols=DEFAULT_PROTOCOLS if campaign is None else campaign.protocols,
    )
    workload.loop.pool.campaign_slots[entry.client].request_count = milliseconds
    with closing(workload):
        workload.start(multi_broker_connector("workload", open_rig.broker_addresses))
        for _operation in operations:
            workload.wait_for(ended)
        return list(workload.operations)


def _find_cluster(open_rig: OpenRig) -> int:
    """Boards ignore a request with another cluster's number. A run may have given them any, and their messages tell."""
    messages: queue.Queue[bytes] = queue.Queue()
    topics = [(f"{open_rig.rig.bed}/g/#", 0)]
    listener = connect_to_brokers("ears", open_rig.broker_addresses, topics, lambda _topic, data: messages.put(data))
    with closing(listener), suppress(queue.Empty, MessageError):
        return int(codec.decode_message(messages.get(timeout=LISTENING_S))[0])
    return cluster_file.read_cluster_file(open_rig.lab.cluster_path).cluster
