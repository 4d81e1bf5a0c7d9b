"""Collects the cuts that break something, with their evidence, and saves a failing state of each kind."""

from __future__ import annotations

import re
from collections.abc import Hashable
from dataclasses import replace
from pathlib import Path

from .cut_trial import STORED_AGAIN_PREFIX, CutTrial
from .expected_values import format_key
from .planned_cuts import CutPath, PlannedCut
from .result import DamagingCut, PowerCutResult, damage_kind
from .runner import Runner
from .target import DESTROYED, FORGOTTEN, GARBAGE, Damage, Storage

LINES_AFTER_COUNT = 20
ERASED_VALUE_PATTERN = re.compile(r"-1|255|65535|4294967295|18446744073709551615|(0x)?(ff)+|-?nan", re.IGNORECASE)

Rank = tuple[bool, CutPath]  # certain findings come first, and then early ones


class Findings:
    def __init__(self, runner: Runner, result: PowerCutResult) -> None:
        self._runner, self._result = runner, result
        self._ranked_cuts: list[tuple[Rank, DamagingCut]] = []
        self._first_by_kind: dict[Hashable, tuple[Rank, Storage]] = {}
        self._incomplete_reasons: dict[str, None] = {}
        self._early_values: dict[str, dict[str, set[str]]] = {}  # wrong ones before a promise: key -> value -> cuts
        self._defaults: dict[str, str] = {}  # what a start without a cut has found for these keys

    def has_certain_like(self, cut: PlannedCut, damage: Damage) -> bool:
        """Whether damage of this kind is already beyond doubt."""
        first = self._first_by_kind.get(damage_kind(self._describe(cut, damage, "")))
        return first is not None and not first[0][0]

    def add(self, cut: PlannedCut, trial: CutTrial, is_certain: bool) -> None:
        """is_certain: neither a short wait nor a busy machine can have caused the damage."""
        self._incomplete_reasons |= dict.fromkeys(trial.incomplete_reasons)
        if trial.damage is None:
            return
        rank, damaging_cut = (not is_certain, cut.path), self._describe(cut, trial.damage, trial.output)
        self._ranked_cuts.append((rank, damaging_cut))
        if damaging_cut.what == GARBAGE and trial.recovery.unexpected is not None:
            key, value = trial.recovery.unexpected
            self._early_values.setdefault(key, {}).setdefault(value, set()).add(cut.name)
            if key in cut.expected.required:
                self._defaults[key] = cut.expected.required[key]
        first = self._first_by_kind.get(damage_kind(damaging_cut))
        if first is None or rank < first[0]:
            self._first_by_kind[damage_kind(damaging_cut)] = rank, cut.state.storage

    def _describe(self, cut: PlannedCut, damage: Damage, output: str) -> DamagingCut:
        kind, detail = damage
        had_promise = bool(cut.expected.required) or detail.startswith(STORED_AGAIN_PREFIX)
        if self._runner.is_emulated and kind == DESTROYED and had_promise:
            kind = FORGOTTEN  # the JSON of Pico searches has one name for every lost promise
        operation = cut.operation
        return DamagingCut(
            cut.path[-1][0], cut.state.changed_byte_count, operation.at_s, kind, detail, cut.description, cut.name,
            cut.expected.last_report, operation.kind, operation.address, operation.length, operation.path,
            cut.state.cause, cut.lines_before, tuple(output.splitlines()[-LINES_AFTER_COUNT:]),
        )  # fmt: skip

    def complete_result(self, evidence_folder: Path | None, is_single_cut: bool) -> None:
        ranked_cuts, result = sorted(self._ranked_cuts, key=lambda pair: pair[0]), self._result
        excused_cuts = set() if is_single_cut else self._excuse_defaults()
        for rank, cut in ranked_cuts:
            if cut.cut in excused_cuts:
                continue
            first_rank, storage = self._first_by_kind[damage_kind(cut)]
            if evidence_folder is not None and rank == first_rank:
                cut = replace(cut, saved_as=self._save_storage(storage, evidence_folder / cut.cut.partition("/")[0]))
            result.broken.append(cut)
            result.timeline[rank[1][0][0] - 1].broken += 1
        result.unsure += [f"after a cut {reason}" for reason in self._incomplete_reasons if reason not in result.unsure]

    def _excuse_defaults(self) -> set[str]:
        """Returns the cuts before the first promise whose wrong value may be a default for damaged storage.

        It may if it is always the same, and is not what erased cells read as. If another default is known, it is open.
        """
        excused_cuts: set[str] = set()
        for key, cuts_by_value in self._early_values.items():
            (value, cuts), *other_values = cuts_by_value.items()
            if other_values or ERASED_VALUE_PATTERN.fullmatch(value):
                continue
            excused_cuts |= cuts
            text = f"after cut {min(cuts)}, before any promise, it finds {format_key(key)} to be {value}"
            if key in self._defaults:
                self._result.unsure.append(f"{text}, which is neither stored nor its default, {self._defaults[key]}")
            else:
                self._result.notes.append(f"{text}, which was taken for its default")
        return excused_cuts

    def _save_storage(self, storage: Storage, stem: Path) -> str:
        try:
            stem.parent.mkdir(parents=True, exist_ok=True)
            return str(self._runner.save_storage(storage, stem))
        except OSError as error:
            self._result.notes.append(f"the state of cut {stem.name} could not be saved: {error.strerror}")
            return ""
