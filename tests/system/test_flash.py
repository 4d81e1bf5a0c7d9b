"""Flashing real virtual boards through their serial ports: what is written, skipped, verified and refused."""

from __future__ import annotations

import dataclasses
import shutil
import time
from collections.abc import Iterator, Sequence
from hashlib import sha256
from pathlib import Path

import fake_frozen_image
import pytest
from brownout.errors import RigError
from brownout.hardware.flashing import next_release
from brownout.hardware.flashing.build import Firmware, FirmwareFile, build_firmware
from brownout.hardware.flashing.flash import flash_boards, raise_if_flash_failed
from brownout.hardware.flashing.flash_program import FREE_HEAP_CODE
from brownout.hardware.flashing.prompt import BoardPrompt
from brownout.hardware.flashing.session import build_config_file
from brownout_node.core import schema
from flash_helpers import BOARDS, MODEL, exec_on_board, flash_single_board, make_flash_target
from mqtt_helpers import wait_until
from virtual_lab_helpers import LabUnderTest, start_lab

pytestmark = [pytest.mark.rest, pytest.mark.system]

FIRMWARE_DIR = Path(__file__).resolve().parents[2] / "firmware"
# Boards do without the names of numbers.
READ_JOURNAL_SCRIPT = f"""
from brownout_node import ports
from brownout_node.core import codec
from brownout_node.storage.journal import Journal
journal = Journal(ports.load().flash_region())
journal.open()
genesis = journal.get({schema.JOURNAL_GENESIS})
print(journal.condition, genesis and codec.unpack("uu", genesis))
"""


@pytest.fixture(scope="module")
def firmware() -> Firmware:
    return build_firmware(MODEL, unstripped=True)  # `exec_on_board` looks for modules' names


@pytest.fixture(scope="module")
def shared_lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[LabUnderTest, dict[Path, bytes]]]:
    """A lab, and what is on its boards' flash at first."""
    with start_lab(tmp_path_factory.mktemp("lab"), *BOARDS) as running_lab:
        yield running_lab, {image: image.read_bytes() for image in (running_lab.directory / "flash").glob("*.bin")}


@pytest.fixture
def lab(shared_lab: tuple[LabUnderTest, dict[Path, bytes]]) -> LabUnderTest:
    """Its boards have just got power, and nobody has flashed them."""
    running_lab, images = shared_lab
    running_lab.labctl_json("power", "off", "all")
    for image, data in images.items():
        image.write_bytes(data)
    running_lab.labctl_json("power", "on", "all")
    return running_lab


def test_first_flash_writes_everything_and_boots(lab: LabUnderTest, firmware: Firmware) -> None:
    progress_calls: list[tuple[str, int, int]] = []
    results = flash_boards(
        [make_flash_target(lab, firmware, board) for board in BOARDS],
        progress=lambda *args: progress_calls.append(args),
    )
    raise_if_flash_failed(results)
    assert [result.board for result in results] == list(BOARDS)
    assert all(len(result.written) == len(firmware.files) + 1 and result.genesis for result in results)
    assert progress_calls[0] == ("flashing", 0, 3)
    assert progress_calls[-1] == ("flashing", 3, 3)

    def are_all_connected() -> bool:
        boards = lab.labctl_json("status")["state"]["boards"]
        return all(boards[board]["connected"] for board in BOARDS)

    wait_until(are_all_connected, "the firmware runs and has found the broker")

    # Depending on where the interrupt meets it, the event loop may still hold all of the firmware.
    exec_on_board(lab, FREE_HEAP_CODE)
    assert exec_on_board(lab, READ_JOURNAL_SCRIPT) == "0 (7, 1)"


def test_reflash_of_running_board_sends_nothing(lab: LabUnderTest, firmware: Firmware) -> None:
    flash_single_board(make_flash_target(lab, firmware))
    for _ in range(3):
        wait_until(lambda: lab.labctl_json("status")["state"]["boards"]["b1"]["connected"], "the firmware runs")
        result = flash_single_board(
            make_flash_target(lab, firmware), rescue=lambda board: lab.labctl_json("reset", board)
        )
        assert (result.written, result.removed, result.genesis) == ([], [], False)
        assert result.unchanged == len(firmware.files) + 1
        assert result.sent_bytes < 100


