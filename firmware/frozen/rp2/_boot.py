"""Replaces MicroPython's _boot.py in RP2 builds, so that the file system leaves the end of the flash free.

The last 128 KiB belong to the journal (ports/rp2.py). A file system that covers the whole flash, as in stock builds, is
reformatted. Must not touch the journal.
"""

import rp2
import vfs

device = rp2.Flash()
device = rp2.Flash(start=0, len=(device.ioctl(4, 0) - 32) * device.ioctl(5, 0))
try:
    files = vfs.VfsLfs2(device, progsize=256)  # the hardware programs whole pages of 256 bytes
except OSError:
    vfs.VfsLfs2.mkfs(device, progsize=256)
    files = vfs.VfsLfs2(device, progsize=256)
vfs.mount(files, "/")
