"""Makes a TLS connection take the memory that it takes on a chip. The unix port would get it from the C library.

mbedTLS has a buffer for one record each way, in one piece each, from `wrap_socket` until `close`. A Pico W takes them
from Python's heap (MicroPython's ports/rp2/mbedtls/mbedtls_config_port.h), and an ESP32 from the system's memory.
Firmware sees this module as `tls`.
"""

import sys

import tls

PROTOCOL_TLS_CLIENT = tls.PROTOCOL_TLS_CLIENT
CERT_REQUIRED = tls.CERT_REQUIRED
_BUFFER_BYTES = ((16384 + 333) * 10 // 7, (4096 + 333) * 10 // 7)  # scaled for 64-bit words

_system = None  # the module `esp32`, if the buffers come from the system's memory


def _allocate(size):
    if _system is not None:
        return _system.system_allocate(size)
    try:
        return [None] * (size // 8)
    except MemoryError:
        return None


def _release(buffers):
    while buffers:
        if _system is None:
            buffers.pop().clear()  # a list gives its memory back at once
        else:
            _system.system_release(buffers.pop())


class SSLSocket:
    def __init__(self, stream, buffers):
        self._stream, self._buffers = stream, buffers
        self.readinto, self.write = stream.readinto, stream.write

    def close(self):
        _release(self._buffers)
        self._stream.close()


class SSLContext:
    def __init__(self, protocol):
        self._context = tls.SSLContext(protocol)
        self.verify_mode = self._context.verify_mode
        self.load_verify_locations = self._context.load_verify_locations
        self.load_cert_chain = self._context.load_cert_chain

    def wrap_socket(self, stream, **options):
        self._context.verify_mode = self.verify_mode
        wrapped = SSLSocket(self._context.wrap_socket(stream, **options), [])
        for size in _BUFFER_BYTES:
            buffer = _allocate(size)
            if buffer is None:
                wrapped.close()
                raise OSError(12)  # ENOMEM
            wrapped._buffers.append(buffer)
        return wrapped


def install(system):
    global _system
    _system = system
    sys.modules["tls"] = sys.modules["board_tls"]
