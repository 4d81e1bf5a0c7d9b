"""Reads the examples from the manual's pages, and runs their commands."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

CODE_BLOCK_PATTERN = re.compile(r"^```([a-z]+)(?: ([^\n]*))?\n(.*?)^```$", re.MULTILINE | re.DOTALL)
FINDS_TAG = "finds"


def read_page(page: Path) -> str:
    return page.read_text(encoding="utf-8")


def code_blocks(page: Path, language: str) -> list[tuple[str, str]]:
    """(what follows the language, text) of each block of that language."""
    return [
        (tag, text)
        for block_language, tag, text in CODE_BLOCK_PATTERN.findall(read_page(page))
        if block_language == language
    ]


def split_shell_commands(text: str) -> Iterator[list[str]]:
    """The words of each simple command of a shell's text, without what stands before its name."""
    for line in text.replace("\\\n", " ").splitlines():
        lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        command: list[str] = []
        for token in [*lexer, ";"]:
            if set(token) <= set("();<>|&"):
                if command:
                    yield command
                command = []
            elif command or not (token in ("sudo", "do") or re.match(r"[A-Z_]+=", token)):
                command.append(token)


# This limit only ends what hangs. The commands take minutes of processor time, and share it with all other tests.
COMMANDS_TIMEOUT_S = 1800

# One process carries out all of them, since each would take longer to start than to run. It prints a line for each.
COMMAND_RUNNER_SCRIPT = """
import glob, json, sys, time
from contextlib import redirect_stderr, redirect_stdout
from io import BytesIO, TextIOWrapper
from brownout.cli import main

for words in json.load(sys.stdin):
    found = [path for word in words for path in (sorted(glob.glob(word)) or [word])]
    said, began = TextIOWrapper(BytesIO(), "utf-8"), time.process_time()
    if found[1] in ("explore", "sweep") and "--jobs" not in found:
        # More processes find the same, and each takes long to start.
        found += ["--jobs", "1"]
    with redirect_stdout(said), redirect_stderr(said):
        code = main(found[1:])
        said.flush()
    text = said.buffer.getvalue().decode()
    print(json.dumps([code, text[-6000:], time.process_time() - began]), flush=True)
"""


def example_files(page: Path) -> dict[str, str]:
    """The files that a page shows: name -> text."""
    return {
        tag.removeprefix("file="): text
        for _language, tag, text in CODE_BLOCK_PATTERN.findall(read_page(page))
        if "file=" in tag
    }


def run_commands(commands: list[list[str]], folder: Path) -> list[tuple[int, str, float]]:
    """Returns the exit code, the output and the CPU seconds of each `brownout` command."""
    result = subprocess.run(
        [sys.executable, "-c", COMMAND_RUNNER_SCRIPT],
        input=json.dumps(commands),
        cwd=folder,
        capture_output=True,
        text=True,
        check=False,
        timeout=COMMANDS_TIMEOUT_S,
    )
    assert result.returncode == 0, result.stderr
    return [tuple(json.loads(line)) for line in result.stdout.splitlines()]
