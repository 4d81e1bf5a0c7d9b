"""Options, argument types and helpers that several commands share, such as --rig and --json.

Standard output carries only results, so that `--json` can be piped. Must not know what any command does.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from contextlib import nullcontext, suppress
from functools import partial, reduce, wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from ..util.seeds import parse_seeds
from .printing import echo_line, reserve_stdout_for_json

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

    from ..config.campaign.file import Campaign
    from ..config.rig.file import Rig
    from ..labs.open_rig import OpenRig

CommandFunction = TypeVar("CommandFunction", bound=Callable[..., Any])

PATH = click.Path(path_type=Path)


class RunFolderParamType(click.Path):
    """The folder of a run. `latest`, or a folder that contains runs, means the newest run."""

    name = "run"

    def convert(self, value: Any, parameter: click.Parameter | None, context: click.Context | None) -> Any:
        from ..history.runs import DEFAULT_RUNS_FOLDER, LATEST, list_run_folders, newest_run_folder

        path = Path(str(super().convert(value, parameter, context)))
        if str(path) == LATEST and not path.exists():
            path = newest_run_folder(DEFAULT_RUNS_FOLDER)
        elif path.is_dir() and not (path / "manifest.json").exists() and list_run_folders(path):
            path = newest_run_folder(path)
        else:
            return path
        echo_line(f"run       {path}", err=True)
        return path


# The RUN argument of commands that read one run. It defaults to the newest run.
run_argument = click.argument("run", type=RunFolderParamType(path_type=Path), default="latest")
NEW_FILE = click.Path(path_type=Path, dir_okay=False)
FILE = click.Path(path_type=Path, exists=True, dir_okay=False)
FOLDER = click.Path(path_type=Path, exists=True, file_okay=False)

FORCE_HELP = (
    "Continue even if a board exceeds its wear budget: the limits on power cycles and flash erases in the rig file's "
    "`[safety]` table. Flash a board even if it lacks memory."
)
force_option = click.option("--force", is_flag=True, help=FORCE_HELP)
force_run_option = click.option(
    "--force",
    is_flag=True,
    help=f"{FORCE_HELP} Also allow a run with so many events that this computer may lack the memory to check them.",
)
trust_switches_option = click.option(
    "--trust-switches",
    is_flag=True,
    help="Also use power switches that have failed `brownout rig qualify`.",
)
NO_POWER_SWITCH_MESSAGE = (
    "the boards have no power switch: each needs an `outlet` of a [power.NAME] (docs/guides/boards.md)"
)
RIG_META_KEY, PLAIN_META_KEY = "brownout rig", "brownout plain"  # keys of click's `Context.meta`
ALL_CHECKS_META_KEY = "brownout all checks"
RIG_ADVICE_META_KEY = "brownout rig advice"  # what to say if the rig that the command chose by itself fails


def _store_plain_flag(context: click.Context, _parameter: click.Parameter, plain: bool) -> None:
    context.meta[PLAIN_META_KEY] = plain


plain_option = click.option(
    "--plain",
    is_flag=True,
    expose_value=False,
    callback=_store_plain_flag,
    help="Print as for a script: progress as plain lines instead of bars and, after a run, a line for each check.",
)


def _store_all_checks_flag(context: click.Context, _parameter: click.Parameter, is_set: bool) -> None:
    context.meta[ALL_CHECKS_META_KEY] = is_set


all_checks_option = click.option(
    "--all-checks",
    is_flag=True,
    expose_value=False,
    callback=_store_all_checks_flag,
    help="After a run, list every check and anomaly, and the parts of each recovery with a legend.",
)


def json_option(command: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(command)
    def run_command(*arguments: Any, **options: Any) -> Any:
        with reserve_stdout_for_json() if options.get("as_json") else nullcontext():
            return command(*arguments, **options)

    help_text = "Print the result as a JSON document instead of text."
    return click.option("--json", "as_json", is_flag=True, help=help_text)(run_command)


def _complete_name_or_file(list_bundled: Callable[[], Iterable[str]], incomplete: str) -> list[CompletionItem]:
    from click.shell_completion import CompletionItem

    names = [CompletionItem(name) for name in list_bundled() if name.startswith(incomplete)]
    return [CompletionItem(incomplete, type="file"), *names]  # bash discards any completions listed before a file


def complete_rigs(_context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[CompletionItem]:
    from ..util import resources

    return _complete_name_or_file(lambda: resources.toml_names_in(resources.rigs_directory()), incomplete)


def complete_campaigns(_context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[CompletionItem]:
    from ..util import resources

    return _complete_name_or_file(resources.bundled_campaigns, incomplete)


class TimeParamType(click.ParamType):
    """A time such as 90s, 500ms or 2h. A plain number is in `unit`."""

    name = "time"

    def __init__(self, minimum: float, maximum: float, unit: str = "s") -> None:
        self._minimum, self._maximum, self._unit = minimum, maximum, unit

    def convert(self, value: Any, parameter: click.Parameter | None, context: click.Context | None) -> float:
        from ..util.toml_reader import parse_duration

        try:
            time = parse_duration(value, self._unit) if isinstance(value, str) else float(value)
        except ValueError as error:
            self.fail(str(error), parameter, context)
        if not self._minimum <= time <= self._maximum:
            self.fail(f"{value}; allowed: {self._minimum:g} to {self._maximum:g} {self._unit}", parameter, context)
        return time


def split_names(text: str) -> tuple[str, ...]:
    """Splits a comma-separated list of board names."""
    return tuple(name for name in text.split(",") if name)


def parse_positive_duration(text: str, option: str = "--time-limit") -> float:
    """Parses a time such as 90s into seconds, and rejects zero."""
    from ..errors import UsageError

    duration_s = parse_seconds(option, text)
    if not duration_s:
        raise UsageError(f"{option}: {text!r}; allowed: a time above zero, such as 90s, 20m, 8h")
    return duration_s


def parse_seconds(option: str, text: str) -> float:
    """Parses an option's value, such as 90s, into seconds."""
    from ..errors import UsageError
    from ..util.toml_reader import parse_duration

    try:
        return parse_duration(text)
    except ValueError as error:
        raise UsageError(f"{option}: {error}") from None


