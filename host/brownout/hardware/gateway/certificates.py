"""Makes the bench's certificate authority, the broker's certificate, and a password for each user of the broker.

passwords.json holds the passwords, which the host gives to boards. `users`, mosquitto's password_file, holds their
PBKDF2 hashes. Everything is in one folder with mode 700, in files with mode 600. Existing files are kept. A certificate
that boards reject, or soon will, is reissued with its old key, so that clients that trust the authority continue to do
so. Must not print or log a key or a password.
"""

from __future__ import annotations

import base64
import datetime
import hashlib
import hmac
import ipaddress
import json
import secrets
from collections.abc import Iterable
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from ...errors import UsageError
from ...on_gateway.links.server import DEVICE_USER_SUFFIX
from ...util.atomic_write import write_bytes

# Boards check validity dates, and without a battery they boot in 2000 (ESP32), 2021 (Pico) or 1970 (some computers).
VALID_FROM = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
VALID_DAYS = 3650
RENEWAL_MARGIN_DAYS = 365  # a certificate is renewed if it expires within this many days
PASSWORD_BYTES = 18
SALT_BYTES = 12  # salt size and iterations match mosquitto_passwd; the passwords are too long to guess
PBKDF2_ITERATIONS = 101
# All X.509 key usages.
KEY_USAGES = """
digital_signature content_commitment key_encipherment data_encipherment key_agreement key_cert_sign crl_sign
encipher_only decipher_only
"""
SERVER_NAME = "broker"  # the name that boards verify, because their TLS checks only names, not addresses


def write_private_file(path: Path, data: bytes) -> None:
    """Writes a file that only its owner can read, even while it is being written. Replaces a read-only file too."""
    if path.exists():
        path.chmod(0o600)  # many users protect keys with mode 0400, and would have to undo that for each new board
    write_bytes(path, data, private=True)


def _private_key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def _certificate_builder(subject: str, issuer: str, key: ec.EllipticCurvePublicKey) -> x509.CertificateBuilder:
    now = datetime.datetime.now(datetime.UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, subject)]))
        .issuer_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, issuer)]))
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(VALID_FROM)
        .not_valid_after(now + datetime.timedelta(days=VALID_DAYS))
    )


def _load_or_create_key(path: Path) -> ec.EllipticCurvePrivateKey:
    """Returns the key in this file, creating it first if necessary."""
    if not path.exists():
        write_private_file(path, _private_key_pem(ec.generate_private_key(ec.SECP256R1())))
    key = serialization.load_pem_private_key(path.read_bytes(), None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise UsageError(f"{path}: this key was not made by `brownout rig setup`; set another folder in [broker] ca")
    return key


def has_late_start_date(certificate: Path) -> bool:
    """True if boards without a clock may reject the certificate as not yet valid, as with those of earlier releases."""
    return x509.load_pem_x509_certificate(certificate.read_bytes()).not_valid_before_utc > VALID_FROM


def _is_certificate_usable(certificate: Path, authority: Path) -> bool:
    """True if this authority issued the certificate, and boards will accept it for another RENEWAL_MARGIN_DAYS."""
    try:
        subject, issuer = (x509.load_pem_x509_certificate(path.read_bytes()) for path in (certificate, authority))
        subject.verify_directly_issued_by(issuer)
    except (OSError, ValueError, TypeError, InvalidSignature):  # missing, half written, or another authority's
        return False
    renewal_threshold = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=RENEWAL_MARGIN_DAYS)
    return subject.not_valid_after_utc > renewal_threshold and not has_late_start_date(certificate)


