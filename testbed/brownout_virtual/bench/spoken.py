"""Parses the command lines of stand-in tools as glibc's getopt does, with its messages, and encodes their replies.

Must not know about any particular tool.
"""

from __future__ import annotations

import getopt
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

MESSAGES = (  # the end of Python's getopt message -> glibc's messages for a short and a long option
    (" requires argument", "option requires an argument -- '{0}'", "option '--{0}' requires an argument"),
    (" must not have an argument", "", "option '--{0}' doesn't allow an argument"),
    (" not recognized", "invalid option -- '{0}'", "unrecognized option '--{0}'"),
)


@dataclass(frozen=True)
class Said:
    """A tool's exit code and output, and what it does afterwards.

    holds: the pins (chip and numbers) that it holds while it keeps running.
    stays: whether it stays in the foreground; otherwise it detaches and its caller continues.
    splits: whether it has split its arguments at `=` in place, so that `ps` shows `17 1` for `17=1`.
    """

    code: int = 0
    out: str = ""
    err: str = ""
    holds: tuple[str, tuple[int, ...]] | None = None
    stays: bool = False
    splits: bool = False


def to_wire(said: Said) -> bytes:
    """Encodes a reply for tool.pl."""
    out, err = (text.encode(errors="surrogateescape") for text in (said.out, said.err))
    then = "exits" if said.holds is None else "stays" if said.stays else "splits" if said.splits else "detaches"
    return f"{said.code} {len(out)} {len(err)} {then}\n".encode() + out + err


@dataclass(frozen=True)
class Enumeration:
    """Reports whether a board's device is on the USB bus."""

    present: Callable[[str], bool]


class Refused(Exception):
    """A rejected command line. The text is the tool's error message."""


def read_options(
    tool: str, words: Sequence[str], letters: str, names: dict[str, str], *, mixed: bool = True
) -> tuple[dict[str, str], list[str]]:
    """Returns (letter -> value, other arguments). names: long option, with `=` if it takes a value -> letter.

    mixed: options may follow other arguments.
    """
    try:
        read = getopt.gnu_getopt if mixed else getopt.getopt
        pairs, rest = read(list(words), letters, list(names))
    except getopt.GetoptError as error:
        name = error.opt or ""
        if error.msg.endswith("recognized"):  # glibc quotes the whole argument
            name = next((word[2:] for word in words if name[1:] and word.startswith(f"--{name}")), name)
        for ending, short, long in MESSAGES:
            if error.msg.endswith(ending):
                raise Refused(f"{tool}: {(short if len(name) == 1 else long).format(name)}\n") from None
        raise Refused(f"{tool}: option '--{name}' is ambiguous\n") from None
    long_names = {f"--{name.rstrip('=')}": letter for name, letter in names.items()}
    return {long_names.get(option, option[1:]): value for option, value in pairs}, rest


def help_of(tool: str, options: Iterable[str]) -> str:
    """Returns a help text of our own, not the real tool's."""
    return f"{tool} of a practice bench. It takes:\n" + "".join(f"{one.replace('=', ' VALUE')}\n" for one in options)
