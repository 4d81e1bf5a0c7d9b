"""A user's project on a virtual board with a real LittleFS: installed, cut short, compared and given back."""

import dataclasses
import json
import socket
import subprocess
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from brownout.config.rig.boards import NO_MODEL
from brownout.errors import RigError
from brownout.hardware.flashing.build import Firmware, build_firmware
from brownout.hardware.flashing.flash import compare_projects, flash_boards, install_projects, restore_boards
from brownout.hardware.flashing.project_record import AFTER_FOLDER, BEFORE_FOLDER, RECORD_FILE
from brownout.hardware.flashing.session import FlashTarget
from brownout.history.checkpoint import CHECKPOINT
from brownout.history.runs import firmware_digests
from cli_runner import BROWNOUT_ARGV, run_brownout
from drawn_projects import as_project, draw_edit, draw_files
from fake_boards import FakeSerialBoard, arduino_firmware
from flash_helpers import MODEL, exec_on_board, make_flash_target
from mpremote.transport import TransportError
from mqtt_helpers import wait_until
from owner_board import OWNER_FILES, OwnerBoard

pytestmark = pytest.mark.system
PROJECT = {
    "main.py": b"import pump\n",
    "pump.py": b"import os\nos.chdir('lib')\n",
    "config.json": b"{}",
    "lib/a/b.py": b"",
}
CAMPAIGN = """
campaign = { name = "pump", duration_s = 1, boards = 1 }
[under_test]
program = "pump"
works = { line = "^pump" }
every_s = 2
files = { "settings.json" = '{"name": "{board}", "port": {port}}' }
"""
MAIN = "import time\nopen('state', 'w').close()\nwhile True:\n    print('pump 1')\n    time.sleep(0.2)\n"


@pytest.fixture(scope="module")
def board(tmp_path_factory):
    owner_board = OwnerBoard(tmp_path_factory.mktemp("lab"))
    yield owner_board
    owner_board.lab.close()


def make_target(board, model=MODEL):
    """A board whose port has gone is not waited for."""
    model = dataclasses.replace(model, boots_within_s=0.0)
    return FlashTarget("b1", board.lab.serial_port("b1"), model, Firmware((), ""), {}, is_for_project=True)


def install(board, files):
    return install_projects([make_target(board)], {"b1": as_project(files)})[0]


def firmware_target(board):
    return dataclasses.replace(make_flash_target(board.lab, build_firmware(MODEL)), model=make_target(board).model)


def give_back(board):
    return restore_boards([firmware_target(board)])[0]


def select_visible(files):
    return {path: data for path, data in files.items() if not path.startswith(("brownout_before", RECORD_FILE))}


@pytest.fixture
def single_attempt(monkeypatch):
    """A board that has lost its power stays off, so waiting for it only takes time."""
    monkeypatch.setattr("brownout.hardware.flashing.flash.MAX_ATTEMPTS", 1)
    monkeypatch.setattr("brownout.hardware.flashing.prompt.OPEN_TIMEOUT_S", 0.5)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", range(40))
def test_owners_files_come_back_after_power_cuts_inside_writes(board, seed, single_attempt):
    random = Random(seed)
    owner_files, files, cut_count = draw_files(random), draw_files(random), 0
    board.load_files(owner_files)
    steps = ["project", *random.choices(("project", "project", "give back", "firmware"), k=2), "give back"]
    if seed % 3 == 2:
        assert flash_boards([firmware_target(board)])[0].error is None
    for step in steps:
        files = draw_edit(random, files)
        act = {
            "project": lambda files=files: install(board, files),
            "give back": lambda: give_back(board),
            "firmware": lambda: flash_boards([firmware_target(board)])[0],
        }[step]

        # The step is made once to count its writes, and then again from the same flash, with a cut in one of them.
        image, writes_before = board.read_image(), board.write_count
        assert act().error is None
        write_count = board.write_count - writes_before
        if step == "project":
            assert select_visible(board.files) == files
        if write_count and (step == steps[-1] or random.random() < 0.8):
            board.load_image(image)
            operation, byte = random.randint(1, write_count), random.randrange(256)
            board.lab.labctl_json("power", "cut-mid-write", "b1", str(operation), str(byte))
            act()
            cut_count += not board.lab.labctl_json("power", "state", "b1")["b1"]["on"]
            board.lab.labctl_json("power", "on", "b1")
    assert give_back(board).error is None
    assert board.files == owner_files
    assert cut_count


def test_file_that_a_torn_move_hides_is_seen(board):
    board.load_files({"a.txt": b"", "www/b.txt": b"", "main.py": b"# mine"})
    board.lab.labctl_json("power", "cut-mid-write", "b1", "2", "0")
    with pytest.raises((RigError, OSError, TransportError)):
        exec_on_board(board.lab, "import os; os.rename('a.txt', 'www/a.txt')")
    assert board.files.keys() == {"www/a.txt", "www/b.txt"}  # LittleFS has this flaw
    comparisons = compare_projects([make_target(board)], {"b1": as_project({"main.py": b"# mine"})})
    assert comparisons["b1"].differences == []


def test_our_firmware_and_a_project_follow_each_other(board):
    owner_files = OWNER_FILES | {"boot.py": b""}
    board.load_files(owner_files)
    for _ in range(2):
        assert flash_boards([firmware_target(board)])[0].genesis
        assert board.files["main.py.before"] == owner_files["main.py"] and RECORD_FILE not in board.files
        assert install(board, PROJECT).error is None
        files = board.files
        assert files.pop(RECORD_FILE)
        assert files == PROJECT | {f"{BEFORE_FOLDER}/{path}": data for path, data in owner_files.items()}
    for _ in range(2):
        assert give_back(board).error is None
        assert board.files == owner_files


