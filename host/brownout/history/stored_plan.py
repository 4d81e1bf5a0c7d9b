"""A run's plan.json as a typed record, for those who read it: `run.plan.workload.model`, or `StoredPlan.of(history)`.

The planner writes it, and `History.plan` keeps the dictionary. A default is what holds if the key is missing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ..protocols.registry import DEFAULT_PROTOCOLS
from .manifest import Entries, select_known_fields
from .types import History


@dataclass(frozen=True)
class StoredWorkload:
    """The keys of [workload] by which a run is judged."""

    model: str | None = None
    consistency: str | None = None
    availability: float = 0.0
    operation_timeout_s: float = 5.0
    onset_per_s: float = 0.0
    quiet_heals: float = 0.0
    clients: int = 0
    operations_per_s: float = 0.0
    rumours_per_s: float = 0.0
    mix: Entries = field(default_factory=dict)
    operations: Sequence[Entries] = ()  # if there are any, clients did only these

    @property
    def has_random_load(self) -> bool:
        return not self.operations and bool(self.rumours_per_s or (self.clients and self.mix and self.operations_per_s))


@dataclass(frozen=True)
class StoredPlan:
    """The fields are those of config.campaign.planner.Plan, with each table as JSON."""

    duration_s: float = 0.0
    boards: Sequence[Entries] = ()
    protocols: Sequence[str] = DEFAULT_PROTOCOLS
    options: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    timing: Mapping[str, int] = field(default_factory=dict)
    workload: StoredWorkload = field(default_factory=StoredWorkload)
    checks: Entries = field(default_factory=dict)
    faults: Sequence[Entries] = ()
    further_faults: Sequence[Entries] = ()  # those of the further round; the run may have done without them
    full_length_ids: Sequence[str] = ()  # those of them that repeat a fault at its full length
    left_out: Sequence[str] = ()
    substituted: Sequence[str] = ()
    cut_off_kinds: Sequence[str] = ()
    needs_chance: bool = False
    is_driven: bool = False  # Python code gave its steps
    checker: str | None = None
    sources: Mapping[str, str] = field(default_factory=dict)
    sites: Entries = field(default_factory=dict)
    network: Entries = field(default_factory=dict)
    sim: Entries = field(default_factory=dict)  # the times that the rig or the campaign has changed
    under_test: Entries = field(default_factory=dict)
    program: Entries = field(default_factory=dict)

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> StoredPlan:
        workload = StoredWorkload(**select_known_fields(StoredWorkload, document.get("workload") or {}))
        sim = {**document.get("rig_sim", {}), **(document.get("sim") or {})}
        return cls(**{**select_known_fields(cls, document), "workload": workload, "sim": sim})

    @classmethod
    def of(cls, history: History) -> StoredPlan:
        return cls.from_json(history.plan)
