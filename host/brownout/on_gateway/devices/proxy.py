"""The link proxy for boards that run their users' own firmware. Their connections count as to or from the host.

| cause                | open connections                 | new connections                         |
|----------------------|----------------------------------|-----------------------------------------|
| a `mute` rule        | go silent for good               | get no answer until the rule is lifted  |
| a `suspend` rule     | go silent, and resume afterwards | likewise                                |
| a `forget` rule      | go silent; the board's first     | likewise                                |
|                      | packet afterwards draws a reset  |                                         |
| an `offline` rule    | likewise; the uplink is gone     | time out                                |
| an `expire` rule     | end, if dead and sent on         | work                                    |
| a `reset` rule       | are reset; Wi-Fi is gone         | are refused, or reset on a shared port  |
| the broker is killed | are reset                        | are refused                             |
| its machine is off   | go silent, and are reset later   | time out                                |
| it refuses logins    | are reset                        | get a CONNACK that refuses              |
| it ignores logins    | are reset                        | never get a CONNACK, even afterwards    |
| it closes logins     | are reset                        | are closed before or after the CONNACK  |
| it drops its clients | are reset, or closed in order    | work                                    |

A `drop` rule between boards leaves their connections alone; see deliveries.py. The proxy also records what the boards
do at the broker, which the host fetches. Must not know why a rule was set.
"""

from __future__ import annotations

import asyncio
import socket
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Any, cast

from brownout.on_gateway.links.proxy import LOOPBACK, LinkProxy
from brownout.on_gateway.links.rules import HOST, MUTING_ACTIONS
from brownout.on_gateway.links.session import RelaySession, SessionSide
from brownout.on_gateway.links.stream import loop_time_s

from .deliveries import Publications
from .events import MqttEventKind
from .packets import CLOSED, CLOSED_AFTERWARDS, LOGIN_FAULTS, MQTT_5, NO_ANSWER, Login
from .port import ACCEPTS, REFUSES, SILENT, SwitchablePort
from .session import DeviceSession

NO_BOARD = ""  # the board of a client that has not been identified; faults of single boards leave it alone
MAX_RECORDED_EVENTS = 100_000  # until they are fetched
MAX_MUTED_SESSIONS = 8  # for each board; older ones are reset
MIN_HELD_S = 2.0  # a younger connection may be one that a board opens only for a moment


