"""The web server that answers a board's HTTP requests to the internet."""

import io

from . import use

_MAX_LINE_BYTES = 300  # that are kept of a request


class WebServer:
    """Takes the place of the host's socket."""

    def __init__(self):
        use("web server")
        self._request = b""  # up to the end of its first line, which may come in pieces
        self._set_answer(b"HTTP/1.0 200 OK\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{}")

    def _set_answer(self, data):
        answer = io.BytesIO(data)
        self.read = self.recv = answer.read
        self.readline, self.readinto = answer.readline, answer.readinto

    def write(self, data, *limits):
        if b"\n" not in self._request and len(self._request) < _MAX_LINE_BYTES:
            self._request += data[:_MAX_LINE_BYTES]
            # An updater would replace the program by the usual answer.
            if self._request.startswith(b"GET") and (b".py HTTP" in self._request or b".mpy HTTP" in self._request):
                self._set_answer(b"HTTP/1.0 404 Not Found\r\nContent-Length: 0\r\n\r\n")
        return len(data)

    send = write

    def settimeout(self, timeout_s):
        """Does nothing: the answer is there."""
