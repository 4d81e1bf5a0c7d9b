"""Power cuts inside everything that a program writes: small ones in C, and MicroPython's where there is an image.

The programs keep a number, in good and in bad ways; so does our own journal, whole and with known mistakes. For an
image see test_emulated_micropython.py.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import wasmtime
from brownout.cli import main
from brownout.cli.power_cuts import read_program_sources
from brownout.config.rig.boards import load_board_model
from brownout.errors import UsageError
from brownout.hardware.flashing.board_image import JOURNAL_BLOCKS, build_journal_image
from brownout.hardware.flashing.build import build_firmware
from brownout.hardware.flashing.uf2 import encode_uf2
from brownout.labs.emulated.image import read_image
from brownout.power_cuts.expected_values import ExpectedValues, PromiseIndex, ValueReport
from brownout.power_cuts.flash_states import RecordedFlashOperation
from brownout.power_cuts.pico.cuts import search_power_cuts
from brownout.power_cuts.pico.program import ProgramUnderTest, build_micropython_program, program_from_image
from brownout.power_cuts.pico.user_input import SimulatedUser
from brownout.power_cuts.result import DamagingCut, PowerCutResult
from brownout.power_cuts.target import CRASHED, DESTROYED, FAILED, FILES_LOST, FORGOTTEN, GARBAGE
from other_system import run_commands_as_on
from patched_firmware import copy_firmware_with_bug
from small_images import COMPILER, EXAMPLE_SOURCE, compile_image

pytestmark = pytest.mark.rest

IMAGE_VARIABLE = "BROWNOUT_IMAGE"
OutputCapture = pytest.CaptureFixture[str]
NEEDS_IMAGE_MARKS = [
    pytest.mark.long,
    pytest.mark.skipif(IMAGE_VARIABLE not in os.environ, reason=f"{IMAGE_VARIABLE} names no image"),
]

NUMBER_FILE_PROGRAM = """
try:
    with open("number") as file:
        n = int(file.read())
    print("found number", n)
except OSError:
    n = 0
for n in range(n + 1, n + 7):
    {first}
    {second}
"""
WRITE_IN_PLACE = "with open('number', 'w') as file: file.write(str(n))"
WRITE_ATOMICALLY = "with open('new', 'w') as file: file.write(str(n))\n    __import__('os').rename('new', 'number')"
PRINT_PROMISE = "print('promised number', n)"

JOURNAL_PROGRAM = """
from brownout_node.ports import rp2
from brownout_node.storage.journal import Journal
journal = Journal(rp2.Port().flash_region())
journal.open()
n = int(journal.get(7) or b"0")
if n:
    print("found number", n)
for n in range(n + 1, n + 41):
    journal.append([(7, b"%d" % n), (8, bytes(n * 3))])
    print("promised number", n)
"""


# settings.c in MicroPython, in the last sectors of flash. plain: one, without a checksum. twice: two with one, and a
# repair that begins with the only good one. torn: two by turns; a mark behind the number says that it is whole.
SECTORS_PROGRAM = """
import rp2, struct
flash = rp2.Flash()
last = flash.ioctl(4, 0) - 1
def check(n): return (n ^ 0x5bd1e995) * 2654435761 & 0xffffffff if {kind!r} == 'twice' else 0x5e771465
def kept(sector):
    data = bytearray(8)
    flash.readblocks(last - sector, data, 0)
    return struct.unpack("<II", data)
def good(sector): return kept(sector)[1] == check(kept(sector)[0])
def save(sector, n):
    flash.ioctl(6, last - sector)
    flash.writeblocks(last - sector, struct.pack("<II", n, check(n)) + b"\\xff" * 248, 0)
found = [(kept(sector)[0], sector) for sector in (0, 1) if good(sector)]
if {kind!r} == 'plain': found = [] if kept(0) == (0xffffffff, 0xffffffff) else [(kept(0)[0], 0)]
n, newest = max(found) if found else (0, -1)
if {kind!r} == 'twice' and len(found) == 1:
    save(0, n)
    save(1, n)
if found: print("found number", n)
for n in range(n + 1, n + 3):
    newest = 1 - newest if {kind!r} == 'torn' and newest >= 0 else 0
    save(newest, n)
    if {kind!r} == 'twice': save(1, n)
    print("promised number", n)
