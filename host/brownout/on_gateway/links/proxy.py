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

from .rules import HOST, MAX_HELD_BY_RULE, MessageRow, RuleBook
from .session import RelayedMessage, RelaySession, SessionSide

LOOPBACK = "127.0.0.1"


class HeldMessage(NamedTuple):
    message: RelayedMessage
    session: RelaySession
    holding_rules: set[str]
    seen_rules: set[str]


class LinkProxy:
    """All links of a testbed. Except for `start` and `stop`, methods are synchronous and run in the loop's thread."""

    def __init__(
        self,
        topic_prefix: str,
        boards: Iterable[str],
        upstream_host: str,
        upstream_port: int,
        *,
        messages: Mapping[int, MessageRow],
        seed: int = 0,
        listen: str | Mapping[str, str] = LOOPBACK,
        passwords: Mapping[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
        plain_boards: Iterable[str] = (),
        routes: Mapping[str, Mapping[str, tuple[str, int]]] | None = None,
    ) -> None:
        """Sets up the proxy, without listening yet.

        messages: kind -> row, for every kind that rules may name.
        listen: the address to listen on, or board -> address.
        passwords: board -> password. Boards that are not listed need none.
        tls: for connections from boards. The connection to the broker is unencrypted.
        plain_boards: those that connect without TLS all the same. Nobody else can log in at their ports.
        routes: with several brokers, board -> site -> address, own site first. Each gets a port in `route_ports`.
        """
        self._passwords = dict(passwords or {})
        self._tls = tls
        self._plain_boards = frozenset(plain_boards)
        self.topic_prefix = topic_prefix
        self.boards = tuple(boards)
        self._listen_addresses = listen if isinstance(listen, Mapping) else dict.fromkeys(self.boards, listen)
        self.upstream = (upstream_host, upstream_port)
        self.rules = RuleBook(self.boards, messages, seed)
        self.message_count = 0  # from boards and to boards
        self.ports: dict[str, int] = {}
        self.route_ports: dict[str, dict[str, int]] = {board: {} for board in self.boards}
        self._routes = dict(routes or {})
        self._cut_site_links: set[tuple[str, str]] = set()  # (board, site) pairs whose link is cut
        self._servers: list[asyncio.Server] = []
        self._sessions: dict[str, list[RelaySession]] = {board: [] for board in self.boards}
        self._held_messages: deque[HeldMessage] = deque()
        self._held_count_by_rule: dict[str, int] = {}
        self._pair_cache: dict[tuple[str, bool, bytes], tuple[str, str] | None] = {}

    async def start(self, ports: Mapping[str, int] | None = None) -> dict[str, int]:
        """Starts listening, on `ports` if given and otherwise on free ports. Returns board -> port."""
        loop = asyncio.get_running_loop()
        for board in self.boards:
            routes: list[tuple[str, tuple[str, int] | None]] = list(self._routes.get(board, {}).items())
            routes = routes or [("", None)]
            for site, upstream in routes:
                port = (ports or {}).get(board, 0) if site == routes[0][0] else 0
                create_session = partial(self._create_session, board, site, upstream)
                server = await loop.create_server(
                    create_session, self._listen_addresses[board], port, backlog=128, ssl=self._tls_for_board(board)
                )
                self._servers.append(server)
                port = server.sockets[0].getsockname()[1]
                self.ports.setdefault(board, port)
                self.route_ports[board][site] = port
        return dict(self.ports)

    def _tls_for_board(self, board: str) -> ssl.SSLContext | None:
        return None if board in self._plain_boards else self._tls

    def _create_session(self, board: str, site: str, upstream: tuple[str, int] | None) -> SessionSide:
        return RelaySession(self, board, site, upstream).up_side

    async def stop(self) -> None:
        """Stops listening and resets every connection."""
        for server in self._servers:
            server.close()
        for session in self._all_sessions():
            session.close()
        for server in self._servers:
            await server.wait_closed()
        self._held_messages.clear()

    def has_valid_credentials(self, board: str, user: str, password: str) -> bool:
        """True if user and password are those of the board at this port."""
        if board in self._plain_boards and user != board:
            return False
        expected = self._passwords.get(board)
        return expected is None or (user == board and hmac.compare_digest(expected.encode(), password.encode()))

    def connection_states(self) -> dict[str, bool]:
        """Returns board -> whether it has an open connection that the broker has accepted."""
        return {board: any(session.is_established for session in self._sessions[board]) for board in self.boards}

    def cut_from_site(self, site: str, boards: Iterable[str]) -> None:
        """Cuts these boards off from that site's broker, by resetting their current and future connections."""
        for board in boards:
            self._cut_site_links.add((board, site))
            for session in list(self._sessions[board]):
                if session.site == site:
                    session.close()

    def reconnect_to_site(self, boards: Iterable[str] | None = None, site: str | None = None) -> None:
        """Undoes `cut_from_site` for these boards and this site, or for all if `boards` is None."""
        selected = () if boards is None else tuple(boards)
        restored = {
            pair for pair in self._cut_site_links if boards is None or (pair[0] in selected and pair[1] == site)
        }
        self._cut_site_links -= restored

    def can_reach_site(self, board: str, site: str) -> bool:
        return (board, site) not in self._cut_site_links

    # Rules.

    def apply(self, rules: Iterable[Mapping[str, Any]]) -> None:
        """Sets rules (contracts.LinkRule as plain data). If any is invalid, raises ValueError and sets none."""
        parsed = self.rules.parse_rules(rules)
        self._release_held_messages(self.rules.clear([rule.id for rule in parsed]))
        self.rules.apply(parsed)
        self._release_delayed_messages()
        self._apply_connection_rules()

    def clear(self, ids: Iterable[str] | None = None) -> None:
        """Lifts these rules, or all. The messages that they held are delivered in order of arrival."""
        lifted_rules = self.rules.clear(None if ids is None else list(ids))
        self._release_delayed_messages()
        self._release_held_messages(lifted_rules)
        self._apply_connection_rules()

    def counts(self) -> list[dict[str, Any]]:
        """Returns, for each rule and directed pair, how many messages it has matched and how many it let pass."""
        return self.rules.counts()

    def _apply_connection_rules(self) -> None:
        """Stalls, resets or resumes every connection, according to the current rules."""
        for session in self._all_sessions():
            self._apply_rules_to_session(session)

    def _apply_rules_to_session(self, session: RelaySession) -> None:
        board = session.board
        reset_up, reset_down = self.rules.boards_affected_by("reset")
        if board in reset_up or board in reset_down:
            self.rules.count_affected_connection("reset", board, HOST)
            self.rules.count_affected_connection("reset", HOST, board)
            session.close()
            return
        stall_up, stall_down = self.rules.boards_affected_by("stall")
        for side, stalled, pair in (
            (session.up_side, board in stall_up, (board, HOST)),
            (session.down_side, board in stall_down, (HOST, board)),
        ):
            if stalled and side.pause("stall"):
                self.rules.count_affected_connection("stall", *pair)
            elif not stalled:
                side.resume("stall")

    def pair_for_topic(self, board: str, is_downlink: bool, topic: bytes) -> tuple[str, str] | None:
        """(source, target) of a topic on this board's link; None if it is not judged here."""
        key = (board, is_downlink, topic)
        if key not in self._pair_cache:
            if len(self._pair_cache) > 100_000:  # reply topics name the client, so new ones keep appearing
                self._pair_cache.clear()
            self._pair_cache[key] = self._parse_topic_pair(board, is_downlink, topic)
        return self._pair_cache[key]

    def _parse_topic_pair(self, board: str, is_downlink: bool, topic: bytes) -> tuple[str, str] | None:
        prefix = self.topic_prefix.encode() + b"/"
        if not topic.startswith(prefix):
            return None
        levels = topic[len(prefix) :].decode(errors="replace").split("/")
        if is_downlink and levels[0] == "g" and len(levels) == 3 and levels[1] != board:
            return levels[1], board
        if is_downlink and levels[0] == "cmd":
            return HOST, board
        if not is_downlink and levels[0] in ("re", "ev", "up"):
            return board, HOST
        return None

    def _release_delayed_messages(self) -> None:
        for session in self._all_sessions():
            session.release_delayed_messages()

    # Held messages.

    def hold_message(
        self,
        session: RelaySession,
        message: RelayedMessage,
        holding_rules: set[str],
        seen_rules: set[str] | None = None,
    ) -> None:
        """Holds a message until all `holding_rules` are lifted. Drops it if all have reached MAX_HELD_BY_RULE."""
        holding_rules = {rule for rule in holding_rules if self._held_count_by_rule.get(rule, 0) < MAX_HELD_BY_RULE}
        if not holding_rules:
            return
        for rule in holding_rules:
            self._held_count_by_rule[rule] = self._held_count_by_rule.get(rule, 0) + 1
        self._held_messages.append(
            HeldMessage(message, session, holding_rules, (seen_rules or set()) | self.rules.rule_ids())
        )

    def _release_held_messages(self, lifted_rules: list[str]) -> None:
        if not lifted_rules:
            return
        for rule in lifted_rules:
            self._held_count_by_rule.pop(rule, None)
        pending, self._held_messages = self._held_messages, deque()
        for held_message in pending:
            held_message.holding_rules.difference_update(lifted_rules)
            held_message.seen_rules.difference_update(lifted_rules)
            if held_message.holding_rules:
                self._held_messages.append(held_message)
            else:
                self._deliver_held_message(held_message)

    def _deliver_held_message(self, held_message: HeldMessage) -> None:
        """Delivers a held message, unless a rule that was set in the meantime drops or holds it."""
        message = held_message.message
        payload = message.packet[message.publish.payload_offset :]
        verdict = self.rules.evaluate_message(
            message.source,
            message.target,
            payload,
            len(message.packet),
            time.monotonic(),
            seen_rules=held_message.seen_rules,
        )
        if verdict is not None:
            self.rules.keep_copies(verdict, lambda: self.deliver_late_copy(held_message.session.board, message))
        if verdict is not None and verdict.drop:
            return
        if verdict is not None and verdict.holding_rules:
            self.hold_message(held_message.session, message, verdict.holding_rules, held_message.seen_rules)
            return
        session = held_message.session
        if session.is_closed:
            # Held messages outlive a connection. A board resends its own QoS 1 messages, so those are dropped here.
            established = [other for other in self._sessions[session.board] if other.is_established]
            if not established or (message.publish.qos and not message.is_downlink):
                return
            session = established[-1]
        session.deliver_held_message(message)
        for _copy in range(0 if verdict is None else verdict.copies):
            session.deliver_copy(message)

    def deliver_late_copy(self, board: str, message: RelayedMessage) -> None:
        """Uses the connection that the board has by now. The copy is lost if it has none."""
        established = [session for session in self._sessions[board] if session.is_established]
        if established:
            established[-1].deliver_copy(message)

    # Sessions.

    def add_session(self, session: RelaySession) -> None:
        self._sessions[session.board].append(session)
        if (session.board, session.site) in self._cut_site_links:
            session.close()
        else:
            self._apply_rules_to_session(session)

    def remove_session(self, session: RelaySession) -> None:
        sessions = self._sessions[session.board]
        if session in sessions:
            sessions.remove(session)

    def _all_sessions(self) -> list[RelaySession]:
        return [session for sessions in self._sessions.values() for session in sessions]
