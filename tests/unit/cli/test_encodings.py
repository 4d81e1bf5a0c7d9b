"""Text is UTF-8 whatever the locale is: no file and no other program's words are left to what the machine prefers."""

from __future__ import annotations

import ast
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.history.folder import load_history

pytestmark = pytest.mark.rest

MICROPYTHON_DIRS = (  # knows nothing else
    "testbed/brownout_virtual/rom",
    "host/brownout/subjects/bundled/application_bugs",
    "host/brownout/subjects/bundled/examples",
    "host/brownout/subjects/bundled/outages",
)
# modules whose `open` is of bytes, or of no file
NON_TEXT_OPEN_MODULES = {"os", "gzip", "tarfile", "zipfile", "webbrowser"}


def lines_without_encoding(source: str) -> list[int]:
    """The lines where text is read or written without an encoding."""
    nodes = list(ast.walk(ast.parse(source)))
    context_manager_ids = {id(item.context_expr) for node in nodes if isinstance(node, ast.With) for item in node.items}
    return [
        node.lineno
        for node in nodes
        if isinstance(node, ast.Call)
        and not any(keyword.arg == "encoding" for keyword in node.keywords)
        and _is_text_io_call(node, id(node) in context_manager_ids)
    ]


def _is_text_io_call(call: ast.Call, is_context_manager: bool) -> bool:
    keywords = {keyword.arg: keyword.value for keyword in call.keywords}
    text = keywords.get("text") or keywords.get("universal_newlines")
    if isinstance(text, ast.Constant) and text.value is True:
        return True
    function = call.func
    if isinstance(function, ast.Name):
        return function.id == "open" and _is_text_mode(call, 1, "r")
    if not isinstance(function, ast.Attribute):
        return False
    owner = function.value.id if isinstance(function.value, ast.Name) else ""
    if function.attr == "read_text":
        return not call.args
    if function.attr == "write_text":
        return len(call.args) == 1
    if function.attr == "fdopen":
        return _is_text_mode(call, 1, "r")
    if function.attr in ("NamedTemporaryFile", "TemporaryFile"):
        return _is_text_mode(call, 0, "w+b")
    return (
        function.attr == "open"
        and owner not in NON_TEXT_OPEN_MODULES
        and _is_text_mode(call, 0, "r" if is_context_manager else "b")
    )


def _is_text_mode(call: ast.Call, position: int, default_mode: str) -> bool:
    """Whether a file is opened as text; a mode that is worked out counts as one of bytes."""
    mode_arguments = [keyword.value for keyword in call.keywords if keyword.arg == "mode"] + call.args[
        position : position + 1
    ]
    if not mode_arguments:
        return "b" not in default_mode
    mode = mode_arguments[0].value if isinstance(mode_arguments[0], ast.Constant) else "b"
    return isinstance(mode, str) and set(mode) <= set("rwaxt+")


@pytest.mark.parametrize(
    ("line", "is_flagged"),
    [
        ("open('x')", True),
        ("open('x', 'wb')", False),
        ("path.open('a', buffering=1)", True),
        ("path.open('w', encoding='utf-8')", False),
        ("with path.open() as file: pass", True),
        ("port.open()", False),
        ("os.open('x', 1)", False),
        ("path.read_text()", True),
        ("path.write_text(text)", True),
        ("path.write_text(text, 'utf-8')", False),
        ("subprocess.run(['x'], text=True)", True),
        ("subprocess.run(['x'], text=True, encoding='utf-8')", False),
        ("os.fdopen(3, 'w')", True),
    ],
)
def test_scanner_detects_missing_encoding(line: str, is_flagged: bool) -> None:
    assert bool(lines_without_encoding(line)) is is_flagged


# a file without such a word has no text
TEXT_IO_PATTERN = re.compile(r"open|_text\b|text=|universal_newlines|TemporaryFile")


def test_all_text_io_specifies_encoding(root: Path) -> None:
    offenders = [
        f"{path.relative_to(root)}:{line}"
        for folder in ("host", "testbed", "tools")
        for path in sorted((root / folder).rglob("*.py"))
        if not path.relative_to(root).as_posix().startswith(MICROPYTHON_DIRS)
        if TEXT_IO_PATTERN.search(source := path.read_text(encoding="utf-8"))
        for line in lines_without_encoding(source)
    ]
    assert offenders == []


CAMPAIGN = """
[campaign]
name = "mini"
description = "Stromausfall für b2 日本"
duration_s = 4.0
voters = 3

[[operation]]
at_s = 1.0
operation = "put"
key = "日本"
value = "grün"
"""


# All commands in one process, since each would take longer to start than to run.
COMMANDS_SCRIPT = """
import pathlib, sys
from brownout.cli import main

def brownout(*words):
    assert main(list(map(str, words))) in (0, 3), words
    print(end="\\0", flush=True)

brownout("run", "campaign.toml", "--rig", "sim", "--seed", "1", "--json", "--out", sys.argv[1])
(run,) = pathlib.Path(sys.argv[1]).iterdir()
brownout("check", run, "--json")
brownout("export", run, "--format", "csv", "--out", "run.csv")
brownout("campaign", "show", "campaign.toml")
"""


def test_commands_work_in_ascii_locale(tmp_path: Path) -> None:
    (tmp_path / "campaign.toml").write_text(CAMPAIGN, encoding="utf-8")
    ascii_locale = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    argv = [sys.executable, "-c", COMMANDS_SCRIPT, "grün"]
    environment = {**os.environ, **ascii_locale}
    process = subprocess.run(argv, env=environment, cwd=tmp_path, capture_output=True, timeout=120, check=False)
    assert process.returncode == 0, process.stderr.decode()
    run_output, check_output, _export_output, show_output, _end = process.stdout.split(b"\0")
    assert json.loads(check_output)["checks"] == json.loads(run_output)["checks"]
    (run,) = (tmp_path / "grün").iterdir()
    operation = load_history(run).operations[0]
    assert (operation.key, operation.value) == ("日本", "grün")
    assert "日本" in (tmp_path / "run.csv").read_text(encoding="utf-8")
    assert rb"Stromausfall f\xfcr b2 \u65e5\u672c" in show_output


@pytest.mark.parametrize(("field", "max_bytes"), [("key", 32), ("value", 64), ("expected", 64)])
def test_limits_of_operation_count_bytes(tmp_path, capsys, field, max_bytes):
    def run_with(text):
        fields = "".join(f'{name} = "{value}"\n' for name, value in {"key": "k", field: text}.items())
        path = tmp_path / "campaign.toml"
        path.write_text(CAMPAIGN.partition('"put"')[0] + '"cas"\n' + fields, encoding="utf-8")
        return main(["run", str(path), "--rig", "sim", "--seed", "1", "--out", str(tmp_path / "runs")])

    longest = "😀" * (max_bytes // 4)
    assert run_with(longest + "x") == 2
    assert f"has {max_bytes + 1} bytes" in " ".join(capsys.readouterr().err.split())
    run_with(longest)
    (run,) = (tmp_path / "runs").iterdir()
    assert getattr(load_history(run).operations[0], field) == longest
