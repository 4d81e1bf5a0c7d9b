"""docs/tutorials/bench-tutorial.md, typed at a terminal against the bare mock bench: real sshd, mosquitto and nftables.

Every ```sh bench block runs as printed. The ```text block after it is what has to appear, in that order: `...` stands
for anything, and <an answer> is typed once the question before it has been asked.
"""

from __future__ import annotations

import contextlib
import os
import pty
import re
import select
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

pytestmark = pytest.mark.system
PAGE = (Path(__file__).resolve().parents[2] / "docs" / "tutorials/bench-tutorial.md").read_text(encoding="utf-8")
BLOCK_PATTERN = re.compile(r"^```(sh \w+|text)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
ANSWER_PATTERN = re.compile(r"^(.*) <(.*)>$", re.MULTILINE)
TERMINAL_CODE_PATTERN = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|\r")
STEP_TIMEOUT_S = 300.0


def type_at_terminal(script, answers):
    """Returns the exit code and all that was shown. answers: (question, answer), in order."""
    master, slave = pty.openpty()
    process = subprocess.Popen(
        ["setsid", "--ctty", "bash", "-ec", script],
        stdin=slave, stdout=slave, stderr=slave, env=os.environ | {"TERM": "dumb"},
    )  # fmt: skip
    os.close(slave)
    shown, deadline_s = b"", time.monotonic() + STEP_TIMEOUT_S
    try:
        while select.select([master], [], [], max(0, deadline_s - time.monotonic()))[0]:
            shown += os.read(master, 65536)
            if re.search(rb"(\]|\)|for sudo|for pi): $", shown):
                question, answer = answers.pop(0) if answers else ("no question", "")
                assert shown.decode().rstrip().endswith(question), f"expected {question}:\n{shown.decode()}"
                os.write(master, answer.encode() + b"\n")
    except OSError:  # the terminal's last user has ended
        process.wait(STEP_TIMEOUT_S)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        os.close(master)
    return process.wait(), TERMINAL_CODE_PATTERN.sub("", shown.decode())


def assert_shows(shown, expected):
    lines = iter(" ".join(line.split()) for line in shown.splitlines())
    for expected_line in ANSWER_PATTERN.sub(r"\1...", expected).splitlines():
        pattern = re.escape(" ".join(expected_line.split())).replace(r"\.\.\.", ".*")
        assert expected_line == "..." or any(re.fullmatch(pattern, line) for line in lines), (
            f"missing, or out of order: {expected_line}\n{shown}"
        )


def follow_tutorial(page, folder):
    blocks = BLOCK_PATTERN.findall(page.replace("/var/tmp/mock", str(folder)))
    (start, enter), (stop,) = (text.splitlines() for tag, text in blocks if tag == "sh mock")
    try:
        subprocess.run(start.replace(".venv/bin", str(Path(sys.executable).parent)), shell=True, check=True)
        for (tag, script), (next_tag, next_text) in zip(blocks, blocks[1:], strict=False):
            if tag == "sh bench":
                expected = next_text.replace("esp32,", "virtual,") if next_tag == "text" else ""
                code, shown = type_at_terminal(f"{enter}\n{script}", ANSWER_PATTERN.findall(expected))
                assert code == 0, f"{script}{shown}"
                assert_shows(shown, expected)
    finally:
        subprocess.run(["bash", "-ec", f"{enter}\n{stop}"], check=True)


@pytest.mark.rest
def test_tutorial_leads_to_a_valid_run(tmp_path):
    follow_tutorial(PAGE, tmp_path)
    (report,) = tmp_path.glob("home/runs/*-split-brain-*/report.html")
    assert 'id="convergence"' in report.read_text(encoding="utf-8")


@pytest.mark.long
@pytest.mark.parametrize(
    ("right", "wrong", "symptom"),
    [
        (" polkitd uhubctl'", " polkitd'", "uhubctl is missing"),
        ("```sh bench\nbrownout rig setup --install", "```sh bench\nbrownout rig setup", "missing, or out of order"),
    ],
)
def test_wrong_command_on_the_page_is_noticed(tmp_path, right, wrong, symptom):
    assert right in PAGE
    with pytest.raises(AssertionError, match=symptom):
        follow_tutorial(PAGE.replace(right, wrong), tmp_path)
