"""The command line by hand against a kept lab, as docs/virtual-lab.md shows it: lab, flash, power, link, console."""

from __future__ import annotations

import fcntl
import os
import pty
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from by_hand import BROWNOUT, Shell
from mqtt_bed import wait_until

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    opened = Shell(tmp_path_factory.mktemp("home"))
    opened.run("lab", "up", "--boards", "3", "--serial-only", "b3")
    opened.flashed = opened.document("flash")
    yield opened
    opened.run("lab", "down")
    assert "no lab is running" in opened.run("lab", "status").stdout


def connected(shell: Shell, board: str) -> bool:
    return bool(shell.document("lab", "status")["state"]["boards"][board]["connected"])


def test_boards_are_flashed_once(shell: Shell) -> None:
    assert [result["board"] for result in shell.flashed] == ["b1", "b2", "b3"]
    assert all(result["written"] and result["error"] is None for result in shell.flashed)
    wait_until(lambda: connected(shell, "b1") and connected(shell, "b2"), "the boards run")
    (again,) = shell.document("flash", "b1")
    assert (again["board"], again["written"]) == ("b1", [])
    assert "unknown board 'b9'" in shell.run("flash", "b9", code=2).stderr


def test_power_is_switched(shell: Shell) -> None:
    assert shell.document("power", "off", "b2")["b2"]["on"] is False
    states = shell.document("power", "state", "all")
    assert {name: state["on"] for name, state in states.items()} == {"b1": True, "b2": False, "b3": True}
    assert shell.document("power", "cycle", "b1", "--off-s", "0.05")["b1"]["on"] is True
    assert "b2           on" in shell.run("power", "on", "b2").stdout
    shell.run("power", "off", "b2")
    assert "has no power" in shell.run("power", "reset", "b2", code=4).stderr
    shell.run("power", "on", "b2")
    assert "unknown board 'b7'" in shell.run("power", "off", "b7", code=2).stderr


def test_links_are_cut_counted_and_cleared(shell: Shell) -> None:
    assert shell.document("link", "isolate", "b1") == ["hand.isolate.b1.1", "hand.isolate.b1.2"]
    shell.run("link", "split", "b1,b2", "b3")
    shell.run("link", "one-way", "--from", "b1", "--to", "host")
    shell.run("link", "loss", "b2", "--percent", "10")
    shell.run("link", "delay", "b2", "--ms", "5")
    rules = {count["rule"] for count in shell.document("link", "counts")}
    assert "hand.delay.b2.1" in rules
    shell.run("link", "clear", "hand.delay.b2.1", "hand.delay.b2.2")
    assert {count["rule"] for count in shell.document("link", "counts")} == rules - {
        "hand.delay.b2.1",
        "hand.delay.b2.2",
    }
    assert "links cleared" in shell.document("heal", "--rig", "lab")["healed"]
    assert shell.document("link", "counts") == []
    assert "two or more groups" in shell.run("link", "split", "b1,b2", code=2).stderr
    assert "unknown board 'b9'" in shell.run("link", "isolate", "b9", code=2).stderr


def test_links_between_boards_are_cut(shell: Shell) -> None:
    assert shell.document("link", "cut", "b1", "b2") == shell.document("link", "partition", "b1", "b2")
    pairs = {(count["source"], count["target"]) for count in shell.document("link", "counts")}
    assert pairs == {("b1", "b2"), ("b2", "b1")}
    shell.run("link", "clear")
    assert shell.document("link", "cut", "b1") == ["hand.isolate.b1.1", "hand.isolate.b1.2"]
    shell.run("link", "clear")


def test_a_console_begins_with_what_the_board_said_last(shell: Shell) -> None:
    wait_until(lambda: connected(shell, "b1"), "the firmware runs")
    state = re.compile(r"b1 runs the firmware: boot \d+, up for [\d.]+ s; latest events:\n +[\d.]+ s  [a-z]")
    wait_until(lambda: state.search(shell.run("console", "b1").stderr), "it says how it is", 60)
    shell.run("console", "b2", "--exec", "print('[done]')", "--stay")
    assert "b2 is at its prompt" in shell.run("console", "b2").stderr
    shell.run("power", "cycle", "b2", "--off-s", "50ms")


