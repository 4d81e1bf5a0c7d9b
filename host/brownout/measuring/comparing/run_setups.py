"""Names what differs between runs that are compared: how they were measured, and what they ran. Must not judge."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import pairwise, takewhile
from statistics import median
from typing import Any, NamedTuple, TypedDict

from ...checkers.analysis.stats.change import estimate_change
from ...checkers.analysis.stats.rank_test import MIN_RATIO
from ...config.campaign.recorded_tables import (
    DIGEST_PREFIX,
    FILES,
    TABLES_KEY,
    digest_value,
    find_default,
    flatten_tables,
)
from ...config.campaign.settings import format_setting_value
from ...history.program_files import list_differing_files, read_program_files
from ...history.runs import SET_KEY, firmware_digests, firmware_name
from ...history.stored_study import SETUP_KEY, StoredStudy
from ...history.study_folder import SLOWDOWN
from ...protocols.registry import DEFAULT_PROTOCOLS
from ...subject_table import FOLDER_BY_TABLE
from ...util.plurals import format_count, join_names

FIRMWARE, SETTINGS, CAMPAIGN = "firmware", "settings", "campaign"  # all other aspects are part of the measurement
# Aspect -> its tables and keys. The others belong to CAMPAIGN.
KEYS_BY_ASPECT = {
    "rig": ("network", "sites", "sim", "chance"),
    "boards": ("campaign.boards", "campaign.voters", "campaign.learners", "campaign.serial_only"),
    "load": ("workload", "operation", "load"),
    "faults": ("fault", "nemesis", "churn", "outages", "wait", "step", "leading"),
    "protocols": ("campaign.protocols",),
    FIRMWARE: (FILES,),
    SETTINGS: ("timing", "bounds", "protocol", *FOLDER_BY_TABLE),
}
CHOSEN_KEYS = ("campaign", "seed", "rig", "firmware")  # of a manifest; its other keys say how the run went
MAX_NAMED_KEYS, MAX_VALUE_LENGTH = 6, 60
MAX_FAULT_TIME_CHANCE = 0.001  # seeds draw other lengths and pauses, and chance must not make two nights unlike


class Setup(NamedTuple):
    """A run's manifest and its plan. A cell of a study has a manifest's entries about its set-up, and no plan."""

    manifest: Mapping[str, Any]
    plan: Mapping[str, Any]


class Difference(TypedDict):
    """One thing in which two runs were set up differently.

    aspect: one of KEYS_BY_ASPECT, or CAMPAIGN. detail: the first run's value against the other's.
    """

    aspect: str
    detail: str


def list_differences(setups: Sequence[Setup]) -> list[Difference]:
    """For each aspect, the ways in which the other runs differ from the first."""
    texts: dict[str, list[str]] = {aspect: [] for aspect in (*KEYS_BY_ASPECT, CAMPAIGN)}
    for other in setups[1:]:
        contrasts = _contrast_settings(setups[0], other)
        for key, text in contrasts.items():
            texts[_find_aspect(key)].append(text)
        texts["rig"].append(_describe_rigs(setups[0], other))
        texts[FIRMWARE].append(_describe_firmware(setups[0], other))

        # Where the campaigns do not explain it, the plans may still differ.
        if not any(_find_aspect(key) == "boards" for key in contrasts):
            texts["boards"].append(_describe_boards(setups[0], other))
        if not any(texts["faults"]) and not all(map(_has_recorded_faults, (setups[0], other))):
            texts["faults"].append(_describe_faults(setups[0], other))

    differences: list[Difference] = []
    for aspect, own_texts in texts.items():
        if named := list(dict.fromkeys(filter(None, own_texts))):
            rest = f" and {len(named) - MAX_NAMED_KEYS} more" if len(named) > MAX_NAMED_KEYS else ""
            differences.append({"aspect": aspect, "detail": ", ".join(named[:MAX_NAMED_KEYS]) + rest})
    return differences


def select_unlike(differences: Sequence[Difference]) -> list[Difference]:
    """Those that change the measurement itself."""
    return [difference for difference in differences if difference["aspect"] not in (FIRMWARE, SETTINGS, CAMPAIGN)]


def have_like_heals(setups: Iterable[Setup]) -> bool:
    """Under a random load, a run without quiet heals has no recovery, or only the gap between its own requests."""
    plans = [setup.plan for setup in setups if setup.plan.get("faults")]
    return len({bool(plan.get("workload", {}).get("quiet_heals")) for plan in plans}) <= 1


def list_study_setups(runs: Sequence[tuple[StoredStudy, Mapping[str, Any]]]) -> list[Setup]:
    """The set-ups of these rows of studies. Of a study that has not recorded them, only its columns are known."""
    recorded = [_find_cell(study, row).get(SETUP_KEY) for study, row in runs]
    if all(recorded):
        return [Setup(entries or {}, {}) for entries in recorded]
    keys = [key for _study, row in runs for key in takewhile("seed".__ne__, row) if "." in key]
    tables = [{key: row.get(key, "as in its file") for key in keys} for _study, row in runs]
    return [
        Setup({TABLES_KEY: table, "rig": row.get("rig"), FIRMWARE: row.get(FIRMWARE)}, {})
        for table, (_study, row) in zip(tables, runs, strict=True)
    ]


def _find_cell(study: StoredStudy, row: Mapping[str, Any]) -> Mapping[str, Any]:
    """A column whose values are of several types holds them as text."""
    for cell in study.cells:
        if all(row.get(key) in (value, str(value)) for key, value in cell["values"].items()):
            return cell
    return {}


def read_settings(manifest: Mapping[str, Any]) -> dict[str, Any]:
    """Key -> value, for the keys that a run's campaign sets."""
    return flatten_tables(manifest.get(TABLES_KEY) or {name: manifest.get(name) for name in ("timing", "checks")})


