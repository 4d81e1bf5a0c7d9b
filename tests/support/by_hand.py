"""Commands by hand with a home of their own, in this process: starting Python anew takes longer than most of them."""

from __future__ import annotations

import contextlib
import io
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest import mock

from brownout.cli import main

BROWNOUT = [sys.executable, "-c", "import sys; from brownout.cli import main; sys.exit(main())"]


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


def document_of(folder: Path, *words: str, codes: tuple[int, ...] = (0, 1, 3)) -> Any:
    """What `brownout WORDS --json` prints in that folder. codes: the exit codes that are allowed."""
    done = here(*words, "--json", folder=folder)
    assert done.returncode in codes, done.stderr
    return json.loads(done.stdout)


class Shell:
    """flashed: what the first flash of its lab's boards said."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.flashed: list[dict[str, Any]] = []
        self.own = {"XDG_STATE_HOME": str(home / "state")}
        self.environment = {**os.environ, **self.own}

    def run(self, *words: str, code: int = 0, given: str | None = None) -> subprocess.CompletedProcess[str]:
        """given: what is typed, to a console."""
        outlives = words[:2] == ("lab", "up")
        if given is None and not outlives and (words[0] != "console" or "--exec" in words):
            result = here(*words, folder=self.home, **self.own)
        else:
            result = subprocess.run(
                [*BROWNOUT, *words], env=self.environment, cwd=self.home, input=given or "", capture_output=True,
                text=True, timeout=120, check=False,
            )  # fmt: skip
        assert "Traceback" not in result.stderr or "<stdin>" in result.stderr, result.stderr
        assert result.returncode == code, result.stderr + result.stdout
        return result

    def document(self, *words: str, code: int = 0) -> Any:
        return json.loads(self.run(*words, "--json", code=code).stdout)
