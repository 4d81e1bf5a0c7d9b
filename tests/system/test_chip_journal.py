"""A stock image of an ESP32 gets a partition for the journal, esptool writes it, and a reader not ours lists it."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from brownout.cli import main
from esp32_images import APP, CHIPS, DATA, DEFAULT, HEAD, WITH_VFS, Row, program, stock, table
from esp32_mock_bootloader import mock_bootloader
from mp_image_tool_esp32.partition_table import PartitionTable

pytestmark = pytest.mark.system
KIB = 1024
OTA: tuple[Row, ...] = (
    ("nvs", DATA, 2, 0x9000, 0x4000),
    ("otadata", DATA, 0, 0xD000, 0x2000),
    ("phy_init", DATA, 1, 0xF000, 0x1000),
    ("ota_0", APP, 16, 0x10000, 0x180000),
    ("ota_1", APP, 17, 0x190000, 0x180000),
)
ROMFS: tuple[Row, ...] = (*HEAD, ("factory", APP, 0, 0x10000, 0x1D0000), ("romfs", DATA, 0x8F, 0x1E0000, 0x20000))
SMALL: tuple[Row, ...] = (*HEAD, ("factory", APP, 0, 0x10000, 0x160000))
FULL: tuple[Row, ...] = (*HEAD, ("factory", APP, 0, 0x10000, 0x3C0000))


def make(tmp_path: Path, image: bytes) -> tuple[int, Path]:
    """The exit code of `brownout chip journal`, and what it wrote."""
    given, made = tmp_path / "stock.bin", tmp_path / "roomy.bin"
    given.write_bytes(image)
    return main(["chip", "journal", str(given), "--out", str(made)]), made


def listed(rows: bytes) -> dict[str, tuple[int, int]]:
    """What mp-image-tool-esp32 finds, the MD5 of the rows checked."""
    return {row.name: (row.offset, row.size) for row in PartitionTable.from_bytes(rows)}


def test_it_arrives_on_the_chip(tmp_path: Path) -> None:
    room = 0x30000  # of the program: esptool writes all that lies before the files
    vfs = 0x10000 + room
    code, made = make(
        tmp_path, stock((*HEAD, ("factory", APP, 0, 0x10000, room), ("vfs", DATA, 0x81, vfs, 0x400000 - vfs)))
    )
    assert code == 0
    back = tmp_path / "table.bin"
    with mock_bootloader(chip="esp32") as mock:
        board = f"b1={mock.url()}"
        assert main(["chip", "write", str(made), board, "--chip", "esp32", "--no-reset"]) == 0
        words = ["--chip", "esp32", "--port", mock.url(), "--before", "no-reset", "--after", "no-reset", "--no-stub"]
        subprocess.run(
            [sys.executable, "-m", "esptool", *words, "read-flash", "0x8000", "0xc00", str(back)],
            check=True, capture_output=True,
        )  # fmt: skip
    assert listed(back.read_bytes()) == {
        "nvs": (0x9000, 0x6000),
        "phy_init": (0xF000, 0x1000),
        "factory": (0x10000, room),
        "journal": (vfs, 128 * KIB),
        "vfs": (vfs + 128 * KIB, 0x400000 - vfs - 128 * KIB),
    }


@pytest.mark.parametrize(
    ("rows", "chip", "flash_mib", "journal_at"),
    [
        (DEFAULT, "esp32", 4, 0x200000),
        (DEFAULT, "esp32s3", 8, 0x200000),
        (WITH_VFS, "esp32c3", 4, 0x200000),
        (OTA, "esp32", 4, 0x310000),
        (ROMFS, "esp32c3", 4, 0x200000),
        (SMALL, "esp32", 2, 0x170000),
    ],
    ids=["default", "8 MiB", "vfs in the table", "ota", "romfs", "2 MiB"],
)
def test_every_table_of_the_port_gets_one(
    tmp_path: Path, rows: tuple[Row, ...], chip: str, flash_mib: int, journal_at: int
) -> None:
    before = stock(rows, chip, flash_mib)
    code, made = make(tmp_path, before)
    assert code == 0
    after = made.read_bytes()
    at = 0x8000 - CHIPS[chip][1]
    was, now = listed(before[at : at + 0xC00]), listed(after[at : at + 0xC00])
    assert now.pop("journal") == (journal_at, 128 * KIB)
    if "vfs" in was:
        assert now.pop("vfs") == (was["vfs"][0] + 128 * KIB, was["vfs"][1] - 128 * KIB)
        del was["vfs"]
    assert now == was
    # Nothing else is touched, and the journal and the file system's first two blocks come erased, whatever was there.
    assert after[:at] == before[:at]
    assert after[at + 0xC00 : len(before)] == before[at + 0xC00 :]
    assert after[len(before) :] == b"\xff" * (journal_at + 128 * KIB + 8 * KIB - CHIPS[chip][1] - len(before))


def test_the_old_files_in_a_whole_flash_s_image_do_not_come_along(tmp_path: Path) -> None:
    whole = stock(WITH_VFS).ljust(0x400000 - 0x1000, b"\x55")
    code, made = make(tmp_path, whole)
    assert code == 0
    after = made.read_bytes()
    begins, ends = 0x200000 - 0x1000, 0x222000 - 0x1000
    assert after[begins:ends] == b"\xff" * (ends - begins)
    assert len(after) == len(whole)


def test_an_image_with_a_journal_is_left_as_it_is(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    _code, made = make(tmp_path, stock())
    once = made.read_bytes()
    capsys.readouterr()
    code, again = make(tmp_path, once)
    assert (code, again.read_bytes()) == (0, once)
    assert "already has a journal" in capsys.readouterr().out.replace("\n", " ")


def spoilt_table() -> bytes:
    image = bytearray(stock())
    image[0x7000 + 4] ^= 1
    return bytes(image)


REFUSED = {
    "a UF2 file": (b"UF2\n" + bytes(508), "0x55"),
    "an empty file": (b"", "got 0"),
    "an application without a boot loader": (program("esp32", 0x9000), "no partition table at 0x8000"),
    "a boot loader alone": (program("esp32", 0x2000), "the file has only"),
    "a chip that is not written": (stock(chip="esp32p4"), "esp32p4"),
    "cut in the application": (stock()[:-1000], "cut short"),
    "a damaged table": (spoilt_table(), "MD5"),
    "no room": (stock(FULL), "192 KiB are for files"),
    "a table for a larger flash": (stock(WITH_VFS, flash_mib=2), "2MB"),
    "no application": (stock()[:0x7000] + table(HEAD) + bytes(100), "nvs, phy_init"),
}


@pytest.mark.parametrize("name", REFUSED)
def test_what_cannot_get_one_is_said(name: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    image, found = REFUSED[name]
    code, made = make(tmp_path, image)
    said = capsys.readouterr().err.replace("\n", " ")
    assert (code, made.exists()) == (2, False), said
    assert "stock.bin" in said
    assert found in said
