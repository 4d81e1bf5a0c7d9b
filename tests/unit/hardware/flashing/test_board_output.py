"""A board that does not do what a step expects is quoted: by `rig new`, `flash` and `rig doctor`.

consoles/ has crashes and brown-outs of many systems, each of an invented device. causes.json gives the first and the
last line of each report, counted from 1.
"""

from __future__ import annotations

import base64
import itertools
import json
import random
import string
from contextlib import ExitStack
from pathlib import Path

import pytest
from brownout.config.rig.boards import load_board_model
from brownout.hardware.flashing.board_output import MAX_QUOTED_LINES, Trouble, read_board_output
from brownout.hardware.flashing.build import Firmware
from brownout.hardware.flashing.flash import flash_boards
from brownout.hardware.flashing.prompt import BoardPrompt
from brownout.hardware.flashing.releases import name_interpreter
from brownout.hardware.flashing.session import FlashTarget
from brownout.history.consoles.lines import ConsoleLineReader
from brownout.util.terminal_escape import CONTROL_SEQUENCE_PATTERN
from cli_runner import run_in_process
from fake_devices import FakeMicroPython, fake_serial_device

CONSOLES = Path(__file__).with_name("consoles")
CAUSES = json.loads((CONSOLES / "causes.json").read_text())
ROM_START = b"rst:0xc (RTC_SW_CPU_RST),boot:0x8 (SPI_FAST_FLASH_BOOT)\r\nmode:DIO, clock div:1\r\nentry 0x403c98d0\r\n"
WRONG_SIZE = "E (301) spi_flash: Detected size(4096k) smaller than the size in the binary image header(8192k)."
SIZE_LOOP = ROM_START + f"{WRONG_SIZE}\r\nRebooting...\r\n".encode()


@pytest.fixture
def short_waits(monkeypatch):
    for name in ("OUTPUT_ONLY_TIMEOUT_S", "SLOW_PROMPT_TIMEOUT_S", "RESET_TIMEOUT_S", "BOOT_DURATION_S"):
        monkeypatch.setattr(f"brownout.hardware.flashing.prompt.{name}", 0.8)
    monkeypatch.setattr(BoardPrompt.enter_raw_repl, "__defaults__", (False, 2.5))
    monkeypatch.setattr("brownout.labs.desk.ports.LOOP_LISTEN_S", 0.3)
    monkeypatch.setattr("brownout.hardware.flashing.flash.BOOT_SETTLE_S", 0)


def flash_target(port, model="esp32", **more):
    return FlashTarget("b1", port, load_board_model(model), Firmware((), ""), {}, **more)


def write_rig(folder, port, more=""):
    (folder / "rig.toml").write_text(f'[[board]]\nname = "b1"\nmodel = "esp32"\nport = "{port}"\n{more}')


def quotes_a_cause(message, name):
    rows = (CONSOLES / name).read_bytes().split(b"\n")
    report = b"".join(row + b"\n" for first, last in CAUSES[name] for row in rows[first - 1 : last])
    return any(line[:60] in message for line in ConsoleLineReader().feed(report) if len(line) > 8)


@pytest.mark.rest
@pytest.mark.system
@pytest.mark.parametrize("command", ["rig new", "flash"])
def test_each_crash_and_boot_loop_is_quoted(tmp_path, short_waits, command):
    with ExitStack() as stack:
        for name in CAUSES:
            console = (CONSOLES / name).read_bytes() + b"\r\n"
            device = fake_serial_device(lambda *_, console=console: console, reads_input=False, interval_s=0.4)
            (tmp_path / name).symlink_to(stack.enter_context(device))
        if command == "flash":
            results = flash_boards([flash_target(str(tmp_path / name)) for name in CAUSES], workers=len(CAUSES))
            messages = [result.error for result in results]
        else:
            result = run_in_process("rig", "new", "--port", str(tmp_path), "--out", str(tmp_path / "rig.toml"))
            text = result.stdout + result.stderr
            messages = [text.split(name)[1].split(str(tmp_path))[0] for name in CAUSES]
    assert [name for name, message in zip(CAUSES, messages, strict=True) if not quotes_a_cause(message, name)] == []


