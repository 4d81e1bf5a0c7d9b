"""Output for all commands. Text is printed literally and cannot control the terminal.

    echo_line("written   x.toml")                            a plain line; does not import rich
    rich_console().print(styled_text("VALID", "green"), x)   colours, tables, and lines that wrap on a terminal

Names, paths and notes can come from other people. So brackets are not treated as markup, and control characters, which
move the cursor or reverse the text direction, are shown as escapes. Must not know what any command does.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import sys
import textwrap
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Any, TextIO

import click

from ..util.columns import pad_columns
from ..util.terminal_escape import CONTROL_SEQUENCE_PATTERN, escape_for_terminal

if TYPE_CHECKING:
    from rich.text import Text

    from .rich_output import EscapingConsole

NOTE_LABEL = "note      "
MASK_KEY = "brownout.mask"  # in the `meta` of a command that quotes boards: the function that masks their secrets
_reserved_streams: list[TextIO] = []  # one command may call another


def echo_line(text: object, *, err: bool = False, end: str = "\n", raw_prefix: str = "") -> None:
    """Prints one or more lines. err: use standard error, for progress and errors."""
    context = click.get_current_context(silent=True)
    line = escape_for_terminal(context.meta.get(MASK_KEY, str)(str(text)) if context else text)
    # A terminal would break a long note in the middle of a word. In a pipe it stays on one line, for grep.
    if err and line.startswith(NOTE_LABEL) and "\n" not in line and sys.stderr.isatty():
        width, indent = shutil.get_terminal_size().columns, " " * len(NOTE_LABEL)
        line = textwrap.fill(line, width, subsequent_indent=indent, break_on_hyphens=False, break_long_words=False)
    click.echo(raw_prefix + line + end, err=err, nl=False)


def print_path(path: Path | str) -> None:
    """Prints a path. If the output is not a terminal, it is printed byte for byte, for scripts."""
    if sys.stdout.isatty():
        echo_line(path)
    else:
        click.echo(os.fsencode(path))


@contextmanager
def reserve_stdout_for_json() -> Iterator[None]:
    """Only `print_json` reaches standard output. All else, such as a user's prints, goes to standard error."""
    _reserved_streams.append(sys.stdout)
    try:
        with redirect_stdout(sys.stderr):
            yield
    finally:
        _reserved_streams.pop()


def print_json(document: Any) -> None:
    stream = _reserved_streams[0] if _reserved_streams else sys.stdout
    is_utf8 = (stream.encoding or "").lower().replace("-", "") == "utf8"  # if not, escape non-ASCII letters
    text = json.dumps(document, indent=2, ensure_ascii=not is_utf8)
    # Control characters can occur only inside strings, where JSON has an escape for each of them.
    click.echo(CONTROL_SEQUENCE_PATTERN.sub(lambda match: f"\\u{ord(match[0]):04x}", text), stream)


def print_result(as_json: bool, document: Any, text_output: Iterable[str] | Callable[[], object]) -> None:
    """Prints a result: `document` as JSON, or else `text_output`, which is lines of text or a function that prints."""
    if as_json:
        print_json(document)
    elif callable(text_output):
        text_output()
    else:
        for line in text_output:
            rich_console().print(line)


def rich_console(*, err: bool = False) -> EscapingConsole:
    """A console for results. It wraps lines only on a terminal."""
    from .rich_output import EscapingConsole

    return EscapingConsole(err)


def styled_text(text: object, style: str) -> Text:
    from rich.text import Text

    return Text(escape_for_terminal(text), style)


def align_columns(rows: Sequence[Sequence[str]]) -> list[str]:
    """The lines of a table whose cells are never cut short: the first column flush left, the others flush right."""
    return ["   ".join(cells).rstrip() for cells in pad_columns(rows, are_numbers=True)]


def format_shell_command(*args: object) -> str:
    """Returns `brownout ARGS`, quoted so that it can be pasted into a shell."""
    return shlex.join(["brownout", *map(str, args)])
