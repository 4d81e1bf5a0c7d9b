"""Lays out the last screen of a command: lines with labels, commands that can be pasted, and whether it is folded."""

from __future__ import annotations

import re
import sys
import textwrap
from collections.abc import Sequence

import click

from ..util.terminal_escape import escape_for_terminal
from .common import ALL_CHECKS_META_KEY, PLAIN_META_KEY
from .printing import rich_console, styled_text

Line = tuple[str, str]  # text, style

SCREEN_LINES = 23  # of 24; the shell's prompt takes the last
LABEL_WIDTH = 10


class Layout:
    """Breaks text into lines that fit the terminal. width: None keeps each text on one line, for grep."""

    def __init__(self, width: int | None) -> None:
        self.width = width

    def wrap(self, head: str, text: str, style: str = "", max_lines: int | None = None) -> list[Line]:
        """The text after `head`, with further lines indented as far."""
        head, text = (escape_for_terminal(part.replace("\n", " ")) for part in (head, text))
        if self.width is None:
            return [(head + text, style)]
        indent = " " * (len(head) if 2 * len(head) < self.width else 2)
        lines = textwrap.wrap(
            text,
            max(self.width, len(head) + LABEL_WIDTH),
            initial_indent=head,
            subsequent_indent=indent,
            break_on_hyphens=False,
            max_lines=max_lines,
            placeholder=" …",
        )
        return [(line, style) for line in lines]

    def label(self, label: str, text: str, style: str = "", max_lines: int | None = None) -> list[Line]:
        return self.wrap(f"{label:{LABEL_WIDTH - 1}} ", text, style, max_lines)

    def command(self, label: str, command: str) -> list[Line]:
        """A command that can be pasted: it is broken only between arguments, and with a backslash."""
        # An option stays with its value, and a quoted argument stays whole.
        word = r"""(?:'[^']*'|"[^"]*"|[^\s'"])+"""
        first, *others = re.findall(rf"(?:--[\w-]+ (?!--))?{word}", command)
        lines = [f"{label:{LABEL_WIDTH - 1}} {first}"]
        for index, part in enumerate(others, start=1):
            needed = len(lines[-1]) + len(part) + (1 if index == len(others) else 3)
            if self.width is None or needed <= self.width:
                lines[-1] += f" {part}"
            else:
                lines[-1] += " \\"
                lines.append(f"{'':{max(0, min(LABEL_WIDTH + 2, self.width - len(part) - 2))}}{part}")
        return [(line, "") for line in lines]


def create_layout() -> Layout:
    return Layout(rich_console().width if sys.stdout.isatty() else None)


def is_screen_folded() -> bool:
    """Whether a person reads the output, and has not asked for all of it. Scripts get every line."""
    context = click.get_current_context(silent=True)
    options = context.meta if context else {}
    return sys.stdout.isatty() and not (options.get(PLAIN_META_KEY) or options.get(ALL_CHECKS_META_KEY))


def wants_all_checks() -> bool:
    context = click.get_current_context(silent=True)
    return bool(context and context.meta.get(ALL_CHECKS_META_KEY))


def print_lines(lines: Sequence[Line]) -> None:
    console = rich_console()
    for text, style in lines:
        console.print(styled_text(text, style), soft_wrap=True)