"""


@pytest.fixture(autouse=True)
def _keep_runs_in_temporary_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def journal_files(folder: Path | None = None) -> dict[str, bytes]:
    """app.py, the firmware of that folder, and a journal with its genesis."""
    firmware = build_firmware(load_board_model("pico"), folder, unstripped=True)
    files = {file.path: file.data for file in firmware.files if file.path.startswith("brownout_node/")}
    journal = build_journal_image(1, 1, JOURNAL_BLOCKS)
    blocks = {f"journal/{block:02d}": journal[block * 4096 : (block + 1) * 4096] for block in range(JOURNAL_BLOCKS)}
    return files | blocks | {"app.py": JOURNAL_PROGRAM.encode()}


def test_write_states_cover_each_byte_and_torn_cells() -> None:
    """A record of twelve bytes would be missed by a few cuts of its page."""
    before, record = b"\xff" * 256, bytes(range(12))
    after = record + b"\xff" * 244
    states = RecordedFlashOperation(1, 0, False, 0, before, after, 0).torn_states()
    in_order = [record[:count] + b"\xff" * (256 - count) for count in range(1, 13)]
    assert [state.cells for state in states[:11]] == in_order[:11]
    assert states[-1].cells == after
    torn = [state.cells for state in states[11:-1]]
    assert len(torn) >= 5
    assert all(cells[:12] != record and cells not in in_order and cells[12:] == after[12:] for cells in torn)


def test_interrupted_erase_affects_whole_sector() -> None:
    states = RecordedFlashOperation(1, 0, True, 0, bytes(4096), b"\xff" * 4096, 0).torn_states()
    assert states[-1].cells == b"\xff" * 4096
    assert all(4096 - state.cells.count(0xFF) < 2100 for state in states)
    assert states[-2].cells.count(0xFF) == 4095  # one cell straggles


class TestCPrograms:
    pytestmark = pytest.mark.needs(COMPILER)

    @pytest.mark.parametrize("depth", [1, 2])
    @pytest.mark.repeats(keep=1)
    def test_two_checksummed_sectors_survive_all_cuts(self, tmp_path: Path, depth: int) -> None:
        compile_image("right", tmp_path, source_file=EXAMPLE_SOURCE)
        result = search_power_cuts(program_from_image(tmp_path / "right.elf"), 5.0, depth=depth)
        assert (result.promises, result.broken, result.verdict) == (8, [], "valid")
        assert result.cuts > 150 * depth

    def test_setting_without_checksum_is_often_lost(self, tmp_path: Path) -> None:
        compile_image("settings", tmp_path, "-DKIND=PLAIN")
        result = search_power_cuts(program_from_image(tmp_path / "settings.elf"), 5.0)
        assert {damaging_cut.what for damaging_cut in result.broken} - {FORGOTTEN} == {
            DESTROYED,
            GARBAGE,
        }  # that of the first write
        assert {damaging_cut.told.split()[0] for damaging_cut in result.broken} == {"erase", "program"}
        assert len(result.broken) > result.cuts / 3

    @pytest.mark.long
    def test_two_cut_bug_needs_depth_two(self, tmp_path: Path) -> None:
        compile_image("settings", tmp_path, "-DKIND=TWICE", "-DTIMES=2")
        program = program_from_image(tmp_path / "settings.elf")
        assert search_power_cuts(program, 5.0).verdict == "valid"
        result = search_power_cuts(program, 5.0, depth=2)
        assert {damaging_cut.what for damaging_cut in result.broken} - {FORGOTTEN} == {DESTROYED}
        losing_cut = next(
            damaging_cut for damaging_cut in result.broken if "without reporting it" in damaging_cut.detail
        )
        cut_path = tuple(tuple(int(number) for number in cut.split(".")) for cut in losing_cut.cut.split(","))
        assert search_power_cuts(program, 5.0, only_path=cut_path).broken == [losing_cut]  # type: ignore[arg-type]

    def test_torn_cell_bug_is_detected(self, tmp_path: Path) -> None:
        compile_image("settings", tmp_path, "-DKIND=TORN")
        result = search_power_cuts(program_from_image(tmp_path / "settings.elf"), 5.0)
        assert result.broken
        assert {"bits programmed" in cut.told for cut in result.broken if cut.kind == "write"} == {True}

    def test_finding_in_elf_file_has_its_stack(self, tmp_path: Path) -> None:
        compile_image("settings", tmp_path, "-DKIND=PLAIN", "-DTIMES=2", "-g")
        result = search_power_cuts(program_from_image(tmp_path / "settings.elf"), 5.0)
        stack = next(cut.stack for cut in result.broken if cut.kind == "erase")
        assert stack[-2:] == ("save at settings.c:22", "main at settings.c:43")

    def test_crash_is_not_treated_as_exit(self, tmp_path: Path) -> None:
        compile_image("settings", tmp_path, "-DKIND=PLAIN", "-DTRUSTS")
        result = search_power_cuts(program_from_image(tmp_path / "settings.elf"), 5.0)
        crashes = [damaging_cut for damaging_cut in result.broken if damaging_cut.what == CRASHED]
        assert crashes
        assert re.fullmatch(r"a fault at 0x\w+, which accessed 0x\w+", crashes[0].detail)

    @pytest.mark.parametrize(
        ("statement", "expected_message"),
        [("((void (*)(void))0x10100001)()", "runs into erased flash at 0x10100000"), ("__builtin_trap()", "undefined")],
    )
    def test_invalid_instruction_is_named_in_error(self, tmp_path: Path, statement: str, expected_message: str) -> None:
        (tmp_path / "wild.c").write_text(f'#include "hardware/flash.h"\nint main(void) {{ {statement}; return 0; }}\n')
        compile_image("wild", tmp_path, source_file=tmp_path / "wild.c")
        with pytest.raises(UsageError, match=expected_message):
            search_power_cuts(program_from_image(tmp_path / "wild.elf"), 1.0)

    @pytest.mark.repeats(keep=1)
    @pytest.mark.parametrize(
        ("flags", "args", "expected_message"),
        [
            (["-DTIMES=0"], [], "wrote nothing to its flash"),
            ([], ["--promised", "never"], "it acknowledged no value"),
            ([], ["--found", "never"], "a start without any cut does not report what was acknowledged"),
            (["-DLACKING"], [], "not emulated: the interpolators"),
            ([], ["--lasts", "300ms"], "still writing after 0.3 s"),
        ],
    )
    def test_inconclusive_search_is_unknown(
        self,
        tmp_path: Path,
        capsys: pytest.CaptureFixture[str],
        flags: list[str],
        args: list[str],
        expected_message: str,
    ) -> None:
        compile_image("settings", tmp_path, "-DKIND=TWICE", *flags)
        assert main(["power-cuts", str(tmp_path / "settings.elf"), *args]) == 3
        assert expected_message in " ".join(capsys.readouterr().out.split())

    @pytest.mark.rest
    def test_slow_pattern_is_a_usage_error(self, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
        compile_image("settings", tmp_path, "-DKIND=TWICE")
        assert main(["power-cuts", str(tmp_path / "settings.elf"), "--promised", r"((.?){9}.?){9}(.*)*[!?]"]) == 2
        assert "takes more than" in " ".join(capsys.readouterr().err.split())

    @pytest.mark.long
    def test_command_prints_loss_and_rerun_command(
        self, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.chdir(tmp_path)
        image = compile_image("settings", tmp_path, "-DKIND=PLAIN")
        (tmp_path / "setting.uf2").write_bytes(encode_uf2(image, 0x10000000, "rp2040"))
        args = [
            "power-cuts",
            "setting.uf2",
            "--promised",
            r"^promised number (\d+)",
            "--found",
            r"^found number (\d+)",
        ]
        assert main([*args, "--json"]) == 1
        result_json = json.loads(capsys.readouterr().out)
        assert result_json["verdict"] == "invalid"
        assert main(args) == 1
        output = capsys.readouterr().out
        assert len(output.splitlines()) < 24
        assert re.search(r"the value was acknowledged as \d+, and is ", output)
        (rerun_command,) = set(re.findall(r"brownout (power-cuts .*) --cut [\d.]+$", output, re.MULTILINE))
        assert main([*args, "--cut", "4.1"]) == 1
        assert rerun_command.startswith("power-cuts setting.uf2 --promised")
        assert capsys.readouterr().out.startswith("found number ")

    @pytest.mark.rest
    def test_search_needs_nothing_that_windows_lacks(self, tmp_path: Path) -> None:
        compile_image("settings", tmp_path, "-DKIND=PLAIN")
        ((exit_code, output),) = run_commands_as_on("win32", [["power-cuts", "settings.elf", "--jobs", "2"]], tmp_path)
        assert (exit_code, output.splitlines()[-1].split()[0]) == (1, "INVALID"), output

    @pytest.mark.long
    def test_search_fits_in_small_address_space(self, tmp_path: Path) -> None:
        compile_image("settings", tmp_path, "-DKIND=PLAIN")
        limited_python = ["sh", "-c", 'ulimit -v 2000000 && exec "$@"', "-", sys.executable]
        command = [*limited_python, "-m", "brownout", "power-cuts", "settings.elf", "--jobs", "2"]
        process = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        if hasattr(wasmtime.Config, "memory_reservation"):
            assert process.returncode == 1, process.stderr
        else:
            assert process.returncode == 4 and "ulimit -v" in process.stderr

    @pytest.mark.long
    def test_promises_over_usb_are_counted(self, tmp_path: Path) -> None:
        image = compile_image("program", tmp_path, r'-DSAYS="found a 1\r\npromised a 1\r\n"')
        (tmp_path / "usb.bin").write_bytes(image)
        # each start waits for its host for long
        result = search_power_cuts(program_from_image(tmp_path / "usb.bin"), 5.0, only_path=((4, 1),))
        assert (result.promises, result.operations, result.cuts, result.verdict) == (1, 4, 1, "valid")


KEEPER_BEHAVIOURS = [
    "SAVES",
    "COUNTS",
    "SAYS_NEXT",
    "REPEATS",
    pytest.param("SELDOM", marks=pytest.mark.rest),
    pytest.param("ANNOUNCES", marks=pytest.mark.rest),
    pytest.param("ASKED", marks=pytest.mark.rest),
    pytest.param("PRESSED", marks=pytest.mark.rest),
    pytest.param("TIDIES", marks=pytest.mark.rest),
    pytest.param("CORRECTS", marks=pytest.mark.rest),
]


def build_keeper_program(folder: Path, store: str, behaviour: str) -> ProgramUnderTest:
    """keepers.c, and somebody who types and presses where it needs that."""
    compile_image("keepers", folder, f"-DSTORE={store}", f"-DDOES={behaviour}")
    program = program_from_image(folder / "keepers.elf")
    return replace(
        program,
        typed_lines=("set {count}",) if behaviour == "ASKED" else (),
        button_gpios=(15,) if behaviour == "PRESSED" else (),
    )


class TestComparisonWithUncutBoots:
    """A cut start finds what was promised, or what its write was to leave; what that is, starts without a cut show."""

    pytestmark = pytest.mark.needs(COMPILER)

    @pytest.mark.parametrize("behaviour", [*KEEPER_BEHAVIOURS, "DEFAULTS"])
    @pytest.mark.parametrize(
        ("store", "depth"), [("TWO", 1), *(pytest.param(store, 2, marks=pytest.mark.long) for store in ("TWO", "LOG"))]
    )
    def test_correct_store_is_valid(self, tmp_path: Path, store: str, depth: int, behaviour: str) -> None:
        result = search_power_cuts(build_keeper_program(tmp_path, store, behaviour), 5.0, depth=depth)
        assert (result.verdict, result.broken, result.unsure) == ("valid", [], [])
        assert result.cuts > 30
        assert result.promises == {"COUNTS": 1, "SAYS_NEXT": 1, "SELDOM": 1}.get(behaviour, 4)

    @pytest.mark.repeats(keep=1)
    @pytest.mark.parametrize("behaviour", KEEPER_BEHAVIOURS)
    @pytest.mark.parametrize("store", ["ONE", pytest.param("BARE", marks=pytest.mark.long)])
    def test_single_sector_store_loses_values(self, tmp_path: Path, store: str, behaviour: str) -> None:
        result = search_power_cuts(build_keeper_program(tmp_path, store, behaviour), 5.0)
        assert {damaging_cut.what for damaging_cut in result.broken} <= {DESTROYED, FORGOTTEN, GARBAGE}
        assert len(result.broken) > result.cuts / 3
        if store == "ONE":
            assert {damaging_cut.detail.rpartition(" ")[2] for damaging_cut in result.broken} == {"60"}

    def test_boot_counter_is_lost_in_second_boot(self, tmp_path: Path) -> None:
        program = build_keeper_program(tmp_path, "BARE", "COUNTS")
        result = search_power_cuts(program, 5.0)
        losing_cut = next(damaging_cut for damaging_cut in result.broken if damaging_cut.cut == "3.1")
        assert re.fullmatch(r"number was acknowledged as 1, and is \d+", losing_cut.detail)
        assert (losing_cut.operation, losing_cut.what, "second start" in losing_cut.told) == (3, DESTROYED, True)
        assert search_power_cuts(program, 5.0, only_path=((3, 1),)).broken == [losing_cut]

    @pytest.mark.parametrize(
        ("store", "behaviour", "expected_loss"),
        [
            ("FULL", "SAVES", "16, and is not found any more"),
            ("FULL", "CORRECTS", "16, and is 60"),
            ("TWO", "FORGETS", "4, and is 0"),
        ],
    )
    def test_loss_without_cut_is_reported_once(
        self, tmp_path: Path, capsys: OutputCapture, store: str, behaviour: str, expected_loss: str
    ) -> None:
        build_keeper_program(tmp_path, store, behaviour)
        assert main(["power-cuts", str(tmp_path / "keepers.elf")]) == 1
        output = capsys.readouterr().out
        assert f"number was acknowledged as {expected_loss}\n         no power was cut" in output
        assert output.count("invalid") == 1

    @pytest.mark.long
    @pytest.mark.parametrize(
        ("args", "exit_code", "expected_message"),
        [
            (["--enter", "lf"], 0, "it survives each of these states"),
            (["--enter", "cr"], 3, "try --enter"),  # this program waits for LF
            (["--lasts", "100ms"], 3, "try a longer --lasts"),
        ],
    )
    def test_ineffective_input_gets_advice(
        self, tmp_path: Path, capsys: OutputCapture, args: list[str], exit_code: int, expected_message: str
    ) -> None:
        build_keeper_program(tmp_path, "TWO", "ASKED")
        assert main(["power-cuts", str(tmp_path / "keepers.elf"), "--ask", "set {count}", *args]) == exit_code
        assert expected_message in " ".join(capsys.readouterr().out.split())

    def test_time_limit_includes_uncut_boots(self, tmp_path: Path) -> None:
        result = search_power_cuts(build_keeper_program(tmp_path, "TWO", "SAVES"), 5.0, time_limit_s=0.0)
        assert (result.verdict, result.ended, result.cuts) == ("unknown", "time", 0)

    @pytest.mark.parametrize(
        ("behaviour", "expected_message"),
        [
            ("SILENT", "it prints nothing, with or without a cut"),
            ("ONCE", "no cut could have lost an acknowledged value"),
            ("ASKED", "wrote nothing to its flash"),
        ],
    )
    def test_verdict_is_unknown_without_breakable_promise(
        self, tmp_path: Path, capsys: OutputCapture, behaviour: str, expected_message: str
    ) -> None:
        build_keeper_program(tmp_path, "TWO", behaviour)
        assert main(["power-cuts", str(tmp_path / "keepers.elf"), "--lasts", "1s"]) == 3
        output = capsys.readouterr().out
        assert expected_message in " ".join(output.split())
        assert ("its last lines:\n           found number 1\n" in output) == (behaviour == "ONCE")


def test_input_is_done_only_after_last_line() -> None:
    """Asleep, with its last line under way by USB, a chip looks like one whose program is over."""
    typed: list[bytes] = []
    chip = SimpleNamespace(now_ns=0, give=lambda line: typed.append(line) or len(line))
    user = SimulatedUser(chip, ProgramUnderTest(b"", typed_lines=("set {count}",)), boot_number=2)
    while len(typed) < 4:
        chip.now_ns += 50_000_000
        user.send_next_input(0, 0)
    assert typed == [b"set %d\r\n" % count for count in (5, 6, 7, 8)]
    assert not user.is_done
    chip.now_ns += 1
    assert user.is_done


def test_setup_lines_are_typed_in_first_boot_only() -> None:
    def lines_typed_in_boot(boot_number: int) -> list[bytes]:
        typed: list[bytes] = []
        chip = SimpleNamespace(now_ns=0, give=lambda line: typed.append(line) or len(line))
        user = SimulatedUser(
            chip,
            ProgramUnderTest(b"", typed_lines=("set {count}",), setup_lines=("format",), line_ending=b"\r"),
            boot_number,
        )
        while not user.is_done:
            chip.now_ns += 50_000_000
            user.send_next_input(0, 0)
        return typed

    assert lines_typed_in_boot(1)[:2] == [b"format\r", b"set 1\r"]
    assert lines_typed_in_boot(2) == [b"set %d\r" % count for count in (5, 6, 7, 8)]


def test_ram_image_is_rejected(tmp_path: Path, capsys: OutputCapture) -> None:
    (tmp_path / "ram.uf2").write_bytes(encode_uf2(bytes(256), 0x20000000, "rp2040"))
    assert main(["power-cuts", str(tmp_path / "ram.uf2")]) == 2
    assert "is built to run from RAM" in " ".join(capsys.readouterr().err.split())


def parse_value_lines(*lines: str) -> list[ValueReport]:
    return [ValueReport(*line.split()) for line in lines]


def test_expected_values_allow_promised_and_pending() -> None:
    value_reports = parse_value_lines("found a 60", "promised a 1", "promised a 2", "promised a 3", "promised b 9")
    expected_values = PromiseIndex(value_reports, ExpectedValues(), frozenset("ab")).expected_after(2)
    allowed = {
        pair
        for pair in (*((key, str(value)) for key in "ab" for value in range(70)),)
        if expected_values.allows_value(*pair)
    }
    assert allowed == {("a", "1"), ("a", "2"), ("b", "9")}
    assert expected_values.allows_value("c", "anything")
    assert [value for value in ("60", "3", "255") if expected_values.may_be_valid("a", value)] == ["3", "255"]


def test_non_image_file_is_rejected(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "app.py").write_text("print(1)")
    for args, expected_message in (
        (["app.py"], "needs its --image"),
        (["none.uf2"], "No such file"),
        (["app.py", "b.py"], "also needs --image"),
        (["app.py", str(tmp_path)], "also needs --image"),
        (["app.py", "--cut", "x"], "needs its --image"),
    ):
        assert main(["power-cuts", str(tmp_path / args[0]), *args[1:]]) == 2
        assert expected_message in " ".join(capsys.readouterr().err.split())


def test_sources_keep_package_folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("app.py", "one.py", "lib/store/__init__.py", "lib/store/deep/slots.py", "lib/store/__pycache__/x.pyc"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(name)
    monkeypatch.chdir(tmp_path / "lib/store")
    files = read_program_sources([Path("../../app.py"), Path("../../one.py"), Path()])
    assert files == {
        name.removeprefix("lib/"): name.encode()
        for name in ("app.py", "one.py", "lib/store/__init__.py", "lib/store/deep/slots.py")
    }


def test_incomplete_search_is_never_valid() -> None:
    damaging_cut = DamagingCut(1, 1, 0.0, FILES_LOST, "", "")
    assert PowerCutResult(1, cuts=4).verdict == "valid"
    assert PowerCutResult(unsure=["no power was cut"]).verdict == "unknown"
    assert PowerCutResult(1, cuts=1, broken=[damaging_cut], unsure=["1 of 4 cuts were made"]).verdict == "invalid"


def build_test_program(files: dict[str, bytes]) -> ProgramUnderTest:
    return build_micropython_program(read_image(Path(os.environ[IMAGE_VARIABLE])), files)


class TestMicroPythonPrograms:
    pytestmark = NEEDS_IMAGE_MARKS

    @pytest.mark.parametrize(
        ("program", "expected_message"),
        [
            ("if __name__ != '__main__': open('kept', 'w').close()", "wrote nothing to its flash"),
            (
                "import rp2\n@rp2.asm_pio()\ndef wait(): nop()\nrp2.StateMachine(0, wait).active(1)",
                "not emulated: PIO",
            ),
        ],
    )
    def test_inconclusive_search_is_unknown_with_reason(
        self, tmp_path: Path, capsys: pytest.CaptureFixture[str], program: str, expected_message: str
    ) -> None:
        (tmp_path / "app.py").write_text(program)
        args = ["power-cuts", str(tmp_path / "app.py"), "--image", os.environ[IMAGE_VARIABLE], "--lasts", "2s"]
        assert main(args) == 3
        assert expected_message in capsys.readouterr().out

    def test_promise_after_write_survives(self) -> None:
        program = NUMBER_FILE_PROGRAM.format(first=WRITE_ATOMICALLY, second=PRINT_PROMISE)
        result = search_power_cuts(build_test_program({"app.py": program.encode()}), 5.0)
        assert (result.promises, result.broken, result.ended) == (6, [], "all")
        assert result.cuts > 10 * result.operations

    def test_promise_before_write_is_forgotten(self) -> None:
        program = NUMBER_FILE_PROGRAM.format(first=PRINT_PROMISE, second=WRITE_ATOMICALLY)
        result = search_power_cuts(build_test_program({"app.py": program.encode()}), 5.0)
        assert {damaging_cut.what for damaging_cut in result.broken} == {FORGOTTEN}

    def test_new_file_is_empty_until_closed(self) -> None:
        program = NUMBER_FILE_PROGRAM.format(first=WRITE_IN_PLACE, second=PRINT_PROMISE)
        result = search_power_cuts(build_test_program({"app.py": program.encode()}), 5.0)
        assert {(damaging_cut.what, "ValueError" in damaging_cut.detail) for damaging_cut in result.broken} == {
            (FAILED, True)
        }

    @pytest.mark.parametrize(
        ("kind", "depth", "verdict"),
        [("plain", 1, "invalid"), ("torn", 1, "invalid"), ("twice", 1, "valid"), ("twice", 2, "invalid")],
    )
    def test_sector_settings_match_c_verdicts(self, kind: str, depth: int, verdict: str) -> None:
        program = SECTORS_PROGRAM.format(kind=kind)
        result = search_power_cuts(build_test_program({"app.py": program.encode()}), 10.0, depth=depth)
        assert (result.verdict, result.ended) == (verdict, "all")
        assert {damaging_cut.what for damaging_cut in result.broken} <= {DESTROYED, FORGOTTEN, GARBAGE}

    def test_erased_file_system_is_detected(self) -> None:
        program = b"import rp2\nflash = rp2.Flash()\nfor block in (0, 1): flash.ioctl(6, block)\n"
        result = search_power_cuts(build_test_program({"app.py": program}), 5.0)
        assert FILES_LOST in {damaging_cut.what for damaging_cut in result.broken}

    def test_program_failing_without_cut_is_usage_error(self) -> None:
        with pytest.raises(UsageError, match=r"(?s)fails even without a power cut: .*NameError"):
            search_power_cuts(build_test_program({"app.py": b"nothing"}), 5.0)

    def test_failing_typed_line_shows_its_exception(self, tmp_path: Path, capsys: OutputCapture) -> None:
        typed_lines = ["--ask", "open('missing')", "--ask", "print('x' * 200)", "--enter", "cr"]
        assert main(["power-cuts", os.environ[IMAGE_VARIABLE], *typed_lines, "--out", str(tmp_path)]) == 2
        assert capsys.readouterr().err.rstrip().endswith("ENOENT")

    @pytest.mark.timeout(1800)  # several CPU minutes
    def test_firmware_journal_survives_all_cuts(self) -> None:
        result = search_power_cuts(build_test_program(journal_files()), 20.0)
        assert (result.promises, result.broken, result.ended) == (40, [], "all")

    def test_journal_without_checksum_is_detected(self, tmp_path: Path) -> None:
        buggy_firmware = copy_firmware_with_bug(tmp_path / "firmware", "no-checksum")
        assert search_power_cuts(build_test_program(journal_files(buggy_firmware)), 20.0, time_after_finding_s=0).broken
