"""Models of the data that boards store for clients. A campaign selects one with `[workload] model`.

Each model is a file here that defines the operations, how keys and values are generated, and how answers are checked.
Campaigns and histories use the model's operation names, whatever the boards' protocol calls them; the protocol's
OPERATIONS table maps its names to the model's. Must not depend on what boards do.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from ...protocols import registry
from ...protocols.operations import DEFAULT_OPERATIONS, GOSSIP_OPERATIONS, LOG_OPERATIONS, ClientOperation
from . import counter, kafka, lists, log, set
from .model import SINGLE_KEY, WorkloadModel, generate_single_key
from .mutex import MUTEX
from .single_operation import ECHO, UNIQUE

# Registers are judged key by key by `linearizability`, and by `durability`.
REGISTER = WorkloadModel(
    "register", tuple(definition for definition in DEFAULT_OPERATIONS if definition.name in LOG_OPERATIONS)
)
# Every name that a campaign may use for a model. Those with a hyphen are Maelstrom's.
MODELS: dict[str, WorkloadModel] = {
    "register": REGISTER,
    "lin-kv": REGISTER,
    **(counter.MODELS | set.MODELS | log.MODELS | kafka.MODELS),
    "unique": UNIQUE,
    "unique-ids": UNIQUE,
    **lists.MODELS,
    "echo": ECHO,
    "mutex": MUTEX,
}


def operation_definition(model: str | None, name: str, protocols: Iterable[str] = ()) -> ClientOperation:
    """Returns the definition of an operation: the model's if it has one, otherwise that of the operation's protocol.

    protocols: the boards' protocols. Pass them if it matters whether the request may be retried; see ClientOperation.
    """
    definitions = MODELS[model].operations if model else ()
    definition = next((one for one in definitions if one.name == name), None) or registry.operation_definition(name)
    if not protocols:
        return definition
    protocol_definition = registry.operation_definition(_protocol_operation_name(name, protocols))
    return replace(
        definition,
        again=definition.again and protocol_definition.again,
        elsewhere=definition.elsewhere and protocol_definition.elsewhere,
        needs=protocol_definition.needs,
        may_stay_busy=protocol_definition.may_stay_busy,
    )


def _protocol_operation_name(name: str, protocols: Iterable[str]) -> str:
    """Returns the name that the boards' protocols use for an operation of a model."""
    return next(
        (
            protocol_name
            for protocol_name in registry.protocol_operations(protocols)
            if registry.operation_definition(protocol_name).means == name
        ),
        name,
    )


def operation_id(name: str, protocols: Iterable[str]) -> int:
    """Returns the id that boards with these protocols use for an operation, either a model's or their own."""
    return registry.OPERATION_IDS[_protocol_operation_name(name, protocols)]


def supported_operations(model: str, protocols: Iterable[str]) -> tuple[str, ...]:
    """Returns the model's operations that boards with these protocols support."""
    protocol_operations = registry.protocol_operations(protocols)
    supported = {
        registry.operation_definition(name).means or (name if name in LOG_OPERATIONS else "")
        for name in protocol_operations
    }
    return tuple(definition.name for definition in MODELS[model].operations if definition.name in supported)


def client_operations(model: str | None, protocols: Iterable[str]) -> tuple[str, ...]:
    """Returns the operations that a campaign may list: the model's, and the protocols' own that map to no model's."""
    protocol_names = tuple(protocols)
    model_operations = supported_operations(model, protocol_names) if model else ()
    protocol_operations = (
        name
        for name in registry.client_operations(protocol_names)
        if not (model and (registry.operation_definition(name).means or name in LOG_OPERATIONS))
    )
    return tuple(dict.fromkeys((*model_operations, *protocol_operations)))


def mixable_operations(model: str | None, protocols: Iterable[str]) -> tuple[str, ...]:
    """Returns the operations that a mix may name."""
    return tuple(name for name in client_operations(model, protocols) if name not in GOSSIP_OPERATIONS)


def default_mix(model: str | None, protocols: Iterable[str]) -> dict[str, float]:
    if model is None:
        return registry.default_mix(protocols)
    return {name: operation_definition(model, name).weight for name in supported_operations(model, protocols)}


def planned_final_reads(model: str | None, protocols: Iterable[str], keys: Iterable[str]) -> list[tuple[str, str]]:
    """Returns (operation, key) for each final read of a run."""
    names = client_operations(model, protocols)
    definitions = [operation_definition(model, name) for name in names]
    return [
        (definition.name, key)
        for definition in definitions
        if definition.closing
        for key in ([SINGLE_KEY] if definition.key is generate_single_key else keys)
    ]
