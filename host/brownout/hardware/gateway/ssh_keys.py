"""Decides from known_hosts which hosts to trust.

known_hosts is parsed as ssh parses it (sshd(8), "SSH_KNOWN_HOSTS FILE FORMAT"). Unusable lines, such as those for
SSH 1, are skipped. Must not connect.
"""

from __future__ import annotations

import base64
import binascii
import fnmatch
import hashlib
import hmac
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import paramiko
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization

from ...errors import UsageError
from ...util.text_decoding import read_encoding
from .login_keys import CERTIFICATE_SUFFIX, public_key_bytes
from .ssh_config import SSH_PORT

REVOCATION_LIST_MAGIC = b"SSHKRL"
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


def known_hosts_name(host: str, port: int) -> str:
    return (host if port == SSH_PORT else f"[{host}]:{port}").lower()


class KnownHostPolicy(paramiko.MissingHostKeyPolicy):
    """The keys in known_hosts for one host. paramiko is given no file, so it asks this policy about every key."""

    def __init__(self, paths: Sequence[str], names: Sequence[tuple[str, int]], revoked_keys_file: str = "") -> None:
        """names: the (host, port) pairs under which the files may list it. The first one that is listed decides."""
        lines = [line for path in paths for line in _parse_known_hosts(path)]

        def listed_keys(marker: str, host: str, port: int) -> dict[bytes, str]:
            name = known_hosts_name(host, port)
            return {key: kind for mark, hosts, kind, key in lines if mark == marker and _matches_host(name, hosts)}

        self._host = names[0][0].lower()
        self._revoked_keys_file = revoked_keys_file
        # As for ssh, a host on another port that is not listed with it may be listed without it.
        without_port = (self._host, SSH_PORT)
        self.trusted_keys = next(filter(None, (listed_keys("", *name) for name in names)), {})  # key -> its type
        self._keys_without_port = {} if self.trusted_keys else listed_keys("", *without_port)
        self.revoked_keys = {key for name in (*names, without_port) for key in listed_keys(REVOKED_MARKER, *name)}
        self._authorities = {key for name in (names[0], without_port) for key in listed_keys(AUTHORITY_MARKER, *name)}
        self.presented_key = ""  # as in a line of known_hosts
        self.certificate_problem = ""  # why an authority of known_hosts does not vouch for that key

    def create_transport(self, *args: Any, **settings: Any) -> paramiko.Transport:
        """paramiko's `transport_factory`. The host is asked first for a key that the files can vouch for."""
        key_types = {*self.trusted_keys.values(), *self._keys_without_port.values()}
        listed = [
            name
            for name in HOST_KEY_ALGORITHMS
            if name in key_types or (name in RSA_ALGORITHMS and "ssh-rsa" in key_types)
        ]
        certified = [name + CERTIFICATE_SUFFIX for name in HOST_KEY_ALGORITHMS if self._authorities]
        wanted = dict.fromkeys([*listed, *certified, *HOST_KEY_ALGORITHMS])

        class Transport(paramiko.Transport):
            @property
            def preferred_keys(self) -> tuple[str, ...]:
                supported = super().preferred_keys
                return tuple(name for name in wanted if name in supported)

        return Transport(*args, **settings)

    def missing_host_key(self, client: Any, hostname: str, key: Any) -> None:
        """Raises unless the key is trusted. The error includes the fingerprint, for the user to compare."""
        key_description = f"{key.get_name()} {key.fingerprint}"
        self.presented_key = f"{key.get_name()} {key.get_base64()}"
        certificate = _parse_certificate(key)
        authority = b"" if certificate is None else public_key_bytes(certificate.signature_key())
        if {key.asbytes(), authority} & self.revoked_keys or self._is_in_revocation_file(key, authority):
            raise RevokedHostKeyError(key_description)
        if key.asbytes() in self.trusted_keys or key.asbytes() in self._keys_without_port:
            return
        if self._authorities:
            self.certificate_problem = self._find_certificate_problem(certificate, authority)
            if not self.certificate_problem:
                return
        raise HostKeyMismatchError(key_description) if self.trusted_keys else UnknownHostError(key_description)

    def _find_certificate_problem(self, certificate: serialization.SSHCertificate | None, authority: bytes) -> str:
        if certificate is None or certificate.type != serialization.SSHCertificateType.HOST:
            return "it has no host certificate that Brownout can read"
        if authority not in self._authorities:
            return "its certificate is from another authority"
        try:
            certificate.verify_cert_signature()
        except InvalidSignature:
            return "its certificate has a false signature"
        if not certificate.valid_after <= time.time() < certificate.valid_before:
            return "its certificate has expired, or is not valid yet"
        principals = [name.decode(errors="replace") for name in certificate.valid_principals]
        if principals and not any(fnmatch.fnmatchcase(self._host, name) for name in principals):
            return f"its certificate is for {', '.join(principals)}, not for {self._host}"
        return "its certificate has critical options" if certificate.critical_options else ""

    def _is_in_revocation_file(self, key: Any, authority: bytes) -> bool:
        """Applies RevokedHostKeys. As for ssh, a file that cannot be read revokes every key."""
        if not self._revoked_keys_file:
            return False
        try:
            data = Path(self._revoked_keys_file).read_bytes()
            if not data.startswith(REVOCATION_LIST_MAGIC):
                return any(base64.b64encode(blob) in data.split() for blob in (key.asbytes(), authority))
            with tempfile.TemporaryDirectory() as folder:
                Path(folder, "key.pub").write_bytes(_public_line(key))
                command = ["ssh-keygen", "-Q", "-f", self._revoked_keys_file, str(Path(folder, "key.pub"))]
                return subprocess.run(command, capture_output=True, check=False).returncode != 0
        except OSError:
            return True


def _public_line(key: Any) -> bytes:
    """What a host has presented, its certificate or else its key, as in a .pub file."""
    blob = key.public_blob
    kind, data = (blob.key_type, blob.key_blob) if blob else (key.get_name(), key.asbytes())
    return bytes(kind.encode() + b" " + base64.b64encode(data))


def _parse_certificate(key: Any) -> serialization.SSHCertificate | None:
    try:
        identity = serialization.load_ssh_public_identity(_public_line(key))
    except (ValueError, UnsupportedAlgorithm):
        return None
    return identity if isinstance(identity, serialization.SSHCertificate) else None


def _parse_known_hosts(path: str) -> Iterator[tuple[str, str, str, bytes]]:
    """Yields (marker or "", names, type, key) for each line that has a key."""
    data = Path(path).read_bytes()
    try:
        encoding = read_encoding(data)
    except UsageError as error:
        raise UsageError(f"{path}: {error}") from None
    for line in data.decode(encoding, "replace").split("\n"):  # like ssh, it passes over a line that makes no sense
        fields = line.split()  # ssh also allows leading whitespace
        marker = fields.pop(0) if fields and fields[0].startswith("@") else ""
        if len(fields) < 3 or fields[0].startswith("#"):
            continue
        try:
            key = base64.b64decode(fields[2], validate=True)
        except binascii.Error:
            continue
        if key[4 : 4 + len(fields[1])] == fields[1].encode():  # a key begins with its type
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
