"""Turns a run into a campaign that lists its operations, boards and messages, so the seed decides only latencies.

Must not simulate anything, and must not modify its input.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from ..config.campaign.file import Campaign, CheckLimits, FaultSpec
from ..config.campaign.planner import COPIED_FIELDS, Plan
from ..config.campaign.topology_support import rename_boards
from ..config.campaign.workload import PlannedOperation, WorkloadPlan
from ..config.faults.kinds import FOR_GOOD, KINDS
from ..config.faults.planned import PlannedFault
from ..config.rig.file import Rig
from ..consistency.workloads import operation_definition
from ..errors import UsageError
from ..history.documents import read_manifest, read_verdict
from ..history.examination import all_operations
from ..history.folder import TRIALS_KEY, load_history
from ..history.integrity import VERDICT
from ..history.manifest import Manifest
from ..history.types import CLOSING, DEGRADATION_CHECK, FaultRecord, FaultStage, History, Operation
from ..labs.simulated.network import AffectedMessage, NetworkNoise
from ..protocols.operations import ClientOperation, unique_value
from .breaks import leave_out_breaks_s, replace_breaks

MESSAGE_WINDOW_S = 0.03  # the margin around a message that can be identified only by its time
MAX_NAME_LENGTH = 32
MAX_CLIENTS = 31


@dataclass(frozen=True)
class FailedRun:
    """A run as read from its folder. history: needs no events. violation_times_s: check -> when it first failed."""

    plan_json: dict[str, Any]
    noise: NetworkNoise
    history: History
    violated_checks: tuple[str, ...]
    violation_times_s: Mapping[str, float | None] = field(default_factory=dict)
    folder: Path | None = None


def read_failed_run(folder: Path) -> FailedRun:
    """Raises UsageError unless the folder is a run that violated a check. Of trials, it reads one that did."""
    read_manifest(folder)  # raises if this is not a run at all
    if not (folder / VERDICT).exists():
        raise UsageError(f"{folder}: has no {VERDICT}; `brownout check {folder}` writes it")
    verdict = read_verdict(folder)
    violated_checks = tuple(check["name"] for check in verdict.get("checks", ()) if check["verdict"] == "invalid")
    if not violated_checks:
        raise UsageError(
            f"{folder}: this run violated nothing (its verdict is {verdict.get('verdict')}); nothing to shrink"
        )
    violated_checks = tuple(name for name in violated_checks if name != DEGRADATION_CHECK)
    if not violated_checks:
        raise UsageError(f"{folder}: a degradation takes the whole run to show, so there is nothing to shrink")
    history = load_history(folder, kinds=("boot",))
    for trial in history.manifest.get(TRIALS_KEY, ()):
        with suppress(UsageError):
            return read_failed_run(folder / trial["folder"])
    noise = NetworkNoise(**Manifest.of(history).weather)
    times_s = {check["name"]: (check.get("first") or {}).get("at_s") for check in verdict["checks"]}
    times_s = {check: leave_out_breaks_s(Manifest.of(history), at_s) for check, at_s in times_s.items()}
    history = replace_breaks(history)
    return FailedRun(dict(history.plan), noise, history, violated_checks, times_s, folder)


def make_explicit_campaign(
    run: FailedRun,
    run_plan: Plan,
    *,
    include_after_heal: bool = False,
    spread_clients: bool = False,
    keeps_names: bool = False,
) -> Campaign:
    """Converts the run into a campaign that leaves only latencies to the seed.

    Boards with a user's protocol or program keep their random numbers, because timeouts may depend on them.

    include_after_heal: also list the operations after the last fault was healed, which makes the campaign longer.
    spread_clients: spread the operations over all clients, so that an unanswered one does not delay the next.
    keeps_names: the boards keep the names that they have on the run's rig.
    """
    campaign = _list_steps(run, run_plan, include_after_heal, spread_clients)
    return replace(campaign, names=()) if keeps_names else _number_boards(campaign)


def _number_boards(campaign: Campaign) -> Campaign:
    """A bench's boards may have any names, while the simulator's are b1, b2 and so on."""
    return replace(rename_boards(campaign, [f"b{number}" for number in range(1, campaign.boards + 1)]), names=())


def name_boards_for_rig(campaign: Campaign, rig: Rig) -> Campaign:
    """Lets b1, b2 and so on stand for the rig's first boards, if those have other names."""
    names = tuple(f"b{number}" for number in range(1, campaign.boards + 1))
    rig_names = tuple(board.name for board in rig.for_campaigns)[: campaign.boards]
    return replace(campaign, names=names) if rig_names and rig_names != names and not campaign.under_test else campaign


