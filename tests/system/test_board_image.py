"""A board's files as one LittleFS image: it reads back, and MicroPython itself mounts it and imports from it."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from brownout.config.rig.boards import load_board_model
from brownout.errors import UsageError
from brownout.hardware.flashing.board_image import (
    BLOCK_BYTES,
    MemoryRegion,
    build_journal_image,
    build_littlefs_image,
)
from brownout.hardware.flashing.build import build_firmware
from brownout.hardware.flashing.session import build_config_file
from brownout.util.interpreter import require_interpreter
from brownout_node.core import codec, schema
from brownout_node.storage.journal import Journal
from littlefs_images import read_littlefs_image

pytestmark = pytest.mark.system
BLOCK_COUNT = 128
MOUNT_SCRIPT = """\
import sys, vfs
class Ram:
    def __init__(self, path):
        with open(path, "rb") as file:
            self.data = bytearray(file.read())
    def readblocks(self, block, buffer, offset=0):
        at = block * 4096 + offset
        buffer[:] = self.data[at : at + len(buffer)]
    def writeblocks(self, block, buffer, offset=0):
        at = block * 4096 + offset
        self.data[at : at + len(buffer)] = buffer
    def ioctl(self, operation, argument):
        if operation == 4:
            return len(self.data) // 4096
        if operation == 5:
            return 4096
        if operation == 6:
            return 0
vfs.mount(vfs.VfsLfs2(Ram(sys.argv[1])), "/board")
sys.path[:] = ["/board"]
from brownout_node.core import config
import json
with open("/board/config.json") as file:
    print(config.__file__, json.load(file)["board"])
with open("/board/written", "w") as file:
    file.write("and it can be written to")
with open("/board/written") as file:
    print(file.read())
"""


def sample_board_files() -> dict[str, bytes]:
    firmware = build_firmware(load_board_model("virtual"))
    config = build_config_file({"board": 3, "cluster": 7})
    return {file.path: file.data for file in (*firmware.files, config)}


def test_image_round_trips_and_mounts_in_micropython(tmp_path: Path) -> None:
    files = sample_board_files()
    image = build_littlefs_image(files, BLOCK_COUNT)
    assert len(image) == BLOCK_COUNT * BLOCK_BYTES
    assert read_littlefs_image(image) == files
    # the same files, the same image: its digest says what a board has
    assert image == build_littlefs_image(files, BLOCK_COUNT)
    (tmp_path / "image").write_bytes(image)
    (tmp_path / "mount.py").write_text(MOUNT_SCRIPT)
    micropython = require_interpreter().path
    result = subprocess.run(
        [micropython, str(tmp_path / "mount.py"), str(tmp_path / "image")],
        capture_output=True, text=True, timeout=20, check=False, cwd=tmp_path,
    )  # fmt: skip
    assert result.stdout.splitlines() == ["/board/brownout_node/core/config.mpy 3", "and it can be written to"], result


def test_oversized_files_are_rejected() -> None:
    with pytest.raises(UsageError, match="1 files of 65536 bytes do not fit in a file system of 8 blocks"):
        build_littlefs_image({"big": bytes(65536)}, 8)
    with pytest.raises(UsageError, match="8 or more"):
        build_littlefs_image({}, 1)


def test_journal_image_has_board_genesis_record() -> None:
    image = build_journal_image(7, 3, 32)
    assert len(image) == 32 * BLOCK_BYTES
    journal = Journal(MemoryRegion(image))
    journal.open()
    assert journal.condition == schema.JOURNAL_VALID
    assert journal.get(schema.JOURNAL_GENESIS) == codec.pack("uu", (7, 3))
