"""A program that does not do as it should is named, with what it said last; and none outlives brownout."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from brownout import UsageError
from brownout.protocols.programs.command import Program
from brownout.protocols.programs.lines import ProgramError
from brownout.protocols.programs.processes import ProgramProcess, register_program
from sim_runner import find_check, run_on_sim

pytestmark = pytest.mark.rest

CAMPAIGN_TOML = """
[campaign]
name = "bad"
duration_s = 0.5
voters = 1
[program]
run = ["python3", "bad.py"]
[[operation]]
at_s = 0.1
operation = "put"
key = "k1"
[workload]
operation_timeout_s = 0.2
[checks]
operations_at_least = 0
progress_within_s = 0.5
converge_within_s = 0.5
"""
PROGRAM_TEMPLATE = """
import json, sys
for line in sys.stdin:
    if json.loads(line)["input"] == "request":
        {}
    print('"done"', flush=True)
"""


def run_until_crash(folder: Path, source: str) -> dict[str, str]:
    """The first crash of a run whose boards run this program."""
    (folder / "bad.py").write_text(source)
    (folder / "bad.toml").write_text(CAMPAIGN_TOML)
    run = run_on_sim(folder / "bad.toml")
    crashes = find_check(run, "crashes")
    assert crashes["verdict"] == "invalid"
    evidence: dict[str, str] = crashes["evidence"][0]
    assert evidence["error"] in crashes["detail"]
    return evidence


@pytest.mark.parametrize(
    ("statement", "expected_error"),
    [
        ("print('got a request!')", "`python3 bad.py` wrote a line that is not JSON: got a request!"),
        ("print('{\"sent\": 1}')", 'not an effect: {"sent":1}; allowed: store, send, reply, wake_ms, tell, digest'),
        ("print('{\"send\": \"b7\"}')", "wrote an invalid effect: {\"send\":\"b7\"}: KeyError: 'b7'"),
        ("print(json.dumps({'send': 'all', 'body': 30000 * 'x'}))", "sends 30002 bytes; 25600 are allowed"),
        ("print(json.dumps({'store': {'a': 50000 * 'x'}}))", "50004 bytes; store_bytes in [program] allows 40000"),
        ("print(json.dumps({'tell': 'decided'}))", "or is used by Brownout"),
        ("sys.exit('no term')", "ended with exit code 1; its last output: no term"),
        ("[][1]", "its last output: IndexError: list index out of range"),
        ("while True: print(2000 * ' ')", "answered one input with more than 4 MiB"),
    ],
)  # fmt: skip
def test_misbehaviour_is_reported_with_last_line(tmp_path: Path, statement: str, expected_error: str) -> None:
    assert expected_error in run_until_crash(tmp_path, PROGRAM_TEMPLATE.format(statement))["error"]


def test_time_in_which_brownout_was_suspended_does_not_make_a_hang(tmp_path: Path) -> None:
    suspend_parent = "read line; kill -STOP $PPID; sleep 4; kill -CONT $PPID; sleep 0.7; echo '\"done\"'; read line"
    script = f"""
