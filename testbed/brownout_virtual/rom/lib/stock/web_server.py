"""The web server that answers a board's HTTP requests to the internet."""

import errno
import io
from asyncio import core

import brownout_rom

from . import host_time, settings, stepped, threads, use, world
from .errors import chip_error

_MAX_LINE_BYTES = 300  # that are kept of a request
REFUSED, _SILENT, _UNAVAILABLE = 1, 2, 3  # the ways of the fault `web_error`
_NAP_MS = 100


def _is_running(task):
    """asyncio's current task stays set while its loop waits, which is when a timer's callback may run."""
    try:
        task.coro.pend_throw(None)
    except ValueError:  # "generator already executing"
        return True
    except AttributeError:  # there is no task, or it is not a generator
        pass
    return False


def _name_caller():
    if thread_name := threads.names.get(threads.get_ident()):
        return thread_name
    task = core.cur_task
    if not _is_running(task):
        return "main.py"
    if stepped:
        return " ".join(task.list_names())
    # The interpreter's own tasks have no numbers. A coroutine prints as <generator object 'report' at 7f00>.
    return repr(task.coro).split("'")[1]


def _build_usual_answer():
    body = settings.get("web_answer", "{}").encode()
    content_type = "application/json" if body.lstrip()[:1] in (b"{", b"[") else "text/plain"
    head = "HTTP/1.0 200 OK\r\nContent-Type: %s\r\nContent-Length: %d\r\n\r\n" % (content_type, len(body))
    return head.encode() + body


class WebServer:
    """Takes the place of the host's socket. Raises OSError while the server refuses connections."""

    def __init__(self):
        use("web server")
        brownout_rom.power.write("requests %s\n" % _name_caller())
        self._error = world.read(world.WEB_ERROR)
        if self._error == REFUSED:
            raise chip_error(errno.ECONNRESET)  # as lwIP reports a refusal
        self.is_silent = self._error == _SILENT
        self._request = b""  # up to the end of its first line, which may come in pieces
        self._set_answer(_build_usual_answer())

    def _set_answer(self, data):
        if self._error == _UNAVAILABLE:
            data = b"HTTP/1.0 503 Service Unavailable\r\nContent-Length: 11\r\n\r\nUnavailable"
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
        """Does nothing: `wait_in_vain` is given the timeout."""

    def wait_in_vain(self, timeout_s):
        """A request that met a silent server is never answered, not even after the fault."""
        started_ms = host_time.ticks_ms()
        while timeout_s is None or host_time.ticks_ms() - started_ms < 1000 * timeout_s:
            host_time.sleep_ms(_NAP_MS)
        raise chip_error(errno.ETIMEDOUT if timeout_s else errno.EAGAIN)
