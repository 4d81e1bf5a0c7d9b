"""Enters an application's operations into the registry, as if a protocol of the user's served them."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from types import ModuleType, SimpleNamespace
from typing import Any

from ....config.campaign.request_forms import RequestForm
from ....consistency.workloads import MODELS
from ....protocols import registry
from ....protocols.operations import ClientOperation

APPLICATION = "application"  # the name of that protocol
FIRST_OPERATION = 1 << 17  # no number goes to a board, so any that is free will do
OWN_PREFIX = "app_"
Row = tuple[str, tuple[tuple[str, Any], ...]]  # an operation's name and its description


def list_model_operations(model: str | None) -> dict[str, ClientOperation]:
    return {spec.name: spec for spec in MODELS[model].operations} if model else {}


def name_operation(name: str, model: str | None) -> str:
    """What clients call the operation of a table. A name such as `reset` would bring a shipped protocol's meaning."""
    is_taken = name not in list_model_operations(model) and name in registry.bundled_operations()
    return OWN_PREFIX + name if is_taken else name


def find_forms(requests: Mapping[str, RequestForm], model: str | None) -> dict[str, RequestForm]:
    """By the name that clients use."""
    return {name_operation(name, model): form for name, form in requests.items()}


def register_operations(requests: Mapping[str, RequestForm], model: str | None) -> None:
    model_operations = list_model_operations(model)
    rows = []
    for name, form in find_forms(requests, model).items():
        description: dict[str, Any] = {"again": form.again, "may_stay_busy": form.may_stay_busy}
        description |= {"needs": form.needs} if form.needs else {}
        if spec := model_operations.get(name):
            description |= {"means": name, "weight": 0, "again": form.again or (spec.is_read and spec.again)}
        else:
            description["value"] = "unique" if form.sends("value") else None
            description["expected"] = "seen" if form.sends("expected") else None
        rows.append((f"{APPLICATION}_{name}" if spec else name, tuple(description.items())))
    is_limited = any(form.boards for form in requests.values())
    registry.register_host_protocol(APPLICATION, _make_protocol(tuple(rows), is_limited))


@cache
def _make_protocol(rows: tuple[Row, ...], is_limited: bool) -> ModuleType:
    """is_limited: not every board serves every operation."""
    module = ModuleType(__name__)
    operations = [(number, name, dict(about)) for number, (name, about) in enumerate(rows, FIRST_OPERATION)]
    protocol = SimpleNamespace(kinds=(), operations=[row[0] for row in operations])
    vars(module).update(OPERATIONS=operations, PROTOCOL=protocol, ABOUT={"only_leader_answers": is_limited})
    return module
