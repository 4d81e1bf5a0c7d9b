"""Commands by hand against a kept lab, as docs/guides/virtual-lab.md shows it: lab, flash, power, link, console."""

from __future__ import annotations

import fcntl
import os
import pty
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from cli_runner import BROWNOUT_ARGV, CliSession
from mqtt_helpers import wait_until

pytestmark = [pytest.mark.rest, pytest.mark.system]


@pytest.fixture(scope="module")
def shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CliSession]:
    lab_shell = CliSession(tmp_path_factory.mktemp("home"))
    lab_shell.run("lab", "up", "--boards", "3", "--serial-only", "b3")
    lab_shell.flash_results = lab_shell.run_json("flash")
    yield lab_shell
    lab_shell.run("lab", "down")
    assert "no lab is running" in lab_shell.run("lab", "status").stdout


def is_connected(shell: CliSession, board: str) -> bool:
    return bool(shell.run_json("lab", "status")["state"]["boards"][board]["connected"])


def test_boards_are_flashed_once(shell: CliSession) -> None:
    assert [result["board"] for result in shell.flash_results] == ["b1", "b2", "b3"]
    assert all(result["written"] and result["error"] is None for result in shell.flash_results)
    wait_until(lambda: is_connected(shell, "b1") and is_connected(shell, "b2"), "the boards run")
    (second_flash,) = shell.run_json("flash", "b1")
    assert (second_flash["board"], second_flash["written"]) == ("b1", [])
    assert "unknown board 'b9'" in shell.run("flash", "b9", code=2).stderr


def test_power_commands_switch_boards(shell: CliSession) -> None:
    assert shell.run_json("power", "off", "b2")["b2"]["on"] is False
    states = shell.run_json("power", "state", "all")
    assert {name: state["on"] for name, state in states.items()} == {"b1": True, "b2": False, "b3": True}
    assert shell.run_json("power", "cycle", "b1", "--for", "0.05")["b1"]["on"] is True
    assert "b2           on" in shell.run("power", "on", "b2").stdout
    shell.run("power", "off", "b2")
    assert "has no power" in shell.run("power", "reset", "b2", code=4).stderr
    shell.run("power", "on", "b2")
    assert "unknown board 'b7'" in shell.run("power", "off", "b7", code=2).stderr


def test_links_are_cut_counted_and_cleared(shell: CliSession) -> None:
    assert shell.run_json("link", "isolate", "b1") == ["hand.isolate.b1.1", "hand.isolate.b1.2"]
    shell.run("link", "split", "b1,b2", "b3")
    shell.run("link", "one-way", "--from", "b1", "--to", "host")
    shell.run("link", "loss", "b2", "--percent", "10")
    shell.run("link", "delay", "b2", "--by", "5")
    rules = {count["rule"] for count in shell.run_json("link", "counts")}
    assert "hand.delay.b2.1" in rules
    assert "not in effect: typo;" in shell.run("link", "clear", "hand.delay.b2.1", "hand.delay.b2.2", "typo").stderr
    assert {count["rule"] for count in shell.run_json("link", "counts")} == rules - {
        "hand.delay.b2.1",
        "hand.delay.b2.2",
    }
    assert "links cleared" in shell.run_json("heal", "--rig", "lab")["healed"]
    assert shell.run_json("link", "counts") == []
    assert "two or more groups" in shell.run("link", "split", "b1,b2", code=2).stderr
    assert "unknown board 'b9'" in shell.run("link", "isolate", "b9", code=2).stderr


def test_link_cut_leaves_the_host_connected(shell: CliSession) -> None:
    cut_rules = shell.run_json("link", "cut", "b1", "b2")
    shell.run("link", "clear")
    assert shell.run_json("link", "split", "b1", "b2") == cut_rules
    pairs = {(count["source"], count["target"]) for count in shell.run_json("link", "counts")}
    assert pairs == {("b1", "b2"), ("b2", "b1")}
    shell.run("link", "clear")
    all_pairs = {(source, target) for source in ("b1", "b2", "b3") for target in ("b1", "b2", "b3") if source != target}
    for word, expected in (("b1", {pair for pair in all_pairs if "b1" in pair}), ("all", all_pairs)):
        shell.run("link", "cut", word)
        assert {(count["source"], count["target"]) for count in shell.run_json("link", "counts")} == expected
        shell.run("link", "clear")