def _store_rig_argument(context: click.Context, _parameter: click.Parameter, name: str | None) -> None:
    context.meta[RIG_META_KEY] = name


# For commands about one rig: NAME can be given as an argument instead of by --rig.
rig_argument = click.argument("name", required=False, is_eager=True, expose_value=False, callback=_store_rig_argument)


def _resolve_rig_name(context: click.Context, parameter: click.Parameter, option_value: str | None) -> str | None:
    name: str | None = context.meta.get(RIG_META_KEY)
    is_option_given = context.get_parameter_source(str(parameter.name)) is not click.core.ParameterSource.DEFAULT
    if name is not None and is_option_given:
        raise click.UsageError(f"{name} and --rig {option_value}: name only one rig")
    return option_value if name is None else name


_rig_option = partial(click.option, "--rig", "rig_name", shell_complete=complete_rigs)


def rig_option(default: str, *, is_chosen_later: bool = False) -> Callable[[CommandFunction], CommandFunction]:
    """The --rig option. default: the rig if the current folder has no rig file with real boards.

    is_chosen_later: the command calls `choose_default_rig` itself.
    """
    help_text = "The boards to use: a rig file, or a name from `brownout rig list`."
    if default == "sim":  # the command is about simulated boards
        help_text = "The simulated rig to start from: `sim`, or a rig file with a `[sim]` table."
        return _rig_option(default=default, show_default=True, callback=_resolve_rig_name, help=help_text)

    def resolve_rig(context: click.Context, parameter: click.Parameter, option_value: str) -> str | None:
        is_default = context.get_parameter_source(str(parameter.name)) is click.core.ParameterSource.DEFAULT
        if is_default and context.meta.get(RIG_META_KEY) is None and not context.resilient_parsing:
            return default if is_chosen_later else choose_default_rig(default)
        return _resolve_rig_name(context, parameter, option_value)

    default_text = "this folder's only rig file with real boards"
    if default == "lab":
        default_text = (
            f"the virtual lab if `lab up` has left a lab.json in its default folder, otherwise {default_text}"
        )
    elif default:
        default_text += f", otherwise `{default}`"
    return _rig_option(default=default, show_default=default_text, callback=resolve_rig, help=help_text)


