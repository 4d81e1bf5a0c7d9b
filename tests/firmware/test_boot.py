"""Starting a board in the real MicroPython: safe mode after three failed starts, and the prompt within reach."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import fake_frozen_image
import pytest
from brownout.hardware.flashing.build import compute_release_id
from brownout_node.core import schema
from mqtt_helpers import wait_until
from pty_board import FIRMWARE, PtyBoard, install_firmware, make_config, write_genesis_journal


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    board_folder = tmp_path / "b1"
    install_firmware(board_folder, make_config())
    write_genesis_journal(board_folder)
    return board_folder


@pytest.fixture
def power_on(micropython: str) -> Iterator[Callable[[Path], PtyBoard]]:
    boards: list[PtyBoard] = []

    def start_board(board_folder: Path) -> PtyBoard:
        boards.append(PtyBoard(micropython, board_folder))
        return boards[-1]

    yield start_board
    for board in boards:
        board.kill()


def run_until_exit(micropython: str, board_folder: Path) -> tuple[int, str]:
    """One start that is expected to end by itself: exit code and what it printed."""
    result = subprocess.run(
        [micropython, "-X", "heapsize=224k", "main.py"],
        cwd=board_folder,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=30,
    )
    return result.returncode, (result.stdout + result.stderr).decode("latin-1")


def rewrite_config(board_folder: Path, **changes: Any) -> None:
    (board_folder / "config.json").write_text(json.dumps(make_config(**changes)))


BROKEN_INSTALLS: dict[str, tuple[Callable[[Path], Any], str]] = {
    "a wrong configuration": (lambda board_folder: rewrite_config(board_folder, board=9), "KeyError: 9"),
    "no configuration": (lambda board_folder: (board_folder / "config.json").unlink(), "OSError: [Errno 2] ENOENT"),
    "a configuration cut short": (
        lambda board_folder: (board_folder / "config.json").write_text('{"cluster":'),
        "ValueError: syntax error in JSON",
    ),
    "a missing module": (
        lambda board_folder: (board_folder / "brownout_node/telemetry.mpy").unlink(),
        "ImportError: no module named",
    ),
    "half a module": (
        lambda board_folder: (board_folder / "brownout_node/shell.mpy").write_bytes(b"M\x06"),
        "",  # whatever the interpreter says
    ),
    "a protocol that fails": (
        lambda board_folder: rewrite_config(board_folder, protocols=["tiny", "nothing"]),
        "ImportError",
    ),
}


@pytest.mark.rest
@pytest.mark.parametrize("name", BROKEN_INSTALLS)
def test_three_failed_starts_enter_safe_mode(name, micropython, folder, power_on):
    break_install, message = BROKEN_INSTALLS[name]
    break_install(folder)
    for attempt in range(1, 4):
        exit_code, output = run_until_exit(micropython, folder)
        assert exit_code == 1
        assert message in output
        assert len((folder / "brownout_node.failed").read_text().split("\n")) == attempt
    board = power_on(folder)
    board.wait_for_text(b"brownout: safe mode: ")
    event = board.wait_for_event("safe_mode")
    assert event[:2] == [0, 1]
    assert event[5].startswith(message[:20])
    board.wait_for_text(b">>> ")
    board.type_text(b"6 * 7\r")
    board.wait_for_text(b"42")


@pytest.mark.rest
def test_safe_mode_retries_after_next_reset(micropython, folder, power_on):
    rewrite_config(folder, board=9)
    for _ in range(3):
        run_until_exit(micropython, folder)
    assert "safe mode" in run_until_exit(micropython, folder)[1]
    assert "KeyError" in run_until_exit(micropython, folder)[1]
    assert "safe mode" in run_until_exit(micropython, folder)[1]
    rewrite_config(folder)  # what the flasher does
    board = power_on(folder)
    assert board.wait_for_event("boot")[0] == 1
    wait_until(lambda: not (folder / "brownout_node.failed").exists(), "a healthy start forgets the failures", 15.0)


def test_healthy_callback_is_retried_after_memory_error(run_micropython):
    output = run_micropython(
        "from brownout_node import ports, shell, startup\n"
        "errors = [SystemExit, MemoryError, MemoryError]\n"
        "def healthy():\n"
        "    sys.stderr.write('asked ')\n"
        "    raise errors.pop()\n"
        "shell.HEALTHY_MS = 0\n"
        "port = ports.load()\n"
        "port.console().write = len  # its frames are no text\n"
        f"startup.boot({make_config(protocols=['vote'])!r}, port, healthy).run()\n"
    )
    assert output.endswith("asked asked asked ")


def test_successful_start_writes_no_files(folder, power_on):
    before = {path: path.stat().st_mtime_ns for path in folder.rglob("*") if path.name != "journal.bin"}
    power_on(folder).wait_for_event("metrics")
    assert {path: path.stat().st_mtime_ns for path in folder.rglob("*") if path.name != "journal.bin"} == before


def test_board_without_genesis_starts_as_learner(folder, power_on):
    (folder / "journal.bin").unlink()
    event = power_on(folder).wait_for_event("boot")
    assert event[0] >= 0x10000000
    assert event[9] == schema.JOURNAL_MISSING


def test_ctrl_c_gives_usable_raw_repl(folder, power_on):
    board = power_on(folder)
    board.wait_for_event("boot")
    board.type_text(b"\r\x03\x03")
    board.wait_for_text(b"this is the prompt")
    board.wait_for_text(b">>> ")
    board.type_text(b"\x01")
    board.wait_for_text(b"raw REPL; CTRL-B to exit")
    board.type_text(b"with open('new.txt', 'w') as file:\n    file.write('flashed')\nprint('done', 6 * 7)\x04")
    board.wait_for_text(b"done 42")
    assert (folder / "new.txt").read_text() == "flashed"
    board.type_text(b"import asyncio\nasync def nap():\n    await asyncio.sleep(0.01)\n    print('rested')\n")
    board.type_text(b"asyncio.run(nap())\x04")
    board.wait_for_text(b"OKrested")


@pytest.mark.parametrize("compiled", [False, True], ids=["sources", "compiled"])
def test_sources_and_compiled_files_both_start(compiled, tmp_path, power_on):
    board_folder = tmp_path / "other"
    install_firmware(board_folder, make_config(), compiled=compiled)
    write_genesis_journal(board_folder)
    board = power_on(board_folder)
    assert board.wait_for_event("boot")[0] == 1
    board.send_command(1, schema.PUT, "k", "v")
    assert board.wait_for_reply()[2] == schema.OK


def test_boot_event_reports_frozen_firmware_fingerprint(micropython, tmp_path):
    for file in fake_frozen_image.frozen_image_files():
        target = tmp_path / file.path
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(file.data)
    (tmp_path / "config.json").write_text(json.dumps(make_config(protocols=["gossip", "vote"])))
    preamble = f"import sys\nsys.path[:] = ['', {fake_frozen_image.FROZEN_PATH!r}, '.frozen']\n"
    (tmp_path / "image.py").write_text(preamble + (FIRMWARE / "main.py").read_text())
    write_genesis_journal(tmp_path)
    board = PtyBoard(micropython, tmp_path, "image.py")
    try:
        version, _, fingerprint = compute_release_id(FIRMWARE, FIRMWARE / "brownout_node").partition("+")
        assert version == json.loads((FIRMWARE / "package.json").read_text())["version"]
        assert board.wait_for_event("boot")[7].hex() == fingerprint
    finally:
        board.kill()


def test_boot_silences_esp_idf_log(run_micropython):
    """The level that a board starts with shows them, and they would lie in the middle of frames."""
    log_script = "import esp\nesp.log(esp.LOG_ERROR, 'E (812) wifi: no memory')\n"
    boot_script = f"exec(open({str(FIRMWARE / 'boot.py')!r}).read())\n"
    assert run_micropython(log_script, standins=True) == "E (812) wifi: no memory\n"
    assert run_micropython(boot_script + log_script, standins=True) == ""


def test_boot_script_prints_nothing(micropython, folder):
    result = subprocess.run([micropython, "boot.py"], cwd=folder, capture_output=True, timeout=30, check=True)
    assert result.stdout + result.stderr == b""
