"""An ESP32 board whose RTS line resets it, but which enters its boot loader only while its BOOT button is held."""

from __future__ import annotations

import socket
import threading
from contextlib import contextmanager, suppress
from types import SimpleNamespace

from esp32_mock_bootloader import mock_bootloader
from serial.rfc2217 import PortManager


class ButtonBoard:
    """The serial port of pyserial's RFC 2217 server. resets_into_loader: for each reset, whether it led there."""

    baudrate, bytesize, parity, stopbits = 115200, 8, "N", 1
    cts = dsr = ri = cd = dtr = xonxoff = rtscts = break_condition = False

    def __init__(self):
        self.is_boot_held, self.resets_into_loader, self._is_in_reset = True, [], False
        self.console = b""  # what its firmware answers to any input

    def reset_input_buffer(self):
        pass

    reset_output_buffer = reset_input_buffer

    @property
    def rts(self):
        return self._is_in_reset

    @rts.setter
    def rts(self, level):
        if self._is_in_reset and not level:
            self.resets_into_loader.append(self.is_boot_held)
        self._is_in_reset = level


def _serve(listener, board, loader_port):
    with suppress(OSError), listener.accept()[0] as client, socket.create_connection(("127.0.0.1", loader_port)) as rom:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        manager = PortManager(board, SimpleNamespace(write=client.sendall))

        def pass_answers():
            with suppress(OSError):
                while answer := rom.recv(65536):
                    client.sendall(b"".join(manager.escape(answer)))

        threading.Thread(target=pass_answers, daemon=True).start()
        while data := client.recv(65536):
            data = b"".join(manager.filter(data))
            if board.resets_into_loader[-1:] == [True]:
                rom.sendall(data)
            elif board.resets_into_loader and data:
                client.sendall(board.console)
        rom.shutdown(socket.SHUT_RDWR)


@contextmanager
def board_with_boot_button(chip):
    """Yields the board and its port, which takes one connection."""
    with mock_bootloader(chip=chip) as mock, socket.create_server(("127.0.0.1", 0)) as listener:
        board = ButtonBoard()
        threading.Thread(target=_serve, args=(listener, board, mock.port()), daemon=True).start()
        yield board, f"rfc2217://127.0.0.1:{listener.getsockname()[1]}"
