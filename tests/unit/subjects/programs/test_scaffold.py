"""`brownout new protocol --language` writes registers that work, and `brownout test` searches any program."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.cli.new import LANGUAGES
from brownout.subjects.programs import scaffold
from sim_runner import run_on_sim

pytestmark = pytest.mark.rest

TOOL_BY_LANGUAGE = {
    "micropython": "python3",
    "python": "python3",
    "javascript": "node",
    "rust": "rustc",
    "c": "cc",
    "go": "go",
}
SLOW_MARKS = {"rust": [pytest.mark.long], "go": [pytest.mark.rest]}


def test_cli_offers_all_scaffold_languages() -> None:
    assert tuple(scaffold.LANGUAGES) == LANGUAGES


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize(
    "language",
    [
        pytest.param(name, marks=(pytest.mark.needs(tool), *SLOW_MARKS.get(name, ())))
        # the one in Rust is in test_known_bugs.py too, built in a fifth of the time
        for name, tool in TOOL_BY_LANGUAGE.items()
    ],
)
def test_scaffolded_program_passes_its_campaign(
    tmp_path: Path, language: str, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = tmp_path / "mine"
    assert main(["new", "protocol", "mine", "--language", language, "--out", str(folder)]) == 0
    build = re.search(r"^build it  (.*)$", capsys.readouterr().out, re.M)
    if build is not None:
        subprocess.run(build[1], shell=True, check=True, timeout=120)
    run = run_on_sim(folder / "mine.toml")
    assert run.verdict == "valid", run.checks
    assert {"linearizability", "durability"} <= {check["name"] for check in run.checks}


@pytest.mark.long
def test_search_prints_verdict_and_rerun_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["new", "protocol", "mine", "--language", "python"]) == 0
    command = ["test", "--bin", "python3 mine/mine.py", "--voters", "3", "--jobs", "1"]
    assert main([*command, "--seeds", "1-3"]) == 0
    program_file = tmp_path / "mine" / "mine.py"
    text = program_file.read_text()
    buggy_reply = '        say(reply="ok", client=given["client"], request=given["request"], value=None)\n'
    program_file.write_text(text.replace("        begin(given)\n", buggy_reply))
    capsys.readouterr()
    assert main(command) == 1
    output = capsys.readouterr().out
    assert "INVALID" in output
    rerun_match = re.search(r"^run again brownout (explore runs/mine.toml --seed \d+)", output, re.M)
    assert rerun_match is not None
    assert main([*rerun_match[1].split(), "--json"]) == 1
    assert json.loads(capsys.readouterr().out)["verdict"] == "invalid"


def test_invalid_program_arguments_are_rejected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["test", "--bin", "./my-raft"]) == 2
    assert main(["test", "--bin", ""]) == 2
    assert main(["test", "--bin", "python3 x.py", "--workload", "queue"]) == 2
    assert main(["new", "protocol", "My-Raft", "--language", "c"]) == 2


@pytest.mark.long
def test_parallel_search_locates_program(tmp_path: Path) -> None:
    assert main(["new", "protocol", "mine", "--language", "python", "--out", str(tmp_path / "mine")]) == 0
    assert main(["explore", str(tmp_path / "mine" / "mine.toml"), "--seeds", "1-4", "--jobs", "2"]) == 0
