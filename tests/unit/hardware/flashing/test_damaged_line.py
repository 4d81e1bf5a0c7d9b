"""`flash` over a serial line that loses, repeats and adds bytes, in simulated time. The board runs the real program."""

from __future__ import annotations

import binascii
import builtins
import hashlib
import os
import queue
import threading
from random import Random
from types import SimpleNamespace

import pytest
from brownout.config.rig.boards import load_board_model
from brownout.hardware.flashing.build import Firmware, FirmwareFile
from brownout.hardware.flashing.flash import flash_boards
from brownout.hardware.flashing.prompt import interrupt_during_boot
from brownout.hardware.flashing.session import FlashTarget
from fake_devices import CORRUPTED, FakeMicroPython, fake_serial_device
from simulated_ports import BAD_STARTS, SimulatedDevice

OWNERS_PROGRAM = b"print('mine')\n"
CONTENTS = {"brownout_node/a.mpy": Random(0).randbytes(3000), "main.py": b"import brownout_node\n"}
FIRMWARE = Firmware(tuple(FirmwareFile(p, data, hashlib.sha256(data).hexdigest()) for p, data in CONTENTS.items()), "")
CONFIG = {"cluster": 7, "board": 1}


class BoardWithFiles(FakeMicroPython):
    """Runs each program in a thread, which takes turns with the caller whenever it waits for input."""

    def __init__(self, folder):
        super().__init__(machine="Raspberry Pi Pico with RP2040")
        self.restart_count, self.journals, self._is_running = 0, [], False
        self._input, self._turns, self._output = queue.SimpleQueue(), queue.SimpleQueue(), []
        self._unread, self._wanted_bytes = b"", 0

        def inside(function):
            return lambda path="", *more: function(folder / path, *more)

        self._open = inside(open)
        self.modules["sys"].stdin = SimpleNamespace(buffer=SimpleNamespace(read=self._read))
        self.modules["sys"].stdout = SimpleNamespace(write=self._output.append)
        self.modules["gc"].collect = lambda: None
        self.modules["os"] = SimpleNamespace(
            ilistdir=inside(lambda path: [(entry.name, 0x4000 * entry.is_dir()) for entry in path.iterdir()]),
            rename=inside(lambda old, new: old.rename(folder / new)),
            getcwd=str,
            chdir=str,
            **{name: inside(getattr(os, name)) for name in ("stat", "statvfs", "mkdir", "remove", "rmdir")},
        )
        port = SimpleNamespace(flash_region=str, release=str)
        self.modules |= {
            "machine": SimpleNamespace(mem32={}, reset=self._restart),
            "hashlib": hashlib,
            "binascii": binascii,
            "vfs": SimpleNamespace(),
            "brownout_node": SimpleNamespace(ports=SimpleNamespace(load=lambda: port)),
            "brownout_node.storage.journal": SimpleNamespace(format_genesis=lambda _, *ids: self.journals.append(ids)),
        }

    def _restart(self):
        self.restart_count += 1
        self.is_raw = False

    def _read(self, count):
        self._wanted_bytes = count
        self._turns.put(None)
        data = self._input.get()
        if data.endswith(b"\x03"):
            raise KeyboardInterrupt
        return data

    def _run(self, program):
        names = vars(builtins) | {"__import__": self._import, "open": self._open, "print": self._output.append}
        error_text = ""
        try:
            exec(program, {"__builtins__": names})
        except (Exception, KeyboardInterrupt) as error:
            error_text = f"{type(error).__name__}: {error}\n"
        self._output.append(f"\x04{error_text}\x04>")
        self._is_running = False
        self._turns.put(None)

    def _wait_for_turn(self):
        self._turns.get()
        text = "".join(self._output)
        self._output.clear()
        return text.replace("\n", "\r\n").encode()

    def _execute(self, program):
        self._is_running = True
        threading.Thread(target=self._run, args=(program,), daemon=True).start()
        return b"OK" + self._wait_for_turn()

    def _answer(self, key):
        if not self._is_running:
            return super()._answer(key if key < b"\x80" else b"?")
        self._unread += key
        if len(self._unread) < self._wanted_bytes and key != b"\x03":
            return b""
        self._input.put(self._unread)
        self._unread = b""
        return self._wait_for_turn()


class DamagingLine:
    """Passes bytes to the board and back. At each of `offsets`, counted over both directions, it damages them."""

    def __init__(self, board, draw, offsets):
        self._board, self._draw, self.offsets, self.byte_count = board, draw, list(offsets), 0

    def __call__(self, received, since_s):
        return self._damage(self._board(self._damage(received), since_s))

    def _damage(self, data):
        start = self.byte_count
        self.byte_count += len(data)
        if not self.offsets or self.offsets[0] >= self.byte_count:
            return data
        cut, size = max(0, self.offsets.pop(0) - start), self._draw.randint(1, 32)
        lost = data[:cut] + data[cut + size :]
        repeated = data[: cut + size] + data[cut:]
        foreign = data[:cut] + self._draw.choice((b"AT+GCAP\r", b"7", self._draw.randbytes(size))) + data[cut:]
        return self._draw.choice((lost, repeated, foreign))


