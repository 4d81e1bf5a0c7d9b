"""The [program] table of a campaign: which program the boards run, and how to talk to it.

Must not start any process.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any
from zlib import crc32

from ...util.toml_keys import (
    BOOLEAN,
    CAMPAIGN_FILE,
    PATH,
    TABLE,
    TEXTS,
    TableKeys,
    declare,
    integer_in,
    keys_of,
    number_in,
    one_of,
)
from ...util.toml_reader import TomlTable, short_repr
from .. import registry
from ..operations import LOG_OPERATIONS, NEEDS
from .lines import DEFAULT_STORE_BYTES, MAX_STORE_BYTES, MODEL_OPERATIONS, is_valid_name
from .maelstrom import TOPOLOGIES

MAX_SHEBANG_BYTES = 256  # the number of bytes that Linux reads to find a script's interpreter
MAX_LATENCY_MS = 10_000
LINES, MAELSTROM = "lines", "maelstrom"
# line protocol -> the rigs that can run it
BACKENDS_BY_LINE_PROTOCOL = {LINES: ("sim", "virtual"), MAELSTROM: ("virtual",)}


def _read_argv(table: TomlTable, key: str) -> tuple[str, ...]:
    allowed_text = 'a list of the command\'s words, such as ["node", "counter.js"]'
    argv = table.values.get(key)
    if not isinstance(argv, list) or not argv or not all(isinstance(argument, str) and argument for argument in argv):
        raise table.make_error("run", "is missing" if argv is None else short_repr(argv), allowed_text)
    return tuple(argv)


def _read_custom_operations(table: TomlTable, key: str) -> tuple[str, ...]:
    if table.values[key] == []:
        return ()
    allowed = 'names of lowercase letters, digits and _ that no shipped protocol uses, such as ["grant", "renew"]'
    names: tuple[str, ...] = table.get_text_list(key, description=allowed)
    reserved = registry.bundled_operations()
    for name in names:
        if name in reserved:
            raise table.make_error(
                "operations", f"{short_repr(name)} is taken", f"a model in [workload] that has it, or {allowed}"
            )
        if not is_valid_name(name) or name.startswith("program_"):
            raise table.make_error("operations", short_repr(name), allowed)
    return tuple(dict.fromkeys(names))


@dataclass(frozen=True)
class Declaration:
    """What a program says about one operation, as a protocol does in its row of OPERATIONS."""

    # fmt: off
    needs: str = declare(one_of(NEEDS),
        "which other boards it needs; see [parts of a protocol](protocol-api.md#parts-of-a-protocol)", "")
    again: bool | None = declare(BOOLEAN,
        "whether a client may repeat a request that got no answer; by default only that of a model", None)
    may_stay_busy: bool = declare(BOOLEAN, "if true, it is normal that no board serves it for long", False)
    # fmt: on

    def to_table(self) -> dict[str, Any]:
        """Without the defaults."""
        return {key: value for key, value in vars(self).items() if value != getattr(Declaration, key)}


DECLARATION_KEYS = TableKeys(CAMPAIGN_FILE, "[program.declare.OPERATION]",
    "For `lines`: what one operation of the program needs, and how clients treat it.",
    keys_of(Declaration))  # fmt: skip
Declarations = tuple[tuple[str, Declaration], ...]  # each with the name of its operation


def _read_declarations(table: TomlTable, key: str) -> Declarations:
    tables = table.get_table(key)
    return tuple((name, Declaration(**DECLARATION_KEYS.read(tables.get_table(name)))) for name in tables.values)


@dataclass(frozen=True)
class Program:
    """run: the command and its arguments. folder: the working directory, as an absolute path."""

    # fmt: off
    run: tuple[str, ...] = declare(TEXTS.read_by(_read_argv),
        "the command and its arguments; if `speaks` is `lines`, `{board}` in them becomes the board's number")
    folder: str = declare(PATH.read_by(TomlTable.get_text, max_length=1024),
        "the folder with the files that `run` names. In the simulator it is the working directory; a virtual board"
        " runs in a folder of its own", ".")
    speaks: str = declare(one_of(BACKENDS_BY_LINE_PROTOCOL),
        "the message format on standard input and output: [JSON lines or Maelstrom's](../guides/programs.md)", LINES)
    latency_ms: float = declare(number_in(0, MAX_LATENCY_MS, description="milliseconds"),
        "for `maelstrom`: the delay of each message between boards", 0.0)
    topology: str = declare(one_of(TOPOLOGIES),
        "for `maelstrom` with the model `broadcast`: the neighbours that each board is told about. `tree` means "
        "`tree2`, with two children per node; with `total`, all boards are neighbours", "grid")
    same: bool | None = declare(BOOLEAN,
        "for `lines`: all boards must report the same digest at the end; by default, if the program reports any", None)
    operations: tuple[str, ...] = declare(TEXTS.read_by(_read_custom_operations),
        "for `lines`: further operations that the program serves",
        ())
    store_bytes: int = declare(integer_in(1, MAX_STORE_BYTES),
        "for `lines`: how much data each board may keep across power cuts",
        DEFAULT_STORE_BYTES)
    only_leader_answers: bool = declare(BOOLEAN,
        "if true, boards other than the leader may ignore clients, which otherwise fails the check `answers`", False)
    declare: Declarations = declare(TABLE.read_by(_read_declarations),
        'for `lines`: a table for each operation that says more about itself: `arm = { needs = "majority" }`', ())
    # fmt: on

    @cached_property
    def numeric_id(self) -> int:
        """Identifies the program in the boards' configuration, which can hold only integers."""
        return crc32("\0".join((self.speaks, self.folder, *self.run)).encode()) >> 1

    def with_board_number(self, board: int) -> Program:
        """Fills in {board} for one board, for example so that a relay opens that board's serial port."""
        return replace(self, run=tuple(argument.replace("{board}", str(board)) for argument in self.run))

    def with_folder(self, folder: Path) -> Program:
        """The same program in another folder. Absolute paths into its former folder move with it."""
        old_prefix, new_folder = f"{self.folder}{os.sep}", folder.resolve()
        run = tuple(
            str(new_folder / argument.removeprefix(old_prefix)) if argument.startswith(old_prefix) else argument
            for argument in self.run
        )
        return replace(self, run=run, folder=str(new_folder))

    @property
    def executable(self) -> str | None:
        """The executable's path: a file next to the campaign, or one on the PATH."""
        return shutil.which(Path(self.folder, self.run[0])) or shutil.which(self.run[0])

    @property
    def start_error(self) -> str | None:
        """Why the program cannot be started, or None if its files show no problem."""
        name, path = short_repr(self.run[0]), self.executable
        if path is None:
            exists = _is_file(Path(self.folder, self.run[0]))
            return f"{name} is not executable; try chmod +x" if exists else f"there is no program {name}"
        first_line = _read_first_line(Path(path))
        if not first_line.startswith("#!"):
            return None
        if first_line.endswith("\r\n"):
            return f"{name} is a script with Windows line ends, so Linux cannot find its interpreter"
        interpreter = next(iter(first_line[2:].split()), "")
        return None if Path(interpreter).exists() else f"{name} is a script for {interpreter}, which does not exist"

    @property
    def absolute_argv(self) -> list[str]:
        """The command in a form that works from any directory: files next to the campaign become absolute paths."""
        paths = [(argument, Path(self.folder, argument)) for argument in self.run[1:]]
        return [
            self.executable or self.run[0],
            *(str(path) if _is_file(path) else argument for argument, path in paths),
        ]

    @property
    def argv_files(self) -> list[str]:
        return [argument for argument in self.absolute_argv if _is_file(Path(argument))]

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> Program:
        lists = {key: tuple(document.get(key, ())) for key in ("run", "operations")}
        declarations = tuple((name, Declaration(**entry)) for name, entry in document.get("declare", ()))
        return cls(**{**document, **lists, "declare": declarations})


