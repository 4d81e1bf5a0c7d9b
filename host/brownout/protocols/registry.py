"""What the host knows of the firmware's protocols: their rows on the wire, and all that others ask of them.

A protocol is a file with a PROTOCOL: one of the firmware's, which is loaded when somebody first asks for it, or a
file of your own that a campaign names and `add` takes in. The rows of its module join those of the schema here, so that
telemetry, proxies and clients know them. Must not know what a protocol promises; checkers do.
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
from pathlib import Path
from types import ModuleType
from typing import Any

from brownout_node import core
from brownout_node.core import codec, schema
from brownout_node.core.config import Config
from brownout_node.core.errors import ConfigError
from brownout_node.transport import routes

from .. import resources
from ..errors import UsageError
from . import operations, votes
from .operations import GOSSIP_OPERATIONS, UNASKED, ClientOperation, all_keys

DEFAULT = ("membership", "gossip", "vote")
Row = tuple[int, str, str]


@dataclass(frozen=True)
class Protocol:
    """All that others ask of a protocol. Whoever wants to know which ones do something asks `protocols_that`.

    operations: what clients may ask for. messages: numbers of its own kinds. hears: the kinds that it acts on. options:
    OPTIONS as its module has them. keys: whether it signs messages. acts_as: whose place it takes on a board; it has
    that one's row, too. source: the text of one of your own; None for those of the firmware. votes: see votes.py.

    What follows stands in its file, as a table ABOUT that hosts read and boards do without.
    """

    name: str
    operations: tuple[str, ...]
    options: str = ""
    keys: bool = False
    source: str | None = None
    messages: tuple[int, ...] = ()
    hears: tuple[str, ...] = ()
    acts_as: str = ""
    votes: votes.Rows = ()
    decides: bool = False  # heights, each in rounds of votes: all that clients ask for goes that way
    changes: str = ""  # events that tell of a change of what all boards come to share
    holds: str = ""  # the event by which a board tells, soon after each boot, what is on it alone
    told: str = ""  # events that are worth a line on the live page
    leads: str = ""  # the event by which a board tells that it leads, where that is not its proposal
    slow: bool = False  # whether all is well shows seconds after the last fault
    weighs: bool = False  # its log moves the voters' weights
    refuses: bool = False  # what boards could do, where something is wrong or they are about to go
    restores: bool = False  # boards that take back a saved state lose their vote by it
    malice: bool = False  # boards that have it can turn malicious
    same: bool = False  # all boards come to hold the same, by their digests
    # For searches.
    chance: bool = False  # answers wait for luck
    loud: bool = False  # boards send several times what others do
    bounded: bool = False  # what it has in the journal is no more than the bounds in config.py allow
    roomy: bool = False  # it does not work with the least of these bounds
    hasty: Mapping[str, int] = field(default_factory=dict)  # options with which much happens in a short run
    small: Mapping[str, int] = field(default_factory=dict)  # options with which its stores are soon full

    @property
    def proposing(self) -> tuple[str, ...]:
        """The events by which a board shows that it proposes or leads."""
        return tuple(self.leads.split() or (event for event, step, *_ in self.votes if step == votes.PROPOSAL))


_HEADS = ("name", "operations", "options", "keys", "source", "messages", "hears", "acts_as", "votes")
ABOUT = tuple(row.name for row in fields(Protocol) if row.name not in _HEADS)
# Of those that every board loads unless a campaign says otherwise; they say no more on boards than these need.
_OF_DEFAULT: Mapping[str, Mapping[str, Any]] = {
    "membership": {"bounded": True},
    "gossip": {"changes": "written merged", "bounded": True},
    "vote": {
        "votes": (
            ("proposed", votes.PROPOSAL, "height", "round", "value_id"),
            ("prevoted", "prevote", "height", "round", "value_id"),
            ("precommitted", "precommit", "height", "round", "value_id"),
            ("decided", votes.DECISION, "height", "round", "value_id"),
        ),
        "decides": True,
        "bounded": True,
    },
}


class _Protocols(UserDict[str, Any]):
    """Name -> Protocol. One of the firmware's is loaded when somebody first asks for it."""

    _loading = threading.RLock()

    def __getitem__(self, name: str) -> Protocol:
        with self._loading:
            if self.data[name] is None:
                _take(name, importlib.import_module(f"{core.__name__}.{name}"))
            found: Protocol = self.data[name]
            return found

    def load_all(self) -> None:
        for name in list(self):
            self[name]


