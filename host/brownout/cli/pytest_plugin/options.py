"""The plugin's options. Each has the prefix `--brownout-`, and most have a short form without it.

All plugins and conftests share one name space of options, so the short forms are never registered. One that nobody else
has registered is replaced by its long form among the arguments.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from ... import Rig

PREFIX = "--brownout-"
SHORT_FORMS = ("--rig", "--firmware", "--trust-code", "--runs", "--seeds")


def pytest_addoption(parser: pytest.Parser) -> None:
    title = f"brownout; {', '.join(SHORT_FORMS)} are short for these, unless your project has them"
    add = parser.getgroup("brownout", title).addoption
    add(f"{PREFIX}rig", metavar="RIG", default="sim", help="A shipped rig's name, or a rig file. Default: sim.")
    add(f"{PREFIX}firmware", metavar="FOLDER", help="The boards' firmware: a copy of Brownout's, or a run's folder.")
    add(f"{PREFIX}trust-code", action="store_true", help="Execute the firmware of somebody else's run.")
    add(f"{PREFIX}runs", metavar="FOLDER", help="Where runs are kept. Default: pytest's temporary folder.")
    add(f"{PREFIX}seeds", metavar="SEEDS", help="Repeat each test that uses `lab` with these seeds, such as 1-50.")
    add(f"{PREFIX}require-faults", action="store_true", help="Fail, not skip, a test whose fault the rig cannot cause.")


@pytest.hookimpl(hookwrapper=True, trylast=True)
def pytest_load_initial_conftests(early_config: pytest.Config, parser: pytest.Parser, args: list[str]) -> Any:
    """Expands the short forms, once the conftests have had their chance to claim them."""
    options, short_forms = early_config.known_args_namespace, _list_unclaimed_short_forms(parser, args)
    values = _find_values(args, short_forms - {"--trust-code"})

    # pytest has taken the value of an unknown option for a path, and would look for conftests only there.
    if options.file_or_dir and set(options.file_or_dir) <= set(values.values()):
        is_at_root = early_config.invocation_params.dir == early_config.rootpath
        options.file_or_dir += (is_at_root and early_config.getini("testpaths")) or ["."]

    # A conftest may import the firmware, so it is selected first. A project's own --firmware names something else.
    firmware = options.brownout_firmware
    if firmware is None and "--firmware" in values and _holds_firmware(Path(values["--firmware"])):
        firmware = values["--firmware"]
        options.file_or_dir = [path for path in options.file_or_dir if path != firmware]  # it may be a stranger's run
    if firmware is not None:
        is_trusted = options.brownout_trust_code or "--trust-code" in short_forms
        _select_firmware(early_config, Path(firmware), is_trusted=is_trusted)
    yield
    if short_forms := _list_unclaimed_short_forms(parser, args):
        args[:] = [PREFIX + entry[2:] if entry.partition("=")[0] in short_forms else entry for entry in args]


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> None:
    """A value that has not been selected by now names no firmware. This says why."""
    firmware = config.getoption("brownout_firmware")
    if firmware is not None and not _holds_firmware(Path(firmware)):
        _select_firmware(config, Path(firmware), is_trusted=True)


def _list_unclaimed_short_forms(parser: pytest.Parser, args: Sequence[str]) -> set[str]:
    """Those among the arguments that no plugin or conftest has registered so far."""
    given_forms = {argument.partition("=")[0] for argument in args}.intersection(SHORT_FORMS)
    if not given_forms:
        return set()
    _known, unknown_arguments = parser.parse_known_and_unknown_args(args)
    return given_forms.intersection(argument.partition("=")[0] for argument in unknown_arguments)


def _find_values(args: Sequence[str], names: set[str]) -> dict[str, str]:
    """What follows each of these options. It never fails, since a project may own one that takes no value."""
    values = {}
    for argument, next_argument in zip(args, [*args[1:], ""], strict=False):
        name, equals_sign, value = argument.partition("=")
        if name in names:
            values[name] = value if equals_sign else next_argument
    return values


def _holds_firmware(folder: Path) -> bool:
    from ...execution.recording.firmware import PACKAGE, has_recorded_firmware

    return (folder / PACKAGE).is_dir() or has_recorded_firmware(folder)


def _select_firmware(config: pytest.Config, folder: Path, *, is_trusted: bool) -> None:
    from ...errors import UsageError
    from ...execution.recording.firmware import refuse_outdated, select_firmware
    from ...execution.recording.stored_code import list_recorded_firmware
    from ..consent import confirm_code

    stack = ExitStack()
    try:
        refuse_outdated(folder)
        if not is_trusted:
            confirm_code(folder, list_recorded_firmware(folder))
        stack.enter_context(select_firmware(folder))
    except UsageError as error:
        raise pytest.UsageError(f"--firmware: {error}") from None
    config.add_cleanup(stack.close)


# Paths start at the folder in which pytest was called, since a test may change the current one.


def read_rig(config: pytest.Config) -> Rig:
    from ... import UsageError, load_rig

    name = str(config.getoption("brownout_rig"))
    path = config.invocation_params.dir / name
    try:
        return load_rig(str(path) if path.is_file() else name)
    except UsageError as error:
        raise pytest.UsageError(f"--rig: {error}") from None


def read_runs_folder(config: pytest.Config) -> Path | None:
    """None if the runs are not to be kept."""
    folder = config.getoption("brownout_runs")
    return config.invocation_params.dir / folder if folder else None


def read_seeds(config: pytest.Config) -> Sequence[int] | None:
    from ...errors import UsageError
    from ...util.seeds import parse_seeds

    text = config.getoption("brownout_seeds")
    try:
        return None if text is None else parse_seeds(text)
    except UsageError as error:
        raise pytest.UsageError(str(error)) from None
