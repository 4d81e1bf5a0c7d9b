"""The [workload], [[operation]] and [[load]] tables of a campaign: what its clients do. Must not know any rig."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

from ...consistency import workloads
from ...consistency.workloads.groups import group_operations, list_own_operations
from ...errors import UsageError
from ...protocols.operations import ClientOperation
from ...protocols.programs.protocol import PROGRAM
from ...protocols.registry import DEFAULT_PROTOCOLS, default_mix
from ...util.toml_keys import (
    BOOLEAN,
    CAMPAIGN_FILE,
    LOAD,
    SHARE,
    TABLE,
    TEXT,
    TIME,
    Need,
    TableKeys,
    ValueType,
    declare,
    integer_in,
    keys_of,
    number_in,
    seconds_in,
    texts_of,
)
from ...util.toml_reader import TomlTable, short_repr
from .fault_spec import MAX_DURATION_S

MAX_OPERATIONS = 100_000
AFTERMATH_S = 5.0  # an outage that begins this soon after a fault has ended belongs to that fault
# The probes are dense from ONSET_LEAD_S before a fault acts or ends, until ONSET_S after it. On a slow rig that is few
# requests, and a dead board's turn to propose may not have come. So they also go on until so many have been answered.
ONSET_LEAD_S, ONSET_S, ONSET_ANSWER_COUNT = 0.05, 0.3, 7
GROUP_PROBES_PER_S = 5.0  # a group's share of the load is mostly too small to show its downtime
USUAL_ONSET_PER_S = 50.0
USUAL_QUIET_HEALS = 0.75
IDLE_POLL_FACTOR = 8  # times `fetch_period_ms`; see firmware/brownout_node/core/catchup.py
TABLES_OF_SHRUNK_CAMPAIGNS = ("chance", "step", "wait")
KEYS_OF_SAVED_CAMPAIGNS = ("odd", "long_values", "full_s", "ebb", "availability", "spare_clients", "quiet_s")
MAX_TIMEOUT_S = 600
SCRIPTED_WORKLOAD_KEYS = (
    "operation_timeout_s",
    "model",
    "consistency",
    "availability",
    "keys",
    "is_brief",
    "until_served",
)
# With [[load]] tables, a script may have these too.
LOAD_KEYS = (
    *("clients", "operations_per_s", "mix", "rumours_per_s", "deletes"),
    *("odd", "long_values", "ebb", "spare_clients"),
)
ANY_CLIENT = 0  # the `client` of an operation that waits for no other
MAX_RESEND_DELAY_S = 86_400  # the longest delay before a request is repeated
GOSSIP = Need("the protocol `gossip`", lambda use: "gossip" in use.campaign.protocols)
RUMOURS = Need("gossip updates", lambda use: use.campaign.workload.rumours_per_s)
REQUESTS = Need("a protocol that serves more than gossip updates", lambda use: use.campaign.workload.mix)


def _read_request_text(table: TomlTable, name: str, max_bytes: int, min_length: int = 1) -> Any:
    """Reads a text that is sent to boards, whose messages limit bytes rather than characters."""
    text = table.get_text(name, min_length=min_length, max_length=max_bytes)
    if text and (size := len(text.encode())) > max_bytes:
        raise table.make_error(name, f"{short_repr(text)} has {size} bytes", f"up to {max_bytes} bytes of UTF-8")
    return text


def _read_resend_delays(table: TomlTable, name: str) -> dict[str, float]:
    delays = table.get_table(name)
    return {board: delays.get_seconds(board, 0, MAX_RESEND_DELAY_S) for board in delays.values}


@dataclass(frozen=True)
class PlannedOperation:
    # fmt: off
    at_s: float = declare(seconds_in(0, MAX_DURATION_S),
        "the start, counted from that of the campaign; later if the client is still busy", stretch=TIME)
    client: int = declare(integer_in(ANY_CLIENT, 31),
        "the client that sends it; with 0, any further client that is free")
    operation: str = declare(TEXT,
        "`put`, `get` or `cas` (compare and set) on the replicated log; `write`, `read` or `delete` on the gossip "
        "store; or another protocol's operation")
    key: str = declare(TEXT.read_by(_read_request_text, max_bytes=32), "the key to read or write, up to 32 bytes")
    value: str | None = declare(TEXT.read_by(_read_request_text, max_bytes=64, min_length=0),
        "the value to write, up to 64 bytes; by default a generated one", None)
    expected: str | None = declare(TEXT.read_by(_read_request_text, max_bytes=64),
        "for `cas`: the value that the key must have; by default the last one that the client saw, or null if it "
        "remembers none", None)
    boards: tuple[str, ...] = declare(texts_of('a list of board names, such as ["b1"]'),
        "the boards to ask first, in order; the others follow at random, if the operation may be "
        "[retried](workloads.md#clients)", ())
    null: bool = declare(BOOLEAN,
        "sends null instead of a generated value, so that a `put` deletes the key",
        False, needs=Need("an operation without a `value`", lambda use: "value" not in use.table))
    again: Mapping[str, float] = declare(TABLE.read_by(_read_resend_delays),
        "sends duplicates, even of an answered request: `{ b2 = 0.4 }` sends one to b2, 0.4 s "
        "after the start", dict, stretch=TIME)
    only: bool = declare(BOOLEAN,
        "the request goes only to `boards`. It is still [retried](workloads.md#clients) there, even at a single one",
        False, needs=Need("`boards`", lambda use: "boards" in use.table))
    before_faults: bool = declare(BOOLEAN,
        "it leaves before the faults of that instant", False)
    # fmt: on


@dataclass(frozen=True)
class LoadPeriod:
    # fmt: off
    at_s: float = declare(seconds_in(0, MAX_DURATION_S),
        "when the load begins, counted from the start of the campaign", stretch=TIME)
    for_s: float = declare(seconds_in(0, MAX_DURATION_S),
        "how long it lasts; it ends with the campaign at the latest", stretch=TIME)
    # fmt: on


@dataclass(frozen=True)
class WorkloadPlan:
    # fmt: off
    clients: int = declare(integer_in(0, 31), "the number of clients; each runs one operation at a time", 3)
    operations_per_s: float = declare(number_in(0, 1000),
        "the average rate of operations, for all clients together",
        20.0, stretch=LOAD, needs=replace(REQUESTS, idle_value=0))
    keys: int = declare(integer_in(1, 60),
        "how many different keys the operations use. Some models also choose their own", 4, needs=REQUESTS)
    mix: Mapping[str, float] = declare(TABLE,
        "the relative frequency of each operation, such as `{ put = 3, get = 1 }`; by default as the protocols or "
        "the `model` define it", lambda: default_mix(DEFAULT_PROTOCOLS))
    rumours_per_s: float = declare(number_in(0, 1000),
        "the average rate of gossip updates, in addition to `operations_per_s`",
        4.0, stretch=LOAD, needs=replace(GOSSIP, idle_value=0))
    deletes: float = declare(SHARE, "the share of the gossip updates that delete a key", 0.2, needs=RUMOURS)
    around_faults_per_s: float = declare(number_in(0, 100),
        "the least rate of requests to the log and to the gossip store around a fault, which [bounds a downtime's "
        "error](workloads.md#requests-around-faults). If your operations say what they need, it holds for each group "
        "of them, and the default is 5", 0.0, stretch=LOAD)
    onset_per_s: float = declare(number_in(0, 200),
        "the highest rate of the requests that [measure the onset downtime](workloads.md#requests-around-faults). "
        "With `around_faults_per_s`, the default is 50", 0.0, stretch=LOAD)
    quiet_heals: float = declare(SHARE,
        "the share of the faults that end with a [quiet heal](../concepts/convergence.md#quiet-heals). The default "
        "is 0 in a file that `shrink` or a run has written", 0.0)
    further_round: bool = declare(BOOLEAN,
        "whether a [further round](../concepts/convergence.md#the-further-round) heals each kind of fault in the way "
        "that the schedule has lacked. The default is `false` with `quiet_heals`, and in a file that `shrink` or a run "
        "has written", False)
    operation_timeout_s: float = declare(seconds_in(0.1, MAX_TIMEOUT_S),
        "how long a client waits for an answer, including retries. The final reads use `progress_within_s` instead. "
        "With the protocol `work`, the default is eight times its usual time to confirm", 5.0, stretch=TIME)
    operations: tuple[PlannedOperation, ...] = ()  # if there are any, clients do only these
    loads: tuple[LoadPeriod, ...] = ()  # except that the random load goes on beside them in these periods
    odd: float = declare(SHARE,
        "the share of operations, during the full load, that test an edge case: an empty or maximum-length value, a "
        "new client, or a repeated old request", 0.0)
    long_values: bool = declare(BOOLEAN,
        "clients pad their values to 64 bytes, so that batches and messages reach their limits. Gossip updates are "
        "not padded", False, needs=REQUESTS)
    full_s: float = declare(seconds_in(0, MAX_DURATION_S),
        "how long the full load lasts; 0 means the whole run. Afterwards, operations and gossip updates each drop "
        "to about 3 a second at most, so that overloaded boards can recover", 0.0, stretch=TIME)
    ebb: float = declare(SHARE,
        "the share of each second of the full load in which most operations remove data, so that stores run empty. "
        "Gossip updates are not affected", 0.0, needs=REQUESTS)
    model: str | None = declare(TEXT,
        "the [data type](workloads.md#models) that the boards implement, such as `counter`. Without it, clients "
        "send the operations that the protocols define", None)
    consistency: str | None = declare(TEXT,
        "the guarantee to check: `eventual` (the default) or `strong` for a counter or a set, or an isolation level "
        "for transactions (by default `strict-serializable`)", None)
    availability: float = declare(SHARE,
        "the share of all operations that must succeed at the first board asked, even during faults", 0.0)
    spare_clients: int = declare(integer_in(0, 1000),
        "the most [spare clients](workloads.md#clients); by default none on rigs with an ESP32 or a Pico", 128)
    quiet_s: float = declare(seconds_in(0, MAX_DURATION_S),
        "a pause in the load after `full_s`, to test that boards catch up without new traffic",
        0.0, stretch=TIME, needs=Need("`full_s`", lambda use: use.campaign.workload.full_s))
    is_brief: bool = declare(BOOLEAN,
        "the final reads ask only a sample of boards and keys, and no extra reads verify gossip writes. `explore` "
        "sets it to save time", False)
    until_served: bool = declare(BOOLEAN,
        "after the campaign, clients send requests like the scripted ones until one succeeds, and the run then ends "
        "at once. `explore` and `shrink` set it",
        False, needs=Need("`[[operation]]` tables", lambda use: use.campaign.workload.operations))
    # fmt: on

    @property
    def has_load(self) -> bool:
        """Whether clients make any request while the campaign lasts."""
        return bool(self.operations or self.rumours_per_s or (self.clients and self.mix and self.operations_per_s))

    @property
    def has_random_load(self) -> bool:
        return self.has_load and not self.operations

    def with_loads(self, loads: Iterable[LoadPeriod], protocols: Sequence[str]) -> WorkloadPlan:
        """The same script with these periods of load. Without any, LOAD_KEYS get the values that its file implies."""
        if loads := tuple(loads):
            return replace(self, loads=loads)
        defaults = {name: getattr(WorkloadPlan(), name) for name in LOAD_KEYS}
        defaults["mix"] = workloads.default_mix(self.model, tuple(protocols))
        defaults["rumours_per_s"] *= "gossip" in protocols
        return replace(self, loads=(), **defaults)

    def operation_spec(self, operation: str) -> ClientOperation:
        return workloads.operation_definition(self.model, operation)

    def to_json(self) -> dict[str, Any]:
        """A campaign without the newest keys keeps the plan that earlier releases gave it."""
        document = asdict(self)
        for name in ("around_faults_per_s", "onset_per_s", "quiet_heals", "further_round", "loads"):
            if not document[name]:
                del document[name]
        for entry in document["operations"]:
            for name in ("only", "before_faults"):
                if not entry[name]:
                    del entry[name]
        return document

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> WorkloadPlan:
        """Reads the workload of a run's plan.json. Earlier releases had no spare clients."""
        operations = (
            PlannedOperation(**{**entry, "boards": tuple(entry["boards"])}) for entry in document.get("operations", ())
        )
        loads = (LoadPeriod(**entry) for entry in document.get("loads", ()))
        return cls(**{"spare_clients": 0, **document, "operations": tuple(operations), "loads": tuple(loads)})


