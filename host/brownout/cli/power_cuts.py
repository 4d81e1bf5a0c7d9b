"""brownout power-cuts: does a program survive every state that a power cut can leave in its flash or folder?"""

from __future__ import annotations

import itertools
import os
import re
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ..errors import UsageError
from ..util.operating_system import require_linux
from ..util.outputs import open_output, require_output
from .common import NEW_FILE, json_option, parse_positive_duration, parse_seconds, plain_option
from .exit_codes import EXIT_CODES, EXIT_INTERRUPTED
from .printing import echo_line, format_shell_command, print_json
from .progress import LiveProgress
from .run import out_option

if TYPE_CHECKING:
    from ..power_cuts.engine import SearchOptions
    from ..power_cuts.result import PowerCutResult
    from ..power_cuts.target import Target
    from ..util.patterns import TimeLimitedPattern

PICO_LASTS_S = 5.0
LINE_ENDINGS = {"crlf": b"\r\n", "cr": b"\r", "lf": b"\n"}
SIZE_PATTERN = re.compile(r"(\d{1,12})\s*(?:([kmg])i?)?b?", re.IGNORECASE)
DEFAULT_SECTOR_BYTES, DEFAULT_PAGE_BYTES = 4096, 256
# The options that a repeat of one cut leaves out; it needs all others.
SEARCH_ONLY_OPTIONS = {"depth", "cut_name", "time_limit", "jobs", "folder", "junit", "as_json"}
OPTIONS_BY_TARGET = {
    "an image for the Pico": {"image", "presses", "no_begun_erases"},
    "--run with {flash}": {"flash", "sector", "page", "start_with", "no_begun_erases"},
    "--run with {folder}": {"model", "start_with", "fixed_path"},
}


