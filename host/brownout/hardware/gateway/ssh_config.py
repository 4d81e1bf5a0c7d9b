"""Completes the login of a rig file from ~/.ssh/config: host aliases, users, ports, keys and jump hosts.

What the rig file says comes first, as ssh's command line does. Must not connect.
"""

from __future__ import annotations

import os
import re
import shlex
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import paramiko

from ...config.rig.boards import GatewaySpec
from ...config.rig.lock import user_name
from ...errors import RigError

DEFAULT_KEYS = ("~/.ssh/id_ed25519", "~/.ssh/id_ecdsa", "~/.ssh/id_rsa")
DEFAULT_KNOWN_HOSTS = "~/.ssh/known_hosts"
MAX_INCLUDE_DEPTH = 16  # as in OpenSSH
LAB_ADDRESS = "127.0.0.1"  # a virtual lab's gateway, which a `Host *` section must not redirect
_DESTINATION_PATTERN = re.compile(
    r"(?:ssh://)?(?:(?P<user>.+)@)?(?:\[(?P<address>[^\]]+)\]|(?P<host>[^\s@:/,-][^\s@:/,]*))(?::(?P<port>[0-9]{1,5}))?"
)
_KEYWORD_PATTERN = re.compile(r"\s*(\w+)(?:\s*=\s*|\s+)(.*)")


@dataclass(frozen=True)
class SshLogin:
    """All that is needed to log in. host_key_names: the (host, port) pairs under which known_hosts may list it."""

    host: str
    port: int
    user: str
    keys: tuple[str, ...]
    tries_all_agent_keys: bool
    known_hosts: tuple[str, ...]
    host_key_names: tuple[tuple[str, int], ...]
    jump_hosts: tuple[str, ...] = ()  # the one that is reached first comes first
    proxy_command: str = ""

    @property
    def is_indirect(self) -> bool:
        return bool(self.jump_hosts or self.proxy_command)


def parse_destination(name: str, destination: str) -> GatewaySpec | None:
    """Parses [USER@]HOST[:PORT], where HOST may be an alias. Returns None if it has another form."""
    match = _DESTINATION_PATTERN.fullmatch(destination)
    if match is None or not 0 < int(match["port"] or 22) < 65536:
        return None
    host, port = match["address"] or match["host"], int(match["port"] or 22)
    return GatewaySpec(name, "ssh", host, port, match["user"] or "", has_port=bool(match["port"]))


def resolve_login(spec: GatewaySpec) -> SshLogin:
    os.environ.setdefault("LOGNAME", user_name())  # paramiko and Fabric fail without a name
    options = _look_up(spec)
    host = options.get("hostname", spec.host)
    port = spec.port if spec.has_port else int(options.get("port", spec.port))
    key_files = options.get("identityfile") or DEFAULT_KEYS
    known_hosts = shlex.split(options.get("userknownhostsfile", DEFAULT_KNOWN_HOSTS))
    alias = options.get("hostkeyalias")
    proxy_keyword = next((keyword for keyword in options if keyword in ("proxyjump", "proxycommand")), "")
    proxy = options.get(proxy_keyword) or "none"
    return SshLogin(
        host=host,
        port=port,
        user=spec.user or options.get("user") or user_name(),
        keys=(spec.key,) if spec.key else tuple(str(Path(file).expanduser()) for file in key_files),
        tries_all_agent_keys=not spec.key and options.get("identitiesonly", "no").lower() != "yes",
        known_hosts=(spec.known_hosts,) if spec.known_hosts else tuple(str(Path(f).expanduser()) for f in known_hosts),
        host_key_names=(*([(alias, 22)] if alias else []), (host, port), (spec.host, port)),
        jump_hosts=tuple(proxy.split(",")) if proxy_keyword == "proxyjump" and proxy != "none" else (),
        proxy_command=proxy if proxy_keyword == "proxycommand" and proxy != "none" else "",
    )


def _look_up(spec: GatewaySpec) -> dict[str, Any]:
    path = Path("~/.ssh/config").expanduser()
    is_complete = bool(spec.user and spec.key and spec.known_hosts)
    if not path.is_file() or (is_complete and spec.host == LAB_ADDRESS):
        return {}
    given = [*([f"User {spec.user}"] if spec.user else []), *([f"Port {spec.port}"] if spec.has_port else [])]
    try:
        options = dict(paramiko.SSHConfig.from_text("\n".join([*given, *_read_lines(path)])).lookup(spec.host))
        int(options.get("port", 22))
    except (OSError, ValueError, paramiko.SSHException) as error:
        if is_complete:
            return {}
        raise RigError(f"gateway {spec.name}: {path} cannot be read ({error}); try: ssh -G {spec.host}") from error
    return options


def _read_lines(path: Path, depth: int = 0) -> list[str]:
    """The lines of a configuration, with those of the files that it includes, which paramiko would skip."""
    if depth > MAX_INCLUDE_DEPTH:
        raise ValueError("its files include each other")
    lines, section = [], "Host *"
    for line in path.read_text(encoding="utf-8", errors="replace").splitlines():
        match = _KEYWORD_PATTERN.fullmatch(line)
        keyword = match[1].lower() if match else ""
        if keyword in ("host", "match"):
            section = line
        if match is None or keyword != "include":
            lines.append(line)
            continue
        for pattern in shlex.split(match[2], comments=True):
            absolute = Path("~/.ssh").expanduser() / Path(pattern).expanduser()
            for included in sorted(Path(absolute.anchor).glob(str(absolute.relative_to(absolute.anchor)))):
                lines += [*_read_lines(included, depth + 1), section] if included.is_file() else []
    return lines
