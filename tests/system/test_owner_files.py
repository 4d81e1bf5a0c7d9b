"""What a board's owner had on it: kept while ours is there, whatever happens meanwhile, and given back."""

from __future__ import annotations

import contextlib
import dataclasses
import threading
from collections.abc import Iterator

import pytest
from brownout.errors import RigError
from brownout.hardware.flashing.build import Firmware, build_firmware
from brownout.hardware.flashing.flash import flash_boards, restore_boards
from brownout.hardware.flashing.prompt import BoardPrompt
from brownout.hardware.flashing.session import FlashResult, FlashSession, FlashTarget, build_config_file
from brownout.hardware.transport.cable import open_port
from brownout.labs.desk.ports import identify_ports
from flash_helpers import MODEL, exec_on_board, flash_single_board, make_flash_target
from mqtt_helpers import wait_until
from owner_board import OWNER_FILES, OwnerBoard
from thoroughness import quick_or_long

pytestmark = [pytest.mark.rest, pytest.mark.system]


@pytest.fixture(scope="module")
def board(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OwnerBoard]:
    owner_board = OwnerBoard(tmp_path_factory.mktemp("lab"))
    yield owner_board
    owner_board.lab.close()


@pytest.fixture(scope="module")
def firmware() -> Firmware:
    return build_firmware(MODEL)


def test_owner_files_are_saved_and_restored(board: OwnerBoard, firmware: Firmware) -> None:
    board.load_files(OWNER_FILES)
    first_flash = flash_single_board(make_flash_target(board.lab, firmware))
    assert first_flash.kept == {name: f"{name}.before" for name in ("boot.py", "main.py", "config.json")}
    for tick_ms in (40, 60):
        assert flash_single_board(make_flash_target(board.lab, firmware, tick_ms=tick_ms)).kept == {}
    # ours, and somebody's work on it
    exec_on_board(board.lab, "with open('main.py', 'a') as file: file.write('print(1)')")
    assert flash_single_board(make_flash_target(board.lab, firmware)).kept == {"main.py": "main.py.before-ours"}
    exec_on_board(board.lab, "with open('main.py', 'w') as file: file.write('print(2)')")
    assert flash_single_board(make_flash_target(board.lab, firmware)).kept == {"main.py": "main.py.before2"}
    files = board.files
    assert {name: files[f"{name}.before"] for name in first_flash.kept} == {
        name: OWNER_FILES[name] for name in first_flash.kept
    }

    (result,) = restore_boards([make_flash_target(board.lab, firmware)])
    assert (result.error, result.given_back) == (None, ["boot.py", "main.py", "config.json"])
    files = board.files
    assert files.pop("main.py") == b"print(2)"  # what was there last
    assert files.pop("main.py.before-ours").endswith(b"print(1)")
    assert files.pop("main.py.before") == OWNER_FILES["main.py"]
    assert files == {name: data for name, data in OWNER_FILES.items() if name != "main.py"}


def test_files_that_resemble_ours_are_given_back(board: OwnerBoard, firmware: Firmware) -> None:
    owner_files = {
        "main.py": b"# unlike brownout_node, this is a thermostat\n",
        "boot.py": b"import brownout_node\n",
        "config.json": b'{"cluster": 1, "board": 1, "bed": "mine", "roster": []}',
        "failed_starts.txt": b"the boiler, twice\n",
        "broker_ca.der": b"my broker",
    }
    board.load_files(owner_files)
    for tick_ms in (40, 60):
        flash_single_board(make_flash_target(board.lab, firmware, tick_ms=tick_ms))
    assert {name: board.files[name] for name in ("failed_starts.txt", "broker_ca.der")}.items() <= owner_files.items()
    assert restore_boards([make_flash_target(board.lab, firmware)])[0].error is None
    assert board.files == owner_files


