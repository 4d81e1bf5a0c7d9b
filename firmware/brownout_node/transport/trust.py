"""Loads the certificates with which a board verifies its broker and identifies itself, and keeps room for TLS.

Loaded only if the broker uses TLS. Must not open a connection.
"""

import gc
import sys

import tls as native_tls  # every port has it; Debian's MicroPython lacks `ssl`, which only wraps it

from ..core import const

# mbedTLS's buffers for one record each way, each in one piece.
_INPUT_BYTES = const(16384 + 333)
_OUTPUT_BYTES = const(4096 + 333)
_SCRAP_BYTES = const(64)


class TlsRoom:
    """Holds the blocks that a TLS connection needs, for as long as there is none.

    A Pico W takes them from Python's heap for each connection, and frees them when it closes. Small objects would then
    settle there, and the next connection would find no such blocks, however much is free.
    """

    def __init__(self):
        self._input = self._output = None
        self.hold()

    def hold(self):
        """Called as soon as a connection has closed."""
        if self._input is None:
            gc.collect()
            # The collector may take a leftover word for a pointer, and so keep a scrap of the gap a little longer.
            self._input = _allocate(_INPUT_BYTES) or _allocate(_INPUT_BYTES - _SCRAP_BYTES)
        if self._input and self._output is None:
            self._output = _allocate(_OUTPUT_BYTES)

    def release(self):
        """Called just before a connection takes the blocks.

        They stay as garbage until the first buffer finds no room, which makes MicroPython collect. If they were free
        before that, the connection's socket object could take the beginning of one.
        """
        gc.collect()
        self._input = self._output = None


def _allocate(size):
    # Returns None if there is no such gap. A tuple is a single allocation, with a header of two words.
    word_count = size * 10 // 7 // 8 if sys.maxsize >> 31 else size // 4 + 1  # a virtual board has more of everything
    try:
        return (None,) * (word_count - 2)
    except MemoryError:
        return None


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
