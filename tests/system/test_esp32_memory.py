"""Virtual boards with an ESP32's memory, which Python and Wi-Fi share: what would outgrow it is refused, or noticed.

That the default protocols live with it is shown by test_desk.py.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest
from brownout.cli import main
from brownout.hardware.flashing.build import build_firmware
from brownout.hardware.flashing.heap_needs import NEEDS, required_heap_kib
from brownout.history.consoles.tracebacks import TracebackFinder
from brownout.history.folder import load_history
from brownout.util import resources
from cli_runner import CliSession
from flash_helpers import MODEL, exec_on_board, flash_single_board, make_flash_target
from patched_firmware import copy_and_patch_firmware
from virtual_lab_helpers import start_lab

pytestmark = [pytest.mark.rest, pytest.mark.system]
GROW_HEAP_SCRIPT = """
import gc, esp32, socket

def left():
    ((size, free, block, least),) = esp32.idf_heap_info(esp32.HEAP_DATA)
    return (free * 7 + 5120) // 10240

held = []
for kib in (0, 60, 50, 50):
    held += [bytearray(1024) for _ in range(kib)]
    gc.collect()
    print(left(), gc.mem_free() > 0, end=" ")
    try:
        socket.socket().close()
        print("socket")
    except OSError as error:
        print(error.errno)
"""
DIVIDED_MEMORY_SCRIPT = """
def left():
    return esp32.idf_heap_info(esp32.HEAP_DATA)[0][1]

held = [bytearray(1024) for _ in range(100)]
print(left())
sockets = divide()
free = left()
print(free)
while left() == free:
    held.append(bytearray(256))
