"""What people wrote is printed as it stands, and does nothing on a terminal: in every command, held by its source."""

from __future__ import annotations

import ast
import json
import os
import pty
import re
import subprocess
import sys
from pathlib import Path

import pytest
from bench_files import MINIMAL_BENCH_RIG
from brownout.cli import main
from brownout.cli.printing import echo_line, print_json, rich_console, styled_text
from brownout.cli.progress import LiveProgress
from brownout.util.terminal_escape import escape_for_terminal
from hypothesis import given
from hypothesis import strategies as st

CLI_DIR = Path(__file__).parents[3] / "host" / "brownout" / "cli"
MARKUP = "[b1] [red]x[/] [/nope] :bug:"
SET_TITLE, CLEAR_SCREEN, BIDI_OVERRIDE = "\x1b]0;owned\x07", "\x1b[2J\x9b1m\r", "\u202eexe"
HOSTILE_TEXT = f"{MARKUP} {SET_TITLE}{CLEAR_SCREEN}{BIDI_OVERRIDE}"
CONTROL_CHARACTERS = re.compile("[\0-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


@pytest.fixture
def hostile_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Files and folders whose names and texts are hostile."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    folder = tmp_path / HOSTILE_TEXT.replace("/", "")
    folder.mkdir()
    text = json.dumps(HOSTILE_TEXT)  # whose escapes are TOML's, too
    campaign = f'[campaign]\nname = "x"\ndescription = {text}\nduration_s = 2\nvoters = 3\n'
    (folder / "c.toml").write_text(f"{campaign}[[fault]]\nkind = 'cut'\nat_s = 0.5\nfor_s = 0.2\n")
    (folder / "wrong.toml").write_text(f"{campaign}[[fault]]\nkind = {text}\n")
    (folder / "rig.toml").write_text(
        MINIMAL_BENCH_RIG.replace('rung = "bench"', f'rung = "bench"\ndescription = {text}')
    )
    return folder


@pytest.mark.rest
def test_every_command_escapes_hostile_text(hostile_dir: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def run_cli(*argv: object, code: int = 0) -> str:
        assert main([str(arg) for arg in argv]) == code, f"{argv}: {capsys.readouterr().err}"
        captured = capsys.readouterr()
        for text in (captured.out, captured.err):
            assert not CONTROL_CHARACTERS.search(text), f"{argv} prints {CONTROL_CHARACTERS.search(text)!r}"
        return captured.out + captured.err

    campaign, rig = hostile_dir / "c.toml", hostile_dir / "rig.toml"
    escaped_path = escape_for_terminal(hostile_dir)
    assert f"  {escape_for_terminal(HOSTILE_TEXT)}\n" in run_cli("campaign", "show", campaign)
    assert json.loads(run_cli("campaign", "show", campaign, "--json"))["description"] == HOSTILE_TEXT
    assert escaped_path in run_cli("campaign", "show", hostile_dir / "none.toml", code=2)
    assert MARKUP.split(":")[0] in run_cli("campaign", "show", hostile_dir / "wrong.toml", code=2)
    assert escaped_path in run_cli("run", campaign, "--rig", "sim", "--seed", "1", "--out", hostile_dir)
    (run,) = hostile_dir.glob("*-x-1")
    for command in ("check", "heal"):
        run_cli(command, run)
    assert main(["report", str(run)]) == 0
    assert capsys.readouterr().out == f"{run / 'report.html'}\n"  # for scripts: no terminal is there
    run_cli("watch", run, "--once")
    run_cli("report", run, "--format", "md")
    run_cli("compare", run, run, "--by", HOSTILE_TEXT, code=2)
    assert escaped_path in run_cli("rig", "show", rig)
    run_cli("rig", "doctor", rig, code=4)
    assert escape_for_terminal(HOSTILE_TEXT) in run_cli("rig", "lock", rig, "--purpose", HOSTILE_TEXT)
    assert escape_for_terminal(HOSTILE_TEXT) in run_cli("rig", "who", rig)
    assert escape_for_terminal(HOSTILE_TEXT) in run_cli("rig", "lock", rig, code=4)
    run_cli("rig", "unlock", rig)
    run_cli("rig", "set-aside", "b7", "--why", HOSTILE_TEXT, "--rig", rig)
    run_cli("run", "blackout", "--rig", rig, code=2)
    run_cli("new", "protocol", "worded", "--out", hostile_dir / "worded")
    run_cli("lab", "status", "--directory", hostile_dir)
    for bad_argv in (
        ["run", HOSTILE_TEXT],
        ["rn" + HOSTILE_TEXT],
        ["run", "x", HOSTILE_TEXT],
        ["run", f"--{HOSTILE_TEXT}"],
        ["flash", "--rig", HOSTILE_TEXT],
    ):
        run_cli(*bad_argv, code=2)


@pytest.mark.long
def test_terminal_gets_colours_but_no_injected_codes(hostile_dir: Path) -> None:
    program = "import sys; from brownout.cli import main; sys.exit(main(sys.argv[1:]))"
    argv = [sys.executable, "-c", program, "run", str(hostile_dir / "c.toml"), "--rig", "sim", "--seed", "1"]
    argv.append("--all-checks")
    master_fd, slave_fd = pty.openpty()
    environment = {**os.environ, "TERM": "xterm-256color", "COLUMNS": "200"}
    with subprocess.Popen(argv, stdout=slave_fd, stderr=slave_fd, stdin=slave_fd, env=environment):
        os.close(slave_fd)
        output = b""
        while chunk := _read_terminal(master_fd):
            output += chunk
    os.close(master_fd)
    assert b"\x1b[32mvalid" in output and b"VALID" in output
    for hostile in (SET_TITLE, "\x1b[2J", "\x9b1m", BIDI_OVERRIDE):
        assert hostile.encode() not in output
    assert b"run again" in output and b"[red]x[]" in output


def _read_terminal(master_fd: int) -> bytes:
    try:
        return os.read(master_fd, 65536)
    except OSError:  # its other end is closed
        return b""


@given(st.text(st.characters(exclude_characters="\t")))  # which becomes spaces
def test_arbitrary_text_prints_without_control_characters(text: str) -> None:
    assert not CONTROL_CHARACTERS.search(escape_for_terminal(text))
    assert escape_for_terminal(escape_for_terminal(text)) == escape_for_terminal(text)
    console = rich_console()
    with console.capture() as captured:
        console.print(text)
        console.print(styled_text(text, "red"))
    printed = captured.get()
    assert not CONTROL_CHARACTERS.search(printed)
    assert printed.count(escape_for_terminal(text).split("\n")[0]) >= 2


@pytest.mark.parametrize(
    "text",
    [
        "##[error]no site",
        "a ##vso[task.complete]",
        "##teamcity[x]",
        "::error::no site",
        "  ::add-mask file=a,line=1::x",
    ],
)
def test_ci_runner_commands_are_neutralised(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Neither alone on a line nor in a document."""
    echo_line(f"b1 said:\n{text}")
    print_json({"said": text})
    printed = capsys.readouterr().out
    assert not re.search(r"##\w*\[|^\s*::", printed, re.MULTILINE), printed
    assert json.loads(printed.partition("\n")[2].partition("\n")[2])["said"] == text


@pytest.mark.parametrize("text", ["std::vector", "issue ##12", "a::b", "12:30::", ":: x", "# [x]"])
def test_command_lookalikes_are_unchanged(text: str) -> None:
    assert escape_for_terminal(text) == text


def test_json_output_preserves_hostile_text(capsys: pytest.CaptureFixture[str]) -> None:
    print_json({"text": HOSTILE_TEXT, "path": "a\udcff"})
    output = capsys.readouterr().out
    assert not CONTROL_CHARACTERS.search(output)
    assert json.loads(output) == {"text": HOSTILE_TEXT, "path": "a\udcff"}


def test_progress_escapes_hostile_text(capsys: pytest.CaptureFixture[str]) -> None:
    with LiveProgress() as progress:
        progress(f"verify on {HOSTILE_TEXT}", 0, 1)
    assert capsys.readouterr().err == f"verify on {escape_for_terminal(HOSTILE_TEXT)}\n"


def test_ascii_locale_does_not_break_output() -> None:
    program = "import sys; from brownout.cli import main; sys.exit(main(['campaign', 'show', 'demo']))"
    environment = {**os.environ, "PYTHONIOENCODING": "ascii"}
    assert subprocess.run([sys.executable, "-c", program], env=environment, capture_output=True).returncode == 0


# The one way of printing.

RAW_OUTPUT_MODULES = {  # where else something is written, and what
    "console.py": "what a board says at its console",
    "replay_prompt.py": "a prompt of Python's own",
}


@pytest.mark.parametrize("path", sorted(CLI_DIR.glob("*.py")), ids=lambda path: path.name)
def test_commands_print_only_through_printing_module(path: Path) -> None:
    if path.name in ("printing.py", "rich_output.py"):
        return
    source = path.read_text(encoding="utf-8")
    assert not re.search(r"\[/\]|\[/?(bold|dim|red|green|yellow)\b[^\"']*\]", source), (
        "colours are given by styled_text()"
    )
    for node in ast.walk(ast.parse(source)):
        callee = ast.unparse(node.func) if isinstance(node, ast.Call) else ""
        assert callee not in ("print", "click.echo", "click.secho", "Console"), (
            f"line {node.lineno}: use echo_line() or rich_console()"
        )
        if callee.endswith(("stdout.write", "stderr.write")):
            assert path.name in RAW_OUTPUT_MODULES, f"line {node.lineno}: use echo_line()"


def test_tabs_and_newlines_are_preserved(capsys: pytest.CaptureFixture[str]) -> None:
    echo_line("one\ttwo\nthree")
    assert capsys.readouterr().out == "one\ttwo\nthree\n"


def test_wrapped_lines_get_hanging_indent(monkeypatch: pytest.MonkeyPatch) -> None:
    console = rich_console()
    assert console.wrap_with_hanging_indent("one line " * 40, 9, 26) == "one line " * 40, "nobody looks on"
    console.soft_wrap, console.width = False, 60
    lines = console.wrap_with_hanging_indent(f"{'voting':16} {'word ' * 30}".strip(), 9, 26).splitlines()
    assert len(lines) > 3 and all(len(line) <= 60 for line in lines)
    assert all(line.startswith(" " * 26 + "word") for line in lines[1:])