OPERATION_KEYS = TableKeys(CAMPAIGN_FILE, "[[operation]]",
    "One scripted request of a client. A campaign with such tables has no "
    "random load, except during a `[[load]]`.", keys_of(PlannedOperation)).with_defaults(client=1)  # fmt: skip


LOAD_PERIOD_KEYS = TableKeys(CAMPAIGN_FILE, "[[load]]",
    "A period in which a campaign with `[[operation]]` tables also has the random load of `[workload]`.",
    keys_of(LoadPeriod))  # fmt: skip


WORKLOAD_KEYS = TableKeys(CAMPAIGN_FILE, "[workload]",
    "The requests that clients on your computer send to the boards. If the campaign scripts them with `[[operation]]`"
    " tables, this table may have only `operation_timeout_s`, `model`, `consistency`, `availability`,"
    " `keys` (for generated values), `is_brief` and `until_served`; with `[[load]]`, also the keys of the random load.",
    keys_of(WorkloadPlan)).with_defaults(quiet_heals=USUAL_QUIET_HEALS, further_round=True)  # fmt: skip


def read_workload(
    document: TomlTable, duration_s: float, protocols: tuple[str, ...], answer_s: float = 0.0
) -> WorkloadPlan:
    """answer_s: how long an answer may take; the default timeout is at least that."""
    table = document.get_table("workload", {})
    model = _read_workload_model(table, protocols)
    operations = _read_operations(document, duration_s, model, protocols)
    loads = tuple(
        LoadPeriod(**LOAD_PERIOD_KEYS.read(entry, at_s=seconds_in(0, duration_s)))
        for entry in document.get_table_array("load")
    )
    if loads and not operations:
        allowed = "beside [[operation]] tables; without those, the load lasts for the whole campaign"
        raise document.make_error("load", "this campaign has no script", allowed)
    if operations:  # clients do these and nothing else
        table.reject_unknown_keys(*SCRIPTED_WORKLOAD_KEYS, *(LOAD_KEYS if loads else ()))
    keys = WORKLOAD_KEYS.with_defaults(operation_timeout_s=max(WorkloadPlan.operation_timeout_s, answer_s))
    # Without gossip any value is accepted, and draws a warning.
    types = {} if "gossip" in protocols else {"rumours_per_s": ValueType("anything")}
    values = keys.read(table, consistency=TEXT.read_by(_read_consistency_level, model=model), **types)
    # The campaign in a run's folder names every key. If it lacks a newer one, its run did without that.
    is_saved = all(name in table for name in KEYS_OF_SAVED_CAMPAIGNS)
    mix = _read_operation_mix(values["mix"], model, protocols) if "mix" in table else None
    # A program does not declare its operations. Without clients, nothing suggests that it has any.
    is_idle = not (operations or model or (values["clients"] and values["operations_per_s"]))
    usual_mix = {} if is_idle and PROGRAM in protocols else workloads.default_mix(model, protocols)
    values |= {"mix": mix or usual_mix, **dict.fromkeys(types, 0.0)}
    keeps_trace = is_saved or any(name in document for name in TABLES_OF_SHRUNK_CAMPAIGNS)
    has_groups = group_operations(list_own_operations(model, protocols, values["mix"]))
    if has_groups and "around_faults_per_s" not in table and not (keeps_trace or operations or loads or is_idle):
        values["around_faults_per_s"] = GROUP_PROBES_PER_S
    if values["around_faults_per_s"] and "onset_per_s" not in table and not is_saved:
        values["onset_per_s"] = USUAL_ONSET_PER_S
    workload = WorkloadPlan(**values, operations=operations, loads=loads)
    if not workload.has_random_load:
        return replace(workload, quiet_heals=0.0, further_round=False)
    if keeps_trace and "quiet_heals" not in table:
        workload = replace(workload, quiet_heals=0.0)
    if (keeps_trace or "quiet_heals" in table) and "further_round" not in table:
        workload = replace(workload, further_round=False)
    return workload


