"""The user `pi` of a mock Raspberry Pi: it has no right of root, and its sudo wants a password, as on Raspberry Pi OS.

It needs no account on this machine. Its commands run in a user namespace, in which they keep root's files and lose
root's powers. The real sudo cannot leave that namespace, so a stand-in asks the bench's daemon to run the command.
"""

from __future__ import annotations

import asyncio
import getopt
import os
import shlex
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from brownout.hardware.gateway.connection import GRANTS_FOLDER
from brownout.labs.bench.owner_script import NET_ADMIN_TEMPLATE
from brownout.labs.components.process import LabError

from ..directory import install_script
from .namespaces import Node, run
from .servers import program
from .tool_io import ToolReply

NAME, NUMBER = "pi", 1000
SUDO_TOOL = "sudo-request"
# It asks for the password only if the daemon says, by exit code 99, that it needs one.
SUDO_SCRIPT = f"""\
#!/bin/sh
if grep -q '^NoNewPrivs:.1' /proc/self/status; then
    echo 'sudo: The "no new privileges" flag is set, which prevents sudo from running as root.' >&2; exit 1
fi
"${{0%/*}}/{SUDO_TOOL}" "" "$@"; code=$?
[ $code = 99 ] || exit $code
[ ! -t 0 ] || printf '[sudo] password for {NAME}: ' >&2
read -r password && exec "${{0%/*}}/{SUDO_TOOL}" "=$password" "$@"
echo "sudo: a password is required" >&2; exit 1
"""
NEEDS_PASSWORD = 99


def create_user_namespace() -> str:
    """Returns its path. It lasts as long as this process."""
    argv = ["unshare", f"--map-user={NUMBER}", f"--map-group={NUMBER}", "sh", "-c", "echo ready && exec cat"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        if not process.stdout.readline():
            raise LabError("--sudo-password needs user namespaces, which this machine does not allow")
        return f"/proc/{os.getpid()}/fd/{os.open(f'/proc/{process.pid}/ns/user', os.O_RDONLY)}"


class OrdinaryUser:
    """folder: the computer's disk, in which `root` stands for the places that only root can write."""

    def __init__(self, node: Node, folder: Path, password: str) -> None:
        self.has_typed_password = False  # sudo remembers it for all logins, until the next boot
        self._node, self._folder, self._password = node, folder, password
        # All of its commands share one namespace, or they could not open each other's files in /proc.
        self.prefix = ("nsenter", f"--user={create_user_namespace()}", "--preserve-credentials")
        shell, passwd = folder / "shell", folder / "passwd"
        grants = shlex.quote(f"{folder / 'root'}{GRANTS_FOLDER}")
        shell_script = f'#!/bin/sh\nPATH={grants}:$PATH exec {shlex.join(self.prefix)} sh "$@"\n'
        for path, text in ((shell, shell_script), (folder / "bin/sudo", SUDO_SCRIPT)):
            path.write_text(text, encoding="utf-8")
            path.chmod(0o755)
        install_script(Path(__file__).with_name("tool.pl"), folder / "bin" / SUDO_TOOL, program("perl"))
        # sshd goes by the first line, and the commands in the user namespace by the second.
        own_lines = "".join(f"{NAME}:x:{number}:{number}::{folder / 'home'}:{shell}\n" for number in (0, NUMBER))
        others = Path("/etc/passwd").read_text(encoding="utf-8").splitlines(keepends=True)
        passwd.write_text("".join([others[0], own_lines, *others[1:]]), encoding="utf-8")
        self.sshd_prefix = ("sh", "-c", 'mount --bind "$0" /etc/passwd && exec "$@"', str(passwd))

    def grant_nft(self) -> None:
        """Takes that step of the setup script, for a Pi that begins as one that has been set up."""
        put = 'put() { mkdir -p "${1%/*}" && cat >"$1" && chmod "$2" "$1"; }\n'
        script = put + NET_ADMIN_TEMPLATE.format(folder=GRANTS_FOLDER, tool="nft")
        run("env", f"ROOT={self._folder / 'root'}", f"user={NAME}", "sh", "-ec", script)

    async def run_sudo(self, typed: str, *words: str) -> ToolReply:
        """typed: `=` and the password; empty if none has been asked for."""
        try:
            options, argv = getopt.getopt(list(words), "knSp:")
        except getopt.GetoptError as error:
            return ToolReply(1, stderr=f"sudo: {error}\n")
        flags = {option for option, _value in options}
        if typed and typed != f"={self._password}":
            return ToolReply(1, stderr="sudo: 1 incorrect password attempt\n")
        if not typed and (not self.has_typed_password or "-k" in flags) and not self._is_granted(argv):
            return ToolReply(1, stderr="sudo: a password is required\n") if "-n" in flags else ToolReply(NEEDS_PASSWORD)
        self.has_typed_password |= bool(typed) and "-k" not in flags
        path = f"{self._folder / 'bin'}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"  # its secure_path
        if not argv or shutil.which(argv[0], path=path) is None:
            return ToolReply(1, stderr="sudo: command not found\n")
        caller = {"SUDO_USER": NAME, "SUDO_UID": str(NUMBER), "SUDO_GID": str(NUMBER)}
        process = await asyncio.create_subprocess_exec(
            *self._node.inside,
            *argv,
            cwd=self._folder / "home",
            env={"PATH": path, "ROOT": str(self._folder / "root"), **caller},
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        stdout, stderr = (output.decode(errors="surrogateescape") for output in await process.communicate())
        return ToolReply((process.returncode or 0) & 0xFF, stdout, stderr)

    def _is_granted(self, argv: Sequence[str]) -> bool:
        """Whether a file in sudoers.d lets the user run this program without a password."""
        root = self._folder / "root"
        rule = f"NOPASSWD: {argv[0].removeprefix(str(root))}\n" if argv else None
        texts = (path.read_text(encoding="utf-8") for path in root.glob("etc/sudoers.d/*"))
        return rule is not None and any(rule in text for text in texts)
