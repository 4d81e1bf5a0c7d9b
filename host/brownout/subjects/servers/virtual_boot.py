"""The first process of a virtual board. It makes the board a machine of its own, runs the agent, and cuts the disk.

    virtual_boot.py NAME FOLDER DISK [NEEDED_FOLDER...]

DISK is the image that takes the board's writes, or empty. Beside it lie the files with SHARING_SUFFIX and USES_SUFFIX.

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
from pathlib import Path

SHARED_MEMORY = Path("/dev/shm")
SYSTEM_PATH = f"{os.environ.get('PATH', os.defpath)}:/usr/local/sbin:/usr/sbin:/sbin"
# The image outlasts a cut whether or not the host has synced it, so barriers would only wear the host's disk.
MOUNT_OPTIONS = "loop,nobarrier,noinit_itable"
EXT4_IOC_SHUTDOWN, WITHOUT_FLUSHING_JOURNAL = 0x8004587D, 2
RELEASE_TIMEOUT_S = 10.0
SHARING_SUFFIX = ".sharing"  # JSON: the folder that stays shared with the host, and its subfolders that do not
USES_SUFFIX = ".uses"  # the log of virtual_root.SharedFileWatch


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


def redirect_writes(disk: str, folder: Path) -> None:
    """From here on, the board writes to its disk wherever it writes."""
    virtual_root = runpy.run_path(str(Path(__file__).with_name("virtual_root.py")))
    shared_folder, own_subfolders = json.loads(Path(disk + SHARING_SUFFIX).read_bytes())
    log_descriptor = os.open(disk + USES_SUFFIX, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    shared_mounts = virtual_root["enter_own_root"](folder, Path(shared_folder), own_subfolders)
    run("sync", "--file-system", folder)
    virtual_root["SharedFileWatch"](shared_mounts, log_descriptor)


def cut_disk(descriptor: int) -> None:
    """Stops the file system as a power cut does: what is only in the page cache, or in an open transaction, is lost."""
    fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSHING_JOURNAL))


def main(name: str, folder: str, disk: str, *shared_folders: str) -> None:
    agent = runpy.run_path(str(Path(__file__).with_name("agent.py")))
    socket.sethostname(name)
    mount_shared_memory(shared_folders)
    if disk:
        mount_disk(disk, Path(folder))
    descriptor = os.open(folder, os.O_RDONLY)
    # The cut must never reach a file system of the host.
    has_own_disk = bool(disk) and os.fstat(descriptor).st_dev != Path(disk).stat().st_dev
    if has_own_disk:
        redirect_writes(disk, Path(folder).resolve())
    agent["Agent"](None).run()
    if has_own_disk:
        agent["signal_descendants"](signal.SIGSTOP, "Tt")  # or the server would see its disk fail, and report that
        cut_disk(descriptor)
    os._exit(0)  # the kernel now kills all of the board's processes


if __name__ == "__main__":
    main(*sys.argv[1:])
