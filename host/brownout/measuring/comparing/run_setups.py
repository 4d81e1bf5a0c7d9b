"""Names what differs between runs that are compared: how they were measured, and what they ran. Must not judge."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import pairwise
from statistics import median
from typing import Any, NamedTuple, TypedDict

from ...checkers.analysis.stats.change import estimate_change
from ...checkers.analysis.stats.rank_test import MIN_RATIO
from ...history.runs import firmware_digests, firmware_name
from ...protocols.registry import DEFAULT_PROTOCOLS
from ...util.plurals import format_count, join_names

FIRMWARE = "firmware"  # the one aspect that is under test; all others are part of the measurement
MAX_NAMED_KEYS = 4
MAX_FAULT_TIME_CHANCE = 0.001  # seeds draw other lengths and pauses, and chance must not make two nights unlike
RIG_TABLES = ("sim", "rig_sim", "noise", "network", "sites")  # of a plan


class Setup(NamedTuple):
    """A run's manifest and its plan."""

    manifest: Mapping[str, Any]
    plan: Mapping[str, Any]


class Difference(TypedDict):
    """One thing in which two runs were set up differently.

    aspect: rig, boards, load, faults, protocols or firmware. detail: the first run's value against the other's.
    """

    aspect: str
    detail: str


def list_differences(setups: Sequence[Setup]) -> list[Difference]:
    """For each aspect, the first way in which a run differs from the first run."""
    differences: list[Difference] = []
    for aspect, describe in ASPECTS.items():
        details = (describe(setups[0], other) for other in setups[1:])
        if detail := next(filter(None, details), ""):
            differences.append({"aspect": aspect, "detail": detail})
    return differences


def select_unlike(differences: Sequence[Difference]) -> list[Difference]:
    """Those that change the measurement itself."""
    return [difference for difference in differences if difference["aspect"] != FIRMWARE]


def have_like_heals(setups: Iterable[Setup]) -> bool:
    """Under a random load, a run without quiet heals has no recovery, or only the gap between its own requests."""
    plans = [setup.plan for setup in setups if setup.plan.get("faults")]
    return len({bool(plan.get("workload", {}).get("quiet_heals")) for plan in plans}) <= 1


def _contrast(first: object, second: object) -> str:
    return "" if first == second else f"{first} against {second}"


def _join(names: Collection[str]) -> str:
    return join_names(sorted(names)) if names else "none"


def _contrast_tables(first: Mapping[str, Any], second: Mapping[str, Any], prefix: str) -> str:
    """A key that only one table has counts if it is set, since earlier releases lack the newer keys."""
    names = [name for name in sorted(first.keys() | second.keys()) if (first.get(name) or 0) != (second.get(name) or 0)]
    texts = []
    for name in names[:MAX_NAMED_KEYS]:
        values = [table.get(name, "the default") for table in (first, second)]
        are_short = not any(isinstance(value, list | dict) for value in values)
        texts.append(f"{prefix}{name} {_contrast(*values)}" if are_short else f"{prefix}{name}")
    return ", ".join(texts) + (f" and {len(names) - MAX_NAMED_KEYS} more" if len(names) > MAX_NAMED_KEYS else "")


def _describe_rigs(first: Setup, second: Setup) -> str:
    for key in ("rung", "rig"):
        if detail := _contrast(first.manifest.get(key), second.manifest.get(key)):
            return detail
    first_tables, second_tables = ({name: setup.plan.get(name) for name in RIG_TABLES} for setup in (first, second))
    return _contrast_tables(first_tables, second_tables, "their ")


def _describe_boards(first: Setup, second: Setup) -> str:
    rosters = [setup.plan.get("boards", ()) for setup in (first, second)]
    if detail := _contrast(*(format_count(len(boards), "board") for boards in rosters)):
        return detail
    for key, words in (("model", "models"), ("weight", "weights"), ("mesh", "links")):
        if detail := _contrast(*(" ".join(sorted(str(board.get(key)) for board in boards)) for boards in rosters)):
            return f"{words} {detail}"
    return ""


