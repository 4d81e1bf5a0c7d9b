"""Flashes one board, or removes what was flashed, through the program in flash_program.py at its raw prompt.

A power cut at any point is harmless. Modules are written first, then the journal, then the startup
files. Each startup file is written under a temporary name and renamed into place, just after any file of the owner's
has been moved aside. genesis.py says when a journal is kept, erased, or begun with a genesis record.

If the image has the same firmware frozen in, only the additional files are written. If it has a ROMFS with enough room
and none of the owner's files, the modules go there. Must not retry: flash.py does.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import re
from base64 import b64encode
from binascii import a2b_base64
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from threading import Event
from typing import Any

from mpremote.transport import TransportError

from ...config.rig.boards import VIRTUAL_MODEL, BoardModel, with_uart_window
from ...errors import RigError
from . import romfs
from .board_heap import KEEPS_BLUETOOTH_KEY, BoardHeap, HeapEstimator
from .board_output import Trouble
from .build import ENTRY_FILES, Firmware, FirmwareFile, build_config_file
from .firmware_fit import fit_firmware
from .flash_program import (
    COMMAND_LOOP_CODE,
    DISABLE_WATCHDOG_CODE,
    DISK_USAGE_CODE,
    ENABLE_RADIO_CODE,
    FREE_HEAP_CODE,
    HEAP_LIMIT_LINE,
    LIST_FILES_CODE,
    RELEASE_BLUETOOTH_CODE,
    REMOVE_JOURNAL_CODE,
    RESET_CODE,
    WRITE_FILES_CODE,
    compute_check,
    encode_command,
    guard_code,
)
from .genesis import GenesisRecord, JournalAction, Membership, NoRecord
from .memory_limits import list_uncounted_protocols
from .ownership import (
    CONFIG_FILE,
    LEGACY_CA_FILE,
    MAX_STARTUP_FILE_BYTES,
    REQUIRED_CONFIG_KEYS,
    STARTUP_FILES,
    is_brownout_file,
    is_edited_copy,
    latest_backup_name,
    parse_board_config,
    unused_backup_name,
)
from .prompt import CTRL_D, START_TIMEOUT_S, BoardPrompt, UnresponsiveError
from .releases import name_interpreter
from .space import FILE_BLOCK_BYTES, required_free_bytes

# the platform whose boards are processes: it has no soft reset, and starts no frozen main.py
COMPUTER_PLATFORM = "unix"
ESP32_PLATFORM = "esp32"
FROZEN_PATH = ".frozen/brownout_node"  # the path under which a board reports its frozen firmware
DRAFT_PATH = "brownout_node.new"  # a file is written under this name and renamed once it is complete
MAX_SKIPPED_LINES = 100  # the most lines of unrelated output that may precede the program's report
MAX_REPORT_LINES = 2000  # the report has two for each file; this ends a board that prints without end
REPORT_LINE = re.compile(r"[cfhijlozvr] ")
BASE64_LINE = re.compile(r"[A-Za-z0-9+/=]*")
BLOCK_ANSWER, LINE_ANSWER = ".", "line"  # kinds of answers
WHOLE_PROGRAM = guard_code(LIST_FILES_CODE) + guard_code(WRITE_FILES_CODE + COMMAND_LOOP_CODE)


@dataclass(frozen=True)
class FlashTarget:
    """A board to flash. config: its config.json. no_prompt_advice: how to install MicroPython on it.

    is_freshly_reset: its chip was reset, and no program has run since.
    is_remote: it is plugged into another machine, and `port` only leads there.
    is_forced: flash it even if it lacks memory.
    is_recorder_optional: if it is a plain ESP32, it records its inputs only if it has room for that.
    is_for_project: `firmware` has the files of a user's project, and `config` only the passwords among them.
    """

    board: str
    port: str
    model: BoardModel
    firmware: Firmware
    config: Mapping[str, Any]
    no_prompt_advice: str = ""
    is_freshly_reset: bool = False
    is_remote: bool = False
    is_forced: bool = False
    is_recorder_optional: bool = False
    is_for_project: bool = False


def _pair_up(numbers: Sequence[int]) -> tuple[tuple[int, int], ...]:
    return tuple(zip(numbers[::2], numbers[1::2], strict=True))


class DamagedTransferError(UnresponsiveError):
    """Something has failed its check on the way to or from the board."""

    def __init__(self, board: str, subject: str) -> None:
        super().__init__(f"board {board}: {subject} arrived damaged", definite=False)


class HeapHeldError(UnresponsiveError):
    """The radio of an ESP32's last program may hold memory, so it cannot be measured. It has been told to restart."""


