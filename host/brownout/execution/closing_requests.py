"""Chooses the requests with which clients go on after a scripted campaign that has `until_served`.

A script may end with its last fault. Without further requests, nothing would show whether the boards still work. Pure.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import cycle
from random import Random

from ..config.campaign.workload import PlannedOperation, WorkloadPlan
from ..protocols.operations import OperationContext
from ..protocols.registry import bundled_operations

FIRST_PAUSE_S, MAX_PAUSE_S, PAUSE_GROWTH = 0.04, 0.4, 1.5


def iter_closing_requests(plan: WorkloadPlan, boards: Sequence[str], seed: int) -> Iterator[PlannedOperation]:
    """Yields requests without end, or none if the script has none to repeat. `at_s` is the pause after each.

    Each kind of scripted operation takes its turn, and so do those without which boards may serve nobody.
    """
    random = Random(f"{seed} closing requests")
    keys_by_name = choose_closing_keys(plan)
    for spec in map(plan.operation_spec, plan.mix):
        if spec.mends:
            keys_by_name.setdefault(spec.name, spec.key(OperationContext(random, 0, 0, plan.keys, {})))
    pause_s = FIRST_PAUSE_S
    for name, key in cycle(sorted(keys_by_name.items())):
        yield PlannedOperation(pause_s, 0, name, key, boards=(random.choice(boards),))
        pause_s = min(MAX_PAUSE_S, PAUSE_GROWTH * pause_s)


def choose_closing_keys(plan: WorkloadPlan) -> dict[str, str]:
    """Each kind of scripted operation that can be requested once more -> the key for that."""
    # A value that follows a form may have to be unique, and one that is generated now could repeat a listed one.
    listed_forms = {entry.operation for entry in plan.operations if entry.value is not None}
    # Each takes the key that has been left alone for longest, so that it hides no damage of the last faults.
    last_uses_s = {entry.key: entry.at_s for entry in sorted(plan.operations, key=lambda entry: entry.at_s)}
    keys_by_name = {
        entry.operation: entry.key
        for entry in sorted(plan.operations, key=lambda entry: -last_uses_s[entry.key])
        if not (entry.operation in listed_forms and plan.operation_spec(entry.operation).form)
        and not plan.operation_spec(entry.operation).after
    }

    # A user's operation that no random load makes may not take a generated value, so one of the load's stands in.
    usual_names = [name for name in plan.mix if not plan.operation_spec(name).after]
    for name in [name for name in keys_by_name if usual_names and _takes_only_listed_values(plan, name)]:
        key = keys_by_name.pop(name)
        keys_by_name = keys_by_name or {usual_names[0]: key}
    return keys_by_name


def _takes_only_listed_values(plan: WorkloadPlan, name: str) -> bool:
    spec = plan.operation_spec(name)
    return spec.is_write and not (spec.weight or name in plan.mix or name in bundled_operations())
