"""The command line, with one module per noun. Maps every foreseeable failure to a message and an exit code.

Exit codes: 0 valid or done, 1 invalid, 2 usage or configuration, 3 unknown, 4 rig failure, 70 internal error, 130
interrupted. Must not do any work: commands import what they need when they run, so that `brownout --help` is instant.
"""

from __future__ import annotations

import io
import os
import shutil
import signal
import sys
import traceback
from collections.abc import Iterator, MutableMapping, Sequence
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from types import FrameType
from typing import Any

import click

from ..errors import CannotStartError, RigError, TerminationInterrupt, UsageError, describe_disk_error
from .common import RIG_ADVICE_META_KEY
from .exit_codes import EXIT_INTERRUPTED, EXIT_RIG_FAILURE, EXIT_USAGE
from .firmware import FirmwareRestartError
from .help import (
    add_examples,
    handle_guessed_command,
    keep_only_likely_suggestion,
    list_options_if_none_is_likely,
    write_command_sections,
)
from .interrupts import keep_interrupts
from .linux_only import guard_linux_commands
from .printing import echo_line
from .terminal import survive_terminal_close

EXIT_INTERNAL_ERROR, EXIT_CLOSED_PIPE = 70, 141
DUCKDB_INTERRUPTED = "Query interrupted"  # DuckDB raises this RuntimeError instead of KeyboardInterrupt

EPILOG = (
    "`brownout COMMAND --help` says more, and `brownout --version` shows the version. Main exit codes: 0 valid or "
    "done, 1 invalid, 2 usage or configuration, 3 unknown, 4 rig failure, 70 internal error, 130 interrupted."
)


class CommandAbortedError(Exception):
    """Wraps a Ctrl-C or a closed pipe (its `__cause__`) so that click does not handle it."""


@contextmanager
def _hide_interrupts_from_click() -> Iterator[None]:
    """Hides Ctrl-C and closed pipes from click, which would exit with 1, the code for an invalid run."""
    try:
        yield
    except (BrokenPipeError, KeyboardInterrupt) as error:
        raise CommandAbortedError from error


# Heading in `brownout --help` -> its commands, as module.name.
HELP_SECTIONS = {
    "Run": "run.demo run.run sweep.sweep campaign.campaign live.watch live.serve run.heal",
    "Understand": "runs.runs check.check run.report compare.compare replay.replay export.export export.bundle",
    "Search": "power_cuts.power_cuts sag.sag test.test explore.explore exhaustive.exhaustive shrink.shrink"
    " calibrate.calibrate",
    "By hand": "lab.lab flash.flash power.power link.link request.request console.console backup.backup backup.restore",
    "Set up": "rig.rig chip.chip new.new bench.benchmark completion.completion",
}
# The three routes of the manual, each with its first commands.
ROUTES = (
    ("I study or write a protocol", "demo, sweep, new protocol, explore"),
    ("I build a bench", "rig new, rig doctor, rig qualify, run"),
    ("I ship a device", "new outage, run, power-cuts"),
)


def _command_name(location: str) -> str:
    return location.partition(".")[2].replace("_", "-")


COMMAND_LOCATIONS = {_command_name(location): location for location in " ".join(HELP_SECTIONS.values()).split()}


