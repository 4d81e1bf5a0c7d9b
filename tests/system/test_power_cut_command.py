"""`brownout power-cuts --run` as its user sees it: the output, bad input, and what is left behind."""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from brownout.cli import main
from linux_targets import PORTABLE_PYTHON

pytestmark = [pytest.mark.rest, pytest.mark.skipif(sys.platform != "linux", reason="the targets need Linux")]
OutputCapture = pytest.CaptureFixture[str]

# Writes its count in place and never syncs.
CARELESS_SCRIPT = """
count=0
if [ -e "$1/count" ]; then read -r count < "$1/count"; echo "found count $count"; fi
echo $((count + 1)) > "$1/count"
echo "promised count $((count + 1))"
"""
# Hangs, together with a child, once a cut has left its file empty.
HANGING_SCRIPT = f"""
if [ -e "$1/count" ] && [ ! -s "$1/count" ]; then sleep 600 & echo $$ $! $PPID >> hanging; wait; fi
{CARELESS_SCRIPT}
"""


@pytest.fixture(autouse=True)
def _work_in_temporary_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "careless.sh").write_text(CARELESS_SCRIPT)


def test_finding_is_printed_saved_and_repeatable(capsys: OutputCapture) -> None:
    Path("delivered").mkdir()
    Path("delivered/count").write_text("40\n")
    args = ["power-cuts", "--run", "sh careless.sh {folder}", "--start-with", "delivered", "--lasts", "60s"]
    assert main([*args, "--junit", "junit.xml"]) == 1
    output = capsys.readouterr().out
    assert "invalid  stored data is destroyed: count was acknowledged as 4" in output
    assert re.fullmatch(r"INVALID  (\d+) of \1 states, from 2 writes.*, in [\d.]+ s", output.splitlines()[-1])
    assert all(Path(path).is_dir() for path in re.findall(r"that folder is saved as (.*)", output))
    assert "<failure" in Path("junit.xml").read_text()
    assert Path("delivered/count").read_text() == "40\n"
    assert main([*shlex.split(re.findall(r"brownout (power-cuts .*)", output)[0]), "--json"]) == 1
    document = json.loads(capsys.readouterr().out)
    assert (document["cuts"], document["broken"][0]["path"]) == (1, "count")
    assert Path(document["report"]).is_file()


@pytest.mark.parametrize(
    ("args", "expected_message"),
    [
        ([], "name either a PROGRAM"),
        (["app.uf2", "--run", "true {folder}"], "name either a PROGRAM"),
        (["--run", "true"], "needs either {flash} or {folder}"),
        (["--run", "true {flash}"], "needs --flash"),
        (["--run", "true {flash}", "--flash", "none.bin"], "neither a file nor a size"),
        (["--run", "true {flash}", "--flash", "99g"], "at most"),
        (["--run", "true {flash}", "--flash", "4k", "--sector", "0"], "a size above zero"),
        (["--run", "true {flash}", "--flash", "4k", "--page", "100"], "does not consist of pages"),
        (["--run", "true {flash}", "--flash", "4k", "--model", "posix"], "--model is only for --run with {folder}"),
        (["--run", "true {folder}", "--press", "1"], "--press is only for an image"),
        (["--run", "true {folder}", "--start-with", "careless.sh"], "is not a folder"),
        (["--run", "true {flash}", "--folder", "/mnt"], "needs either {flash} or {folder}"),
        (["--run", "true {folder}", "--cut", "1"], "is not a cut"),
        (["--run", "./none {folder}"], "none"),
        (["--run", "false {folder}"], "fails even without a power cut"),
    ],
)
def test_bad_input_is_usage_error(capsys: OutputCapture, args: list[str], expected_message: str) -> None:
    assert main(["power-cuts", *args]) == 2
    assert expected_message in " ".join(capsys.readouterr().err.split())
    assert not Path("runs").exists()


def test_command_that_never_writes_or_ends_is_unknown(capsys: OutputCapture) -> None:
    assert main(["power-cuts", "--run", "sh -c 'sleep 600' {folder}", "--lasts", "200ms"]) == 3
    assert "wrote nothing to its folder" in capsys.readouterr().out


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("signal_number", [signal.SIGINT, signal.SIGTERM])
def test_interrupt_leaves_no_process(signal_number: int) -> None:
    Path("hanging.sh").write_text(HANGING_SCRIPT)
    args = ["power-cuts", "--run", "sh hanging.sh {folder}", "--lasts", "300s", "--jobs", "2"]
    with subprocess.Popen(
        [sys.executable, "-m", "brownout", *args],
        stdout=subprocess.PIPE,
        text=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # a background job inherits SIG_IGN
    ) as process:
        while not (Path("hanging").exists() and Path("hanging").read_text()):
            assert process.poll() is None
            time.sleep(0.01)
        process.send_signal(signal_number)
        output = process.communicate(timeout=120)[0]
    assert process.returncode == 130
    assert "states were tried" in output
    assert [pid for pid in Path("hanging").read_text().split() if is_running(pid)] == []


def is_running(pid: str) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


def test_python_without_pidfd_or_setsid_can_search() -> None:
    program = PORTABLE_PYTHON + "import runpy; runpy.run_module('brownout', run_name='__main__')"
    args = [sys.executable, "-c", program, "power-cuts", "--run", "sh careless.sh {folder}"]
    process = subprocess.run(args, capture_output=True, text=True, check=False, timeout=120)
    assert process.returncode == 1, process.stderr
    assert "INVALID" in process.stdout


def test_storm_of_signals_ends_the_search() -> None:
    Path("hanging.sh").write_text(HANGING_SCRIPT)
    args = [sys.executable, "-m", "brownout", "power-cuts", "--run", "sh hanging.sh {folder}", "--lasts", "300s"]
    with subprocess.Popen([*args, "--jobs", "2"], stdout=subprocess.DEVNULL, start_new_session=True) as process:
        while not (Path("hanging").exists() and Path("hanging").read_text()):
            assert process.poll() is None
            time.sleep(0.01)
        for _ in range(200):
            os.killpg(process.pid, signal.SIGTERM)
        assert process.wait(timeout=60) == 130
    assert [pid for pid in Path("hanging").read_text().split() if is_running(pid)] == []
