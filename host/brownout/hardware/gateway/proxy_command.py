"""Runs the `ProxyCommand` of ~/.ssh/config as ssh does, and keeps what it writes to standard error.

paramiko's own class never reads that output, so a command that logs blocks in the end. Nor does it notice its end.
"""

from __future__ import annotations

import os
import socket
import subprocess
import threading
from contextlib import suppress

from .debug_log import mask_secrets

KEPT_BYTES, QUOTED_LINES = 2000, 3
LAST_WORDS_S = 0.3  # for a command that is about to end by itself


class ProxySocket(socket.socket):
    """A socket whose other end is the input and output of a command. Closing it ends the command."""

    def __init__(self, command: str) -> None:
        own_end, command_end = socket.socketpair()
        super().__init__(fileno=own_end.detach())
        self._error_output = b""
        with command_end:
            self._process = subprocess.Popen(
                [os.environ.get("SHELL") or "sh", "-c", command],
                stdin=command_end.fileno(),
                stdout=command_end.fileno(),
                stderr=subprocess.PIPE,
            )
        self._reader = threading.Thread(target=self._read_error_output, name="ProxyCommand", daemon=True)
        self._reader.start()

    def _read_error_output(self) -> None:
        assert self._process.stderr is not None
        with self._process.stderr as pipe:
            while data := os.read(pipe.fileno(), 65536):
                self._error_output = (self._error_output + data)[-KEPT_BYTES:]
        self._process.wait()

    def quote_last_lines(self) -> str:
        """The end of the command's standard error, on one line."""
        self._reader.join(LAST_WORDS_S)
        lines = [" ".join(line.split()) for line in self._error_output.decode(errors="replace").splitlines()]
        return mask_secrets(" / ".join([*filter(None, lines)][-QUOTED_LINES:]))

    def close(self) -> None:
        super().close()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(LAST_WORDS_S)
        self._process.terminate()
