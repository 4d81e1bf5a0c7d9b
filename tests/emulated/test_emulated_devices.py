"""What programs in C use of an emulated chip: devices.c and movers.c say by a serial port what they saw."""

from __future__ import annotations

import math
import struct
from pathlib import Path
from zlib import crc32

import pytest
from brownout_chip.chip import Chip, HaltReason
from small_images import COMPILER, compile_image

BUTTON_PIN_MASK = 1 << 3
TYPED_LINE = b"a line\n"


def run_and_collect_output(chip: Chip, step_ns: int, until_ns: int) -> str:
    """All that the program says, when somebody presses its button and types a line."""
    output = b""
    while chip.now_ns < until_ns and chip.halted == HaltReason.NOT:
        chip.run(min(chip.now_ns + step_ns, until_ns), stop_at_serial=True)
        line = chip.take_serial()
        output += line
        if line and output.endswith(b"press\r\n"):
            chip.hold_pins(BUTTON_PIN_MASK, 0)
        if line and output.endswith(b"type\r\n"):
            assert chip.give_serial(TYPED_LINE) == len(TYPED_LINE)
    return output.decode().replace("\r\n", "\n")


def math_results(number: float) -> list[float]:
    unary_functions = [math.cos, math.sin, math.tan, math.exp, math.log]
    return [*(function(number) for function in unary_functions), math.atan2(number, -2)]


def program_output_lines(name: str, folder: Path, expected_reset_count: int, until_ns: int, step_ns: int) -> list[str]:
    """What that program says: the same however the host cuts time, and with all that it uses there."""
    image = compile_image(name, folder)
    runs = []
    for run_step_ns in (until_ns, step_ns):
        chip = Chip()
        chip.write_flash(0, image)
        chip.power_on(seed=1)
        runs.append((run_and_collect_output(chip, run_step_ns, until_ns), chip.halted, chip.lacks, chip.resets))
    assert runs[0] == runs[1]
    output, *final_state = runs[0]
    assert final_state == [HaltReason.NOT, (), expected_reset_count]
    return output.splitlines()


@pytest.mark.needs(COMPILER)
def test_c_program_can_use_chip_devices(tmp_path: Path) -> None:
    lines = program_output_lines("devices", tmp_path, 3, 100_000_000, 77_777)
    input_hash = 0
    for byte in TYPED_LINE:
        input_hash = (input_hash * 31 + byte) % 2**32
    assert [line for line in lines if not line.startswith("maths")] == [
        "echoed 6",
        "core 1 says 107",
        "counted 2000",
        "by DMA HELLO ",
        "raised 3",
        "left 0",
        "edges 10",
        "press",
        "pressed 1",
        "type",
        f"heard {input_hash}",
        "I2C gave up 1",
        "I2C says once 10",  # by this pico-sdk learns it
        "I2C then 16",  # there is room to send, and no more
        "SPI 0",
        "SPI then 3",
        "again 4",
        "from the beginning 0",
    ]
    maths_rows = [[int(word) for word in line.split()[1:]] for line in lines if line.startswith("maths")]
    expected = [value for number in (1, 2.5, 0.1, 12.5) for value in math_results(number)]
    for (single, high, low), value in zip(maths_rows, expected, strict=True):
        assert struct.unpack("<f", struct.pack("<I", single))[0] == pytest.approx(value, rel=2e-7)
        assert struct.unpack("<d", struct.pack("<II", low, high))[0] == pytest.approx(value, rel=1e-15, abs=1e-15)


@pytest.mark.needs(COMPILER)
def test_dma_adc_pwm_and_alarm_match_datasheet(tmp_path: Path) -> None:
    """Lists, rings, pace and checksums of the DMA, the ADC's queue, PWM, the clock's alarm, accesses of any width."""
    rows = [line.rpartition(" ") for line in program_output_lines("movers", tmp_path, 1, 1_100_000_000, 777_777)]
    elapsed_us = {label: int(number) for label, _, number in rows if label in ("by a timer", "by PWM")}
    assert elapsed_us["by a timer"] == pytest.approx(10 * 1250 / 6.5, abs=20)
    assert elapsed_us["by PWM"] == pytest.approx(10 * 1000 / 6.5, abs=20)
    text = b"123456789"
    assert [(label, number) for label, _, number in rows if label not in elapsed_us] == [
        ("one two one raised", "3"),
        ("circles circles", "circ"),
        ("busy", "0"),
        ("checksum", str(crc32(text))),
        ("checksum", str(0x0376E6E7)),  # CRC-32/MPEG-2, and CRC-16/CCITT-FALSE: their catalogues' check values
        ("checksum", str(0x29B1)),
        ("checksum", str(sum(text))),
        ("an error of the bus", "6"),
        ("measured", "876"),
        ("queued", "2068"),
        ("queued", "876"),
        ("each us", "10"),
        ("byte", str(876 >> 4)),
        ("wraps us", "5000"),
        ("rings at", "0"),
        *((label, "1") for label in ("by a byte", "by half a word", "half of it", "cleared", "filled", "in its bank")),
        ("streamed", "1"),
        ("and no more", "3"),
        ("the", "end"),
    ]
