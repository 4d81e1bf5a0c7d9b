"""Carries TCP between virtual boards. Each of a board's sockets connects to the lab, and begins with a line:

    listen BOARD PORT             answered with "+", and then with a notice for each connection that arrives
    connect BOARD ADDRESS PORT    answered with "+" once the other board has it, or with a reset if nothing listens
    accept BOARD NUMBER           answered with "+"; takes the connection that a notice has named

As with real TCP, no byte is lost: while a rule cuts the pair, data waits, and so does the end of the connection. A
board that loses its power says nothing. Its peer learns of that only if it sends after the board is back, by a reset.
"""

from __future__ import annotations

import asyncio
import socket
from itertools import count
from typing import cast

from .....labs.components.broker import HOST
from .....on_gateway.links.session import HIGH_WATER_BYTES, RESET_ON_CLOSE
from .....on_gateway.links.stream import ImpairedStream
from ...projects.imitated_links import TCP
from .air import Air, Radio, Route
from .datagrams import EPHEMERAL_PORTS

NOTICE_BYTES = 48  # "NUMBER FROM_ADDRESS FROM_PORT IS_AT_OWN_ACCESS_POINT", padded with spaces
MAX_LINE_BYTES = 200


class BoardEnd(asyncio.Protocol):
    """The lab's end of a board's socket. address: that of the board at the other end."""

    radio: Radio
    _transport: asyncio.Transport

    def __init__(self, switch: StreamSwitch) -> None:
        self._switch = switch
        self.request = ""
        self.boot = self.port = 0
        self.address = self.own_address = ""
        self.listener: BoardEnd | None = None  # that has been told of this connection
        self.peer: BoardEnd | None = None
        self.stream: ImpairedStream | None = None
        self.unsent = b""
        self.has_closed = False
        self._pause_reasons: set[str] = set()

    @property
    def is_forgotten(self) -> bool:
        """Whether its board has stopped since, and so knows nothing of this socket."""
        return self.boot != self.radio.boot

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        self.unsent += data
        if not self.request:
            line, has_line, rest = self.unsent.partition(b"\n")
            if not has_line and len(line) < MAX_LINE_BYTES:
                return
            self.unsent = rest
            self._switch.open(self, line.decode(errors="replace").split())
        if len(self.unsent) > HIGH_WATER_BYTES:
            self.pause("no way")
        self._switch.advance(self)

    def connection_lost(self, error: Exception | None) -> None:
        self.has_closed = True
        self._switch.advance(self)

    def pause_writing(self) -> None:
        if self.peer is not None:
            self.peer.pause("slow reader")

    def resume_writing(self) -> None:
        if self.peer is not None:
            self.peer.resume("slow reader")

    def write(self, data: bytes) -> None:
        if not self._transport.is_closing():
            self._transport.write(data)

    def pause(self, reason: str) -> bool:
        self._pause_reasons.add(reason)
        self._transport.pause_reading()
        return True

    def resume(self, reason: str) -> None:
        self._pause_reasons.discard(reason)
        if not self._pause_reasons:
            self._transport.resume_reading()

    def close(self) -> None:
        self._transport.close()

    def reset(self) -> None:
        if not self._transport.is_closing():
            self._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        self._transport.abort()