@pytest.mark.parametrize("seed", range(10))
def test_cause_of_a_loop_is_found_wherever_the_listening_begins_and_ends(seed):
    draw = random.Random(seed)
    noise = "".join(
        f"I ({number}) init: step {string.ascii_letters[number]}\r\n" for number in range(draw.randrange(20))
    )
    abort = "abort() was called at PC 0x400d1234 on core 0\r\n\r\nBacktrace: 0x40081:0x3ffe3\r\n" * draw.randrange(2)
    one_boot = ROM_START + f"{WRONG_SIZE}\r\n{noise}{abort}Rebooting...\r\n".encode()
    output = read_board_output((one_boot * 6)[draw.randrange(len(one_boot)) : -draw.randrange(1, len(one_boot))])
    assert output.trouble is Trouble.BOOT_LOOP
    assert WRONG_SIZE in output.lines
    assert len(output.lines) <= MAX_QUOTED_LINES


@pytest.mark.parametrize("reason", ["0x5 (DEEPSLEEP_RESET)", "0x1 (POWERON_RESET)"])
def test_board_that_sleeps_or_is_switched_is_in_no_loop(reason):
    output = read_board_output(f"rst:{reason},boot:0x13\r\nentry 0x400805e4\r\nmeasured 21 C\r\n".encode() * 8)
    assert output.trouble is None
    assert output.lines[-1] == "measured 21 C"


@pytest.mark.parametrize("seed", range(10))
def test_quote_has_no_password_and_cannot_control_a_terminal(seed):
    draw = random.Random(seed)
    known, unknown = ("".join(draw.choices(string.ascii_letters + "-_!", k=12)) for _ in range(2))
    config = base64.b64encode(json.dumps({"password": known}).encode()).decode()
    spoken = draw.choice(["password={}", "with password {}", '"psk": "{}"', "mqtt://me:{}@host"]).format(unknown)
    text = f"joins {known} \x1b]0;title\x07\x9b2J \u202e ##[error]\r\n{spoken}\r\n{config}\r\n{'long ' * 500}\r\n"
    message = read_board_output(f"{text}joins {known[:6]}".encode(), [known]).explain("no prompt")
    assert "joins ***" in message
    assert not any(secret in message for secret in (known[:6], unknown, config[:8]))
    assert not CONTROL_SEQUENCE_PATTERN.search(message)
    assert len(message) < 500


@pytest.mark.rest
@pytest.mark.parametrize("options", [(), ("--ask",)])
def test_rig_new_refuses_a_board_that_keeps_restarting(tmp_path, short_waits, options):
    with fake_serial_device(lambda *_: SIZE_LOOP * 4, reads_input=False) as port:
        result = run_in_process("rig", "new", "--port", port, *options, folder=tmp_path)
    assert result.returncode == 4
    assert f"It keeps restarting, and printed:\n  {WRONG_SIZE}\n" in result.stderr
    assert not (tmp_path / "rig.toml").exists()


@pytest.mark.rest
@pytest.mark.parametrize(
    "command",
    [
        *("rig new --force --port", "rig new --force --ask --port", "rig doctor"),
        pytest.param("flash", marks=pytest.mark.long),
    ],
)
def test_damaged_file_system_is_named_with_the_erase_command(tmp_path, short_waits, command):
    with fake_serial_device(FakeMicroPython(is_corrupted=True)) as port:
        write_rig(tmp_path, port, 'mesh = "serial"')
        result = run_in_process(*command.split(), *[port] * command.endswith("--port"), folder=tmp_path)
    assert result.returncode == (0 if "--ask" in command else 4)
    assert "  The filesystem appears to be corrupted." in result.stdout + result.stderr
    assert f"`esptool --port {port} erase-flash`" in result.stdout + result.stderr


