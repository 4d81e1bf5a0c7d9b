"""`chip write` puts only the chip's own firmware over its boot loader."""

import pytest
from brownout.cli import main
from brownout.hardware.flashing.boot_images import compute_boot_checksum, require_boot_image
from brownout.hardware.flashing.uf2 import encode_uf2
from esp32_images import stock_micropython_image

ESP32_IMAGE = stock_micropython_image(size=0x1000)
WRONG_FILES = {
    "a web page": ("a.bin", "esp32c3", b"<html>404 Not Found</html>"),
    "not an image for": ("a.bin", "esp32", b""),
    "it is for esp32": ("a.bin", "esp32s3", ESP32_IMAGE),
    "cut short": ("a.bin", "esp32", ESP32_IMAGE[:-500]),
    "without its boot loader": ("a.bin", "esp32", ESP32_IMAGE[:32] + b"\x32\x54\xcd\xab" + ESP32_IMAGE[36:]),
    "not for rp2350": ("a.uf2", "rp2350", encode_uf2(bytes(256), 0x10000000, "rp2040")),
    "rp2040 can start": ("a.bin", "rp2040", ESP32_IMAGE),
    "rp2350 can start": ("a.bin", "rp2350", ESP32_IMAGE),
}


@pytest.mark.parametrize("words", WRONG_FILES)
def test_file_that_is_no_image_is_refused(tmp_path, capsys, words):
    name, chip, content = WRONG_FILES[words]
    (tmp_path / name).write_bytes(content)
    assert main(["chip", "write", "--chip", chip, str(tmp_path / name), "b1=unplugged"]) == 2
    assert words in " ".join(capsys.readouterr().err.split())


def test_pico_image_is_known_by_its_checksum(tmp_path):
    assert compute_boot_checksum(b"123456789") == 0x0376E6E7  # the standard's check value
    (tmp_path / "a.bin").write_bytes(bytes(252) + compute_boot_checksum(bytes(252)).to_bytes(4, "little"))
    require_boot_image(tmp_path / "a.bin", "rp2040")
