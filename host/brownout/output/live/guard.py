"""Checks requests: the Host header of all, and the Origin and token of those that switch something.

Another site's page in the same browser can send requests to this machine. If it points its own DNS name here, the Host
header reveals that; otherwise Origin does. It also does not know the token. Must not log the token.
"""

from __future__ import annotations

import hmac
import ipaddress
import os
import secrets
import socket
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import urlsplit

from ...util.disk_cache import state_folder

TOKEN_BYTES = 32
BEARER_PREFIX = "Bearer "


def new_token() -> str:
    return secrets.token_urlsafe(TOKEN_BYTES)


def write_private_url_file(url: str, file_name: str) -> Path:
    """Writes a URL that contains a token to a file that only its owner can read. Returns the file's path."""
    path = state_folder() / file_name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)  # an existing file may be readable by others, or be a symlink
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w", encoding="utf-8") as file:
        file.write(url + "\n")
    return path


def is_local_host(host_header: str | None) -> bool:
    """True for an IP address or a name of this machine. An attacker could point any other name here."""
    if not host_header:
        return False
    try:
        name = urlsplit(f"//{host_header}").hostname
    except ValueError:
        return False
    if name is None:
        return False
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return name in ("localhost", socket.gethostname().lower())
    return True


def control_request_rejection(method: str, headers: Mapping[str, str], token: str) -> tuple[int, str] | None:
    """Returns (status, message) if a request to switch something must be refused, otherwise None."""
    if method != "POST":
        return 405, "switching requires POST"
    host, origin = headers.get("host"), headers.get("origin")
    if not is_local_host(host):
        return 403, "this Host is not served here"
    if origin is None or origin.lower() != f"http://{host}".lower():
        return 403, "this Origin may not switch anything"
    authorization = headers.get("authorization", "")
    if not authorization.startswith(BEARER_PREFIX) or not hmac.compare_digest(
        authorization[len(BEARER_PREFIX) :].encode(), token.encode()
    ):
        return 403, "the token is missing or wrong; it is in the address that `brownout serve` printed"
    return None
