"""Loads the certificates with which a board verifies its broker and identifies itself, and keeps room for TLS.

Loaded only if the broker uses TLS. Must not open a connection.
"""

import gc
import sys

import tls as native_tls  # every port has it; Debian's MicroPython lacks `ssl`, which only wraps it

# What a connection allocates first and in one piece each: the socket, and mbedTLS's buffers for one record each way.
_BLOCK_BYTES = (1024, 16384 + 333, 4096 + 333)


class TlsRoom:
    """Holds the blocks that a TLS connection needs, for as long as there is none.

    A Pico W takes them from Python's heap for each connection, and frees them when it closes. Small objects would then
    settle there, and the next connection would find no such blocks, however much is free.
    """

    def __init__(self):
        self._blocks = [None] * len(_BLOCK_BYTES)
        for index in range(len(_BLOCK_BYTES)):  # the socket's comes first, so that the socket splits no buffer's
            self._take(index)

    def hold(self):
        """Called as soon as a connection has closed."""
        gc.collect()
        for index in (1, 2, 0):  # the largest first
            if self._blocks[index] is None:
                self._take(index)

    def release(self):
        """Called just before a connection takes the blocks."""
        for index in range(len(_BLOCK_BYTES)):
            self._blocks[index] = None
        gc.collect()

    def _take(self, index):
        size = _BLOCK_BYTES[index]
        word_count = size * 10 // 7 // 8 if sys.maxsize >> 31 else size // 4 + 1  # a virtual board has more of all
        try:  # noqa: SIM105 - MicroPython has no contextlib
            self._blocks[index] = (None,) * (word_count - 2)  # a tuple is one allocation, with a header of two words
        except MemoryError:
            pass  # tried again when the next attempt has failed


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