def _describe_loads(first: Setup, second: Setup) -> str:
    return _contrast_tables(first.plan.get("workload", {}), second.plan.get("workload", {}), "workload.")


def _describe_faults(first: Setup, second: Setup) -> str:
    plans = [setup.plan.get("faults", ()) for setup in (first, second)]
    if detail := _contrast(*(_join({fault["kind"] for fault in faults}) for faults in plans)):
        return detail

    # A parameter that a seed draws has several values in a night, so only one that is always the same can differ.
    first_values, second_values = map(_list_fixed_parameters, plans)
    for name in sorted(first_values.keys() & second_values.keys()):
        if detail := _contrast(first_values[name], second_values[name]):
            return f"{name} {detail}"

    lengths_s = [[fault["for_s"] for fault in faults if fault.get("for_s")] for faults in plans]
    starts_s = [[fault["at_s"] for fault in faults if fault.get("at_s") is not None] for faults in plans]
    pauses_s = [[later_s - earlier_s for earlier_s, later_s in pairwise(times_s)] for times_s in starts_s]
    for words, (first_s, second_s) in (("lengths of", lengths_s), ("one every", pauses_s)):
        if first_s and second_s and _are_unlike(first_s, second_s):
            return f"{words} about {median(first_s):.1f} s against {median(second_s):.1f} s"
    return ""


def _list_fixed_parameters(faults: Sequence[Mapping[str, Any]]) -> dict[str, float]:
    """`loss percent` -> its value, for each number that many faults of a kind have, and all alike."""
    values: dict[str, list[float]] = defaultdict(list)
    for fault in faults:
        for name, value in fault.get("parameters", {}).items():
            if isinstance(value, int | float):
                values[f"{fault['kind']} {name}"].append(value)
    return {name: listed[0] for name, listed in values.items() if len(listed) >= 6 and len(set(listed)) == 1}


def _are_unlike(first_s: Sequence[float], second_s: Sequence[float]) -> bool:
    chance = estimate_change(first_s, second_s, is_paired=False, is_in_order=False).chance
    shorter_s, longer_s = sorted(median(times_s) for times_s in (first_s, second_s))
    return chance is not None and chance <= MAX_FAULT_TIME_CHANCE and longer_s >= MIN_RATIO * shorter_s


def _describe_protocols(first: Setup, second: Setup) -> str:
    return _contrast(*(_join(setup.manifest.get("protocols", DEFAULT_PROTOCOLS)) for setup in (first, second)))


def _list_options(setup: Setup) -> dict[str, Any]:
    tables = setup.plan.get("options", {})
    return {f"{protocol}.{name}": value for protocol, table in tables.items() for name, value in table.items()}


def _describe_firmware(first: Setup, second: Setup) -> str:
    """Its folder, its files, its settings, and the user's own code. Each kind of rig hashes files in its own way."""
    details = [_contrast(firmware_name(first.manifest), firmware_name(second.manifest))]
    first_digests, second_digests = (firmware_digests(setup.manifest) for setup in (first, second))
    if first.manifest.get("rung") == second.manifest.get("rung") and first_digests and second_digests:
        if first_digests == second_digests:  # a copy under another name is the same firmware
            details = []
        elif not details[0]:
            details = [_contrast(f"files {first_digests}", f"files {second_digests}")]
    details.append(_contrast_tables(first.plan.get("timing", {}), second.plan.get("timing", {}), "timing."))
    details.append(_contrast_tables(_list_options(first), _list_options(second), "protocol."))
    first_sources, second_sources = first.plan.get("sources", {}), second.plan.get("sources", {})
    details += [f"{name} is edited" for name, text in first_sources.items() if second_sources.get(name, text) != text]
    details += [f"[{name}]" for name in ("program", "server") if first.plan.get(name) != second.plan.get(name)]
    return ", ".join(filter(None, details))


ASPECTS: Mapping[str, Callable[[Setup, Setup], str]] = {
    "rig": _describe_rigs,
    "boards": _describe_boards,
    "load": _describe_loads,
    "faults": _describe_faults,
    "protocols": _describe_protocols,
    FIRMWARE: _describe_firmware,
}
