"""Fills a board's connection into the `files` of a campaign. Every kind of rig knows the same names."""

from __future__ import annotations

import json
import re
import ssl
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

CA_FILE = "brownout_ca.der"
PLACEHOLDER = re.compile(r"\{(\w+)\}")
QUOTING_SUFFIXES = (".py", ".json", ".toml")  # in such a file, a text stands between quotes
ANY_WIFI_NAME = "brownout"


@dataclass(frozen=True)
class Connection:
    """The defaults are for a broker that takes any login, and a radio that joins any network.

    authority: the certificate by which the board can trust the broker, as DER.
    """

    board: str
    number: int
    host: str
    port: int
    password: str = "any-password"
    wifi_name: str = ANY_WIFI_NAME
    wifi_password: str = "any-wifi-password"
    tls: bool = False
    authority: bytes = b""

    @property
    def values(self) -> dict[str, Any]:
        values = asdict(self) | {"user": self.board, "ca_file": CA_FILE}
        del values["authority"]
        return values


def read_authority(certificate_path: str) -> bytes:
    """The last certificate of a PEM file, which has signed the others. It is empty if there is no such file."""
    text = Path(certificate_path).read_text(encoding="ascii", errors="replace") if certificate_path else ""
    certificates = re.findall(f"{ssl.PEM_HEADER}.*?{ssl.PEM_FOOTER}", text, re.DOTALL)
    return ssl.PEM_cert_to_DER_cert(certificates[-1]) if certificates else b""


def list_used_names(templates: Iterable[str]) -> set[str]:
    return {name for text in templates for name in PLACEHOLDER.findall(text)}


def spell_boolean(value: bool, file_name: str) -> str:
    return str(value) if file_name.endswith(".py") else json.dumps(value)


def _spell_value(value: object, file_name: str) -> str:
    if isinstance(value, bool):
        return spell_boolean(value, file_name)
    if not file_name.endswith(QUOTING_SUFFIXES):
        return str(value)

    # A password may have quotes and backslashes of its own.
    text = json.dumps(str(value), ensure_ascii=False)[1:-1]
    return text.replace("'", "\\'") if file_name.endswith(".py") else text


def _fill_file(name: str, template: str, values: Mapping[str, Any]) -> bytes:
    texts = {key: _spell_value(value, name) for key, value in values.items()}
    return PLACEHOLDER.sub(lambda match: texts.get(match[1], match[0]), template).encode()


def fill_files(templates: Mapping[str, str], connection: Connection) -> dict[str, bytes]:
    """Other braces stay as they are. The certificate is among the files if one of them asks for it."""
    files = {name: _fill_file(name, template, connection.values) for name, template in templates.items()}
    if "ca_file" in list_used_names(templates.values()):
        files[CA_FILE] = connection.authority
    return files