NOISY_LOOP_SCRIPT = """
import sys
class Loop:  # says something when the flasher clears it away
    core = None
    def get_event_loop(self):
        return self
    def set_exception_handler(self, handler):
        self.core = self
    def new_event_loop(self):
        print("Traceback (most recent call last):\\nf x 1 y\\nr none")
sys.modules["asyncio"] = Loop()
"""


def test_stray_output_is_not_parsed_as_reply(lab: LabUnderTest, firmware: Firmware) -> None:
    flash_single_board(make_flash_target(lab, firmware), reset=False)
    exec_on_board(lab, NOISY_LOOP_SCRIPT)
    result = flash_single_board(make_flash_target(lab, firmware), reset=False)
    assert (result.written, result.removed, result.unchanged) == ([], [], len(firmware.files) + 1)


def test_flash_writes_changed_and_removes_stale_files(lab: LabUnderTest, firmware: Firmware) -> None:
    flash_single_board(make_flash_target(lab, firmware), reset=False)
    exec_on_board(
        lab,
        "with open('brownout_node/core/vote.mpy', 'r+b') as file: file.write(b'X')\n"
        "open('brownout_node/core/vote.py', 'w').close()\n"
        "open('brownout_node.failed', 'w').close()\n"
        "open('mine.txt', 'w').close()",
    )
    result = flash_single_board(make_flash_target(lab, firmware, tick_ms=40), reset=False)
    assert result.written == ["brownout_node/core/vote.mpy", "config.json"]
    assert result.removed == ["brownout_node.failed", "brownout_node/core/vote.py"]
    assert not result.genesis
    assert "mine.txt" in exec_on_board(lab, "import os; print(os.listdir())")


def test_genesis_is_written_only_for_new_cluster(lab: LabUnderTest, firmware: Firmware) -> None:
    assert flash_single_board(make_flash_target(lab, firmware), reset=False).genesis
    assert not flash_single_board(make_flash_target(lab, firmware, tick_ms=40), reset=False).genesis
    assert flash_single_board(make_flash_target(lab, firmware, cluster=8), reset=False).genesis
    assert exec_on_board(lab, READ_JOURNAL_SCRIPT) == "0 (8, 1)"
    exec_on_board(
        lab,
        "from brownout_rom import flash\nfor block in range(flash.journal.ioctl(4, 0)): flash.journal.ioctl(6, block)",
    )
    assert not flash_single_board(make_flash_target(lab, firmware, cluster=8), reset=False).genesis
    # a wiped board stays a learner until somebody asks otherwise
    assert exec_on_board(lab, READ_JOURNAL_SCRIPT) == "1 None"
    # Reset: what the board was asked so far has filled its heap.
    assert flash_single_board(make_flash_target(lab, firmware, cluster=8), genesis="always").genesis
    assert not flash_single_board(make_flash_target(lab, firmware, cluster=9), reset=False, genesis="never").genesis
    assert exec_on_board(lab, READ_JOURNAL_SCRIPT) == "0 (8, 1)"


def test_flash_uses_small_blocks_without_flow_control(lab: LabUnderTest, firmware: Firmware) -> None:
    small_block_model = dataclasses.replace(MODEL, block_bytes=96, window_bytes=200)
    storage_firmware = Firmware(tuple(file for file in firmware.files if "storage" in file.path), firmware.compiler)
    flash_target = dataclasses.replace(make_flash_target(lab, storage_firmware), model=small_block_model)
    result = flash_single_board(flash_target, reset=False, genesis="never")
    assert len(result.written) == len(storage_firmware.files) + 1
    assert flash_single_board(flash_target, reset=False, genesis="never").unchanged == len(storage_firmware.files) + 1