from brownout.protocols.programs.command import Program
from brownout.protocols.programs.processes import ProgramProcess
program = Program(("sh", "-c", {suspend_parent!r}), {str(tmp_path)!r})
print(ProgramProcess(program, start_timeout_s=3).send_input(b"{{}}\\n"))
"""
    result = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    assert result.stdout == "[]\n", result.stderr


def test_crash_includes_stderr_tail(tmp_path: Path) -> None:
    trace = run_until_crash(tmp_path, PROGRAM_TEMPLATE.format("[][1]"))["trace"]
    assert trace.startswith("Traceback") and "bad.py" in trace


@pytest.mark.parametrize("command", [("python3", "bad.py"), ("sh", "-c", "python3 bad.py; true")])
def test_hanging_program_is_killed(tmp_path: Path, command: tuple[str, ...]) -> None:
    (tmp_path / "bad.py").write_text(PROGRAM_TEMPLATE.format("while True: pass"))
    child = ProgramProcess(Program(command, str(tmp_path)), answer_timeout_s=0.2)
    assert child.send_input(b'{"input":"boot"}\n') == []
    with pytest.raises(ProgramError, match='did not write "done" within 0.2 s') as raised:
        child.send_input(b'{"input":"request"}\n')
    assert raised.value.is_hung
    assert child.has_ended


def test_unresponsive_program_is_awaited_only_once(tmp_path: Path) -> None:
    (tmp_path / "bad.py").write_text(PROGRAM_TEMPLATE.format("pass").replace(", flush=True", ""))
    program = Program(("python3", "bad.py"), str(tmp_path))
    with pytest.raises(ProgramError, match="within 0.5 s; it may have to flush its output"):
        ProgramProcess(program, start_timeout_s=0.5).send_input(b'{"input":"boot"}\n')
    with pytest.raises(ProgramError, match="it may have to flush its output"):
        ProgramProcess(program)
    register_program(program)  # as each run does before it begins
    ProgramProcess(program).stop()


def test_crlf_line_endings_are_accepted(tmp_path: Path) -> None:
    (tmp_path / "bad.py").write_text(PROGRAM_TEMPLATE.format("pass").replace("flush=True", "end='\\r\\n', flush=True"))
    child = ProgramProcess(Program(("python3", "bad.py"), str(tmp_path)))
    assert child.send_input(b'{"input":"boot"}\n') == []
    child.stop()


@pytest.mark.parametrize(
    "output",
    [
        b'\xef\xbb\xbf{"reply":"ok","client":1002,"request":1,"value":3}\n"done"\n',
        b'\n{"reply":"ok","client":1002,"request":1,"value":3}\r\n\r\n"done"\r\n\r\n',
        b'{"reply":"ok","client":1002.0,"request":1.0,"value":3.0}\n"done"\n',
    ],
    ids=["byte-order mark", "blank lines", "whole numbers as 1.0"],
)
def test_output_quirks_of_other_languages_are_accepted(tmp_path: Path, output: bytes) -> None:
    (tmp_path / "bad.py").write_text(f"import os\ninput()\nos.write(1, {output!r})\ninput()")
    child = ProgramProcess(Program(("python3", "bad.py"), str(tmp_path)))
    assert repr(child.send_input(b'{"input":"boot"}\n')) == repr(
        [{"reply": "ok", "client": 1002, "request": 1, "value": 3}]
    )
    child.stop()


def test_startup_failure_raises_usage_error(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="the program of b1 does not start: `python3 bad.py` ended with exit code 3"):
        run_until_crash(tmp_path, f"open({str(tmp_path / 'starts')!r}, 'a').write('.')\nraise SystemExit(3)")
    assert (tmp_path / "starts").read_text() == "."  # to start it again takes long, and leads to the same


@pytest.mark.repeats(keep=1)
@pytest.mark.needs("setpriv")
@pytest.mark.parametrize("stop_signal", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_programs_exit_with_brownout(tmp_path: Path, stop_signal: signal.Signals) -> None:
    pid_file = tmp_path / "number"
    lingering_source = PROGRAM_TEMPLATE.format("pass") + "import time\ntime.sleep(60)\n"
    (tmp_path / "bad.py").write_text(
        f"import os\nopen({str(pid_file)!r}, 'w').write(str(os.getpid()))\n{lingering_source}"
    )
    (tmp_path / "bad.toml").write_text(CAMPAIGN_TOML)
    command = [sys.executable, "-m", "brownout", "explore", "bad.toml", "--seeds", "1-100000", "--jobs", "1", "--all"]
    brownout = subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        wait_for_condition(lambda: pid_file.exists() and pid_file.read_text() != "")
        brownout.send_signal(stop_signal)
        brownout.wait(30)
    finally:
        brownout.kill()
    wait_for_condition(lambda: not Path("/proc", pid_file.read_text()).exists())


def wait_for_condition(condition: object, timeout_s: float = 30.0) -> None:
    assert callable(condition)
    deadline_s = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline_s
        os.sched_yield()
        time.sleep(0.01)
