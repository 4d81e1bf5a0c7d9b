"""Finds the keys and certificates that `ssh` would log in with, in files and in an agent, and offers them in turn."""

from __future__ import annotations

import base64
import binascii
import copy
import io
import socket
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import paramiko
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from paramiko.agent import AgentSSH
from paramiko.pkey import PublicBlob

from ...config.rig.boards import GatewaySpec
from ...errors import RigError
from .agent_login import SignatureRefusedError, offer_agent_key
from .ssh_config import SshLogin

CERTIFICATE_SUFFIX = "-cert-v01@openssh.com"  # of the name of a key's type
OPENSSH_KEY_MAGIC = b"openssh-key-v1\0"
AGENT_TIMEOUT_S = 120.0  # an agent may ask its user before it signs
KEY_CLASSES = (
    (ed25519.Ed25519PrivateKey, paramiko.Ed25519Key),
    (ec.EllipticCurvePrivateKey, paramiko.ECDSAKey),
    (rsa.RSAPrivateKey, paramiko.RSAKey),
)


class SecondFactorError(paramiko.AuthenticationException):
    """The host has accepted a key, and wants more. The message names the methods that it offers."""


class TooManyKeysError(paramiko.AuthenticationException):
    """The host has hung up before all keys were offered, as sshd does at its `MaxAuthTries`."""


class _PassphraseError(RigError):
    """A key file is encrypted."""


class _AgentCertificate(paramiko.AgentKey):
    """A certificate in an agent. paramiko's own class would offer the bare key under the certificate's name."""

    def __init__(self, agent: AgentSSH, blob: bytes) -> None:
        super().__init__(agent, blob)
        self.public_blob = PublicBlob(self.name, blob)

    def asbytes(self) -> bytes:
        return bytes(self.blob)