def fixed_rig_option(default: str, help_text: str) -> Callable[[CommandFunction], CommandFunction]:
    """The --rig option of a command that never takes the current folder's rig file by itself."""

    def resolve_rig(context: click.Context, parameter: click.Parameter, option_value: str) -> str:
        from ..execution.recording.firmware import is_using_installed

        is_default = context.get_parameter_source(str(parameter.name)) is click.core.ParameterSource.DEFAULT
        # A command that has restarted with other firmware has named its rig before.
        return (
            choose_default_rig(default, fixed_reason="the default")
            if is_default and is_using_installed() and not context.resilient_parsing
            else option_value
        )

    return _rig_option(default=default, show_default=True, callback=resolve_rig, help=help_text)


def warn_of_ineffective_settings(campaign: Campaign, rig: Rig | None = None, firmware: Path | None = None) -> None:
    """firmware: the folder that the boards run, if this process has not imported it."""
    from ..config.campaign.ineffective import list_ineffective_settings
    from ..execution.recording.firmware import PACKAGE

    for warning in list_ineffective_settings(campaign, firmware / PACKAGE if firmware else None, rig):
        echo_line(f"{campaign.name}: warning: {warning}", err=True)


def choose_default_rig(default: str | None, *, fixed_reason: str = "") -> str:
    """Chooses the rig of every command that has no --rig, and says which: the folder's only rig file, or `default`.

    default: None if the command needs a rig file. fixed_reason: why it takes `default`, whatever the folder has.
    """
    from ..errors import UsageError

    rig_files = [] if fixed_reason else find_local_rig_files()
    name, reason = default or "", f", {fixed_reason or 'the default'}"
    if len(rig_files) == 1 and not (default == "lab" and _is_lab_running()):
        name, reason = rig_files[0], ", in this folder"
        if default is not None:
            alternative = "--rig lab, after `brownout lab up`" if default == "lab" else "--rig virtual"
            advice = f"{name} was used because it is in this folder; for virtual boards, add {alternative}"
            click.get_current_context().meta[RIG_ADVICE_META_KEY] = advice
    elif default is None and rig_files:
        raise UsageError(f"--rig: this folder has {', '.join(rig_files)}; choose one")
    elif default is None:
        raise UsageError("--rig: this folder has no rig file; create one with `brownout rig new`, or name another")
    elif rig_files:
        reason = f"; for real boards, add --rig {' or '.join(rig_files)}"
    if name or rig_files:
        echo_line(f"rig       {name or 'none'}{reason}", err=True)
    return name


def _is_lab_running() -> bool:
    from ..labs.kept import default_lab_directory

    return (default_lab_directory() / "lab.json").exists()


where_option = click.option(
    "--where",
    metavar="TAGS",
    help="Select boards by model, connection (`wifi` or `serial`) or tag in the rig file, such as `esp32 and wifi`.",
)


boards_argument = click.argument("boards", nargs=-1)


def combine_options(*options: Callable[[Any], Any]) -> Callable[[CommandFunction], CommandFunction]:
    """Combines several options into one decorator."""
    return lambda command: reduce(lambda inner, option: option(inner), reversed(options), command)


def boards_command_decorator(
    group: click.Group, *leading_options: Callable[[Any], Any], trailing_options: Iterable[Callable[[Any], Any]] = ()
) -> Any:
    """Returns a decorator that adds a command with a BOARDS argument to `group`.

    leading_options, trailing_options: the command's own options, listed before and after the common ones.
    """

    options = combine_options(
        boards_argument, *leading_options, where_option, rig_option("lab"), json_option, *trailing_options
    )
    return lambda function: group.command()(options(function))