def _read_workload_model(table: TomlTable, protocols: tuple[str, ...]) -> str | None:
    model: str | None = table.get_choice("model", tuple(workloads.MODELS), None)
    if model is not None and not workloads.supported_operations(model, protocols):
        operation_names = [spec.name for spec in workloads.MODELS[model].operations]
        allowed = (
            f'a model that they serve, or rows of OPERATIONS with {{"means": "{operation_names[0]}"}} and the like'
        )
        raise table.make_error(
            "model", f"the protocols of [campaign] serve none of {', '.join(operation_names)}", allowed
        )
    return model


def _read_consistency_level(table: TomlTable, name: str, model: str | None) -> Any:
    levels = workloads.MODELS[model].levels if model else ()
    if not levels:
        models_with_levels = ", ".join(
            dict.fromkeys(candidate.name for candidate in workloads.MODELS.values() if candidate.levels)
        )
        raise table.make_error(
            name, f"the model {model} has no consistency levels", f"with the models {models_with_levels}"
        )
    return table.get_choice(name, levels)


def _read_operations(
    document: TomlTable, duration_s: float, model: str | None, protocols: tuple[str, ...]
) -> tuple[PlannedOperation, ...]:
    tables = document.get_table_array("operation")
    if len(tables) > MAX_OPERATIONS:
        raise document.make_error("operation", f"there are {len(tables)}", f"up to {MAX_OPERATIONS}")
    return tuple(read_operation(table, duration_s, model, protocols) for table in tables)


