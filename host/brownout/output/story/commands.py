"""What to do next after a run: the commands for a violation, and the remedy for an unknown verdict."""

from __future__ import annotations

import math
import shlex
from collections.abc import Mapping
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any

from ...checkers.finding import Diagnosis
from ...execution.recording.firmware import BOARDS_FILE, FLIGHT_FOLDER, is_outdated
from ...execution.recording.transcript import TRANSCRIPT_FILE
from ...history.documents import read_manifest, read_plan
from ...history.finding_kinds import FindingKind, Remedy
from ...history.folder import PLAN
from ...history.integrity import read_json_object
from ...history.types import DEGRADATION_CHECK
from ...subject_table import find_subject
from . import Story

ADVICE_BY_KIND = {
    FindingKind.CRASH: "read the last lines that {board} printed before it stopped",
    FindingKind.LOST: "look at what is stored, and on how many boards, before it is acknowledged",
    FindingKind.STALE: "look at how {board} makes sure that its copy is current before it answers",
}


def suggest_remedy(check: Mapping[str, Any]) -> str:
    """What to do about a check that is unknown."""
    return str(check.get("remedy", Remedy.READ_EVIDENCE))


def advise_on_violation(story: Story) -> str:
    """Empty unless the finding, or its kind, says where to look."""
    if story.finding.get("cause"):
        return ""  # its sentence ends with the remedy
    if story.knows_needed_faults and story.kind is not FindingKind.LOST:
        return story.finding.get("remedy", "")  # the traced steps say more, and may lead to another board
    advice = ADVICE_BY_KIND.get(story.kind, "") if story.kind else ""
    return story.finding.get("remedy") or advice.format(board=story.board or "the board")


def move_remedy_to_advice(story: Story, outage_remedy: str) -> Story:
    """Takes the remedy out of the sentence, so that `advise_on_violation` gives it.

    outage_remedy: it rests on all findings of the outage, and so replaces that of the first.
    """
    remedy = story.finding.get("remedy", "")
    sentence = story.sentence.removesuffix(str(Diagnosis(remedy=remedy)))
    if outage_remedy not in ("", remedy):
        remedy = outage_remedy
        sentence = sentence.removesuffix(str(Diagnosis(cause=story.finding.get("cause", ""))))
    return replace(story, sentence=sentence, finding=story.finding | {"cause": "", "remedy": remedy})


def list_next_commands(story: Story, folder: Path) -> dict[str, str]:
    """Label -> shell command, for those of `shrink` and `replay` that work on this run."""
    if story.check == DEGRADATION_CHECK:
        return {}
    plan = read_plan(folder) if (folder / PLAN).exists() else {}
    commands = {}
    can_shrink = plan.get("boards") and not is_outdated(folder)
    has_uptime_fault = any(fault.get("kind") == "uptime" for fault in plan.get("faults", ()))
    if can_shrink and plan.get("rung") in ("virtual", "bench") and (rig := _find_rig_argument(folder)):
        commands["smaller"] = ["shrink", str(folder), "--rig", rig]
    elif can_shrink and not (find_subject(plan).why_not_simulated or has_uptime_fault):
        commands["smaller"] = ["shrink", str(folder)]
    if _has_recording(folder, story.board_on_rig or story.board):
        commands["replay"] = ["replay", str(folder), *_select_replay_stop(story)]
    elif (folder / TRANSCRIPT_FILE).exists():
        commands["replay"] = ["replay", str(folder), "--lines"]
    return {label: shlex.join(["brownout", *arguments]) for label, arguments in commands.items()}


def _find_rig_argument(folder: Path) -> str:
    """As the command that repeats the run names it; empty if the run has no such command."""
    arguments = read_manifest(folder).get("again") or []
    return next((value for option, value in pairwise(arguments) if option == "--rig"), "")


def _has_recording(folder: Path, board: str) -> bool:
    if not (folder / FLIGHT_FOLDER / BOARDS_FILE).exists():
        return False
    configs = read_json_object(folder / FLIGHT_FOLDER, BOARDS_FILE).get("boards", {})
    return any(config.get("flight", 1) for name, config in configs.items() if board in ("", name))


def _select_replay_stop(story: Story) -> list[str]:
    """The options that stop the offending board right after its offence."""
    if not story.board or story.at_s is None:
        return []
    steps = filter(None, [story.run_offence]) if story.is_shrunk else story.steps
    at_s = next((step.last_s for step in steps if step.is_offence and step.at_s is not None), story.at_s)
    until = f"{math.ceil(round(at_s * 1000, 3)) / 1000:z.3f}".rstrip("0").rstrip(".")
    return ["--board", story.board_on_rig or story.board, "--until", f"{until}s"]
