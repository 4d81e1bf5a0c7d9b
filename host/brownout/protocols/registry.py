"""The host's registry of protocols: their schema rows, and the properties that other tools query.

A protocol is a file that defines PROTOCOL. It is either part of the firmware, and loaded on first use, or a user's file
that a campaign names and `register_custom_protocol` registers. Its rows are merged with those of the schema here, so
that telemetry, proxies and clients know them. Must not know what a protocol guarantees; that is for the checkers.
"""

from __future__ import annotations

import hashlib
import importlib
import importlib.util
import sys
import threading
import traceback
from collections import UserDict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from functools import lru_cache
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

from brownout_node import core, hooks
from brownout_node.core import codec, schema
from brownout_node.core.config import Config
from brownout_node.core.errors import ConfigError
from brownout_node.transport import routes

from ..errors import UsageError
from ..util import resources
from . import operations, votes
from .declarations import check_shape
from .digest_reports import OPTIONS_KEY as DIGEST_REPORTS_KEY
from .hooks import START_KEY, board_source, find_hook_use
from .import_limit import import_with_time_limit
from .operations import GOSSIP_OPERATIONS, ClientOperation, numbered_keys

DEFAULT_PROTOCOLS = ("membership", "gossip", "vote")
# What a protocol may need for progress, the strongest promise first: one voter that reaches a majority, a majority
# that is connected pair by pair, or all voters. See checkers/majority.py.
PROGRESS_NEEDS = HUB, MAJORITY, ALL_VOTERS = ("hub", "majority", "all")
SchemaRow = tuple[int, str, str]


@dataclass(frozen=True)
class ProtocolInfo:
    """The properties of a protocol. Use `filter_protocols` to find the protocols that have a given property.

    operations: the operations that clients may request.
    options: its module's OPTIONS.
    keys: whether it signs messages.
    source: the source text of a user's protocol; None for those of the firmware.
    messages: the numbers of its own message kinds.
    handled_messages: the names of the message kinds that it handles.
    acts_as: the protocol that it replaces on a board, and whose default properties it inherits.
    votes: see votes.py.
    The other fields come from the table ABOUT in its file, which only the host reads.
    """

    name: str
    operations: tuple[str, ...]
    options: str = ""
    keys: bool = False
    source: str | None = None
    messages: tuple[int, ...] = ()
    handled_messages: tuple[str, ...] = ()
    acts_as: str = ""
    votes: votes.VoteRows = ()
    decides: bool = False  # it decides heights in rounds of votes, and all client operations go through them
    changes: str = ""  # events that report a change to the replicated state
    holds: str = ""  # the event that reports a board's unreplicated state, soon after each boot
    told: str = ""  # events that get a line on the live page
    leads: str = ""  # the event that shows that a board leads, if that is not its proposal
    slow: bool = False  # it takes seconds after the last fault to see whether it has recovered
    weighs: bool = False  # its log changes the voters' weights
    refuses: bool = False  # boards refuse work that they could do, if something is wrong or they are leaving
    restores: bool = False  # boards that restore a saved state lose their right to vote
    malice: bool = False  # boards that run it can turn malicious
    same: bool = False  # all boards converge on the same state, judged by their digests
    full_mesh: bool = False  # it needs a link between every two boards, as all shipped ones but gossip do
    only_leader_answers: bool = False  # the other boards may ignore clients
    forgets: bool = False  # it drops updates by design: they expire, are deleted, or live only in RAM
    progress_needs: str = ""  # one of PROGRESS_NEEDS; a user's protocol that does not say needs a majority
    # For searches.
    chance: bool = False  # the time to an answer depends on luck
    loud: bool = False  # it sends several times as much as other protocols
    bounded: bool = False  # its data in the journal stays within the bounds in config.py
    roomy: bool = False  # it does not work with the smallest values of these bounds
    hasty: Mapping[str, int] = field(default_factory=dict)  # options that make a lot happen in a short run
    small: Mapping[str, int] = field(default_factory=dict)  # options that make its stores fill up quickly

    @property
    def proposal_events(self) -> tuple[str, ...]:
        """The events by which a board shows that it proposes or leads."""
        return tuple(self.leads.split() or (event for event, step, *_ in self.votes if step == votes.PROPOSAL))


