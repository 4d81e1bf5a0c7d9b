"""Simulated boards: the firmware's own core, step and journal in virtual time.

The same firmware, campaign and seed give the same run. Only the transport, block device and clock are models;
protocols, checkers, campaigns, the injector and the workload are the same as on every other backend.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from ...config.rig.file import LabConfig, Rig
from ...config.rig.sim_timing import SIM_KEYS, SimSettings, list_pace_times
from ...errors import UsageError
from ...util.toml_reader import TomlTable


@dataclass(frozen=True)
class SimSpec(SimSettings, LabConfig):
    """Boards that are models around the firmware's own core."""

    table_header = "[sim]"
    rung = "sim"
    needs_linux = False
    creates_boards = True
    imports_firmware = True

    model: str = "virtual"

    @classmethod
    def read(cls, document: TomlTable, rig: Rig) -> Rig:
        spec = cls(**SIM_KEYS.read(document.get_table("sim")))
        return replace(rig, place=spec.resolve({}, **list_pace_times(spec.pace_of)))


def require_sim_spec(rig: Rig, error_hint: str, *, allow_chips: bool = False) -> SimSpec:
    """Returns the spec of a simulated rig. For any other rig, raises UsageError with `error_hint`.

    allow_chips: also accept emulated chips, which run in virtual time too.
    """
    if not isinstance(rig.place, SimSpec) or not (allow_chips or rig.place.imports_firmware):
        raise UsageError(f"{rig.source}: rig {rig.name!r} has no [sim]; {error_hint}")
    return rig.place


PLACE = SimSpec
