"""Firmware in C on boards of its own speaks the same lines by its UART. Pseudo-terminals stand in for the ports."""

from __future__ import annotations

import os
import re
import subprocess
import tty
from collections.abc import Iterator
from pathlib import Path

import pytest
from brownout.cli import main
from sim_runner import find_check, run_on_sim

pytestmark = pytest.mark.needs("cc", "socat")
BOARD_COUNT = 3


@pytest.fixture
def uart_campaign(tmp_path: Path) -> Iterator[Path]:
    """One that reaches each board by the command of the manual."""
    manual_page = (Path(__file__).parents[4] / "docs" / "guides/programs.md").read_text()
    (command,) = re.findall(r'^run = \["socat".*$', manual_page, re.MULTILINE)
    folder = tmp_path / "mine"
    assert main(["new", "protocol", "mine", "--language", "c", "--out", str(folder)]) == 0
    subprocess.run(["cc", "-o", "mine", "mine.c"], cwd=folder, check=True, timeout=120)
    processes, descriptors = [], []
    for number in range(1, BOARD_COUNT + 1):
        board_fd, port_fd = os.openpty()
        tty.setraw(port_fd)
        descriptors += [board_fd, port_fd]
        (tmp_path / f"uart{number}").symlink_to(os.ttyname(port_fd))
        processes.append(subprocess.Popen(["./mine"], cwd=folder, stdin=board_fd, stdout=board_fd))
    text = (folder / "mine.toml").read_text()
    text = re.sub(r"^run = .*$", command.replace("/dev/uart", f"{tmp_path}/uart"), text, flags=re.MULTILINE)
    (folder / "mine.toml").write_text(re.sub(r"^voters = .*$", f"voters = {BOARD_COUNT}", text, flags=re.MULTILINE))
    yield folder / "mine.toml"
    for process in processes:
        process.kill()
        process.wait()
    for descriptor in descriptors:
        os.close(descriptor)


def test_serial_boards_work_as_replicas(uart_campaign: Path) -> None:
    run = run_on_sim(uart_campaign)
    assert run.verdict == "valid", run.checks
    detail = find_check(run, "linearizability")["detail"]
    assert int(detail.split()[0]) > 50, detail