PROGRAM_KEYS = TableKeys(CAMPAIGN_FILE, "[program]",
    "Runs your own program, in any language, as each board, in place of Brownout's protocols.",
    keys_of(Program))  # fmt: skip


def read_program(table: TomlTable) -> Program:
    """Reads a campaign's [program] table. Raises UsageError if the program cannot be started."""
    program = Program(**PROGRAM_KEYS.read(table))
    folder = Path(table.source).absolute().parent / Path(program.folder).expanduser()
    if not folder.is_dir():
        raise table.make_error("folder", f"{folder} is not a folder", "an existing folder; by default the campaign's")
    program = replace(program, folder=str(folder.resolve()))
    if program.same and program.speaks == MAELSTROM:
        raise table.make_error("same", "Maelstrom nodes report no digests", 'with speaks = "lines"')
    known_names = (*program.operations, *LOG_OPERATIONS, *MODEL_OPERATIONS)
    for name in (name for name, _ in program.declare if name not in known_names):
        raise table.make_error("declare", f"{short_repr(name)} is no operation", ", ".join(known_names))
    for key in ("operations", "store_bytes", "declare"):
        if program.speaks == MAELSTROM and getattr(program, key) != getattr(Program, key):
            raise table.make_error(key, "does not apply to Maelstrom nodes", 'with speaks = "lines"')
    for key in ("latency_ms", "topology"):
        if program.speaks != MAELSTROM and getattr(program, key) != getattr(Program, key):
            raise table.make_error(key, "applies only to Maelstrom nodes", 'with speaks = "maelstrom"')
    if program.start_error is not None:
        allowed = "a program that can be started, such as ./my-raft beside the campaign, or node"
        raise table.make_error("run", program.start_error, allowed)
    return program


def _read_first_line(path: Path) -> str:
    """Returns a file's first line, which in a script names the interpreter, such as #!/bin/sh."""
    try:
        with path.open("rb") as file:
            return os.fsdecode(file.readline(MAX_SHEBANG_BYTES))
    except OSError:  # the file may be executable but not readable
        return ""


def _is_file(path: Path) -> bool:
    """Like Path.is_file, but returns False for an argument too long to be a file name, such as an inline script."""
    try:
        return path.is_file()
    except OSError:
        return False