@click.command("power-cuts")
@click.argument("files", nargs=-1, type=click.Path(path_type=Path), metavar="[PROGRAM]...")
@click.option(
    "--run", "command", metavar="COMMAND",
    help="Instead of PROGRAM, a Linux command that stores its data in the file {flash} or in {folder}.",
)  # fmt: skip
@click.option(
    "--flash",
    metavar="FILE|SIZE",
    help="With --run: the flash file that {flash} stands for, as an image to copy or as a size such as 64k.",
)
@click.option("--sector", metavar="SIZE", help="The number of bytes that {flash} erases at once; by default 4k.")
@click.option(
    "--page",
    metavar="SIZE",
    help="The most bytes that {flash} programs at once; by default 256, or a sector if that is smaller.",
)
@click.option(
    "--model",
    type=click.Choice(["ext4", "posix"]),
    help="Which changes to {folder} a power cut can lose. `ext4`, the default, behaves like that file system with "
    "its default options. With `posix`, any change that was not synced may be lost.",
)
@click.option(
    "--folder", "fixed_path", type=click.Path(path_type=Path), metavar="PATH",
    help="With --run: for a program that keeps its files at a fixed path, such as /var/lib/app. The program sees the "
    "test's folder at that path, and your real files there stay untouched.",
)  # fmt: skip
@click.option(
    "--start-with", type=click.Path(path_type=Path, exists=True),
    help="A file or folder to copy to {flash} or {folder} before the first start.",
)  # fmt: skip
@click.option(
    "--image", type=NEW_FILE,
    help="The MicroPython UF2 image to use if PROGRAM is a Python file. Files and folders that you name after PROGRAM "
    "are copied to the Pico with it.",
)  # fmt: skip
@click.option(
    "--promised",
    metavar="REGEX",
    help="A regular expression for the line that reports a stored value, with groups for the key and the value.",
)
@click.option("--found", metavar="REGEX", help="A regular expression for the line that reports a value loaded at boot.")
@click.option(
    "--saving",
    metavar="REGEX",
    help="A regular expression for a line that the program prints before it writes a value; by default `saving KEY "
    "VALUE`. Until that write is done, a cut may leave the old value or the new one.",
)
@click.option(
    "--restarts", metavar="REGEX",
    help="A regular expression for the line that the program prints before it restarts itself; by default one that "
    "begins or ends with `restarting`.",
)  # fmt: skip
@click.option(
    "--may-forget",
    is_flag=True,
    help="Accept the loss of values that the program reported as stored since its last boot. The loss of older data "
    "still fails the test.",
)
@click.option(
    "--no-begun-erases",
    is_flag=True,
    help="Leave out the harshest assumption about flash: that an erase interrupted at its very start can leave a "
    "sector zeroed, or with only a few bits changed.",
)
@click.option(
    "--ask",
    "asks",
    multiple=True,
    metavar="LINE",
    help="Type LINE on the program's console several times, for a program that saves only on request. {count} in LINE "
    "stands for a number that grows. May be repeated.",
)
@click.option(
    "--setup",
    multiple=True,
    metavar="LINE",
    help="Type LINE on the program's console once, after the first boot. May be repeated.",
)
@click.option(
    "--enter",
    type=click.Choice(list(LINE_ENDINGS)),
    help="The line ending for --ask and --setup: `crlf`, `cr` or `lf`. The default is `lf` for {folder}, and "
    "otherwise `crlf`.",
)
@click.option(
    "--press",
    "presses",
    multiple=True,
    type=click.IntRange(0, 29),
    metavar="GPIO",
    help="Repeatedly press a button on this GPIO pin of the emulated Pico.",
)
@click.option(
    "--lasts",
    metavar="TIME",
    help="The time limit for recording the writes of each start. On a Pico, this is emulated time, and it begins again "
    "after the last typed line or button press. The default is 5s. If "
    "--run uses {flash}, the default is 20s, and grows to at most 60s if the program has reported a stored value "
    "and keeps writing, but has erased no sector since its first such report. If you give this option, a start after a "
    "cut also gets that long before it counts as hanging.",
)
@click.option(
    "--depth",
    type=click.IntRange(1, 2),
    default=1,
    show_default=True,
    help="The number of power cuts in a row. With 2, power is also cut in the writes that the program makes while it "
    "recovers from the first cut.",
)
@click.option(
    "--cut",
    "cut_name",
    metavar="CUT",
    help="Repeat only one cut from an earlier result, and show the program's output after it. 14.5 means storage "
    "operation 14, and number 5 of the states that a cut there can leave.",
)
@click.option("--time-limit", metavar="TIME", help="Stop after this time: 90s, 20m.")
@click.option(
    "--jobs",
    type=click.IntRange(1, 1024),
    help="The number of processor cores to use, by default all. With 1, only one copy of the program runs at a time.",
)
@out_option
@click.option("--junit", type=NEW_FILE, help="Also write the result to this file, as JUnit XML.")
@plain_option
@json_option
def power_cuts(
    cut_name: str | None, depth: int, may_forget: bool, time_limit: str | None, jobs: int | None, folder: Path,
    junit: Path | None, as_json: bool, no_begun_erases: bool = False, **program_options: Any,
) -> int:  # fmt: skip
    """Cut power inside the writes of PROGRAM.

    Tests whether a program's stored data survives power cuts. Brownout first records the program's writes, and then
    starts it from the states that a cut during those writes can leave. The program should print `promised KEY VALUE`
    once it has stored a value durably, and `found KEY VALUE` for each value that it loads after a boot.

    PROGRAM runs on an emulated Raspberry Pi Pico. It is an image (UF2, ELF or BIN), or a MicroPython program together
    with the --image that it runs on.

    With --run, the command tests a Linux program or another chip's emulator instead. In COMMAND, write {flash} for a
    file that is treated as NOR flash, or {folder} for a folder in which the program keeps its files.
    """
    from ..power_cuts.engine import SearchOptions
    from ..power_cuts.planned_cuts import parse_cut_name
    from .power_cut_output import print_search_result

    search = _prepare_search(**program_options)
    try:
        only_path, first_start_operations = (None, None) if cut_name is None else parse_cut_name(cut_name)
    except ValueError:
        raise UsageError(f"--cut: {cut_name!r} is not a cut; write 14.5, or 14.5,3.2 to add a second cut") from None
    time_limit_s = None if time_limit is None else parse_seconds("--time-limit", time_limit)
    if junit is not None:
        require_output(junit)
    run_folder = _choose_run_folder(folder)
    with LiveProgress() as progress:
        options = SearchOptions(
            depth, only_path, time_limit_s, may_forget, jobs, run_folder, may_fork=True,
            skips_begun_erases=no_begun_erases,
            progress=lambda done, total: progress("power cuts", done, total),
            baseline_progress=lambda done, total: progress("recording the program", done, total),
        )  # fmt: skip
        result = search(options, first_start_operations)
    rerun_command = _format_rerun_command()
    report_path = _write_reports(result, run_folder, junit, rerun_command)
    if as_json:
        print_json({"verdict": result.verdict, **asdict(result), "report": report_path and str(report_path)})
    else:
        print_search_result(result, rerun_command, report_path, shows_output=cut_name is not None)
    return EXIT_INTERRUPTED if result.ended == "interrupted" else EXIT_CODES[result.verdict]