def _list_steps(run: FailedRun, run_plan: Plan, include_after_heal: bool, spread_clients: bool) -> Campaign:
    started_ns = int(run.history.manifest["began_ns"])
    faults = _to_explicit_faults(run_plan.faults, run.history)
    manifest = Manifest.of(run.history)
    duration_s = max([run_plan.duration_s + manifest.waited_s, *(fault.end_s for fault in faults)])
    if manifest.further_from_ns is not None:
        faults += _list_further_faults(run.history)
        last_ns = manifest.healed_ns or max(record.at_ns for record in run.history.faults)
        duration_s = max([duration_s, (last_ns - started_ns) / 1e9, *(fault.end_s for fault in faults)])
    until_s = math.inf if include_after_heal else duration_s
    model = run_plan.workload.get("model")
    witnessed = [operation for operation in all_operations(run.history) if operation.purpose != CLOSING]
    requests = witnessed if "answers" in run.violated_checks else run.history.operations
    operations = to_planned_operations(requests, started_ns, until_s, spread_clients, model)
    voter_count = sum(board.weight > 0 for board in run_plan.boards)
    has_custom_code = not run_plan.subject.runs_in_this_process or set(run_plan.sources) - {run_plan.checker}
    has_seed_setting = has_custom_code and run_plan.under_test is None  # an application's campaign has no [timing]
    no_load: dict[str, Any] = {"operations_per_s": 0.0, "rumours_per_s": 0.0}
    return Campaign(
        name=f"shrunk-{run_plan.campaign.removeprefix('shrunk-')}"[:MAX_NAME_LENGTH],
        source="shrink",
        description="",
        duration_s=max([round(duration_s, 3), *(operation.at_s for operation in operations)]),
        voters=voter_count,
        learners=len(run_plan.boards) - voter_count,
        serial_only=sum(board.mesh == "serial" for board in run_plan.boards),
        timing={**({"seed": run_plan.seed} if has_seed_setting else {}), **run_plan.timing},
        workload=replace(
            WorkloadPlan(),
            operation_timeout_s=float(run_plan.workload["operation_timeout_s"]),
            model=model,
            mix=run_plan.workload["mix"],
            consistency=run_plan.workload.get("consistency"),
            availability=run_plan.workload.get("availability", 0.0),
            operations=operations,
            **({} if operations else no_load),
        ),
        faults=faults,
        names=tuple(board.name for board in run_plan.boards),
        # A shrunk campaign may keep a single operation, or none, and has to be valid once the bug is fixed.
        checks=replace(CheckLimits(**run_plan.checks), operations_at_least=0, allow_idle_faults=True),
        **{name: getattr(run_plan, name) for name in COPIED_FIELDS},
    )


def make_planned_campaign(run: FailedRun, run_plan: Plan, *, keeps_names: bool = False) -> Campaign:
    """Converts the run's plan into a campaign that names each fault's boards. The load stays scripted or random.

    keeps_names: the boards keep the names that they have on the run's rig.
    """
    explicit = _list_steps(run, run_plan, include_after_heal=False, spread_clients=False)
    faults = [
        replace(part, at_s=planned.at_s)
        for planned, spec in zip(run_plan.faults, explicit.faults, strict=False)  # a further round follows by itself
        for part in (_to_one_way_faults(planned, spec) if spec.shape else [spec])
    ]
    campaign = replace(
        explicit,
        duration_s=run_plan.duration_s,
        timing=run_plan.timing,
        workload=WorkloadPlan.from_json(run_plan.workload),
        faults=tuple(faults),
        waits=run_plan.waits,
        under_test=run_plan.under_test and replace(run_plan.under_test, by_kind=False, only=""),
    )
    return replace(campaign, names=()) if keeps_names else _number_boards(campaign)


def make_exact_campaign(run: FailedRun, run_plan: Plan) -> Campaign:
    """Converts a simulated run into a campaign that repeats it exactly: its [chance] has the run's seed and noise."""
    noise = {name: value for name, value in asdict(run.noise).items() if value and not run.noise.is_disabled}
    if run.noise.aged:
        noise["aged"] = True
    return replace(make_planned_campaign(run, run_plan), chance={"seed": run_plan.seed, **noise})


def find_planned_time_s(run: FailedRun, run_plan: Plan, check: str) -> float | None:
    """When the last fault before the violation was planned. On boards, faults fall behind their plan."""
    if (violation_s := run.violation_times_s.get(check)) is None:
        return None
    violation_ns = run.history.manifest["began_ns"] + violation_s * 1e9
    begun_ids = {record.id for record in run.history.faults if record.at_ns <= violation_ns}
    return max((fault.at_s for fault in run_plan.faults if fault.id in begun_ids), default=None)


def _to_one_way_faults(planned: PlannedFault, spec: FaultSpec) -> list[FaultSpec]:
    """A split with a shape would be drawn anew, so its links are cut one by one."""
    return [
        replace(spec, kind="one_way", shape=None, parameters={"from": tuple(sources), "to": tuple(targets)})
        for sources, targets in planned.parameters["cuts"]
    ]


