"""The flash of a virtual board as the host sees it: images made by MicroPython's own LittleFS, and the control page."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout.labs.components.flash_image import (
    BLOCK_BYTES,
    ControlPage,
    Geometry,
    control_path,
    create,
    prepare,
    read_files,
    wipe_journal,
)
from brownout.labs.components.process import LabError

SMALL_GEOMETRY = Geometry(filesystem_blocks=32, journal_blocks=8)


def test_files_round_trip_through_image(tmp_path: Path) -> None:
    image = tmp_path / "b1.bin"
    files = {"main.py": b"print('hello')\n", "lib/deep/er/data.bin": bytes(range(256)) * 40, "empty": b""}
    create(image, SMALL_GEOMETRY, files)
    assert image.stat().st_size == SMALL_GEOMETRY.size_bytes == 40 * BLOCK_BYTES
    assert read_files(image, SMALL_GEOMETRY) == files
    assert list(tmp_path.iterdir()) == [image]


def test_new_journal_region_is_erased(tmp_path: Path) -> None:
    image = tmp_path / "b1.bin"
    create(image, SMALL_GEOMETRY)
    assert image.read_bytes()[32 * BLOCK_BYTES :] == b"\xff" * (8 * BLOCK_BYTES)
    assert read_files(image, SMALL_GEOMETRY) == {}


def test_oversized_files_leave_image_unchanged(tmp_path: Path) -> None:
    image = tmp_path / "b1.bin"
    create(image, SMALL_GEOMETRY, {"main.py": b"1"})
    with pytest.raises(LabError, match="cannot make its file system: the files do not fit"):
        create(image, SMALL_GEOMETRY, {"big": bytes(33 * BLOCK_BYTES)})
    assert read_files(image, SMALL_GEOMETRY) == {"main.py": b"1"}
    assert list(tmp_path.iterdir()) == [image]


def test_journal_wipe_preserves_file_system(tmp_path: Path) -> None:
    image = tmp_path / "b1.bin"
    create(image, SMALL_GEOMETRY, {"main.py": b"1"})
    content = bytearray(image.read_bytes())
    content[32 * BLOCK_BYTES :] = bytes(8 * BLOCK_BYTES)
    image.write_bytes(content)
    wipe_journal(image, SMALL_GEOMETRY)
    assert image.read_bytes()[32 * BLOCK_BYTES :] == b"\xff" * (8 * BLOCK_BYTES)
    assert read_files(image, SMALL_GEOMETRY) == {"main.py": b"1"}


def test_prepare_keeps_flash_unless_erasing(tmp_path: Path) -> None:
    template, image = tmp_path / "empty", tmp_path / "b1.bin"
    create(template, SMALL_GEOMETRY)
    create(image, SMALL_GEOMETRY, {"main.py": b"1"})
    prepare(image, SMALL_GEOMETRY, template)
    assert read_files(image, SMALL_GEOMETRY) == {"main.py": b"1"}
    prepare(image, SMALL_GEOMETRY, template, erase=True)
    assert read_files(image, SMALL_GEOMETRY) == {}


def test_wrong_image_size_is_rejected(tmp_path: Path) -> None:
    template, image = tmp_path / "empty", tmp_path / "b1.bin"
    create(template, SMALL_GEOMETRY)
    image.write_bytes(b"\xff" * 100)
    with pytest.raises(LabError, match=r"b1.bin has 100 bytes, .* or with --erase"):
        prepare(image, SMALL_GEOMETRY, template)


@pytest.mark.parametrize("blocks", [(15, 32), (256, 7), (0, 0)])
def test_too_small_geometry_is_rejected(blocks: tuple[int, int]) -> None:
    with pytest.raises(LabError, match="at least 16 blocks"):
        Geometry(*blocks)


def test_cut_is_armed_relative_to_operation_count(tmp_path: Path) -> None:
    page = ControlPage(tmp_path / "b1.bin")
    assert page.armed() is None
    counter_bytes = b"".join(number.to_bytes(4, "little") for number in (5, 1, 30, 2))
    path = control_path(tmp_path / "b1.bin")
    original = path.read_bytes()
    path.write_bytes(original[:8] + counter_bytes + original[24:])
    assert page.counters() == {
        "programs": 35,
        "erases": 3,
        "filesystem": {"programs": 5, "erases": 1},
        "journal": {"programs": 30, "erases": 2},
        "refused": 0,
    }
    page.arm(4, 100)
    assert page.armed() == {"operation": 4, "byte": 100}
    assert path.read_bytes()[:8] == (42).to_bytes(4, "little") + (100).to_bytes(4, "little")
    page.arm(0, 7)
    assert page.armed() is None
    page.close()


def test_counters_persist_across_labs(tmp_path: Path) -> None:
    image = tmp_path / "b1.bin"
    ControlPage(image).close()
    control_path(image).write_bytes(bytes(8) + b"\x07\0\0\0" * 4)
    page = ControlPage(image)
    assert page.counters()["programs"] == 14
    page.close()