class DeviceProxy(LinkProxy):
    """addresses: address or MQTT client identifier -> board, to identify boards on a shared port.

    iotcore_mqtt5_port: if the broker is iotcore, its port for MQTT 5.
    user_suffix: added to each client's user name, so that the broker applies another access list.
    on_wifi(board, is_there, has_uplink): called whenever a rule may have changed that.
    imitates_lwip: the boards use this machine's TCP in place of lwIP.
    """

    port_class = SwitchablePort

    def __init__(
        self,
        *arguments: Any,
        addresses: Mapping[str, str] | None = None,
        iotcore_mqtt5_port: int | None = None,
        user_suffix: str = "",
        on_wifi: Callable[[str, bool, bool], None] = lambda _board, _is_there, _has_uplink: None,
        imitates_lwip: bool = False,
        **options: Any,
    ) -> None:
        super().__init__(*arguments, **options)
        self._board_by_client_key = dict(addresses or {})
        self._iotcore_mqtt5_port = iotcore_mqtt5_port
        self._user_suffix = user_suffix
        self._on_wifi = on_wifi
        self.imitates_lwip = imitates_lwip
        self.on_event: Callable[[], None] = lambda: None  # called when there is something for `pop_events`
        self.wifi_notice_s: dict[str, float] = {}  # virtual board -> how long it takes to miss its access point
        self.client_id_suffixes: dict[str, str] = {}  # virtual board -> what makes its client id its own
        self.has_unread_messages: dict[str, bool] = {}  # for the virtual boards whose lab sees them read
        self._late_resets: dict[SessionSide, str] = {}  # connections whose board has yet to miss it
        self.publications = Publications()
        self._sessions[NO_BOARD] = []
        self._ports: list[tuple[SwitchablePort, str]] = []  # each with its board, or NO_BOARD if it is shared
        self._accept_tasks: set[asyncio.Task[None]] = set()
        self._address_by_board: dict[str, str] = {}  # from where each has last connected
        self._events: deque[tuple[float, dict[str, Any]]] = deque(maxlen=MAX_RECORDED_EVENTS)
        self._connection_numbers = count(1)
        self._broker_mode = ACCEPTS  # a mode of the ports, or a reason to refuse logins
        self._refusal_counts: Counter[str] = Counter()  # has a zero for each board that was thrown out

    async def start(self, ports: Mapping[str, int] | None = None) -> dict[str, int]:
        fixed_ports = {board: number for board, number in (ports or {}).items() if number}
        for board in self.boards:
            if board in self.ports:
                continue
            number = fixed_ports.get(board, 0)
            boards = [name for name in fixed_ports if fixed_ports[name] == number] or [board]
            is_shared = number and (len(boards) > 1 or board in self._board_by_client_key.values())
            owner, host = NO_BOARD if is_shared else board, self._listen_addresses[board]
            hosts = [host, LOOPBACK] if number and host not in (LOOPBACK, "0.0.0.0") else [host]  # for local tools
            port = self.port_class(hosts, number, partial(self._accept, owner), partial(self._count_unaccepted, owner))
            self._ports.append((port, owner))
            for name in boards:
                self.ports[name] = self.route_ports[name][""] = port.number
        return dict(self.ports)

    async def stop(self) -> None:
        while self._ports:
            self._ports.pop()[0].close()
        for task in self._accept_tasks:
            task.cancel()
        await super().stop()

    # Connections.

    def _accept(self, owner: str, connection: socket.socket) -> None:
        task = asyncio.get_running_loop().create_task(self._open_session(owner, connection))
        self._accept_tasks.add(task)
        task.add_done_callback(self._accept_tasks.discard)

    async def _open_session(self, owner: str, connection: socket.socket) -> None:
        try:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            address = connection.getpeername()[0]
        except OSError:  # the board has reset it already
            connection.close()
            return
        board = owner or self._board_by_client_key.get(address, NO_BOARD)
        session = DeviceSession(self, board, address, next(self._connection_numbers))
        self._count_attempt(session)
        with suppress(OSError):  # the TLS handshake failed
            await asyncio.get_running_loop().connect_accepted_socket(
                lambda: session.up_side, connection, ssl=self._tls_for_board(owner)
            )

    def _count_attempt(self, session: DeviceSession) -> None:
        if session.board != NO_BOARD:
            self._address_by_board[session.board] = session.address
            self.record_event(session, MqttEventKind.ATTEMPT)

    def _count_unaccepted(self, owner: str, address: str) -> None:
        """On a shared port, only an address that a single board has used tells whose attempt this is."""
        boards = [board for board, last_address in self._address_by_board.items() if last_address == address]
        if board := owner or (boards[0] if len(boards) == 1 and address != LOOPBACK else NO_BOARD):
            self._events.append((loop_time_s(), {"board": board, "kind": MqttEventKind.ATTEMPT, "fields": {}}))

    def identify_board(self, session: DeviceSession) -> None:
        """Called once a session's login is known, whose client identifier may name its board."""
        if session.board == NO_BOARD and (board := self._board_by_client_key.get(_client_id_of(session))):
            self.remove_session(session)
            session.board = board
            self._count_attempt(session)
            self.add_session(session)

    def admit_login(self, session: DeviceSession, login: Login) -> None:
        for feature in login.list_features():
            self.record_feature(session, feature)
        suffix = self.client_id_suffixes.get(session.board, "").encode()
        if is_renamed := bool(suffix and login.client_id and suffix != login.client_id):
            login = replace(login, client_id=login.client_id + b"-" + suffix)
        if self._broker_mode in LOGIN_FAULTS:
            self._refuse_login(session, login)
        elif self._iotcore_mqtt5_port is None:
            packet = login.build() if is_renamed else login.build_with_user_suffix(self._user_suffix)
            session.connect_to_broker(self.upstream, packet)
        else:
            port = self._iotcore_mqtt5_port if login.level == MQTT_5 else self.upstream[1]
            session.connect_to_broker((self.upstream[0], port), login.build_for_iotcore())

    def _refuse_login(self, session: DeviceSession, login: Login) -> None:
        self._refusal_counts[session.board] += 1
        if self._broker_mode == NO_ANSWER:
            self._mute_session(session, "mute")
        elif self._broker_mode == CLOSED:
            session.end_stream()
        elif self._broker_mode != CLOSED_AFTERWARDS:
            session.end_stream(login.build_answer(self._broker_mode))
        elif self._refusal_counts[session.board] == 1:
            self._close_in_order(session, login.build_answer())
        else:  # the broker has died; a client need not pause between two logins that succeed
            session.close()

    # Events.

    def record_event(self, session: DeviceSession, kind: MqttEventKind, **fields: Any) -> None:
        client = {"address": session.address, "id": _client_id_of(session)}
        event: dict[str, Any] = {"board": session.board, "kind": kind, "fields": fields, "client": client}
        if kind == MqttEventKind.DELIVERY and session.board in self.has_unread_messages:
            event["is_unread"] = self.has_unread_messages[session.board] = True
        self._events.append((loop_time_s(), event))
        self.on_event()

    def record_radio_event(self, board: str, kind: str, fields: dict[str, Any]) -> None:
        """For a lab that also sees what its boards do away from the broker."""
        self._events.append((loop_time_s(), {"board": board, "kind": kind, "fields": fields, "client": None}))
        self.on_event()

    def record_feature(self, session: DeviceSession, feature: str) -> None:
        """Called when a client uses a part of MQTT 5 that iotcore gets wrong."""
        if self._iotcore_mqtt5_port is not None:
            self.record_event(session, MqttEventKind.BROKER_LACKS, feature=feature)

    def _list_established_sessions(self, board: str) -> list[DeviceSession]:
        return [session for session in cast("list[DeviceSession]", self._sessions[board]) if session.is_established]

    def count_connections(self, board: str, min_age_s: float = 0.0) -> int:
        """How many clients this board has at the broker. A login that takes over from another adds none."""
        until_s, sessions = loop_time_s() - min_age_s, self._list_established_sessions(board)
        return len({_client_id_of(session) for session in sessions if session.established_s <= until_s})

    def pop_events(self) -> list[dict[str, Any]]:
        """Returns what the clients have done since the last call, each event with its age."""
        now_s, events = loop_time_s(), list(self._events)
        self._events.clear()
        return [{**event, "ago_ms": round(1000 * (now_s - at_s))} for at_s, event in events]

    # Faults.

    def set_broker_mode(self, mode: str) -> None:
        """mode: what the broker's port does (ACCEPTS, REFUSES, SILENT), or why the broker refuses logins."""
        self._broker_mode = mode
        self._refusal_counts.clear()
        if mode in LOGIN_FAULTS:
            self._refusal_counts.update({board: 0 for board, is_up in self.connection_states().items() if is_up})
        self._apply_connection_rules()

    async def probe_broker_ports(self) -> dict[str, Any]:
        """What the boards find at the broker's address, and how many logins of each have been refused."""
        behaviours = await asyncio.gather(*(port.probe() for port, _owner in self._ports))
        refusals = {board: times for board, times in self._refusal_counts.items() if board != NO_BOARD}
        return {
            "boards_find": sorted(set(behaviours)),
            "refused_logins": refusals if self._broker_mode in LOGIN_FAULTS else None,
            "connected": [board for board in self.boards if self.count_connections(board)],
        }

    def drop_connections(self, *, in_order: bool = False) -> None:
        """in_order: they end with a FIN instead of a reset."""
        for board in self.boards:
            for session in self._list_established_sessions(board):
                (self._close_in_order if in_order else self._cut_session)(session)

    def _boards_under(self, action: str) -> set[str]:
        uplinks, downlinks = self.rules.boards_affected_by(action)
        return uplinks | downlinks

    def _apply_connection_rules(self) -> None:
        boards_without_wifi, offline_boards = self._boards_under("reset"), self._boards_under("offline")
        for board in self.boards:
            self._on_wifi(board, board not in boards_without_wifi, board not in offline_boards)
        for side in [side for side, board in self._late_resets.items() if board not in boards_without_wifi]:
            self._reset_late(side)
        for port, owner in self._ports:
            broker_port_mode = self._broker_mode if self._broker_mode in (REFUSES, SILENT) else ACCEPTS
            broker_port_mode = SILENT if owner in offline_boards else broker_port_mode
            port.set_mode(REFUSES if owner in boards_without_wifi else broker_port_mode)
        for action in ("reset", *MUTING_ACTIONS):  # a board that has never connected may be using another broker
            for board in self._boards_under(action) & {*self._address_by_board}:
                self.rules.count_affected_connection(action, board, HOST)
        super()._apply_connection_rules()

    def _apply_rules_to_session(self, session: RelaySession) -> None:
        session = cast("DeviceSession", session)
        action = next((name for name in reversed(MUTING_ACTIONS) if session.board in self._boards_under(name)), "")
        if session.board in self._boards_under("reset"):
            self.rules.count_affected_connection("reset", session.board, HOST)
            if session.is_established and self.wifi_notice_s.get(session.board):
                self._delay_reset(session)
            self._cut_session(session)
        elif action and not (session.is_established or session.is_muted):
            self.rules.count_affected_connection(action, session.board, HOST)
            session.hold()
        elif session.is_established and (action or self._broker_mode == SILENT):
            self._mute_session(session, action)
        elif session.is_muted:
            self._update_muted_session(session, action)
        elif self._broker_mode in (REFUSES, SILENT) or (session.is_established and self._broker_mode != ACCEPTS):
            self._cut_session(session)
        else:
            session.release()

    def _delay_reset(self, session: DeviceSession) -> None:
        """Takes the board's connection out of the session, so that it stays open and silent when that is closed."""
        side = SessionSide(session, is_downlink=False)
        side.transport, session.up_side.transport = session.up_side.transport, None
        side.pause("no Wi-Fi")
        self._late_resets[side] = session.board
        asyncio.get_running_loop().call_later(self.wifi_notice_s[session.board], self._reset_late, side)

    def _reset_late(self, side: SessionSide) -> None:
        if self._late_resets.pop(side, None):
            side.abort()

    def _update_muted_session(self, session: DeviceSession, action: str) -> None:
        if session.is_dead:
            if session.board in self._boards_under("expire"):
                session.expire()
        elif action or self._broker_mode == SILENT:
            session.can_resume &= action == "suspend"
            session.mute()
        elif session.muted_by:
            session.can_resume &= self._broker_mode == ACCEPTS
            session.restore_path()
        else:
            session.close()

    def _cut_session(self, session: DeviceSession) -> None:
        if session.is_established:
            self._record_cut(session, for_good=False)
        session.is_established = False
        session.close()

    def _close_in_order(self, session: DeviceSession, last_packet: bytes = b"") -> None:
        """A board that does not read learns of this only at its second write, so it holds a dead connection."""
        keep_alive_s = cast("Login", session.login).keep_alive_s
        self._record_cut(session, for_good=True, is_closed=True, keep_alive_s=keep_alive_s)
        session.end_stream(last_packet)

    def _record_cut(self, session: DeviceSession, **fields: Any) -> None:
        connections = self.count_connections(session.board, MIN_HELD_S)
        self.record_event(session, MqttEventKind.CUT, connections=connections, connection=session.number, **fields)

    def _mute_session(self, session: DeviceSession, action: str) -> None:
        """action: of the rule; empty if the broker's machine is off. `for_good`: nothing tells the board at the end."""
        session.muted_by, session.is_dead, session.can_resume = action, action == "mute", action == "suspend"
        self._record_cut(
            session,
            for_good=bool(action),
            action=action,
            keep_alive_s=cast("Login", session.login).keep_alive_s,
            at_login=not session.is_established,
        )
        session.mute()
        sessions = cast("Iterable[DeviceSession]", self._sessions[session.board])
        for old_session in [other for other in sessions if other.muted_by][:-MAX_MUTED_SESSIONS]:
            old_session.close()


def _client_id_of(session: DeviceSession) -> str:
    return "" if session.login is None else session.login.client_id.decode(errors="replace")
