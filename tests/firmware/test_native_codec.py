"""The codec's loops in machine code do what the codec does, whatever they are given, under the real MicroPython."""

from __future__ import annotations

import os
import platform
from pathlib import Path

import mpy_cross
import pytest
from brownout.config.rig.boards import load_board_model
from brownout.hardware.flashing.build import NATIVE_MARKER, build_firmware
from brownout.labs.emulated.board import FILE_SYSTEM_OFFSET
from brownout.labs.emulated.image import build_file_system, read_image
from brownout_chip.chip import Chip
from brownout_chip.prompt import Prompt

FIRMWARE = Path(__file__).resolve().parents[2] / "firmware"
VECTORS_SCRIPT = Path(__file__).with_name("quick_vectors.py")
IMAGE_VARIABLE = "BROWNOUT_IMAGE"
ARCHITECTURE_FLAGS = {"x86_64": ["-march=x64"]}  # elsewhere the same source runs as any other


def test_native_codec_matches_python_codec(run_micropython, tmp_path):
    source = (FIRMWARE / "brownout_node/ports/quick.py").read_bytes()
    target = tmp_path / "brownout_node_quick.mpy"
    script = tmp_path / "quick.py"
    flags = ARCHITECTURE_FLAGS.get(platform.machine(), [])
    script.write_bytes(NATIVE_MARKER.sub(rb"\1@micropython.\2\n", source).replace(b"..core", b"brownout_node.core"))
    assert mpy_cross.run("-O2", *flags, "-o", str(target), str(script)).wait() == 0
    text = VECTORS_SCRIPT.read_text(encoding="utf-8")
    text = text.replace("from brownout_node.ports import quick", "import brownout_node_quick as quick")
    packed_count, decoded_count, _ = run_micropython(text).split()
    assert int(packed_count) > 300
    assert int(decoded_count) > 500


@pytest.mark.long
@pytest.mark.skipif(IMAGE_VARIABLE not in os.environ, reason=f"{IMAGE_VARIABLE} names no image")
def test_native_codec_matches_on_emulated_pico() -> None:
    """There alone they look at how values lie in memory."""
    firmware = build_firmware(load_board_model("pico"), unstripped=True)
    chip = Chip()
    chip.write_flash(0, read_image(Path(os.environ[IMAGE_VARIABLE])).data)
    chip.write_flash(FILE_SYSTEM_OFFSET, build_file_system(firmware, {"cluster": 1, "board": 1}))
    chip.power_on(seed=1)
    prompt = Prompt(chip, within_s=200)
    text = VECTORS_SCRIPT.read_text(encoding="utf-8").replace("(500)", "(200)")
    packed_count, _, is_native = prompt.execute(text).decode().split()
    assert int(packed_count) > 120
    assert is_native == "True"