def test_files_of_boundary_sizes_are_written(lab: LabUnderTest) -> None:
    files = [
        FirmwareFile(f"brownout_node/f{size}.bin", data, sha256(data).hexdigest())
        for size, data in (
            (size, bytes(offset * 7 & 255 for offset in range(size))) for size in (0, 1, 2, 3, 3071, 3072, 3073)
        )
    ]
    result = flash_single_board(make_flash_target(lab, Firmware(tuple(files), "")), genesis="never", reset=False)
    assert len(result.written) == len(files) + 1


@pytest.mark.long
def test_hung_board_is_reset_and_retried(lab: LabUnderTest, firmware: Firmware) -> None:
    with BoardPrompt("b1", lab.serial_port("b1")) as prompt:
        hang_script = "import time\nwhile True:\n try:\n  while True: time.sleep(1)\n except KeyboardInterrupt: pass"
        prompt.exec_raw_no_follow(hang_script)
        prompt.in_raw_repl = False
    rescued: list[str] = []

    def rescue(board: str) -> None:
        rescued.append(board)
        lab.labctl_json("reset", board)

    assert flash_single_board(make_flash_target(lab, firmware), rescue=rescue).error is None
    assert rescued == ["b1"]


HOLD_HEAP_SCRIPT = """
import asyncio
class Firmware:
    pass
firmware = Firmware()
firmware.held = []
async def work(firmware):
    asyncio.get_event_loop().set_exception_handler(lambda loop, context, firmware=firmware: None)
    await asyncio.sleep(0)
    raise KeyboardInterrupt
async def run(firmware):
    asyncio.create_task(work(firmware))
    while True:
        await asyncio.sleep(1)
try:
    asyncio.run(run(firmware))
except KeyboardInterrupt:
    pass
holes = []
for size, held in ((1000, firmware.held), (100, holes)):
    try:
        while True:
            held.append(bytearray(size))
    except MemoryError:
        pass
del firmware.held[-{kib}:]
firmware.held.append(holes)
del firmware, work, run, Firmware, holes, held
"""


def test_flash_frees_heap_of_interrupted_firmware(lab: LabUnderTest, firmware: Firmware) -> None:
    """As firmware of earlier releases leaves a board: the event loop holds all but a few KB."""
    for tick_ms in (50, 51):
        exec_on_board(lab, HOLD_HEAP_SCRIPT.format(kib=4))
        assert int(exec_on_board(lab, "import gc; print(gc.mem_free())")) < 24_000
        assert flash_single_board(
            make_flash_target(lab, firmware, tick_ms=tick_ms), reset=False, genesis="always"
        ).genesis


def test_out_of_memory_board_is_reset_and_flashed(lab: LabUnderTest, firmware: Firmware) -> None:
    exec_on_board(lab, HOLD_HEAP_SCRIPT.format(kib=1))
    assert flash_single_board(
        make_flash_target(lab, firmware), rescue=lambda board: lab.labctl_json("reset", board)
    ).genesis


def test_board_left_in_raw_repl_is_recovered(lab: LabUnderTest, firmware: Firmware) -> None:
    """By a host that died there, or whose last word was lost: that prompt answers no interrupt."""
    for operation in (
        lambda: exec_on_board(lab, "print(1)"),
        lambda: flash_single_board(make_flash_target(lab, firmware), reset=False).written,
    ):
        with BoardPrompt("b1", lab.serial_port("b1")) as prompt:
            prompt.in_raw_repl = False  # so nothing leaves it
        assert operation()


def test_busy_port_causes_no_reset(lab: LabUnderTest, firmware: Firmware) -> None:
    with BoardPrompt("b1", lab.serial_port("b1")):
        (result,) = flash_boards(
            [make_flash_target(lab, firmware)], rescue=lambda board: pytest.fail(f"{board} was reset")
        )
    assert "is in use by another program" in str(result.error)