print(left())
"""
TAKE_PIECES_SCRIPT = """
held = [bytearray(1024) for _ in range(90)]
separators = divide()
before = free()
print(take_pieces(0), before - free())
print(take_pieces(1000000), len(_pins), free() * 10 // _MIN_SYSTEM_BYTES)
"""
PIN_NEW_PIECE_SCRIPT = """
held = [bytearray(1024) for _ in range(90)]
separators = divide()
take_pieces(0)
pin_new_pieces()
print(len(_pins))
before = free()
while free() == before:
    held.append(bytearray(512))
pin_new_pieces()
print(len(_pins), before - free())
pin_new_pieces()
print(len(_pins))
"""
TRACEBACK_SCRIPT = """
import sys
from brownout_node import startup
try:
    startup.boot(None, None)
except AttributeError as error:
    sys.print_exception(error)
"""
# Events pile up, since the cables are out.
EVENT_BACKLOG_CAMPAIGN = """
[campaign]
name = "full"
duration_s = 10.0
voters = 3
[workload]
clients = 3
operations_per_s = 25.0
[[fault]]
kind = "unplug"
select = "all"
at_s = 1.0
for_s = 7.0
[checks]
progress_within_s = 8.0
converge_within_s = 8.0
"""


def read_memory_module() -> str:
    source = (resources.firmware_directory() / "brownout_node/ports/esp_memory.py").read_text(encoding="utf-8")
    return (
        source[source.index("import _thread") :]
        .replace("from ..core import const, schema", "")
        .replace("from ..core.boot_code import boot_only", "boot_only = lambda function: function")
    )


def test_sockets_fail_while_python_has_memory(tmp_path: Path) -> None:
    with start_lab(tmp_path / "lab", "b1", heap="esp32-1.29") as lab:
        lines = exec_on_board(lab, GROW_HEAP_SCRIPT).split("\n")
    assert [line.strip() for line in lines if line.strip()] == [
        "96 True socket",
        "96 True socket",
        "40 True socket",
        "0 True 105",
    ]


def test_growing_heap_takes_one_memory_chunk(tmp_path: Path) -> None:
    with start_lab(tmp_path / "lab", "b1", heap="esp32-1.29") as lab:
        output = exec_on_board(lab, read_memory_module() + DIVIDED_MEMORY_SCRIPT)
    initial_kib, divided_kib, grown_kib = (int(token) * 0.7 / 1024 for token in output.split())
    assert initial_kib > 39 and divided_kib > initial_kib - 3, "the sockets take little"
    assert 4 < divided_kib - grown_kib < 12, "without the pieces the heap takes all"


def test_boot_takes_the_pieces_that_it_needs_and_that_wifi_can_spare(tmp_path: Path) -> None:
    with start_lab(tmp_path / "lab", "b1", heap="esp32-1.29") as lab:
        output = exec_on_board(lab, read_memory_module() + TAKE_PIECES_SCRIPT)
    usual_segments, taken_bytes, fewer_segments, pin_count, tenths_left = map(int, output.split())
    assert (usual_segments, taken_bytes) == (4, 0)
    assert fewer_segments == 2 and pin_count >= 2 and tenths_left >= 10


def test_piece_that_the_heap_takes_by_itself_gets_a_pin(tmp_path: Path) -> None:
    """On a virtual board the areas have no true bounds, so only a chip shows that the pin lies in the new one."""
    with start_lab(tmp_path / "lab", "b1", heap="esp32-1.29") as lab:
        output = exec_on_board(lab, read_memory_module() + PIN_NEW_PIECE_SCRIPT)
    count_before, pin_count, taken_bytes, count_later = map(int, output.split())
    assert count_before == 0 and pin_count == count_later == 1
    assert 5 < taken_bytes * 0.7 / 1024 < 9, "pinning takes no further piece"


@pytest.mark.long
def test_flasher_measures_memory_without_the_last_program(tmp_path: Path) -> None:
    """That program has grown the heap, and leaves its sockets open."""
    with start_lab(tmp_path / "lab", "b1", heap="esp32-1.29") as lab:
        exec_on_board(lab, read_memory_module() + DIVIDED_MEMORY_SCRIPT + "held = socket.socket()")
        target = make_flash_target(lab, build_firmware(MODEL))
        flash_single_board(target, reset=False, need_kib=required_heap_kib)
        assert lab.power_state("b1")["starts"] == 1, "on a bench, a restart would run that program again"


@pytest.mark.parametrize(("needed_kib", "has_line_numbers"), [(100, True), (112, False)])
def test_only_a_tight_board_gets_no_line_numbers(tmp_path: Path, needed_kib: int, has_line_numbers: bool) -> None:
    firmware = build_firmware(MODEL)
    with start_lab(tmp_path / "lab", "b1", heap="esp32-1.29") as lab:
        result = flash_single_board(
            make_flash_target(lab, firmware, flight=1),
            reset=False,
            need_kib=lambda _protocols, frozen, boards: 50 if frozen else needed_kib,
        )
        traceback_lines = exec_on_board(lab, TRACEBACK_SCRIPT).splitlines()
    assert result.line_numbers == has_line_numbers
    assert (result.hashes == firmware.hashes) == has_line_numbers
    ((summary, _text),) = filter(None, map(TracebackFinder().feed, traceback_lines))
    assert re.search(r"\(shell\.mpy:\d{3}\)$" if has_line_numbers else r"\(shell\.mpy\)$", summary)


@pytest.fixture
def rig_file(tmp_path: Path) -> Path:
    text = (resources.rigs_directory() / "virtual.toml").read_text(encoding="utf-8")
    assert text.count('heap = "224k"') == 1
    (tmp_path / "rig.toml").write_text(text.replace('heap = "224k"', 'heap = "esp32-1.29"'), encoding="utf-8")
    return tmp_path / "rig.toml"


def run_campaign(campaign: str, rig_file: Path, *extra_args: str) -> int:
    runs_dir = str(rig_file.parent / "runs")
    return main(["run", campaign, "--rig", str(rig_file), "--seed", "1", "--out", runs_dir, "--json", *extra_args])


def test_board_that_lacks_memory_runs_only_by_force_and_the_verdict_says_so(
    rig_file: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    # The firmware is said to have grown by so much that the board, which has not changed, is now too small for it.
    files_kib, frozen_kib = NEEDS["membership gossip vote"]
    monkeypatch.setitem(NEEDS, "membership gossip vote", (files_kib + 20, frozen_kib))
    campaign_file = rig_file.with_name("campaign.toml")
    campaign_file.write_text('[campaign]\nname = "short"\nduration_s = 2.0\nvoters = 3\nboards = 3\n')
    runs_dir = str(rig_file.parent / "runs")
    command = ["run", str(campaign_file), "--rig", str(rig_file), "--seed", "1", "--out", runs_dir]
    assert main(command) == 4
    assert "--force flashes it" in " ".join(capsys.readouterr().err.split())
    main([*command, "--force", "--json"])
    notes = json.loads(capsys.readouterr().out)["notes"]
    assert "b1, b2, b3: too little memory for the worst case, flashed by --force" in notes
    assert list(Path(runs_dir).glob("*/verdict.json"))


@pytest.mark.long
def test_protocols_exceeding_memory_are_rejected(rig_file: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_campaign("byzantine", rig_file) == 4
    assert "for Wi-Fi and MQTT" in capsys.readouterr().err


def run_and_collect_checks(
    campaign: str, rig_file: Path, capsys: pytest.CaptureFixture[str], firmware: Path | None = None
) -> dict[str, Any]:
    """Runs the campaign; its checks by name."""
    campaign_file = rig_file.with_name("campaign.toml")
    campaign_file.write_text(campaign)
    run_campaign(str(campaign_file), rig_file, *(() if firmware is None else ("--firmware", str(firmware))))
    return {check["name"]: check for check in json.loads(capsys.readouterr().out)["checks"]}


@pytest.mark.long
def test_event_backlog_leaves_wifi_memory_free(rig_file: Path, capsys: pytest.CaptureFixture[str]) -> None:
    checks = run_and_collect_checks(EVENT_BACKLOG_CAMPAIGN, rig_file, capsys)
    assert checks["crashes"]["verdict"] == "valid", checks["crashes"]["detail"]
    (folder,) = (rig_file.parent / "runs").iterdir()
    events = [event for event in load_history(folder).events if event.kind in ("boot", "metrics")]
    assert {event.boot for event in events} == {1}, "no board started anew"
    min_system_free = min(event.fields["system_least"] for event in events if event.kind == "metrics")
    assert min_system_free > 4 * 1024 / 0.7, "the heap never took all that Wi-Fi had"
    max_heap_used = max(event.fields["heap_used"] for event in events if event.kind == "metrics")
    assert max_heap_used > 2 * 56 * 1024 / 0.7 * 0.9, (
        "events have piled up to the end of the two areas that a heap has at first"
    )


@pytest.mark.long
def test_state_that_fills_the_heap_at_boot_leaves_wifi_memory_free(
    rig_file: Path, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    """As a filled journal does with protocols that only just fit, such as those of the campaign `lifeguard`."""
    line = "self._stored = dict(self.vector)  # the vector as persisted"
    ballast = "self._ballast = [bytearray(480) for _ in range(40)]"
    firmware = copy_and_patch_firmware(tmp_path / "heavy", "core/gossip.py", line, f"{ballast}; {line}")
    campaign = '[campaign]\nname = "heavy"\nduration_s = 3.0\nvoters = 3\n[workload]\noperations_per_s = 5.0\n'
    checks = run_and_collect_checks(campaign, rig_file, capsys, firmware)
    assert checks["crashes"]["verdict"] == "valid", checks["crashes"]["detail"]
    (folder,) = (rig_file.parent / "runs").iterdir()
    reports = [event.fields for event in load_history(folder).events if event.kind == "metrics"]
    assert min(report["heap_used"] for report in reports) > 2 * 56 * 1024 / 0.7 * 0.97, "two areas were not enough"
    assert min(report["system_least"] for report in reports) > 0


@pytest.mark.long
def test_wifi_out_of_memory_is_reported(rig_file: Path, capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    """As where the system's memory is left in one piece: the heap takes all of it, and the board would stay deaf."""
    undivided_firmware = copy_and_patch_firmware(
        tmp_path / "whole", "ports/esp_memory.py", "_MAX_PIECES = const(6)", "_MAX_PIECES = const(0)"
    )
    crashes_check = run_and_collect_checks(EVENT_BACKLOG_CAMPAIGN, rig_file, capsys, undivided_firmware)["crashes"]
    assert crashes_check["verdict"] == "unknown", "no protocol did anything wrong"
    assert re.search(r"b\d ran out of memory for Wi-Fi: \d+ bytes left, at .* fewer protocols", crashes_check["detail"])


@pytest.mark.long
def test_boards_survive_twenty_restarts_under_load(rig_file: Path, capsys: pytest.CaptureFixture[str]) -> None:
    faults = [
        f'[[fault]]\nkind = "cycle"\nselect = ["b{number % 3 + 1}"]\nat_s = {2 + 5 * number}\nfor_s = 0.5\n'
        for number in range(20)
    ]
    head, _, rest = EVENT_BACKLOG_CAMPAIGN.partition("[[fault]]")
    campaign = (
        head.replace("duration_s = 10.0", "duration_s = 104.0") + "".join(faults) + rest[rest.index("[checks]") :]
    )
    checks = run_and_collect_checks(campaign, rig_file, capsys)
    assert checks["crashes"]["verdict"] == "valid", checks["crashes"]["detail"]
    assert "invalid" not in {check["verdict"] for check in checks.values()}, checks


@pytest.mark.long
def test_kept_lab_with_this_memory_needs_no_force(tmp_path: Path) -> None:
    session = CliSession(tmp_path)
    session.run_json("lab", "up", "--boards", "3", "--heap", "esp32-1.29")
    try:
        (tmp_path / "short.toml").write_text('[campaign]\nname = "short"\nduration_s = 2.0\nvoters = 3\n')
        output = session.run("run", "short.toml", "--rig", "lab", "--json", code=None).stdout
    finally:
        session.run("lab", "down")
    assert "--force" not in "".join(json.loads(output).get("notes", ()))


BLUETOOTH_SCRIPT = """
def count_regions():
    return len(esp32.idf_heap_info(esp32.HEAP_DATA))
class Shell:
    guard = journal = mqtt = config = between_messages = None
    working_bytes = 1000000
shell = Shell()
shell.guard = shell.journal = shell.mqtt = shell.config = shell
prepare(%r)
prepare(%r)
print(count_regions(), len(separators or ()))
held = [bytearray(1024) for _ in range(90)]
start(shell)
print(count_regions(), free() * 7 // 10240, _largest_free_block() * 7 // 10240)
"""


@pytest.mark.parametrize(
    ("document", "region_counts", "least_free_kib", "least_block_kib"),
    [
        ({"mqtt": {"tls": None}}, (4, 4), 22, 4),
        ({"mqtt": {"tls": {}}}, (1, 4), 22 + 25, 17),
        ({"mqtt": {"tls": None}, "keeps_ble": 1}, (1, 1), 22, 4),
    ],
    ids=["plain", "tls", "kept"],
)
def test_bluetooth_memory_is_freed_after_the_division(
    tmp_path: Path, document: dict[str, Any], region_counts: tuple[int, int], least_free_kib: int, least_block_kib: int
) -> None:
    """The heap then takes all that it may, and the system must still have its share."""
    with start_lab(tmp_path / "lab", "b1", heap="esp32") as lab:
        output = exec_on_board(lab, read_memory_module() + BLUETOOTH_SCRIPT % (document, document))
    first_count, separator_count, last_count, free_kib, block_kib = map(int, output.split())
    assert (first_count, last_count) == region_counts and separator_count == 6
    assert free_kib >= least_free_kib and block_kib >= least_block_kib