def test_a_program_runs_at_the_prompt_and_the_board_goes_on(shell: Shell) -> None:
    wait_until(lambda: connected(shell, "b1"), "the firmware runs")
    result = shell.run("console", "b1", "--exec", "import sys; print(sys.implementation.name)")
    assert result.stdout == "micropython\n"
    wait_until(lambda: connected(shell, "b1"), "the firmware runs again")
    failed = shell.run("console", "b1", "--exec", "1/0", code=1)
    assert "ZeroDivisionError" in failed.stderr


def test_the_names_of_a_board_leave_the_last_block_of_their_table_unbegun(shell: Shell) -> None:
    """Blocks double: the sixth, for the 621st name on, is 7.5 KiB of a board's heap. The flight recorder needs 30."""
    wait_until(lambda: connected(shell, "b1"), "the firmware runs", 30)
    told = shell.run("console", "b1", "--exec", "import micropython; micropython.qstr_info()").stdout
    names = re.search(r"n_pool=(\d+), n_qstr=(\d+)", told)
    assert names is not None, told
    assert int(names[1]) == 5
    assert 200 < int(names[2]) < 590


def test_a_console_passes_keys_and_text(shell: Shell) -> None:
    shell.run("console", "b2", "--exec", "pass", "--stay")
    result = shell.run("console", "b2", given="print(6 * 7)\r\n")
    assert "42" in result.stdout


def test_a_console_is_left_by_its_key(shell: Shell) -> None:
    master, slave = pty.openpty()
    process = subprocess.Popen(
        [*BROWNOUT, "console", "b1"], env=shell.environment, stdin=slave, stdout=slave, stderr=subprocess.PIPE
    )
    assert process.stderr is not None
    assert b"Ctrl-] leaves it" in process.stderr.readline()
    os.write(master, b"\x1d")
    assert process.wait(60) == 0
    process.stderr.close()
    os.close(master)
    os.close(slave)


def test_a_port_that_is_in_use_is_exit_4(shell: Shell) -> None:
    master, slave = pty.openpty()
    with subprocess.Popen(
        [*BROWNOUT, "console", "b1"], env=shell.environment, stdin=slave, stdout=slave, stderr=subprocess.PIPE
    ) as holder:
        assert holder.stderr is not None
        holder.stderr.readline()
        assert "is in use by another program" in shell.run("flash", "b1", code=4).stderr
        assert "is in use by another program" in shell.run("rig", "doctor", "--rig", "lab", code=4).stdout
        os.write(master, b"\x1d")
        holder.wait(60)
    os.close(master)
    os.close(slave)
    assert "FAILED" not in shell.run("rig", "doctor", "--rig", "lab").stdout


CAMPAIGN = """
[campaign]
name = "short"
duration_s = 1.5
voters = 2
[workload]
operations_per_s = 10
"""


def test_a_run_has_the_lab_to_itself_and_undoes_what_one_that_was_killed_left(shell: Shell) -> None:
    (shell.home / "short.toml").write_text(CAMPAIGN)
    words = ("run", "short.toml", "--rig", "lab", "--no-live")
    shell.run("power", "off", "b2")
    shell.run("link", "isolate", "b1")
    assert "VALID" in shell.run(*words).stdout
    directory = Path(shell.document("lab", "status")["directory"])
    with (directory / "run.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for refused in (words, ("flash",), ("power", "off", "b1"), ("link", "clear"), ("backup", "--out", "saved")):
            assert "another run has the lab" in shell.run(*refused, code=4).stderr, refused
        shell.run("link", "counts")  # who only looks may
    shell.run("power", "reset", "b1")
