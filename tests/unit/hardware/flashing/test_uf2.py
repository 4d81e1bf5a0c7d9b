"""UF2 files: made, checked block by block, and copied onto a board's drive, which goes away when the board has them."""

from __future__ import annotations

import struct
import threading
import time
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.errors import RigError, UsageError
from brownout.hardware.flashing.uf2 import BLOCK_BYTES, copy_to_drive, encode_uf2, find_uf2_drives, validate_uf2

INFO_FILE_TEXT = "UF2 Bootloader v3.0\nModel: Raspberry Pi RP2\nBoard-ID: RPI-RP2\n"
DATA = bytes(range(256)) * 5 + b"end"
FLASH_ADDRESS = 0x10000000


class FakeBootloader:
    """A folder as the drive of a board in its boot loader: it starts, and the drive is empty, with the last block."""

    def __init__(self, drive: Path, block_count: int) -> None:
        drive.mkdir()
        (drive / "INFO_UF2.TXT").write_text(INFO_FILE_TEXT)
        self.drive, self.received_image = drive, b""
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._wait_for_image, args=(block_count,))

    def _wait_for_image(self, block_count: int) -> None:
        file = self.drive / "brownout.uf2"
        while not self._stop.is_set():
            if file.exists() and file.stat().st_size == block_count * BLOCK_BYTES:
                self.received_image = file.read_bytes()
                (self.drive / "INFO_UF2.TXT").unlink()
                return
            time.sleep(0.005)

    def __enter__(self) -> FakeBootloader:
        self._thread.start()
        return self

    def __exit__(self, *_exception: object) -> None:
        self._stop.set()
        self._thread.join()


def test_image_is_copied_and_board_starts(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "image").write_bytes(DATA)
    uf2_file = tmp_path / "image.uf2"
    argv = [
        "chip",
        "pack",
        str(tmp_path / "image"),
        "--chip",
        "rp2040",
        "--address",
        "0x10100000",
        "--out",
        str(uf2_file),
    ]
    assert main(argv) == 0
    assert uf2_file.read_bytes() == encode_uf2(DATA, FLASH_ADDRESS + 0x100000, "rp2040")
    with FakeBootloader(tmp_path / "RPI-RP2", 6) as board:
        assert main(["chip", "uf2", str(uf2_file), "--drive", str(board.drive)]) == 0
    assert board.received_image == uf2_file.read_bytes()
    assert "6 blocks, and the board has started" in capsys.readouterr().out


def test_blocks_hold_payload_and_address() -> None:
    image = encode_uf2(DATA, FLASH_ADDRESS, "rp2350")
    assert validate_uf2(image, "x") == "rp2350"
    chunks = []
    for offset in range(0, len(image), BLOCK_BYTES):
        _, _, flags, address, size, number, block_count, family = struct.unpack_from("<8I", image, offset)
        assert (flags, address, size, number, block_count) == (
            0x2000,
            FLASH_ADDRESS + 256 * len(chunks),
            256,
            len(chunks),
            6,
        )
        assert family == 0xE48BFF59  # RP2350, secure ARM, of the UF2 families' list
        chunks.append(image[offset + 32 : offset + 32 + size])
    assert b"".join(chunks) == DATA.ljust(6 * 256, b"\0")


def damaged_image(damage: str) -> bytes:
    image = bytearray(encode_uf2(DATA, FLASH_ADDRESS, "rp2040"))
    if damage == "cut short":
        return bytes(image[:-100])
    if damage == "a block is missing":
        return bytes(image[:BLOCK_BYTES] + image[2 * BLOCK_BYTES :])
    if damage == "its end is missing":
        return bytes(image[:-BLOCK_BYTES])
    if damage == "a block is spoilt":
        image[3 * BLOCK_BYTES + 508] ^= 1
        return bytes(image)
    assert damage == "two chips"
    return bytes(image) + encode_uf2(DATA, FLASH_ADDRESS, "rp2350")


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        ("cut short", "not a multiple of 512"), ("a block is missing", "block 1 claims to be number 2 of 6"),
        ("its end is missing", "5 of 6 blocks"), ("a block is spoilt", "block 3 is not a UF2 block"),
        ("two chips", "rp2040 and rp2350"),
    ],
)  # fmt: skip
def test_damaged_image_is_not_copied(tmp_path: Path, damage: str, message: str) -> None:
    (tmp_path / "image.uf2").write_bytes(damaged_image(damage))
    drive = tmp_path / "drive"
    drive.mkdir()
    (drive / "INFO_UF2.TXT").write_text(INFO_FILE_TEXT)
    with pytest.raises(UsageError, match=message):
        copy_to_drive(tmp_path / "image.uf2", drive)
    assert [path.name for path in drive.iterdir()] == ["INFO_UF2.TXT"]


def test_wrong_drive_or_chip_is_rejected(tmp_path: Path) -> None:
    image = tmp_path / "image.uf2"
    image.write_bytes(encode_uf2(DATA, FLASH_ADDRESS, "rp2350"))
    stick = tmp_path / "media" / "user" / "stick"
    stick.mkdir(parents=True)
    with pytest.raises(RigError, match="not an RP2 board's drive"):
        copy_to_drive(image, stick)
    (stick / "INFO_UF2.TXT").write_text(INFO_FILE_TEXT)
    assert find_uf2_drives([tmp_path / "media"]) == {stick: "rp2040"}
    with pytest.raises(UsageError, match="is for rp2350, and the board at .* is an rp2040"):
        copy_to_drive(image, stick)


def test_board_that_never_starts_is_reported(tmp_path: Path) -> None:
    image = tmp_path / "image.uf2"
    image.write_bytes(encode_uf2(DATA, FLASH_ADDRESS, "rp2040"))
    (tmp_path / "INFO_UF2.TXT").write_text(INFO_FILE_TEXT)
    with pytest.raises(RigError, match="6 blocks were copied, but the board did not start"):
        copy_to_drive(image, tmp_path, restart_timeout_s=0.05)


def test_risc_v_image_is_one_for_a_pico_2():
    header = struct.pack("<8I", 0x0A324655, 0x9E5D5157, 0x2000, 0x10000000, 256, 0, 1, 0xE48BFF5A)
    assert validate_uf2(header + bytes(476) + struct.pack("<I", 0x0AB16F30), "riscv.uf2") == "rp2350"