_NON_ABOUT_FIELDS = (
    "name",
    "operations",
    "options",
    "keys",
    "source",
    "messages",
    "handled_messages",
    "acts_as",
    "votes",
)
ABOUT = tuple(row.name for row in fields(ProtocolInfo) if row.name not in _NON_ABOUT_FIELDS)
# The properties of the default protocols. They are kept here so that their files hold only what boards need.
_DEFAULT_PROPERTIES: Mapping[str, Mapping[str, Any]] = {
    "membership": {"bounded": True},
    "gossip": {"changes": "written merged", "full_mesh": False, "bounded": True},
    "vote": {
        "votes": (
            ("proposed", votes.PROPOSAL, "height", "round", "value_id"),
            ("prevoted", "prevote", "height", "round", "value_id"),
            ("precommitted", "precommit", "height", "round", "value_id"),
            ("decided", votes.DECISION, "height", "round", "value_id"),
        ),
        "decides": True,
        "progress_needs": HUB,
        "bounded": True,
    },
}


class _LazyProtocols(UserDict[str, Any]):
    """Name -> ProtocolInfo. The firmware's protocols are loaded on first access."""

    _load_lock = threading.RLock()

    def __getitem__(self, name: str) -> ProtocolInfo:
        with self._load_lock:
            if self.data[name] is None:
                _register_protocol(name, importlib.import_module(f"{core.__name__}.{name}"))
            protocol: ProtocolInfo = self.data[name]
            return protocol

    def load_all(self) -> None:
        for name in list(self):
            self[name]


class _LazySchemaTable(dict[Any, Any]):
    """A table that loads all protocols when a key is missing, since the key may belong to one of them."""

    def __missing__(self, key: Any) -> Any:
        PROTOCOLS.load_all()
        if key in self:
            return self[key]
        raise KeyError(key)


# The rows registered so far. These objects are only modified in place, so other modules may keep references to them.
MESSAGES: dict[int, SchemaRow] = _LazySchemaTable()
EVENTS: dict[int, SchemaRow] = _LazySchemaTable()
OPERATIONS: dict[int, str] = _LazySchemaTable()
MESSAGE_IDS: dict[str, int] = _LazySchemaTable()
OPERATION_IDS: dict[str, int] = _LazySchemaTable()
PROTOCOLS = _LazyProtocols()
# Event -> (its meaning for live views, its protocol). The meaning is a height's PROPOSAL or DECISION, a CHANGE to the
# replicated state, or HOLDS for a board's unreplicated state.
EVENT_ROLES: dict[str, tuple[str, str]] = {}
CHANGE, HOLDS = "change", "holds"
# Event -> protocol, for protocols without heights. The selector `proposer` picks the board that emitted it last.
LEADER_EVENTS: dict[str, str] = {}
_client_operations: dict[str, ClientOperation] = {row.name: row for row in operations.DEFAULT_OPERATIONS}
# the host's messages
HOST_MESSAGES = (schema.COMMAND, schema.REPLY, schema.TRAP, schema.DESCRIBE, schema.TELEMETRY_ACK)
# Name of a table in a protocol's module -> (all registered rows by number, their numbers by name).
TABLES: dict[str, tuple[dict[int, Any], dict[str, int]]] = {
    "MESSAGES": (MESSAGES, MESSAGE_IDS),
    "EVENTS": (EVENTS, {}),
    "OPERATIONS": (OPERATIONS, OPERATION_IDS),
}
_row_owners: dict[tuple[str, Any], str] = {}  # (table, number or name) -> the file that defines it


def _register_rows(location: str, module: Any) -> None:
    """Registers a module's rows. Raises UsageError if a number or name is taken, or an event has a list field."""
    for row in getattr(module, "EVENTS", ()):
        if "[" in row[2]:
            raise UsageError(f"{location}: EVENTS: {row[1]!r} has a list; events must be flat, so emit one per element")
    for table in TABLES:
        for row in getattr(module, table, ()):
            for key in row[:2]:
                owner = _row_owners.get((table, key))
                if owner is not None:
                    raise UsageError(f"{location}: {table}: {key!r} is taken by {owner}; choose another")
    for table, (rows, ids) in TABLES.items():
        for row in getattr(module, table, ()):
            _row_owners.update({(table, key): location for key in row[:2]})
            rows[row[0]] = row[1] if table == "OPERATIONS" else row
            ids[row[1]] = row[0]


