"""The protocol for boards whose replica is a program: passes it each input, and applies its effects in order.

Only simulated boards load it, so its schema rows are not part of the firmware. Must not know what a program does.
"""

from __future__ import annotations

import sys
from functools import cache
from hashlib import sha256
from types import ModuleType
from typing import Any
from zlib import crc32

from brownout_node.core import schema
from brownout_node.core.errors import MessageError
from brownout_node.observations import Reporter

from .. import registry
from ..hooks import OBSERVE_KEY
from ..operations import LOG_OPERATIONS
from . import journal_store, lines
from .command import Declarations, Program
from .lines import MODEL_OPERATIONS, Effect, split_answer_into_replies
from .processes import get_or_start_process, register_program

PROGRAM = "program"
PROGRAM_KIND = 180  # the number of its message and its event; its operations are numbered from 180 too
MESSAGES = ((PROGRAM_KIND, "program_said", "number:u piece:u pieces:u body:b"),)
EVENTS = ((PROGRAM_KIND, lines.TELL_EVENT, "name:k fields:b"),)
LOG_OPERATION_IDS = schema.PUT, schema.GET, schema.CAS
FIRST_OPERATION = 180
FIRST_CUSTOM_OPERATION = 1 << 16  # the first number for the operations that a campaign lists in [program]
OPERATIONS: tuple[tuple[int, str, dict[str, Any]], ...] = tuple(
    (number, f"program_{name}", {"means": name, "weight": 0})
    for number, name in enumerate(MODEL_OPERATIONS, FIRST_OPERATION)
)
ABOUT = {"same": True}  # applies if the boards report digests, unless [program] overrides it
# The program's number; whether to report an event on every tick; how much the program may store.
OPTIONS = f"number:0:0:2147483647 shows_clock:0:0:1 store_bytes:{lines.DEFAULT_STORE_BYTES}:1:{lines.MAX_STORE_BYTES}"
MESSAGE_CHUNK_BYTES = 400  # how much of a body fits in one message
MAX_PARTIAL_BODIES = 16  # partly received bodies to keep
RESERVED_EVENT_NAMES = {row[1] for row in schema.EVENTS}  # event names that checks already use
STATUS_BY_NAME = {name: number for number, name in schema.STATUSES}


