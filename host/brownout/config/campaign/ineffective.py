"""Finds the settings of a campaign that are accepted but cannot take effect, and says why. Must not refuse any.

A key declares what it `needs`. Only which keys of [timing] and [bounds] the boards read is taken from the firmware's
source, so that it also holds for a user's protocol and for a changed copy of the firmware.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import combinations
from pathlib import Path
from typing import Any, NamedTuple

from ...protocols.check_file import read_check_file
from ...protocols.digest_reports import MAX_NAME_LENGTH
from ...protocols.hooks import find_hook_use
from ...protocols.registry import PROTOCOLS, protocols_reporting_digests, single_board_config
from ...util import resources
from ...util.toml_keys import TableKeys
from ...util.toml_reader import TomlTable, parse_quantity
from ..rig.file import Rig
from ..rig.sim_timing import list_pace_times
from .board_settings import TIMING_KEYS
from .fault_spec import FAULT_KEYS, keys_of_kind
from .file import Campaign, list_campaign_tables
from .plan_part import PlanPart
from .planner import explain_missing_observations
from .portability import list_portability_problems

_IMPORT_PATTERN = re.compile(r"^\s*(?:from \S+ )?import (?:\([^)]*\)|.*)", re.MULTILINE)
MAX_WORK_BITS = 22
_SHELL_PERIODS = ("metrics_period_ms",)  # all other periods are timed in `on_tick`


class KeyUse(NamedTuple):
    """Where a key stands. rig: None if it is not known yet."""

    campaign: Campaign
    rig: Rig | None
    keys: TableKeys
    table: TomlTable

    def get(self, name: str) -> Any:
        return self.keys.get(self.table, name)


def list_ineffective_settings(
    campaign: Campaign, package: Path | None = None, rig: Rig | None = None, *, asks_micropython: bool = True
) -> list[str]:
    """package: the `brownout_node` that the boards run, if it is not the one that this process imports."""
    warnings = [warning for use in _iter_tables(campaign, rig) for warning in _describe_unmet_needs(use)]
    warnings += campaign.network.warnings if campaign.network else ()
    warnings += campaign.outage_log.warnings
    if (bits := campaign.options.get("work", {}).get("bits", 0)) > MAX_WORK_BITS:
        warnings.append(f"protocol.work.bits = {bits} acts as {MAX_WORK_BITS}, the most that boards accept")
    if (recovery := campaign.options.get("recovery", {})).get("from_check") and not recovery.get("from_height"):
        warnings.append("protocol.recovery.from_check has no effect, since it needs `from_height`")
    if campaign.timing:
        warnings += _describe_board_settings(campaign, package)
    for name in PlanPart.of(campaign.subject).unused_sim_keys:
        times = {**(rig.sim_times if rig else {}), **campaign.sim}
        if name in times and times[name] != list_pace_times(times.get("pace_of", "")).get(name):
            warnings.append(f"sim.{name} has no effect, since it holds only for protocols and programs")
    warnings += _describe_own_protocols(campaign.protocols)
    if reason := explain_missing_observations(campaign):
        warnings.append(f"{campaign.checker} gets no observations, since {reason}")
    if (file := campaign.checker) is not None:
        warnings += [
            f"{file}: `{name}` counts as a helper of check(run), not as a rule; a rule begins `def {name}(boards`"
            for name in read_check_file(file, campaign.sources[file]).helpers
        ]
    is_flashed = rig is not None and not rig.place.imports_firmware  # then a fatal problem is refused instead
    problems = list_portability_problems(campaign) if asks_micropython else []
    warnings += [str(problem) for problem in problems if not (problem.is_fatal and is_flashed)]
    if rig is not None:
        warnings += rig.place.describe_idle_keys(
            rig.boards, campaign.kinds, PlanPart.of(campaign.subject).has_device_proxy
        )
    return warnings


def _describe_own_protocols(names: tuple[str, ...]) -> Iterator[str]:
    for name in names:
        if name in PROTOCOLS and (line := find_hook_use(PROTOCOLS[name].source or "").own_start_line):
            yield f"{name}.py:{line}: Brownout does not call on_start, since the file calls it itself"
    for name in protocols_reporting_digests(names):
        if len(name) > MAX_NAME_LENGTH:
            yield f"boards cannot report the digest of {name}; give it a name of at most {MAX_NAME_LENGTH} characters"
    for earlier, later in combinations([PROTOCOLS[name] for name in names if name in PROTOCOLS], 2):
        lost = [f"the message {kind}" for kind in earlier.handled_messages if kind in later.handled_messages]
        lost += [f"the operation {name}" for name in earlier.operations if name in later.operations]
        if lost and (earlier.source or later.source):  # shipped ones that overlap pass on what they take
            yield f"{later.name} takes {', '.join(lost)} from {earlier.name}, since it is later in campaign.protocols"


def _iter_tables(campaign: Campaign, rig: Rig | None) -> Iterator[KeyUse]:
    document = campaign.document or TomlTable({}, campaign.source)
    for name, keys in list_campaign_tables().items():
        for table in document.get_table_array(name) if "[[" in keys.header else [document.get_table(name, {})]:
            yield KeyUse(campaign, rig, keys_of_kind(keys.get(table, "kind")) if keys is FAULT_KEYS else keys, table)


def _describe_unmet_needs(use: KeyUse) -> Iterator[str]:
    for name, key in use.keys.keys.items():
        if key.needs and name in use.table and not key.needs.is_met(use):
            idle_value = key.default if key.needs.idle_value is None else key.needs.idle_value
            if parse_quantity(name, use.table.values[name]) != idle_value:
                yield f"{use.table.qualified_key(name)} has no effect, since it needs {key.needs.description}"


def list_unread_settings(campaign: Campaign, package: Path | None = None) -> list[str]:
    """The campaign's keys of [timing] and [bounds] that none of its protocols reads."""
    package = package or resources.firmware_package_directory()
    source = "\n".join(_collect_sources(package, campaign.protocols, campaign.sources.values()))
    return [name for name in campaign.timing if not re.search(rf"""[."']{name}\b""", source)]