def read_operation(
    table: TomlTable, duration_s: float, model: str | None, protocols: tuple[str, ...]
) -> PlannedOperation:
    name = table.get_choice("operation", workloads.client_operations(model, protocols))
    spec = workloads.operation_definition(model, name)
    generators = (("value", spec.value), ("null", spec.value), ("expected", spec.expected))
    unsupported_keys = {key for key, generator in generators if generator is None} | ({"null"} if spec.form else set())
    values = OPERATION_KEYS.without(*unsupported_keys).read(table, at_s=seconds_in(0, duration_s))
    if "value" in values and spec.form and not re.fullmatch(spec.form, values["value"]):
        raise table.make_error("value", short_repr(values["value"]), f"a value that matches {spec.form}")
    return PlannedOperation(**values)


def _read_operation_mix(table: TomlTable, model: str | None, protocols: tuple[str, ...]) -> dict[str, float]:
    allowed = workloads.mixable_operations(model, protocols)
    table.reject_unknown_keys(*allowed)
    mix: dict[str, float] = {name: table.get_number(name, 0, 1000, 0.0, description="a weight") for name in allowed}
    if not sum(mix.values()):
        raise UsageError(f"{table.source}: {table.key_path}: every weight is 0; allowed: at least one above 0")
    return {name: weight for name, weight in mix.items() if weight}
