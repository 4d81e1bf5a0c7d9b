"""Appends each command for a gateway, with its time and answer, to the file that BROWNOUT_DEBUG_LOG names.

Brownout sends its own keys and passwords through a command's input, which is never logged. A rig file's commands may
hold others, so whatever looks like one is masked.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import cache

from ...util.terminal_escape import escape_for_terminal

LOG_VARIABLE = "BROWNOUT_DEBUG_LOG"
MAX_ARGUMENT_CHARACTERS, MAX_ANSWER_CHARACTERS = 400, 4000  # an argument may be a whole file
MASK = "***"
_WORD = (
    r"(?:pass(?:word|wd|phrase)?|pwd|secret|token|psk|(?:api|auth|access|local)[_-]?key|community|auth(?:orization)?)"
)
_OPTION = rf"(?:-[Pu]|--user|--pw|(?i:--?[\w-]{{0,20}}{_WORD}))"
_VALUE = r"""(?:"[^"]*"|'[^']*'|[^\s&'"]+)"""
_SECRET_PATTERNS = (  # the first group stays
    re.compile(r"(://[^/\s:@]*:)[^/\s]+(?=@)"),
    re.compile(rf"""({_WORD}["']?\s*[=:]\s*(?:(?:bearer|basic) )?){_VALUE}""", re.IGNORECASE),
    re.compile(rf"((?<!\S){_OPTION}[ =]|\bsnmp\w+ .*?-[cAX] |\bsshpass -p ?){_VALUE}"),
    re.compile(r"((?<!\S)-u[^\s:]+:)\S+"),
    re.compile(r"(PRIVATE KEY-----)[^-]+"),
)


def mask_secrets(text: str) -> str:
    for pattern in _SECRET_PATTERNS:
        text = pattern.sub(rf"\1{MASK}", text)
    return text


def _format_command(argv: Sequence[str]) -> str:
    secret_option = f"{_OPTION}|-[cAX]" if "snmp" in argv[0] else _OPTION
    secret_option += "|-p" if "sshpass" in argv[0] else ""
    return shlex.join(
        MASK
        if re.fullmatch(secret_option, previous) and argv[0] != "systemctl"
        else mask_secrets(argument)[:MAX_ARGUMENT_CHARACTERS]
        for previous, argument in zip(("", *argv), argv, strict=False)
    )


def log_command(gateway: str, argv: Sequence[str], outcome: str, answer: str = "") -> None:
    if not (path := os.environ.get(LOG_VARIABLE)):
        return
    now = datetime.now(UTC).isoformat(timespec="milliseconds")
    text = f"{now} {gateway} ({outcome}) $ {_format_command(argv)}\n{mask_secrets(answer)[:MAX_ANSWER_CHARACTERS]}"
    entry = "\n    ".join(map(escape_for_terminal, text.splitlines())) + "\n"
    try:
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600), "ab", buffering=0) as file:
            file.write(entry.encode(errors="replace"))
    except OSError as error:  # a fault must still be healed
        _warn_once(f"{LOG_VARIABLE}: {path}: {error.strerror}")


@cache
def _warn_once(text: str) -> None:
    sys.stderr.write(f"brownout: warning: {text}\n")
