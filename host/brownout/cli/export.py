"""brownout export: writes a run in another format."""

from __future__ import annotations

import importlib
from pathlib import Path

import click

from ..errors import UsageError
from ..history.search_record import find_counterexample
from ..util.outputs import open_output, require_output
from ..util.plurals import format_count
from .common import PATH, parse_positive_duration, plain_option, run_argument, warn_of_idle_options
from .firmware import firmware_option, prepare_to_execute, recorded_firmware_source
from .printing import echo_line, print_path
from .progress import LiveProgress

# Format -> the module of brownout.output.export that writes it.
FILE_FORMATS = ("jepsen-edn", "elle-edn", "jsonl", "csv", "parquet", "shiviz", "perfetto")
EXPORTER_MODULES = {file_format: file_format.replace("-", "_") for file_format in FILE_FORMATS}
TABLE_FORMATS = ("jsonl", "csv", "parquet")
FORMATS = ("test", *EXPORTER_MODULES)


@click.command()
@run_argument
@click.option("--format", "form", type=click.Choice(FORMATS), required=True, help="The format to write.")
@click.option(
    "--out", type=PATH, help="The file to write; by default named after the run, or test_CAMPAIGN_CHECK.py for a test."
)
@click.option(
    "--check", help="With --format test: the name of the check that must fail; by default one that the run failed."
)
@click.option(
    "--time-limit",
    metavar="TIME",
    default="2m",
    show_default=True,
    help="With --format test: stop shrinking after this time.",
)
@firmware_option("With --format test: shrink with this firmware instead of the run's")
@plain_option
def export(
    run: Path, form: str, out: Path | None, check: str | None, time_limit: str, firmware: Path | None = None
) -> int:
    """Export a RUN to another format.

    Writes a file in the format that --format selects, and prints its path.

    `test` is a regression test for a run that failed a check, if the simulator can reproduce the failure. The campaign
    is reduced as by `brownout shrink`, and written as a pytest file for simulated boards. The test fails with the run's
    firmware, and passes once the bug is fixed.

    `jepsen-edn` and `jsonl` hold the clients' `put`, `get` and `cas` operations, for the test tool Jepsen or for
    `brownout check FILE --model cas-register`. `elle-edn` holds them as transactions, for Jepsen's checker Elle.

    `csv` and `parquet` are tables of the boards' events, with timestamps converted to this computer's clock.

    `shiviz` is a log with vector clocks, from which the viewer ShiViz draws the order of events. `perfetto` is a
    timeline of boards, clients and faults for the trace viewer Perfetto.
    """
    if form != "test":
        for option, value in (("--check", check), ("--firmware", firmware)):
            if value is not None:
                raise UsageError(f"{option} {value}: applies only to --format test, not to --format {form}")
        warn_of_idle_options(["time_limit"], "only --format test shrinks the run")
        return _export_with_module(run, EXPORTER_MODULES[form], out)
    return _export_regression_test(run, out, check, time_limit, firmware)


@click.command()
@run_argument
@click.option("--out", type=PATH, help="The archive to write; by default named after the run.")
@click.option("--all-files", is_flag=True, help="Also include the run's files of your project that no board opened.")
@click.option("--no-project", is_flag=True, help="Leave out your project, and the campaign's `files`.")
def bundle(run: Path, out: Path | None, all_files: bool = False, no_project: bool = False) -> int:
    """Pack a RUN into one archive.

    Prints the archive's path. Once unpacked, the run can be checked wherever brownout is installed, and replayed if its
    boards recorded their inputs. If the run tested a program of yours with `brownout test`, that program is not
    included. Of a MicroPython project, the files that its boards have opened are included and listed, with a campaign
    that runs them. Known secrets are replaced and counted, and links that lead out of the run are left out.
    """
    from ..output.export.bundle import SUFFIX, export
    from ..output.export.bundled_project import BundledProject, list_own_folders
    from ..output.export.masked_run import open_masked_run

    path = require_output(out or Path(run.resolve().name + SUFFIX))
    trials = [folder for folder in list_own_folders(run)[1:] if folder != find_counterexample(run)]
    if len(trials) == 1:  # A single kind of outage goes by its own name.
        run, path = trials[0], out or path.with_name(f"{trials[0].name}-{path.name}")
    with open_masked_run(run) as masked_run:
        project = BundledProject(masked_run, all_files=all_files, is_withheld=no_project)
        print_path(export(run, path, project=project))
    if names := project.list_names():
        echo_line(f"included are these files of your project: {', '.join(names)}", err=True)
    if names or project.stand_ins:
        count = format_count(len(project.stand_ins), "secret")
        echo_line(f"{count} replaced; `secrets` in [under_test] names more, and --no-project omits the files", err=True)
    if project.files and not (project.knows_use or all_files):
        echo_line("the run has not recorded which of them the boards opened, so none is left out", err=True)
    if project.left_out:
        echo_line(f"left out, since no board opened them (--all-files): {', '.join(project.left_out)}", err=True)
    return 0


def _export_with_module(run: Path, module_name: str, out: Path | None) -> int:
    from ..history.documents import read_manifest
    from ..history.folder import TRIALS_FOLDER
    from ..history.runs import list_run_folders
    from ..output.export.masked_run import open_masked_run

    exporter = importlib.import_module(f"brownout.output.export.{module_name}")
    path = require_output(out or Path(run.resolve().name + exporter.SUFFIX))
    trials = list_run_folders(run / TRIALS_FOLDER)
    trial_paths = {trial: path.with_name(f"{trial.name}-{path.name}") for trial in trials}
    if out and len(trials) == 1:
        trial_paths = {trials[0]: out}
    for folder, folder_path in (trial_paths or {run: path}).items():
        with open_output(folder_path) as draft, open_masked_run(folder) as masked_folder:
            exporter.export(masked_folder, draft)
        print_path(folder_path)
        if module_name in TABLE_FORMATS and (began_ns := read_manifest(folder).get("began_ns")):
            echo_line(f"its times in ns count from before flashing; the report's time 0 is at {began_ns} ns", err=True)
    return 0


def _export_regression_test(
    run: Path, out: Path | None, check: str | None, time_limit: str, firmware: Path | None
) -> int:
    from ..execution.recording import rerun_command
    from ..history.documents import read_plan
    from ..search import pytest_export

    time_limit_s = parse_positive_duration(time_limit)
    run = find_counterexample(run) or run  # the run itself has passed then
    prepare_to_execute(run, firmware or recorded_firmware_source(run))
    with LiveProgress() as progress:
        path = pytest_export.export(
            run,
            out,
            check=check,
            time_limit_s=time_limit_s,
            progress=lambda stage, size: progress(
                f"shrink {stage}: {', '.join(f'{count} {name}' for name, count in size.items())}", 0, 1
            ),
        )
    print_path(path)
    if (test_command := rerun_command.command_for_test(path, run)) is not None:
        echo_line(f"it fails with the firmware of the run: {test_command}", err=True)
    if missing_sources := [name for name in read_plan(run).get("sources", {}) if not (path.parent / name).exists()]:
        echo_line(f"it fails until you put it next to the fixed {' and '.join(missing_sources)}", err=True)
    return 0