class StreamSwitch:
    def __init__(self, air: Air) -> None:
        self._air = air
        self._ends: dict[BoardEnd, None] = {}  # those that may still have something to do, the oldest first
        self._unaccepted: dict[int, BoardEnd] = {}
        self._numbers = count(1)
        self._server: asyncio.Server | None = None
        air.on_change = self._advance_all

    async def start(self) -> int:
        """Returns the port to which boards connect."""
        self._server = await asyncio.get_running_loop().create_server(lambda: BoardEnd(self), HOST, 0)
        return int(self._server.sockets[0].getsockname()[1])

    def close(self) -> None:
        if self._server is not None:
            self._server.close()
        for end in list(self._ends):
            self._reset(end)

    def open(self, end: BoardEnd, words: list[str]) -> None:
        """Takes a socket's first line."""
        try:
            radios = {**self._air.radios, self._air.visitor.board: self._air.visitor}
            end.radio, number = radios[words[1]], int(words[-1])
        except (LookupError, ValueError):  # it is no board
            end.reset()
            return
        end.request, end.boot, end.port = words[0], end.radio.boot, number
        self._ends[end] = None
        if end.request == "listen":
            end.radio.activity.tcp_ports.add(number)
            end.write(b"+")
        elif end.request == "connect":
            end.address = words[2]
            end.radio.activity.called_ports.add(number)
            end.radio.activity.sent_count += 1
        elif caller := self._unaccepted.pop(number, None):
            end.write(b"+")
            self._join(caller, end)
        else:
            self._reset(end)

    def _join(self, caller: BoardEnd, callee: BoardEnd) -> None:
        callee.address = caller.own_address
        for sender, receiver in ((caller, callee), (callee, caller)):
            pair = (sender.radio.board, receiver.radio.board)
            sender.peer = receiver
            sender.stream = ImpairedStream(self._air.rules, pair, sender, receiver, receiver.close)
        self.advance(caller)

    def _advance_all(self) -> None:
        for end in list(self._ends):
            self.advance(end)

    def advance(self, end: BoardEnd) -> None:
        """Does whatever this socket has been waiting for, as far as the network allows."""
        if end not in self._ends:
            return
        if end.is_forgotten or (end.has_closed and end.listener is None and end.peer is None):
            self._forget(end)
        elif end.peer is not None:
            self._pass_data(end, end.peer)
        elif end.request == "connect" and end.listener is None:
            self._call(end)

    def _find_route(self, end: BoardEnd) -> Route | None:
        """The host calls a board by its name, since the access points of several boards may have the same address."""
        air = self._air
        if end.radio is air.visitor:
            return air.find_visitor_route(air.radios[end.address])
        if end.peer is not None and end.peer.radio is air.visitor:
            return air.find_visitor_route(end.radio)
        return air.find_route(end.radio, end.address)

    def _call(self, caller: BoardEnd) -> None:
        """An attempt that gets no answer waits, as if it were repeated until the board gives up."""
        air, board = self._air, caller.radio.board
        route = self._find_route(caller)
        if route is None:
            if caller.radio is not air.visitor:
                air.note_unknown_peer(caller.radio, caller.address)
            return
        air.note_contact(caller.radio, route.target, TCP)
        if air.is_cut(board, route.target.board) or air.is_cut(route.target.board, board):
            return
        wanted = ("listen", route.target, caller.port)
        listeners = [end for end in self._ends if (end.request, end.radio, end.port) == wanted]
        if not listeners:
            self._reset(caller)
            return
        number = next(self._numbers)
        self._unaccepted[number] = caller
        caller.listener, caller.own_address = listeners[-1], route.source_address
        port = EPHEMERAL_PORTS[number % len(EPHEMERAL_PORTS)]
        notice = f"{number} {route.source_address} {port} {int(route.network == route.target.board)}"
        caller.listener.write(notice.encode().ljust(NOTICE_BYTES))
        caller.write(b"+")

    def _pass_data(self, sender: BoardEnd, receiver: BoardEnd) -> None:
        assert sender.stream is not None
        route = self._find_route(sender)
        pair = (sender.radio.board, receiver.radio.board)
        if not (sender.unsent or sender.has_closed):
            if not self._air.rules.covers_pair(*pair):
                sender.stream.deliver_due_segments()
            return
        if route is None or self._air.is_cut(*pair):
            return
        if receiver.is_forgotten:
            self._reset(sender)
            return
        data, sender.unsent = sender.unsent, b""
        if data and not receiver.has_closed and self._air.visitor.board not in pair:
            sender.radio.activity.sent_count += 1
            self._air.witness.note_stream_data(receiver.radio.board, receiver.address, sender.radio.board)
        sender.resume("no way")
        sender.stream.forward(data)
        if sender.has_closed:
            del self._ends[sender]
            if not sender.stream.mark_sender_closed():
                receiver.close()

    def _forget(self, end: BoardEnd) -> None:
        del self._ends[end]
        for number, caller in list(self._unaccepted.items()):
            if caller.listener is end:
                del self._unaccepted[number]
                self._reset(caller)

    def _reset(self, end: BoardEnd) -> None:
        self._ends.pop(end, None)
        end.reset()
