"""The files from which virtual boards boot: their disks, and what they know of names."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from pathlib import Path

from ...errors import RigError
from ...hardware.gateway.connection import LocalGateway
from .virtual_boot import MOUNT_OPTIONS, SHARING_SUFFIX, USES_SUFFIX
from .virtual_root import WROTE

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


def share_folder(image: Path, folder: Path) -> None:
    """Lets the board of this disk share the folder with the host, except for the subfolders that it has now."""
    subfolders = [path.name for path in folder.iterdir() if path.is_dir() and not path.is_symlink()]
    Path(f"{image}{SHARING_SUFFIX}").write_text(json.dumps([str(folder.resolve()), subfolders]), "utf-8")


def read_shared_writes(image: Path) -> dict[str, bool]:
    """Each file of the host that the board of this disk wrote -> whether a later boot read it."""
    is_read_back, written_inodes = dict[str, bool](), set[int]()
    for line in _read(f"{image}{USES_SUFFIX}").split("\n")[:-1]:
        use, path, inode = json.loads(line)
        if "__pycache__" in Path(path).parts:
            continue
        if use == WROTE:
            written_inodes.add(inode)
            is_read_back[path] = is_read_back.get(path, False)
        elif inode in written_inodes:
            is_read_back[path] = True
    return is_read_back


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