def read_duration_s(setup: Setup) -> float:
    """That of the campaign of a study's cell; 0 if it is not known."""
    duration_s = read_settings(setup.manifest).get("campaign.duration_s")
    return float(duration_s) if isinstance(duration_s, int | float) else 0.0


def list_grouping_keys(manifests: Sequence[Mapping[str, Any]]) -> dict[str, list[str]]:
    """Each thing that a user has chosen, and that is not the same in all these runs -> its value in each."""
    sides = [{key: manifest.get(key) for key in CHOSEN_KEYS} | read_settings(manifest) for manifest in manifests]
    keys = dict.fromkeys(key for side in sides for key in side if key != "campaign.name")
    defaults = {key: find_default(key) for key in keys}
    values = {key: [side.get(key, defaults[key]) for side in sides] for key in keys}
    texts = {key: list(map(_format_value, own)) for key, own in values.items() if None not in own}
    return {key: own_texts for key, own_texts in texts.items() if len(set(own_texts)) > 1}


def _contrast(first: object, second: object) -> str:
    return "" if first == second else f"{first} against {second}"


def _join(names: Collection[str]) -> str:
    return join_names(sorted(names)) if names else "none"


def _find_aspect(key: str) -> str:
    table = re.split(r"[.\[]", key)[0]
    return next((aspect for aspect, keys in KEYS_BY_ASPECT.items() if key in keys or table in keys), CAMPAIGN)


def _has_recorded_faults(setup: Setup) -> bool:
    return TABLES_KEY in setup.manifest and not setup.plan.get("is_driven")


def _read_planned_tables(setup: Setup, other: Setup) -> dict[str, Any]:
    """The campaign's tables as far as a plan has them, for the runs of releases that did not record them."""
    plan, other_load = setup.plan, other.plan.get("workload", {})
    tables = {name: plan.get(name) for name in ("timing", "checks", "network", "sim")}

    # Such a release may have stored the secrets in a subject's texts, so these are compared but never shown.
    for key, value in flatten_tables({name: plan.get(name) for name in FOLDER_BY_TABLE}).items():
        tables[key] = value if isinstance(value, int | float) else digest_value(value)
    return tables | {
        "campaign": {"protocols": sorted(setup.manifest.get("protocols", DEFAULT_PROTOCOLS))},
        # A release that lacks a key of the load does what 0 asks for.
        "workload": {name: value for name, value in plan.get("workload", {}).items() if value or name in other_load},
        "chance": plan.get("noise"),
        "protocol": plan.get("options"),
        FILES: {name: digest_value(text) for name, text in plan.get("sources", {}).items()},
    }


