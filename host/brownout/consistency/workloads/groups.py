"""Groups the operations of a user's protocol or program by what they say that they need.

Each group gets its own probes, its own downtime, and its own part in the check `majority`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence

from ...protocols.operations import ClientOperation, OperationGroup
from ...protocols.registry import custom_protocols
from . import client_operations, operation_definition

MAX_NAMED_OPERATIONS = 3


def list_own_operations(model: str | None, protocols: Sequence[str], used: Collection[str]) -> list[ClientOperation]:
    """Those of the `used` operations that a user's code serves, in the order of their rows."""
    names = client_operations(model, custom_protocols(protocols))
    return [operation_definition(model, name, protocols) for name in names if name in used]


def group_operations(operations: Sequence[ClientOperation]) -> list[OperationGroup]:
    """Empty if none says what it needs. Otherwise those that do not say form a group too."""
    names_by_needs: dict[str, list[str]] = defaultdict(list)
    for operation in operations:
        names_by_needs[operation.needs].append(operation.name)
    if not any(names_by_needs):
        return []
    return [
        {"name": _name_group(names), "needs": needs, "operations": names} for needs, names in names_by_needs.items()
    ]


def _name_group(names: Sequence[str]) -> str:
    return "/".join(names[:MAX_NAMED_OPERATIONS]) + ("/…" if len(names) > MAX_NAMED_OPERATIONS else "")