def _prepare_search(
    files: tuple[Path, ...], command: str | None, image: Path | None, presses: tuple[int, ...],
    promised: str | None, found: str | None, saving: str | None, restarts: str | None, asks: tuple[str, ...],
    setup: tuple[str, ...], enter: str | None, lasts: str | None, **storage_options: Any,
) -> Callable[[SearchOptions, int | None], PowerCutResult]:  # fmt: skip
    """Checks the options that describe the program, and returns the search for it."""
    from ..power_cuts.dialogue import Dialogue

    has_folder = command is not None and ("{folder}" in command or storage_options["fixed_path"] is not None)
    _check_target_options(files, command, has_folder)
    patterns = {"promised": promised, "found": found, "saving": saving, "restart": restarts}
    dialogue_fields: dict[str, Any] = {
        f"{name}_pattern": _compile_pattern_option("--restarts" if name == "restart" else f"--{name}", text)
        for name, text in patterns.items()
        if text is not None
    }
    line_ending = LINE_ENDINGS[enter or ("lf" if has_folder else "crlf")]
    dialogue_fields |= {"typed_lines": asks, "setup_lines": setup, "line_ending": line_ending}
    if command is not None:
        require_linux("`--run`", "an image for the Pico runs anywhere")
        from ..power_cuts.command_runner import search_command
        from ..power_cuts.linux.mounts import gain_right_to_mount

        context = click.get_current_context()
        needs_mounts = has_folder and (context.params["jobs"] != 1 or storage_options["fixed_path"] is not None)
        if needs_mounts and context.obj is None:  # not if another program has called `main`
            gain_right_to_mount()
        lasts_s = None if lasts is None else parse_positive_duration(lasts, "--lasts")
        return lambda options, first_start_operations: search_command(
            _open_target(command, **storage_options),
            Dialogue(**dialogue_fields),
            options,
            lasts_s,
            first_start_operations,
        )
    from ..labs.emulated.image import read_image
    from ..power_cuts.engine import search_states
    from ..power_cuts.pico import PicoRunner
    from ..power_cuts.pico.program import build_micropython_program, program_from_image

    if image is not None:
        program = build_micropython_program(read_image(image), read_program_sources(files))
    elif len(files) == 1:
        program = program_from_image(files[0])
    else:
        raise UsageError("several files make a MicroPython program, which also needs --image")
    program = replace(program, button_gpios=presses, **dialogue_fields)
    runner = PicoRunner(program, PICO_LASTS_S if lasts is None else parse_seconds("--lasts", lasts))
    return lambda options, _: search_states(runner, options)


def _given_options() -> list[click.Parameter]:
    context = click.get_current_context()
    return [
        parameter
        for parameter in context.command.params
        if isinstance(parameter, click.Option)
        and parameter.expose_value
        and context.get_parameter_source(str(parameter.name)) is click.core.ParameterSource.COMMANDLINE
    ]


def _check_target_options(files: Sequence[Path], command: str | None, has_folder: bool) -> None:
    if (command is None) == (not files):
        raise UsageError("name either a PROGRAM for the Pico, or a command with --run")
    if command is not None and ("{flash}" in command) == has_folder:
        raise UsageError("--run: the command needs either {flash} or {folder}, which stands for its storage")
    pico, flash, folder = OPTIONS_BY_TARGET
    target = pico if command is None else flash if "{flash}" in command else folder
    for option in _given_options():
        suitable_targets = [name for name, names in OPTIONS_BY_TARGET.items() if option.name in names]
        if suitable_targets and target not in suitable_targets:
            raise UsageError(f"{option.opts[0]} is only for {' or '.join(suitable_targets)}")


