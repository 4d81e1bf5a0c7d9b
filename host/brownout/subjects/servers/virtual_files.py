"""The files from which virtual boards boot: their disks, and what they know of names."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path

from ...errors import RigError
from ...hardware.gateway.connection import LocalGateway
from .virtual_boot import MOUNT_OPTIONS, SHARING_SUFFIX, USES_SUFFIX
from .virtual_root import KERNEL_FOLDERS, READ

MAX_SEARCHED_FOLDERS = 5000  # enough for four levels of a usual system, as in /usr/local/var/db
DISK_SIZE = "64G"  # the image is sparse, and takes only what the server writes
# With blocks of 4 KiB and a journal, as on an SD card. The tables are left unwritten, since a new file reads as zeros.
MKFS_OPTIONS = ("-q", "-b", "4096", "-T", "largefile", "-N", "1000000", "-J", "size=32", "-O", "^resize_inode")
MKFS_EXTENDED_OPTIONS = ("-E", "lazy_itable_init=1,lazy_journal_init=1,nodiscard")
# Runs its other arguments with the files of the folder $0 in place of those in /etc.
BIND_SCRIPT = """
for file in "$0"/*; do [ ! -e "/etc/${file##*/}" ] || mount --bind "$file" "/etc/${file##*/}" || exit; done
exec "$@"
"""


def create_disk(image: Path) -> None:
    """Raises RigError."""
    LocalGateway().run(["mkfs.ext4", *MKFS_OPTIONS, *MKFS_EXTENDED_OPTIONS, str(image), DISK_SIZE])


def list_subfolders(folder: Path) -> list[Path]:
    """Without links, and without the kernel's. Empty if the folder cannot be read."""
    with suppress(OSError), os.scandir(folder) as entries:
        paths = [Path(entry) for entry in entries if entry.is_dir(follow_symlinks=False)]
        return [path for path in paths if path not in KERNEL_FOLDERS]
    return []


def find_writable_folders() -> dict[str, list[str]]:
    """The topmost folders that this user may write, each with its foreign folders. Any that it misses stay shared."""
    writable, folders = {}, [Path("/")]
    for folder in islice(folders, MAX_SEARCHED_FOLDERS):  # the list grows meanwhile, level by level
        if os.access(folder, os.W_OK):
            writable[str(folder)] = _find_foreign_folders(folder) if os.geteuid() else []
        else:
            folders += list_subfolders(folder)
    return writable


def _find_foreign_folders(top: Path) -> list[str]:
    """Those of another owner or group that the user may write, or that hold one which the user may write."""
    folders, foreign, needed = [top], set[Path](), set[Path]()
    for folder in islice(folders, MAX_SEARCHED_FOLDERS):
        with suppress(OSError):
            status = folder.stat()
            if (status.st_uid, status.st_gid) != (os.geteuid(), os.getegid()):
                foreign.add(folder)
            if os.access(folder, os.W_OK):
                needed |= foreign & {folder, folder.parent}
            folders += list_subfolders(folder)
    return sorted(map(str, needed))


def share_folder(board_folder: str, folder: Path, writable_folders: Mapping[str, Sequence[str]]) -> None:
    """Lets the board share the folder with the host, except for the subfolders that it has now."""
    sharing = [str(folder.resolve()), [path.name for path in list_subfolders(folder)], writable_folders]
    Path(board_folder + SHARING_SUFFIX).write_text(json.dumps(sharing), "utf-8")


def read_file_uses(board_folders: Iterable[str], wanted_use: str, changed_since_s: float = 0.0) -> dict[str, bool]:
    """Each file that a board logged with this use -> whether a later boot of that board read it."""
    is_read_back: dict[str, bool] = {}
    for board_folder in board_folders:
        inodes, paths = set[int](), set[str]()
        for line in _read(board_folder + USES_SUFFIX).split("\n")[:-1]:
            use, path, inode, changed_s = json.loads(line)
            if "__pycache__" in Path(path).parts:
                continue
            if use == wanted_use and changed_s >= changed_since_s:
                inodes.add(inode)
                paths.add(path)
                is_read_back.setdefault(path, False)
            elif use == READ and (inode in inodes or path in paths):
                is_read_back[path] = True
    return dict(sorted(is_read_back.items()))


def explain_missing_disks(directory: Path) -> str:
    """Why this computer cannot give boards a disk of their own; empty if it can. It tries one, in that folder."""
    if os.geteuid():
        return "only root may mount a disk; run Brownout with sudo"
    image = directory / "trial.ext4"
    try:
        create_disk(image)
        LocalGateway().run(["unshare", "--mount", "mount", "-o", MOUNT_OPTIONS, str(image), str(directory)])
    except RigError as error:
        return f"this computer cannot mount an ext4 image, which takes e2fsprogs and loop devices ({error})"
    finally:
        image.unlink(missing_ok=True)
    return ""


def write_name_files(folder: Path, addresses: Mapping[str, str]) -> list[str]:
    """Writes files by which the boards' names resolve, and any other lookup fails at once.

    Returns the words before a command that give it these files. It must have a mount namespace of its own.
    """
    folder.mkdir()
    own_lines = "".join(f"{address} {name}\n" for name, address in addresses.items())
    (folder / "hosts").write_text(f"127.0.0.1 localhost\n::1 localhost\n{own_lines}{_read('/etc/hosts')}", "utf-8")
    # Nothing listens there, so a query is refused, where one to the host's name server would wait for its timeout.
    (folder / "resolv.conf").write_text("nameserver 127.0.0.1\n", "utf-8")
    # The host may also ask daemons of its own, such as systemd-resolved.
    other_databases = re.sub(r"(?m)^\s*hosts:.*$", "", _read("/etc/nsswitch.conf"))
    (folder / "nsswitch.conf").write_text(f"hosts: files dns\n{other_databases}", "utf-8")
    return ["sh", "-c", BIND_SCRIPT, str(folder)]


def _read(path: str) -> str:
    try:
        return Path(path).read_text("utf-8", errors="replace")
    except OSError:
        return ""
