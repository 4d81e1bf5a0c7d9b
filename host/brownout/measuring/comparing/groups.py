"""Reads run folders and studies, and divides their runs into the groups that `compare` compares. Must not judge."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from ...checkers.analysis.stats.confidence import MIN_VALUES
from ...checkers.analysis.stats.distribution import Figure
from ...contracts import Progress
from ...errors import RigError, UsageError
from ...history.documents import NewerFormatError, read_manifest, read_plan
from ...history.folder import MANIFEST
from ...history.integrity import PLAN
from ...history.runs import firmware_digests, firmware_name, list_run_folders
from ...history.stored_study import StoredStudy, open_study
from ...history.study_folder import FAILED, FIRMWARE, is_study_folder
from ...util.toml_reader import spelling_hint
from ..metrics.metric_table import metric_label, name_statistic, split_kind_metric
from .run_setups import (
    Difference,
    Setup,
    have_like_heals,
    list_differences,
    list_grouping_keys,
    list_study_setups,
    read_duration_s,
    read_settings,
)
from .samples import Samples
from .servers_beside_log import SERVER_NOTE, set_servers_beside_log
from .stored_metrics import StoredMetrics, align_definitions, read_row_metrics, read_run_metrics

FOLDER = "folder"  # groups runs by the argument that named them
MAX_GROUPS = 8
CellsByGroup = dict[str, dict[str, list[Any]]]  # group -> cell -> (study, row) for each run


class GroupingError(UsageError):
    """The runs cannot be divided into a baseline and candidates. cause: without what to do on a command line."""

    def __init__(self, cause: str, advice: str) -> None:
        super().__init__(f"{cause}; {advice}")
        self.cause = cause


class Trial(NamedTuple):
    """What is independent of all others in its group: one run, or all runs of one seed in a study.

    figures: (cell, metric) -> its value; the cell is empty if there is only one.
    duration_s: that of its campaign. The others are those of a run that is named by its folder.
    schedule: equal for runs with the same plan of faults.
    """

    seed: int | None
    verdicts: list[str]
    figures: dict[tuple[str, str], Figure]
    samples: Samples = {}
    schedule: str | None = None
    fault_counts: Mapping[str, int] = {}
    duration_s: float = 0.0


class StudiedRun(NamedTuple):
    """One run of a study, with its place in a comparison."""

    group: str
    cell: str
    seed: int
    verdict: str
    metrics: StoredMetrics
    duration_s: float = 0.0  # of its campaign, if the study has recorded that


class Groups(NamedTuple):
    """skipped: a run or a cell -> why it is left out. own_metrics: those of a user's check -> `unit` and `better`.

    main_metrics: those that the studies show first, or that a server and a log have in common.
    notes: what was done about runs that an earlier release has measured.
    differences: between the set-ups of the baseline and of the others.
    are_heals_alike: all have quiet heals, or none has.
    are_nights_on_boards: they are too few to be compared as runs, and were not simulated.
    last_folder: the last study or run that was read.
    """

    key: str
    trials: dict[str, list[Trial]]
    skipped: dict[str, str]
    own_metrics: Mapping[str, Mapping[str, Any]] = {}
    main_metrics: Sequence[str] = ()
    notes: Sequence[str] = ()
    differences: Sequence[Difference] = ()
    are_heals_alike: bool = True
    are_nights_on_boards: bool = False
    last_folder: Path = Path()


def read_groups(paths: Sequence[Path], key: str | None, progress: Progress, *, is_thorough: bool = False) -> Groups:
    """paths: studies, or else runs and folders of runs. key: None chooses between FIRMWARE and FOLDER.

    is_thorough: a long run is analysed again, for the metrics that its verdict lacks.
    """
    studies = [path for path in paths if is_study_folder(path)]
    if not studies:
        contents = {path: [] if (path / MANIFEST).exists() else list_run_folders(path)[::-1] for path in paths}
        return group_run_folders(contents, key, progress, is_thorough=is_thorough)
    if other_paths := [path for path in paths if path not in studies]:
        raise UsageError(f"{studies[0]} is a study and {other_paths[0]} is not; compare studies, or runs")
    if len(studies) > 1 and key not in (None, FOLDER):
        raise UsageError(f"--by {key}: several studies are compared with each other; --by divides a single one")
    return _group_studies(studies, FOLDER if len(studies) > 1 else key, progress)


def select_metrics(groups: Groups, names: Sequence[str]) -> Groups:
    """A metric also selects its slow tail, and its part for each kind of fault."""
    known = sorted({name for trials in groups.trials.values() for trial in trials for _, name in trial.figures})
    for name in (name for name in names if name not in known):
        problem = f"--metric: no run has {name!r}{spelling_hint(name, known)}; allowed: {', '.join(known)}"
        raise UsageError("\n".join([problem, *groups.notes]))
    selected = {*names, *map(name_statistic, names)}
    selected |= {name for name in known if (divided := split_kind_metric(name)) and divided[0] in names}

    def select(trial: Trial) -> Trial:
        figures = {key: figure for key, figure in trial.figures.items() if key[1] in selected}
        # A run that has samples keeps all their names, since that says that it can be compared by them.
        samples = {name: values if name in selected else {} for name, values in trial.samples.items()}
        return trial._replace(figures=figures, samples=samples)

    return groups._replace(trials={name: list(map(select, trials)) for name, trials in groups.trials.items()})


def _require_group_count(key: str, group_of_each_run: Sequence[str], other_keys: Sequence[str]) -> None:
    """other_keys: those in which the runs differ."""
    group_count, run_count = len(set(group_of_each_run)), len(group_of_each_run)
    choice = f", or choose with --by among {', '.join(other_keys[:MAX_GROUPS])}" if other_keys else ""
    if run_count == 1:
        raise GroupingError("there is only one finished run", "name a baseline and a candidate")
    if group_count == 1:
        cause = f"these {run_count} runs have the same {key}, so that does not tell a baseline from a candidate"
        raise GroupingError(cause, f"name two of them{choice}")
    if group_count > MAX_GROUPS:
        cause = f"these {run_count} runs have {group_count} values of {key}, and at most {MAX_GROUPS} can be compared"
        raise GroupingError(cause, f"name fewer{choice}")


def _group_studies(folders: Sequence[Path], key: str | None, progress: Progress) -> Groups:
    """Cells are matched by the keys that vary within a study. One that any group lacks is skipped."""
    studies = {str(folder): _open_study_with_results(folder) for folder in folders}
    own_metrics = {name: entry for study in studies.values() for name, entry in study.own_metrics.items()}
    main_metrics = list(dict.fromkeys(name for study in studies.values() for name in study.main_metrics))
    tables = {folder: _list_comparable_rows(study, own_metrics) for folder, study in studies.items()}
    varied_keys = list(dict.fromkeys(name for rows in tables.values() for name in _list_varied_keys(rows)))
    key = _choose_study_key(folders[0], key, varied_keys)
    cells_by_group = _sort_rows_into_cells(tables, key, varied_keys)
    _require_group_count(key, _list_group_of_each_run(cells_by_group), varied_keys)
    skipped = _find_unmatched_cells(cells_by_group, varied_keys)
    runs = _read_studied_runs(studies, cells_by_group, skipped, own_metrics, progress)
    notes = align_definitions([run.metrics for run in runs], own_metrics)
    if like_metrics := set_servers_beside_log([run.metrics for run in runs]):
        main_metrics = list(dict.fromkeys([*like_metrics, *main_metrics]))
        notes.append(SERVER_NOTE)
    trials = {group: _join_by_seed(run for run in runs if run.group == group) for group in cells_by_group}
    are_heals_alike = len({study.has_quiet_heals for study in studies.values()}) == 1
    differences = _list_study_differences(studies, cells_by_group, runs[0].cell)
    return Groups(
        key, trials, skipped, own_metrics, main_metrics, notes, differences, are_heals_alike, last_folder=folders[-1]
    )


def _open_study_with_results(folder: Path) -> StoredStudy:
    study = open_study(folder)
    if not study.rows:
        raise UsageError(f"{folder} has no runs yet; repeat its `brownout sweep`")
    if all(row["verdict"] == FAILED for row in study.rows):
        raise UsageError(
            f"{folder} has nothing to compare, since none of its runs could be carried out; the first failed with:"
            f" {study.rows[0]['found']}"
        )
    return study


def _choose_study_key(folder: Path, key: str | None, varied_keys: Sequence[str]) -> str:
    """Unless the user has chosen a key, it is the only one that the study varies, or else the firmware."""
    key = key or (varied_keys[0] if len(varied_keys) == 1 else FIRMWARE)
    if key in (FOLDER, *varied_keys):
        return key
    if key != FIRMWARE:
        raise UsageError(f"--by {key}: {folder} does not vary it; it varies {', '.join(varied_keys) or 'nothing'}")
    if varied_keys:
        advice = f"choose with --by among {', '.join(varied_keys)}"
        raise GroupingError(f"{folder} has several settings to compare", advice)
    raise GroupingError(f"{folder} has nothing to compare", "name a second study")


def _list_group_of_each_run(cells_by_group: CellsByGroup) -> list[str]:
    return [group for group, cells in cells_by_group.items() for rows in cells.values() for _row in rows]


def _read_studied_runs(
    studies: Mapping[str, StoredStudy],
    cells_by_group: CellsByGroup,
    skipped: Container[str],
    own_names: Container[str],
    progress: Progress,
) -> list[StudiedRun]:
    runs: list[StudiedRun] = []
    run_count = len(_list_group_of_each_run(cells_by_group))
    for group, cells in cells_by_group.items():
        for cell in (cell for cell in cells if cell not in skipped):
            for folder, row in cells[cell]:
                if row["folder"]:  # it may have to be measured again, which takes a while
                    progress("reading runs", len(runs), run_count)
                metrics = read_row_metrics(folder, row, own_names)
                (setup,) = list_study_setups([(studies[str(folder)], row)])
                duration_s = read_duration_s(setup)
                runs.append(StudiedRun(group, cell, row["seed"], row["verdict"], metrics, duration_s))
    return runs


def _list_study_differences(
    studies: Mapping[str, StoredStudy], cells_by_group: CellsByGroup, shared_cell: str
) -> list[Difference]:
    """One cell that all groups have shows how they differ."""
    first_rows = [cells[shared_cell][0] for cells in cells_by_group.values()]
    return list_differences(list_study_setups([(studies[str(folder)], row) for folder, row in first_rows]))


def _sort_rows_into_cells(tables: Mapping[str, Sequence[Any]], key: str, varied_keys: Sequence[str]) -> CellsByGroup:
    """`key` chooses a run's group, and the other varied keys its cell."""
    cell_keys = [name for name in varied_keys if name != key]
    cells_by_group: CellsByGroup = {}
    for folder, rows in tables.items():
        for row in rows:
            group = folder if key == FOLDER else str(row[key])
            cell = " ".join(f"{name}={row.get(name, 'default')}".removesuffix(".0") for name in cell_keys)
            cells_by_group.setdefault(group, {}).setdefault(cell, []).append((Path(folder), row))
    return cells_by_group