class LoginKeys:
    """paramiko's `auth_strategy`: offers the key of the rig file, or else those that ssh would, in order."""

    def __init__(self, spec: GatewaySpec, login: SshLogin) -> None:
        self._spec, self._login = spec, login
        self._agent: AgentSSH | None = None
        self._keys: dict[str, Any] = {}  # description -> key
        self._file_keys: list[str] = []  # the descriptions of those that the configuration names
        self._has_skipped_to_files = False
        self.offered: list[str] = []  # the keys that the host has been asked about
        self.unsigned: list[str] = []  # those of them that it would take, and that the agent has not signed with
        self.problems: list[RigError] = []  # why other keys that ssh might use are left out
        if spec.key and not Path(spec.key).is_file():
            raise RigError(f"gateway {spec.name}: its private key file does not exist: {spec.key}")
        if spec.key:
            self._add_key(spec.key, self._find_in_agent(spec.key) if spec.agent else self._load_file(spec.key))
        else:
            self._add_default_keys()

    def authenticate(self, transport: Any) -> None:
        failure: paramiko.AuthenticationException | None = None
        for description in self._list_unoffered_keys():
            key = self._keys[description]
            offer = (
                partial(offer_agent_key, transport) if isinstance(key, paramiko.AgentKey) else transport.auth_publickey
            )
            self.offered.append(description)
            try:
                further_methods = offer(self._login.user, key)
            except paramiko.AuthenticationException as error:
                if is_login_timeout(error):
                    raise
                if not transport.is_active():
                    raise TooManyKeysError() if self._list_unoffered_keys() else error from None
                if isinstance(error, SignatureRefusedError):
                    self.unsigned.append(description)
                failure = failure if isinstance(failure, SecondFactorError) else error
                continue
            if not further_methods:
                return
            failure = SecondFactorError(", ".join(further_methods))
        assert failure is not None
        raise failure

    def _list_unoffered_keys(self) -> list[str]:
        return [description for description in self._keys if description not in self.offered]

    def skip_to_files(self) -> bool:
        """Once, if the agent's keys have used up the host's patience: whether files remain for a second connection."""
        files = [description for description in self._list_unoffered_keys() if description in self._file_keys]
        if self._has_skipped_to_files or not files or set(self.offered) <= set(self._file_keys):
            return False
        self._has_skipped_to_files = True
        self._keys = {description: self._keys[description] for description in files} | self._keys
        return True

    def close(self) -> None:
        """Ends the connection to the agent, which is needed only to log in."""
        if self._agent is not None:
            self._agent._close()

    def _add_default_keys(self) -> None:
        for path in self._login.keys:
            if not (Path(path).is_file() or Path(f"{path}.pub").is_file()):
                continue
            try:
                self._add_key(path, self._load_file(path))
            except RigError as error:
                try:
                    self._add_key(path, self._find_in_agent(path))
                except RigError as agent_error:
                    needs_agent = isinstance(error, _PassphraseError) or path.endswith(".pub")
                    self.problems.append(agent_error if needs_agent else error)
        self._file_keys = list(self._keys)
        if self._login.tries_all_agent_keys:
            offered = [_offered_bytes(key) for key in self._keys.values()]
            for key in self._agent_keys():
                if key.blob not in offered:
                    self._add_key(f"{key.comment or key.fingerprint} of ssh-agent", key, is_file=False)
        if not self._keys:
            raise self.problems[0] if self.problems else RigError(self._describe_lack_of_keys())
        self._keys = dict(sorted(self._keys.items(), key=lambda entry: self._rank_key(*entry)))

    def _rank_key(self, description: str, key: Any) -> tuple[int, int]:
        """ssh's order: `CertificateFile`, the files whose keys the agent holds, its other keys, the other files."""
        if description in self._login.certificates:
            return 0, 0
        in_agent = [agent_key.blob for agent_key in self._agent_keys()]
        if _offered_bytes(key) not in in_agent:
            return 3, 0
        return 1 if description in self._file_keys else 2, in_agent.index(_offered_bytes(key))

    def _describe_lack_of_keys(self) -> str:
        login, prefix = self._login, f"gateway {self._spec.name}"
        if provider := login.option("pkcs11provider"):
            return f"{prefix}: {describe_pkcs11_remedy(provider)}"
        if login.agent_socket:
            return (
                f"{prefix}: the agent at {login.agent_socket} (IdentityAgent) has no key; is it running and unlocked?"
            )
        place = next((path for path in login.keys if path.endswith("id_ed25519")), ", ".join(login.keys))
        return (
            f"{prefix}: no key at {place or 'all (IdentityFile none)'}, and Brownout does not log in by password; "
            "create one with ssh-keygen, and install it with ssh-copy-id"
        )

    def _add_key(self, description: str, key: Any, *, is_file: bool = True) -> None:
        """Adds a key, and each certificate for it: beside its file, named by CertificateFile, or in the agent."""
        if key.get_name().endswith(CERTIFICATE_SUFFIX):
            self._keys[self._make_unique(f"{description} (certificate)")] = _AgentCertificate(key.agent, key.blob)
            return
        self._keys[self._make_unique(description)] = key
        beside = [f"{description.removesuffix('.pub')}-cert.pub"] if is_file else []
        for path, certificate in _read_certificates([*self._login.certificates, *beside]):
            if _certified_key_bytes(certificate) == key.asbytes():
                is_in_agent = isinstance(key, paramiko.AgentKey)
                certified_key = paramiko.AgentKey(key.agent, key.blob) if is_in_agent else copy.copy(key)
                certified_key.public_blob = certificate
                self._keys[path] = certified_key

    def _make_unique(self, description: str) -> str:
        return f"{description} (key {len(self._keys) + 1})" if description in self._keys else description

    def _load_file(self, path: str) -> Any:
        prefix = f"gateway {self._spec.name}: the private key {path}"
        if paramiko.Message(_read_public_key(path)).get_string().startswith(b"sk-"):
            raise RigError(
                f"{prefix} is on a FIDO security key, which Brownout can use only through ssh-agent: ssh-add {path}"
            )
        try:
            return _parse_private_key(Path(path).read_bytes())
        except (TypeError, ValueError, UnsupportedAlgorithm, paramiko.SSHException) as error:
            if isinstance(error, TypeError) or "password" in str(error).lower():  # how cryptography says "encrypted"
                raise _PassphraseError(
                    f"{prefix} has a passphrase, and Brownout does not ask for one: set `agent = true` in the rig file "
                    f"and add the key to ssh-agent (ssh-add {path}), or use a key without one"
                ) from None
            raise RigError(f"{prefix} is invalid or incomplete; check it with ssh-keygen -y -f {path}") from error
        except OSError as error:
            raise RigError(f"{prefix} cannot be read: {error.strerror}") from error

    def _agent_keys(self) -> tuple[Any, ...]:
        if self._agent is None:
            self._agent = _connect_to_agent(self._login.agent_socket)
        return tuple(self._agent.get_keys())

    def _find_in_agent(self, path: str) -> Any:
        prefix = f"gateway {self._spec.name}"
        if not (public_key := _read_public_key(path)):
            raise RigError(
                f"{prefix}: {path}.pub is missing, and is needed to find the key in ssh-agent; "
                f"create it with ssh-keygen -y -f {path}"
            )
        for key in self._agent_keys():
            if key.blob == public_key:
                return key
        setting = "IdentityAgent" if self._login.agent_socket is not None else "SSH_AUTH_SOCK"
        raise RigError(
            f"{prefix}: ssh-agent does not hold the key {path}, and Brownout does not ask for a passphrase; add it "
            f"with ssh-add {path}, and check that {setting} points to the agent"
        )