class _Rows(dict[Any, Any]):
    """What is not there yet may belong to a protocol that nobody has loaded."""

    def __missing__(self, key: Any) -> Any:
        PROTOCOLS.load_all()
        if key in self:
            return self[key]
        raise KeyError(key)


# What is known by now. These objects stay and only what is in them changes, so others may hold on to them.
MESSAGES: dict[int, Row] = _Rows()
EVENTS: dict[int, Row] = _Rows()
OPERATIONS: dict[int, str] = _Rows()
MESSAGE_IDS: dict[str, int] = _Rows()
OPERATION_IDS: dict[str, int] = _Rows()
PROTOCOLS = _Protocols()
# Event -> (what it tells whoever watches boards at work, of which protocol): a height's PROPOSAL or DECISION, CHANGE of
# what all come to share, HOLDS of what a board alone has.
NEWS: dict[str, tuple[str, str]] = {}
CHANGE, HOLDS = "change", "holds"
# Event -> protocol, of those that decide no heights: the board that told it last is whom `proposer` selects.
LEADS: dict[str, str] = {}
_clients: dict[str, ClientOperation] = {row.name: row for row in operations.OF_DEFAULT}
HOSTS = (schema.COMMAND, schema.REPLY, schema.TRAP, schema.DESCRIBE, schema.TELEMETRY_ACK)  # the host's messages
# Table of a protocol's module -> what is known of all by number, and number by name.
TABLES: dict[str, tuple[dict[int, Any], dict[str, int]]] = {
    "MESSAGES": (MESSAGES, MESSAGE_IDS),
    "EVENTS": (EVENTS, {}),
    "OPERATIONS": (OPERATIONS, OPERATION_IDS),
}
_owners: dict[tuple[str, Any], str] = {}  # (table, number or name) -> the file that has it


def _take_rows(place: str, module: Any) -> None:
    """Put a module's rows into the tables. UsageError where a number or a name is taken, or an event has a list."""
    for row in getattr(module, "EVENTS", ()):
        if "[" in row[2]:
            raise UsageError(f"{place}: EVENTS: {row[1]!r} has a list; the host reads flat events, emit one an element")
    for table in TABLES:
        for row in getattr(module, table, ()):
            for key in row[:2]:
                owner = _owners.get((table, key))
                if owner is not None:
                    raise UsageError(f"{place}: {table}: {key!r} is taken by {owner}; take another")
    for table, (rows, ids) in TABLES.items():
        for row in getattr(module, table, ()):
            _owners.update({(table, key): place for key in row[:2]})
            rows[row[0]] = row[1] if table == "OPERATIONS" else row
            ids[row[1]] = row[0]


def _take(name: str, module: ModuleType, file: str | None = None, source: str | None = None) -> None:
    place = file or f"core/{name}.py"
    acts_as = getattr(module, "NAME", name) if source is None else name
    told = _told(place, module, source)
    line, more = told.get("ABOUT", (0, {}))
    if not isinstance(more, dict) or not more.keys() <= set(ABOUT):
        raise UsageError(f"{place}:{line}: ABOUT: {more!r}; allowed: a table with {', '.join(ABOUT)}")
    about = {**_OF_DEFAULT.get(acts_as, {}), **more}
    if "VOTES" in told:
        about["votes"] = votes.checked(place, *told["VOTES"])
    if source is not None and getattr(module, "VOTES", ()) != about.get("votes", ()):
        raise UsageError(f"{place}: VOTES: give it its value once, written out; it is read, not run")
    events = {row[1]: row[2] for row in (*EVENTS.values(), *getattr(module, "EVENTS", ()))}
    votes.check(place, about.get("votes", ()), events)
    _take_rows(place, module)
    codec.learn(module)
    unknown = [number for number in module.PROTOCOL.operations if number not in OPERATIONS]
    if unknown:
        raise UsageError(f"{place}: operation {unknown[0]} has no row; add it to OPERATIONS")
    _clients.update({row[1]: operations.row(*row[1:]) for row in told.get("OPERATIONS", (0, ()))[1] if len(row) > 2})
    found = PROTOCOLS[name] = Protocol(
        name,
        tuple(OPERATIONS[number] for number in module.PROTOCOL.operations),
        getattr(module, "OPTIONS", ""),
        getattr(module, "KEYS", False),
        source,
        tuple(row[0] for row in getattr(module, "MESSAGES", ())),
        tuple(MESSAGES[number][1] for number in module.PROTOCOL.kinds if number not in HOSTS),
        acts_as,
        **about,
    )
    steps = (row for row in found.votes if found.decides and row[1] in (votes.PROPOSAL, votes.DECISION))
    NEWS.update({event: (step, name) for event, step, *_ in steps})
    LEADS.update({} if found.decides else dict.fromkeys(found.proposing, name))
    NEWS.update(dict.fromkeys(found.changes.split(), (CHANGE, name)))
    NEWS.update(dict.fromkeys(found.holds.split(), (HOLDS, name)))