def to_planned_operations(
    operations: Sequence[Operation], started_ns: int, until_s: float, spread_clients: bool, model: str | None
) -> tuple[PlannedOperation, ...]:
    """Lists the operations until `until_s`. Each process (or each operation) gets a client, round robin."""
    client_numbers: dict[int, int] = {}
    planned = []
    for index, operation in enumerate(operations):
        at_s = round((operation.invoked_ns - started_ns) / 1e9, 3)
        if not 0 <= at_s <= until_s:
            continue
        definition = operation_definition(model, operation.operation)
        client = client_numbers.setdefault(
            index if spread_clients else operation.process, len(client_numbers) % MAX_CLIENTS + 1
        )
        planned.append(
            PlannedOperation(
                at_s,
                client,
                operation.operation,
                operation.key,
                value=operation.value if _should_list_value(operation, definition) else None,
                boards=tuple(dict.fromkeys(operation.tried)) or (operation.board,),
                again={board: round((at_ns - operation.invoked_ns) / 1e9, 3) for at_ns, board in operation.repeated},
                null=operation.value is None and definition.value is not None,
            )
        )
    return tuple(planned)


def _should_list_value(operation: Operation, definition: ClientOperation) -> bool:
    """Whether the value must be listed, because it is an edge case that would not be generated again."""
    if definition.value is unique_value and operation.value is not None:
        return operation.value[1:] != f"{operation.client}-{operation.request}"
    return operation.value in definition.edges or bool(definition.form)


def _to_explicit_faults(faults: Sequence[PlannedFault], history: History) -> tuple[FaultSpec, ...]:
    applied: dict[str, FaultRecord] = {}
    for record in history.faults:
        if record.stage is FaultStage.APPLIED:
            applied.setdefault(record.id, record)
    specs, delay_s = [], 0.0
    for fault in faults:
        # On a bench the faults wait for slow switches and boots, so over a night they fall behind their plan. The
        # operations are listed at their real times, and the faults have to keep up with them.
        if Manifest.of(history).waited_s and fault.when is None and fault.id in applied:
            delay_s = max(0.0, (applied[fault.id].at_ns - history.manifest["began_ns"]) / 1e9 - fault.at_s)
        specs.append(to_explicit_fault(replace(fault, at_s=round(fault.at_s + delay_s, 3)), applied.get(fault.id)))
    return tuple(specs)


def _list_further_faults(history: History) -> tuple[FaultSpec, ...]:
    """Those that the run has begun, at their real times."""
    specs, records_by_fault = [], history.fault_records()
    for fault in map(PlannedFault.from_json, history.plan["further_faults"]):
        if records := records_by_fault.get(fault.id):
            at_s = round((records[0].at_ns - history.manifest["began_ns"]) / 1e9, 3)
            applied = next((record for record in records if record.stage is FaultStage.APPLIED), None)
            specs.append(to_explicit_fault(replace(fault, at_s=at_s), applied))
    return tuple(specs)


def to_explicit_fault(fault: PlannedFault, applied: FaultRecord | None) -> FaultSpec:
    kind = KINDS[fault.kind]
    parameter_names = {parameter.name for parameter in kind.parameters} | {FOR_GOOD}
    parameters = {key: value for key, value in fault.parameters.items() if key in parameter_names}
    for name in ("from", "to", "kinds", "between"):
        if name in parameters:
            parameters[name] = tuple(parameters[name])
    select: Any = None if kind.default_selector is None else fault.select or tuple(fault.boards)
    if fault.select is not None and fault.when is None and applied is not None and applied.boards:
        select = applied.boards  # those that the selector chose in the run
    shape = groups = None
    if fault.kind == "split" and "groups" in fault.parameters:
        groups = tuple(tuple(group) for group in fault.parameters["groups"])
    elif fault.kind == "split":
        shape = fault.parameters.get("shape")
    return FaultSpec("fault", fault.kind, fault.at_s, fault.for_s, 0.0, select, fault.when, shape, groups, parameters)


def noise_to_faults(
    affected_messages: Sequence[AffectedMessage], started_ns: int, duration_s: float
) -> list[FaultSpec]:
    """Converts the random losses, delays and duplicates of the run's network noise into faults on those messages."""
    faults = []
    for message in affected_messages:
        at_s = message.at_s - started_ns / 1e9
        if not 0 <= at_s < duration_s:
            continue
        parameters: dict[str, Any] = {"kinds": (message.kind,), "from": (message.source,), "to": (message.target,)}
        if message.height is not None:
            parameters |= {"height": message.height, "nth": message.nth}
            from_s, until_s = (
                0.0,
                (min(duration_s, at_s + message.for_s + MESSAGE_WINDOW_S) if message.for_s else duration_s),
            )
        else:
            from_s = max(0.0, at_s - MESSAGE_WINDOW_S)
            until_s = min(duration_s, at_s + max(MESSAGE_WINDOW_S, message.for_s))
        if message.action == "duplicate":
            parameters["copies"] = 1
        for_s = round(max(0.01, until_s - from_s - 0.001), 3)
        faults.append(FaultSpec("fault", message.action, round(from_s, 3), for_s, parameters=parameters))
    return faults