def _find_unmatched_cells(cells_by_group: CellsByGroup, varied_keys: Sequence[str]) -> dict[str, str]:
    """Cell -> why it is skipped. Raises UsageError if no cell is left."""
    all_cells = dict.fromkeys(cell for cells in cells_by_group.values() for cell in cells)
    skipped = {
        cell: f"not in {name}" for name, cells in cells_by_group.items() for cell in all_cells if cell not in cells
    }
    if len(skipped) == len(all_cells):
        raise UsageError(f"these studies have no cell in common; they vary {', '.join(varied_keys)}")
    return skipped


def _list_comparable_rows(study: StoredStudy, own_names: Iterable[str]) -> list[dict[str, Any]]:
    """If another study's check has taken the name of one of Brownout's metrics, the two must not be compared."""
    taken_names = [name for name in own_names if metric_label(name) and name not in study.own_metrics]
    return [row | dict.fromkeys(taken_names) for row in study.rows if row["verdict"] != FAILED]


def _list_varied_keys(rows: Sequence[Mapping[str, Any]]) -> list[str]:
    """A study's keys are the columns before `seed`."""
    columns = list(rows[0]) if rows else ["seed"]
    return [name for name in columns[: columns.index("seed")] if len({row[name] for row in rows}) > 1]


def _join_by_seed(runs: Iterable[StudiedRun]) -> list[Trial]:
    trials: dict[int, Trial] = {}
    for run in runs:
        trial = trials.setdefault(run.seed, Trial(run.seed, [], {}, duration_s=run.duration_s))
        trial.verdicts.append(run.verdict)
        trial.figures.update({(run.cell, name): figure for name, figure in run.metrics.list_figures().items()})
    return list(trials.values())