def describe_pkcs11_remedy(provider: str) -> str:
    return f"Brownout can use a smart card (PKCS11Provider) only through ssh-agent: ssh-add -s {provider}"


def is_login_timeout(error: Exception) -> bool:
    """True if the login timed out, which paramiko reports as an authentication failure."""
    return isinstance(error, paramiko.AuthenticationException) and "timeout" in str(error).lower()


def _offered_bytes(key: Any) -> bytes:
    return bytes(key.public_blob.key_blob if key.public_blob else key.asbytes())


def _connect_to_agent(socket_path: str | None) -> AgentSSH:
    """socket_path: None for the usual agent. One that does not answer counts as one without keys, as for ssh."""
    agent = AgentSSH()
    with suppress(OSError, paramiko.SSHException):
        if socket_path is None or (socket_path and not hasattr(socket, "AF_UNIX")):
            return paramiko.Agent()
        if socket_path:
            connection = socket.socket(socket.AF_UNIX)
            connection.settimeout(AGENT_TIMEOUT_S)
            agent._conn = connection  # so that closing the agent closes it, even if it never connects
            connection.connect(socket_path)
            agent._connect(connection)
    return agent


def _parse_private_key(data: bytes) -> Any:
    """Reads a key in any format that ssh takes. paramiko knows fewer, so it is given the key in OpenSSH's."""
    load = serialization.load_ssh_private_key if b"OPENSSH PRIVATE" in data else serialization.load_pem_private_key
    key = load(data, None)
    for key_type, paramiko_class in KEY_CLASSES:
        if isinstance(key, key_type):
            is_ed25519 = paramiko_class is paramiko.Ed25519Key
            formats = serialization.PrivateFormat
            key_format = formats.OpenSSH if is_ed25519 else formats.TraditionalOpenSSL
            text = key.private_bytes(serialization.Encoding.PEM, key_format, serialization.NoEncryption())
            return paramiko_class.from_private_key(io.StringIO(text.decode()))
    raise ValueError("its type is not supported")


def _read_certificates(paths: list[str]) -> Iterator[tuple[str, PublicBlob]]:
    """Leaves out those that are missing or damaged, as ssh does."""
    for path in paths:
        with suppress(OSError, ValueError):
            yield path, PublicBlob.from_file(path)


def _certified_key_bytes(certificate: PublicBlob) -> bytes:
    """The public key that a certificate is for; empty if it is no certificate."""
    with suppress(ValueError, UnsupportedAlgorithm):
        line = certificate.key_type.encode() + b" " + base64.b64encode(certificate.key_blob)
        if isinstance(identity := serialization.load_ssh_public_identity(line), serialization.SSHCertificate):
            return public_key_bytes(identity.public_key())
    return b""


def public_key_bytes(key: Any) -> bytes:
    """A public key of `cryptography` as SSH sends it."""
    line = key.public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH)
    return base64.b64decode(line.split()[1])


def _read_public_key(key_path: str) -> bytes:
    """The public key in KEY.pub, or in KEY itself, where even an encrypted key has it in the clear; or else empty."""
    for path in (Path(key_path), Path(f"{key_path}.pub")):
        with suppress(OSError, IndexError, binascii.Error):
            text = path.read_text(encoding="latin-1")
            if "-----" not in text:
                return base64.b64decode(text.split()[1], validate=True)
            if "OPENSSH PRIVATE" not in text:
                continue
            # After the magic come the cipher, the key derivation and its options, the number of keys, and the key.
            message = paramiko.Message(base64.b64decode(text.split("-----")[2]).removeprefix(OPENSSH_KEY_MAGIC))
            for _ in range(3):
                message.get_string()
            message.get_int()
            return bytes(message.get_string())
    return b""