class LazyCommandGroup(click.Group):
    """Loads each command on demand, because importing all of them takes longer than most commands run.

    Click prints help while it creates the context, so `make_context` must handle a closed pipe too.
    """

    @property
    def commands(self) -> MutableMapping[str, click.Command]:
        """All commands by name. Reading this loads every command."""
        for name in COMMAND_LOCATIONS:
            self._load_command(name)
        return self._loaded_commands

    @commands.setter
    def commands(self, commands: MutableMapping[str, click.Command]) -> None:
        self._loaded_commands = commands

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        return self._load_command(name) if name in COMMAND_LOCATIONS else self._loaded_commands.get(name)

    def resolve_command(
        self, context: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] not in COMMAND_LOCATIONS:
            handle_guessed_command(self, context, args)
        return super().resolve_command(context, args)

    def _load_command(self, name: str) -> click.Command:
        if name not in self._loaded_commands:
            module, _, attribute = COMMAND_LOCATIONS[name].partition(".")
            self._loaded_commands[name] = getattr(import_module(f"{__name__}.{module}"), attribute)
            add_examples(name, self._loaded_commands[name])
            guard_linux_commands(name, self._loaded_commands[name])
        return self._loaded_commands[name]

    def make_context(self, *arguments: Any, **more: Any) -> click.Context:
        with _hide_interrupts_from_click():
            return super().make_context(*arguments, **more)

    def invoke(self, context: click.Context) -> object:
        with _hide_interrupts_from_click():
            try:
                exit_code = super().invoke(context)
            except RigError as error:
                if RIG_ADVICE_META_KEY in context.meta:
                    raise RigError(f"{error} ({context.meta[RIG_ADVICE_META_KEY]})") from error
                raise
            except FirmwareRestartError as request:
                from ..execution.recording.firmware import run_with_firmware

                return run_with_firmware(request.firmware, context.obj)
        if exit_code == EXIT_RIG_FAILURE and RIG_ADVICE_META_KEY in context.meta:
            _print_error(context.meta[RIG_ADVICE_META_KEY])
        return exit_code

    def format_options(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        """Lists the commands by section. --help and --version are left out, because the epilog mentions them."""
        sections = {
            heading: [self._load_command(_command_name(location)) for location in locations.split()]
            for heading, locations in HELP_SECTIONS.items()
        }
        write_command_sections(sections, formatter)
        with formatter.section("Where to start"):
            formatter.write_dl(ROUTES)


@click.group(
    cls=LazyCommandGroup,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    epilog=EPILOG,
)
@click.version_option(package_name="brownout", prog_name="brownout")
def brownout() -> None:
    """Test whether replicas and devices survive power cuts and partitions."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs one command and returns its exit code. This is the entry point of the `brownout` script."""
    try:
        Path.home()
    except RuntimeError:  # a numeric user ID without a name or HOME; Docker uses / in that case
        os.environ["HOME"] = "/"
    # Handle these signals like Ctrl-C: heal the rig and keep what has been recorded.
    previous_handlers = {signal.SIGTERM: signal.signal(signal.SIGTERM, _raise_terminated)}
    if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # nohup
        previous_handlers[signal.SIGHUP] = signal.signal(signal.SIGHUP, _raise_keyboard_interrupt)
    try:
        with survive_terminal_close():
            return _run_command_for_exit_code(arguments)
    finally:
        for signal_number, handler in previous_handlers.items():
            signal.signal(signal_number, handler)


def _run_command_for_exit_code(arguments: Sequence[str] | None) -> int:
    try:
        argv = None if arguments is None else list(arguments)
        with keep_interrupts():
            exit_code = brownout.main(args=argv, standalone_mode=False, obj=arguments)
        sys.stdout.flush()
        return exit_code if isinstance(exit_code, int) else 0
    except click.exceptions.Exit as exception:
        return exception.exit_code
    except (CommandAbortedError, KeyboardInterrupt, click.Abort) as exception:
        if isinstance(exception.__cause__, BrokenPipeError):
            return _handle_closed_pipe()
        detail = str(exception.__cause__ or exception)  # an interrupt may carry a message about what is left
        _print_interruption(detail)
        return EXIT_INTERRUPTED
    except click.ClickException as error:
        keep_only_likely_suggestion(error)
        message = io.StringIO()
        error.show(message)
        hints = list_options_if_none_is_likely(error) + _multiple_runs_hint(error.message)
        echo_line(message.getvalue() + hints, err=True, end="")
        return EXIT_USAGE
    except UsageError as error:
        _print_error(f"error: {error}")
        return EXIT_USAGE
    except RigError as error:
        _print_error(f"{'error' if isinstance(error, CannotStartError) else 'rig failure'}: {error}")
        return EXIT_RIG_FAILURE
    except BrokenPipeError:
        return _handle_closed_pipe()
    except Exception as error:
        from ..execution.recording.firmware import error_location

        if (os_error_message := describe_disk_error(error, "the disk")) is not None:
            _print_error(f"error: {os_error_message}")
            return EXIT_USAGE
        if (location := error_location(error)) is not None:
            _print_error(f"error: --firmware: {location}: {type(error).__name__}: {error}")
            return EXIT_USAGE
        from ..protocols.user_code import user_code_location

        if (location := user_code_location(error)) is not None:
            _print_error(f"error: {location}: {type(error).__name__}: {error}")
            return EXIT_USAGE
        from ..protocols.programs.lines import ProgramError

        if isinstance(error, ProgramError):  # the user's program, such as one that has moved since a run was recorded
            _print_error(f"error: {error}")
            return EXIT_USAGE
        if str(error) == DUCKDB_INTERRUPTED:
            _print_error("interrupted", prefix="\n")
            return EXIT_INTERRUPTED
        # Python's default exit code is 1, which would mean an invalid run.
        echo_line(traceback.format_exc(), err=True, end="")
        _print_error("this is a bug in brownout, not a verdict")
        return EXIT_INTERNAL_ERROR


def _multiple_runs_hint(message: str) -> str:
    """Advice for a pattern such as runs/*-demo-1 that the shell has expanded to several runs."""
    _, separator, tail = message.partition("unexpected extra argument")
    extra_arguments = tail.partition("(")[2].rstrip(")").split() if separator else []
    if not any((Path(argument) / "manifest.json").exists() for argument in extra_arguments):
        return ""
    return f"Several runs match, but this command takes only one. The newest is: {max(extra_arguments)}\n"


def _raise_keyboard_interrupt(_signal_number: int, _frame: FrameType | None) -> None:
    raise KeyboardInterrupt


def _raise_terminated(_signal_number: int, _frame: FrameType | None) -> None:
    raise TerminationInterrupt


def _handle_closed_pipe() -> int:
    """Keeps Python from complaining about a closed stdout at exit. The code is not 0, as a verdict may be lost."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return EXIT_CLOSED_PIPE


def _print_interruption(detail: str) -> None:
    """Further lines of the detail may hold a command, so only the first is fitted to a terminal."""
    from .progress import fit_line

    first, *others = f"brownout: interrupted{'; ' * bool(detail)}{detail}".split("\n")
    first = fit_line(first, shutil.get_terminal_size().columns) if sys.stderr.isatty() else first
    echo_line("\n".join(["", first, *others]), err=True)


def _print_error(text: str, prefix: str = "") -> None:
    echo_line(f"{prefix}brownout: {text}", err=True)
