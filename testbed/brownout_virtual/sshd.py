"""The gateway of a virtual lab: an sshd that runs as the user on loopback, only to run `labctl`.

Both sides authenticate by key only: the host key is created with the lab and pinned in `known_hosts`, and only one user
key is accepted. The daemon listens itself and starts one `sshd -i` per connection, so that no sshd outlives it and
there is no race for a port. If sshd is missing or rejects the login, `gateway.transport` is "local", with the reason.
"""

from __future__ import annotations

import asyncio
import os
import pwd
import shutil
import socket
import subprocess
from pathlib import Path
from typing import Any

from brownout.labs.components.process import REAP_WITHIN_S, SYSTEM_PATH, BoundedLog, LabError, find_program

HOST = "127.0.0.1"
MAX_CONNECTIONS = 32
PRIVILEGE_SEPARATION = Path("/run/sshd")  # compiled into Debian's sshd, which needs it when run as root
PROBE_WITHIN_S = 15.0

CONFIGURATION = """\
HostKey {directory}/host_key
AuthorizedKeysFile {directory}/authorized_keys
AllowUsers {user}
AuthenticationMethods publickey
PubkeyAuthentication yes
PasswordAuthentication no
KbdInteractiveAuthentication no
PermitRootLogin prohibit-password
PermitUserEnvironment no
PermitUserRC no
UsePAM no
UseDNS no
StrictModes no
# An empty home: a shell's start-up files cost each command tens of milliseconds.
SetEnv HOME={directory}/home{variables}
PrintMotd no
PrintLastLog no
DisableForwarding yes
PidFile none
LogLevel ERROR
LoginGraceTime 20
MaxSessions 64
"""


def make_key(path: Path, comment: str) -> None:
    """Creates a key pair, unless it exists."""
    if not path.exists():
        command = [find_program("ssh-keygen", "install openssh-client"), "-q", "-t", "ed25519", "-N", ""]
        subprocess.run([*command, "-C", comment, "-f", str(path)], check=True, capture_output=True)


def write_sshd_files(directory: Path, configuration: str, user_key: Path, **template_values: object) -> str:
    """Writes sshd's files next to its host key, and returns that key in known_hosts format."""
    (directory / "home").mkdir(parents=True, exist_ok=True)
    if os.geteuid() == 0:
        PRIVILEGE_SEPARATION.mkdir(mode=0o755, exist_ok=True)
    (directory / "authorized_keys").write_bytes(user_key.with_suffix(".pub").read_bytes())
    (directory / "sshd_config").write_text(
        configuration.format(directory=directory, **template_values), encoding="utf-8"
    )
    return " ".join((directory / "host_key.pub").read_text(encoding="utf-8").split()[:2])