class ProgramReplica:
    """A program on one board, from one boot to the next."""

    kinds = (PROGRAM_KIND,)
    operations: tuple[int, ...] = (*LOG_OPERATION_IDS, *(row[0] for row in OPERATIONS))

    def __init__(self, node: Any, stored: Any) -> None:
        self.node = node
        options = node.config.options_of(PROGRAM, OPTIONS)
        self._shows_clock = options["shows_clock"]
        process = get_or_start_process(options["number"], node.board, getattr(node, "listener", None))
        # a replay shows objects as state, but not functions
        self._send_input, self._stop_with_error = (process.send_input, process.stop_with_error)
        values = journal_store.read_stored_values(stored)
        self._stored = journal_store.JournalSlotAllocator(values, options["store_bytes"])
        self._wake_at_ms = -1
        self._body_count = self._answer_count = 0  # bodies and answers sent so far
        # (source, its boot, number) -> chunks
        self._partial_bodies: dict[tuple[int, int, int], list[bytes | None]] = {}
        self._digest = ""
        self.observation: dict[str, Any] | None = None  # the last that the program has shown in this boot
        self._report_observation = None  # on rigs in real time
        if OBSERVE_KEY in node.config.options:
            reporter = Reporter(node)
            reporter.protocols.append(self)
            self._report_observation = reporter.report
        names = [name for _board, name, _weight in node.config.roster]
        seed = node.random(PROGRAM).below(1 << 30)
        # null tells the program that it lost its storage, so it must not act as if it had never promised
        stored_values = None
        if stored.condition == schema.JOURNAL_VALID:
            stored_values = {name: value for name, (_, value) in values.items()}
        # A stored run brings its own firmware, which may be older than topologies.
        neighbours = [node.config.names[board] for board in getattr(node.config, "neighbours", None) or ()]
        self._send_input_fields(
            lines.encode_boot_fields(node.config.name, names, node.boot, seed, stored_values, neighbours)
        )

    def on_message(self, source: int, _kind: int, fields: tuple[int, int, int, bytes]) -> None:
        body_number, chunk_index, chunk_count, body = fields
        if chunk_count > 1:
            complete_body = self._reassemble_body(source, body_number, chunk_index, chunk_count, body)
            if complete_body is None:
                return
            body = complete_body
        node = self.node
        self._send_line_and_apply_effects(lines.encode_message_line(node.now_ms, node.config.names[source], body))

    def _reassemble_body(
        self, source: int, body_number: int, chunk_index: int, chunk_count: int, new_chunk: bytes
    ) -> bytes | None:
        """Adds a chunk. Returns the whole body once all chunks have arrived, otherwise None."""
        key = source, self.node.heard_boot, body_number
        if key not in self._partial_bodies and len(self._partial_bodies) >= MAX_PARTIAL_BODIES:
            del self._partial_bodies[min(self._partial_bodies)]
        chunks = self._partial_bodies.setdefault(key, [None] * chunk_count)
        chunks[chunk_index] = new_chunk
        if None in chunks:
            return None
        del self._partial_bodies[key]
        return b"".join(chunk for chunk in chunks if chunk is not None)

    def on_command(
        self, client: int, request: int, operation: int, key: str, value: str | None, expected: str | None
    ) -> None:
        name = _program_operation_name(operation)
        self._send_input_fields(lines.encode_request_fields(client, request, name, key, value, expected))

    def on_tick(self) -> None:
        if self._shows_clock:
            self._emit_digest()
        if 0 <= self._wake_at_ms <= self.node.now_ms:
            self._wake_at_ms = -1
            self._send_input_fields(lines.WAKE_FIELDS)
        if self._report_observation and self.observation is not None:
            self._report_observation()  # a change that had to wait

    def observe(self) -> dict[str, Any] | None:
        return self.observation

    def digest(self) -> bytes:
        return sha256(self._digest.encode()).digest()[:8] if self._digest else bytes(8)

    def state_checksum(self) -> int:
        """The CRC-32 of the effects that the checksum of outputs does not cover: the next wake-up and the digest.

        Stored runs hold these values, so the formula must not change.
        """
        return crc32(f"{self._wake_at_ms} {self._digest}".encode())

    def _send_input_fields(self, fields: str) -> None:
        self._send_line_and_apply_effects(lines.encode_input_line(self.node.now_ms, fields))

    def _send_line_and_apply_effects(self, line: bytes) -> None:
        for effect in self._send_input(line):
            self.apply_effect(effect)

    def apply_effect(self, effect: Effect) -> None:
        """Applies one effect. Raises ProgramError if it is invalid."""
        try:
            self._dispatch_effect(effect)
        except (KeyError, TypeError, ValueError, AttributeError, MessageError) as error:
            reason = f"{type(error).__name__}: {error}"
            raise self._stop_with_error(f"wrote an invalid effect: {lines.format_effect(effect)}: {reason}") from None

    def _dispatch_effect(self, effect: Effect) -> None:
        node = self.node
        if "send" in effect:
            self._send_body(effect["send"], effect.get("body"))
        elif "store" in effect:
            values = {
                name: None if value is None else lines.encode_json(value) for name, value in effect["store"].items()
            }
            records = self._stored.update_values(values)
            if records:
                node._messages.append((journal_store.STORE_ADDRESS, journal_store.pack_records(records)))
        elif "reply" in effect:
            value = effect.get("value")
            answer = value if value is None or type(value) is str else lines.encode_json(value)
            self._answer_count += 1
            for chunk, height in split_answer_into_replies(answer, node.boot << 20 | self._answer_count):
                node.reply(effect["client"], effect["request"], STATUS_BY_NAME[effect["reply"]], chunk, height)
        elif "wake_ms" in effect:
            self._wake_at_ms = node.now_ms + int(effect["wake_ms"])
        elif "tell" in effect:
            self._emit_program_event(**effect)
        elif "holds" in effect:
            kind = [effect["kind"]] if "kind" in effect else []  # the firmware of a stored run may know no kinds
            node.holds(effect["holds"], int(effect.get("version", 1)), int(effect.get("writer", 0)), *kind)
        elif "observe" in effect:
            if type(effect["observe"]) is not dict:
                raise TypeError("an observation has to be an object")
            self.observation = effect["observe"]
            if self._report_observation:
                self._report_observation()
        elif "leads" in effect:
            if effect["leads"]:
                self._emit_program_event(lines.LEADS_EVENT)
        else:
            self._digest = lines.encode_json(effect["digest"])
            self._emit_digest()

    def _emit_digest(self) -> None:
        self.node.emit(schema.DIGEST, (PROGRAM, 0, self.digest(), 0))

    def _send_body(self, recipient: str, body: Any) -> None:
        address = schema.ALL if recipient == "all" else self.node.config.boards[recipient]
        data = lines.encode_json(body).encode()
        self._body_count += 1
        if len(data) <= MESSAGE_CHUNK_BYTES:
            self.node.send(address, PROGRAM_KIND, (self._body_count, 0, 1, data))
            return
        if len(data) > lines.MAX_BODY_BYTES:
            raise ValueError(f"sends {len(data)} bytes; {lines.MAX_BODY_BYTES} are allowed")
        chunk_count = -(-len(data) // MESSAGE_CHUNK_BYTES)
        for chunk_index in range(chunk_count):
            chunk = data[chunk_index * MESSAGE_CHUNK_BYTES : (chunk_index + 1) * MESSAGE_CHUNK_BYTES]
            self.node.send(address, PROGRAM_KIND, (self._body_count, chunk_index, chunk_count, chunk))

    def _emit_program_event(self, tell: str, **fields: Any) -> None:
        if not lines.is_valid_name(tell) or tell in RESERVED_EVENT_NAMES:
            raise ValueError(
                f"reports the event {lines.encode_json(tell)}, which is not a valid name, or is used by Brownout"
            )
        data = lines.encode_json(fields).encode()
        if len(data) > lines.MAX_EVENT_BYTES:
            raise ValueError(f"reports the event {tell} with {len(data)} bytes; {lines.MAX_EVENT_BYTES} are allowed")
        self.node.emit(PROGRAM_KIND, (tell, data))


PROTOCOL = ProgramReplica


def _program_operation_name(operation: int) -> str:
    """Returns the name by which a program knows this operation."""
    name = registry.OPERATIONS[operation]
    return registry.operation_definition(name).means or name


def register_program_protocol(program: Program | None) -> None:
    """Registers this program and the `program` protocol, so that boards in this process can run it."""
    if program is not None:
        register_program(program)
        module = sys.modules[__name__]
        if program.operations or program.declare:
            module = _protocol_with_custom_operations(program.operations, program.declare)
        registry.register_host_protocol(PROGRAM, module)


@cache
def _protocol_with_custom_operations(operation_names: tuple[str, ...], declarations: Declarations) -> ModuleType:
    """Returns this protocol with a program's own operations. With any, put, get and cas need a model."""
    definitions = [(f"program_{model_name}", {"means": model_name, "weight": 0}) for model_name in LOG_OPERATIONS]
    definitions += [(name, {"means": name if name in MODEL_OPERATIONS else ""}) for name in operation_names]
    rows = (
        *(
            row
            for row, model_name in zip(OPERATIONS, MODEL_OPERATIONS, strict=True)
            if model_name not in operation_names
        ),
        *((number, *row) for number, row in enumerate(definitions, FIRST_CUSTOM_OPERATION)),
    )
    declared = {name: declaration.to_table() for name, declaration in declarations}
    rows = tuple((number, name, about | declared.get(about["means"] or name, {})) for number, name, about in rows)

    class Replica(ProgramReplica):
        operations = (*(() if operation_names else LOG_OPERATION_IDS), *(row[0] for row in rows))

    module = ModuleType(__name__)
    vars(module).update(
        MESSAGES=MESSAGES, EVENTS=EVENTS, OPTIONS=OPTIONS, ABOUT=ABOUT, OPERATIONS=rows, PROTOCOL=Replica
    )
    return module


def configured_store_bytes(config: Any) -> int:
    """Returns how much the program on a board with this configuration may store; 0 if it runs no program."""
    return config.options_of(PROGRAM, OPTIONS)["store_bytes"] if PROGRAM in config.protocols else 0


def program_options(program: Program, *, shows_clock: bool) -> dict[str, dict[str, int]]:
    """Returns the protocol options for the configuration of the program's boards.

    shows_clock: report an event on every tick. Clock faults are proven from event times, and programs may be silent.
    """
    return {
        PROGRAM: {"number": program.numeric_id, "shows_clock": int(shows_clock), "store_bytes": program.store_bytes}
    }
