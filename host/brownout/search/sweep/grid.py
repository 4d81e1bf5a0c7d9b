"""Expands a study into its cells, and refuses a wrong one before anything runs. Must not run or write anything."""

from __future__ import annotations

import hashlib
import math
import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import cache, cached_property
from itertools import product
from pathlib import Path
from typing import Any

from ...config.campaign.file import Campaign, CampaignPart, find_campaign_file
from ...config.campaign.fit import fit_campaign_to_rig
from ...config.campaign.ineffective import list_ineffective_settings
from ...config.campaign.planner import Plan, load_code_of, plan
from ...config.campaign.record_size import require_checkable_size
from ...config.campaign.settings import apply_settings, format_setting_value, settings_arguments
from ...config.campaign.sweep import SweepSpec
from ...config.rig.file import Rig, load_rig
from ...errors import UsageError
from ...execution.recording.firmware import PACKAGE, refuse_outdated
from ...execution.recording.rerun_command import format_command, rerun_argv
from ...history.runs import BUNDLED_FIRMWARE
from ...history.stand_ins import StandIns
from ...history.study_folder import BOARDS, FIRMWARE, RIG
from ...labs.run_part import RunPart
from ...measuring.comparing.measuring_code import hash_measuring_code
from ...measuring.metrics.metric_table import METRICS, metric_label
from ...runner.rig_secrets import list_rig_secrets
from ...util import resources
from ...util.toml_reader import TomlTable, spelling_hint
from .theory import apply_formulas

MAX_CELLS, MAX_RUNS = 1000, 100_000
TOO_MUCH_TO_WATCH = (
    "the program's folder holds too much to watch for changes, so every `sweep` repeats all runs; give the program a"
    " folder of its own"
)


@dataclass(frozen=True)
class Cell:
    """One combination of values. settings: without rig and firmware. notes: how the campaign is fitted to the rig.

    files_hash: of the files that its runs read. fingerprint: of everything that its results depend on.
    """

    settings: Mapping[str, Any]
    campaign: Campaign
    rig_name: str
    rig: Rig
    firmware: Path | None
    notes: tuple[str, ...]
    files_hash: str
    fingerprint: str

    @property
    def is_simulated(self) -> bool:
        return self.rig.place.imports_firmware

    def plan_run(self, seed: int) -> Plan:
        load_code_of(self.campaign)
        return plan(fit_campaign_to_rig(self.campaign, self.rig)[0], self.rig, seed)

    def require_unchanged_files(self) -> None:
        if hash_files(list_input_files(self.campaign, self.rig, self.firmware)) != self.files_hash:
            raise UsageError(
                "the firmware, the program or the rig file is no longer what it was when the study began; the results"
                " so far are kept apart, and the same command runs the study with today's files"
            )


@dataclass(frozen=True)
class Study:
    """campaign_name: as it was typed. force, trust_switches: as for `runner.run`."""

    campaign_name: str
    spec: SweepSpec
    seeds: range
    cells: tuple[Cell, ...]
    force: bool = False
    trust_switches: bool = False

    @cached_property
    def stand_ins(self) -> StandIns:
        """One table for all cells, so that those which differ only in a secret can still be told apart."""
        places: dict[str, str] = {}
        names = set()
        for cell in self.cells:
            secrets = RunPart.of(cell.campaign.subject).find_secrets()
            places |= list_rig_secrets(cell.rig) | secrets.places
            names |= {secrets.names, cell.campaign.name}
        return StandIns().add(places, " ".join(sorted(names)))

    def mask_settings(self, cell: Cell) -> dict[str, Any]:
        """The cell's settings as they may be stored or shown."""
        return {key: self.stand_ins.mask(value, key.rpartition(".")[2]) for key, value in cell.settings.items()}

    def rerun_command(self, cell: Cell, seed: int) -> str:
        argv = [*rerun_argv(self.campaign_name, cell.rig_name, seed), *cell.rig.place.cli_args]
        argv += ["--trust-switches"] if self.trust_switches else []
        argv += ["--force"] if self.force else []
        return format_command([*argv, *settings_arguments(self.mask_settings(cell))], cell.firmware)


