# mypy: ignore-errors
"""Runs a board on MicroPython's unix port, whose heap is limited and is collected when full, as on a chip.

    micropython -X heapsize=BYTES on_unix.py FOR_MS MODULE ..

The working directory is the board's file system. The last line of output is (heap, most, packets): the bytes available
to the firmware, its peak use, and the packets that it sent. Any earlier output is the board's error message.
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
