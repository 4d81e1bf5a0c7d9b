"""Puts a chip's error numbers into a project's source, as that chip's compiler would.

MicroPython replaces `errno.ETIMEDOUT` by a number while it compiles, without looking at the module `errno`. The unix
port would put in Linux's number, whatever rom/lib/stock/errors.py says.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

# Comments and strings are matched only so that they are passed over.
COMMENT_STRING_OR_CONSTANT = re.compile(
    rb"""\#[^\n]*
    | (?P<quotes>\"\"\"|'''|"|') (?:\\.|[^\\])*? (?P=quotes)
    | (?<![\w.]) errno \s*\.\s* (?P<name>E[A-Z]+)\b""",
    re.VERBOSE | re.DOTALL,
)


def fold_error_constants(
    files: Mapping[str, bytes], numbers: Mapping[str, int], missing: Collection[str] = ()
) -> dict[str, bytes]:
    """numbers: those of the chip that the interpreter may not have, by name. missing: the names that the chip lacks.

    Each file keeps its lines, and its size unless it has a missing name.
    """

    def fold(found: re.Match[bytes]) -> bytes:
        name = (found["name"] or b"").decode()
        if name in missing:  # the compiler does not see through this, so the module is asked when the line runs
            return found[0].replace(b"errno", b"(errno or 0)", 1)
        number = numbers.get(name)
        if number is None:
            return found[0]
        return (b"%d" % number + b"\n" * found[0].count(b"\n")).ljust(len(found[0]))

    folded = dict(files)
    for name, source in files.items():
        if name.endswith(".py") and b"errno" in source:
            folded[name] = COMMENT_STRING_OR_CONSTANT.sub(fold, source)
    return folded