def _choose_default_key(contents: Mapping[Path, Sequence[Path]], version_count: int) -> str:
    """Runs are grouped by their firmware, unless the folders that the user has named are clearly the groups."""
    are_folders_groups = len(contents) > 1 and all(contents.values()) and version_count != 2
    are_two_of_one_version = len(contents) == 2 and version_count == 1
    return FOLDER if are_folders_groups or are_two_of_one_version else FIRMWARE


def group_run_folders(
    contents: Mapping[Path, Sequence[Path]], key: str | None, progress: Progress, *, is_thorough: bool = False
) -> Groups:
    """contents: a folder -> the runs in it, or none if it is a run itself."""
    folder_by_run = {run: path for path, runs in contents.items() for run in runs or [path]}
    manifests, skipped = _read_finished_manifests(list(folder_by_run), contents)
    if not manifests:
        raise UsageError(f"{', '.join(map(str, contents))}: no finished run is there")
    group_by_run = _firmware_labels(manifests)
    if key is None:
        key = _choose_default_key(contents, version_count=len(set(group_by_run.values())))
    grouping_keys = list_grouping_keys(list(manifests.values()))
    if key == FOLDER:
        group_by_run = {run: str(folder_by_run[run]) for run in manifests}
    elif key != FIRMWARE and key in grouping_keys:
        group_by_run = dict(zip(manifests, grouping_keys[key], strict=True))
    elif key != FIRMWARE:
        group_by_run = {run: _manifest_value(manifest, key, run) for run, manifest in manifests.items()}
    _require_group_count(key, list(group_by_run.values()), list(grouping_keys))

    # Runs are compared by all their metrics if there are enough of them, and nights only by those of their verdicts.
    has_enough_runs = min(Counter(group_by_run.values()).values()) >= MIN_VALUES
    is_thorough |= has_enough_runs
    metrics_by_run: dict[Path, StoredMetrics] = {}
    own_metrics: dict[str, Any] = {}
    for run in group_by_run:
        progress("reading runs", len(metrics_by_run), len(group_by_run))
        metrics_by_run[run] = read_run_metrics(run, prefers_verdict=not is_thorough)
        own_metrics |= metrics_by_run[run].own_details
    notes = align_definitions(list(metrics_by_run.values()), own_metrics)
    if like_metrics := set_servers_beside_log(list(metrics_by_run.values())):
        notes.append(SERVER_NOTE)
    setups = {run: Setup(manifests[run], _read_plan(run)) for run in group_by_run}
    trials: dict[str, list[Trial]] = {}
    for run, group_name in group_by_run.items():
        trials.setdefault(group_name, []).append(_make_trial(metrics_by_run[run], setups[run]))
    differences, are_heals_alike = list_differences(list(setups.values())), have_like_heals(setups.values())
    is_on_boards = any(manifest.get("rung") != "sim" for manifest in manifests.values())
    return Groups(key, trials, skipped, own_metrics, like_metrics, notes, differences, are_heals_alike)._replace(
        are_nights_on_boards=is_on_boards and not has_enough_runs, last_folder=list(group_by_run)[-1]
    )


