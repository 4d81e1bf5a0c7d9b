"""Logs in with a key of ssh-agent as ssh does: the agent signs only after the host has said that it takes the key.

paramiko has every key signed at once. Then an unrelated key asks its owner for a confirmation or a touch, and the
agent's refusal ends the connection. The question is in RFC 4252, section 7; paramiko has no public way to ask it.
"""

from __future__ import annotations

import threading
from typing import Any

import paramiko
from paramiko.auth_handler import AuthHandler
from paramiko.common import MSG_USERAUTH_PK_OK, cMSG_USERAUTH_REQUEST


class SignatureRefusedError(paramiko.AuthenticationException):
    """The host would take the key, but the agent does not sign with it."""


class _AskingHandler(AuthHandler):
    """Its methods run in the transport's thread, where an exception would end the connection."""

    @property
    def _client_handler_table(self) -> dict[int, Any]:
        return {**super()._client_handler_table, MSG_USERAUTH_PK_OK: self._send_signature}

    def _parse_service_accept(self, message: paramiko.Message) -> None:
        self._service_accept = message
        key_type, public_key = self._get_key_type_and_bits(self.private_key)
        try:
            algorithm = self._finalize_pubkey_algorithm(key_type)
        except paramiko.AuthenticationException as error:  # the host takes no key of this type
            self._give_up(error)
            return
        question = paramiko.Message()
        question.add_byte(cMSG_USERAUTH_REQUEST)
        question.add_string(self.username).add_string("ssh-connection").add_string("publickey")
        question.add_boolean(False).add_string(algorithm).add_string(public_key)
        self.transport._send_message(question)

    def _send_signature(self, _answer: paramiko.Message) -> None:
        self._service_accept.rewind()
        try:
            super()._parse_service_accept(self._service_accept)
        except paramiko.SSHException as error:
            self._give_up(SignatureRefusedError(str(error)))

    def _give_up(self, error: Exception) -> None:
        self.transport.saved_exception = error
        self.auth_event.set()


def offer_agent_key(transport: paramiko.Transport, user: str, key: paramiko.AgentKey) -> list[str]:
    """Like `Transport.auth_publickey`: returns the methods that the host wants next, or raises its refusal."""
    has_answer = threading.Event()
    handler = transport.auth_handler = _AskingHandler(transport)
    handler.auth_publickey(user, key, has_answer)
    further_methods: list[str] = handler.wait_for_response(has_answer)
    return further_methods
