"""Flashing a Linux board and setting up a gateway leave everything on the disk. The system calls are the evidence."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from brownout.config.rig.boards import load_board_model
from brownout.hardware.flashing.build import build_firmware
from brownout.hardware.flashing.flash import flash_boards
from brownout.hardware.flashing.prompt import BoardPrompt
from brownout.hardware.flashing.session import FlashResult, FlashTarget
from brownout.hardware.gateway.setup import ON_GATEWAY_FOLDER
from brownout.util.interpreter import require_interpreter
from mpremote.transport import TransportExecError
from mqtt_helpers import wait_until

pytestmark = [pytest.mark.rest, pytest.mark.system, pytest.mark.needs("strace")]
STRACE_COMMAND = ["strace", "-f", "-y", "-qq", "-z", "-e", "trace=fsync,openat,rename,renameat,renameat2,mkdir,mkdirat"]
INSTALL_SCRIPT = """
import sys
from brownout.hardware.gateway.connection import LocalGateway
from brownout.hardware.gateway.setup import GatewayFile, install_files
install_files(LocalGateway(), [GatewayFile(sys.argv[1] + "/new/bin/tool", b"x")])
"""


@contextmanager
def traced_board(folder: Path, *strace_options: str) -> Iterator[None]:
    """Runs the program of a Raspberry Pi in `folder`/board, and logs its system calls to `folder`/calls."""
    agent_command = [sys.executable, "-IS", str(ON_GATEWAY_FOLDER / "board_agent.py"), str(folder / "board")]
    agent_command.append(require_interpreter().path)
    environment = {"XDG_RUNTIME_DIR": str(folder), "PATH": os.defpath}
    command = [*STRACE_COMMAND, *strace_options, "-o", str(folder / "calls"), *agent_command]
    process = subprocess.Popen(command, env=environment, start_new_session=True)
    try:
        wait_until((folder / "board/run/console").exists, "it has a port", 20.0)
        yield
    finally:
        os.killpg(process.pid, signal.SIGTERM)
        process.wait(20.0)


def flash_board(folder: Path) -> FlashResult:
    model = load_board_model("raspberry-pi")
    config = {"cluster": 1, "board": 1, "bed": "bed", "seed": 0, "roster": [[1, "b1", 1]]}
    target = FlashTarget("b1", str(folder / "board/run/console"), model, build_firmware(model), config)
    (result,) = flash_boards([target], reset=False)
    assert result.error is None
    return result


def unsynced_paths(log: Path, root: Path) -> set[Path]:
    """The files and folders under `root` whose last change was not synced. Fails if an unsynced file was renamed."""
    dirty_paths: set[Path] = set()
    for call, arguments in re.findall(r"^\d+ +(\w+)\((.*)\) += \d", log.read_text(), re.MULTILINE):
        paths = [root / name for name in re.findall(r'"([^"]*)"', arguments)]
        if call == "fsync":
            dirty_paths.discard(Path(re.findall(r"<(.*)>", arguments)[0]))
        elif call.startswith("rename"):
            assert paths[0] not in dirty_paths, f"{paths[1]} may be empty after a power cut"
            dirty_paths |= {path.parent for path in paths}
        elif call.startswith("mkdir"):
            dirty_paths.add(paths[0].parent)
        elif "O_CREAT" in arguments:
            dirty_paths |= {paths[0], paths[0].parent}
    return {path for path in dirty_paths if path.is_relative_to(root)}


def test_flash_syncs_files_and_folders(tmp_path: Path) -> None:
    with traced_board(tmp_path):
        result = flash_board(tmp_path)
    assert result.genesis and len(result.written) > 30
    assert unsynced_paths(tmp_path / "calls", tmp_path / "board/files") == set()
    assert not re.search(r'\.mpy", O_WRONLY', (tmp_path / "calls").read_text()), "a module was written in place"


def test_gateway_setup_syncs_files_and_folders(tmp_path: Path) -> None:
    root = tmp_path / "home"
    root.mkdir()
    command = [*STRACE_COMMAND, "-o", str(tmp_path / "calls"), sys.executable, "-B", "-c", INSTALL_SCRIPT, str(root)]
    subprocess.run(command, check=True, timeout=60)
    assert (root / "new/bin/tool").read_bytes() == b"x"
    assert unsynced_paths(tmp_path / "calls", root) == set()


@pytest.mark.long
def test_flash_waits_for_slow_hashing_and_journal(tmp_path: Path) -> None:
    """With a second for each sync, both listing the files and formatting the journal take more than 30 s."""
    with traced_board(tmp_path):
        flash_board(tmp_path)
    (tmp_path / "board/files/config.json").unlink()
    with traced_board(tmp_path, "-e", "inject=fsync:delay_enter=1s"):
        result = flash_board(tmp_path)
    assert result.genesis and result.written == ["config.json"]
    assert result.duration_s > 60


def test_prompt_of_a_pi_takes_lines_blocks_and_interrupts(tmp_path: Path) -> None:
    """The board's program brings this prompt, so that it is the same with every MicroPython."""
    with traced_board(tmp_path), BoardPrompt("b1", str(tmp_path / "board/run/console")) as prompt:
        with pytest.raises(TransportExecError, match="ZeroDivisionError"):
            prompt.exec("1 / 0")
        prompt.exit_raw_repl()
        prompt.serial.write(b"6 * 77\x7f\rfor n in (1, 2):\r  print(n * 111)\r\rwhile not print('on' * 2): pass\r")
        output = prompt.read_until(1, b"onon\r\n", 20.0)
        assert re.search(rb"\n42\r\n.*\n111\r\n222\r\n>>> .*onon", output, re.DOTALL), output
        prompt.enter_raw_repl()
        assert prompt.exec("print(n)") == b"2\n"
