"""Makes a board malicious on the controller's command, by tampering with the messages that all its protocols send.

Listed first in `protocols`, it sits between the node and the network (node.take_ready), where it withholds, delays,
repeats or forges messages, including replies to clients. The other protocols are unchanged and unaware of it. Forged
messages are resealed with the protocol's own seal, so the board can lie to anyone but cannot impersonate another board.
Boards that are given the same `split` act as a coalition, because they all derive the same forgeries. A power cut makes
the board honest again. It must not touch durable state or events.
"""

from hashlib import sha256

from . import codec, const, schema
from .errors import MessageError

TURN = 112
TURNED = 112

HONEST = 0
SILENT = 1  # sends nothing
EQUIVOCATE = 2  # as proposer and voter, sends the boards in `split` a different value from the rest
LIE = 3  # alters every digest, value id, client text and decided value that it sends, and makes false proposals
REPLAY_OLD = 4  # resends earlier messages
DELAY_VOTES = 5  # delays every message that names a value
CORRUPT = 6  # flips bits after the header

MESSAGES = ((TURN, "adversary_turn", "behaviour:u split:u"),)  # from the controller; split: a bit for each board id
# acted: the number of messages withheld, changed, delayed or replayed since the previous command.
EVENTS = ((TURNED, "adversary", "behaviour:u split:u acted:u"),)

OPTIONS = "delay_ms:400:10:60000"
ABOUT = {"told": "adversary", "malice": True}

FIELD_NAMES = "value value_id values origin mac view"  # looked up in other protocols' rows; the build strips the rest

_MAX_REPLAY_MESSAGES = const(8)
_MAX_DELAYED_MESSAGES = const(24)  # any more are dropped
_FUTURE_VIEWS = const(20)  # more values than one of seven voters keeps for a height
_BATCH_SPECS = ("[uuuukv]8", schema.BATCH)  # the encodings of values in the known protocols


def variant(value):
    """Returns a different but well-formed value: the batch with a command removed or doubled. None if impossible."""
    for spec in _BATCH_SPECS:
        try:
            commands = codec.unpack(spec, value)[0]
        except MessageError:
            continue
        if len(commands) == 1 and len(value) <= 190:
            return codec.pack(spec, (commands + commands,))
        return codec.pack(spec, (commands[1:],)) if commands else None
    return None


