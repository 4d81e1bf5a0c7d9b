"""A real sshd of the user's own on loopback, keys only, for tests; it ends with its context."""

from __future__ import annotations

import getpass
import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from brownout.config.rig.boards import GatewaySpec
from brownout.labs.components.process import find_program
from mqtt_helpers import TIMEOUT_S, free_port, is_listening, wait_until
from processes import child_pids

CONFIGURATION = """\
ListenAddress 127.0.0.1
Port {port}
HostKey {directory}/host_key
HostKey {directory}/rsa_key
AuthorizedKeysFile {directory}/user_key.pub {directory}/let_in_later
AuthenticationMethods publickey
UsePAM no
UseDNS no
StrictModes no
PidFile none
PermitRootLogin prohibit-password
SetEnv HOME={directory}/home
MaxSessions {max_sessions}
LogLevel VERBOSE
"""


class Sshd:
    """`spec` is how to reach it; use as a context manager."""

    def __init__(self, directory: Path, max_sessions: int = 10) -> None:
        self.directory = directory
        self.known_hosts = directory / "known_hosts"
        self.port = free_port()
        (directory / "home").mkdir()
        for name in ("host_key", "user_key", "other_key"):
            self._generate_key(name)
        self._generate_key("rsa_key", "rsa")
        self.trust_host_key("host_key")
        (directory / "config").write_text(
            CONFIGURATION.format(port=self.port, directory=directory, max_sessions=max_sessions)
        )
        self._process: subprocess.Popen[bytes] | None = None

    def _generate_key(self, name: str, kind: str = "ed25519") -> None:
        command = ["ssh-keygen", "-q", "-t", kind, "-b", "2048", "-N", "", "-f", str(self.directory / name)]
        subprocess.run(command, check=True)

    def trust_host_key(self, name: str) -> None:
        """Make known_hosts say that this key is the host's."""
        algorithm, key = (self.directory / f"{name}.pub").read_text().split()[:2]
        self.known_hosts.write_text(f"[127.0.0.1]:{self.port} {algorithm} {key}\n")

    @property
    def spec(self) -> GatewaySpec:
        return GatewaySpec(
            name="east",
            transport="ssh",
            host="127.0.0.1",
            port=self.port,
            user=getpass.getuser(),
            key=str(self.directory / "user_key"),
            known_hosts=str(self.known_hosts),
        )

    def __enter__(self) -> Sshd:
        self.start()
        return self

    def start(self) -> None:
        program = find_program("sshd", "install openssh-server")
        if os.geteuid() == 0:
            Path("/run/sshd").mkdir(mode=0o755, exist_ok=True)
        self._process = subprocess.Popen(
            [program, "-D", "-E", str(self.directory / "log"), "-f", str(self.directory / "config")]
        )
        wait_until(lambda: is_listening(self.port), "sshd listens")

    @property
    def refused_login_count(self) -> int:
        """How many logins it has refused."""
        return (self.directory / "log").read_text().count("Failed publickey for ")

    def stop(self) -> None:
        """End the listener and every session of it."""
        assert self._process is not None
        sessions = child_pids(self._process.pid)
        self._process.terminate()
        self._process.wait(TIMEOUT_S)
        for session in sessions:
            with suppress(ProcessLookupError):
                os.kill(session, signal.SIGKILL)
        self._process = None

    def __exit__(self, *_error: object) -> None:
        if self._process is not None:
            self.stop()
