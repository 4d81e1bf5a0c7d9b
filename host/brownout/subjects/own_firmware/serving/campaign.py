"""Reads the tables that describe the clients of an application. They are those of a protocol's campaign."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ....config.campaign.file import CHECK_KEYS, Campaign, CheckLimits
from ....config.campaign.request_forms import RequestForm
from ....config.campaign.workload import read_workload
from ....consistency.workloads import MODELS
from ....protocols.operations import LOG_OPERATIONS
from ....util.toml_reader import TomlTable
from .operations import APPLICATION, list_model_operations, name_operation, register_operations

# An application often takes one request in each round of its main loop, and writes a file for each. A protocol's load
# would bury it, and it would then be blamed for answering late.
LOAD_DEFAULTS = {"operations_per_s": 4.0, "spare_clients": 0}
PROBE_DEFAULTS = {"around_faults_per_s": 2.0, "onset_per_s": 0.0}


def add_clients(campaign: Campaign, document: TomlTable) -> Campaign:
    assert campaign.under_test is not None
    requests = campaign.under_test.requests
    usual_model = "register" if any(name in LOG_OPERATIONS for name in requests) else None
    model = document.get_table("workload", {}).get_choice("model", tuple(MODELS), usual_model)
    _require_forms_of_model(document, requests, model)
    register_operations(requests, model)

    tables = TomlTable(_complete_tables(document, requests, model), document.source)
    workload = read_workload(tables, campaign.duration_s, (APPLICATION,))
    for table, entry in zip(tables.get_table_array("operation"), workload.operations, strict=True):
        require_serving_boards(table, requests, entry.operation, entry.boards, model)

    checks = document.get_table("checks", {})
    keys = CHECK_KEYS if workload.has_load else CHECK_KEYS.with_defaults(operations_at_least=0)
    limits = {name: value for name, value in keys.read(checks).items() if name != "file"}
    if limits.get("allow_degradation") is False:
        raise checks.make_error("allow_degradation", "an application reports no costs that could grow", "true")
    return replace(campaign, protocols=(APPLICATION,), workload=workload, checks=CheckLimits(**limits))


def _complete_tables(document: TomlTable, requests: Mapping[str, RequestForm], model: str | None) -> dict[str, Any]:
    """The document with an application's defaults, and with the names that clients have for its operations."""
    workload = dict(document.get_table("workload", {}).values)
    if model is not None:
        workload["model"] = model
    if "operation" not in document or "load" in document:
        workload = LOAD_DEFAULTS | workload
    if "operation" not in document and workload["operations_per_s"] and workload.get("clients") != 0:
        workload = PROBE_DEFAULTS | workload
    if isinstance(workload.get("mix"), dict):
        workload["mix"] = {name_operation(name, model): weight for name, weight in workload["mix"].items()}
    if not any(form.sends("key") for form in requests.values()):
        workload.setdefault("keys", 1)
    operations = [dict(table.values) for table in document.get_table_array("operation")]
    for values in operations:
        if isinstance(values.get("operation"), str):
            values["operation"] = name_operation(values["operation"], model)
    return {**document.values, "workload": workload, "operation": operations}


def _require_forms_of_model(document: TomlTable, requests: Mapping[str, RequestForm], model: str | None) -> None:
    """The model would blame the boards for a value that was never sent to them, or that no pattern has read."""
    specs = list_model_operations(model)
    tables = document.get_table("under_test").get_table("requests")
    forms = {name: form for name, form in requests.items() if name in specs}
    if model is not None and not forms:
        problem = f"[under_test.requests] has none of its operations: {', '.join(specs)}"
        raise document.get_table("workload").make_error("model", problem, "a table for each that the boards serve")
    has_keys = any(form.sends("key") for form in forms.values())
    for name, form in forms.items():
        spec, table = specs[name], tables.get_table(name)
        arguments = {"key": has_keys, "value": spec.is_write, "expected": spec.expected is not None}
        for argument, is_needed in arguments.items():
            if is_needed and not form.sends(argument):
                raise table.make_error("text", f"the {argument} of `{name}` is not sent", f"a text with {{{argument}}}")
        if spec.is_read and form.ok.pattern and "(?P<value>" not in form.ok.pattern:
            raise table.make_error("ok", f"the result of `{name}` is not read", "a pattern with (?P<value>...)")


def require_serving_boards(
    table: TomlTable, requests: Mapping[str, RequestForm], operation: str, boards: tuple[str, ...], model: str | None
) -> None:
    """For a scripted request. table: the one that it was read from."""
    form = next(form for name, form in requests.items() if name_operation(name, model) == operation)
    for board in boards:
        if not form.is_served_by(board):
            raise table.make_error("boards", f"{board} does not serve `{operation}`", ", ".join(form.boards))
