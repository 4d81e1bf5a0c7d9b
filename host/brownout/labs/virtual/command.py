"""Reads `run` and `flash` of a rig's [virtual] table: boards that are an emulator or any other program.

    [virtual]
    run = "qemu-system-xtensa -M esp32 -display none -serial stdio -drive if=mtd,format=raw,file={flash}"
    flash = "firmware.bin"      # each board gets a copy; or a size of erased flash, such as "64k"

Must not start anything: brownout_virtual/command does.
"""

from __future__ import annotations

import difflib
import re
import shlex
import struct
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from ...config.faults.kinds import BLACK_BOX_FAULTS, DEVICE, KINDS, LINKS, WORLD_KINDS
from ...contracts import Support
from ...protocols.programs.command import Program
from ...util.toml_reader import TomlTable, short_repr

PLACEHOLDERS = ("flash", "host", "port", "name", "board", "number", "free")
SIZE_PATTERN = re.compile(r"([1-9][0-9]{0,8})([kKmM]?)")
BYTES_BY_SIZE_SUFFIX = {"": 1, "k": 1 << 10, "m": 1 << 20}
MAX_FLASH_BYTES = 256 << 20
SHELL_OPERATOR = re.compile(r"[|;]|&&?|\|\||[12]?>.*|<")
QCOW_MAGIC = b"QFI\xfb"
# An ELF file's magic and class -> the formats of (offset, size, count) of its segment table, and of a segment's
# (type, offset, size in the file).
ELF_FORMATS = {b"\x7fELF\1": ("28xI10x2H", "2I8xI"), b"\x7fELF\2": ("32xQ14x2H", "I4xQ16xQ")}
PT_LOAD = 1


@dataclass(frozen=True)
class BoardCommand:
    """The command that each board runs. words: its arguments, with placeholders. folder: its working directory.

    flash: the file that each board gets a copy of. erased_bytes: the size of its flash, if that starts out erased.
    is_too_large: that file is too large to be compared at each write.
    """

    words: tuple[str, ...]
    folder: str
    flash: str = ""
    erased_bytes: int = 0
    is_too_large: bool = False

    @property
    def has_flash(self) -> bool:
        return any("{flash}" in argument for argument in self.words)

    @property
    def missing_write_cut_requirement(self) -> str:
        """What it would need for cuts inside writes; empty if they are possible."""
        if not self.has_flash:
            return "{flash} in `run`"
        return f"a `flash` of at most {MAX_FLASH_BYTES >> 20}m" if self.is_too_large else ""

    @property
    def fault_support(self) -> dict[str, Support]:
        """Supports the faults that need only a board's process, console, flash and connection."""
        supported_kinds = (
            set(BLACK_BOX_FAULTS)
            - {"sag", "uptime", "jump", *WORLD_KINDS}
            - ({"cut_mid_write"} if self.missing_write_cut_requirement else set())
        )
        levels = {
            name: Support.INJECTED if KINDS[name].handler in (LINKS, DEVICE) else Support.PHYSICAL
            for name in supported_kinds
        }
        return {name: levels.get(name, Support.ABSENT) for name in KINDS}

    @property
    def start_problem(self) -> str | None:
        """Why it cannot be started; None if its files show no obstacle."""
        for name in re.split(r"[\s,=]+", " ".join(self.words)) + list(self.words):
            if _is_truncated_elf(Path(self.folder, name)):  # it would crash, and the firmware would be blamed
                return f"{name}: this ELF file ends too early"
        return None if "{" in self.words[0] else Program(self.words, self.folder).start_error


