"""An MQTT-aware proxy that applies link faults between boards that share a broker. Each board has its own listener.

It acts on whole PUBLISH packets and lets everything else pass. A message between boards is judged once, on its way down
to the receiver, and its topic identifies the sender. Group topics can therefore be cut per pair and in one direction.
Messages from a board to the host (re, ev, up) are judged on the way up, and those from the host (cmd) on the way down.

Must not invent or reorder a pair's messages, and must not know why a rule was set. At QoS 1, if a message is:
- dropped on the way up: no PUBACK comes, so the board keeps the message and sends it again;
- dropped or held on the way down: the proxy acknowledges it to the broker itself, because the broker would otherwise
  fill its window of unacknowledged messages and stop serving the board; a held one is then delivered at QoS 0.
"""

from __future__ import annotations

import asyncio
import hmac
import ssl
import time
from collections import deque
from collections.abc import Iterable, Mapping
from functools import partial
from typing import Any, NamedTuple

from .rules import HOST, Row, RuleBook
from .session import MAX_HELD, Message, Session, Side

LOOPBACK = "127.0.0.1"
STRANGER = ""  # the board name for an unknown client on a shared port
MOST_ATTEMPTS = 100_000  # connection attempts that are remembered until `attempts` is called


class Held(NamedTuple):
    message: Message
    session: Session
    holders: set[str]
    seen: set[str]


