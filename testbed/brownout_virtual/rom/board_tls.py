"""Makes a TLS connection take the memory that it takes on a chip. The unix port would get it from the C library.

mbedTLS has a buffer for one record each way, in one piece each, from `wrap_socket` until `close`. A Pico W takes them
from Python's heap (MicroPython's ports/rp2/mbedtls/mbedtls_config_port.h), and an ESP32 from the system's memory.
Firmware sees this module as `tls`.
"""

import io
import sys

import tls

PROTOCOL_TLS_CLIENT = tls.PROTOCOL_TLS_CLIENT
CERT_REQUIRED = tls.CERT_REQUIRED
_INPUT_BYTES, _OUTPUT_BYTES = (16384 + 333) * 10 // 7, (4096 + 333) * 10 // 7  # scaled for 64-bit words

_system = None  # the module `esp32`, if the buffers come from the system's memory


def _allocate(size):
    if _system is not None:
        return _system.system_allocate(size)
    try:
        return io.BytesIO(size)  # it frees its bytes at once when it is closed
    except MemoryError:
        return None


class SSLSocket:
    def __init__(self, stream, input_buffer, output_buffer):
        self._stream, self._buffers = stream, [input_buffer, output_buffer]
        self.readinto, self.write = stream.readinto, stream.write

    def close(self):
        self._stream.close()
        while self._buffers:
            buffer = self._buffers.pop()
            if _system is not None:
                _system.system_release(buffer)
            elif buffer is not None:
                buffer.close()


def _add_buffers(stream):
    wrapped = SSLSocket(stream, _allocate(_INPUT_BYTES), _allocate(_OUTPUT_BYTES))
    if None in wrapped._buffers:
        wrapped.close()
        raise OSError(12)  # ENOMEM
    return wrapped


class SSLContext:
    def __init__(self, protocol):
        self._context = context = tls.SSLContext(protocol)
        self.verify_mode = context.verify_mode
        self._wrap = context.wrap_socket
        self.load_verify_locations, self.load_cert_chain = context.load_verify_locations, context.load_cert_chain

    def wrap_socket(self, stream, server_hostname, do_handshake_on_connect):
        self._context.verify_mode = self.verify_mode
        stream = self._wrap(stream, server_hostname=server_hostname, do_handshake_on_connect=do_handshake_on_connect)
        return _add_buffers(stream)


def install(system):
    global _system
    _system = system
    sys.modules["tls"] = sys.modules["board_tls"]