def _is_truncated_elf(path: Path) -> bool:
    """Whether this is an ELF file that lacks a part of what it loads."""
    try:
        if not path.is_file():
            return False
        with path.open("rb") as file:
            header, file_size = file.read(64), path.stat().st_size
            if header[:5] not in ELF_FORMATS:
                return False
            byte_order = ">" if header[5:6] == b"\2" else "<"
            table_format, segment_format = (byte_order + text for text in ELF_FORMATS[header[:5]])
            table_offset, entry_size, entry_count = struct.unpack_from(table_format, header)
            for index in range(entry_count):
                file.seek(min(file_size, table_offset + index * entry_size))
                segment_type, offset, size = struct.unpack_from(segment_format, file.read(entry_size))
                if segment_type == PT_LOAD and size and offset + size > file_size:
                    return True
    except struct.error:
        return True
    except OSError:  # not a name of a readable file
        return False
    return False


def read_board_command(table: TomlTable) -> BoardCommand:
    folder = Path(table.source).absolute().parent
    argv = _read_argv(table)
    if "flash" not in table:
        return BoardCommand(argv, str(folder))
    if not BoardCommand(argv, "").has_flash:
        raise table.make_error("run", "does not use the board's copy of `flash`", "a command with {flash} for its path")
    text: str = table.get_text("flash", max_length=1024)
    if size_match := SIZE_PATTERN.fullmatch(text):
        size_bytes = int(size_match[1]) * BYTES_BY_SIZE_SUFFIX[size_match[2].lower()]
        if size_bytes > MAX_FLASH_BYTES:
            raise table.make_error("flash", short_repr(text), f"a size of at most {MAX_FLASH_BYTES >> 20}m")
        return BoardCommand(argv, str(folder), erased_bytes=size_bytes)
    path = folder / Path(text).expanduser()
    first_image = Path(re.sub(r"\{(name|board)\}", "b1", str(path)).replace("{number}", "1"))
    _require_raw_image(table, first_image)
    return BoardCommand(argv, str(folder), str(path), is_too_large=first_image.stat().st_size > MAX_FLASH_BYTES)


def split_command(text: str, make_error: Callable[[str, str], Exception]) -> tuple[str, ...]:
    """Returns the arguments of a command. make_error: from what is wrong with it, and what is allowed."""
    try:
        argv = shlex.split(text.replace("\\\n", " "))
    except ValueError as error:
        raise make_error(str(error).lower(), "a command, quoted as for a shell") from None
    if not argv or not argv[0] or "\0" in text:
        raise make_error(short_repr(text), "a command")
    for argument in argv:
        if SHELL_OPERATOR.fullmatch(argument):
            raise make_error(f"{short_repr(argument)} needs a shell", "a script, or sh -c '...'")
        if argument in ("-snapshot", "--snapshot") or (
            "{flash}" in argument and re.search("snapshot=on|qcow", argument)
        ):
            reason = f"with {short_repr(argument)}, a power cut loses writes that the firmware has completed"
            raise make_error(reason, "a raw file without a snapshot: format=raw,file={flash}")
    return tuple(argv)


def _read_argv(table: TomlTable) -> tuple[str, ...]:
    text: str = table.get_text("run", max_length=4096)
    argv = split_command(text, lambda problem, allowed: table.make_error("run", problem, allowed))
    for name in re.findall(r"(?<!\$)\{(\w+)\}", text):
        if name not in PLACEHOLDERS and difflib.get_close_matches(name.lower(), PLACEHOLDERS, cutoff=0.75):
            raise table.make_error(
                "run",
                f"unknown placeholder {{{name}}}",
                ", ".join(f"{{{placeholder}}}" for placeholder in PLACEHOLDERS),
            )
    return argv


def _require_raw_image(table: TomlTable, path: Path) -> None:
    try:
        with path.open("rb") as file:
            magic = file.read(len(QCOW_MAGIC))
    except OSError as error:
        raise table.make_error("flash", f"{path}: {error.strerror}", 'a file, or a size such as "64k"') from None
    if magic == QCOW_MAGIC:
        reason = f"{path} is a qcow2 image, which loses completed writes when QEMU is killed"
        raise table.make_error(
            "flash", reason, f"a raw image: qemu-img convert -O raw {shlex.quote(str(path))} flash.bin"
        )