def _told(place: str, module: ModuleType, source: str | None) -> dict[str, tuple[int, Any]]:
    """(line, value) of what a protocol's file says for hosts.

    Where boards have the firmware of another release, which may say less, today's file counts.
    """
    names = ("ABOUT", "VOTES", "OPERATIONS")
    said = {name: (0, value) for name, value in vars(module).items() if name in names}
    ours = resources.firmware_directory() / "protocols" / Path(place).stem / Path(place).name
    if source is not None:
        return said | votes.written(place, source, "ABOUT", "VOTES")
    if ours.is_file() and not ours.samefile(str(module.__file__)):
        return votes.written(place, ours.read_text(encoding="utf-8"), *names)
    return said


def _take_firmware() -> None:
    _take_rows("schema.py", schema)
    _take_rows("transport/routes.py", routes)
    codec.learn(routes)
    folders = resources.protocol_folders()  # of which a firmware that somebody copied may lack some
    core.__path__ += [str(folder) for folder in folders if str(folder) not in core.__path__]
    files = [file for file in Path(core.__path__[0]).glob("*.py") if b"\nPROTOCOL = " in file.read_bytes()]
    files += [file for folder in core.__path__[1:] if (file := Path(folder, f"{Path(folder).name}.py")).exists()]
    PROTOCOLS.update(dict.fromkeys(sorted({file.stem for file in files})))
    for name in DEFAULT:
        PROTOCOLS[name]


def add(file: str, source: str, beside: Collection[str] = ()) -> str:
    """Take in the protocol in `source`, the text of `file`; its name. The same text again changes nothing.

    beside: the files of the same campaign that were taken in before it. It becomes a module beside the firmware's, so
    that `from . import codec, schema` works as on a board. Protocols that other campaigns brought make way: one process
    may carry out several, and two versions of one. UsageError where it cannot be imported, is no protocol, or takes a
    name or a number of the firmware's or of one `beside`.
    """
    name = Path(file).stem
    known = PROTOCOLS.get(name)
    if known is not None and known.source == source:
        return name
    if known is not None and known.source is not None and file not in beside:
        _forget(name)
    PROTOCOLS.load_all()  # whose rows must not be its own
    full_name = f"{core.__name__}.{name}"
    if name in PROTOCOLS or importlib.util.find_spec(full_name) is not None:
        raise UsageError(f"{file}: there is a protocol or a file {name} already; call it otherwise")
    module = ModuleType(full_name)
    module.__package__ = core.__name__
    sys.modules[full_name] = module
    try:
        run_source(file, source, module)
        if not hasattr(module, "PROTOCOL"):
            raise UsageError(f"{file}: not a protocol; it has to name its class PROTOCOL")
        for other in _in_the_way(module, {Path(entry).stem for entry in beside}):
            _forget(other)
        _take(name, module, file, source)
    except BaseException:
        del sys.modules[full_name]
        raise
    return name