class Adversary:
    """`behaviour`: the current misbehaviour. `split`: a bit mask of the boards that get the forged value."""

    kinds = (TURN,)
    operations = ()

    def __init__(self, node, stored):
        self.node = node
        self.behaviour = HONEST
        self.split = 0
        self._tampered_count = 0
        self._delay_ms = node.config.options_of("adversary", OPTIONS)["delay_ms"]
        self._honest_take_ready = node.take_ready
        node.take_ready = self.take_ready
        self._random = node.random("adversary")
        self._replay_buffer = []
        self._has_flooded = False
        self._delayed_messages = []  # (time to send, to, data)

    def on_message(self, source, kind, fields):
        if source < schema.FIRST_CLIENT or fields[0] > CORRUPT:
            self.node._reject(source, "not the controller's to say")
            return
        self.behaviour, self.split = fields
        self._has_flooded = False
        self._replay_buffer = []
        self.node.emit(TURNED, fields + (self._tampered_count,))
        self._tampered_count = 0

    def _find_field_specs_and_seal(self, kind):
        # Returns the names and types of this message kind's fields, and its protocol's seal or None.
        for protocol in self.node.protocols:
            if kind in protocol.kinds:
                module = __import__("brownout_node.core." + protocol.name, None, None, ("PROTOCOL",))
                for row in getattr(module, "MESSAGES", schema.MESSAGES):
                    if row[0] == kind:
                        return [field.split(":") for field in row[2].split()], getattr(protocol, "seal", None)
        return [], None

    def on_tick(self):
        pass  # take_ready, which follows every tick, releases delayed messages

    def on_command(self, client, request, operation, key, value, expected):
        pass  # it serves no operation

    def digest(self):
        return bytes(8)

    # Outgoing messages.

    def take_ready(self):
        """Replaces node.take_ready: returns the protocols' effects after tampering with the messages."""
        ready = self._honest_take_ready()
        if self.behaviour == HONEST and not self._delayed_messages:
            return ready
        records, messages, events = ready or ([], [], [])
        outgoing = []
        for to, data in messages:
            self._tamper_with_message(to, data, outgoing)
        now_ms = self.node.now_ms
        if self.behaviour == REPLAY_OLD and messages:
            for _ in range(2):
                if self._replay_buffer:
                    outgoing.append(self._replay_buffer[self._random.below(len(self._replay_buffer))])
                    self._tampered_count += 1
        if self._delayed_messages:
            outgoing += [delayed[1:] for delayed in self._delayed_messages if delayed[0] <= now_ms]
            self._delayed_messages = [delayed for delayed in self._delayed_messages if delayed[0] > now_ms]
        if not (records or outgoing or events):
            return None
        return records, outgoing, events

    def _tamper_with_message(self, to, data, outgoing):
        behaviour = self.behaviour
        if behaviour == SILENT:
            self._tampered_count += 1
            return
        if behaviour == CORRUPT:
            self._tampered_count += 1
            offset = len(data) - 1 - self._random.below(max(1, len(data) // 2))
            outgoing.append(
                (to, data[:offset] + bytes([data[offset] ^ (1 + self._random.below(255))]) + data[offset + 1 :])
            )
            return
        if behaviour == REPLAY_OLD and to < schema.FIRST_CLIENT:
            self._save_for_replay(to, data)
        if behaviour not in (EQUIVOCATE, LIE, DELAY_VOTES) or to >= schema.FIRST_CLIENT:
            outgoing.append((to, data))
            return
        message = codec.decode_message(data)
        field_specs, seal = self._find_field_specs_and_seal(message[4])
        if behaviour == DELAY_VOTES:
            if [name for name, _ in field_specs if name in ("value", "value_id")]:
                self._tampered_count += 1
                if len(self._delayed_messages) < _MAX_DELAYED_MESSAGES:
                    self._delayed_messages.append((self.node.now_ms + self._delay_ms, to, data))
            else:
                outgoing.append((to, data))
            return
        if behaviour == LIE and seal is not None and [row[0] for row in field_specs[1:3]] == ["view", "value"]:
            if not self._has_flooded:
                self._propose_for_future_views(to, message, seal, outgoing)
            if self.node.protocol("byzantine") is not None:
                self._propose_false_write(to, message, seal, outgoing)
                return
        for board in self._recipient_boards(to):
            forged = self._forge_message(board, message, field_specs, seal, data)
            self._tampered_count += forged is not data
            outgoing.append((board, forged))

    def _propose_for_future_views(self, to, message, seal, outgoing):
        # Once, and to one board: another value for each of the next views that this board leads, to fill its memory.
        if to <= 0:
            return
        self._has_flooded = True
        height, view = message[5][:2]
        for number in range(_FUTURE_VIEWS):
            view += len(self.node.config.voters)
            value = codec.pack(_BATCH_SPECS[0], ([(self.node.board, schema.FIRST_CLIENT, number, 0, "lie", None)],))
            fields = seal.close(to, message[4], (height, view, value))
            outgoing.append((to, codec.encode_message(*(message[:5] + (fields,)))))
        self._tampered_count += _FUTURE_VIEWS

    def _propose_false_write(self, to, message, seal, outgoing):
        # Replaces a proposal by a waiting write of another board's client, with another text. Until there is such a
        # write, it withholds the proposal. Nobody would vote for its own clients' commands, which it has falsified.
        self._tampered_count += 1
        for entry in self.node.protocol("byzantine").pool.entries:
            if entry[0] != self.node.board and entry[1] >= schema.FIRST_CLIENT and entry[5] is not None:
                value = codec.pack(_BATCH_SPECS[0], ([tuple(entry[:5]) + ("lie",)],))
                fields = seal.close(to, message[4], message[5][:2] + (value,))
                outgoing.append((to, codec.encode_message(*(message[:5] + (fields,)))))
                return

    def _save_for_replay(self, to, data):
        if len(self._replay_buffer) < _MAX_REPLAY_MESSAGES:
            self._replay_buffer.append((to, data))
        elif self._random.chance(1, 8):
            self._replay_buffer[self._random.below(_MAX_REPLAY_MESSAGES)] = (to, data)

    def _recipient_boards(self, to):
        if to > 0:
            return (to,)
        boards = [row[0] for row in self.node.config.roster if to == schema.ALL or row[2]]
        return [board for board in boards if board != self.node.board]

    def _forge_message(self, to, message, field_specs, seal, data):
        if self.behaviour == EQUIVOCATE and not self.split >> to & 1:
            return data
        fields = list(message[5])
        for index in range(len(field_specs)):
            fields[index] = self._forge_field(field_specs[index][0], field_specs[index][1], fields[index])
        if tuple(fields) == message[5]:
            return data
        kind = message[4]
        try:
            if seal is not None:
                fields = seal.close(to, kind, fields[:-1])
            return codec.encode_message(message[0], message[1], message[2], message[3], kind, fields)
        except MessageError:
            return data  # the lie is too long for a message

    def _forge_field(self, name, type_code, value):
        if self.behaviour == LIE:
            if value is None or name == "mac":
                return value
            if type_code == "d" or (type_code == "b" and len(value) == 32):
                return sha256(value).digest()[: len(value)]
            if type_code == "v":
                return "lie"
            if name == "origin":
                return value % len(self.node.config.roster) + 1  # attribute it to another board's client
            if name == "values":
                return [(variant(row[0]) or row[0],) for row in value]
        elif name == "value" and type_code == "b":
            return variant(value) or value
        elif name == "value_id" and value is not None:
            original = self._find_value(value)
            forged = original and variant(original)
            return sha256(forged).digest()[: len(value)] if forged else value
        return value

    def _find_value(self, value_id):
        for protocol in self.node.protocols:
            values = getattr(protocol, "values", None)
            if values is not None and value_id in values:
                return values[value_id]
            if hasattr(protocol, "value_of"):
                return protocol.value_of(value_id)
        return None


PROTOCOL = Adversary


# Meanings, for firmware/schema.md:
# message adversary_turn: The host tells a board how to misbehave. `split` is a bit mask of the boards that get the
#   forged value, if the board is to send different values to different boards.
# event adversary: The board has changed how it misbehaves. `acted` counts the messages tampered with since the last
#   change.
# option delay_ms: How long a misbehaving board holds the messages that it delays.
