"""A weak supply under the real MicroPython: writes fail, and no code can be loaded, until it is good again."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from brownout_node.core import schema
from mqtt_helpers import wait_until
from pty_board import CLIENT_ID, PtyBoard, install_firmware, make_config, write_genesis_journal


@pytest.fixture
def weak_board(micropython: str, tmp_path: Path) -> Iterator[PtyBoard]:
    """One that has met a weak flash with a command's value, and cannot load degraded.py from there."""
    install_firmware(tmp_path, make_config())
    write_genesis_journal(tmp_path)
    shutil.copy(Path(__file__).with_name("weak_board.py"), tmp_path)
    board = PtyBoard(micropython, tmp_path, "weak_board.py")
    board.send_command(1, schema.PUT, "k", "one")
    assert board.wait_for_reply()[1:3] == (1, schema.OK)
    (tmp_path / "brownout_node/degraded.mpy").rename(tmp_path / "degraded")
    (tmp_path / "weak").touch()
    board.send_command(2, schema.PUT, "k", "two")
    wait_until((tmp_path / "met").exists, "the board writes")
    yield board
    board.kill()


def test_failed_write_is_retried_after_supply_recovers(weak_board: PtyBoard, micropython: str) -> None:
    assert weak_board.replies.empty()
    (weak_board.folder / "weak").unlink()
    assert weak_board.wait_for_reply() == (CLIENT_ID, 2, schema.OK, "two", 0)
    assert weak_board.wait_for_event("waited")[:1] == [1]  # in the same boot
    weak_board.kill()
    rebooted = PtyBoard(micropython, weak_board.folder)
    rebooted.send_command(3, schema.GET, "k")
    assert rebooted.wait_for_reply()[3] == "two"
    rebooted.kill()


def test_journal_lost_during_sag_is_not_rewritten(weak_board: PtyBoard) -> None:
    """The node knows what it promised, and the next boot would not."""
    journal = weak_board.folder / "journal.bin"
    data = bytearray(journal.read_bytes())
    data[data.index(b"BJL1") + 20] ^= 0xFF  # in the first record of all
    journal.write_bytes(data)
    (weak_board.folder / "degraded").rename(weak_board.folder / "brownout_node/degraded.mpy")
    (weak_board.folder / "weak").unlink()
    assert "weak supply" in weak_board.wait_for_event("degraded")[5]
    assert weak_board.replies.empty()


@pytest.mark.rest
def test_failed_starts_are_cleared_after_supply_recovers(micropython: str, tmp_path: Path) -> None:
    install_firmware(tmp_path, make_config())
    write_genesis_journal(tmp_path)
    shutil.copy(Path(__file__).with_name("weak_board.py"), tmp_path)
    failed_starts_file = tmp_path / "brownout_node.failed"
    failed_starts_file.write_text("OSError: 5")
    board = PtyBoard(micropython, tmp_path, "weak_board.py")
    board.wait_for_event("boot")
    (tmp_path / "weak_files").touch()
    wait_until((tmp_path / "met").exists, "the board looks for failed starts", 15.0)
    (tmp_path / "weak_files").unlink()
    wait_until(lambda: not failed_starts_file.exists(), "the board forgets them", 15.0)
    board.kill()