def take_host(name: str, module: ModuleType) -> None:
    """Take in a protocol of the host's, which boards of this process load as they load the firmware's."""
    full_name = f"{core.__name__}.{name}"
    if sys.modules.get(full_name) is module:
        return
    if name in PROTOCOLS:
        _forget(name)
    for other in _in_the_way(module, set()):
        _forget(other)
    sys.modules[full_name] = module
    _take(name, module, name, "")


def _in_the_way(module: ModuleType, beside: set[str]) -> list[str]:
    """The names of other campaigns' own protocols that have a number or a name of this module's rows."""
    taken = {
        Path(_owners[table, key]).stem
        for table in TABLES
        for row in getattr(module, table, ())
        for key in row[:2]
        if (table, key) in _owners
    }
    return sorted(name for name in taken - beside if name in PROTOCOLS and PROTOCOLS[name].source is not None)


def _forget(name: str) -> None:
    """Make a protocol of one's own unknown again, with its rows; those of the firmware stay for good."""
    module = sys.modules.pop(f"{core.__name__}.{name}")
    del PROTOCOLS[name]
    for event in [event for event, (_, owner) in NEWS.items() if owner == name]:
        del NEWS[event]
    for event in [event for event, owner in LEADS.items() if owner == name]:
        del LEADS[event]
    for table, (rows, ids) in TABLES.items():
        for row in getattr(module, table, ()):
            del rows[row[0]]
            ids.pop(row[1], None)
            _clients.pop(row[1], None)
            for key in row[:2]:
                del _owners[table, key]
    # A board never forgets a protocol, so its codec has no function for it that would take heap there.
    for table, tables, specs in (
        ("MESSAGES", codec._message_tables, codec.messages),
        ("EVENTS", codec._event_tables, codec._events),
    ):
        forgotten = getattr(module, table, ())
        tables[:] = [rows for rows in tables if rows is not forgotten]
        for row in forgotten:
            specs.pop(row[0], None)


def run_source(file: str, source: str, module: ModuleType) -> None:
    """Run a module's text in it; UsageError names the file, and the line where there is one."""
    try:
        exec(compile(source, file, "exec"), module.__dict__)
    except SyntaxError as error:
        raise UsageError(f"{file}:{error.lineno}: {error.msg}") from error
    except Exception as error:
        raise UsageError(f"{line_of(error, file)}: {type(error).__name__}: {error}") from error


def line_of(error: Exception, file: str) -> str:
    """FILE:LINE, the last one of that file that the error came through."""
    lines = [frame.lineno for frame in traceback.extract_tb(error.__traceback__) if frame.filename == file]
    return f"{file}:{lines[-1]}" if lines else file


def blamed(error: BaseException) -> str | None:
    """FILE:LINE of somebody's own protocol or check that an error came through; None where it is none of theirs.

    Their texts are run under their bare names, and nothing else is.
    """
    frames = [
        frame for frame in traceback.extract_tb(error.__traceback__) if Path(frame.filename).name == frame.filename
    ]
    own = [frame for frame in frames if frame.filename.endswith(".py")]
    return f"{own[-1].filename}:{own[-1].lineno}" if own else None


_take_firmware()


def protocols_that(do: Callable[[Protocol], object], names: Iterable[str]) -> tuple[str, ...]:
    """Those of them that do so. Somebody's own, of a run that is only looked at, are not known to do anything."""
    return tuple(name for name in names if name in PROTOCOLS and do(PROTOCOLS[name]))


def own_among(names: Iterable[str]) -> tuple[str, ...]:
    return protocols_that(lambda row: row.source is not None, names)


def steps_of(plan: Mapping[str, Any]) -> dict[str, votes.Step]:
    """Event -> step, of the protocols that the plan's boards load."""
    sources = {Path(file).stem: (file, text) for file, text in plan.get("sources", {}).items()}
    found: dict[str, votes.Step] = {}
    for name in plan.get("protocols", DEFAULT):
        own = name in sources or name not in PROTOCOLS
        rows = votes.read(*sources.get(name, ("", ""))) if own else PROTOCOLS[name].votes
        for event, step, subject, round, value in rows:
            found.setdefault(event, votes.Step(name, event, step, tuple(subject.split()), round, value))
    return found