def _register_protocol(name: str, module: ModuleType, file: str | None = None, source: str | None = None) -> None:
    location = file or f"core/{name}.py"
    acts_as = getattr(module, "NAME", name) if source is None else name
    host_tables = _read_host_tables(location, module, source)
    line, declared_properties = host_tables.get("ABOUT", (0, {}))
    if not isinstance(declared_properties, dict) or not declared_properties.keys() <= set(ABOUT):
        raise UsageError(f"{location}:{line}: ABOUT: {declared_properties!r}; allowed: a table with {', '.join(ABOUT)}")
    properties = {"full_mesh": source is None, **_DEFAULT_PROPERTIES.get(acts_as, {}), **declared_properties}
    if (needs := properties.get("progress_needs", MAJORITY)) not in PROGRESS_NEEDS:
        raise UsageError(f"{location}:{line}: ABOUT: progress_needs: {needs!r}; allowed: {', '.join(PROGRESS_NEEDS)}")
    if "VOTES" in host_tables:
        properties["votes"] = votes.validate_row_format(location, *host_tables["VOTES"])
    if source is not None and getattr(module, "VOTES", ()) != properties.get("votes", ()):
        raise UsageError(f"{location}: VOTES: assign it only once, as a literal; it is parsed, not executed")
    events = {row[1]: row[2] for row in (*EVENTS.values(), *getattr(module, "EVENTS", ()))}
    votes.validate_row_references(location, properties.get("votes", ()), events)
    descriptions = {row[1]: row[2] for row in host_tables.get("OPERATIONS", (0, ()))[1] if len(row) > 2}
    for operation, description in descriptions.items():
        operations.check_description(location, operation, description)
    _register_rows(location, module)
    codec.learn(module)
    unknown_operations = [number for number in module.PROTOCOL.operations if number not in OPERATIONS]
    if unknown_operations:
        raise UsageError(f"{location}: operation {unknown_operations[0]} has no row; add it to OPERATIONS")
    for operation, description in descriptions.items():
        definition = operations.parse_operation_definition(operation, description, is_users=source is not None)
        _client_operations[operation] = definition
    protocol = PROTOCOLS[name] = ProtocolInfo(
        name,
        tuple(OPERATIONS[number] for number in module.PROTOCOL.operations),
        getattr(module, "OPTIONS", ""),
        getattr(module, "KEYS", False),
        source,
        tuple(row[0] for row in getattr(module, "MESSAGES", ())),
        tuple(MESSAGES[number][1] for number in module.PROTOCOL.kinds if number not in HOST_MESSAGES),
        acts_as,
        **properties,
    )
    steps = (row for row in protocol.votes if protocol.decides and row[1] in (votes.PROPOSAL, votes.DECISION))
    EVENT_ROLES.update({event: (step, name) for event, step, *_ in steps})
    LEADER_EVENTS.update({} if protocol.decides else dict.fromkeys(protocol.proposal_events, name))
    EVENT_ROLES.update(dict.fromkeys(protocol.changes.split(), (CHANGE, name)))
    EVENT_ROLES.update(dict.fromkeys(protocol.holds.split(), (HOLDS, name)))


def _read_host_tables(location: str, module: ModuleType, source: str | None) -> dict[str, tuple[int, Any]]:
    """Returns {name: (line, value)} for the tables in a protocol's file that are meant for the host.

    If the boards run firmware of another release, whose file may lack some of this, the current file is used instead.
    """
    names = ("ABOUT", "VOTES", "OPERATIONS")
    module_tables = {name: (0, value) for name, value in vars(module).items() if name in names}
    bundled_file = resources.firmware_directory() / "protocols" / Path(location).stem / Path(location).name
    if source is not None:
        return module_tables | votes.parse_literal_assignments(location, source, "ABOUT", "VOTES")
    if bundled_file.is_file() and not bundled_file.samefile(str(module.__file__)):
        return votes.parse_literal_assignments(location, bundled_file.read_text(encoding="utf-8"), *names)
    return module_tables


def promised_progress(names: Iterable[str]) -> str:
    """The weakest of these protocols' promises, as one of PROGRESS_NEEDS; empty if none of them makes any."""
    protocols = [PROTOCOLS[name] for name in names if name in PROTOCOLS]
    promises = [protocol.progress_needs or (MAJORITY if protocol.source is not None else "") for protocol in protocols]
    return max(filter(None, promises), key=PROGRESS_NEEDS.index, default="")


