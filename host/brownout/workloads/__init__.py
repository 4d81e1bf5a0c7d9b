"""Models of what boards keep for clients: a campaign names one by `[workload] model`.

Each is a file here: what clients ask for, how keys and values are drawn, and what is wrong with answers. Operations
have the model's names in campaigns and histories, whatever the boards' protocol calls them: a row of its OPERATIONS
says which of them it means. Must not know what boards do.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from ..protocols import registry
from ..protocols.operations import GOSSIP_OPERATIONS, LOG_OPERATIONS, OF_DEFAULT, ClientOperation
from . import counter, kafka, lists, log, set
from .model import ONLY, Model, only
from .mutex import MUTEX
from .one_operation import ECHO, UNIQUE

# Registers are judged key by key by `linearizability`, and by `durability`.
REGISTER = Model("register", tuple(row for row in OF_DEFAULT if row.name in LOG_OPERATIONS))
# Under each name that a campaign may give it; those with a hyphen are Maelstrom's.
MODELS: dict[str, Model] = {
    "register": REGISTER,
    "lin-kv": REGISTER,
    **(counter.MODELS | set.MODELS | log.MODELS | kafka.MODELS),
    "unique": UNIQUE,
    "unique-ids": UNIQUE,
    **lists.MODELS,
    "echo": ECHO,
    "mutex": MUTEX,
}


def row_of(model: str | None, name: str, protocols: Iterable[str] = ()) -> ClientOperation:
    """How clients ask for that operation: as the model has it, or the protocol that it belongs to.

    protocols: those of the boards, if it matters whether they may be asked again; see ClientOperation.
    """
    rows = MODELS[model].operations if model else ()
    row = next((row for row in rows if row.name == name), None)
    if row is None:
        return registry.row_of(name)
    own = registry.row_of(_own_name(name, protocols)) if protocols else row
    return replace(row, again=row.again and own.again, elsewhere=row.elsewhere and own.elsewhere)


def _own_name(name: str, protocols: Iterable[str]) -> str:
    """What the boards' protocols call an operation of a model."""
    return next((own for own in registry.operations_of(protocols) if registry.row_of(own).means == name), name)


def number_of(name: str, protocols: Iterable[str]) -> int:
    """The number by which boards with these protocols take an operation of a model, or one of their own."""
    return registry.OPERATION_IDS[_own_name(name, protocols)]


def served(model: str, protocols: Iterable[str]) -> tuple[str, ...]:
    """The model's operations that boards with these protocols take."""
    own = registry.operations_of(protocols)
    taken = {registry.row_of(name).means or (name if name in LOG_OPERATIONS else "") for name in own}
    return tuple(row.name for row in MODELS[model].operations if row.name in taken)


def of_clients(model: str | None, protocols: Iterable[str]) -> tuple[str, ...]:
    """The operations that a campaign may list: the model's, and those of the protocols that mean none."""
    names = tuple(protocols)
    words = served(model, names) if model else ()
    others = (
        name
        for name in registry.of_clients(names)
        if not (model and (registry.row_of(name).means or name in LOG_OPERATIONS))
    )
    return tuple(dict.fromkeys((*words, *others)))


def in_mixes(model: str | None, protocols: Iterable[str]) -> tuple[str, ...]:
    """Those that a mix may name."""
    return tuple(name for name in of_clients(model, protocols) if name not in GOSSIP_OPERATIONS)


def default_mix(model: str | None, protocols: Iterable[str]) -> dict[str, float]:
    if model is None:
        return registry.default_mix(protocols)
    return {name: row_of(model, name).weight for name in served(model, protocols)}


def closing_reads(model: str | None, protocols: Iterable[str], keys: Iterable[str]) -> list[tuple[str, str]]:
    """(operation, key) of each read that ends a run."""
    names = of_clients(model, protocols)
    rows = [row_of(model, name) for name in names]
    return [(row.name, key) for row in rows if row.closing for key in ([ONLY] if row.key is only else keys)]
