"""The requests by which a long run shows that boards keep what nobody touches.

The load writes each of its keys again within seconds, which would hide a store that forgets them after an hour. So one
client writes two keys, deletes the second, and from then on only reads them. Must not judge.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from itertools import cycle

from ..config.campaign.workload import WorkloadPlan
from ..history.types import Operation, Outcome
from ..protocols.registry import DEFAULT_PROTOCOLS

FIRST_AT_S = 60.0  # shorter runs do without
INTERVAL_S = 20.0
KEYS = KEPT_KEY, DELETED_KEY = ("kept", "kept-deleted")
MAX_LOAD_KEYS = 32  # a load with more may need all the room in the store
# Their stores take any value under any key.
PLAIN_PROTOCOLS = frozenset((*DEFAULT_PROTOCOLS, "lifeguard", "recovery"))
Script = Generator[tuple[str, str, str | None], Operation, None]  # yields operation, key, value; is sent the outcome


def plan_scripts(
    plan: WorkloadPlan, protocols: Sequence[str], earlier_writes: Sequence[Operation] = ()
) -> list[Script]:
    """One script for each store that the random load writes to. earlier_writes: those of KEYS before a break."""
    if plan.operations or plan.model or plan.quiet_s or not PLAIN_PROTOCOLS.issuperset(protocols):
        return []
    scripts = []
    if plan.rumours_per_s:
        scripts.append(_keep_keys("write", "delete", "read", earlier_writes))
    if plan.clients and plan.operations_per_s and "put" in plan.mix and plan.keys <= MAX_LOAD_KEYS:
        scripts.append(_keep_keys("put", "put", "get", earlier_writes))
    return scripts


def _keep_keys(write: str, delete: str, read: str, earlier_writes: Sequence[Operation]) -> Script:
    attempt_count = len(earlier_writes)
    done_steps = {(one.operation, one.key, bool(one.value)) for one in earlier_writes if one.outcome is Outcome.OK}
    for name, key, has_value in ((write, KEPT_KEY, True), (write, DELETED_KEY, True), (delete, DELETED_KEY, False)):
        is_done = (name, key, has_value) in done_steps
        while not is_done:
            attempt_count += 1
            operation = yield name, key, f"kept-{attempt_count}" if has_value else None
            is_done = operation.outcome is Outcome.OK
    for key in cycle(KEYS):
        yield read, key, None