def _open_target(
    command: str,
    flash: str | None,
    sector: str | None,
    page: str | None,
    model: str | None,
    start_with: Path | None,
    fixed_path: Path | None,
) -> Target:
    if "{flash}" not in command:
        from ..power_cuts.folder import FolderTarget

        if start_with is not None and not start_with.is_dir():
            raise UsageError(f"--start-with: {start_with} is not a folder")
        if fixed_path is not None and not fixed_path.exists():
            parent = next(parent for parent in fixed_path.resolve().parents if parent.is_dir())
            echo_line(
                f"note      {fixed_path} does not exist, so files that the program creates directly in {parent} are"
                " discarded; create that folder to keep them",
                err=True,
            )
        return FolderTarget(command, model=model or "ext4", start_with=start_with, fixed_path=fixed_path)
    from ..power_cuts.flash_file import FlashFileTarget

    is_size = flash is not None and SIZE_PATTERN.fullmatch(flash) is not None
    if flash is not None and not is_size and start_with is not None:
        raise UsageError("--flash and --start-with both name the flash's first contents; allowed: one of them")
    image = start_with if flash is None or is_size else Path(flash)
    if image is None and flash is None:
        raise UsageError("{flash} needs --flash: a size such as 64k, or an image to copy")
    if image is not None and not image.is_file():
        raise UsageError(f"--flash: {image} is neither a file nor a size such as 64k")
    sector_bytes = DEFAULT_SECTOR_BYTES if sector is None else _parse_size("--sector", sector)
    page_bytes = min(DEFAULT_PAGE_BYTES, sector_bytes) if page is None else _parse_size("--page", page)
    if sector_bytes % page_bytes:
        raise UsageError(f"--page: a sector of {sector_bytes} bytes does not consist of pages of {page_bytes} bytes")
    size_bytes = _parse_size("--flash", flash) if flash is not None and is_size else None
    return FlashFileTarget(
        command, size_bytes=size_bytes, image=image, sector_bytes=sector_bytes, page_bytes=page_bytes
    )


def _parse_size(option: str, text: str) -> int:
    match = SIZE_PATTERN.fullmatch(text)
    if match is None or not int(match[1]):
        raise UsageError(f"{option}: {text!r}; allowed: a size above zero, such as 256, 4k or 16m")
    return int(match[1]) << 10 * " kmg".index((match[2] or " ").lower())


def _choose_run_folder(runs_folder: Path) -> Path:
    """Returns a name that no run has yet. The folder is made once there is something to put in it."""
    name = f"{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}-power-cuts-{os.getpid()}"
    candidates = (runs_folder / (f"{name}-{number}" if number > 1 else name) for number in itertools.count(1))
    return next(path for path in candidates if not path.exists())


def _write_reports(result: PowerCutResult, run_folder: Path, junit: Path | None, rerun_command: str) -> Path | None:
    """Returns the HTML report. A folder that cannot be written does not take the verdict away."""
    from ..power_cuts.report import write_junit, write_run_folder

    if junit is not None:
        with open_output(junit) as draft:
            write_junit(result, draft, rerun_command)
    try:
        return write_run_folder(result, run_folder, rerun_command)
    except (OSError, UsageError) as error:
        echo_line(f"brownout: no run folder was written: {error}", err=True)
        return None


def _format_rerun_command() -> str:
    """Returns this command as it repeats a single cut, without the --cut."""
    values = click.get_current_context().params
    args: list[object] = [*values["files"]]
    for option in _given_options():
        value = values[str(option.name)]
        if option.name not in SEARCH_ONLY_OPTIONS:
            for item in value if option.multiple else [value]:
                args += [option.opts[0]] if item is True else [option.opts[0], item]
    return format_shell_command("power-cuts", *args)


def read_program_sources(paths: Sequence[Path]) -> dict[str, bytes]:
    """Reads the program and the files to copy next to it. Folders are included recursively."""
    from ..power_cuts.pico.program import APP_FILE

    files = {path.name: path for path in paths[1:] if not path.is_dir()}
    for folder in (path for path in paths[1:] if path.is_dir()):
        folder_files = (
            path for path in sorted(folder.rglob("*")) if path.is_file() and "__pycache__" not in path.parts
        )
        files |= {f"{folder.resolve().name}/{path.relative_to(folder).as_posix()}": path for path in folder_files}
    try:
        return {name: path.read_bytes() for name, path in files.items()} | {APP_FILE: paths[0].read_bytes()}
    except OSError as error:
        raise UsageError(f"{error.filename}: {error.strerror}") from None


def _compile_pattern_option(option: str, text: str) -> TimeLimitedPattern:
    from ..util.patterns import TimeLimitedPattern

    try:
        return TimeLimitedPattern(text)
    except re.error as error:
        raise UsageError(f"{option}: {error}") from None