class Gateway:
    """The lab's SSH gateway. All methods run in the event loop's thread."""

    def __init__(self, directory: Path, labctl: Path, log: BoundedLog) -> None:
        self._directory = directory
        self._labctl = labctl
        self._log = log
        self._socket: socket.socket | None = None
        self._sessions: list[subprocess.Popen[bytes]] = []
        self._sshd_path: str | None = None
        self.port: int | None = None
        self.user = ""
        self.reason: str | None = None

    async def start(self, *, wanted: bool = True) -> None:
        """Starts listening, and checks that a command gets through. If not, `reason` says why."""
        try:
            if not wanted:
                raise LabError("a local gateway was asked for")
            self._sshd_path = shutil.which("sshd", path=SYSTEM_PATH)
            if self._sshd_path is None or shutil.which("ssh-keygen", path=SYSTEM_PATH) is None:
                raise LabError("no openssh-server on this machine")
            self.user = pwd.getpwuid(os.geteuid()).pw_name
            self._open_listener()
            self._write_keys_and_config()
            await self._verify_login()
        except KeyError:
            self.reason = f"user {os.geteuid()} has no account here"
        except (OSError, subprocess.CalledProcessError) as error:
            self.reason = f"sshd could not be set up: {error}"
        except LabError as error:
            self.reason = str(error)
        if self.reason is not None:
            self.close()

    def _open_listener(self) -> None:
        self._socket = socket.create_server((HOST, 0), backlog=64)
        self._socket.setblocking(False)
        self.port = int(self._socket.getsockname()[1])
        asyncio.get_running_loop().add_reader(self._socket, self._accept_connection)

    def _write_keys_and_config(self) -> None:
        directory = self._directory
        directory.mkdir(parents=True, exist_ok=True)
        for name, comment in (("host_key", "brownout virtual lab"), ("user_key", "brownout host")):
            make_key(directory / name, comment)
        host_key = write_sshd_files(directory, CONFIGURATION, directory / "user_key", user=self.user, variables="")
        (directory / "known_hosts").write_text(f"[{HOST}]:{self.port} {host_key}\n", encoding="utf-8")

    def _accept_connection(self) -> None:
        assert self._socket is not None
        try:
            connection, _ = self._socket.accept()
        except (BlockingIOError, ConnectionAbortedError):
            return
        with connection:
            self.check()
            if len(self._sessions) >= MAX_CONNECTIONS or self._sshd_path is None:
                return
            connection.setblocking(True)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            command = [self._sshd_path, "-i", "-e", "-f", str(self._directory / "sshd_config")]
            self._sessions.append(self._log.spawn(command, stdin=connection.fileno(), stdout=connection.fileno()))

    async def _verify_login(self) -> None:
        """Runs one command through ssh. Raises LabError if that fails, as with a locked account or no shell."""
        ssh = shutil.which("ssh", path=SYSTEM_PATH)
        if ssh is None:
            return
        process = await asyncio.create_subprocess_exec(
            *self.ssh_command(ssh), "true", stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
        )
        try:
            _, stderr = await asyncio.wait_for(process.communicate(), PROBE_WITHIN_S)
        except TimeoutError:
            process.kill()
            raise LabError(f"sshd did not let anybody in within {PROBE_WITHIN_S} s") from None
        if process.returncode != 0:
            lines = stderr.decode(errors="replace").strip().splitlines() or ["ssh said nothing"]
            raise LabError(f"sshd lets nobody in: {lines[-1].rstrip('.')} (its own log: {self._log.tail()})")

    def ssh_command(self, ssh: str = "ssh") -> list[str]:
        """How to reach this gateway with the ssh client."""
        options = {
            "BatchMode": "yes",
            "IdentitiesOnly": "yes",
            "StrictHostKeyChecking": "yes",
            "UserKnownHostsFile": f"{self._directory}/known_hosts",
            "GlobalKnownHostsFile": os.devnull,
        }
        command = [ssh, "-F", os.devnull, "-p", str(self.port), "-i", f"{self._directory}/user_key"]
        for option, value in options.items():
            command += ["-o", f"{option}={value}"]
        return [*command, f"{self.user}@{HOST}"]

    def to_document(self) -> dict[str, Any]:
        """The details that a host needs to connect, for lab.json."""
        document: dict[str, Any] = {"transport": "ssh" if self.port else "local", "labctl": str(self._labctl)}
        if self.port is None:
            return {**document, "reason": self.reason}
        document.update(host=HOST, port=self.port, user=self.user, key=str(self._directory / "user_key"))
        document["known_hosts"] = str(self._directory / "known_hosts")
        return document

    def check(self) -> None:
        """Called when a child has ended. Drops the sessions that are over."""
        self._sessions = [session for session in self._sessions if session.poll() is None]

    def close(self) -> None:
        if self._socket is not None:
            asyncio.get_running_loop().remove_reader(self._socket)
            self._socket.close()
            self._socket = self.port = None
        for session in self._sessions:
            session.kill()
            session.wait(REAP_WITHIN_S)
        self._sessions.clear()
