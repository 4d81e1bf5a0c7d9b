"""Tells when a user's program is inside the flash driver, so that its callbacks can wait.

A board's driver is written in C. Here it is Python, and a callback in it could enter LittleFS a second time.
"""

is_busy = False


def _guard(method):
    def call(region, first, second, offset=None):
        global is_busy
        is_busy = True  # callbacks run only at branches, so none may come before or after these assignments
        try:
            return method(region, first, second) if offset is None else method(region, first, second, offset)
        finally:
            is_busy = False

    return call


def install(rom):
    """Must come before the file system is mounted, which keeps the methods that it finds."""
    for name in ("readblocks", "writeblocks", "ioctl"):
        setattr(rom.Region, name, _guard(getattr(rom.Region, name)))