class Proxy:
    """All links of one bed. Except for `start` and `stop`, methods are synchronous and run in the loop's thread."""

    def __init__(
        self,
        bed: str,
        boards: Iterable[str],
        upstream_host: str,
        upstream_port: int,
        *,
        messages: Mapping[int, Row],
        seed: int = 0,
        listen: str | Mapping[str, str] = LOOPBACK,
        passwords: Mapping[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
        routes: Mapping[str, Mapping[str, tuple[str, int]]] | None = None,
        foreign: bool = False,
        addresses: Mapping[str, str] | None = None,
    ) -> None:
        """Sets up the proxy, without listening yet.

        messages: kind -> row, for every kind that rules may name.
        listen: the address to listen on, or board -> address.
        passwords: board -> password. Boards that are not listed need none.
        tls: for connections from boards. The connection to the broker is unencrypted.
        routes: with several brokers, board -> site -> address, own site first. Each gets a port in `route_ports`.
        foreign: the boards run third-party firmware, so all their traffic counts as to or from the host; see stream.py.
        addresses: address or MQTT client identifier -> board, to identify boards on a shared port.
        """
        self._passwords = dict(passwords or {})
        self._tls = tls
        self.bed = bed
        self.foreign = foreign
        self._addresses = dict(addresses or {})
        self._attempts: deque[tuple[str, float]] = deque(maxlen=MOST_ATTEMPTS)
        self.boards = tuple(boards)
        self._listen = listen if isinstance(listen, Mapping) else dict.fromkeys(self.boards, listen)
        self.upstream = (upstream_host, upstream_port)
        self.rules = RuleBook(self.boards, messages, seed)
        self.ports: dict[str, int] = {}
        self.route_ports: dict[str, dict[str, int]] = {board: {} for board in self.boards}
        self._routes = dict(routes or {})
        self._parted: set[tuple[str, str]] = set()  # (board, site) pairs whose link is cut
        self._servers: list[asyncio.Server] = []
        self._sessions: dict[str, list[Session]] = {board: [] for board in (*self.boards, STRANGER)}
        self._held: deque[Held] = deque()
        self._held_by: dict[str, int] = {}
        self._pairs: dict[tuple[str, bool, bytes], tuple[str, str] | None] = {}

    async def start(self, ports: Mapping[str, int] | None = None) -> dict[str, int]:
        """Starts listening, on `ports` if given and otherwise on free ports. Returns board -> port."""
        loop = asyncio.get_running_loop()
        fixed = {board: port for board, port in (ports or {}).items() if port}
        known = {*self._addresses.values()}
        shared = [board for board, port in fixed.items() if board in known or [*fixed.values()].count(port) > 1]
        for port in {fixed[board] for board in shared}:  # clients are identified by address or client identifier
            await self._share([board for board in shared if fixed[board] == port], port)
        for board in [board for board in self.boards if board not in shared]:
            routes: list[tuple[str, tuple[str, int] | None]] = list(self._routes.get(board, {}).items())
            routes = routes or [("", None)]
            for site, upstream in routes:
                port = (ports or {}).get(board, 0) if site == routes[0][0] else 0
                accept = partial(self._accept, board, site, upstream)
                server = await loop.create_server(accept, self._hosts(board, port), port, backlog=128, ssl=self._tls)
                self._servers.append(server)
                port = server.sockets[0].getsockname()[1]
                self.ports.setdefault(board, port)
                self.route_ports[board][site] = port
        return dict(self.ports)

    async def _share(self, boards: list[str], port: int) -> None:
        """Listens on one port for several boards, as needed for firmware with a fixed broker address."""
        loop = asyncio.get_running_loop()
        accept = partial(self._accept, STRANGER, "", None)
        server = await loop.create_server(accept, self._hosts(boards[0], port), port, backlog=128, ssl=self._tls)
        self._servers.append(server)
        for board in boards:
            self.ports[board] = self.route_ports[board][""] = port

    def _hosts(self, board: str, port: int) -> list[str]:
        """Returns the addresses to listen on. With third-party firmware these include loopback, for local tools."""
        host = self._listen[board]
        return [host, LOOPBACK] if self.foreign and port and host not in (LOOPBACK, "0.0.0.0") else [host]

    def whose(self, address_or_client: str) -> str:
        """Returns the board with this address or client identifier, or STRANGER, whose messages pass untouched."""
        return self._addresses.get(address_or_client, STRANGER)

    def _accept(self, board: str, site: str, upstream: tuple[str, int] | None) -> Side:
        return Session(self, board, site, upstream).up_side

    async def stop(self) -> None:
        """Stops listening and resets every connection."""
        for server in self._servers:
            server.close()
        for session in self._all_sessions():
            session.close()
        for server in self._servers:
            await server.wait_closed()
        self._held.clear()

    def set_upstream(self, host: str, port: int) -> None:
        """Connects new sessions to this broker from now on."""
        self.upstream = (host, port)

    def admits(self, board: str, user: str, password: str) -> bool:
        """True if user and password are those of the board at this port."""
        wanted = self._passwords.get(board)
        return wanted is None or (user == board and hmac.compare_digest(wanted.encode(), password.encode()))

    def connected(self) -> dict[str, bool]:
        """Returns board -> whether it has an open connection that the broker has accepted."""
        return {board: any(session.established for session in self._sessions[board]) for board in self.boards}

    def attempts(self) -> list[tuple[str, int]]:
        """Returns (board, milliseconds ago) for each connection attempt since the last call."""
        now_s, found = time.monotonic(), list(self._attempts)
        self._attempts.clear()
        return [(board, round(1000 * (now_s - at_s))) for board, at_s in found]

    def part(self, site: str, boards: Iterable[str]) -> None:
        """Cuts these boards off from that site's broker, by resetting their current and future connections."""
        for board in boards:
            self._parted.add((board, site))
            for session in list(self._sessions[board]):
                if session.site == site:
                    session.close()

    def rejoin(self, boards: Iterable[str] | None = None, site: str | None = None) -> None:
        """Undoes `part` for these boards and this site, or for all if `boards` is None."""
        kept = () if boards is None else tuple(boards)
        gone = {pair for pair in self._parted if boards is None or (pair[0] in kept and pair[1] == site)}
        self._parted -= gone

    def whole(self, board: str, site: str) -> bool:
        return (board, site) not in self._parted

    # Rules.

    def apply(self, rules: Iterable[Mapping[str, Any]]) -> None:
        """Sets rules (contracts.LinkRule as plain data). If any is invalid, raises ValueError and sets none."""
        parsed = self.rules.parse(rules)
        self._release_held(self.rules.clear([rule.id for rule in parsed]))
        self.rules.apply(parsed)
        self._release_delayed()
        self._bend_connections()

    def clear(self, ids: Iterable[str] | None = None) -> None:
        """Lifts these rules, or all. The messages that they held are delivered in order of arrival."""
        gone = self.rules.clear(None if ids is None else list(ids))
        self._release_delayed()
        self._release_held(gone)
        self._bend_connections()

    def counts(self) -> list[dict[str, Any]]:
        """Returns, for each rule and directed pair, how many messages it has matched and how many it let pass."""
        return self.rules.counts()

    def _bend_connections(self) -> None:
        """Stalls, resets or resumes every connection, according to the current rules."""
        for session in self._all_sessions():
            self._bend(session)

    def _bend(self, session: Session) -> None:
        board = session.board
        reset_up, reset_down = self.rules.directions("reset")
        if board in reset_up or board in reset_down:
            self.rules.count_connection("reset", board, HOST)
            self.rules.count_connection("reset", HOST, board)
            session.close()
            return
        stall_up, stall_down = self.rules.directions("stall")
        for side, stalled, pair in (
            (session.up_side, board in stall_up, (board, HOST)),
            (session.down_side, board in stall_down, (HOST, board)),
        ):
            if stalled and side.pause("stall"):
                self.rules.count_connection("stall", *pair)
            elif not stalled:
                side.resume("stall")

    def pair(self, board: str, down: bool, topic: bytes) -> tuple[str, str] | None:
        """(source, target) of a topic on this board's link; None if it is not judged here."""
        key = (board, down, topic)
        if key not in self._pairs:
            if len(self._pairs) > 100_000:  # reply topics name the client, so new ones keep appearing
                self._pairs.clear()
            self._pairs[key] = self._read_topic(board, down, topic)
        return self._pairs[key]

    def _read_topic(self, board: str, down: bool, topic: bytes) -> tuple[str, str] | None:
        prefix = self.bed.encode() + b"/"
        if not topic.startswith(prefix):
            return None
        levels = topic[len(prefix) :].decode(errors="replace").split("/")
        if down and levels[0] == "g" and len(levels) == 3 and levels[1] != board:
            return levels[1], board
        if down and levels[0] == "cmd":
            return HOST, board
        if not down and levels[0] in ("re", "ev", "up"):
            return board, HOST
        return None

    def _release_delayed(self) -> None:
        for session in self._all_sessions():
            session.release_delayed()

    # Held messages.

    def hold(self, session: Session, message: Message, holders: set[str], seen: set[str] | None = None) -> None:
        """Holds a message until every rule in `holders` is lifted. Drops it if all of them have reached MAX_HELD."""
        holders = {rule for rule in holders if self._held_by.get(rule, 0) < MAX_HELD}
        if not holders:
            return
        for rule in holders:
            self._held_by[rule] = self._held_by.get(rule, 0) + 1
        self._held.append(Held(message, session, holders, (seen or set()) | self.rules.ids()))

    def _release_held(self, gone: list[str]) -> None:
        if not gone:
            return
        for rule in gone:
            self._held_by.pop(rule, None)
        waiting, self._held = self._held, deque()
        for held in waiting:
            held.holders.difference_update(gone)
            held.seen.difference_update(gone)
            if held.holders:
                self._held.append(held)
            else:
                self._let_go(held)

    def _let_go(self, held: Held) -> None:
        """Delivers a held message, unless a rule that was set in the meantime drops or holds it."""
        message = held.message
        payload = message.packet[message.publish.payload_at :]
        verdict = self.rules.judge(
            message.source, message.target, payload, len(message.packet), time.monotonic(), seen=held.seen
        )
        if verdict is not None and verdict.drop:
            return
        if verdict is not None and verdict.holders:
            self.hold(held.session, message, verdict.holders, held.seen)
            return
        session = held.session
        if session.closed:
            # Held messages outlive a connection. A board resends its own QoS 1 messages, so those are dropped here.
            standing = [other for other in self._sessions[session.board] if other.established]
            if not standing or (message.publish.qos and not message.down):
                return
            session = standing[-1]
        session.deliver_late(message)

    # Sessions.

    def opened(self, session: Session) -> None:
        if session.board != STRANGER:
            self._attempts.append((session.board, time.monotonic()))
        self._sessions[session.board].append(session)
        if (session.board, session.site) in self._parted:
            session.close()
        else:
            self._bend(session)

    def forget(self, session: Session) -> None:
        sessions = self._sessions[session.board]
        if session in sessions:
            sessions.remove(session)

    def _all_sessions(self) -> list[Session]:
        return [session for sessions in self._sessions.values() for session in sessions]
