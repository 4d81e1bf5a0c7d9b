"""Carries the steps of project_install.py to one board, through the flasher's program at its raw prompt.

Must not retry: flash.py does.
"""

from __future__ import annotations

import errno
from collections.abc import Mapping
from dataclasses import replace
from urllib.parse import quote

from ...config.rig.boards import SMALL_HEAP_PLATFORM, VIRTUAL_MODEL, load_board_model
from ...errors import RigError
from .build import FirmwareFile
from .flash_program import compute_check, encode_command
from .ownership import STARTUP_FILES
from .project_install import FOLDER, Comparison, Installer, ProjectKeeper, ProjectRefusedError
from .project_record import DIGEST_LENGTH, BoardProject, digest_of
from .session import COMPUTER_PLATFORM, DamagedTransferError, FlashSession

# Adds these commands. A path has %XX for each byte that a command cannot carry, in them and in the flasher's own.
#     l [FOLDER]    a line `SIZE HEX_NAME` for each entry, with -1 for a folder, and then `ok CHECK`
#     h PATH        a line `SIZE SHA256`, and then `ok CHECK`
#     k FOLDER      make that folder
PROJECT_CODE = r"""
from binascii import unhexlify
def _unquote(word):
    parts = word.encode().split(b"%")
    return (parts[0] + b"".join([unhexlify(part[:2]) + part[2:] for part in parts[1:]])).decode()
def _answer(lines):
    digest = sha256()
    for line in lines:
        digest.update(line.encode())
        _say(line + "\n")
    _say("ok %s\n" % hexlify(digest.digest()[:3]).decode())
def _entries(folder):
    try:
        if folder != "." and not os.stat(folder)[0] & 0x4000:  # FAT has no entry for its root
            return
    except OSError as error:
        if error.args[0] in (2, 20):  # it is not there
            return
        raise
    for entry in os.ilistdir(folder):
        size = -1 if entry[1] == 0x4000 else entry[3] if len(entry) > 3 else os.stat(folder + "/" + entry[0])[6]
        yield "%d %s" % (size, hexlify(entry[0].encode()).decode())
def _order_l(folder="."):
    _answer(_entries(folder))
def _order_h(path):
    _answer([_hash(path)])
def _order_k(folder):
    try:
        os.mkdir(folder)
    except OSError as error:
        if error.args[0] != 17:  # it is there
            raise
    _say("ok\n")
def _with_paths(order):
    return lambda *words: order(*map(_unquote, words))
for _name in "lhkwdmt":
    globals()["_order_" + _name] = _with_paths(globals()["_order_" + _name])
"""
PLATFORM_LINE = "import sys;print('virtual' if 'brownout_rom' in sys.modules else sys.platform)"
CHIP_PLATFORMS = ("esp32", "rp2")
FIRMWARE_FOLDERS = ("brownout_node", "brownout_node_own", "brownout_journal")
MAX_FOLDER_ENTRIES = 100_000  # this ends a board that prints without end
UNFINISHED = "your earlier files are safe; flash it again, or use --give-back"


