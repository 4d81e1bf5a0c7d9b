"""`os` as on a board: with `uname`, and without the host's commands, environment and files."""

from collections import namedtuple

from vfs import VfsLfs2, mount  # noqa: F401 - the simulator replaces these

from . import MACHINE, chip, host_os, settings, stepped

urandom = (stepped or host_os).urandom
_RELEASE = chip["release"] + ".0"
_Name = namedtuple("uname_result", "sysname nodename release version machine")


def uname():
    return _Name(settings["platform"], settings["platform"], _RELEASE, "v%s on 2026-01-01" % _RELEASE, MACHINE)


def dupterm(stream=None, index=0):
    """Does nothing: there is no second console."""


def sync():
    """Does nothing: LittleFS has no cache beside that of each open file."""


def __getattr__(name):
    if name in ("system", "getenv", "putenv", "unsetenv", "VfsPosix"):
        raise AttributeError("'module' object has no attribute '%s'" % name)
    return getattr(host_os, name)
