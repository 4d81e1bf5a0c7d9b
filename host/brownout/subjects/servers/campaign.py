"""The [server] table, and what else a campaign for servers may contain. Must not run any of the user's code."""

from __future__ import annotations

import shlex
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from ...config.campaign.file import Campaign, parse_replica_campaign
from ...config.campaign.workload import WORKLOAD_KEYS
from ...consistency.workloads.counter import MODELS as COUNTER_MODELS
from ...consistency.workloads.model import EVENTUAL, STRONG
from ...consistency.workloads.set import MODELS as SET_MODELS
from ...protocols import registry
from ...protocols.programs import protocol
from ...protocols.programs.command import Program
from ...util.plurals import format_count
from ...util.toml_keys import CAMPAIGN_FILE, PATH, TEXT, TableKeys, declare, keys_of, seconds_in
from ...util.toml_reader import TomlTable, short_repr
from .catch_up import MARKER_KEY
from .client_file import ClientFileError, read_client_names
from .start_command import SHELLS, is_left_to_env, is_program_of

TABLE = "server"
DEFAULT_BOARD_COUNT = 3
MAX_BOARDS = 16
TABLES = ("campaign", TABLE, "workload", "operation", "fault", "wait", "nemesis", "churn", "outages", "checks", "sweep")
CAMPAIGN_KEY_NAMES = ("name", "description", "duration_s", "boards", "voters", "learners", "expects", "names", "repeat")
# These belong to other data types, or send values that a client is not promised.
UNUSED_WORKLOAD_KEYS = ("rumours_per_s", "deletes", "odd", "ebb")
MODEL_NAMES = (*COUNTER_MODELS, *SET_MODELS)
SEQUENTIAL = "sequential"
WEAK_LEVELS = (SEQUENTIAL, EVENTUAL)  # under these, a `get` may miss a write that was acknowledged before
OPTIONAL_NAME_KEYS = ("refusal", "session", "setup", "leader")


@dataclass(frozen=True)
class ServerTable:
    # fmt: off
    start: str = declare(TEXT.read_by(TomlTable.get_text, max_length=1024),
        "the command that runs one board's server in the foreground, such as `./start-etcd.sh`. Its words may name"
        " files beside the campaign. It gets `BROWNOUT_NAME`, `BROWNOUT_ADDRESS`, `BROWNOUT_FOLDER` and"
        " `BROWNOUT_PEERS`")
    client: str = declare(PATH.read_by(TomlTable.get_text, max_length=1024),
        "a Python file with the functions `put(address, key, value)` and `get(address, key)`, and optionally"
        " `cas(address, key, expected, value)`. With a `model`, it has `add(address, key, number)` and"
        " `read(address, key)` instead")
    starts_within_s: float = declare(seconds_in(1, 3600),
        "how long the servers may take to answer their first requests, before the campaign begins", 60.0)
    folder: str = declare(PATH.read_by(TomlTable.get_text, max_length=1024),
        "the folder from which the paths in `start` and `client` count", ".")
    refusal: str | None = declare(TEXT,
        "an exception in the client, or a tuple of them, which means that a request has certainly not happened", None)
    session: str | None = declare(TEXT,
        "a function in the client that opens a session to an address. The other functions then get the session "
        "instead of the address, until one raises an exception", None)
    setup: str | None = declare(TEXT,
        "a function in the client that takes all addresses and sets the cluster up. It is called before any "
        "request, and repeated if it raises an exception", None)
    leader: str | None = declare(TEXT,
        "a function in the client that takes an address, and returns whether that board leads, or the name or "
        "address of its leader. It enables the selectors `leader` and `follower`", None)
    # fmt: on
    has_cas: bool = False
    has_marker: bool = True  # the client has `put` and `get`, which one for a `model` need not

    @property
    def optional_names(self) -> dict[str, str]:
        """Key -> the name in the client, for those of OPTIONAL_NAME_KEYS that the table has."""
        return {key: name for key in OPTIONAL_NAME_KEYS if (name := getattr(self, key))}

    @property
    def words(self) -> list[str]:
        return shlex.split(self.start)

    @property
    def files(self) -> list[str]:
        """The words of the command that name the user's own files. An absolute path names one on the board."""
        return [word for word in self.words if not Path(word).is_absolute() and _is_file(Path(self.folder, word))]

    @property
    def client_path(self) -> Path:
        return Path(self.folder, self.client)


SERVER_KEYS = TableKeys(CAMPAIGN_FILE, "[server]",
    "Runs [an existing server](../guides/servers.md), such as etcd, on each board. Paths count from"
    " the campaign's folder. There are 3 boards by default. The `model` of `[workload]` may be a counter or a set;"
    " without one, `consistency` may be `strong` (the default), `sequential` or `eventual`.",
    keys_of(ServerTable))  # fmt: skip


def _is_file(path: Path) -> bool:
    try:
        return path.is_file()
    except OSError:  # the word is too long for a file name, as an inline script may be
        return False


def register_operations() -> None:
    """Clients ask a server for the operations that they ask a program for."""
    registry.register_host_protocol(protocol.PROGRAM, protocol)


