"""Runs commands on a gateway as root, for the few steps that set it up. Campaigns never do.

A password goes to sudo's standard input. Must not store it, or put it on a command line.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import closing

from ...contracts import Gateway
from ...errors import RigError
from .connection import PATH_ASSIGNMENT, SshGateway

TIMEOUT_S = 600.0  # apt on an SD card is slow
# `head` ends sudo's input after one line, so that a wrong password fails at once. The last line is the exit code.
WITH_PASSWORD_SCRIPT = (
    f'{PATH_ASSIGNMENT}; head -n 1 | timeout {TIMEOUT_S:g} sudo -k -S -p "" "$@" 2>&1; printf "\\n$?"'
)


class Sudo:
    """ask_password: called at most once, and only if sudo wants one."""

    def __init__(self, gateway: Gateway, ask_password: Callable[[], str]) -> None:
        self._gateway = gateway
        self._ask_password = ask_password
        self._prefix: list[str] | None = None  # what makes a command run as root without a password
        self._password: str | None = None

    def run(self, argv: Sequence[str]) -> str:
        """Returns the command's output. Raises RigError if it fails, or if the user may not become root."""
        if self._prefix is None and self._password is None:
            self._log_in()
        if self._prefix is not None:
            return self._gateway.run([*self._prefix, *argv], timeout_s=TIMEOUT_S).stdout
        return self._run_with_password(argv)

    def _log_in(self) -> None:
        if self._gateway.run(["id", "-u"]).stdout.strip() == "0":
            self._prefix = []
            return
        result = self._gateway.run(["sudo", "-n", "true"], check=False)
        if not result.exit_code:
            self._prefix = ["sudo", "-n"]
        elif result.exit_code == 1 and isinstance(self._gateway, SshGateway):
            self._password = self._ask_password()
        else:
            raise RigError(f"gateway {self._gateway.name}: its user cannot become root: {result.stderr.strip()[-200:]}")

    def _run_with_password(self, argv: Sequence[str]) -> str:
        assert isinstance(self._gateway, SshGateway)
        answer = b""
        try:
            with closing(self._gateway.open_stream(["sh", "-c", WITH_PASSWORD_SCRIPT, "sh", *argv])) as stream:
                stream.send(f"{self._password}\n".encode())
                while chunk := stream.receive():
                    answer += chunk
        except OSError as error:
            raise RigError(f"gateway {self._gateway.name}: sudo {argv[0]}: {error}", definite=False) from error
        output, _, exit_code = answer.decode(errors="replace").rpartition("\n")
        if exit_code != "0":
            raise RigError(f"gateway {self._gateway.name}: sudo {argv[0]}: {' '.join(output.split())[-500:]}")
        return output