def fake_required_heap_kib(protocols: Sequence[str], *, frozen: bool, boards: int) -> int:
    """50 KiB, 20 more for each protocol, 10 for each board and 40 for `byzantine`; half if it is frozen in."""
    return (50 + 20 * len(protocols) + 10 * boards + 40 * ("byzantine" in protocols)) // (2 if frozen else 1)


def test_small_heap_is_rejected_before_writing(lab: LabUnderTest, firmware: Firmware) -> None:
    assert flash_single_board(make_flash_target(lab, firmware), need_kib=fake_required_heap_kib, reset=False).written
    flash_target = make_flash_target(lab, firmware, protocols=["gossip", "vote", "membership", "byzantine"])
    (result,) = flash_boards(
        [flash_target], need_kib=fake_required_heap_kib, rescue=lambda board: pytest.fail(f"{board} was reset")
    )
    assert result.written == []
    assert str(result.error) == (
        "board b1 has a heap of 221 KiB, and gossip, vote, membership, byzantine need 286 KiB on 3 boards, from files; "
        "try an image with this firmware frozen in, which needs 143 KiB (docs/reference/images.md), "
        "fewer protocols or another board; --force flashes it all the same"
    )
    assert (
        flash_single_board(make_flash_target(lab, firmware), need_kib=fake_required_heap_kib).unchanged
        == len(firmware.files) + 1
    )


def test_board_without_journal_space_is_not_flashed(lab: LabUnderTest, tmp_path: Path) -> None:
    folder = tmp_path / "firmware"
    shutil.copytree(FIRMWARE_DIR, folder, ignore=shutil.ignore_patterns("__pycache__"))
    port_module = folder / "brownout_node/ports/unix.py"
    head, method, rest = port_module.read_text().partition("    def flash_region(self):\n")
    port_module.write_text(f"{head}{method}        raise OSError('no partition, and the file system is full')\n{rest}")
    flash_target = make_flash_target(lab, build_firmware(MODEL, folder))
    (result,) = flash_boards([flash_target], rescue=lambda board: pytest.fail(f"{board} was reset"), reset=False)
    assert str(result.error) == (
        "board b1 cannot store a journal, so it was not flashed: no partition, and the file system is full"
    )
    assert exec_on_board(lab, "import os; print(os.listdir())") == "[]"


CUSTOM_PROTOCOL_SOURCE = """
from . import codec, schema
from .register import Register

class Mine(Register):
    pass

PROTOCOL = Mine
"""


def install_fake_frozen_firmware(lab: LabUnderTest, source: Path | None = None) -> None:
    """Puts a firmware on b1's default import path. Like a frozen one, it is still found after a restart."""
    files = fake_frozen_image.frozen_image_files(source, "lib")
    flash_single_board(make_flash_target(lab, Firmware(files, "")), genesis="never", reset=False)
    exec_on_board(lab, "import os; os.remove('config.json')")


def test_matching_frozen_firmware_gets_only_custom_files(lab: LabUnderTest, firmware: Firmware) -> None:
    flash_single_board(make_flash_target(lab, firmware), reset=False)
    install_fake_frozen_firmware(lab)
    custom_firmware = build_firmware(
        MODEL, custom_protocols={"mine.py": CUSTOM_PROTOCOL_SOURCE}, protocols=["gossip", "vote", "mine"]
    )
    result = flash_single_board(
        make_flash_target(lab, custom_firmware, protocols=["gossip", "vote", "mine"]), reset=False
    )
    assert result.frozen == custom_firmware.release
    assert result.written == ["brownout_node_own/mine.mpy", "boot.py", "main.py", "config.json"]
    assert result.genesis
    assert "brownout_node'" not in exec_on_board(lab, "print(os.listdir())"), (
        "a folder of that name hides what is frozen"
    )
    program = (
        "main = open('main.py').read().replace('\\nmain()\\n', '')\n"
        "exec(main)\ntake_own(['vote', 'mine'])\n"
        "mine = __import__('brownout_node.core.mine', None, None, ('PROTOCOL',))\n"
        "from brownout_node.core import register\n"
        "print(issubclass(mine.PROTOCOL, register.Register), register.__file__)"
    )
    assert exec_on_board(lab, program) == "True /lib/brownout_node/core/register.mpy"
    second_result = flash_single_board(
        make_flash_target(lab, custom_firmware, protocols=["gossip", "vote", "mine"]), reset=False
    )
    assert (second_result.written, second_result.removed, second_result.unchanged) == ([], [], 4)