def require_board_selection(boards: Iterable[str | None], where: str | None) -> None:
    """Rejects a command that selects no boards, before anything else is checked."""
    if where is None and not any(boards):
        raise click.UsageError("Missing argument 'BOARDS...'. Name the boards, or select them with --where.")


def select_boards(rig: Rig, boards: tuple[str, ...], where: str | None, all_boards: Iterable[str]) -> list[str]:
    """Returns the named boards, or `all_boards` if none or `all` is named, filtered by --where.

    Raises UsageError if --where matches none of them.
    """
    from ..errors import UsageError

    names = list(all_boards) if boards in ((), ("all",)) else list(boards)
    for name in names:
        rig.board(name)
    if where is None:
        return names
    matching_names = [board.name for board in rig.where(where).for_campaigns]
    if not (selected := [name for name in names if name in matching_names]):
        raise UsageError(f"--where: none of {', '.join(names)} matches {where}")
    return selected


def bench_rig_option(*, optional: bool = False) -> Callable[[CommandFunction], CommandFunction]:
    """The --rig option for commands about real boards. It defaults to the only rig file in the current folder.

    optional: the value is None, instead of an error, if the folder has no rig file.
    """

    def resolve_rig_file(context: click.Context, parameter: click.Parameter, option_value: str | None) -> str | None:
        name = _resolve_rig_name(context, parameter, option_value)
        return choose_default_rig(None) if name is None and (not optional or find_local_rig_files()) else name

    return _rig_option(
        callback=resolve_rig_file,
        show_default="this folder's only rig file with real boards"
        + (", or else a rig.toml that --run wrote" if optional else ""),
        help="The rig file that describes the boards.",
    )


def find_local_rig_files() -> list[str]:
    """Returns the TOML files in the current folder that list boards."""
    from ..errors import UsageError
    from ..util.toml_reader import read_toml

    rig_files = []
    for path in sorted(Path().glob("*.toml")):
        with suppress(UsageError):
            if isinstance(read_toml(path).get("board"), list):
                rig_files.append(str(path))
    return rig_files


def load_hardware_rig(rig_name: str) -> Rig:
    from ..config.rig.file import load_rig
    from ..errors import UsageError

    loaded_rig = load_rig(rig_name)
    if loaded_rig.rung != "bench":
        raise UsageError(
            f"--rig: {rig_name} has no real boards; `brownout rig new` writes a rig file for those on your ports"
        )
    return loaded_rig


def warn_of_idle_options(names: Collection[str], reason: str) -> None:
    """Warns of each of these parameters that was given on the command line."""
    if (context := click.get_current_context(silent=True)) is None:
        return
    for parameter in context.command.params:
        source = context.get_parameter_source(str(parameter.name))
        if parameter.name in names and source is click.core.ParameterSource.COMMANDLINE:
            echo_line(f"warning: {parameter.opts[0]} has no effect, since {reason}", err=True)


def current_command_name() -> str:
    """Returns the running command's name, which is shown to anyone else who tries to use the rig."""
    return click.get_current_context().command_path


def open_rig_for_command(
    rig_name: str, force: bool = False, *, read_only: bool = False, changes_boards: bool = False
) -> OpenRig:
    """Opens a rig for switching by hand; use as a context manager.

    force: ignore the rig's budgets.
    read_only: also works while a run is using the rig.
    changes_boards: no earlier run can be resumed afterwards.
    """
    from ..config.rig.file import load_rig
    from ..labs.open_rig import OpenRig

    rig = load_rig(rig_name).forced(force)
    return OpenRig(rig.in_use() if changes_boards else rig, holder=current_command_name(), read_only=read_only)


require_expected_option = click.option(
    "--require-expected",
    is_flag=True,
    help="For a campaign that `expects` violations: exit with 1 if one of them is found with none of the seeds. A run "
    "that is invalid only as expected then counts as passed.",
)


def parse_seed_range(text: str) -> tuple[int, int]:
    """Parses A..B or A-B into the first and the last seed."""
    seeds = parse_seeds(text)
    return seeds[0], seeds[-1]
