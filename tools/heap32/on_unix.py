# mypy: ignore-errors
"""Runs a board on MicroPython's unix port, whose heap has a limit and is collected whenever it is full, as on a chip.

    micropython -X heapsize=BYTES on_unix.py FOR_MS MODULE ..

The folder that it runs in is the board's file system. The last line that it prints is (heap, most, packets): bytes for
the firmware, bytes that it took at most, packets that it sent. Anything before that is the board's last words.
"""

import gc
import sys

sys.path.insert(0, ".")
import surroundings  # noqa: E402

LOOK_MS = 100
most = 0
gc.collect()
before = gc.mem_alloc()
for module in sys.argv[2:]:
    __import__(module)
surroundings.start()
for until_ms in range(LOOK_MS, int(sys.argv[1]), LOOK_MS):
    surroundings.work(until_ms)
    gc.collect()
    most = max(most, gc.mem_alloc() - before)
print((gc.mem_alloc() + gc.mem_free() - before, most, surroundings.socket.packets))
