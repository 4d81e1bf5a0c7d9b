"""Decides from known_hosts which hosts to trust, and loads the login keys.

known_hosts is parsed as ssh parses it (sshd(8), "SSH_KNOWN_HOSTS FILE FORMAT"). Unusable lines, such as those for
certificate authorities or SSH 1, are skipped. Must not connect.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import paramiko

from ...config.rig.boards import GatewaySpec
from ...errors import RigError
from .ssh_config import SshLogin

SSH_PORT = 22
REVOKED_MARKER, AUTHORITY_MARKER = "@revoked", "@cert-authority"
RSA_ALGORITHMS = ("rsa-sha2-512", "rsa-sha2-256", "ssh-rsa")  # algorithms of signatures by one RSA key
HOST_KEY_ALGORITHMS = (
    "ssh-ed25519",
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
    *RSA_ALGORITHMS,
)


class UnknownHostError(paramiko.SSHException):
    """known_hosts has no key for this host."""


class HostKeyMismatchError(paramiko.SSHException):
    """known_hosts has a different key for this host."""


class RevokedHostKeyError(paramiko.SSHException):
    """known_hosts marks this key as revoked."""


class KnownHostPolicy(paramiko.MissingHostKeyPolicy):
    """The keys in known_hosts for one host. paramiko is given no file, so it asks this policy about every key."""

    def __init__(self, paths: Sequence[str], names: Sequence[tuple[str, int]]) -> None:
        """names: the (host, port) pairs under which the files may list it."""
        host_names = [(host if port == SSH_PORT else f"[{host}]:{port}").lower() for host, port in names]
        self.trusted_keys: dict[bytes, str] = {}  # key -> its type
        self.revoked_keys: set[bytes] = set()
        for marker, host_patterns, key_type, key in (line for path in paths for line in _parse_known_hosts(path)):
            if not any(_matches_host(host_name, host_patterns) for host_name in host_names):
                continue
            if marker == REVOKED_MARKER:
                self.revoked_keys.add(key)
            elif marker != AUTHORITY_MARKER:
                self.trusted_keys[key] = key_type

    @property
    def disabled_algorithms(self) -> list[str]:
        """The algorithms to disable, so that the host presents a type of key that the file has."""
        key_types = set(self.trusted_keys.values())
        accepted = {
            name
            for name in HOST_KEY_ALGORITHMS
            if name in key_types or (name in RSA_ALGORITHMS and "ssh-rsa" in key_types)
        }
        return [name for name in HOST_KEY_ALGORITHMS if accepted and name not in accepted]

    def missing_host_key(self, client: Any, hostname: str, key: Any) -> None:
        """Raises unless the key is trusted. The error includes the fingerprint, for the user to compare."""
        key_description = f"{key.get_name()} {key.fingerprint}"
        if key.asbytes() in self.revoked_keys:
            raise RevokedHostKeyError(key_description)
        if key.asbytes() not in self.trusted_keys:
            raise HostKeyMismatchError(key_description) if self.trusted_keys else UnknownHostError(key_description)


def _parse_known_hosts(path: str) -> Iterator[tuple[str, str, str, bytes]]:
    """Yields (marker or "", names, type, key) for each line that has a key."""
    data = Path(path).read_bytes()
    is_utf16 = data.startswith((b"\xff\xfe", b"\xfe\xff"))  # UTF-16, as PowerShell writes the output of ssh-keyscan
    for line in data.removeprefix(b"\xef\xbb\xbf").decode("utf-16" if is_utf16 else "latin-1", "replace").split("\n"):
        fields = line.split()  # ssh also allows leading whitespace
        marker = fields.pop(0) if fields and fields[0].startswith("@") else ""
        if len(fields) < 3 or fields[0].startswith("#"):
            continue
        try:
            key = base64.b64decode(fields[2], validate=True)
        except binascii.Error:
            continue
        if key[4 : 4 + len(fields[1])] == fields[1].encode("latin-1"):  # a key begins with its type
            yield marker, fields[0], fields[1], key


def _matches_host(host_name: str, host_patterns: str) -> bool:
    """True if a line's first field names this host: patterns with * and ?, some of them negated, or a hash."""
    if host_patterns.startswith("|1|"):
        salt, _, digest = host_patterns[3:].partition("|")
        try:
            return hmac.digest(base64.b64decode(salt), host_name.encode(), hashlib.sha1) == base64.b64decode(digest)
        except binascii.Error:
            return False
    matched = False
    for pattern in host_patterns.lower().split(","):
        regex = re.escape(pattern.removeprefix("!")).replace(r"\*", ".*").replace(r"\?", ".")
        if re.fullmatch(regex, host_name):
            if pattern.startswith("!"):
                return False
            matched = True
    return matched