def plan_study(
    campaign_name: str,
    spec: SweepSpec,
    seeds: range,
    *,
    image: Path | None = None,
    force: bool = False,
    trust_switches: bool = False,
) -> Study:
    """Raises UsageError if any cell cannot run. image: for the rigs of emulated chips."""
    _validate_spec(spec, seeds)
    document, grid = TomlTable.read(find_campaign_file(campaign_name)), dict(spec.grid)
    rigs = {name: load_rig(name).forced(force) for name in map(str, grid.pop(RIG, ["sim"]))}
    if image is not None:  # without any chips, `with_image` refuses
        chip_names = [name for name, rig in rigs.items() if hasattr(rig.place, "image")]
        rigs |= {name: rigs[name].with_image(image) for name in chip_names or rigs}
    firmwares = [_find_firmware(str(name)) for name in grid.pop(FIRMWARE, [BUNDLED_FIRMWARE])]
    cells, hash_once = [], cache(hash_files)
    for values in product(*grid.values()):
        settings = dict(zip(grid, values, strict=True))
        campaign = apply_settings(document, settings)
        campaign = CampaignPart.of(campaign.subject).for_study(campaign)
        for (rig_name, rig), firmware in product(rigs.items(), firmwares):
            fitted_campaign, notes = fit_campaign_to_rig(campaign, rig)
            if fitted_campaign.boards != campaign.boards and any(map(_sets_board_count, settings)):
                raise UsageError(f"{rig_name} has only {fitted_campaign.boards} boards, not {campaign.boards}")
            files_hash = hash_once(list_input_files(campaign, rig, firmware))
            inputs = (replace(campaign, source="", description=""), rig.chosen, files_hash, hash_measuring_code())
            fingerprint = hashlib.sha256(ascii(inputs).encode()).hexdigest()[:12]
            cells.append(Cell(settings, campaign, rig_name, rig, firmware, notes, files_hash, fingerprint))
            run_plan = cells[-1].plan_run(seeds[0])
            apply_formulas(spec.formulas, fitted_campaign, settings)
            if not force:
                require_checkable_size(run_plan)
    if not any(cell.campaign.checker for cell in cells):  # only its runs show which metrics a check has
        require_known_metrics(spec)
    return Study(campaign_name, spec, seeds, tuple(cells), force, trust_switches)


def list_study_warnings(study: Study) -> list[str]:
    """What the user should know before the first run."""
    warnings: list[str] = []
    tried_protocols = set()  # MicroPython is asked about the first cell that has them
    for cell in study.cells:
        package, is_new = cell.firmware and cell.firmware / PACKAGE, cell.campaign.protocols not in tried_protocols
        warnings += list_ineffective_settings(cell.campaign, package, cell.rig, asks_micropython=is_new)
        tried_protocols.add(cell.campaign.protocols)
    for cell in study.cells:
        with CampaignPart.of(cell.campaign.subject).watch_data_files() as paths:
            warnings += [TOO_MUCH_TO_WATCH] if paths is None else []
    return list(dict.fromkeys(warnings))


def _sets_board_count(key: str) -> bool:
    return key in ("campaign.voters", "campaign.learners", "campaign.boards")


def _validate_spec(spec: SweepSpec, seeds: range) -> None:
    cell_count = math.prod(map(len, spec.grid.values()))
    if cell_count > MAX_CELLS or cell_count * len(seeds) > MAX_RUNS:
        raise UsageError(
            f"the study has {cell_count:,} cells and {cell_count * len(seeds):,} runs; allowed: up to {MAX_CELLS:,}"
            f" cells and {MAX_RUNS:,} runs"
        )
    for key, values in spec.grid.items():
        for index, value in enumerate(values):
            if value in values[:index]:
                raise UsageError(f"{key}: the value {format_setting_value(value)} is given twice")


def require_known_metrics(spec: SweepSpec, own_names: Iterable[str] = ()) -> None:
    names = [*own_names, *METRICS]
    labelled = [name for name in spec.labels if "." not in name and name not in (BOARDS, RIG, FIRMWARE)]
    for name in (*spec.metrics, *spec.formulas, *labelled, *filter(None, {spec.against} - {BOARDS})):
        if name not in names and metric_label(name) is None:
            raise UsageError(
                f"unknown metric {name!r}{spelling_hint(name, names)}; allowed: {', '.join(names)},"
                " operation_NAME_ms, tails such as spread_p90_ms, and kinds of fault as in log_catch_up_after_cut_ms"
            )


def _find_firmware(name: str) -> Path | None:
    if name == BUNDLED_FIRMWARE:
        return None
    if not Path(name, PACKAGE).is_dir():
        raise UsageError(f"--firmware: {name} has no {PACKAGE}; give a copy of `firmware/`, or `{BUNDLED_FIRMWARE}`")
    refuse_outdated(Path(name))
    return Path(name)


def list_firmware_files(firmware: Path | None) -> list[Path]:
    package = firmware / PACKAGE if firmware else resources.firmware_package_directory()
    folder = firmware or resources.entry_scripts_directory()
    return [*resources.firmware_files(package).values(), folder / "boot.py", folder / "main.py"]


def list_input_files(campaign: Campaign, rig: Rig, firmware: Path | None) -> tuple[Path, ...]:
    """The files that a run reads, besides its campaign. Of a program, its code and what its command names."""
    files = [*list_firmware_files(firmware), Path(rig.source), Path(getattr(rig.place, "image", None) or "")]
    return (*files, *CampaignPart.of(campaign.subject).list_own_files())


def hash_files(paths: Iterable[Path]) -> str:
    """Hashes the contents of those that exist."""
    digests = (hashlib.sha256(path.read_bytes()).digest() for path in filter(os.path.isfile, paths))
    return hashlib.sha256(b"".join(digests)).hexdigest()