@pytest.mark.long
def test_console_starts_with_board_status(shell: CliSession) -> None:
    wait_until(lambda: is_connected(shell, "b1"), "the firmware runs")
    status_pattern = re.compile(r"b1 runs the firmware: boot \d+, up for [\d.]+ s; latest events:\n +[\d.]+ s  [a-z]")
    wait_until(lambda: status_pattern.search(shell.run("console", "b1").stderr), "it says how it is", 60)
    shell.run("console", "b2", "--exec", "print('[done]')", "--stay")
    assert "b2 is at its prompt" in shell.run("console", "b2").stderr
    shell.run("power", "cycle", "b2", "--for", "50ms")


def test_console_exec_runs_code_then_resumes_firmware(shell: CliSession) -> None:
    wait_until(lambda: is_connected(shell, "b1"), "the firmware runs")
    result = shell.run("console", "b1", "--exec", "import sys; print(sys.implementation.name)")
    assert result.stdout == "micropython\n"
    wait_until(lambda: is_connected(shell, "b1"), "the firmware runs again")
    failed = shell.run("console", "b1", "--exec", "1/0", code=1)
    assert "ZeroDivisionError" in failed.stderr


def test_firmware_qstrs_fit_in_five_pools(shell: CliSession) -> None:
    """Blocks double: the sixth, for the 621st name on, is 7.5 KiB of a board's heap. The flight recorder needs 30."""
    wait_until(lambda: is_connected(shell, "b1"), "the firmware runs", 30)
    output = shell.run("console", "b1", "--exec", "import micropython; micropython.qstr_info()").stdout
    match = re.search(r"n_pool=(\d+), n_qstr=(\d+)", output)
    assert match is not None, output
    assert int(match[1]) == 5
    assert 200 < int(match[2]) < 590


def test_console_forwards_input_and_output(shell: CliSession) -> None:
    shell.run("console", "b2", "--exec", "pass", "--stay")
    result = shell.run("console", "b2", stdin_text="print(6 * 7)\r\n")
    assert "42" in result.stdout


def test_console_exits_on_escape_key(shell: CliSession) -> None:
    master, slave = pty.openpty()
    process = subprocess.Popen(
        [*BROWNOUT_ARGV, "console", "b1"], env=shell.environment, stdin=slave, stdout=slave, stderr=subprocess.PIPE
    )
    assert process.stderr is not None
    assert process.stderr.readline().startswith(b"rig ")
    assert b"Ctrl-] leaves it" in process.stderr.readline()
    os.write(master, b"\x1d")
    assert process.wait(60) == 0
    process.stderr.close()
    os.close(master)
    os.close(slave)


def test_busy_port_exits_with_4(shell: CliSession) -> None:
    master, slave = pty.openpty()
    with subprocess.Popen(
        [*BROWNOUT_ARGV, "console", "b1"], env=shell.environment, stdin=slave, stdout=slave, stderr=subprocess.PIPE
    ) as holder:
        assert holder.stderr is not None
        assert holder.stderr.readline().startswith(b"rig ")
        holder.stderr.readline()  # it has the port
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


@pytest.mark.long
def test_run_locks_lab_and_clears_stale_faults(shell: CliSession) -> None:
    (shell.home / "short.toml").write_text(CAMPAIGN)
    run_args = ("run", "short.toml", "--rig", "lab", "--plain")
    shell.run("power", "off", "b2")
    shell.run("link", "isolate", "b1")
    assert "VALID" in shell.run(*run_args).stdout
    directory = Path(shell.run_json("lab", "status")["directory"])
    with (directory / "run.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for refused_args in (
            run_args,
            ("flash",),
            ("power", "off", "b1"),
            ("link", "clear"),
            ("backup", "--out", "saved"),
        ):
            assert "another run is using the lab" in shell.run(*refused_args, code=4).stderr, refused_args
        shell.run("link", "counts")  # who only looks may
    shell.run("power", "reset", "b1")