def _format_value(value: Any) -> str:
    if isinstance(value, str) and value:
        return value
    return "not set" if value is None else format_setting_value(value).removesuffix(".0")


def _contrast_settings(first: Setup, second: Setup) -> dict[str, str]:
    """Key of the campaign -> how it differs. Those of `--set` come first, since others may only follow from them."""
    tables = [setup.manifest.get(TABLES_KEY) for setup in (first, second)]
    if None in tables:
        tables = [_read_planned_tables(first, second), _read_planned_tables(second, first)]
    sides = [flatten_tables(table or {}) for table in tables]
    set_names = {
        entry["name"].rpartition(".")[2] for setup in (first, second) for entry in setup.manifest.get(SET_KEY, ())
    }
    contrasts = {}
    for key in sorted(sides[0] | sides[1], key=lambda key: key.rpartition(".")[2] not in set_names):
        values = [side.get(key, find_default(key)) for side in sides]
        if values[0] == values[1]:
            continue
        texts = [_format_value(value) for value in values]
        if key.startswith(f"{FILES}."):
            contrasts[key] = "" if None in values else f"{key.partition('.')[2]} is edited"
        elif any(len(text) > MAX_VALUE_LENGTH or text.startswith(DIGEST_PREFIX) for text in texts):
            contrasts[key] = key
        else:
            marks = [" (the default)" * (value is not None and value == find_default(key)) for value in values]
            contrasts[key] = f"{key} {texts[0]}{marks[0]} against {texts[1]}{marks[1]}"
    return contrasts


def _describe_rigs(first: Setup, second: Setup) -> str:
    for key in ("rung", "rig"):
        if detail := _contrast(first.manifest.get(key), second.manifest.get(key)):
            return detail
    if detail := _contrast(*(setup.manifest.get(SLOWDOWN, 1.0) for setup in (first, second))):
        return f"{SLOWDOWN} {detail}"
    tables = {"rig_sim": "[sim]", "sites": "[sites]"}
    return ", ".join(header for name, header in tables.items() if first.plan.get(name) != second.plan.get(name))


def _describe_boards(first: Setup, second: Setup) -> str:
    rosters = [setup.plan.get("boards", ()) for setup in (first, second)]
    if detail := _contrast(*(format_count(len(boards), "board") for boards in rosters)):
        return detail
    for key, words in (("model", "models"), ("weight", "weights"), ("mesh", "links")):
        if detail := _contrast(*(" ".join(sorted(str(board.get(key)) for board in boards)) for boards in rosters)):
            return f"{words} {detail}"
    return ""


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


def _describe_firmware(first: Setup, second: Setup) -> str:
    """Its folder and its files. Each kind of rig hashes files in its own way."""
    detail = _contrast(firmware_name(first.manifest), firmware_name(second.manifest))
    if paths := list_differing_files(read_program_files(first.manifest), read_program_files(second.manifest)):
        rest = f" and {len(paths) - MAX_NAMED_KEYS} more" if len(paths) > MAX_NAMED_KEYS else ""
        return f"{detail and detail + ', '}other {', '.join(paths[:MAX_NAMED_KEYS])}{rest}"
    first_digests, second_digests = (firmware_digests(setup.manifest) for setup in (first, second))
    if first.manifest.get("rung") != second.manifest.get("rung") or not (first_digests and second_digests):
        return detail
    if first_digests == second_digests:  # a copy under another name is the same firmware
        return ""
    return detail or f"files {first_digests} against files {second_digests}"