def test_give_back_after_an_earlier_release(board: OwnerBoard, firmware: Firmware) -> None:
    target = make_flash_target(board.lab, firmware, mqtt={"tls": {"ca": "broker_ca.der"}})
    owner_program = b"# not brownout_node\n"
    config = build_config_file(target.config).data
    board.load_files({"main.py.before-ours": owner_program, "config.json": config, "broker_ca.der": b"ours"})
    assert restore_boards([target])[0].given_back == ["main.py"]
    assert board.files == {"main.py": owner_program}


def test_update_of_a_full_board_is_whole_or_absent(board: OwnerBoard, firmware: Firmware) -> None:
    board.load_files({})
    small_firmware = build_firmware(MODEL, protocols=["gossip"])
    flash_single_board(make_flash_target(board.lab, small_firmware), reset=False)
    free_blocks = int(exec_on_board(board.lab, "import os; print(os.statvfs('/')[3])"))
    errors = []
    for spare_blocks in range(2, 40, quick_or_long(5, 1)):
        fill = (
            f"with open('full', 'w') as file:\n for _ in range({free_blocks - spare_blocks}): file.write(bytes(4088))"
        )
        exec_on_board(board.lab, f"open('full', 'w').close()\n{fill}")
        (result,) = flash_boards([make_flash_target(board.lab, firmware)], reset=False)
        if result.error is None:
            break
        errors.append(result.error)
        unchanged = flash_single_board(make_flash_target(board.lab, small_firmware), reset=False)
        assert (unchanged.written, unchanged.removed) == ([], []), result.error
    assert result.error is None
    assert errors
    assert all("is full" in error and error.endswith("its previous files are unchanged") for error in errors)


def test_give_back_leaves_blank_board_empty(board: OwnerBoard, firmware: Firmware) -> None:
    board.load_files({})
    flash_single_board(make_flash_target(board.lab, firmware))
    (result,) = restore_boards([make_flash_target(board.lab, firmware)])
    assert (result.error, result.given_back) == (None, [])
    assert board.files == {}


@pytest.mark.long
def test_power_cut_during_flash_loses_no_files(board: OwnerBoard, firmware: Firmware) -> None:
    flash_target = dataclasses.replace(
        make_flash_target(board.lab, firmware), model=dataclasses.replace(MODEL, boots_within_s=0.0)
    )
    board.load_files(OWNER_FILES)
    writes_before = board.write_count
    flash_single_board(flash_target, reset=False)
    total_writes = board.write_count - writes_before
    for remaining_writes in range(0, 40, quick_or_long(13, 2)):  # the owner's files are moved at the very end
        board.load_files(OWNER_FILES)
        board.lab.labctl_json("power", "cut-mid-write", "b1", str(total_writes - remaining_writes), "100")
        flash_boards([flash_target], reset=False)
        assert board.lab.labctl_json("power", "state", "b1")["b1"]["cut"] is not None, remaining_writes
        assert set(OWNER_FILES.values()) <= set(board.files.values()), remaining_writes
        flash_single_board(flash_target)
        (result,) = restore_boards([flash_target])
        assert result.error is None
        assert board.files == OWNER_FILES, remaining_writes


class CountdownCancelFlag:
    """What the user's Ctrl-C sets, after so many files."""

    def __init__(self, file_count: int) -> None:
        self._remaining_files = file_count

    def is_set(self) -> bool:
        self._remaining_files -= 1
        return self._remaining_files < 0


def interrupted_flash_error(flash_target: FlashTarget, file_count: int) -> str:
    """What is said where the user wants no more after so many files."""
    with BoardPrompt("b1", flash_target.port, enter=False) as prompt, pytest.raises(RigError) as caught:
        FlashSession(prompt, flash_target, FlashResult("b1"), CountdownCancelFlag(file_count)).flash_board(
            "first", reset=True
        )
    return str(caught.value)