class HoldsProjectError(Exception):
    """A user's project has to be given back first (project_session.py). The board waits at its prompt."""


@dataclass
class FlashResult:
    """What was done to one board, or why flashing failed."""

    board: str
    written: list[str] = field(default_factory=list)
    removed: list[str] = field(default_factory=list)
    kept: dict[str, str] = field(default_factory=dict)  # the owner's files that were moved aside: old name -> new name
    given_back: list[str] = field(default_factory=list)
    set_aside: dict[str, str] = field(default_factory=dict)  # the same as `kept`, for files that came after a project
    left_changed: list[str] = field(default_factory=list)  # a project's files that the application has changed
    unchanged: int = 0
    sent_bytes: int = 0
    genesis: bool = False
    awaits_readmission: bool = False  # it came without a journal of its cluster, and may have voted in that before
    earlier_cluster: int | None = None  # the number in the config.json that it had
    version: str = ""  # the version that the interpreter reports
    frozen: str = ""  # the firmware that its image has frozen in
    hashes: dict[str, str] = field(default_factory=dict)  # path -> hash, as in the board's `file` events
    duration_s: float = 0.0
    error: str | None = None
    has_no_prompt: bool = False  # that is the error: it may run other firmware than MicroPython
    line_numbers: bool = True  # False if they were left out of the modules, because the board is short of memory
    may_run_out_of_memory: bool = False  # it has less than its worst case needs, and was flashed by --force
    limits: dict[str, int] = field(default_factory=dict)  # the keys of config.json that fit the firmware to its memory
    spare_bytes: int | None = None  # the heap that is left in the worst case; negative if it lacks that much
    uncounted_protocols: list[str] = field(default_factory=list)  # those whose own state is not in that worst case


