"""Reads ~/.ssh/config with paramiko's parser, on a machine that has no `ssh` to ask. It knows less than ssh does."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from pathlib import Path

import paramiko

MAX_INCLUDE_DEPTH = 16  # as in OpenSSH
_KEYWORD_PATTERN = re.compile(r"\s*(\w+)(?:\s*=\s*|\s+)(.*)")


def read_options(path: Path, host: str, given_lines: Sequence[str]) -> dict[str, list[str]]:
    """Keyword -> its values for this host, as `ssh -G` prints them. Raises ValueError if the file cannot be read."""
    if not path.is_file():
        return {}
    try:
        options = paramiko.SSHConfig.from_text("\n".join([*given_lines, *_read_lines(path)])).lookup(host)
    except (OSError, paramiko.SSHException) as error:
        raise ValueError(f"{error}; Brownout reads it as ssh does once ssh is installed") from error
    # Of these two, the one that comes first in the file counts.
    for keyword in [keyword for keyword in options if keyword in ("proxyjump", "proxycommand")][1:]:
        del options[keyword]
    return {keyword: value if isinstance(value, list) else [value] for keyword, value in options.items() if value}


def _read_lines(path: Path, depth: int = 0) -> list[str]:
    """The lines of a configuration, with those of the files that it includes, which paramiko would skip."""
    if depth > MAX_INCLUDE_DEPTH:
        raise ValueError("its files include each other")
    lines, section = [], "Host *"
    for line in path.read_text(encoding="utf-8", errors="replace").splitlines():
        match = _KEYWORD_PATTERN.fullmatch(line)
        keyword = match[1].lower() if match else ""
        if keyword != "proxycommand":  # paramiko would take a trailing comment for a part of the value
            line = re.sub(r'\s+#[^"]*$', "", line)
        if keyword in ("host", "match"):
            section = line
        if match is None or keyword != "include":
            lines.append(line)
            continue
        for pattern in shlex.split(match[2], comments=True):
            absolute = Path("~/.ssh").expanduser() / Path(pattern).expanduser()
            for included in sorted(Path(absolute.anchor).glob(str(absolute.relative_to(absolute.anchor)))):
                lines += [*_read_lines(included, depth + 1), section] if included.is_file() else []
    return lines