@pytest.mark.parametrize("file_count", [0, 5, 36])
def test_interrupted_flash_reports_files_unchanged(board: OwnerBoard, firmware: Firmware, file_count: int) -> None:
    board.load_files(OWNER_FILES)
    assert (
        interrupted_flash_error(make_flash_target(board.lab, firmware), file_count)
        == "b1: its previous files are unchanged"
    )
    assert board.files == OWNER_FILES


def test_interrupted_update_asks_for_reflash(board: OwnerBoard, firmware: Firmware) -> None:
    board.load_files(OWNER_FILES)
    flash_single_board(make_flash_target(board.lab, firmware))
    update_target = make_flash_target(board.lab, build_firmware(MODEL, protocols=["gossip"]), tick_ms=60)
    assert interrupted_flash_error(update_target, 1) == "b1: it has part of the new firmware: flash it again"
    result = flash_single_board(update_target)
    assert result.written
    assert not result.genesis


def test_identified_board_resumes_its_program(board: OwnerBoard) -> None:
    board.load_files({"main.py": b"import time\nwhile True:\n    print('thermostat')\n    time.sleep(0.05)\n"})
    port = board.lab.serial_port("b1")
    assert [answer.model for answer in identify_ports([port])] == ["virtual"]
    with contextlib.closing(open_port(port, MODEL.baud_rate)) as connection:
        wait_until(lambda: b"thermostat" in connection.read(1000), "its program runs again")


# It begins as programs do, with something that takes a moment.
IGNORES_CTRL_C_PROGRAM = b"""
import time
time.sleep(0.5)
while True:
    try:
        while True:
            time.sleep(0.05)
            print("temperature 21.5")
    except KeyboardInterrupt:
        print("no exit")
"""


def test_program_ignoring_ctrl_c_is_caught_at_boot(board: OwnerBoard, firmware: Firmware) -> None:
    board.load_files({"main.py": IGNORES_CTRL_C_PROGRAM})
    with contextlib.closing(open_port(board.lab.serial_port("b1"), MODEL.baud_rate)) as port:
        wait_until(lambda: b"temperature" in port.read(1000), "its program runs")
    messages: list[str] = []
    result = flash_single_board(
        make_flash_target(board.lab, firmware),
        rescue=lambda name: board.lab.labctl_json("reset", name),
        progress=lambda message, done, total: messages.append(message),
    )
    assert result.kept == {"main.py": "main.py.before"}
    # Which of its two lines the program has printed last depends on the moment.
    expected = [f"a program on b1 ignores Ctrl-C ('{line}'): restarting it" for line in ("temperature 21.5", "no exit")]
    assert any(text in " ".join(messages) for text in expected)


@pytest.mark.long
def test_flash_survives_board_restart(board: OwnerBoard, firmware: Firmware) -> None:
    board.load_files(OWNER_FILES)
    writes_before = board.write_count
    restarts = []

    def restart_mid_flash() -> None:
        wait_until(lambda: board.write_count > writes_before + 20, "it is flashed")
        board.lab.labctl_json("reset", "b1")
        restarts.append("b1")

    thread = threading.Thread(target=restart_mid_flash)
    thread.start()
    slow_model = dataclasses.replace(MODEL, block_bytes=96, window_bytes=200)
    result = flash_single_board(dataclasses.replace(make_flash_target(board.lab, firmware), model=slow_model))
    thread.join()
    assert restarts
    assert result.kept.keys() == {"boot.py", "main.py", "config.json"}
    assert board.files["config.json"] == build_config_file(make_flash_target(board.lab, firmware).config).data


def test_folders_with_names_like_ours_are_left_alone(board, firmware):
    files = {f"{folder}/notes.py": b"mine" for folder in ("brownout_node_backup", "brownout_node.old", "journal2")}
    board.load_files({**files, "brownout_node_own/stale.py": b"ours"})
    flash_single_board(make_flash_target(board.lab, firmware))
    assert files.items() <= board.files.items()
    restore_boards([make_flash_target(board.lab, firmware)])
    assert board.files == files
