"""Runs small programs on the flash-file and folder targets."""

from __future__ import annotations

import shlex
import sys

from brownout.power_cuts.target import Boot, Recording, Storage, Target

TIMEOUT_S = 60

# The start of a program that runs as on a Python that was built for an old C library, such as conda's.
PORTABLE_PYTHON = """
import os, signal
vars(os).pop("pidfd_open", None)
vars(signal).pop("pidfd_send_signal", None)
def spawn(*args, real_spawn=os.posix_spawnp, **options):
    if "setsid" in options:
        raise NotImplementedError("posix_spawn: setsid unavailable on this platform")
    return real_spawn(*args, **options)
os.posix_spawnp = spawn
"""


def python_command(program: str, placeholder: str) -> str:
    """The program gets the path of its storage as `path`."""
    return shlex.join([sys.executable, "-ISuc", f"import mmap, os, sys\npath = sys.argv[1]\n{program}", placeholder])


def run_to_line(boot: Boot, last_line: str | None = None) -> None:
    while last_line not in boot.lines and not boot.program_end_status()[0]:
        assert boot.now_s < TIMEOUT_S, boot.lines
        boot.run_until(boot.now_s + 0.1)


def record_start(target: Target, storage: Storage = None) -> tuple[Recording, list[str]]:
    """Returns the recording and the output of a program that ends well."""
    boot = target.start(storage or target.initial_storage, record=True)
    try:
        run_to_line(boot)
        assert boot.program_end_status() == (True, None), boot.lines
    finally:
        recording = boot.stop()
    assert recording is not None
    return recording, list(boot.lines)
