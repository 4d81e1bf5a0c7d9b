"""The journal's common write in machine code leaves what the journal itself would read, under the real MicroPython."""

from __future__ import annotations

import platform
from collections.abc import Callable
from pathlib import Path

import mpy_cross
import pytest
from brownout.hardware.flashing.build import NATIVE_MARKER

FIRMWARE = Path(__file__).resolve().parents[2] / "firmware"
ARCHITECTURE_FLAGS = {"x86_64": ["-march=x64"]}  # elsewhere the same source runs as any other
RANDOM_APPENDS_SCRIPT = """
import random
from brownout_node.storage import journal
import brownout_node_quick_journal as quick

class Region:
    blocks = [bytearray(b"\\xff" * 4096) for _ in range(8)]
    def readblocks(self, block, buf, offset=0):
        buf[:] = memoryview(self.blocks[block])[offset : offset + len(buf)]
    def writeblocks(self, block, buf, offset=0):
        assert self.blocks[block][offset : offset + len(buf)] == b"\\xff" * len(buf)
        self.blocks[block][offset : offset + len(buf)] = buf
    def ioctl(self, operation, argument):
        if operation == 6:
            self.blocks[argument][:] = b"\\xff" * 4096
        return {4: 8, 5: 4096}.get(operation, 0)

own = [0]
def append(self, records):
    own[0] += 1
    plain(self, records)

plain, quick._slow_append = quick._slow_append, append
quick.install()
journal.format_genesis(Region(), 1, 1)
held = journal.Journal(Region())
held.open()
known = {}
for turn in range(3000):
    records = []
    for _ in range(random.randrange(1, 6)):
        key = random.choice((2, 18, 127, 128, 300, 0x10000 + random.randrange(8)))
        size = random.choice((0, 1, 20, 40, 126, 127, 250))
        value = None if random.randrange(40) == 0 else bytes([random.randrange(256) for _ in range(size)])
        records.append((key, value))
    held.append(records)
    known.update(records)
    if turn % 100 == 0:
        held = journal.Journal(Region())
        held.open()
        assert held.condition == 0
    for key in known:
        assert held.get(key) == known[key], (turn, key)
print(turn + 1, own[0])
"""


@pytest.mark.rest
def test_native_appends_are_readable_after_reboot(run_micropython: Callable[..., str], tmp_path: Path) -> None:
    source = (FIRMWARE / "brownout_node/ports/quick_journal.py").read_bytes()
    script = tmp_path / "quick_journal.py"
    script.write_bytes(NATIVE_MARKER.sub(rb"\1@micropython.\2\n", source).replace(b"from ..", b"from brownout_node."))
    target = str(tmp_path / "brownout_node_quick_journal.mpy")
    flags = ARCHITECTURE_FLAGS.get(platform.machine(), [])
    assert mpy_cross.run("-O2", *flags, "-o", target, str(script)).wait() == 0
    append_count, fallback_append_count = map(int, run_micropython(RANDOM_APPENDS_SCRIPT).split())
    assert 0 < fallback_append_count < 0.7 * append_count
