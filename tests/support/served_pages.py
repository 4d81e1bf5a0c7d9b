"""Starts `brownout serve`, and asks it for pages."""

from __future__ import annotations

import json
import os
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from cli_runner import BROWNOUT_ARGV


@contextmanager
def serve_runs(runs_dir: Path, *args: str, state_dir: Path | None = None) -> Iterator[dict[str, str]]:
    """`brownout serve`, and the addresses that it printed."""
    command = [*BROWNOUT_ARGV, "serve", str(runs_dir), "--port", "0", *args]
    environment = {**os.environ, "XDG_STATE_HOME": str(state_dir or runs_dir)}
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=environment
    ) as process:
        assert process.stdout is not None and process.stderr is not None
        urls = {}
        for _ in range(3 if "--control" in args else 2):
            name, _, url = process.stdout.readline().strip().partition(" ")
            urls[name] = url.strip()
        try:
            yield urls
        finally:
            process.terminate()
            _, stderr = process.communicate(timeout=60)
            urls["said"] = stderr
    assert process.returncode == 130, stderr  # a signal has ended it, and nothing else


def send_http_request(url: str, method: str = "GET", body: Any = None, **headers: str) -> tuple[int, str]:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(
        url, data, {name.replace("_", "-"): value for name, value in headers.items()}, method=method
    )
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
