"""The server's end of MQTT over WebSocket, so that any broker can serve such clients. Must not do any I/O."""

from __future__ import annotations

from wsproto import ConnectionState, ConnectionType, WSConnection, events
from wsproto.utilities import ProtocolError

from brownout.on_gateway.mqtt_packets import PacketError


class WebSocketFraming:
    def __init__(self) -> None:
        self._connection = WSConnection(ConnectionType.SERVER)

    def decode(self, data: bytes) -> tuple[bytes, bytes]:
        """Returns the MQTT bytes in the client's data, and the answer that WebSocket itself gives to it."""
        payload = answer = b""
        try:
            self._connection.receive_data(data)
            for event in self._connection.events():
                if isinstance(event, events.Request):
                    subprotocol = next((name for name in event.subprotocols if name.startswith("mqtt")), None)
                    answer += self._connection.send(events.AcceptConnection(subprotocol))
                elif isinstance(event, events.BytesMessage):
                    payload += event.data
                elif isinstance(event, (events.Ping, events.CloseConnection)):
                    answer += self._connection.send(event.response())
        except ProtocolError as error:
            raise PacketError("HTTP") from error
        return payload, answer

    def encode(self, data: bytes) -> bytes:
        is_open = self._connection.state is ConnectionState.OPEN
        return self._connection.send(events.BytesMessage(data)) if is_open else b""