def _register_firmware_protocols() -> None:
    _register_rows("schema.py", schema)
    _register_rows("transport/routes.py", routes)
    codec.learn(routes)
    _register_rows("hooks.py", hooks)
    codec.learn(hooks)
    folders = resources.protocol_folders()  # a user's copy of the firmware may lack some of these
    core.__path__ += [str(folder) for folder in folders if str(folder) not in core.__path__]
    files = [file for file in Path(core.__path__[0]).glob("*.py") if b"\nPROTOCOL = " in file.read_bytes()]
    files += [file for folder in core.__path__[1:] if (file := Path(folder, f"{Path(folder).name}.py")).exists()]
    PROTOCOLS.update(dict.fromkeys(sorted({file.stem for file in files})))
    for name in DEFAULT_PROTOCOLS:
        PROTOCOLS[name]


def register_custom_protocol(file: str, source: str, sibling_files: Collection[str] = ()) -> str:
    """Registers a user's protocol and returns its name. Registering the same text again changes nothing.

    source: the text of `file`.
    sibling_files: the files of the same campaign that were registered before it.

    The protocol becomes a module in the firmware's package, so that `from . import codec, schema` works as on a board.
    Conflicting protocols from other campaigns are removed, because one process may run several campaigns, or two
    versions of a protocol. Raises UsageError if the file cannot be imported, is not a protocol, or uses a name or
    number that belongs to the firmware or to a file in `sibling_files`.
    """
    name = Path(file).stem
    existing = PROTOCOLS.get(name)
    if existing is not None and existing.source == source:
        return name
    if existing is not None and existing.source is not None and file not in sibling_files:
        _unregister_protocol(name)
    PROTOCOLS.load_all()  # so that clashes with their rows are detected
    full_name = f"{core.__name__}.{name}"
    if name in PROTOCOLS or importlib.util.find_spec(full_name) is not None:
        raise UsageError(f"{file}: a protocol or firmware file named {name} already exists; rename yours")
    module = ModuleType(full_name)
    module.__package__ = core.__name__
    sys.modules[full_name] = module
    try:
        import_with_time_limit(file, lambda: execute_source(file, source, module))
        if not hasattr(module, "PROTOCOL"):
            raise UsageError(f"{file}: not a protocol; it must assign its class to PROTOCOL")
        check_shape(file, source, module)
        exec(board_source(file, source).removeprefix(source), vars(module))
        for other in _conflicting_protocols(module, {Path(entry).stem for entry in sibling_files}):
            _unregister_protocol(other)
        _register_protocol(name, module, file, source)
    except BaseException:
        del sys.modules[full_name]
        raise
    return name


def register_host_protocol(name: str, module: ModuleType) -> None:
    """Registers a protocol defined by the host, so that boards in this process can load it like any other."""
    full_name = f"{core.__name__}.{name}"
    if sys.modules.get(full_name) is module:
        return
    if name in PROTOCOLS:
        _unregister_protocol(name)
    for other in _conflicting_protocols(module, set()):
        _unregister_protocol(other)
    sys.modules[full_name] = module
    _register_protocol(name, module, name, "")


def _conflicting_protocols(module: ModuleType, sibling_names: set[str]) -> list[str]:
    """The user protocols from other campaigns that share a row's number or name with this module."""
    owners = {
        Path(_row_owners[table, key]).stem
        for table in TABLES
        for row in getattr(module, table, ())
        for key in row[:2]
        if (table, key) in _row_owners
    }
    return sorted(name for name in owners - sibling_names if name in PROTOCOLS and PROTOCOLS[name].source is not None)


def _unregister_protocol(name: str) -> None:
    """Unregisters a user's protocol and its rows. The firmware's protocols are never unregistered."""
    module = sys.modules.pop(f"{core.__name__}.{name}")
    del PROTOCOLS[name]
    for event in [event for event, (_, owner) in EVENT_ROLES.items() if owner == name]:
        del EVENT_ROLES[event]
    for event in [event for event, owner in LEADER_EVENTS.items() if owner == name]:
        del LEADER_EVENTS[event]
    for table, (rows, ids) in TABLES.items():
        for row in getattr(module, table, ()):
            del rows[row[0]]
            ids.pop(row[1], None)
            _client_operations.pop(row[1], None)
            for key in row[:2]:
                del _row_owners[table, key]
    # Boards never unload a protocol, so the codec has no function for this: it would only waste their heap.
    for table, tables, specs in (
        ("MESSAGES", codec._message_tables, codec.messages),
        ("EVENTS", codec._event_tables, codec._events),
    ):
        removed_rows = getattr(module, table, ())
        tables[:] = [rows for rows in tables if rows is not removed_rows]
        for row in removed_rows:
            specs.pop(row[0], None)