def test_project_that_does_not_fit_leaves_the_flash_as_it_was(board):
    board.load_files(OWNER_FILES | {"log.csv": bytes(900_000)})
    writes_before = board.write_count
    error = install(board, PROJECT | {"sound.wav": bytes(200_000)}).error
    assert "does not fit" in error and "sound.wav" in error
    assert board.write_count == writes_before


@pytest.mark.long
def test_board_whose_flash_the_application_has_filled_is_given_back(board):
    board.load_files(OWNER_FILES)
    assert install(board, {"main.py": b"pass"}).error is None
    fill = "try:\n while 1:\n  with open('log.csv', 'ab') as file: file.write(bytes(4000))\nexcept OSError: 0"
    exec_on_board(board.lab, fill)
    assert give_back(board).error is None
    files = board.files
    assert len(files.pop(f"{AFTER_FOLDER}/log.csv")) > 900_000
    assert files == OWNER_FILES


@pytest.mark.long
def test_board_without_a_model_is_compared_and_runs_on(board):
    board.load_files(PROJECT | {"pump.py": b"print('older')"})
    comparisons = compare_projects([make_target(board, NO_MODEL)], {"b1": as_project(PROJECT)})
    assert comparisons["b1"].differences == ["pump.py"]


def test_a_run_updates_only_what_flash_has_installed(board, tmp_path):
    (tmp_path / "pump").mkdir()
    (tmp_path / "pump" / "main.py").write_text(MAIN)
    (tmp_path / "pump.toml").write_text(CAMPAIGN)
    board.lab.write_rig(tmp_path / "lab.toml")

    def brownout(*words, code):
        return run_brownout(*words, "--rig", "lab.toml", code=code, folder=tmp_path)

    def assert_run_is_refused():
        files = board.files
        assert "brownout flash --campaign pump.toml --rig " in brownout("run", "pump.toml", code=4).stderr
        assert board.files == files

    board.load_files(OWNER_FILES)
    assert_run_is_refused()
    brownout("flash", "--campaign", "pump.toml", code=0)
    assert json.loads(board.files["settings.json"]) == {"name": "b1", "port": board.lab.broker_address("b1")[1]}

    (tmp_path / "pump" / "main.py").write_text(MAIN.replace("pump 1", "pump 2"))
    assert "b1: updating main.py" in brownout("run", "pump.toml", code=None).stderr
    (log,) = (path for path in tmp_path.glob("runs/*/serial/b1.log") if "pump 2" in path.read_text())
    assert json.loads((log.parents[1] / "manifest.json").read_text())["program_on_boards"] == {"b1": "updated"}

    exec_on_board(board.lab, "with open('main.py', 'w') as file: file.write('# mine')")
    assert_run_is_refused()
    brownout("flash", "--give-back", code=0)
    assert board.files == OWNER_FILES | {f"{AFTER_FOLDER}/state": b"", f"{AFTER_FOLDER}/main.py": b"# mine"}


def write_local_rig(folder, port, keys):
    rig = (
        f'[rig]\nname = "desk"\nrung = "bench"\n[broker]\nhost = "127.0.0.1"\n[[board]]\nname = "b1"\nport = "{port}"\n'
    )
    (folder / "rig.toml").write_text(rig + keys)
    (folder / "pump").mkdir()
    (folder / "pump" / "main.py").write_text(MAIN)
    (folder / "pump" / "table.csv").write_text("1,2")


@pytest.mark.long
def test_local_rig_gets_the_project_and_a_resume_refuses_an_edit(board, tmp_path):
    board.load_files(OWNER_FILES)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    write_local_rig(tmp_path, board.lab.serial_port("b1"), f'model = "virtual"\nmqtt_port = {port}\n')
    (tmp_path / "pump.toml").write_text(CAMPAIGN.replace("duration_s = 1", "duration_s = 20"))
    run_brownout("flash", "--campaign", "pump.toml", code=0, folder=tmp_path)
    assert json.loads(board.files["settings.json"]) == {"name": "b1", "port": port}

    words = ["run", "pump.toml", "--rig", "rig.toml", "--seed", "1", "--resume"]
    with subprocess.Popen([*BROWNOUT_ARGV, *words], cwd=tmp_path, stderr=subprocess.DEVNULL) as host:
        wait_until(lambda: [*tmp_path.glob(f"runs/*/**/{Path(CHECKPOINT).name}")], "the run can be resumed")
        host.kill()
    (tmp_path / "pump" / "table.csv").write_text("3,4")
    assert "table.csv has changed" in run_brownout(*words, code=2, folder=tmp_path).stderr
    (tmp_path / "pump" / "table.csv").write_text("1,2")
    assert "resuming" in run_brownout(*words, folder=tmp_path).stderr
    (manifest,) = tmp_path.glob("runs/*-pump-1/manifest.json")
    assert json.loads(manifest.read_text())["finished"]


@pytest.mark.long
def test_board_with_other_firmware_is_tested_as_it_is(tmp_path):
    with closing(FakeSerialBoard(tmp_path, 1, arduino_firmware)) as fake_board:
        write_local_rig(tmp_path, fake_board.port, 'mesh = "serial"\n')
        (tmp_path / "pump.toml").write_text(CAMPAIGN.replace("^pump", "^measured"))
        result = run_brownout("run", "pump.toml", "--rig", "rig.toml", folder=tmp_path)
    assert "b1: no MicroPython prompt" in result.stderr
    (manifest,) = (json.loads(path.read_text()) for path in tmp_path.glob("runs/*Z-*/manifest.json"))
    assert manifest["finished"] and not firmware_digests(manifest)
