"""Collects the cuts that break something, with their evidence, and saves a failing state for each cause."""

from __future__ import annotations

import re
from collections.abc import Hashable
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple
from weakref import WeakKeyDictionary

from .causes import Blame, BlameFinder, ListedCut
from .cut_trial import CutTrial
from .expected_values import format_key
from .planned_cuts import PlannedCut, StartToCut
from .result import DamagingCut, PowerCutResult, damage_kind, format_stack
from .runner import Runner
from .target import BETWEEN, ENDING_KINDS, ERASE, FLASH, FORGOTTEN, GARBAGE, MOMENTS, Damage, Storage

FIRST_LINE_COUNT, LAST_LINE_COUNT = 14, 5  # of the output after a cut
ERASED_VALUE_PATTERN = re.compile(r"-1|255|65535|4294967295|18446744073709551615|(0x)?(ff)+|-?nan", re.IGNORECASE)


class _Failure(NamedTuple):
    cut: PlannedCut
    damage: DamagingCut


class Findings:
    def __init__(self, runner: Runner, result: PowerCutResult) -> None:
        self._runner, self._result = runner, result
        self._failures: list[_Failure] = []
        self._listed_cuts = WeakKeyDictionary[StartToCut, dict[int, list[ListedCut]]]()  # a failure keeps its start
        self._certain_kinds: set[Hashable] = set()
        self._incomplete_reasons: dict[str, None] = {}
        self._notes: dict[str, None] = {}
        self._lucky_cuts: list[PlannedCut] = []
        self._early_values: dict[str, dict[str, set[str]]] = {}  # wrong ones before a promise: key -> value -> cuts
        self._defaults: dict[str, str] = {}  # what a start without a cut has found for these keys

    def note_cuts(self, origin: StartToCut, index: int, cuts: list[PlannedCut]) -> None:
        self._listed_cuts.setdefault(origin, {})[index] = [ListedCut.of(cut) for cut in cuts]

    def has_certain_like(self, cut: PlannedCut, damage: Damage) -> bool:
        """Whether damage of this kind is already beyond doubt."""
        return damage_kind(self._describe(cut, damage, "")) in self._certain_kinds

    def add(self, cut: PlannedCut, trial: CutTrial, is_certain: bool) -> None:
        """is_certain: neither a short wait nor a busy machine can have caused the damage."""
        self._incomplete_reasons |= dict.fromkeys(trial.incomplete_reasons)
        self._notes |= dict.fromkeys(trial.notes)
        if trial.is_healed_by_luck:
            self._lucky_cuts.append(cut)
        if trial.damage is None:
            return
        damaging_cut = self._describe(cut, trial.damage, trial.output)
        self._failures.append(_Failure(cut, damaging_cut))
        if is_certain:
            self._certain_kinds.add(damage_kind(damaging_cut))
        if damaging_cut.what == GARBAGE and trial.recovery.unexpected is not None:
            key, value = trial.recovery.unexpected
            self._early_values.setdefault(key, {}).setdefault(value, set()).add(cut.name)
            if key in cut.expected.required:
                self._defaults[key] = cut.expected.required[key]

    def _describe(self, cut: PlannedCut, damage: Damage, output: str) -> DamagingCut:
        kind, detail = damage
        operation, lines = cut.operation, output.splitlines()
        if len(lines) > FIRST_LINE_COUNT + LAST_LINE_COUNT + 1:  # the last ones say why it has ended
            lines = lines[:FIRST_LINE_COUNT] + (["...", *lines[-LAST_LINE_COUNT:]] if kind in ENDING_KINDS else [])
        return DamagingCut(
            cut.path[-1][0], cut.state.changed_byte_count, operation.at_s, kind, detail, cut.description, cut.name,
            cut.expected.last_report, operation.kind, operation.address, operation.length, operation.path,
            cut.state.cause, cut.lines_before, tuple(lines), moment=cut.moment,
        )  # fmt: skip

    def complete_result(self, evidence_folder: Path | None, is_single_cut: bool) -> None:
        result, excused_cuts = self._result, set() if is_single_cut else self._excuse_defaults()
        failures = [failure for failure in self._failures if failure.damage.cut not in excused_cuts]
        finder = BlameFinder([failure.cut for failure in failures], self._listed_cuts, result.storage)
        for number, group in enumerate(self._group_by_cause(failures, finder), 1):
            for position, ((cut, damage), blame) in enumerate(group):
                damage = replace(
                    damage, finding=number, cause=blame.cause, stack=blame.stack.frames, stack_hint=blame.stack.hint
                )
                if not position and (result.storage, result.ended, cut.moment) == (FLASH, "all", BETWEEN):
                    are_erases = [operation.kind == ERASE for operation in finder.list_exposed_operations(cut)]
                    damage = replace(damage, exposed_erases=sum(are_erases), exposed_writes=are_erases.count(False))
                if evidence_folder is not None and not position:
                    stem = evidence_folder / damage.cut.partition("/")[0]
                    damage = replace(damage, saved_as=self._save_storage(cut.state.storage, stem))
                result.broken.append(damage)
                result.timeline[cut.path[0][0] - 1].broken += 1
        result.unsure += [f"after a cut {reason}" for reason in self._incomplete_reasons if reason not in result.unsure]
        result.notes += [f"after a cut {note}" for note in self._notes if note not in result.notes]
        if self._lucky_cuts:
            result.unsure.append(_explain_luck(min(self._lucky_cuts, key=lambda cut: cut.path)))

    def _group_by_cause(self, failures: list[_Failure], finder: BlameFinder) -> list[list[tuple[_Failure, Blame]]]:
        """Each group begins with its mildest cut; of those, with the worst damage, the most direct and the first."""
        groups: dict[Hashable, list[tuple[_Failure, Blame]]] = {}
        for failure in sorted(failures, key=lambda failure: failure.cut.path):
            blame = finder.blame(failure.cut, failure.damage.what)
            groups.setdefault(blame.key, []).append((failure, blame))
        for group in groups.values():
            group.sort(
                key=lambda pair: (
                    MOMENTS.index(pair[0].cut.moment),
                    pair[0].damage.what in (FORGOTTEN, GARBAGE),
                    not pair[1].is_direct,
                )
            )
        return list(groups.values())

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
            text = (
                f"after cut {min(cuts)}, before it has acknowledged any value, it finds {format_key(key)} to be {value}"
            )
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


def _explain_luck(cut: PlannedCut) -> str:
    frames = cut.operation.stack.describe().frames if cut.operation.stack else ()
    return (
        f"after cut {cut.name}, in the {cut.operation.description}{f' ({format_stack(frames)})' if frames else ''}, "
        "it programs over the torn cells; that works only because it saves the same value again, and any other is lost"
    )