def flash(folder, monkeypatch, board, model="pico", **options):
    device = SimulatedDevice(folder, monkeypatch, board, **options)
    (result,) = flash_boards([FlashTarget("b1", device.path, load_board_model(model), FIRMWARE, CONFIG)])
    return result, device.clock.now_s


def flash_over_line(folder, monkeypatch, draw, offsets):
    files = folder / "files"
    files.mkdir(parents=True)
    (files / "main.py").write_bytes(OWNERS_PROGRAM)
    monkeypatch.setattr("simulated_ports.HANG_S", 1000)
    board = BoardWithFiles(files)
    line = DamagingLine(board, draw, offsets)
    result, _duration_s = flash(folder, monkeypatch, line)
    board(b"\x03", 0)  # ends its thread
    assert OWNERS_PROGRAM in [path.read_bytes() for path in files.glob("main.py*")]
    return result, board, line


@pytest.mark.repeats(keep=15)
@pytest.mark.parametrize("seed", range(150))
def test_one_damaged_spot_never_fails_flashing(tmp_path, monkeypatch, seed):
    draw = Random(seed)
    byte_count = flash_over_line(tmp_path / "sound", monkeypatch, draw, ())[2].byte_count
    # Most bytes are the program's, but the ends of the talk have more kinds of steps.
    offset = draw.choice((draw.randrange(byte_count), draw.randrange(500), byte_count - draw.randint(1, 1000)))
    result, board, line = flash_over_line(tmp_path / "damaged", monkeypatch, draw, [offset])
    assert result.error is None and not line.offsets
    assert {path: (tmp_path / "damaged/files" / path).read_bytes() for path in CONTENTS} == CONTENTS
    assert board.restart_count and set(board.journals) == {(7, 1)}


@pytest.mark.repeats(keep=5)
@pytest.mark.parametrize("seed", range(40))
def test_damage_that_keeps_coming_is_blamed_on_the_line(tmp_path, monkeypatch, seed):
    draw = Random(seed)
    result = flash_over_line(tmp_path, monkeypatch, draw, range(1000, 200_000, draw.randint(1500, 9000)))[0]
    assert "cable" in result.error and "ModemManager" in result.error and "worn" not in result.error


@pytest.mark.parametrize("model", ["pico", "esp32"])
@pytest.mark.parametrize("output", [CORRUPTED, *BAD_STARTS.values()])
def test_board_that_names_its_trouble_is_reported_within_15_s(tmp_path, monkeypatch, model, output):
    result, duration_s = flash(tmp_path, monkeypatch, None, model, loop=output)
    assert ", and printed:" in result.error and duration_s < 15


def test_corrupt_file_system_is_reported_although_the_board_gives_a_prompt(tmp_path, monkeypatch):
    result, duration_s = flash(tmp_path, monkeypatch, FakeMicroPython(is_corrupted=True), "esp32")
    assert "says that its file system is corrupted" in result.error and duration_s < 5


@pytest.mark.parametrize("output", BAD_STARTS.values())
def test_trouble_after_our_soft_reset_is_reported_within_15_s(tmp_path, monkeypatch, output):
    board = FakeMicroPython()

    def answer_until_soft_reset(data, since_s):
        answer = board(data, since_s)
        device._loop = output * (b"soft reboot" in answer)
        return b"MPY: soft reboot\r\n" if device._loop else answer

    device = SimulatedDevice(tmp_path, monkeypatch, answer_until_soft_reset)
    (result,) = flash_boards([FlashTarget("b1", device.path, load_board_model("esp32-c3"), FIRMWARE, CONFIG)])
    assert ", and printed:" in result.error and device.clock.now_s < 15


@pytest.mark.rest
@pytest.mark.system
@pytest.mark.timeout(120)
@pytest.mark.parametrize("output", [None, BAD_STARTS["crash loop"]], ids=["raw prompt", "crash loop"])
def test_wait_for_a_boot_ends_if_none_will_come(monkeypatch, output):
    monkeypatch.setattr("brownout.hardware.flashing.prompt.BOOT_DURATION_S", 0.3)
    board = FakeMicroPython()
    board.is_raw = True
    with fake_serial_device(lambda data, since_s: output or board(data, since_s)) as port:
        interrupt_during_boot(port, 115200, lambda: None, timeout_s=3600)
    assert board.is_raw == bool(output)


@pytest.mark.parametrize("can_be_ended", [True, False])
def test_program_with_a_prompt_of_its_own_is_flashed(tmp_path, monkeypatch, can_be_ended):
    """As with aiorepl: Ctrl-C only renews its prompt, and Ctrl-A gives a raw one."""
    (tmp_path / "files").mkdir()
    board, is_running = BoardWithFiles(tmp_path / "files"), True

    def answer(key):
        nonlocal is_running
        if not is_running or key == b"\x01" or (board.is_raw and key != b"\x02"):
            return board(key, 0)
        board.is_raw = False
        is_running = not (key == b"\x04" and can_be_ended)
        return b"\r\n--> "

    result, _duration_s = flash(tmp_path, monkeypatch, lambda data, _: b"".join(answer(bytes([key])) for key in data))
    assert result.error is None and (tmp_path / "files/main.py").read_bytes() == CONTENTS["main.py"]