def parse_server_campaign(document: TomlTable) -> Campaign:
    document.reject_unknown_keys(*TABLES)
    campaign_table, workload_table = document.get_table("campaign"), document.get_table("workload", {})
    model = workload_table.get_choice("model", MODEL_NAMES, None) if workload_table.values.get("model") else None
    server = _read_server_table(document.get_table(TABLE), has_model=model is not None)
    campaign_table.reject_unknown_keys(*CAMPAIGN_KEY_NAMES)
    # A campaign that Brownout has saved spells out the defaults.
    saved_defaults = [name for name in UNUSED_WORKLOAD_KEYS if not workload_table.values.get(name) or name == "deletes"]
    workload_table.reject_unknown_keys(*WORKLOAD_KEYS.without(*UNUSED_WORKLOAD_KEYS), *saved_defaults)
    consistency = workload_table.get_choice(
        "consistency", (STRONG, EVENTUAL) if model else (STRONG, *WEAK_LEVELS), None
    )

    # The rest is read like any campaign with clients. All boards vote, unless the campaign names voters.
    board_count = campaign_table.get_integer("boards", 1, MAX_BOARDS, DEFAULT_BOARD_COUNT)
    workload_values = {name: value for name, value in workload_table.values.items() if name != "consistency"}
    tables = {"campaign": {"voters": board_count, **campaign_table.values}, "workload": workload_values}
    register_operations()
    campaign = parse_replica_campaign(
        TomlTable({**document.values, **tables}, document.source), (protocol.PROGRAM,), MAX_BOARDS
    )
    if campaign.boards > MAX_BOARDS:
        raise campaign_table.make_error(
            "learners", f"that makes {format_count(campaign.boards, 'board')}", f"up to {MAX_BOARDS}"
        )

    _require_callable_operations(document, campaign, server)
    mix = {name: weight for name, weight in campaign.workload.mix.items() if name != "cas" or server.has_cas}
    workload = replace(campaign.workload, mix=mix, consistency=consistency)
    return replace(campaign, workload=workload, document=document, subject_tables={TABLE: asdict(server)})


def _require_callable_operations(document: TomlTable, campaign: Campaign, server: ServerTable) -> None:
    workload_table = document.get_table("workload", {})
    if "mix" in workload_table and "cas" in campaign.workload.mix and not server.has_cas:
        raise workload_table.make_error("mix", f"{server.client} has no function `cas`", "put and get")
    for table, operation in zip(document.get_table_array("operation"), campaign.workload.operations, strict=True):
        if operation.operation == "cas" and not server.has_cas:
            raise table.make_error("operation", f"{server.client} has no function `cas`", "put and get")
        if operation.null:
            raise table.make_error("null", "a server's client cannot delete", "a value")
        if operation.again:
            raise table.make_error("again", "a server would carry out each copy", "one request")
        if operation.key == MARKER_KEY:
            raise table.make_error("key", "Brownout measures the catch-up by this key", "any other")


def _read_server_table(table: TomlTable, has_model: bool) -> ServerTable:
    server = ServerTable(**SERVER_KEYS.read(table))
    folder = Path(table.source).absolute().parent / Path(server.folder).expanduser()
    server = replace(server, folder=str(folder.resolve()))
    _require_command(table, server)
    names = _read_client_names(table, server, ("add", "read") if has_model else ("put", "get"))
    return replace(server, has_cas="cas" in names, has_marker=not has_model or names >= {"put", "get"})


def _require_command(table: TomlTable, server: ServerTable) -> None:
    allowed = "a command, such as ./start-etcd.sh beside the campaign"
    try:
        words = server.words
    except ValueError:
        words = []
    # Given nothing to run, `env` would print the user's environment into the log.
    if all(word not in server.files and (is_left_to_env(word) or word == "env") for word in words):
        raise table.make_error("start", f"{short_repr(server.start)} is not a command", allowed)
    # Any other program need be installed only on the boards.
    program = words[0]
    is_own_file = "/" in program and "=" not in program and not Path(program).is_absolute()
    if (is_own_file or program in server.files) and (problem := Program((program,), server.folder).start_error):
        raise table.make_error("start", problem, allowed)
    for index, word in enumerate(words):
        is_script = word in server.files and is_program_of(SHELLS, words[:index])
        if is_script and _has_windows_line_ends(Path(server.folder, word)):
            problem = f"{short_repr(word)} is a script with Windows line ends, which a shell takes for part of a word"
            raise table.make_error("start", problem, allowed)


def _has_windows_line_ends(path: Path) -> bool:
    with suppress(OSError), path.open("rb") as file:
        return file.readline(4096).endswith(b"\r\n")
    return False


def _read_client_names(table: TomlTable, server: ServerTable, functions: tuple[str, str]) -> set[str]:
    """The names that the client's file defines or imports. Raises UsageError if one that is needed is missing."""
    path = server.client_path
    allowed = f"a Python file with the functions {functions[0]}(address, key, value) and {functions[1]}(address, key)"
    try:
        names = read_client_names(path)
    except ClientFileError as error:
        raise table.make_error("client", str(error), allowed) from None
    needed = [("client", name, allowed) for name in functions]
    needed += [(key, name, f"a name that {path.name} defines") for key, name in server.optional_names.items()]
    for key, name, allowed_text in needed:
        if name in names.asynchronous:
            problem = f"`{name}` in {path.name} is async; write a plain function, which may call asyncio.run"
            raise table.make_error(key, problem, allowed_text)
        if name not in names.defined and not names.has_unknown:
            what = "exception" if key == "refusal" else "function"
            raise table.make_error(key, f"{path.name} has no {what} `{name}`", allowed_text)
    return names.defined
