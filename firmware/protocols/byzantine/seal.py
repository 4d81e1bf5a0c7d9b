"""Seals a message for one recipient with HMAC-SHA256 (RFC 2104, RFC 4231), which authenticates sender and content.

Each key is shared by two boards, so a seal convinces only its recipient: no board can prove to a third what it
received. A seal covers recipient, sender, cluster, kind and every field; the protocol must make replays harmless. The
schema row of a sealed kind ends with `mac:b`. This module must not send messages or interpret them.
"""

from hashlib import sha256

from . import codec, const, schema
from .errors import ConfigError, MessageError

_MAC_BYTES = const(16)  # truncated from 32, as RFC 2104 allows
_BLOCK_BYTES = const(64)  # of SHA-256
_RECENT = const(2)  # cached encodings
_LONGEST = const(128)  # bytes; caches votes, which are frequent and have no mutable lists, but not proposals


class Seal:
    """Seals and verifies messages with `config.keys`.

    Boards send each other the same content, so encodings are cached and only sender and recipient are filled in.
    MicroPython's hash objects cannot be copied, so the key block is hashed each time.
    """

    def __init__(self, config):
        self._config = config
        self._pads = {}  # board -> HMAC's inner and outer padded key
        self._texts = []  # recent encodings: (kind, fields, bytes before the sender, bytes after it)
        self._before = len(codec.pack("uu", (schema.VERSION, config.cluster)))
        for row in config.roster:
            if row[0] != config.board and row[0] not in config.keys:
                raise ConfigError("keys: none for board %d; give each pair of boards one" % row[0])
        self._numbers = {config.board: codec.pack("u", (config.board,))}
        for board in config.keys:
            self._numbers[board] = codec.pack("u", (board,))
            key = config.keys[board] + bytes(_BLOCK_BYTES - 32)
            self._pads[board] = (bytes([byte ^ 0x36 for byte in key]), bytes([byte ^ 0x5C for byte in key]))

    def close(self, to, kind, fields):
        """Returns `fields` with the seal for board `to` appended."""
        fields = tuple(fields)
        return fields + (self._mac(to, self._config.board, to, kind, fields),)

    def open(self, source, kind, fields):
        """Returns `fields` without the seal. Raises MessageError unless `source` sealed them for this board."""
        said = fields[:-1]
        if source not in self._pads or fields[-1] != self._mac(source, source, self._config.board, kind, said):
            raise MessageError("kind %d: the seal is not board %d's" % (kind, source))
        return said

    def _mac(self, peer, source, to, kind, fields):
        # The MAC covers the recipient and the message, encoded without boot, sequence and seal.
        before, after = self._text(kind, fields)
        inner, outer = self._pads[peer]
        text = self._numbers[to] + before + self._numbers[source][1:] + after
        return sha256(outer + sha256(inner + text).digest()).digest()[:_MAC_BYTES]

    def _text(self, kind, fields):
        for row in self._texts:
            if row[0] == kind and row[1] == fields:
                return row[2], row[3]
        text = codec.encode_message(self._config.cluster, 0, 0, 0, kind, fields + (b"",))
        before = text[: self._before]
        after = text[self._before + 1 :]
        if len(text) <= _LONGEST:
            self._texts = [(kind, fields, before, after)] + self._texts[: _RECENT - 1]
        return before, after
