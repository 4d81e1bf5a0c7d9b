"""Measures how many bugs that the search finds come back on virtual boards, by the commands that a user would type.

The bugs are the published ones and, in a checkout, a sample of the firmware's known bugs. One counts as reproduced if
its shrunk campaign fails in three runs of three, and is valid without the bug.
"""

from __future__ import annotations

import json
import math
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from random import Random
from statistics import median
from typing import Any, NamedTuple

from ...output.story.causes import read_causes
from ...subjects.protocols.published_bugs import CAMPAIGN_FILE, list_published_bugs, write_protocol
from ...util import resources
from .measurements import Measurement
from .workbench import Workbench

KNOWN_BUG_COUNT, SAMPLE_SEED = 12, 1
SEARCH_LIMIT, SHRINK_LIMIT = "60s", "5m"
RUN_COUNT = 3
TARGET_PERCENT, TARGET_SHRINK_S, TARGET_STORY_STEPS = 90.0, 10.0, 15
FIXED_FOLDER, FIRMWARE_FOLDER, SHRUNK_FILE = "fixed", "faulty", "minimal.toml"


class PlantedBug(NamedTuple):
    """folder: named after the bug. arguments: those with which `explore` searches for it there."""

    folder: Path
    arguments: tuple[str, ...]


def measure(workbench: Workbench) -> list[Measurement]:
    miss_by_bug, shrink_times_s, story_lengths = {}, [], []
    for bug in plant_bugs(workbench.folder / "reproduce"):
        workbench.progress(f"reproducing {bug.folder.name}", 0, 1)
        if find_bug(bug):
            story_lengths.append(_count_story_steps(bug))
            shrunk = shrink_bug(bug, "virtual", SHRINK_LIMIT)
            shrink_times_s.append(shrunk.get("processor_seconds", math.inf))
            miss_by_bug[bug.folder.name] = explain_miss(bug, "virtual", shrunk)
    return [
        summarise_reproductions(miss_by_bug),
        summarise_median("median CPU time to shrink one of them", shrink_times_s, "s", TARGET_SHRINK_S),
        summarise_median("median length of their counterexamples", story_lengths, "steps", TARGET_STORY_STEPS),
    ]


def plant_bugs(parent: Path) -> Iterator[PlantedBug]:
    for published_bug in list_published_bugs():
        folder = parent / published_bug.name
        write_protocol(published_bug, folder)
        write_protocol(published_bug, folder / FIXED_FOLDER, is_planted=False)
        yield PlantedBug(folder, (CAMPAIGN_FILE,))

    firmware = resources.firmware_directory()
    files = sorted((firmware.parent / "tests" / "mutants").glob("*.toml"))
    for file in Random(SAMPLE_SEED).sample(files, min(KNOWN_BUG_COUNT, len(files))):
        known_bug, folder = tomllib.loads(file.read_text(encoding="utf-8")), parent / file.stem
        (folder / FIXED_FOLDER).mkdir(parents=True)
        copy = shutil.copytree(firmware, folder / FIRMWARE_FOLDER, ignore=shutil.ignore_patterns("__pycache__"))
        path = resources.firmware_files(copy / "brownout_node")[f"brownout_node/{known_bug['file']}"]
        path.write_text(path.read_text(encoding="utf-8").replace(known_bug["old"], known_bug["new"]), encoding="utf-8")
        own_campaign = file.parent / "campaigns" / f"{known_bug['campaign']}.toml"
        campaign = str(own_campaign) if own_campaign.is_file() else known_bug["campaign"]
        yield PlantedBug(folder, (campaign, "--firmware", FIRMWARE_FOLDER))


def find_bug(bug: PlantedBug) -> bool:
    """Searches for it, and saves the first run that shows it."""
    search = _run_command(bug.folder, "explore", *bug.arguments, "--jobs", "1", "--time-limit", SEARCH_LIMIT)
    if not search.get("violations"):
        return False
    _run_command(bug.folder, "explore", *bug.arguments, "--seed", str(search["violations"][0]["seed"]))
    return True


def _count_story_steps(bug: PlantedBug) -> float:
    """Of the run that `find_bug` has saved. Infinite if that was not shrunk to steps."""
    causes = read_causes(max(bug.folder.glob("runs/*-*"), default=None))
    return len(causes["shrunk"]["steps"]) if causes and "shrunk" in causes else math.inf


def shrink_bug(bug: PlantedBug, rig: str, time_limit: str) -> dict[str, Any]:
    options = ("--rig", rig, "--verify", str(RUN_COUNT), "--time-limit", time_limit, "--runs", "on-rig")
    return _run_command(bug.folder, "shrink", *options)


def explain_miss(bug: PlantedBug, rig: str, shrunk: Mapping[str, Any]) -> str:
    """Runs the fixed code too. Returns why the bug was missed; nothing if it was reproduced."""
    if "verified" not in shrunk:
        return "it could not be shrunk and run"
    if shrunk["needs"]:
        return f"it needs {shrunk['needs']}"
    if shrunk["verified"]["violated"] < RUN_COUNT:
        return f"it failed in {shrunk['verified']['violated']} of {RUN_COUNT} runs"
    shutil.copy(bug.folder / SHRUNK_FILE, bug.folder / FIXED_FOLDER)
    verdict = _run_command(bug.folder / FIXED_FOLDER, "run", SHRUNK_FILE, "--rig", rig, "--seed", "1").get("verdict")
    return "" if verdict == "valid" else f"once fixed, it is {verdict or 'not run'}"


def _run_command(folder: Path, *arguments: str) -> dict[str, Any]:
    """Each command has a process of its own, since a process can import only one firmware."""
    command = [sys.executable, "-m", "brownout", *arguments, "--json"]
    output = subprocess.run(command, cwd=folder, capture_output=True, encoding="utf-8", check=False).stdout
    document: dict[str, Any] = json.loads(output or "{}")
    return document


def summarise_reproductions(miss_by_bug: Mapping[str, str]) -> Measurement:
    misses = [f"{name} ({reason})" for name, reason in miss_by_bug.items() if reason]
    reproduced_count = len(miss_by_bug) - len(misses)
    return Measurement.from_values(
        "found bugs that fail three times of three on virtual boards, and pass once fixed",
        100 * reproduced_count / len(miss_by_bug) if miss_by_bug else None,
        "%",
        TARGET_PERCENT,
        at_least=True,
        samples=len(miss_by_bug),
        note=f"{reproduced_count} of {len(miss_by_bug)}" + (f"; missed: {', '.join(misses)}" if misses else ""),
    )


def summarise_median(what: str, values: Sequence[float], unit: str, target: float) -> Measurement:
    """An infinite value stands for a bug that has none. It counts as the worst."""
    middle = median(values) if values else math.inf
    return Measurement.from_values(what, None if math.isinf(middle) else middle, unit, target, samples=len(values))