class ProjectSession(FlashSession):
    """One attempt on one board. Implements BoardFiles."""

    def compare_project(self, projects: Mapping[str, BoardProject], comparisons: dict[str, Comparison]) -> None:
        """Adds the board to `comparisons`, unless its files cannot be read. Writes nothing, and restarts it."""
        if not self.target.model.name and not self._find_model():
            self.prompt.restart_program()
            return
        keeper = self._open()
        comparisons[self.target.board] = keeper.compare(projects[self.target.board])
        self._end_flash_program(reset=True)

    def install_project(
        self, projects: Mapping[str, BoardProject], *, is_for_run: bool = False, drops_data: bool = False
    ) -> None:
        """is_for_run: only a board that has this project already is written to, and it stays at its prompt."""
        board, project = self.target.board, projects[self.target.board]
        keeper = self._open()
        firmware_sizes = self._list_firmware_files(keeper)
        try:
            if self.result.frozen and self.target.model.platform != COMPUTER_PLATFORM:
                raise ProjectRefusedError("its image starts Brownout's firmware; write a stock MicroPython image first")
            if is_for_run and keeper.compare(project).installer is not Installer.THIS_PROJECT:
                raise ProjectRefusedError("somebody has just changed its files")
            installation = keeper.prepare(project, drops_data=drops_data, firmware_sizes=firmware_sizes)
        except ProjectRefusedError as error:
            self._end_flash_program(reset=True)
            raise RigError(f"{board}: {error}; nothing was written to it") from None
        if installation.is_first and (firmware_sizes or self._rom_files):
            self._remove_firmware()
            self.result.given_back.clear()
        try:
            keeper.install(installation)
            self._end_flash_program(reset=not is_for_run)
        finally:
            self._note_changes(keeper)

    def give_project_back(self) -> None:
        """Leaves the board at its prompt."""
        keeper = self._open()
        try:
            keeper.give_back()
            self._end_flash_program(reset=False)
        finally:
            self._note_changes(keeper)

    def _find_model(self) -> bool:
        """For a board without one in its rig file. Returns False if the flasher does not know such boards."""
        self._enter_raw_prompt()
        platform = self.prompt.run_line(PLATFORM_LINE).decode(errors="replace")
        if platform == VIRTUAL_MODEL:
            model = load_board_model(VIRTUAL_MODEL)
        elif platform in CHIP_PLATFORMS:
            model = replace(load_board_model(SMALL_HEAP_PLATFORM), platform=platform)  # it has the smallest window
        else:
            return False
        self.target = replace(self.target, model=model)
        return True

    def _open(self) -> ProjectKeeper:
        self._start_flash_program()
        self._read_board_report()
        self._send_command(encode_command(f"p {len(PROJECT_CODE)}") + PROJECT_CODE.encode())
        return ProjectKeeper(self)

    def _list_firmware_files(self, keeper: ProjectKeeper) -> dict[str, int]:
        """The sizes of all files of Brownout's firmware. A board with a project has none."""
        sizes = {path: size for path, size in keeper.list_tree(FIRMWARE_FOLDERS).items() if size != FOLDER}
        for path, (size, _digest) in self._board_files.items():
            if path not in STARTUP_FILES or (not self._has_project and self._is_brownout_file(path)):
                sizes[path] = size
        return sizes

    def _note_changes(self, keeper: ProjectKeeper) -> None:
        result, changes = self.result, keeper.changes
        result.written += changes.written
        result.removed += changes.removed
        result.given_back += changes.given_back
        result.kept |= changes.kept
        result.set_aside |= changes.set_aside
        result.left_changed, result.unchanged = changes.left_changed, changes.unchanged

    def _abort_if_failed_or_stopped(self) -> None:
        """Undoes nothing, since the record on the board says how far it has got."""
        if not self._write_errno and not self.stop.is_set():
            return
        self._read_pending_answers()
        reason = "it has only a part of the project"
        if self._write_errno == errno.ENOSPC:
            reason = "its file system is full"
        elif self._write_errno:
            name = errno.errorcode.get(self._write_errno, self._write_errno)
            reason = f"a file cannot be written ({name}), so its flash may be worn"
        self._end_flash_program(reset=True)
        raise RigError(f"{self.target.board}: {reason}; {UNFINISHED}", definite=False)

    # The board's files.

    def _ask(self, command: str) -> list[list[str]]:
        """Returns the two words of each line of the answer."""
        self._read_pending_answers()
        self.prompt.serial.write(encode_command(command))
        lines: list[str] = []
        while not (line := self.prompt.read_line()).startswith("ok "):
            if line.count(" ") != 1 or len(lines) > MAX_FOLDER_ENTRIES:
                raise self._unexpected_answer_error(line)
            lines.append(line)
        if line != f"ok {compute_check(''.join(lines))}":
            raise DamagedTransferError(self.target.board, "the list of its files")
        return [line.split(" ") for line in lines]

    def list_folder(self, folder: str) -> dict[str, int]:
        entries = self._ask(f"l {quote(folder)}".strip())
        return {bytes.fromhex(name).decode(): int(size) for size, name in entries}

    def digest(self, path: str) -> str:
        ((_size, sha256),) = self._ask(f"h {quote(path)}")
        return sha256[:DIGEST_LENGTH]

    def read(self, path: str) -> bytes:
        data = self._receive_file(quote(path))
        if digest_of(data) != self.digest(path):
            raise DamagedTransferError(self.target.board, path)
        return data

    def count_free_bytes(self) -> int:
        return max(self._ask_for_free_bytes(), self._ask_for_free_bytes())  # a digit may get lost

    def write(self, files: Mapping[str, bytes]) -> None:
        self.step = ("writing files", 0, len(files))
        for path, data in files.items():
            self._send_file(FirmwareFile.of(path, data), quote(path))
        self._wait_for_writes()

    def move(self, path: str, new_path: str) -> None:
        self._send_command(encode_command(f"m {quote(path)} {quote(new_path)}"))

    def remove(self, path: str) -> None:
        self._send_command(encode_command(f"d {quote(path)}"))

    def make_folder(self, folder: str) -> None:
        self._send_command(encode_command(f"k {quote(folder)}"))

    def remove_folder_if_empty(self, folder: str) -> None:
        self._send_command(encode_command(f"d {quote(folder)}/"))
