"""The first process of a virtual board. It makes the board a machine of its own, runs the agent, and cuts the disk.

    virtual_boot.py NAME FOLDER DISK [NEEDED_FOLDER...]

DISK is the image that takes the board's writes, or empty. Beside FOLDER lie the files with the suffixes below.

It runs in new namespaces, so nobody else sees its mounts, and they end with it. A power cut is the end of its standard
input. Must not import Brownout.
"""

from __future__ import annotations

import fcntl
import json
import os
import runpy
import signal
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

SHARED_MEMORY = Path("/dev/shm")
SYSTEM_PATH = f"{os.environ.get('PATH', os.defpath)}:/usr/local/sbin:/usr/sbin:/sbin"
# The image outlasts a cut whether or not the host has synced it, so barriers would only wear the host's disk.
MOUNT_OPTIONS = "loop,nobarrier,noinit_itable"
EXT4_IOC_SHUTDOWN, WITHOUT_FLUSHING_JOURNAL = 0x8004587D, 2
RELEASE_TIMEOUT_S = 10.0
SHARING_SUFFIX = ".sharing"  # what virtual_files.share_folder writes
USES_SUFFIX = ".uses"  # a virtual_root.UseLog
LAYERS_SUFFIX = ".layers"  # takes the writes of a board without a disk


def run(*argv: str | Path, pass_fds: Sequence[int] = ()) -> str:
    """Ends the process with the command's own message if it fails."""
    environment = {**os.environ, "PATH": SYSTEM_PATH}
    result = subprocess.run(
        argv,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        env=environment,
        pass_fds=pass_fds,
        check=False,
    )
    if result.returncode:
        sys.exit(result.stderr or f"{argv[0]} failed")
    return result.stdout


def mount_shared_memory(shared_folders: Sequence[str]) -> None:
    """Gives the board an empty /dev/shm. Those of the run's folders that lie there stay in sight."""
    if not SHARED_MEMORY.is_dir():
        return
    hidden = [folder for folder in shared_folders if Path(folder).is_relative_to(SHARED_MEMORY)]
    descriptors = {folder: os.open(folder, os.O_PATH) for folder in hidden}
    run("mount", "-t", "tmpfs", "-o", "mode=1777", "shm", SHARED_MEMORY)
    for folder, descriptor in descriptors.items():
        Path(folder).mkdir(parents=True, exist_ok=True)
        run("mount", "--no-canonicalize", "--rbind", f"/proc/self/fd/{descriptor}", folder, pass_fds=[descriptor])
        os.close(descriptor)


def mount_disk(disk: str, folder: Path) -> None:
    # While the loop device of the last boot exists, `mount` would use it again, with the file system that was cut.
    deadline_s = time.monotonic() + RELEASE_TIMEOUT_S
    while run("losetup", "--associated", disk):
        if time.monotonic() > deadline_s:
            sys.exit(f"something still holds its disk {disk}")
        time.sleep(0.01)
    run("mount", "-t", "ext4", "-o", MOUNT_OPTIONS, disk, folder)


def load_sibling(name: str) -> dict[str, Any]:
    return runpy.run_path(str(Path(__file__).with_name(name)))


def redirect_writes(folder: Path, *, has_own_disk: bool) -> Any:
    """From here on, the board's writes are its own. Returns a virtual_calls.CallWatch, if the board needs one."""
    virtual_root = load_sibling("virtual_root.py")
    shared_name, own_subfolders, writable_folders = json.loads(Path(f"{folder}{SHARING_SUFFIX}").read_bytes())
    log = virtual_root["UseLog"](Path(f"{folder}{USES_SUFFIX}"))
    if has_own_disk:
        shared_mounts = virtual_root["enter_own_root"](folder, Path(shared_name), own_subfolders)
        run("sync", "--file-system", folder)
        with suppress(OSError):
            virtual_root["SharedFileWatch"](shared_mounts, log)
            return None
    else:
        shared_mounts = virtual_root["cover_writable_folders"](
            folder, Path(f"{folder}{LAYERS_SUFFIX}"), Path(shared_name), own_subfolders, writable_folders
        )
    is_shared = virtual_root["make_sharing_test"](shared_mounts)
    return load_sibling("virtual_calls.py")["CallWatch"](log.earlier_paths, is_shared, log.add)


def cut_disk(descriptor: int) -> None:
    """Stops the file system as a power cut does: what is only in the page cache, or in an open transaction, is lost."""
    fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSHING_JOURNAL))


def main(name: str, folder: str, disk: str, *shared_folders: str) -> None:
    agent = load_sibling("agent.py")
    socket.sethostname(name)
    mount_shared_memory(shared_folders)
    if disk:
        mount_disk(disk, Path(folder))
    descriptor = os.open(folder, os.O_RDONLY)
    # The cut must never reach a file system of the host.
    has_own_disk = bool(disk) and os.fstat(descriptor).st_dev != Path(disk).stat().st_dev
    watch = redirect_writes(Path(folder).resolve(), has_own_disk=has_own_disk)
    agent["Agent"](None, watch and watch.attach).run()
    if has_own_disk:
        agent["signal_descendants"](signal.SIGSTOP, "Tt")  # or the server would see its disk fail, and report that
        cut_disk(descriptor)
    if watch:
        watch.finish(has_own_disk=has_own_disk)
    os._exit(0)  # the kernel now kills all of the board's processes


if __name__ == "__main__":
    main(*sys.argv[1:])
