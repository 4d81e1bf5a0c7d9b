"""Gets a command past a gateway's login shell, through which sshd runs everything.

That shell may be tcsh or fish, and its start-up files may print. So it only starts `sh`, which prints a marker on both
outputs and then runs our line. What comes before the marker is the shell's greeting. Must not know how a line is sent.
"""

from __future__ import annotations

import re

MARKER = "\x02brownout begins\x02"
# Between single quotes, fish still reads backslashes, and csh reads `!` and refuses line breaks.
_UNSAFE_PATTERN = re.compile(r"['\\!\x00-\x1f\x7f]")
_WORD_PATTERN = re.compile(r"(?:\\0...|.){1,200}", re.DOTALL)  # BSD's csh refuses long words


def wrap_for_login_shell(line: str) -> str:
    """Returns a command that all usual shells read alike, and that runs this POSIX line after the marker."""
    script = f'printf "{MARKER}" >&2; printf "{MARKER}"; {line}'
    escaped = _UNSAFE_PATTERN.sub(lambda match: f"\\0{ord(match[0]):03o}", script)
    words = " ".join(f"'{word}'" for word in _WORD_PATTERN.findall(escaped))
    return f"""exec sh -c 'eval "$(printf %b "$@")"' sh {words}"""


def drop_greeting(output: str) -> str:
    """An output without a marker stays whole: the line was not run, and the shell may have said why."""
    return output.split(MARKER, 1)[-1]