@dataclass
class FlashSession:
    """One attempt on one board. stop: set on Ctrl-C. step: (current activity, files done, files in total)."""

    prompt: BoardPrompt
    target: FlashTarget
    result: FlashResult
    stop: Event = field(default_factory=Event)
    step: tuple[str, int, int] = ("interrupting it", 0, 0)

    def __post_init__(self) -> None:
        self.heap = BoardHeap(0, 32)
        self._board_files: dict[str, tuple[int, str]] = {}
        self._rom_bytes = 0  # the size of the board's ROMFS, or 0 if it cannot be used
        self._rom_files: dict[str, tuple[int, str]] = {}  # path -> (size, hash), like _board_files
        self._backup_names: set[str] = set()  # the backup names of the owner's files
        self._has_project = False
        self._content_cache: dict[str, bytes] = {}
        self._write_errno = 0  # the errno of the first write that failed
        self._has_write_code = False  # whether the board has received WRITE_FILES_CODE
        self._pending_answers: deque[tuple[int, str, FirmwareFile | None]] = deque()  # (size, kind of answer, file)
        self._pending_bytes = 0

    def survey_board(self, reset: bool) -> None:
        """Finds out which cluster the board belongs to, and changes nothing."""
        self._start_flash_program()
        self._read_board_report()
        self._find_membership()
        self._end_flash_program(reset)
        self.result.version = ""  # an old release is named when the board is flashed

    def flash_board(
        self,
        genesis: str,
        reset: bool,
        estimate_heap_kib: HeapEstimator | None = None,
        record: GenesisRecord | None = None,
    ) -> None:
        record = record or NoRecord()
        is_esp32 = self.target.model.platform == ESP32_PLATFORM
        if estimate_heap_kib is not None and is_esp32 and not self.target.is_freshly_reset:
            self._restart_for_measuring()
        self._start_flash_program("" if self.target.config.get(KEEPS_BLUETOOTH_KEY) else RELEASE_BLUETOOTH_CODE)
        self._read_board_report()
        self._require_no_project()
        rom_modules = self._rom_modules()
        self.heap = replace(self.heap, uses_romfs=bool(rom_modules))
        if estimate_heap_kib is not None:
            self._fit_firmware_to_heap(estimate_heap_kib, reset, is_new_cluster=genesis == "always")
        required_files = self._required_files()
        if rom_modules:
            required_files = tuple(file for file in required_files if not file.path.endswith(".mpy"))
        config_file = build_config_file(self.target.config)
        required_paths = {file.path for file in required_files} | {CONFIG_FILE}
        stale_paths = sorted(set(self._board_files) - required_paths)
        missing_files = [file for file in (*required_files, config_file) if not self._board_has_file(file)]
        self._require_enough_space(stale_paths, missing_files, reset)
        journal_action = JournalAction.GENESIS if genesis == "always" else JournalAction.KEEP
        if genesis == "first":
            membership = Membership.MEMBER if self._board_has_file(config_file) else self._find_membership()
            journal_action = record.choose_journal_action(self.target.board, membership)
        for path in stale_paths:
            self._remove_or_back_up(path)
        written_rom_paths = self._write_romfs(rom_modules)
        self.result.unchanged = len(required_files) + 1 - len(missing_files) + len(rom_modules) - len(written_rom_paths)
        self.step = ("writing files", 0, len(missing_files))
        for file in missing_files:
            if file.path not in STARTUP_FILES:
                self._send_file(file)
                self.result.written.append(file.path)
        self._wait_for_writes()
        if journal_action is not JournalAction.KEEP:
            self._format_journal(journal_action, reset)
        for file in missing_files:  # config.json is the last, and the firmware does not run without it
            if file.path in STARTUP_FILES:
                self._send_file(file, DRAFT_PATH)
                self._wait_for_writes()
                if file is config_file:
                    record.note_configuring(self.target.board, journal_action)
                self._install_draft(file.path)
                self.result.written.append(file.path)
        self._read_pending_answers()
        record.note_flashed(self.target.board)
        self._end_flash_program(reset)
        self.result.written += written_rom_paths
        self.result.hashes |= {file.path: file.sha256[:16] for file in (*required_files, *rom_modules)}

    def restore_board(self) -> None:
        """Removes Brownout's files, and restores the owner's files to their original names."""
        self._start_flash_program()
        self._read_board_report()
        self._require_no_project()
        self._remove_firmware()
        self._end_flash_program(reset=True)

    def _require_no_project(self) -> None:
        if self._has_project:
            self._end_flash_program(reset=False)
            raise HoldsProjectError

    def _remove_firmware(self) -> None:
        for path in STARTUP_FILES:
            backup_name = latest_backup_name(path, self._backup_names, self._read_file)
            if backup_name is not None and (path not in self._board_files or self._is_brownout_file(path)):
                self._send_command(encode_command(f"m {backup_name} {path}"))
                self._board_files.pop(path, None)
                self.result.given_back.append(path)
        for path in sorted(self._board_files):
            if self._is_brownout_file(path):
                self._remove_or_back_up(path)
        self.result.removed += self._rom_files
        self._write_romfs(())
        self._remove_journal()

    # The program on the board.

    def _enter_raw_prompt(self) -> None:
        """A chip that cannot mount its files gives a prompt too, but nothing can be written to it."""
        self.prompt.enter_raw_repl()
        if self.prompt.output_before_prompt.trouble is Trouble.DAMAGED_FILES:
            raise UnresponsiveError(f"board {self.target.board} cannot store a file", self.prompt.output_before_prompt)

    def _restart_for_measuring(self) -> None:
        """Resets an ESP32, and raises HeapHeldError. A soft reset would free only Python's memory."""
        self._enter_raw_prompt()
        self.prompt.exec_raw_no_follow(RESET_CODE)
        self.prompt.in_raw_repl = False
        self.prompt.wait_for_reset()  # an earlier Ctrl-C would cancel it
        raise HeapHeldError(f"board {self.target.board} was reset, to measure its memory")

    def _start_flash_program(self, esp32_code: str = "") -> None:
        """Frees the heap that the previous program used, and starts the flash program.

        esp32_code: what an ESP32 runs before it reports its memory.
        """
        model, prompt = self.target.model, self.prompt
        if model.name == VIRTUAL_MODEL:
            prompt.enter_raw_repl()
            if prompt.run_line(HEAP_LIMIT_LINE) == b"0":  # it imitates an ESP32, whose console has no flow control
                model = with_uart_window(model)
                self.target = replace(self.target, model=model)
        if model.platform != COMPUTER_PLATFORM:
            self._enter_raw_prompt()
            # immediately, because the interrupted program no longer feeds its watchdog
            prompt.exec_raw(DISABLE_WATCHDOG_CODE)
            prompt.soft_reset_board()
            preamble = DISABLE_WATCHDOG_CODE + (ENABLE_RADIO_CODE if "wifi" in self.target.config else "")
            prompt.start_program(preamble + (esp32_code if model.platform == ESP32_PLATFORM else "") + WHOLE_PROGRAM)
        elif model.window_bytes > len(LIST_FILES_CODE + COMMAND_LOOP_CODE):
            prompt.interrupt_and_start_program(LIST_FILES_CODE + COMMAND_LOOP_CODE, preamble=FREE_HEAP_CODE)
            return
        else:
            if not prompt.in_raw_repl:
                prompt.enter_raw_repl()
            prompt.start_program(FREE_HEAP_CODE + esp32_code + WHOLE_PROGRAM)
        self._has_write_code = True

    def _end_flash_program(self, reset: bool) -> None:
        """Ends the flash program, and either restarts the board or leaves it at its prompt."""
        self._read_pending_answers()
        self.prompt.in_raw_repl = not reset
        self._send_within_window(encode_command("b" if reset else "x"), LINE_ANSWER)
        # A board with native USB may disconnect before it has sent its last answer.
        with contextlib.suppress(*((OSError, TransportError) if reset else ())):
            try:
                self._read_pending_answers()
            except TransportError:
                if not reset:
                    raise
                self._repeat_restart()

    def _repeat_restart(self) -> None:
        """The command may have been lost. If only a part of it was, the program takes the rest from here, and fails."""
        port = self.prompt.serial
        port.write(encode_command("b") * 2)
        if port.fill_until(lambda: CTRL_D in port.buffer, START_TIMEOUT_S):
            raise DamagedTransferError(self.target.board, "a command")

    def _read_board_report(self) -> None:
        """Reads the program's report of what is on the board, skipping output from the interrupted firmware."""
        self.step = ("reading its files", 0, 0)
        skipped_count = 0
        while (line := self.prompt.read_line()) != "a":
            skipped_count += 1
            if skipped_count > MAX_SKIPPED_LINES:
                raise self._unexpected_answer_error(line)
        release: list[str] = []
        imitated_release: list[str] = []
        for line in self._read_checked_lines():
            tokens = line.split(" ")
            if tokens[0] == "f" and len(tokens) >= 4:
                path, length, digest = line[2:].rsplit(" ", 2)
                if path.startswith(romfs.MOUNT_POINT):
                    self._rom_files[path] = (int(length), digest)
                elif digest == "-" and not path.endswith("/"):
                    self._backup_names.add(path)
                else:
                    self._board_files[path] = (int(length), digest)
            elif tokens[0] == "h" and len(tokens) >= 3:
                heap_bytes, word_bits, *region_sizes = map(int, tokens[1:])
                self.heap = BoardHeap(heap_bytes, word_bits, _pair_up(region_sizes))
            elif tokens[0] == "j":
                self._has_project = True
            elif tokens[0] == "l":
                regions = _pair_up([int(token) for token in tokens[1:]])
                self.heap = replace(self.heap, released_regions=tuple(region for region in regions if region[0]))
            elif tokens[0] == "i":
                imitated_release = tokens[1:]
            elif tokens[0] == "o" and len(tokens) == 2:
                self._rom_bytes = int(tokens[1])
            elif tokens[0] == "z" and len(tokens) == 3:
                self.result.frozen = f"{tokens[1]}+{tokens[2]}"
            elif tokens[0] == "v":
                release = tokens[1:]
            elif tokens[0] == "r":
                self.result.version = name_interpreter(line[2:], release)
                self.heap = replace(self.heap, release=tuple(map(int, (imitated_release or release)[:2])))
                if LEGACY_CA_FILE in self._board_files and not self._is_named_by_config(LEGACY_CA_FILE):
                    del self._board_files[LEGACY_CA_FILE]  # it is the owner's
                return
            else:
                break
        raise self._unexpected_answer_error(line)

    def _read_checked_lines(self) -> list[str]:
        """Returns the report's lines. With one of them lost, a file of the owner's could be overwritten."""
        lines = []
        for _ in range(MAX_REPORT_LINES):
            line = self.prompt.read_line()
            if line and not REPORT_LINE.match(line):
                break
            if line:
                lines.append(line)
            if line.startswith("r "):
                if lines[0] != "c " + compute_check("\n".join(lines[1:]) + "\n"):
                    raise DamagedTransferError(self.target.board, "the list of its files")
                return lines[1:]
        raise self._unexpected_answer_error(line)

    def _unexpected_answer_error(self, answer: str) -> UnresponsiveError:
        """Returns the error for an unexpected answer, which can mean that the board has restarted."""
        return UnresponsiveError(f"board {self.target.board}: unexpected answer {answer[:80]!r}", definite=False)

    # The files that the board should have.

    @property
    def _is_firmware_frozen(self) -> bool:
        """True if the image has the target firmware frozen in."""
        return bool(self.result.frozen) and self.result.frozen == self.target.firmware.release

    def _required_files(self) -> tuple[FirmwareFile, ...]:
        """Returns the files that the board must have. Firmware in files overrides a different frozen release."""
        firmware = self.target.firmware
        files = firmware.files
        if self._is_firmware_frozen:
            self.result.hashes[FROZEN_PATH] = firmware.release.rpartition("+")[2]
            files = (*firmware.files_with_frozen_image, *(file for file in files if file.path in ENTRY_FILES))
        if self.result.frozen and self.target.model.platform != COMPUTER_PLATFORM:
            return tuple(file for file in files if file.path not in ENTRY_FILES)  # a frozen main.py overrides the file
        return files

    def _rom_modules(self) -> tuple[FirmwareFile, ...]:
        """Returns the modules to run from ROMFS: none if they do not fit, or if frozen modules would hide them."""
        build_unstripped = self.target.firmware.build_unstripped
        if not self._rom_bytes or self.result.frozen or build_unstripped is None:
            return ()
        files = [file for file in build_unstripped().files if file.path.endswith(".mpy")]
        modules = tuple(replace(file, path=romfs.MOUNT_POINT + file.path) for file in files)
        return modules if len(romfs.build_romfs_image(modules)) <= self._rom_bytes else ()

    def _write_romfs(self, modules: Sequence[FirmwareFile]) -> list[str]:
        """Writes these modules to ROMFS, unless it already holds exactly them. Returns the paths written."""
        content = {file.path: (len(file.data), file.sha256) for file in modules}
        if content == self._rom_files:
            return []
        self.step = ("filling ROMFS", 0, 1)
        data = romfs.build_romfs_image(modules) if modules else b""
        if modules:
            self._send_file(FirmwareFile(DRAFT_PATH, data, hashlib.sha256(data).hexdigest()))
            self._wait_for_writes()
        self._send_command(encode_command(f"p {len(romfs.FILL_ROMFS_CODE)}") + romfs.FILL_ROMFS_CODE.encode())
        self._read_pending_answers()
        self.prompt.serial.write(encode_command(f"o {len(data)} {DRAFT_PATH}"))
        if (answer := self.prompt.read_line(slow=True)) not in ("ok", "worn"):
            raise self._unexpected_answer_error(answer)
        self._send_command(encode_command(f"d {DRAFT_PATH}"))
        if answer == "worn":
            self._end_flash_program(reset=False)  # no restart, because the board has no modules to run
            raise RigError(f"board {self.target.board}: ROMFS failed verification; is its flash worn?")
        self._rom_files = content
        return list(content)

    def _fit_firmware_to_heap(self, estimate_heap_kib: HeapEstimator, reset: bool, *, is_new_cluster: bool) -> None:
        """Refuses a board with too little memory. For one that has only just enough, lowers the firmware's needs."""
        config = self.target.config
        try:
            fit = fit_firmware(
                self.target.board,
                self.heap,
                self.target.firmware,
                config,
                estimate_heap_kib,
                frozen_release=self.result.frozen,
                has_machine_code=bool(self.target.model.architecture),
                is_new_cluster=is_new_cluster,
                is_forced=self.target.is_forced,
                is_recorder_optional=self.target.is_recorder_optional,
            )
        except RigError:
            self._end_flash_program(reset)  # the board keeps its old firmware
            raise
        code_fit, worst_case_fit = fit
        self.result.may_run_out_of_memory = fit.lacks_memory
        if not code_fit.has_line_numbers:
            self.target = replace(self.target, firmware=self.target.firmware.without_line_numbers())
            self.result.line_numbers = False
        self.target = replace(self.target, config={**config, **worst_case_fit.limits})
        self.result.limits = dict(worst_case_fit.limits)
        self.result.spare_bytes = worst_case_fit.spare_bytes
        self.result.uncounted_protocols = list_uncounted_protocols(config)

    def _require_enough_space(self, stale_paths: Sequence[str], files: Sequence[FirmwareFile], reset: bool) -> None:
        """Refuses an update that would not fit, because unlike a first flash it cannot be undone."""
        if not self._has_modules() or all(file.path == CONFIG_FILE for file in files):
            return
        old_sizes = {path: size for path, (size, _digest) in self._board_files.items()}
        removed_paths = [path for path in stale_paths if path not in STARTUP_FILES]
        needed_bytes = required_free_bytes(old_sizes, removed_paths, {file.path: len(file.data) for file in files})
        # It is asked again before it is refused, since a digit may have been lost.
        if self._ask_for_free_bytes() < needed_bytes and self._ask_for_free_bytes() < needed_bytes:
            usage = self._describe_disk_usage(needed_bytes)
            self._end_flash_program(reset)
            raise RigError(f"{self.target.board}: {usage}; its previous files are unchanged")

    def _ask_for_free_bytes(self) -> int:
        self._ensure_write_code()
        self._read_pending_answers()
        self.prompt.serial.write(encode_command("s"))
        answer, _, free_bytes = self.prompt.read_line(slow=True).partition(" ")
        if answer != "ok" or not free_bytes.isdigit():
            raise self._unexpected_answer_error(answer)
        return int(free_bytes)

    def _format_journal(self, action: JournalAction, reset: bool) -> None:
        """Empties the journal. If the board has no place for one, undoes this session's writes and raises RigError."""
        self._ensure_write_code()
        self._read_pending_answers()
        self.step = ("making its journal", 0, 0)
        config = self.target.config
        has_genesis = action is JournalAction.GENESIS
        self.prompt.serial.write(encode_command(f"g {config['cluster']} {config['board']}" if has_genesis else "g"))
        answer, _, reason = self.prompt.read_line(slow=True).partition(" ")
        if answer == "no":
            self._undo_writes()
            if self._has_brownout_config():
                self._remove_or_back_up(CONFIG_FILE)
            self._end_flash_program(reset)
            raise RigError(f"board {self.target.board} cannot store a journal, so it was not flashed: {reason}")
        if answer != "ok":
            raise self._unexpected_answer_error(answer)
        self.result.genesis = has_genesis
        self.result.awaits_readmission = not has_genesis

    def _board_has_file(self, file: FirmwareFile) -> bool:
        return self._board_files.get(file.path) == (len(file.data), file.sha256)

    def _find_membership(self) -> Membership:
        old_config = self._read_config(CONFIG_FILE)
        if isinstance(old_config.get("cluster"), int):
            self.result.earlier_cluster = old_config["cluster"]
        if self._has_target_identity(old_config):
            return Membership.MEMBER
        # The draft of config.json is gone as soon as the board has that file.
        if self._has_target_identity(self._read_config(DRAFT_PATH)):
            return Membership.UNFINISHED
        return Membership.STRANGER

    def _read_config(self, path: str) -> dict[str, Any]:
        """Returns nothing unless the file is a configuration of Brownout's, edited or not."""
        if path not in self._board_files or self._board_files[path][0] > MAX_STARTUP_FILE_BYTES:
            return {}
        config = parse_board_config(self._read_file(path))
        return config if config.keys() >= REQUIRED_CONFIG_KEYS else {}

    def _has_target_identity(self, config: Mapping[str, Any]) -> bool:
        return bool(config) and all(config[key] == self.target.config[key] for key in ("cluster", "board"))

    # File ownership.

    def _is_brownout_file(self, path: str) -> bool:
        size, _digest = self._board_files[path]
        if path not in STARTUP_FILES:
            return True
        if not size:  # an earlier release could leave that after a power cut, but only once it had made a backup
            return any(name.startswith(f"{path}.before") for name in self._backup_names)
        return size <= MAX_STARTUP_FILE_BYTES and is_brownout_file(path, self._read_file(path))

    def _is_named_by_config(self, path: str) -> bool:
        return self._has_brownout_config() and f'"{path}"'.encode() in self._read_file(CONFIG_FILE)

    def _has_brownout_config(self) -> bool:
        return CONFIG_FILE in self._board_files and self._is_brownout_file(CONFIG_FILE)

    def _has_modules(self) -> bool:
        return any(path.startswith("brownout_node/") for path in self._board_files)

    def _read_file(self, path: str) -> bytes:
        if path not in self._content_cache:
            data = self._receive_file(path)
            if path in self._board_files and self._board_files[path][1] != hashlib.sha256(data).hexdigest():
                raise DamagedTransferError(self.target.board, path)
            self._content_cache[path] = data
        return self._content_cache[path]

    def _receive_file(self, path: str) -> bytes:
        self._ensure_write_code()
        self._read_pending_answers()
        self.prompt.serial.write(encode_command(f"t {path}"))
        lines: list[str] = []
        while (line := self.prompt.read_line()) != "ok":
            if not BASE64_LINE.fullmatch(line) or len(lines) > MAX_REPORT_LINES:
                raise self._unexpected_answer_error(line)
            lines.append(line)
        try:
            return b"".join(map(a2b_base64, lines))
        except ValueError:
            raise self._unexpected_answer_error(lines[-1]) from None

    def _remove_or_back_up(self, path: str) -> None:
        """Deletes a file if it is Brownout's, and otherwise moves it to a backup name."""
        if self._is_brownout_file(path):
            self._send_command(encode_command(f"d {path}"))
            self.result.removed.append(path)
            return
        data = self._read_file(path) if self._board_files[path][0] <= MAX_STARTUP_FILE_BYTES else b""
        has_firmware = self._was_flashed_before() or bool(self._rom_files or self.result.frozen)
        backup_name = unused_backup_name(
            path, self._backup_names, is_edited=is_edited_copy(path, data, has_firmware=has_firmware)
        )
        self._send_command(encode_command(f"m {path} {backup_name}"))
        self._backup_names.add(backup_name)
        self.result.kept[path] = backup_name

    # Writing.

    def _send_file(self, file: FirmwareFile, path: str = "") -> None:
        """Writes one file. path: where to write it, if not at its own path."""
        self._abort_if_failed_or_stopped()
        self._ensure_write_code()
        block_bytes = self.target.model.block_bytes // 3 * 3
        blocks = [
            b64encode(file.data[offset : offset + block_bytes]) for offset in range(0, len(file.data), block_bytes)
        ]
        command = encode_command(f"w {len(file.data)} {block_bytes} {path or file.path}")
        for index, encoded in enumerate(blocks):
            self._send_within_window(encoded if index else command + encoded, BLOCK_ANSWER)
        self._send_within_window(b"" if blocks else command, LINE_ANSWER, file)

    def _install_draft(self, path: str) -> None:
        """Makes the draft a startup file, and moves aside any file of the owner's that has the same name."""
        if path in self._board_files and not self._is_brownout_file(path):
            self._remove_or_back_up(path)
        self._send_command(encode_command(f"m {DRAFT_PATH} {path}"))

    def _wait_for_writes(self) -> None:
        """Waits until everything that was sent has been written."""
        self._read_pending_answers()
        self._abort_if_failed_or_stopped()

    def _abort_if_failed_or_stopped(self) -> None:
        """Called between files. Raises RigError after a failed write or Ctrl-C, and undoes a first flash."""
        if not self._write_errno and not self.stop.is_set():
            return
        self._read_pending_answers()
        board, write_errno, self._write_errno = self.target.board, self._write_errno, 0
        reason = board_state = "it has part of the new firmware: flash it again"
        if not self._was_flashed_before():
            self._undo_writes()
            reason = board_state = "its previous files are unchanged"
        if write_errno == errno.ENOSPC:
            block_count = sum(len(file.data) // FILE_BLOCK_BYTES + 1 for file in self._required_files())
            reason = f"{self._describe_disk_usage(block_count * FILE_BLOCK_BYTES)}; {board_state}"
        elif write_errno:
            reason = (
                f"a file cannot be written ({errno.errorcode.get(write_errno, write_errno)});"
                f" is its flash worn? {board_state}"
            )
        self._end_flash_program(reset=True)
        raise RigError(f"{board}: {reason}", definite=False)

    def _undo_writes(self) -> None:
        """Undoes this session's writes."""
        for path in (*self.result.written, DRAFT_PATH):
            self._send_command(encode_command(f"d {path}"))
        for path, backup_name in self.result.kept.items():
            self._send_command(encode_command(f"m {backup_name} {path}"))
        if not self._was_flashed_before():
            self._write_romfs(())
            self._remove_journal()
        self.result.written.clear()
        self.result.kept.clear()

    def _was_flashed_before(self) -> bool:
        """True if the board already had Brownout's firmware before this session, and so may have made promises."""
        return self._has_brownout_config() or self._has_modules()

    def _remove_journal(self) -> None:
        self._send_command(encode_command(f"p {len(REMOVE_JOURNAL_CODE)}") + REMOVE_JOURNAL_CODE.encode())

    def _describe_disk_usage(self, needed_bytes: int) -> str:
        """Describes how full the file system is, and names the owner's largest file or folder."""
        self._send_command(encode_command(f"p {len(DISK_USAGE_CODE)}") + DISK_USAGE_CODE.encode())
        self._read_pending_answers()
        self.prompt.serial.write(encode_command("u"))
        _ok, free_kib, total_kib, largest_kib, largest_name = self.prompt.read_line().split(" ", 4)
        return (
            f"its file system is full ({free_kib} of {total_kib} KiB free, {needed_bytes // 1024} needed);"
            f" {largest_name} has {largest_kib} KiB"
        )

    def _send_command(self, command: bytes) -> None:
        """Sends a command, preceded by WRITE_FILES_CODE if the board does not have that yet."""
        self._ensure_write_code()
        self._send_within_window(command, LINE_ANSWER)

    def _ensure_write_code(self) -> None:
        """Sends WRITE_FILES_CODE, unless the board already has it."""
        if not self._has_write_code:
            self._has_write_code = True
            self._send_within_window(
                encode_command(f"p {len(WRITE_FILES_CODE)}") + WRITE_FILES_CODE.encode(), LINE_ANSWER
            )

    def _read_pending_answers(self) -> None:
        while self._pending_answers:
            self._read_next_answer()

    def _send_within_window(self, data: bytes, answer_kind: str, file: FirmwareFile | None = None) -> None:
        """Sends as soon as the board's window has room. The answer is read later."""
        while self._pending_answers and self._pending_bytes + len(data) > self.target.model.window_bytes:
            self._read_next_answer()
        if data:
            self.prompt.serial.write(data)
        self._pending_answers.append((len(data), answer_kind, file))
        self._pending_bytes += len(data)
        self.result.sent_bytes += len(data)

    def _read_next_answer(self) -> None:
        """Reads the answer to the oldest pending command. For a file, verifies its size and hash."""
        sent_bytes, answer_kind, file = self._pending_answers.popleft()
        self._pending_bytes -= sent_bytes
        if answer_kind == BLOCK_ANSWER:
            self.prompt.expect_character(BLOCK_ANSWER)
            return
        line = self.prompt.read_line()
        tokens = line.split(" ")
        if file is not None and tokens[0] == "no" and tokens[-1].isdigit():
            self._write_errno = self._write_errno or int(tokens[-1])
        elif tokens[0] != "ok" or (file is None and tokens != ["ok"]):
            raise self._unexpected_answer_error(line)
        elif file is not None and tokens != ["ok", str(len(file.data)), file.sha256]:
            # A flash that cannot keep the bytes fails the write itself, since LittleFS reads back what it programs.
            raise DamagedTransferError(self.target.board, file.path)
        elif file is not None:
            activity, done_file_count, total_file_count = self.step
            self.step = (activity, done_file_count + 1, total_file_count)