@pytest.mark.rest
def test_erase_command_does_not_name_a_forwarded_port(short_waits):
    with fake_serial_device(FakeMicroPython(is_corrupted=True)) as port:
        (result,) = flash_boards([flash_target(port, is_remote=True)])
    assert "`esptool --port PORT erase-flash` on the machine it is plugged into" in result.error


@pytest.mark.rest
def test_crash_in_the_middle_of_flashing_is_quoted(monkeypatch):
    monkeypatch.setattr("brownout.hardware.flashing.flash.MAX_ATTEMPTS", 1)
    board = FakeMicroPython()
    answers = itertools.chain([b"OK\x04\x04>"], itertools.repeat(b"OKa\r\nh 1 32\r\nE (9) x\r\n*** PANIC ***\r\n"))
    board._execute = lambda _program: next(answers)
    with fake_serial_device(board) as port:
        (result,) = flash_boards([flash_target(port)])
    assert "It has crashed, and printed:" in result.error
    assert "  *** PANIC ***" in result.error


@pytest.mark.parametrize(("minor", "exit_code"), [(17, 4), (19, 0), (22, 0), (23, 0), (24, 0), (30, 0)])
def test_rig_new_names_a_release_that_is_too_old(tmp_path, minor, exit_code):
    with fake_serial_device(FakeMicroPython((1, minor, 1), "Raspberry Pi Pico with RP2040")) as port:
        result = run_in_process("rig", "new", "--ask", "--port", port, folder=tmp_path)
    assert result.returncode == exit_code
    for words in (f"MicroPython 1.{minor}.1 is too old", "1.24 or later", "`brownout chip uf2 RPI_PICO.uf2`"):
        assert (words in result.stderr) == (minor < 24)


@pytest.mark.parametrize("minor", [17, 22, 27])
def test_flash_that_fails_names_a_release_that_is_too_old(monkeypatch, minor):
    monkeypatch.setattr("brownout.hardware.flashing.flash.BOOT_SETTLE_S", 0)
    with fake_serial_device(FakeMicroPython((1, minor, 0))) as port:
        (result,) = flash_boards([flash_target(port, no_prompt_advice="Its image is X")])
    assert "ImportError: no module named 'machine'" in result.error
    assert ("1.24 or later is needed. Its image is X" in result.error) == (minor < 24)


@pytest.mark.parametrize(
    ("version", "release", "name"),
    [
        ("3.4.0; MicroPython v1.27.0 on 2025-12-09", (1, 27, 0, ""), "MicroPython v1.27.0 on 2025-12-09"),
        ("3.4.0; MicroPython 8deecec6c9-dirty on 2026-08-24", (1, 29, 0, ""), "MicroPython v1.29.0 on 2026-08-24"),
        (
            "3.4.0; MicroPython 1a2b on 2026-05-01",
            (1, 29, 0, "preview"),
            "MicroPython v1.29.0-preview on 2026-05-01",
        ),
        ("3.4.0", (1, 18, 0), "MicroPython v1.18.0"),
    ],
)
def test_interpreter_is_named_by_its_release(version, release, name):
    assert name_interpreter(version, release) == name


@pytest.mark.parametrize("seed", range(10))
def test_native_crash_is_quoted_by_its_name_and_not_by_its_preface(seed):
    draw = random.Random(seed)
    name = draw.choice(
        [
            "Guru Meditation Error: Core  1 panic'ed (LoadProhibited). Exception was unhandled.",
            "abort() was called at PC 0x400d1234 on core 1",
        ]
    )
    preface = "A fatal error occurred. The crash dump printed below may be used to help"
    advice = [f"advice {number}" for number in range(draw.randint(3, 13))]
    report = [preface, *advice, name, "Backtrace: 0x400fad84:0x3ffcf030 0x400fafb4:0x3ffcf050", "Rebooting..."]
    boot = ROM_START + "".join(f"{line}\r\n" for line in ["the last words", *report]).encode()
    lines = read_board_output(boot * draw.randint(1, 4)).lines
    assert lines[:2] == ("the last words", name)


