"""Runs `brownout` commands as on Windows or macOS, by hiding what Python lacks there.

    python other_system.py win32 < commands.json      a list of argument lists; prints [exit code, output] for each

This finds imports and calls that do not exist there. It cannot show how paths, pipes or open files behave differently.
"""

from __future__ import annotations

import importlib
import io
import json
import mmap
import multiprocessing.context
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import time
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

# These have their own code for other systems, which cannot run here.
PORTABLE_LIBRARIES = (
    "asyncio", "click", "concurrent.futures.process", "fabric", "getpass", "multiprocessing.popen_spawn_posix",
    "mpremote.transport_serial", "psutil", "rich.console", "uuid",
)  # fmt: skip
ONLY_ON_LINUX = {
    os: "sched_getaffinity sched_setaffinity pidfd_open memfd_create fdatasync pipe2 O_PATH",
    select: "epoll",
    signal: "pidfd_send_signal",
    time: "CLOCK_BOOTTIME",
}
NOT_ON_WINDOWS = {
    os: "fchmod fork register_at_fork getuid geteuid killpg setsid nice getloadavg sysconf uname openpty pread pwrite"
    " statvfs wait4 waitid O_DIRECTORY O_NOCTTY O_NONBLOCK O_NOFOLLOW",
    select: "poll",
    signal: "SIGHUP SIGKILL SIGSTOP SIGCONT SIGALRM SIGPIPE SIGCHLD SIGUSR1 SIGQUIT pthread_sigmask setitimer alarm",
    socket: "AF_UNIX",
    time: "clock_gettime clock_gettime_ns",
    mmap: "MAP_SHARED MAP_PRIVATE PROT_READ PROT_WRITE",
}
MODULES_NOT_ON_WINDOWS = ("fcntl", "grp", "pty", "pwd", "resource", "termios", "tty")


def run_commands_as_on(system: str, commands: list[list[str]], folder: Path) -> list[tuple[int, str]]:
    """Runs the commands in one new process, and returns the exit code and output of each. system: a sys.platform."""
    process = subprocess.run(
        [sys.executable, __file__, system],
        input=json.dumps(commands),
        cwd=folder,
        capture_output=True,
        text=True,
        check=False,
    )
    assert process.returncode == 0, process.stderr
    return [(code, output) for code, output in map(json.loads, process.stdout.splitlines())]


def imitate_system(system: str) -> None:
    for library in PORTABLE_LIBRARIES:
        importlib.import_module(library)
    importlib.import_module("platform").uname()  # cached from now on
    real_system, sys.platform = sys.platform, system  # only for this module: libraries load binaries by that name
    importlib.import_module("brownout.util.operating_system")
    sys.platform = real_system
    for missing in (ONLY_ON_LINUX, NOT_ON_WINDOWS if system == "win32" else {}):
        for module, names in missing.items():
            for name in names.split():
                vars(module).pop(name, None)  # conda's Python lacks some from the start
    if system == "win32":
        sys.modules.update(dict.fromkeys(MODULES_NOT_ON_WINDOWS))
        del multiprocessing.context._concrete_contexts["fork"]
        # When shutil is imported, it chooses how to remove folders. From Python 3.13 on, Linux's way needs O_NONBLOCK.
        os.supports_dir_fd.clear()
        importlib.reload(shutil)


if __name__ == "__main__":
    imitate_system(sys.argv[1])
    from brownout.cli import main

    for arguments in json.load(sys.stdin):
        output = io.TextIOWrapper(io.BytesIO(), "utf-8", write_through=True)
        with redirect_stdout(output), redirect_stderr(output):
            exit_code = main(arguments)
        print(json.dumps([exit_code, output.buffer.getvalue().decode()]), flush=True)