class LoginKeys:
    """paramiko's `auth_strategy`: offers the key of the rig file, or else those that ssh would, in order."""

    def __init__(self, spec: GatewaySpec, login: SshLogin) -> None:
        self._user = login.user
        if spec.key and not Path(spec.key).is_file():
            raise RigError(f"gateway {spec.name}: its private key file does not exist: {spec.key}")
        self._keys = {spec.key: load_login_key(spec)} if spec.key else _find_default_keys(spec, login)

    def __str__(self) -> str:
        return ", ".join(self._keys)

    def authenticate(self, transport: Any) -> None:
        *first_keys, last_key = self._keys.values()
        for key in first_keys:
            try:
                transport.auth_publickey(self._user, key)
            except paramiko.AuthenticationException as error:
                if is_login_timeout(error) or not transport.is_active():
                    raise
            else:
                return
        transport.auth_publickey(self._user, last_key)


def is_login_timeout(error: Exception) -> bool:
    """True if the login timed out, which paramiko reports as an authentication failure."""
    return isinstance(error, paramiko.AuthenticationException) and "timeout" in str(error).lower()


def _find_default_keys(spec: GatewaySpec, login: SshLogin) -> dict[str, Any]:
    """Description -> key, for each usable key. Raises RigError if there is none."""
    keys, problems = {}, []
    for path in (path for path in login.keys if Path(path).is_file()):
        try:
            keys[path] = load_login_key(replace(spec, key=path, agent=False))
        except RigError as error:
            try:
                keys[path] = _find_key_in_agent(replace(spec, key=path))
            except RigError as agent_error:
                problems.append(agent_error if "passphrase" in str(error) else error)
    if login.tries_all_agent_keys:
        with suppress(paramiko.SSHException):
            known = [key.asbytes() for key in keys.values()]
            others = [key for key in paramiko.Agent().get_keys() if key.asbytes() not in known]
            keys |= {f"{key.fingerprint} of ssh-agent": key for key in others}
    if not keys:
        advice = "create one with ssh-keygen, and install it with ssh-copy-id"
        raise problems[0] if problems else RigError(f"gateway {spec.name}: no key at {login.keys[0]}; {advice}")
    return keys


def load_login_key(spec: GatewaySpec) -> Any:
    """Returns the login key: from its file, or from ssh-agent if the rig file asks for that."""
    if spec.agent:
        return _find_key_in_agent(spec)
    prefix = f"gateway {spec.name}: the private key {spec.key}"
    try:
        return paramiko.PKey.from_path(spec.key)
    except (TypeError, paramiko.PasswordRequiredException):  # cryptography's and paramiko's errors for an encrypted key
        raise RigError(
            f"{prefix} has a passphrase, and Brownout does not ask for one: set `agent = true` in the rig file and "
            f"add the key to ssh-agent (ssh-add {spec.key}), or use a key without one"
        ) from None
    except (ValueError, paramiko.SSHException, paramiko.pkey.UnknownKeyType) as error:
        raise RigError(f"{prefix} is invalid or incomplete; check it with ssh-keygen -y -f {spec.key}") from error
    except OSError as error:
        raise RigError(f"{prefix} cannot be read: {error.strerror}") from error


def _find_key_in_agent(spec: GatewaySpec) -> Any:
    public_key = _read_public_key(spec)
    for key in paramiko.Agent().get_keys():
        if key.asbytes() == public_key:
            return key
    raise RigError(
        f"gateway {spec.name}: ssh-agent does not hold the key {spec.key}; add it with ssh-add {spec.key}, and "
        "check that SSH_AUTH_SOCK points to the agent"
    )


def _read_public_key(spec: GatewaySpec) -> bytes:
    """Reads the public key from KEY.pub, where ssh-keygen puts it, or from `key` itself."""
    for path in (Path(f"{spec.key}.pub"), Path(spec.key)):
        try:
            return base64.b64decode(path.read_text(encoding="latin-1").split()[1], validate=True)
        except (OSError, IndexError, binascii.Error):
            continue
    raise RigError(
        f"gateway {spec.name}: {spec.key}.pub is missing, and is needed to find the key in ssh-agent; "
        f"create it with ssh-keygen -y -f {spec.key}"
    )