@pytest.mark.parametrize(
    ("version", "is_old"),
    [("3.4.0", True), ("MicroPython v1.22.2 on 2024-02-22", True), ("MicroPython 1a2b3c4 on 2025-01-01", False)],
)
def test_flash_that_works_only_warns_of_an_old_release(monkeypatch, terminal, version, is_old):
    def flash_board(session, **_options):
        session.result.version = version

    monkeypatch.setattr("brownout.hardware.flashing.session.FlashSession.flash_board", flash_board)
    notes = []
    (result,) = flash_boards([flash_target(terminal[1])], progress=lambda text, *_: notes.append(text))
    assert result.error is None
    assert any(note.startswith("warning: b1: MicroPython") for note in notes) == is_old


@pytest.mark.parametrize(
    ("machine", "image"),
    [("Raspberry Pi Pico with RP2040", "RPI_PICO_W"), ("Raspberry Pi Pico2 with RP2350", "RPI_PICO2_W")],
)
def test_plain_pico_image_gets_a_hint_about_wifi(tmp_path, machine, image):
    with fake_serial_device(FakeMicroPython(machine=machine)) as port:
        result = run_in_process("rig", "new", "--ask", "--port", port, folder=tmp_path)
    assert result.returncode == 0
    assert f"`brownout chip uf2 {image}.uf2`" in result.stderr


@pytest.mark.rest
@pytest.mark.parametrize(("mesh", "row"), [("serial", "serial boards"), ("mqtt", "boards' network")])
def test_doctor_does_not_pass_a_board_that_it_cannot_ask(tmp_path, short_waits, mesh, row):
    tables = f'mesh = "{mesh}"\n[wifi]\nssid = "home"\npassword = "tulip-77"\n[broker]\nhost = "127.0.0.1"\n'
    with (
        fake_serial_device(lambda *_: b"waiting, key tulip-77\r\n") as port,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setattr("brownout.labs.doctor.check_bench_broker", lambda _rig: "a run starts it")
        write_rig(tmp_path, port, tables)
        as_text, as_json = (run_in_process("rig", "doctor", *more, folder=tmp_path) for more in ([], ["--json"]))
    assert as_text.returncode == as_json.returncode == 3
    assert f"UNKNOWN {row}" in as_text.stdout
    assert "  waiting, key ***\n" in as_text.stdout
    assert f"not tested: {row} (b1)" in as_text.stderr
    findings = json.loads(as_json.stdout)
    assert [(finding["what"], finding["tested"]) for finding in findings if not finding["ok"]] == [(row, False)]


def test_doctor_does_not_say_ok_for_a_board_that_it_may_not_ask(tmp_path):
    with fake_serial_device(lambda *_: b"") as port:
        (tmp_path / "rig.toml").write_text(f'[rig]\nname = "desk"\n[[board]]\nname = "b1"\nport = "{port}"\n')
        result = run_in_process("rig", "doctor", "rig.toml", "--json", folder=tmp_path)
    (row,) = (finding for finding in json.loads(result.stdout) if finding["what"] == "board b1")
    assert result.returncode == 0 and not row["tested"] and "is not asked" in row["detail"]


def test_doctor_passes_a_board_that_answers(tmp_path):
    with fake_serial_device(FakeMicroPython((1, 22, 0))) as port:
        write_rig(tmp_path, port, 'mesh = "serial"')
        result = run_in_process("rig", "doctor", folder=tmp_path)
    assert result.returncode == 0
    assert "ok      serial boards    b1 gave a prompt; warning: b1: MicroPython 1.22.0 is too old" in result.stdout
