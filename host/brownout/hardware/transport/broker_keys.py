"""The keyring that maps a broker's address to a user, a password and a certificate authority.

Code that connects to a broker looks up its address here. For an address that is not listed, it connects without TLS or
a password. The code that reads the rig fills the keyring. Must not print, log or save its contents.
"""

from __future__ import annotations

import ssl
from dataclasses import dataclass, field
from functools import cached_property


@dataclass(frozen=True)
class BrokerCredentials:
    """ca: the path of the authority's certificate; empty for a port without TLS.

    server: the name that the broker's certificate must have.
    """

    user: str
    password: str = field(repr=False)
    ca: str
    server: str

    @cached_property
    def ssl_context(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.ca)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        return context


_credentials_by_address: dict[tuple[str, int], BrokerCredentials] = {}


def register_credentials(host: str, port: int, credentials: BrokerCredentials) -> None:
    _credentials_by_address[host, port] = credentials


def find_credentials(host: str, port: int) -> BrokerCredentials | None:
    return _credentials_by_address.get((host, port))
