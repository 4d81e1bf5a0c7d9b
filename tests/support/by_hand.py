"""Runs `brownout` commands in tests, in this process where possible: starting Python takes longer than most of them."""

from __future__ import annotations

import contextlib
import io
import json
import os
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any
from unittest import mock

from brownout.cli import main

BROWNOUT = [sys.executable, "-m", "brownout"]
WITHIN_S = 120.0


def here(*words: str, folder: Path | None = None, **environment: str) -> subprocess.CompletedProcess[str]:
    """`brownout WORDS`, in that folder."""
    said = [io.TextIOWrapper(io.BytesIO(), "utf-8", write_through=True) for _ in range(2)]  # paths come as bytes
    with (
        mock.patch.dict(os.environ, environment),
        contextlib.chdir(folder or Path()),
        contextlib.redirect_stdout(said[0]),
        contextlib.redirect_stderr(said[1]),
    ):
        code = main(list(words))
    out, err = (stream.buffer.getvalue().decode("utf-8", "surrogateescape") for stream in said)
    return subprocess.CompletedProcess(words, code, out, err)


def brownout(
    *words: str, code: int | None = None, folder: Path | None = None, given: str | None = None, **environment: str
) -> subprocess.CompletedProcess[str]:
    """Runs a command, in this process where it can. It must print no traceback, and exit with `code` if that is given.

    given: what is typed at a console.
    """
    outlives = words[:2] == ("lab", "up")
    reads_keys = given is not None or (words[0] == "console" and "--exec" not in words)
    gets_signals = threading.current_thread() is threading.main_thread()
    if gets_signals and not outlives and not reads_keys:
        done = here(*words, folder=folder, **environment)
    else:
        done = subprocess.run(
            [*BROWNOUT, *words], env={**os.environ, **environment}, cwd=folder, input=given or "", capture_output=True,
            text=True, timeout=WITHIN_S, check=False,
        )  # fmt: skip
    assert "Traceback" not in done.stderr or "<stdin>" in done.stderr, done.stderr
    assert code in (None, done.returncode), done.stderr + done.stdout
    return done


def document_of(folder: Path, *words: str, codes: tuple[int, ...] = (0, 1, 3)) -> Any:
    """What `brownout WORDS --json` prints in that folder. codes: the exit codes that are allowed."""
    done = here(*words, "--json", folder=folder)
    assert done.returncode in codes, done.stderr
    return json.loads(done.stdout)


class Shell:
    """Runs commands with `home` as working and state directory. flashed: the result of the lab's first flash."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.flashed: list[dict[str, Any]] = []
        self.own = {"XDG_STATE_HOME": str(home / "state")}
        self.environment = {**os.environ, **self.own}

    def run(self, *words: str, code: int = 0, given: str | None = None) -> subprocess.CompletedProcess[str]:
        return brownout(*words, code=code, folder=self.home, given=given, **self.own)

    def document(self, *words: str, code: int = 0) -> Any:
        return json.loads(self.run(*words, "--json", code=code).stdout)
