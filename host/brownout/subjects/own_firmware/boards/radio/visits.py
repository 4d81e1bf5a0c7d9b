"""Visits a board's server for the host, as a browser on the same network would."""

from __future__ import annotations

import asyncio
import re
from typing import Any

from .....on_gateway.links.rules import HOST
from ...projects.chip_facts import ABORTED_REQUEST
from ...projects.chip_table import CHIPS
from .air import ROUTER, Air, Radio
from .streams import BoardEnd, StreamSwitch

LINGER_S = 2.0  # how long it waits for more of a page whose length it does not know
MAX_PAGE_BYTES = 16 * 1024  # that are kept
STATUS_LINE = re.compile(rb"\s*HTTP/\d\.\d (\d{3})")
CONTROL = re.compile(rb"<(?:form|input|button|a)[\s>]", re.IGNORECASE)
CONTENT_LENGTH = re.compile(rb"^content-length: *(\d+)", re.IGNORECASE | re.MULTILINE)


class Visitor(BoardEnd):
    """An end of a connection that has no socket behind it. `has_news` is set whenever something arrives."""

    def __init__(self, switch: StreamSwitch) -> None:
        super().__init__(switch)
        self.has_news = asyncio.Event()
        self.is_connected = False
        self.page = b""
        self._received_bytes = 0
        self._linger_timer: asyncio.TimerHandle | None = None

    def write(self, data: bytes) -> None:
        self.has_news.set()
        if not self.is_connected:  # the switch's "+"
            self.is_connected = True
            return
        self.page, self._received_bytes = (self.page + data)[:MAX_PAGE_BYTES], self._received_bytes + len(data)
        head, has_body, _body = self.page.partition(b"\r\n\r\n")
        length = CONTENT_LENGTH.search(head) if has_body else None
        is_complete = length is not None and self._received_bytes >= len(head) + len(has_body) + int(length[1])
        if self._linger_timer is not None:
            self._linger_timer.cancel()
        self._linger_timer = asyncio.get_running_loop().call_later(0 if is_complete else LINGER_S, self.close)

    def close(self) -> None:
        if not self.has_closed:
            self.has_closed = True
            self.has_news.set()
            asyncio.get_running_loop().call_soon(self._switch.advance, self)

    reset = close

    def resume(self, reason: str) -> None:
        """Does nothing: its request is too short to be paused."""


def _format_request(address: str, path: str, form: str) -> str:
    """path: may be a whole URL, whose host then only goes into the header."""
    if url := re.fullmatch(r"http://([^/]+)(.*)", path):
        address, path = url[1], url[2] or "/"
    lines = [f"{'POST' if form else 'GET'} {path} HTTP/1.1", f"Host: {address}", "Accept: */*", "Connection: close"]
    if form:
        lines += ["Content-Type: application/x-www-form-urlencoded", f"Content-Length: {len(form)}"]
    return "\r\n".join([*lines, "", form])


async def visit(
    air: Air, switch: StreamSwitch, radio: Radio, port: int, path: str, timeout_s: float, form: str = ""
) -> dict[str, Any]:
    """Asks for a page, or only connects if `path` is empty. Returns `error`, which may be empty, and `page`.

    form: encoded fields, to be posted.
    """
    if not (address := air.find_address_for_visitor(radio)):
        return {"error": "the board is not on the network", "page": ""}
    visitor, boot = Visitor(switch), radio.boot
    request = _format_request(address, path, form) if path else ""
    visitor.data_received(f"connect {HOST} {radio.board} {port}\n{request}".encode())
    timer = asyncio.get_running_loop().call_later(timeout_s, visitor.close)
    while not visitor.has_closed and (path or not visitor.is_connected):
        visitor.has_news.clear()
        await visitor.has_news.wait()
    timer.cancel()
    visitor.close()
    # Many small servers send a page without a status line, which browsers show all the same.
    status = STATUS_LINE.match(visitor.page)
    if not visitor.is_connected:
        error = "the connection was not accepted"
    elif (path and not visitor.page) or radio.boot != boot:
        error = "no page came"
    else:
        error = f"HTTP status {int(status[1])}" if status and int(status[1]) >= 400 else ""
    if request and not error:
        radio.last_visit = port, request
        radio.activity.offers_controls |= bool(CONTROL.search(visitor.page))
    radio.activity.was_visited |= not error
    return {"error": error, "page": visitor.page.decode(errors="replace")}


def visit_silently(switch: StreamSwitch, radio: Radio, port: int, leave_after_s: float) -> bool:
    """Connects, and sends nothing. Returns whether the board listens there. leave_after_s: 0 if it never closes."""
    visitor = Visitor(switch)
    visitor.data_received(f"connect {HOST} {radio.board} {port}\n".encode())
    if not visitor.is_connected:
        visitor.close()
    elif leave_after_s:
        asyncio.get_running_loop().call_later(leave_after_s, visitor.close)
    return visitor.is_connected


def interrupt_visit(switch: StreamSwitch, radio: Radio) -> None:
    """Lets a visitor connect just before the router goes. Visits are too short for an outage to meet one by chance.

    An ESP32 aborts that connection when it notices the loss. What a Pico W does is not known, so it is spared.
    """
    if radio.last_visit is None or radio.network != ROUTER:
        return
    if radio.platform != "esp32":
        radio.activity.was_spared = True
        return
    port, request = radio.last_visit
    visitor, boot = Visitor(switch), radio.boot
    visitor.data_received(f"connect {HOST} {radio.board} {port}\n".encode())

    def abort() -> None:
        if visitor.peer is None:  # a program that accepts it later finds an ordinary request
            radio.activity.was_spared |= radio.boot == boot
            visitor.data_received(request.encode())
        elif not visitor.peer.has_closed:
            radio.activity.facts.add(ABORTED_REQUEST)
            visitor.peer.reset()
        visitor.close()

    if visitor.is_connected:
        asyncio.get_running_loop().call_later(CHIPS[radio.platform].notice_s, abort)
    else:
        visitor.close()
