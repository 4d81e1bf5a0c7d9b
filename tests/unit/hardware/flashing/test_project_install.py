"""A project comes onto a board and leaves it, whatever the step at which the power fails.

The board is a dictionary here. tests/system/test_project_on_boards.py cuts the writes of a real LittleFS.
"""

from contextlib import suppress
from posixpath import basename, dirname
from random import Random

import pytest
from brownout.hardware.flashing.project_install import FOLDER, Installer, ProjectKeeper, ProjectRefusedError
from brownout.hardware.flashing.project_record import AFTER_FOLDER, BEFORE_FOLDER, RECORD_FILE, digest_of, list_parents
from drawn_projects import as_project, draw_edit, draw_files
from thoroughness import quick_or_long

OWNER = {"main.py": b"thermostat", "boot.py": b"wifi", "config.json": b"{}", "lib/pump.mpy": b"M"}
PROJECT = {"main.py": b"pump", "pump.py": b"code", "config.json": b"defaults"}


class PowerCutError(Exception):
    pass


class Board:
    """Implements BoardFiles. steps_left: the changes after which its power fails."""

    def __init__(self, files, free_bytes=10**6):
        self.files, self.free_bytes, self.steps_left, self.step_count = dict(files), free_bytes, None, 0
        self.folders = {parent for path in files for parent in list_parents(path)}

    def _step(self):
        if self.steps_left is not None and self.step_count >= self.steps_left:
            raise PowerCutError
        self.step_count += 1

    def list_folder(self, folder):
        sizes = {path: len(data) for path, data in self.files.items()} | dict.fromkeys(self.folders, FOLDER)
        return {basename(path): size for path, size in sizes.items() if dirname(path) == folder}

    def digest(self, path):
        return digest_of(self.files[path])

    def read(self, path):
        return self.files[path]

    def count_free_bytes(self):
        return self.free_bytes

    def write(self, files):
        for path, data in files.items():
            for parent in reversed(list_parents(path)):
                self.make_folder(parent)
            assert path not in self.folders
            self._step()
            self.files.setdefault(path, b"")  # LittleFS makes the file at once, and fills it when it is closed
            self._step()
            self.files[path] = data

    def move(self, path, new_path):
        self._step()
        assert dirname(new_path) in {"", *self.folders} and new_path not in self.folders
        assert path in self.files or path in self.folders

        def rename(old):
            return new_path + old[len(path) :] if old == path or old.startswith(f"{path}/") else old

        self.files.pop(new_path, None)
        self.files = {rename(old): data for old, data in self.files.items()}
        self.folders = set(map(rename, self.folders))

    def remove(self, path):
        if path in self.files:
            self._step()
            del self.files[path]
        self.remove_folder_if_empty(dirname(path))

    def make_folder(self, folder):
        assert folder not in self.files
        if folder not in self.folders:
            self._step()
            self.folders.add(folder)

    def remove_folder_if_empty(self, folder):
        while folder in self.folders and not self.list_folder(folder):
            self._step()
            self.folders.remove(folder)
            folder = dirname(folder)

    def select(self, folder=None):
        """The files in one of Brownout's folders, or else all that a program sees."""
        if folder:
            prefix = f"{folder}/"
            return {path.removeprefix(prefix): data for path, data in self.files.items() if path.startswith(prefix)}
        return {path: data for path, data in self.files.items() if not path.startswith("brownout_")}


def install(board, project, *, drops_data=False):
    keeper = ProjectKeeper(board)
    keeper.install(keeper.prepare(project, drops_data=drops_data, firmware_sizes={}))
    return keeper.changes


def installed_board(**fields):
    board = Board(OWNER)
    install(board, as_project(PROJECT, **fields))
    return board


@pytest.mark.parametrize("seed", range(quick_or_long(4, 40)))
def test_owners_files_come_back_after_cuts_at_any_steps(seed):
    for number in range(100):
        random = Random(f"{seed} {number}")
        owner_files, files, written_by_others = draw_files(random), draw_files(random), set()
        board = Board(owner_files)
        for _ in range(random.randint(1, 8)):
            board.steps_left = board.step_count + random.choice((random.randrange(12), random.randrange(70)))
            with suppress(PowerCutError):
                if random.random() < 0.3:
                    ProjectKeeper(board).give_back()
                else:
                    files = draw_edit(random, files)
                    changes = install(board, as_project(files, random.choice(("pump", "pump", "other"))))
                    kept_data = {path: data for path, data in board.select().items() if data in written_by_others}
                    assert board.select() == {**files, **kept_data}
                    assert kept_data.keys() & files.keys() == set(changes.left_changed)
                    assert not any(path.endswith((".py", ".mpy")) for path in kept_data)

            # The owner's program must not start while some of its data is away.
            if RECORD_FILE not in board.files and {"main.py", "main.mpy"} & board.files.keys():
                assert {path for path in owner_files if not path.startswith("main.")} <= board.files.keys()

            # The application writes a file, or somebody copies one to the board.
            path = random.choice(("config.json", "log.csv", "main.py", "state"))
            if RECORD_FILE in board.files and random.random() < 0.5:
                written_by_others.discard(board.files.get(path))
                board.files[path] = random.randbytes(8)
                written_by_others.add(board.files[path])

        board.steps_left = None
        ProjectKeeper(board).give_back()
        assert board.select() == owner_files, number
        assert set(board.select(AFTER_FOLDER).values()) == written_by_others, number
        assert board.folders - {AFTER_FOLDER} == Board(owner_files).folders, number
        assert len(board.files) == len(owner_files) + len(written_by_others), number