def test_different_frozen_firmware_is_shadowed_or_reported(
    lab: LabUnderTest, firmware: Firmware, tmp_path: Path
) -> None:
    next_release_dir = next_release.write_next_release(tmp_path / "next")
    install_fake_frozen_firmware(lab, next_release_dir)
    result = flash_single_board(make_flash_target(lab, firmware), reset=False, need_kib=fake_required_heap_kib)
    assert result.frozen and result.frozen != firmware.release
    assert set(result.written) == {"config.json", *firmware.hashes}
    assert exec_on_board(lab, "import brownout_node; print(brownout_node.__file__)") == "brownout_node/__init__.mpy"
    flash_target = make_flash_target(lab, firmware, protocols=["gossip", "vote", "membership", "byzantine"])
    (result,) = flash_boards([flash_target], need_kib=fake_required_heap_kib, reset=False)
    assert f"its image has firmware {result.frozen} frozen in, and this is {firmware.release}" in str(result.error)


def test_failures_are_collected_by_board(lab: LabUnderTest, firmware: Firmware) -> None:
    good_target = make_flash_target(lab, firmware)
    missing_target = dataclasses.replace(make_flash_target(lab, firmware, "b2"), port="/dev/serial/by-id/none")
    with BoardPrompt("b3", lab.serial_port("b3")):
        results = flash_boards([good_target, missing_target, make_flash_target(lab, firmware, "b3")])
    assert results[0].error is None
    assert "b2" in str(results[1].error) and "does not exist; is the board plugged in" in str(results[1].error)
    assert "b3" in str(results[2].error) and "is in use by another program" in str(results[2].error)
    with pytest.raises(RigError, match=r"b2.*; .*b3"):
        raise_if_flash_failed(results)


def test_full_file_system_is_reported(lab: LabUnderTest) -> None:
    # quicker than by its port
    exec_on_board(lab, "f = open('full', 'w')\nfor _ in range(200): f.write(bytes(4096))\nf.close()")
    data = bytes(300_000)
    file = FirmwareFile("brownout_node/big.bin", data, sha256(data).hexdigest())
    (result,) = flash_boards([make_flash_target(lab, Firmware((file,), ""))], genesis="never")
    assert str(result.error) == (
        "b1: its file system is full (212 of 1024 KiB free, 296 needed); full has 800 KiB; "
        "its previous files are unchanged"
    )
    assert exec_on_board(lab, "import os; print(os.listdir())") == "['full']"


def test_silent_port_times_out(terminal: tuple[int, str]) -> None:
    _board_fd, port = terminal
    with pytest.raises(RigError, match="gives no prompt; is MicroPython on it"):
        prompt = BoardPrompt("b9", port)
        prompt.enter_raw_repl(timeout_overall=0.5)
    prompt.close()


def test_config_file_ignores_key_order() -> None:
    assert build_config_file({"a": 1, "b": 2}) == build_config_file({"b": 2, "a": 1})


@pytest.mark.long  # a ratio of real times, which needs a quiet machine
def test_reflash_of_unchanged_files_is_fast(lab: LabUnderTest, firmware: Firmware) -> None:
    targets = [make_flash_target(lab, firmware, board) for board in BOARDS]
    durations_s = []
    for _ in range(4):
        start_s = time.monotonic()
        raise_if_flash_failed(flash_boards(targets, reset=False))
        durations_s.append(time.monotonic() - start_s)
    # `brownout benchmark` holds it to 0.2 on a quiet machine
    assert min(durations_s[1:]) < 0.6 * durations_s[0], durations_s
