"""Errors whose messages are meant for the user: either the rig failed, or the input cannot be used."""

from __future__ import annotations

import errno
import os
import re
import shlex
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

SITES = "lib/python*/site-packages"  # below an environment's prefix


class RigError(Exception):
    """The rig failed (exit code 4), for example with a missing or busy port, or a gateway that refuses a command.

    The message says what to try next. `definite` is True if the action certainly did not happen, False if it may have.
    """

    def __init__(self, message: str, *, definite: bool = True) -> None:
        super().__init__(message)
        self.definite = definite


class ToolFailed(RigError):
    """A program on a gateway exited with an error. stdout: its output, which may still be complete."""

    def __init__(self, message: str, stdout: str) -> None:
        super().__init__(message, definite=False)
        self.stdout = stdout


class Unheard(RigError):
    """A command could not be sent to a board because its port is closed, as it is while the board is off."""


class Terminated(KeyboardInterrupt):
    """Raised on SIGTERM. Like Ctrl-C, but the sender is waiting for the process to exit, and may not wait long."""


class UsageError(Exception):
    """The user's input cannot be used (exit code 2). The message names the file, the key and the allowed values."""


class Unhealed(RigError):
    """Healing failed. left: maps each unhealed item to its error. again: the command to run after fixing the cause."""

    def __init__(self, left: Mapping[str, RigError], again: str = "", sentence: str = "") -> None:
        whys: dict[str, list[str]] = {}
        for what, why in left.items():
            whys.setdefault(str(why), []).append(what)
        said = "; ".join(f"{', '.join(names)} ({why})" for why, names in whys.items())
        super().__init__(sentence or f"not healed: {said}. Fix that, then run: {again}", definite=False)


def both(error: RigError, left: RigError) -> str:
    """Joins the message of an error and that of the failed cleanup after it."""
    said = str(error)
    return f"{said}{'' if said.endswith(('.', '?', '!')) else '.'} {left}"


Result = TypeVar("Result")


def each(actions: Iterable[Callable[[], Result]]) -> list[Result]:
    """Runs all actions and returns their results. If any fail, raises one RigError that lists every failure."""
    results, failures = [], []
    for action in actions:
        try:
            results.append(action())
        except RigError as error:
            failures.append(error)
    if failures:
        said = dict.fromkeys(map(str, failures))  # an unreachable gateway gives the same error for each action
        raise RigError("; ".join(said), definite=False) from failures[0]
    return results


ROOM = "free some space there, or choose another folder"


ELSEWHERE = "choose a writable folder"


ANSWERS = {
    errno.ENOSPC: ROOM,
    errno.EDQUOT: ROOM,
    errno.EFBIG: ROOM,
    errno.EROFS: ELSEWHERE,
    errno.EACCES: ELSEWHERE,
    errno.EPERM: ELSEWHERE,
    errno.ENAMETOOLONG: "choose a shorter name",
    errno.EISDIR: "a folder exists where a file is needed; remove it",
}


def refusal(error: Exception, place: object) -> str | None:
    """Returns a message with advice for a disk error, or None for other errors. place: used if it names no file."""
    if isinstance(error, OSError):
        number = error.errno
    else:  # DuckDB raises its own exceptions, which quote the operating system's message
        number = next((number for number in ANSWERS if os.strerror(number) in str(error)), None)
    if number not in ANSWERS:
        return None
    return f"{getattr(error, 'filename', None) or place}: {os.strerror(number)}; {ANSWERS[number]}"


def place_for(path: Path) -> Path:
    """Raises UsageError if the file cannot be written, so that a command fails before minutes of work, not after."""
    if not path.parent.is_dir() or path.is_dir():
        raise UsageError(f"--out {path}: must name a file in an existing folder")
    written = [path.parent, path] if path.is_file() else [path if path.exists() else path.parent]
    if not all(os.access(place, os.W_OK) for place in written):  # replacing a file also writes to its folder
        raise UsageError(f"--out {path}: not writable; {ELSEWHERE}")
    return path


def to_install(extra: str, prefix: Path | None = None) -> str:
    """Returns the command that installs an extra. prefix: the environment to install into, if not the current one."""
    prefix = prefix or Path(sys.prefix)
    folder, wanted = shlex.quote(str(prefix)), f"'brownout[{extra}]'"
    if (prefix / "uv-receipt.toml").exists():
        return f"uv tool install {_requirement(extra, prefix)}"
    if prefix.parent.name.startswith(("archive-v", "environments-v")):  # uv's cache, which must not be changed
        return f"uvx --from {_requirement(extra, prefix)} brownout ..."
    if (prefix / "pipx_metadata.json").exists():
        if prefix.parent.name == "venvs":
            return f"pipx runpip {shlex.quote(prefix.name)} install {wanted}"
        return f"pipx run --spec {_requirement(extra, prefix)} brownout ..."
    with suppress(OSError):
        if "\nuv = " in (prefix / "pyvenv.cfg").read_text(encoding="utf-8") and not (prefix / "bin" / "pip").exists():
            return f"uv pip install --python {folder} {wanted}"
    return f"{shlex.quote(sys.executable)} -m pip install {wanted}"


def _requirement(extra: str, prefix: Path) -> str:
    """Returns a requirement for tools that create a new environment: the same source, current extras, plus `extra`."""
    import json
    from importlib.metadata import distributions

    there = {one.name.lower().replace("_", "-"): one for one in distributions(path=[*map(str, prefix.glob(SITES))])}
    if (ours := there.get("brownout")) is None:
        return f"'brownout[{extra}]'"
    needs = re.findall(r"^([\w.-]+).*extra == .([\w-]+)", "\n".join(ours.requires or ()), re.MULTILINE)
    lacking = {name for package, name in needs if package.lower().replace("_", "-") not in there}
    extras = ",".join(sorted({name for _, name in needs} - lacking | {extra}))
    origin = json.loads(ours.read_text("direct_url.json") or "{}")
    url = origin.get("url", "")
    if vcs := origin.get("vcs_info"):
        url = f"{vcs['vcs']}+{url}" + (f"@{vcs['requested_revision']}" if "requested_revision" in vcs else "")
    return shlex.quote(f"brownout[{extras}]" + (f" @ {url}" if url else ""))