def test_an_edit_writes_only_what_has_changed_and_keeps_the_first_originals():
    board = installed_board()
    board.files |= {"config.json": b"tuned", "log.csv": b"1,2"}
    changes = install(board, as_project({"main.py": b"mended", "config.json": b"defaults"}))
    assert (changes.written, changes.removed, changes.left_changed) == (["main.py"], ["pump.py"], ["config.json"])
    assert board.select() == {"main.py": b"mended", "config.json": b"tuned", "log.csv": b"1,2"}
    assert board.select(BEFORE_FOLDER) == OWNER


def test_an_unchanged_project_is_not_written_again():
    board = installed_board()
    board.steps_left = board.step_count
    assert install(board, as_project(PROJECT)).unchanged == len(PROJECT)


def test_fresh_starts_do_not_fill_the_flash():
    board = installed_board()
    for number in range(3):
        board.write({"logs/today": b"%d" % number, "config.json": b"tuned %d" % number})
        assert ProjectKeeper(board).compare(as_project(PROJECT)).has_data
        install(board, as_project(PROJECT), drops_data=True)
        assert board.select() == PROJECT and "logs" not in board.folders
    assert board.select(AFTER_FOLDER) == {"logs-today": b"0", "config.json": b"tuned 0"}


@pytest.mark.parametrize(
    ("files", "installer", "differences"),
    [
        ({"config.json": b"tuned", "log.csv": b"1,2", "wifi.py": b"name = 1"}, Installer.THIS_PROJECT, []),
        ({"main.py": b"somebody's own"}, Installer.OWNER, ["main.py"]),
        ({"pump.py": b"edited on the board"}, Installer.OWNER, ["pump.py"]),
        ({"boot.py": b"import other"}, Installer.OWNER, ["boot.py"]),
        ({"pump/__init__.py": b"hides pump.py"}, Installer.OWNER, ["pump/__init__.py"]),
    ],
)
def test_the_applications_own_writes_are_no_difference_but_a_persons_code_is(files, installer, differences):
    board = installed_board()
    board.write(files)
    board.steps_left = board.step_count
    comparison = ProjectKeeper(board).compare(as_project(PROJECT, named_files={"wifi.py", "main.py"}))
    assert (comparison.installer, comparison.differences) == (installer, differences)


def test_another_role_of_the_campaign_counts_as_the_same_project():
    keeper, hub = ProjectKeeper(installed_board()), {"main.py": b"hub"}
    assert keeper.compare(as_project(hub, "hub", campaign_ids=["pump"])).installer is Installer.THIS_PROJECT
    assert keeper.compare(as_project(hub, "hub")).installer is Installer.OTHER_PROJECT


@pytest.mark.parametrize(
    ("files", "differences"),
    [
        ({"boot.py": b"# This file is executed on every boot\n\n", "config.json": b"mine"}, []),
        ({"boot.py": b"import other"}, ["boot.py"]),
        ({"pump.py": b"older"}, ["pump.py"]),
    ],
)
def test_a_copy_made_by_hand_is_compared_by_its_code(files, differences):
    comparison = ProjectKeeper(Board(PROJECT | files)).compare(as_project(PROJECT))
    assert (comparison.installer, comparison.differences) == (Installer.OWNER, differences)


def test_settings_that_the_project_lacks_are_the_boards_own_or_it_is_refused():
    project, board = as_project(PROJECT, lacking=["secrets.py"]), Board(OWNER)
    with pytest.raises(ProjectRefusedError, match=r"neither the project nor the board has secrets\.py"):
        install(board, project)
    assert board.step_count == 0
    board.files["secrets.py"] = b"mine"
    for _ in range(2):
        install(board, project)
        assert board.files["secrets.py"] == board.files[f"{BEFORE_FOLDER}/secrets.py"] == b"mine"
    assert ProjectKeeper(board).compare(project).differences == []


def test_a_damaged_record_deletes_nothing():
    board = installed_board()
    board.files[RECORD_FILE] = b"[1"
    assert ProjectKeeper(board).compare(as_project({"main.py": b"new"})).installer is Installer.OWNER
    ProjectKeeper(board).give_back()
    assert (board.select(), board.select(AFTER_FOLDER)) == (OWNER, PROJECT)