def _make_trial(metrics: StoredMetrics, setup: Setup) -> Trial:
    return Trial(
        setup.manifest.get("seed"),
        [metrics.verdict],
        {("", name): figure for name, figure in metrics.list_figures().items()},
        metrics.samples,
        json.dumps(setup.plan.get("faults")),
        metrics.fault_counts,
        setup.plan.get("duration_s", 0.0),
    )


def _read_plan(run: Path) -> dict[str, Any]:
    return read_plan(run) if (run / PLAN).exists() else {}


def _read_finished_manifests(
    runs: Sequence[Path], named: Container[Path]
) -> tuple[dict[Path, Mapping[str, Any]], dict[str, str]]:
    """Returns the manifests of the runs that ended normally, and the reason why each other run is skipped.

    named: what the user has named. A damaged run among these is an error.
    """
    manifests: dict[Path, Mapping[str, Any]] = {}
    skip_reasons = {}
    for run in runs:
        try:
            manifest = read_manifest(run)
        except NewerFormatError:
            raise
        except (RigError, UsageError) as error:
            is_damaged = (run / PLAN).exists()
            if is_damaged and run in named:
                raise
            skip_reasons[str(run)] = str(error) if is_damaged else "no run"
            continue
        if manifest.get("finished") is False or "reason" in manifest:
            skip_reasons[str(run)] = "did not end by itself"
        else:
            manifests[run] = manifest
    return manifests, skip_reasons


def _firmware_labels(manifests: Mapping[Path, Mapping[str, Any]]) -> dict[Path, str]:
    """Run -> the name of its firmware's folder. If all names are the same, a digest of the files is appended."""
    names = {run: firmware_name(manifest) for run, manifest in manifests.items()}
    if len(set(names.values())) > 1:
        return names

    # Each kind of rig hashes the files in its own way, so digests that differ only with the rig name no other firmware.
    versions = {(manifest.get("rung"), firmware_digests(manifest)) for manifest in manifests.values()}
    if 1 < len(versions) == len(dict(versions)):
        return {run: f"{names[run]} on {manifest.get('rung')}" for run, manifest in manifests.items()}
    return {run: f"{names[run]} {firmware_digests(manifest)}".strip() for run, manifest in manifests.items()}


def _manifest_value(manifest: Mapping[str, Any], dotted_key: str, run: Path) -> str:
    """Looks up a key in the manifest. Dots select nested keys, as in timing.gossip_period_ms."""
    if dotted_key in (settings := read_settings(manifest)):
        return str(settings[dotted_key])
    value: Any = manifest
    for part in dotted_key.split("."):
        if not isinstance(value, Mapping) or part not in value:
            raise UsageError(f"--by {dotted_key}: the manifest of {run} has no such key; nor has its campaign")
        value = value[part]
    return str(value)