def ensure_authority_certificate(folder: Path) -> bool:
    """Makes ca.pem, ca.der (for boards) and ca.key. True if they are new."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    path = folder / "ca.pem"
    if (folder / "ca.key").exists() and (folder / "ca.der").exists() and _is_certificate_usable(path, path):
        return False
    key = _load_or_create_key(folder / "ca.key")
    certificate = (
        _certificate_builder("brownout bench", "brownout bench", key.public_key())
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(_key_usage_extension("key_cert_sign", "crl_sign"), critical=True)
        .sign(key, hashes.SHA256())
    )
    write_private_file(folder / "ca.der", certificate.public_bytes(serialization.Encoding.DER))
    write_private_file(path, certificate.public_bytes(serialization.Encoding.PEM))
    return True


def _key_usage_extension(*allowed: str) -> x509.KeyUsage:
    return x509.KeyUsage(**{usage: usage in allowed for usage in KEY_USAGES.split()})


def ensure_server_certificate(folder: Path, hosts: Iterable[str]) -> bool:
    """Makes server.pem and server.key for a broker at these names or addresses. True if they are new."""
    if (folder / "server.key").exists() and _is_certificate_usable(folder / "server.pem", folder / "ca.pem"):
        return False
    authority_key = _load_or_create_key(folder / "ca.key")
    key = _load_or_create_key(folder / "server.key")
    names: list[x509.GeneralName] = [x509.DNSName(SERVER_NAME)]
    for host in hosts:
        try:
            names.append(x509.IPAddress(ipaddress.ip_address(host)))
        except ValueError:
            names.append(x509.DNSName(host))
    authority_public_key = authority_key.public_key()
    certificate = (
        _certificate_builder(SERVER_NAME, "brownout bench", key.public_key())
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(authority_public_key), critical=False)
        .add_extension(_key_usage_extension("digital_signature"), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .sign(authority_key, hashes.SHA256())
    )
    write_private_file(folder / "server.pem", certificate.public_bytes(serialization.Encoding.PEM))
    return True


def add_missing_passwords(folder: Path, users: Iterable[str]) -> list[str]:
    """Adds a password for each new user to passwords.json, and returns these users."""
    path = folder / "passwords.json"
    passwords: dict[str, str] = json.loads(path.read_text(encoding="utf-8")) if path.exists() else {}
    new_users = [user for user in users if user not in passwords]
    if new_users:
        passwords |= {user: secrets.token_urlsafe(PASSWORD_BYTES) for user in new_users}
        write_private_file(path, (json.dumps(passwords, indent=2) + "\n").encode())
    return new_users


def _hash_password(password: str, salt: bytes, iterations: int) -> str:
    """Hashes a password in Mosquitto 2's `$7$` format: PBKDF2 with SHA-512."""
    digest = hashlib.pbkdf2_hmac("sha512", password.encode(), salt, iterations)
    return f"$7${iterations}${base64.b64encode(salt).decode()}${base64.b64encode(digest).decode()}"


def _is_hash_of_password(stored_hash: str, password: str) -> bool:
    """True if `stored_hash` is a hash of this password."""
    try:
        _, scheme, iterations, salt, _digest = stored_hash.split("$")
        return scheme == "7" and hmac.compare_digest(
            _hash_password(password, base64.b64decode(salt), int(iterations)), stored_hash
        )
    except ValueError:
        return False


def write_password_file(folder: Path) -> bool:
    """Writes `users`, mosquitto's password_file, from passwords.json. Returns True if the file changed."""
    path = folder / "users"
    passwords: dict[str, str] = json.loads((folder / "passwords.json").read_text(encoding="utf-8"))
    passwords |= {user + DEVICE_USER_SUFFIX: password for user, password in passwords.items() if user != "host"}
    lines = path.read_text(encoding="utf-8").splitlines() if path.exists() else []
    stored_hashes = dict(line.partition(":")[::2] for line in lines)
    password_hashes = {
        user: stored_hashes[user]
        if _is_hash_of_password(stored_hashes.get(user, ""), password)
        else _hash_password(password, secrets.token_bytes(SALT_BYTES), PBKDF2_ITERATIONS)
        for user, password in passwords.items()
    }
    if password_hashes == stored_hashes:
        return False
    write_private_file(
        path, "".join(f"{user}:{password_hash}\n" for user, password_hash in password_hashes.items()).encode()
    )
    return True


def format_access_list(topic_prefix: str, boards: Iterable[str]) -> str:
    """Returns mosquitto's acl_file. A board publishes only as itself and reads only its topics; the host reads all.

    Under its second name, a board may use any topic except those of Brownout's firmware.
    """
    lines = ["user host", "topic readwrite #", "topic read $SYS/#"]
    for board in boards:
        lines += ["", f"user {board}"]
        lines += [
            f"topic write {topic_prefix}/{topic}" for topic in (f"g/{board}/#", f"ev/{board}", f"up/{board}", "re/#")
        ]
        lines += [
            f"topic read {topic_prefix}/{topic}" for topic in (f"g/+/{board}", "g/+/all", "g/+/voters", f"cmd/{board}")
        ]
        lines += ["", f"user {board}{DEVICE_USER_SUFFIX}", f"topic deny {topic_prefix}/#", "topic readwrite #"]
    return "\n".join(lines) + "\n"