@lru_cache(maxsize=16)
def _compile_source(file: str, source: str) -> CodeType:
    """A search executes the same files for each of its runs."""
    return compile(source, file, "exec", optimize=0)


def execute_source(
    file: str, source: str, module: ModuleType, compiler: Callable[[str, str], CodeType] = _compile_source
) -> None:
    """Executes `source` in `module`. On an error, raises UsageError with the file and, if known, the line."""
    try:
        exec(compiler(file, source), module.__dict__)
    except SyntaxError as error:
        raise UsageError(f"{file}:{error.lineno}: {error.msg}") from error
    except (Exception, SystemExit) as error:
        raise UsageError(f"{error_location(error, file)}: {type(error).__name__}: {error}") from error


def error_location(error: BaseException, file: str) -> str:
    """FILE:LINE of the innermost frame of the error's traceback that is in `file`; just FILE if there is none."""
    lines = [frame.lineno for frame in traceback.extract_tb(error.__traceback__) if frame.filename == file]
    return f"{file}:{lines[-1]}" if lines else file


_register_firmware_protocols()


def filter_protocols(predicate: Callable[[ProtocolInfo], object], names: Iterable[str]) -> tuple[str, ...]:
    """The `names` for which `predicate` is true. Unregistered ones, such as a stored run's own, never match."""
    return tuple(name for name in names if name in PROTOCOLS and predicate(PROTOCOLS[name]))


def custom_protocols(names: Iterable[str]) -> tuple[str, ...]:
    return filter_protocols(lambda protocol: protocol.source is not None, names)


def vote_steps_by_event(plan: Mapping[str, Any]) -> dict[str, votes.VoteStep]:
    """Returns {event: step} for the protocols that the plan's boards load."""
    sources = {Path(file).stem: (file, text) for file, text in plan.get("sources", {}).items()}
    steps: dict[str, votes.VoteStep] = {}
    for name in plan.get("protocols", DEFAULT_PROTOCOLS):
        is_custom = name in sources or name not in PROTOCOLS
        rows = votes.parse_vote_rows(*sources.get(name, ("", ""))) if is_custom else PROTOCOLS[name].votes
        for event, step, subject, round, value in rows:
            steps.setdefault(event, votes.VoteStep(name, event, step, tuple(subject.split()), round, value))
    return steps


def client_request_event_names() -> tuple[str, ...]:
    """The events of the loaded protocols that identify a client's request."""
    rows = ((event, {field.partition(":")[0] for field in fields.split()}) for _, event, fields in EVENTS.values())
    return tuple(event for event, fields in rows if {"client", "request"} <= fields)


def protocol_operations(protocols: Iterable[str]) -> tuple[str, ...]:
    """The operations that clients may request from boards that run these protocols."""
    return tuple(dict.fromkeys(operation for name in protocols for operation in PROTOCOLS[name].operations))


def list_event_names(protocols: Collection[str]) -> list[str]:
    """The events that boards with these protocols may report. Shipped protocols may use each other's."""
    PROTOCOLS.load_all()
    has_shipped = len(custom_protocols(protocols)) < len(protocols)
    absent = [name for name in (custom_protocols(PROTOCOLS) if has_shipped else PROTOCOLS) if name not in protocols]
    absent_events = {row[1] for name in absent for row in _module_rows(name, "EVENTS")}
    return sorted({row[1] for row in EVENTS.values()} - absent_events)


def list_event_fields(event: str) -> list[str] | None:
    """None if no protocol declares that event."""
    rows = (row for row in EVENTS.values() if row[1] == event)
    return next(([column.partition(":")[0] for column in row[2].split()] for row in rows), None)


def bundled_operations() -> set[str]:
    """The names of all operations that the firmware has."""
    PROTOCOLS.load_all()
    custom = {OPERATIONS[row[0]] for name in custom_protocols(PROTOCOLS) for row in _module_rows(name, "OPERATIONS")}
    return set(OPERATION_IDS) - custom


def _module_rows(name: str, table: str) -> Sequence[Any]:
    return getattr(protocol_module(name), table, ())


def protocol_module(name: str) -> ModuleType:
    """The module from which a protocol was registered. Boards have their own; see own_modules.py."""
    return sys.modules[f"{core.__name__}.{name}"]


def operation_definition(name: str) -> ClientOperation:
    """How clients generate that operation. If its protocol does not say, a default that is never retried."""
    return _client_operations.get(name) or ClientOperation(name, again=False)


