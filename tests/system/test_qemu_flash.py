"""QEMU writes its flash file in the background. A recording must have each write, in the order of the firmware."""

from __future__ import annotations

import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from brownout.power_cuts.flash_file import FlashFileTarget
from linux_targets import run_to_line

pytestmark = [pytest.mark.system, pytest.mark.needs("qemu-system-arm", "arm-none-eabi-gcc")]

BOARD_DIR = Path(__file__).with_name("odometer")
COMMAND = """sh -c 'echo $$; exec "$@"' - qemu-system-arm -M ast1030-evb,fmc-model=w25q80bl -display none
    -kernel app.elf -serial stdio -drive if=mtd,format=raw,file={flash}"""
ROUND_COUNT = 20
FIRMWARE_C = r"""
#include "odometer.h"
void odometer(const char *name, enum bug bug) {
    for (unsigned round = 0; round < ROUND_COUNT; round++) {
        for (int tick = 0; round == ROUND_COUNT / 2 && tick < IDLE_TICKS; tick++) sleep_a_tick();
        flash_program(0, &round, 4);
        flash_program(SECTOR, &round, 4);
        flash_program(4, &round, 4);
        flash_erase(0);
        flash_erase(SECTOR);
        console_write("round\n", 6);
    }
    console_write("done\n", 5);
    for (;;) sleep_a_tick();
}
"""


@pytest.mark.parametrize(
    "idle_ticks",
    [pytest.param(0, marks=pytest.mark.rest), pytest.param(250, marks=pytest.mark.long)],
    ids=["busy", "idle until its worker has ended"],
)
def test_background_writes_keep_their_order(tmp_path: Path, idle_ticks: int) -> None:
    compiler = ["arm-none-eabi-gcc", "-mcpu=cortex-m4", "-mthumb", "-O1", "-ffreestanding", "-nostdlib"]
    options = [f"-DROUND_COUNT={ROUND_COUNT}", f"-DIDLE_TICKS={idle_ticks}", f"-I{BOARD_DIR}"]
    options += ["-Wl,--section-start=.vectors=0,-Ttext=0x100,-estart", "-o", str(tmp_path / "app.elf")]
    subprocess.run([*compiler, *options, BOARD_DIR / "ast1030.c", "-xc", "-"], input=FIRMWARE_C.encode(), check=True)
    with closing(FlashFileTarget(COMMAND, size_bytes=1 << 20, cwd=tmp_path)) as target:
        boot = target.start(target.initial_storage, record=True)
        try:
            run_to_line(boot, "done")
            status = Path(f"/proc/{boot.lines[0]}/status").read_text()
        finally:
            recording = boot.stop()
    assert recording is not None and not recording.incomplete_reasons
    assert "Seccomp:\t2" in status
    first_line = boot.lines.index("round")
    assert [(operation.kind, operation.address, operation.line_count) for operation in recording.operations] == [
        (kind, address, first_line + round_index)
        for round_index in range(ROUND_COUNT)
        for kind, address in (("write", 0), ("write", 4096), ("write", 0), ("erase", 0), ("erase", 4096))
    ]
