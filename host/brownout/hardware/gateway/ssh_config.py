"""Completes the login of a rig file from what `ssh -G` prints: host name, user, port, keys and jump hosts.

What the rig file says comes first, as ssh's command line does. Must not connect.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import socket
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from ...config.rig.boards import GatewaySpec
from ...config.rig.lock import user_name
from ...errors import RigError
from . import ssh_config_fallback

SSH_PORT = 22
DEFAULT_KEYS = ["~/.ssh/id_ed25519", "~/.ssh/id_ecdsa", "~/.ssh/id_rsa"]
DEFAULT_KNOWN_HOSTS = "~/.ssh/known_hosts"
RESOLVE_TIMEOUT_S = 30.0  # `Match exec` runs commands, and `CanonicalizeHostname` asks DNS
LAB_ADDRESS = "127.0.0.1"  # a virtual lab's gateway, which a `Host *` section must not redirect
ADDRESS_FAMILIES = {"inet": socket.AF_INET, "inet6": socket.AF_INET6}
Options = dict[str, list[str]]  # keyword in lower case -> its values
_DESTINATION_PATTERN = re.compile(
    r"(?:ssh://)?(?:(?P<user>.+)@)?(?:\[(?P<address>[^\]]+)\]|(?P<host>[^\s@:/,-][^\s@:/,]*))(?::(?P<port>[0-9]{1,5}))?"
)


@dataclass(frozen=True)
class SshLogin:
    """All that is needed to log in."""

    host: str
    port: int
    user: str
    keys: tuple[str, ...]
    tries_all_agent_keys: bool
    known_hosts: tuple[str, ...]  # a new host belongs into the first of these files
    host_key_names: tuple[tuple[str, int], ...]  # the (host, port) pairs under which they may list it, the best first
    options: Mapping[str, list[str]]  # everything that ssh has printed
    jump_hosts: tuple[str, ...] = ()  # the one that is reached first comes first
    proxy_command: str = ""
    certificates: tuple[str, ...] = ()  # besides those that lie next to a key
    agent_socket: str | None = None  # None: the usual agent. Empty: no agent
    revoked_host_keys: str = ""  # a file

    def option(self, keyword: str) -> str:
        """The value of an option of ssh; empty if it is not set, or switched off."""
        return _option(self.options, keyword)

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
    host = _option(options, "hostname") or spec.host
    port = spec.port if spec.has_port else int(_option(options, "port") or spec.port)
    user = spec.user or options.get("user", [user_name()])[0]
    alias = _option(options, "hostkeyalias")
    tokens = _token_values(spec.host, host, port, user, options)

    def paths(keyword: str, default: list[str]) -> tuple[str, ...]:
        return tuple(_expand_path(path, tokens) for path in options.get(keyword, default) if path != "none")

    return SshLogin(
        host=host,
        port=port,
        user=user,
        keys=(spec.key,) if spec.key else paths("identityfile", DEFAULT_KEYS),
        tries_all_agent_keys=not spec.key and not _option(options, "identitiesonly"),
        known_hosts=(spec.known_hosts,) if spec.known_hosts else _known_hosts_files(options, tokens),
        host_key_names=(*([(alias, SSH_PORT)] if alias else []), (host, port), (spec.host, port)),
        options=options,
        jump_hosts=tuple(filter(None, _expand_tokens(_option(options, "proxyjump"), tokens).split(","))),
        proxy_command=_expand_tokens(_option(options, "proxycommand"), tokens),
        certificates=paths("certificatefile", []),
        agent_socket=_agent_socket(options, tokens),
        revoked_host_keys="".join(paths("revokedhostkeys", [])),
    )


def _option(options: Mapping[str, list[str]], keyword: str) -> str:
    value = options.get(keyword, [""])[0]
    return "" if value.lower() in ("none", "no", "false") else value


def _look_up(spec: GatewaySpec) -> Options:
    is_complete = bool(spec.user and spec.key and spec.known_hosts)
    if is_complete and spec.host == LAB_ADDRESS:
        return {}
    path = Path("~/.ssh/config").expanduser()
    given = {"User": spec.user, "Port": spec.port if spec.has_port else ""}
    try:
        if ssh := shutil.which("ssh"):
            return _ask_ssh(ssh, spec, path)
        lines = [f"{keyword} {value}" for keyword, value in given.items() if value]
        options = ssh_config_fallback.read_options(path, spec.host, lines)
        int(_option(options, "port") or SSH_PORT)
    except (OSError, ValueError, subprocess.TimeoutExpired) as error:
        if is_complete:
            return {}
        raise RigError(f"gateway {spec.name}: {path} cannot be used ({error}); try: ssh -G {spec.host}") from error
    return options


def _ask_ssh(ssh: str, spec: GatewaySpec, config_path: Path) -> Options:
    """Runs `ssh -G`, which resolves the configuration without connecting. Raises ValueError if ssh refuses it."""
    command = [ssh, "-G", "-T", *(["-l", spec.user] if spec.user else [])]
    command += ["-p", str(spec.port)] if spec.has_port else []
    # ssh takes the home folder from the account, and ignores $HOME. Brownout follows $HOME where the two differ.
    if _account_home() != Path.home() and config_path.is_file():
        command += ["-F", str(config_path)]
    result = subprocess.run(
        [*command, "--", spec.host], stdin=subprocess.DEVNULL, capture_output=True, timeout=RESOLVE_TIMEOUT_S
    )
    if result.returncode:
        reason = " ".join(result.stderr.decode(errors="replace").split())[-300:]
        raise ValueError(f"ProxyJump leads in a circle: {reason}" if "jumphost loop" in reason else reason)
    options: Options = {}
    for line in os.fsdecode(result.stdout).splitlines():
        keyword, _, value = line.partition(" ")
        options.setdefault(keyword.lower(), []).append(value)
    return options


def _account_home() -> Path:
    if os.name != "posix":
        return Path.home()
    import pwd

    try:
        return Path(pwd.getpwuid(os.getuid()).pw_dir)
    except KeyError:
        return Path.home()


def _token_values(original_host: str, host: str, port: int, user: str, options: Options) -> dict[str, str]:
    """What %h and its kind stand for; see TOKENS in ssh_config(5). `ssh -G` leaves them in commands and key files."""
    local_host = socket.gethostname()
    jump_host = _option(options, "proxyjump")
    return {
        "%": "%",
        "C": hashlib.sha1(f"{local_host}{host}{port}{user}".encode(errors="replace")).hexdigest(),
        "d": str(Path.home()),
        "h": host,
        "i": str(os.getuid()) if os.name == "posix" else "",
        "j": jump_host,
        "k": _option(options, "hostkeyalias") or original_host,
        "L": local_host.partition(".")[0],
        "l": local_host,
        "n": original_host,
        "p": str(port),
        "r": user,
        "u": user_name(),
    }


def _expand_tokens(text: str, tokens: Mapping[str, str]) -> str:
    return re.sub(r"%(.)", lambda match: tokens.get(match[1], match[0]), text)


def _expand_path(text: str, tokens: Mapping[str, str]) -> str:
    text = re.sub(r"\$\{(\w+)\}", lambda match: os.environ.get(match[1], match[0]), _expand_tokens(text, tokens))
    return os.path.expanduser(text)  # noqa: PTH111 - unlike Path's, it does not raise for an unknown user


def _agent_socket(options: Options, tokens: Mapping[str, str]) -> str | None:
    value = options.get("identityagent", ["SSH_AUTH_SOCK"])[0]
    if value == "SSH_AUTH_SOCK":
        return None
    if re.fullmatch(r"\$\w+", value):
        return os.environ.get(value[1:], "")
    return "" if value == "none" else _expand_path(value, tokens)


def _known_hosts_files(options: Options, tokens: Mapping[str, str]) -> tuple[str, ...]:
    """The user's files, then the system's. If the user's is /dev/null, the usual one is taken: hosts must be known."""
    user_files = _split_paths(_option(options, "userknownhostsfile"), tokens)
    # ssh has replaced ~ with the account's home, so the same file below $HOME is put before it.
    moved_files = []
    for path in map(Path, user_files):
        if path.is_relative_to(_account_home()):
            moved_path = Path.home() / path.relative_to(_account_home())
            moved_files += [str(moved_path)] if moved_path.exists() or moved_path.parent.name == ".ssh" else []
    user_files = [path for path in (*moved_files, *user_files) if path not in (os.devnull, "/dev/null")]
    system_files = _split_paths(_option(options, "globalknownhostsfile"), tokens)
    return tuple(dict.fromkeys([*(user_files or [_expand_path(DEFAULT_KNOWN_HOSTS, tokens)]), *system_files]))


def _split_paths(text: str, tokens: Mapping[str, str]) -> list[str]:
    """Splits a list that ssh prints without quotes: "/my keys/hosts /etc/hosts2" is two paths."""
    pieces = re.split(r'\s+(?="?(?:[/~]|\w:[/\\]|__PROGRAMDATA__))', text) if text else []
    paths = []
    for piece in (_expand_path(piece.strip('"'), tokens) for piece in pieces):
        # Relative paths can be told from a name with a space only by looking.
        has_several = not Path(piece).exists() and any(Path(word).is_file() for word in piece.split())
        paths += piece.split() if has_several else [piece]
    return paths
