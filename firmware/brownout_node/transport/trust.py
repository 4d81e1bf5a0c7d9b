"""Loads the certificates with which a board verifies its broker and, optionally, identifies itself.

Loaded only if the broker uses TLS. Must not open a connection.
"""

import tls as native_tls  # every port has it; Debian's MicroPython lacks `ssl`, which only wraps it


def _read(name):
    with open(name, "rb") as file:
        return file.read()


def context(tls):
    """Returns the SSLContext for the broker connection. tls: the file names, as described in config.py.

    By default MicroPython verifies nothing. The name in the certificate is checked because mqtt.py passes a server name
    when it wraps the socket.
    """
    if "ca" not in tls:
        raise ValueError("mqtt.tls names no ca, so no broker can be trusted")
    tls_context = native_tls.SSLContext(native_tls.PROTOCOL_TLS_CLIENT)
    tls_context.verify_mode = native_tls.CERT_REQUIRED  # type: ignore[attr-defined]  # not in the stubs
    tls_context.load_verify_locations(_read(tls["ca"]))
    if "cert" in tls:
        tls_context.load_cert_chain(_read(tls["cert"]), _read(tls["key"]))
    return tls_context
