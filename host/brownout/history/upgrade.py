"""Brings the documents of a stored run into today's shape. documents.py calls these functions whenever it reads one.

Each format has one step that leads to the next, and a document goes through all steps from its own format on. They work
in memory, and never rewrite a folder, which has checksums. Each passes over what is malformed.
Must not invent a key whose absence spares a run from a rule, such as `examination`.
Must not import the firmware, since a manifest is read before the firmware is selected.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from ..util import resources
from .stored_sentences import was_tested
from .verdict import CAMPAIGN_CLOCK, VerdictDocument

Document = dict[str, Any]
Stored = TypeVar("Stored")

FORMAT_KEY = "format"  # in the manifest; it holds for the whole folder
FIRST_FORMAT = 1  # of a run whose manifest has no number
FIRST_PROTOCOLS = ("membership", "gossip", "vote")  # what the boards ran before a plan named its protocols
RECORDED_RIG_FILE_KEY = "recorded_rig_file"  # the `rig_file` of a manifest, if another has taken its place

# The modules that the templates and the shipped checks of format 1 imported, and where their names are now.
MOVED_MODULES = {
    "brownout.checkers.run": "brownout",
    "brownout.checkers.analysis.applied_log": "brownout.checkers.analysis.run.applied_log",
    "brownout.checkers.analysis.boots": "brownout.checkers.analysis.timeline.boots",
    "brownout.checkers.analysis.failover": "brownout.measuring.metrics.failover",
    "brownout.checkers.analysis.gossip_spread": "brownout.checkers.analysis.holdings.gossip_spread",
    "brownout.checkers.analysis.interval_index": "brownout.checkers.analysis.stats.interval_index",
    "brownout.checkers.analysis.link_faults": "brownout.checkers.analysis.timeline.link_faults",
    "brownout.checkers.analysis.mirror_holdings": "brownout.checkers.analysis.holdings.mirror_holdings",
    "brownout.checkers.analysis.mishaps": "brownout.checkers.analysis.timeline.mishaps",
    "brownout.checkers.analysis.run": "brownout.checkers.analysis.run.run",
}
IMPORT_PATTERN = re.compile(r"\bfrom (brownout[\w.]*) import ")
HISTORY_CLASS_IMPORT = re.compile(r"\bfrom brownout\.history import (?=[A-Z])")  # it was a module, and is a package now


class RunStep(NamedTuple):
    """What turns the documents of one format into those of the next."""

    manifest: Callable[[Document], Document]
    plan: Callable[[Document], Document]


def apply_steps(stored: Stored, stored_format: int, steps: Sequence[Callable[[Stored], Stored]]) -> Stored:
    """steps: the first leads from format 1 to 2, the second from 2 to 3, and so on."""
    for step in steps[stored_format - FIRST_FORMAT :]:
        stored = step(stored)
    return stored


def upgrade_manifest(manifest: Document) -> Document:
    """The manifest keeps its number of the format, since that also describes the folder's other files."""
    return apply_steps(manifest, manifest.get(FORMAT_KEY, FIRST_FORMAT), [step.manifest for step in RUN_STEPS])


def upgrade_plan(plan: Document, run_format: int) -> Document:
    return apply_steps(plan, run_format, [step.plan for step in RUN_STEPS])


# From format 1 to 2.


def _upgrade_manifest_to_2(manifest: Document) -> Document:
    # The bundled rigs have moved, so an upgrade has removed the file that such a run names.
    rig_file = Path(str(manifest.get("rig_file")))
    if rig_file.match("brownout/shipped/rigs/*.toml") and not rig_file.exists():
        todays_file = resources.rigs_directory() / rig_file.name
        return {RECORDED_RIG_FILE_KEY: str(rig_file)} | manifest | {"rig_file": str(todays_file)}
    return manifest


def _upgrade_plan_to_2(plan: Document) -> Document:
    plan = {"protocols": list(FIRST_PROTOCOLS), "options": {}, "checker": None, "sources": {}} | plan
    if isinstance(plan["sources"], dict):
        plan["sources"] = {file: _upgrade_imports(str(source)) for file, source in plan["sources"].items()}
    return plan


def _upgrade_imports(source: str) -> str:
    """Every line keeps its number."""
    source = HISTORY_CLASS_IMPORT.sub("from brownout import ", source)
    return IMPORT_PATTERN.sub(lambda match: f"from {MOVED_MODULES.get(match[1], match[1])} import ", source)


RUN_STEPS = [RunStep(_upgrade_manifest_to_2, _upgrade_plan_to_2)]  # a new format adds its step here
RUN_FORMAT = FIRST_FORMAT + len(RUN_STEPS)  # of the runs that this release records


# Verdicts.


def upgrade_verdict(verdict: Document) -> Document:
    """Changes the document in place, and returns it.

    It goes by the keys and not by the format, since `brownout check` writes today's verdict into a folder of any age.
    """
    for check in _list_objects(verdict, "checks"):
        check.setdefault("tested", was_tested(str(check.get("detail"))))
    for row in _list_objects(verdict.get("metrics"), "faults"):
        row.setdefault("boot", None)
        row.setdefault("join", None)
        row.pop("unavailable_ms", None)  # it repeated a figure of `during.outage`
        row.pop("converged_ms", None)  # it repeated `catch_up.store`
    _move_spread_to_overall(verdict.get("metrics"))
    return verdict


def upgrade_verdict_times(
    verdict: VerdictDocument, convert_times: Callable[[VerdictDocument], VerdictDocument]
) -> VerdictDocument:
    """A verdict without `clock` counts from the start of the record. Converting that needs the run's events."""
    if "clock" not in verdict:
        verdict = convert_times(verdict)
        verdict["clock"] = CAMPAIGN_CLOCK
    return verdict


def _move_spread_to_overall(metrics: Any) -> None:
    """The oldest verdicts have no table of faults, and this is then the only figure in their `overall`."""
    if isinstance(metrics, dict) and "gossip_ms_to_all" in metrics:
        spread = metrics.pop("gossip_ms_to_all")
        metrics.setdefault("overall", {"spread_ms": spread})


def _list_objects(parent: Any, key: str) -> list[Document]:
    """The JSON objects in the list under this key. A damaged document may have none."""
    entries = parent.get(key) if isinstance(parent, dict) else None
    if not isinstance(entries, list):
        return []
    return [entry for entry in entries if isinstance(entry, dict)]
