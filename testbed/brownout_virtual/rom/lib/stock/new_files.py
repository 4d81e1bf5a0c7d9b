"""`open`, which tells the lab of each file that the program creates, and can lose power just then.

LittleFS replaces the contents of a file in one step. But it creates a file when that is opened, so a cut before the
first contents leaves it empty.
"""

import brownout_rom

from . import host_os, keep, settings, world

_MAX_FILES = 8
_open = open


def _is_missing(file):
    try:
        host_os.stat(file)
    except OSError:
        return True
    return False


def open_file(file, mode="r", *arguments, **options):
    created = settings.get("created_files", [])
    is_new = "r" not in mode and isinstance(file, str) and file not in created and len(created) < _MAX_FILES
    is_new = is_new and _is_missing(file)
    stream = _open(file, mode, *arguments, **options)
    if is_new:
        keep("created_files", created + [file])
        if world.read(world.CUT_FILE) == len(created) + 1:
            brownout_rom.request_and_halt("interrupts\n")
    return stream
