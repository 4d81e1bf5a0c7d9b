"""Each peripheral of an emulated chip, used by program.c as programs use it on a real one."""

from __future__ import annotations

import re
import struct
import subprocess
from pathlib import Path

import pytest
from brownout.config.rig.file import load_rig
from brownout.hardware.flashing.uf2 import encode_uf2
from brownout_chip.build import build_wasm
from brownout_chip.chip import MACHINE_WASM, HaltReason
from inspectable_chip import InspectableChip
from small_images import COMPILER, compile_image
from unplanned_failures import simulate_unplanned_failures

pytestmark = pytest.mark.rest

TEST_FOLDER = Path(__file__).parent
RESULTS_ADDRESS = 0x20030000
ECHO_INPUT = (b"Hello, board! " * 15)[:200]  # so much the program sends back


def result_field_names() -> list[str]:
    """The fields of `struct seen`, an array's elements each by itself."""
    fields = re.search(r"struct seen \{(.*?)\};", (TEST_FOLDER / "program.c").read_text(), re.DOTALL)
    assert fields is not None
    field_names = []
    for name, size in re.findall(r"(\w+)(?:\[(\d)\])?[,;]", fields[1]):
        field_names += [f"{name}{index}" for index in range(int(size))] if size else [name]
    return field_names