def client_operations(protocols: Iterable[str]) -> tuple[str, ...]:
    """The operations that a campaign with these protocols may list."""
    return protocol_operations(protocols)


def mixable_operations(protocols: Iterable[str]) -> tuple[str, ...]:
    return tuple(name for name in client_operations(protocols) if name not in GOSSIP_OPERATIONS)


def default_mix(protocols: Iterable[str]) -> dict[str, float]:
    weights = {name: operation_definition(name).weight for name in mixable_operations(protocols)}
    return {name: weight for name, weight in weights.items() if weight}


def planned_final_reads(protocols: Iterable[str], key_count: int) -> list[tuple[str, str]]:
    return [
        (name, key)
        for name in client_operations(protocols)
        if operation_definition(name).closing
        for key in numbered_keys(key_count)
    ]


def peer_message_kinds(protocols: Iterable[str]) -> list[str]:
    """The message kinds that boards with these protocols may send each other."""
    common_kinds = [name for number, name, _ in schema.MESSAGES if number not in HOST_MESSAGES]
    return common_kinds + [MESSAGES[number][1] for name in protocols for number in PROTOCOLS[name].messages]


def single_board_config(settings: Mapping[str, Any]) -> Any:
    """The configuration of a one-board cluster, with these settings and otherwise the firmware's defaults."""
    return Config({"cluster": 0, "board": 1, "bed": "bed", "seed": 0, "roster": [[1, "b1", 1]], **settings})


def check_options(protocols: Sequence[str], options: Mapping[str, Mapping[str, int]]) -> None:
    """Checks the protocols' names and options. Raises ConfigError with the message that a board would give."""
    config = single_board_config(protocol_config_entries(protocols, options))
    for name in protocols:
        if name not in PROTOCOLS:
            raise ConfigError(f"protocols: {name!r}; allowed: {', '.join(PROTOCOLS)}")
        config.options_of(name, PROTOCOLS[name].options)


def option_values(name: str, options: Mapping[str, Mapping[str, int]]) -> dict[str, int]:
    """All options of a protocol: those that the campaign sets, and the defaults of the others."""
    declarations = (declaration.split(":") for declaration in PROTOCOLS[name].options.split())
    return {**{option: int(default) for option, default, *_limits in declarations}, **options.get(name, {})}


def protocol_config_entries(protocols: Sequence[str], options: Mapping[str, Mapping[str, int]]) -> dict[str, Any]:
    """The entries of config.json for the protocols and their options, without the keys."""
    copied_options = {name: dict(options[name]) for name in options}
    if reporting_names := protocols_reporting_digests(protocols):
        copied_options[DIGEST_REPORTS_KEY] = dict.fromkeys(reporting_names, 1)
    uses = {name: find_hook_use(PROTOCOLS[name].source or "") for name in custom_protocols(protocols)}
    if starts := {name: int(use.start_line > 0) for name, use in uses.items() if use.needs_start}:
        copied_options[START_KEY] = starts
    return {"protocols": list(protocols), **({"options": copied_options} if copied_options else {})}


def observable_protocols(protocols: Iterable[str]) -> tuple[str, ...]:
    """The users' protocols that have `observe`."""
    return filter_protocols(lambda protocol: find_hook_use(protocol.source or "").observe_line, protocols)


def protocols_reporting_digests(protocols: Iterable[str]) -> tuple[str, ...]:
    """The users' protocols whose boards report each change of their digest; see digest_reports.py."""
    return filter_protocols(lambda protocol: protocol.same and protocol.source, protocols)


def signing_keys_entry(protocols: Iterable[str], seed: int, board: int, boards: Iterable[int]) -> dict[str, Any]:
    """The `keys` entry of `board`'s config.json; empty unless one of the protocols signs its messages."""
    is_signed = any(name in PROTOCOLS and PROTOCOLS[name].keys for name in protocols)
    return {"keys": derive_pairwise_keys(seed, board, boards)} if is_signed else {}


def derive_pairwise_keys(seed: int, board: int, boards: Iterable[int]) -> list[list[Any]]:
    """Returns [peer, key in hexadecimal] for each peer. Only the two boards of a pair share that key.

    The keys are derived from the run's seed, so they are secret from other boards, but not from a reader of the plan.
    """
    rows: list[list[Any]] = []
    for peer in sorted(set(boards) - {board}):
        low, high = sorted((board, peer))
        rows.append([peer, hashlib.sha256(f"brownout key {seed} {low} {high}".encode()).hexdigest()])
    return rows