def requesting() -> tuple[str, ...]:
    """The events that name a client's request, of the protocols that are loaded."""
    rows = ((event, {field.partition(":")[0] for field in fields.split()}) for _, event, fields in EVENTS.values())
    return tuple(event for event, fields in rows if {"client", "request"} <= fields)


def operations_of(protocols: Iterable[str]) -> tuple[str, ...]:
    """What clients may ask of boards that have loaded these."""
    return tuple(dict.fromkeys(operation for name in protocols for operation in PROTOCOLS[name].operations))


def shipped_operations() -> set[str]:
    """The names of all operations that the firmware has."""
    PROTOCOLS.load_all()
    own = {OPERATIONS[row[0]] for name in own_among(PROTOCOLS) for row in _rows_of(name, "OPERATIONS")}
    return set(OPERATION_IDS) - own


def _rows_of(name: str, table: str) -> Sequence[Any]:
    return getattr(sys.modules[f"{core.__name__}.{name}"], table, ())


def row_of(name: str) -> ClientOperation:
    """How clients ask for that operation; a row that knows nothing of it where its protocol has none."""
    return _clients.get(name) or ClientOperation(name, again=False)


def of_clients(names: Iterable[str]) -> tuple[str, ...]:
    """The operations that a campaign with these protocols may list."""
    return tuple(name for name in operations_of(names) if name not in UNASKED)


def in_mixes(names: Iterable[str]) -> tuple[str, ...]:
    return tuple(name for name in of_clients(names) if name not in GOSSIP_OPERATIONS)


def default_mix(names: Iterable[str]) -> dict[str, float]:
    weights = {name: row_of(name).weight for name in in_mixes(names)}
    return {name: weight for name, weight in weights.items() if weight}


def closing_reads(names: Iterable[str], keys: int) -> list[tuple[str, str]]:
    return [(name, key) for name in of_clients(names) if row_of(name).closing for key in all_keys(keys)]


def messages_of(protocols: Iterable[str]) -> list[str]:
    """The kinds of messages that boards with these may send each other."""
    shared = [name for number, name, _ in schema.MESSAGES if number not in HOSTS]
    return shared + [MESSAGES[number][1] for name in protocols for number in PROTOCOLS[name].messages]


def lone_config(settings: Mapping[str, Any]) -> Any:
    """The configuration of a board by itself: these settings, and else the firmware's defaults."""
    return Config({"cluster": 0, "board": 1, "bed": "bed", "seed": 0, "roster": [[1, "b1", 1]], **settings})


def check_options(protocols: Sequence[str], options: Mapping[str, Mapping[str, int]]) -> None:
    """Raises ConfigError, with the words that a board would use."""
    config = lone_config(configuration(protocols, options))
    for name in protocols:
        if name not in PROTOCOLS:
            raise ConfigError(f"protocols: {name!r}; allowed: {', '.join(PROTOCOLS)}")
        config.options_of(name, PROTOCOLS[name].options)


def configuration(protocols: Sequence[str], options: Mapping[str, Mapping[str, int]]) -> dict[str, Any]:
    """What config.json says of the protocols, besides keys."""
    chosen = {name: dict(options[name]) for name in options}
    return {"protocols": list(protocols), **({"options": chosen} if chosen else {})}


def keys_of(protocols: Iterable[str], seed: int, board: int, boards: Iterable[int]) -> dict[str, Any]:
    """What config.json says of keys: those of `board`, where one of the protocols signs what it sends."""
    signed = any(name in PROTOCOLS and PROTOCOLS[name].keys for name in protocols)
    return {"keys": pairwise_keys(seed, board, boards)} if signed else {}


def pairwise_keys(seed: int, board: int, boards: Iterable[int]) -> list[list[Any]]:
    """[other board, key in hexadecimal] for each other one; both of a pair get the same, nobody else does.

    They follow from the run's seed: they keep boards apart from each other, not from who reads the plan.
    """
    rows: list[list[Any]] = []
    for other in sorted(set(boards) - {board}):
        low, high = sorted((board, other))
        rows.append([other, hashlib.sha256(f"brownout key {seed} {low} {high}".encode()).hexdigest()])
    return rows
