"""MicroPython itself on an emulated chip. It needs an image, which nobody may commit:

    BROWNOUT_IMAGE=RPI_PICO-20250911-v1.26.1.uf2 python -m pytest -m long tests/emulated/test_emulated_micropython.py

Images are at https://micropython.org/download/RPI_PICO/.
"""

from __future__ import annotations

import hashlib
import os
import struct
from pathlib import Path

import pytest
from brownout.hardware.flashing.uf2 import decode_uf2
from brownout_chip.chip import Chip, HaltReason
from brownout_chip.prompt import Prompt, PromptError

IMAGE_VARIABLE = "BROWNOUT_IMAGE"
pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(IMAGE_VARIABLE not in os.environ, reason=f"{IMAGE_VARIABLE} names no image"),
]


def boot_to_prompt() -> Prompt:
    chip = Chip(b"\x01\x02\x03\x04\x05\x06\x07\x08")
    image = Path(os.environ[IMAGE_VARIABLE])
    for address, data in decode_uf2(image.read_bytes(), str(image)):
        chip.write_flash(address - 0x10000000, data)
    chip.power_on(seed=1)
    prompt = Prompt(chip)
    prompt.read_until(b">>> ")
    return prompt


def test_micropython_boots_and_executes_code() -> None:
    prompt = boot_to_prompt()
    assert (
        prompt.execute("import machine; print(machine.unique_id())")
        == b"b'\\x01\\x02\\x03\\x04\\x05\\x06\\x07\\x08'\r\n"
    )
    assert prompt.execute("print(10 / 4, int(-7.9), 1e-7, 355 // -113)") == b"2.5 -7 1e-07 -4\r\n"
    # Releases of MicroPython print an inexact float with different numbers of digits, so its bits are compared.
    code = "import struct; print(struct.pack('<f', 2 ** 0.5).hex())"
    assert prompt.execute(code).strip() == struct.pack("<f", 2**0.5).hex().encode()
    code = "import hashlib; print(hashlib.sha256(b'abc' * 1000).digest().hex())"
    assert prompt.execute(code).strip() == hashlib.sha256(b"abc" * 1000).hexdigest().encode()
    with pytest.raises(PromptError, match="ZeroDivisionError"):
        prompt.execute("1 / 0")


def test_sleep_follows_emulated_clock() -> None:
    prompt = boot_to_prompt()
    start_ns = prompt.chip.now_ns
    code = "import time; t = time.ticks_us(); time.sleep(20); print(time.ticks_diff(time.ticks_us(), t))"
    elapsed_us = int(prompt.execute(code))
    assert 20_000_000 <= elapsed_us < 20_010_000
    assert 20.0 <= (prompt.chip.now_ns - start_ns) / 1e9 < 20.1


def test_files_survive_power_cycle_and_reset() -> None:
    prompt = boot_to_prompt()
    prompt.execute("f = open('kept', 'w')\nfor n in range(3000): f.write('%d ' % n)\nf.close()")
    prompt.write(b"import machine; machine.reset()\x04")
    prompt.read_until(b">>> ")
    read_code = "text = open('kept').read(); print(len(text), text[-10:], machine.reset_cause())"
    assert prompt.execute("import machine\n" + read_code) == b"13890 2998 2999  3\r\n"
    chip = prompt.chip
    chip.power_off()
    assert chip.halted == HaltReason.POWER_FAILED
    chip.power_on(chip.now_ns, seed=2)
    prompt = Prompt(chip)
    prompt.read_until(b">>> ")
    assert prompt.execute("import machine\n" + read_code) == b"13890 2998 2999  1\r\n"


def test_repeated_run_gives_identical_snapshot() -> None:
    def snapshot_hash() -> str:
        prompt = boot_to_prompt()
        prompt.execute("import os\nf = open('x', 'wb')\nfor _ in range(99): f.write(os.urandom(99))\nf.close()")
        return hashlib.sha256(prompt.chip.snapshot()).hexdigest()

    assert snapshot_hash() == snapshot_hash()