def _describe_board_settings(campaign: Campaign, package: Path | None) -> Iterator[str]:
    unread_names = list_unread_settings(campaign, package)
    tick_ms = single_board_config(campaign.timing).tick_ms
    for name, value in campaign.timing.items():
        key = f"{'timing' if name in TIMING_KEYS else 'bounds'}.{name}"
        if name in unread_names:
            yield f"{key} has no effect, since none of the protocols reads it ({', '.join(campaign.protocols)})"
        elif name.endswith("_period_ms") and name not in _SHELL_PERIODS and value < tick_ms:
            yield f"{key} = {value} acts as {tick_ms}, since boards look at their timers once per timing.tick_ms"


def _collect_sources(package: Path, protocols: Iterable[str], user_sources: Iterable[str]) -> list[str]:
    """The texts of the board's shell, of the protocols, and of all modules of the core that these import."""
    unvisited = dict(_read_core_modules(package))
    roots = [unvisited.pop(name) for name in ("node", *protocols) if name in unvisited]
    sources = [*user_sources, *roots, *(path.read_text("utf-8", "replace") for path in package.glob("*.py"))]
    for source in sources:  # the list grows while it is read
        imported_names = set(re.findall(r"\w+", " ".join(_IMPORT_PATTERN.findall(source))))
        sources += [unvisited.pop(name) for name in sorted(imported_names & unvisited.keys())]
    return sources


@cache
def _read_core_modules(package: Path) -> dict[str, str]:
    files = resources.firmware_files(package)
    return {path.stem: path.read_text("utf-8", "replace") for name, path in files.items() if "/core/" in name}