@pytest.fixture(scope="module")
def program_image(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    return compile_image("program", tmp_path_factory.mktemp("program"))


def start_chip(image: bytes, wasm_file: Path = MACHINE_WASM) -> InspectableChip:
    chip = InspectableChip(b"\x11\x22\x33\x44\x55\x66\x77\x88", wasm_file)
    chip.write_flash(0, image)
    chip.power_on(seed=1)
    return chip


def run_with_usb_input(chip: InspectableChip, step_ns: int, until_ns: int = 3_000_000_000) -> bytes:
    output, unsent = b"", ECHO_INPUT
    while chip.now_ns < until_ns:
        output += chip.run(min(chip.now_ns + step_ns, until_ns))
        if chip.is_connected:
            unsent = unsent[chip.give(unsent) :]
    return output


@pytest.mark.needs(COMPILER)
def test_peripherals_match_datasheet(program_image: bytes) -> None:
    chip = start_chip(program_image)
    output = run_with_usb_input(chip, 10_000_000)
    assert output == ECHO_INPUT.upper()
    results = dict(
        zip(
            result_field_names(),
            struct.unpack(
                f"<{len(result_field_names())}I", chip.read_ram(RESULTS_ADDRESS, 4 * len(result_field_names()))
            ),
            strict=True,
        )
    )
    assert results.pop("random") not in (0, 0xFFFFFFFF)
    assert results == {
        "done": 1,
        "clock_mhz": 125,
        "alarm_us": 1000,
        "nested": 12,
        "systicks": 12,  # each 1000 cycles, for 100 microseconds
        "polled_us": 50,
        "flag_again": 0,  # reading COUNTFLAG clears it
        "svc": 77,
        "quotient": 1000,
        "remainder": 3,
        "negative": 0xFFFFFFFD,  # -7 / 2
        "lock_first": 8,
        "lock_again": 0,
        "pins": 1 << 5 | 1 << 3,
        "popcount": 9,
        "zeros": 1615,
        "sum": struct.unpack("<I", struct.pack("<f", 3.75))[0],
        "product": struct.unpack("<I", struct.pack("<f", 3.375))[0],
        "root": struct.unpack("<I", struct.pack("<f", 2.0))[0],
        **dict(zip(("third0", "third1"), struct.unpack("<2I", struct.pack("<d", 1 / 3)), strict=True)),
        "copied": int.from_bytes(b"049\0", "big"),
        "programmed": int.from_bytes(bytes(index * 37 % 256 for index in range(4, 8)), "little"),
        "kept": int.from_bytes(bytes(index * 37 % 256 & 0xF0 for index in range(4, 8)), "little"),
        "erased": 0xFFFFFFFF,
        "identity": 0xEF4015,  # as a W25Q16JV names itself
        "number0": 0x11223344,
        "number1": 0x55667788,
        "date": 2024 << 12 | 1 << 8 | 1,  # a second after the old year's last
        "time": 1 << 24,
        "reason": 1,  # the watchdog's timer
        "scratch": 4711,
        "echoed": 200,
    }
    assert (chip.halted, chip.lacks, chip.programs, chip.erases) == (HaltReason.NOT, (), 2, 2)


@pytest.mark.needs(COMPILER)
def test_state_is_independent_of_steps_and_snapshots(program_image: bytes) -> None:
    chip = start_chip(program_image)
    run_with_usb_input(chip, 10_000_000, 100_000_000)
    middle_snapshot = chip.snapshot()
    chip.run(1_000_000_000)
    final_snapshot = chip.snapshot()
    chip.restore(middle_snapshot)
    assert chip.now_ns < 200_000_000
    while chip.now_ns < 1_000_000_000:
        chip.run(min(chip.now_ns + 99_991, 1_000_000_000))
    assert chip.snapshot() == final_snapshot


def zero_bit_count(cells: bytes) -> int:
    """The bits that are not set."""
    return sum(8 - cell.bit_count() for cell in cells)


@pytest.mark.needs(COMPILER)
def test_cut_inside_flash_operation_tears_cells(program_image: bytes) -> None:
    """An erase leaves a few cells as they were, and a program has half of its bits fall, wherever they are."""
    page = bytes(index * 37 % 256 for index in range(256))
    for operation, part, min_zeros, max_zeros in (
        (1, 200, 1, 4096),
        (2, 128, zero_bit_count(page) // 2 - 1, zero_bit_count(page) // 2 + 1),
    ):
        chip = start_chip(program_image)
        chip.write_flash(0x100000, bytes(4096))
        chip.cut_at(operation, part)
        chip.run(1_000_000_000)
        assert chip.halted == HaltReason.POWER_FAILED
        cells = chip.read_flash(0x100000, 4096)
        assert min_zeros <= zero_bit_count(cells) <= max_zeros
        if operation == 2:
            assert all(cell & expected == expected for cell, expected in zip(cells, page, strict=False))
            assert cells[256:] == b"\xff" * 3840
        assert chip.operations()[-1].number == operation
        chip.power_on(chip.now_ns, seed=2)
        assert chip.halted == HaltReason.NOT


@pytest.mark.needs(COMPILER)
def test_timed_power_off_leaves_partial_erase(program_image: bytes) -> None:
    """One takes 45 ms. Its cells rise together, half way through; a few are early, and a few late."""
    for after_ms, min_zeros, max_zeros in ((20, 7 * 4096, 8 * 4096 - 1), (40, 1, 4096)):
        chip = start_chip(program_image)
        chip.write_flash(0x100000, bytes(4096))
        while not chip.operations():
            chip.run(chip.now_ns + 100_000)
        chip.run(chip.operations()[0].at_ns + after_ms * 1_000_000)
        chip.power_off()
        assert min_zeros <= zero_bit_count(chip.read_flash(0x100000, 4096)) <= max_zeros


def test_empty_flash_halts_with_no_image() -> None:
    chip = InspectableChip()
    chip.power_on()
    chip.run(1_000_000)
    assert chip.halted == HaltReason.NO_IMAGE


@pytest.mark.needs("clang")
def test_bundled_wasm_matches_its_source(tmp_path: Path) -> None:
    version = subprocess.run(["clang", "--version"], capture_output=True, text=True, check=True).stdout
    build_wasm(tmp_path / "chip.wasm")
    if "version 14." in version:  # another compiler makes other bytes of the same source
        assert (tmp_path / "chip.wasm").read_bytes() == MACHINE_WASM.read_bytes()


@pytest.mark.long  # the machine with a cache is for measuring, and ships with nothing
@pytest.mark.needs(COMPILER, "clang")
def test_cache_build_adds_flash_wait_time(program_image: bytes, tmp_path: Path) -> None:
    build_wasm(tmp_path / "cached.wasm", "-DCACHE")
    chips = [start_chip(program_image, machine) for machine in (MACHINE_WASM, MACHINE_WASM, tmp_path / "cached.wasm")]
    for chip in chips:
        chip.run(50_000)
    uncached, uncached_repeat, cached = (bytes(chip.registers) for chip in chips)
    assert uncached == uncached_repeat != cached


@pytest.mark.needs(COMPILER)
def test_traceback_on_chip_makes_run_invalid(tmp_path: Path) -> None:
    """Here without MicroPython: the program says what that says of an error, and nothing of a boot."""
    output = r'"Traceback (most recent call last):\r\n  File \"app.py\", line 3, in f\r\nKeyError: 7\r\n"'
    image = tmp_path / "image.uf2"
    image.write_bytes(encode_uf2(compile_image("program", tmp_path, f"-DSAYS={output}"), 0x10000000, "rp2040"))
    verdict_json = simulate_unplanned_failures(load_rig("chip").with_image(image), tmp_path)
    crashes, telemetry = verdict_json["checks"]
    assert (verdict_json["verdict"], crashes["verdict"], telemetry["verdict"]) == ("invalid", "invalid", "unknown")
    assert crashes["detail"].startswith("the firmware of b1 ended with KeyError: 7 (app.py:3), at ")
    assert telemetry["detail"].startswith("the run never began: board b1 does not boot: KeyError: 7")
