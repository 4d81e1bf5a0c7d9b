"""Measures how much heap the firmware needs on a 32-bit board, for each set of protocols in a bundled campaign.

    python tools/heap.py [--only CAMPAIGN .. | --minutes MINUTES]

For each set, it simulates a campaign, records what one board receives, and replays that to the firmware on two
interpreters (heap32/). MicroPython's unix port has a fixed-size heap, like a chip, so the tool searches for the
smallest heap with which the board still works. That port is 64-bit; the WebAssembly port, under Node, shows how much
less the same board needs with 32 bits. The results go into host/brownout/hardware/flashing/heap_needs.py. The tool
needs `node` and `npm`, and installs the package from heap32/package.json into heap32/. With --minutes, it instead
reports the heap that one of three boards retains over that time; an hour takes half an hour. It must not judge the
results.
"""

from __future__ import annotations

import argparse
import ast
import fcntl
import json
import re
import shutil
import struct
import subprocess
import sys
import tempfile
from bisect import bisect_left
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import mpy_cross
from brownout.config.campaign.file import Campaign, load_campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.boards import load_board_model
from brownout.config.rig.file import load_rig
from brownout.hardware.flashing.build import FirmwareFile, build_firmware
from brownout.labs.doctor import find_micropython
from brownout.labs.simulated.factories import BoardFactories
from brownout.labs.simulated.flash import SimFlash
from brownout.labs.simulated.runs import simulate
from brownout.on_gateway.mqtt_packets import build_publish
from brownout.protocols.registry import PROTOCOLS
from brownout.util import resources
from brownout_node.core.node import Node
from brownout_node.storage.journal import format_genesis

ROOT = Path(__file__).resolve().parent.parent
HEAP32_FOLDER = ROOT / "tools" / "heap32"
THREE_BOARD_CAMPAIGN = HEAP32_FOLDER / "three.toml"  # three boards with the default protocols
sys.path.insert(0, str(HEAP32_FOLDER))
from mpy_heap import code_heap_bytes  # noqa: E402 - beside what else runs a board

KIB = 1024
SEED = 1
REPLAY_MS = 6000  # the heap has stopped growing by then
STARTUP_MS = 60
AMPLE_HEAP_BYTES = 600 * KIB
STEP_BYTES = 2 * KIB  # the precision of the search for the smallest heap
GC_OVERHEAD = 3 / 8 / 32  # the share of a heap that is overhead: three bits for each block of 32 bytes
MAX_HEADROOM_BYTES = 48 * KIB  # the most that a board needs beyond the heap that it retains
MIN_PACKET_FRACTION = 0.98  # of the packets sent with AMPLE_HEAP_BYTES of heap; a board that sends fewer has run out
TIMEOUT_S = 300.0  # only a guard against hangs
MODEL_NAME = "esp32"
# Loaded by every board with Wi-Fi and a stock image.
BASE_MODULES = ("ports.common", "ports.esp32", "storage.files", "startup", "transport.mqtt")
RECORDER_MODULE = "core.recorder"  # ESP32s load it only if the rig asks for it
MAX_BOARDS = 10  # larger campaigns are not measured, because their rosters use heap too
LARGE_ROSTER_SIZE = 50
NEEDS_FILE = ROOT / "host" / "brownout" / "hardware" / "flashing" / "heap_needs.py"
TABLE_PATTERN = re.compile("(?<=# <heap>\n).*(?=# </heap>\n)", re.DOTALL)


@dataclass(frozen=True)
class HeapNeed:
    """The needs of a set of protocols, in bytes.

    used_bytes, used_frozen_bytes: the heap in use once the firmware runs, as files and frozen.
    min_heap_bytes: the smallest heap with which a board worked, with the firmware as files.
    compiled_bytes: the size of the loaded files.
    """

    protocols: tuple[str, ...]
    used_bytes: int
    used_frozen_bytes: int
    min_heap_bytes: int
    compiled_bytes: int

    @property
    def files_kib(self) -> int:
        return -(-self.min_heap_bytes // KIB)

    @property
    def frozen_kib(self) -> int:
        return -(-(self.min_heap_bytes - self.used_bytes + self.used_frozen_bytes) // KIB)


def campaigns_by_protocol_set() -> dict[tuple[str, ...], str]:
    """Each set of protocols that a bundled campaign loads -> the campaign with the most voters that loads it."""
    largest: dict[tuple[str, ...], Campaign] = {}
    for name in list(resources.bundled_campaigns()):
        campaign = load_campaign(name)
        current = largest.get(campaign.protocols)
        if campaign.boards <= MAX_BOARDS and (current is None or campaign.voters > current.voters):
            largest[campaign.protocols] = campaign
    return {protocols: campaign.name for protocols, campaign in largest.items()}


# The messages for a board.


class MessageCapturingNode(Node):
    """A simulated board's node that records (now_ms, source, message) for everything that it receives."""

    def __init__(self, received: list[tuple[int, int, bytes]], *arguments: Any) -> None:
        self._received = received
        super().__init__(*arguments)

    def receive(self, source: int, data: bytes, now_ms: int) -> None:
        self._received.append((now_ms, source, data))
        super().receive(source, data, now_ms)


@cache
def _busiest_board_traffic(campaign_name: str) -> tuple[dict[str, Any], list[tuple[int, int, bytes]]]:
    """Returns (config.json, received messages) for the board that receives the most in its first boot."""
    first_boots: dict[str, tuple[dict[str, Any], list[tuple[int, int, bytes]]]] = {}

    def make_factories(config: Mapping[str, Any]) -> BoardFactories:
        def make_node(*arguments: Any) -> Node:
            received: list[tuple[int, int, bytes]] = []
            first_boots.setdefault(config["name"], (dict(config), received))
            return MessageCapturingNode(received, *arguments)

        return BoardFactories(node=make_node)

    rig = load_rig("sim")
    simulate(plan(load_campaign(campaign_name), rig, SEED), rig, parts=make_factories)
    return max((boot for boot in first_boots.values() if boot[0]["mesh"] == "mqtt"), key=lambda boot: len(boot[1]))


def _mqtt_publish_packet(config: Mapping[str, Any], source: int, message: bytes) -> bytes:
    """Returns the message as the broker would forward it, at QoS 0."""
    names = {row[0]: row[1] for row in config["roster"]}
    name = config["name"]
    topic = f"{config['bed']}/" + (f"g/{names[source]}/{name}" if source in names else f"cmd/{name}")
    return build_publish(topic.encode(), message)


def compile_firmware(protocols: Sequence[str], is_complete: bool = False, is_tight: bool = False) -> list[FirmwareFile]:
    """Returns the compiled files for a board with Wi-Fi.

    is_complete: with nothing left out, as in an image. is_tight: as a plain ESP32 gets them, without line numbers.
    """
    model = load_board_model(MODEL_NAME)
    built = build_firmware(model, protocols=protocols, unstripped=is_complete, line_numbers=not is_tight)
    return [file for file in built.files if file.path.endswith(".mpy")]


def write_firmware(folder: Path, files: Sequence[FirmwareFile]) -> None:
    shutil.rmtree(folder / "brownout_node", ignore_errors=True)
    for file in files:
        target = folder / file.path
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(file.data)


def write_board_folder(folder: Path, name: str, flight: int = 1) -> dict[str, Any]:
    """Writes a board of this campaign into a folder, with the traffic that it will receive. Returns its config."""
    config, received = _busiest_board_traffic(name)
    config = config | {"telemetry": "mqtt", "flight": flight}  # as in a run on a board without a cable
    config["mqtt"] = config["mqtt"] | {"host": "192.0.2.1"}  # a name would load transport/dns.py
    packets = [(now_ms, _mqtt_publish_packet(config, source, message)) for now_ms, source, message in received]
    write_firmware(folder, compile_firmware(config["protocols"]))
    flash = SimFlash()
    format_genesis(flash, config["cluster"], config["board"])
    (folder / "journal").write_bytes(bytes(flash.data))
    (folder / "config.json").write_text(json.dumps(config), encoding="utf-8")
    (folder / "traffic").write_bytes(
        b"".join(struct.pack("<IH", now_ms, len(packet)) + packet for now_ms, packet in packets)
    )
    for name in ("surroundings", "clock"):
        compiled, source = folder / f"{name}.mpy", HEAP32_FOLDER / f"{name}.py"
        subprocess.run([mpy_cross.mpy_cross, "-O3", "-s", "s", "-o", str(compiled), str(source)], check=True)
    return config


# One board.


@cache
def install_wasm_port() -> str:
    """Installs the 32-bit MicroPython beside run.mjs if necessary, and returns the path of node."""
    node, npm = shutil.which("node"), shutil.which("npm")
    if node is None or npm is None:
        sys.exit("no `node` or no `npm` on this machine: install them (Debian: apt-get install nodejs npm)")
    package = HEAP32_FOLDER / "package.json"
    with package.open(encoding="utf-8") as file:
        fcntl.flock(file, fcntl.LOCK_EX)  # tests run in parallel
        for name, version in json.load(file)["dependencies"].items():
            installed_manifest = HEAP32_FOLDER / "node_modules" / name / "package.json"
            if (
                not installed_manifest.exists()
                or json.loads(installed_manifest.read_text(encoding="utf-8"))["version"] != version
            ):
                command = [npm, "install", "--no-package-lock", "--no-audit", "--no-fund", "--silent"]
                subprocess.run(command, cwd=HEAP32_FOLDER, check=True, timeout=TIMEOUT_S)
    return node


def _modules_to_import(folder: Path) -> list[str]:
    config = json.loads((folder / "config.json").read_text(encoding="utf-8"))
    names = [
        *BASE_MODULES,
        *(f"core.{protocol}" for protocol in config["protocols"]),
        *([RECORDER_MODULE] * config["flight"]),
    ]
    return [f"brownout_node.{name}" for name in names]


def run_board_on_wasm_port(folder: Path, duration_ms: int = REPLAY_MS) -> dict[str, Any]:
    """Runs the board with run.mjs, which has no heap limit, and returns its report."""
    command = [
        install_wasm_port(),
        str(HEAP32_FOLDER / "run.mjs"),
        str(folder),
        str(duration_ms),
        *_modules_to_import(folder),
    ]
    timeout_s = TIMEOUT_S + duration_ms / 1000
    result = subprocess.run(
        command, capture_output=True, encoding="utf-8", errors="replace", check=True, timeout=timeout_s
    )
    report: dict[str, Any] = json.loads(result.stdout.splitlines()[-1])
    if report["said"]:
        raise RuntimeError(f"the board in {folder} does not run on MicroPython's WebAssembly port: {report['said']}")
    return report


def run_board_on_unix_port(folder: Path, heap_bytes: int) -> tuple[int, int, int]:
    """Returns (available bytes, peak bytes, packet count) from on_unix.py. The count is 0 if the board failed."""
    with tempfile.TemporaryDirectory(prefix="brownout-heap-") as directory:
        folder_copy = shutil.copytree(folder, directory, dirs_exist_ok=True)  # start from a fresh journal
        command = [
            find_micropython(),
            "-X",
            f"heapsize={heap_bytes}",
            str(HEAP32_FOLDER / "on_unix.py"),
            str(REPLAY_MS),
        ]
        result = subprocess.run(
            # The firmware imports its protocols itself, as on a board: only after it has unloaded config.py.
            [*command, *(f"brownout_node.{name}" for name in BASE_MODULES)],
            cwd=folder_copy,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            check=False,
            timeout=TIMEOUT_S,
        )
    lines = result.stdout.splitlines()
    if result.returncode or len(lines) != 1 or result.stderr:
        return heap_bytes, 0, 0
    available_bytes, peak_bytes, packet_count = ast.literal_eval(lines[0])
    return available_bytes, peak_bytes, packet_count


class MinHeapSearch:
    """Finds the smallest heap with which a board on the unix port behaves as it does with plenty."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        available_bytes, self.peak_bytes, self._expected_packet_count = run_board_on_unix_port(folder, AMPLE_HEAP_BYTES)
        self._harness_bytes = AMPLE_HEAP_BYTES * (1 - GC_OVERHEAD) - available_bytes
        if not self._expected_packet_count:
            raise RuntimeError(f"the board in {folder} does not run even with {AMPLE_HEAP_BYTES // KIB} KiB")

    def is_heap_enough(self, heap_bytes: int) -> bool:
        """heap_bytes: the bytes available to the firmware itself."""
        size = round((heap_bytes + self._harness_bytes) / (1 - GC_OVERHEAD))
        return run_board_on_unix_port(self._folder, size)[2] >= MIN_PACKET_FRACTION * self._expected_packet_count

    def find_min_heap(self) -> int:
        """Returns the smallest heap with which the board works, rounded up to STEP_BYTES."""
        sizes = range(self.peak_bytes + STEP_BYTES, self.peak_bytes + MAX_HEADROOM_BYTES, STEP_BYTES)
        return sizes[bisect_left(sizes, True, hi=len(sizes) - 1, key=self.is_heap_enough)]


def _read_loaded_modules(folder: Path, report: Mapping[str, Any]) -> list[bytes]:
    paths = [folder / f"{module.replace('.', '/')}.mpy" for module in report["modules"]]
    return [path.read_bytes() for path in paths if path.exists() and path.parent != folder]


def measure_frozen_heap(folder: Path, protocols: Sequence[str]) -> int:
    """Returns the heap bytes that the running firmware uses if frozen. Leaves the image's files in the folder.

    Frozen code stays in flash with its names and constants, so this is the heap that the files use, minus those.
    """
    write_firmware(folder, compile_firmware(protocols, is_complete=True))
    report = run_board_on_wasm_port(folder, STARTUP_MS)
    return int(report["started"] - report["names"] - sum(map(code_heap_bytes, _read_loaded_modules(folder, report))))


def measure_heap_need(campaign_name: str) -> HeapNeed:
    """Measures what the boards of one campaign need."""
    with tempfile.TemporaryDirectory(prefix="brownout-heap-") as directory:
        folder = Path(directory)
        config = write_board_folder(folder, campaign_name)
        report_32_bits, search = run_board_on_wasm_port(folder), MinHeapSearch(folder)
        min_heap_bytes = round(search.find_min_heap() * report_32_bits["most"] / search.peak_bytes)
        compiled_bytes = sum(map(len, _read_loaded_modules(folder, report_32_bits)))
        frozen_bytes = measure_frozen_heap(folder, config["protocols"])
    return HeapNeed(tuple(config["protocols"]), report_32_bits["started"], frozen_bytes, min_heap_bytes, compiled_bytes)


def measure_retained_heap(duration_s: float = REPLAY_MS / 1000) -> int:
    """Returns the peak heap retained by one of three ESP32s that run the default protocols from files, in bytes."""
    with tempfile.TemporaryDirectory(prefix="brownout-heap-") as directory:
        campaign, folder = Path(directory) / THREE_BOARD_CAMPAIGN.name, Path(directory) / "board"
        folder.mkdir()
        text = THREE_BOARD_CAMPAIGN.read_text(encoding="utf-8")
        campaign.write_text(
            re.sub("(?m)^duration_s = .*", f"duration_s = {max(15.0, duration_s)}", text), encoding="utf-8"
        )
        config = write_board_folder(folder, str(campaign), flight=0)
        write_firmware(folder, compile_firmware(config["protocols"], is_tight=True))
        return int(run_board_on_wasm_port(folder, round(1000 * duration_s))["most"])


def measure_heap_per_board(campaign_name: str) -> tuple[int, float]:
    """Returns (the number of boards in the campaign, KiB of heap for each additional board)."""
    with tempfile.TemporaryDirectory(prefix="brownout-heap-") as directory:
        folder = Path(directory)
        config = write_board_folder(folder, campaign_name)
        small_roster_bytes = run_board_on_wasm_port(folder)["most"]
        roster = config["roster"]
        extra_rows = [[number, f"b{number}", 0] for number in range(len(roster) + 1, LARGE_ROSTER_SIZE + 1)]
        (folder / "config.json").write_text(json.dumps({**config, "roster": roster + extra_rows}), encoding="utf-8")
        large_roster_bytes = run_board_on_wasm_port(folder)["most"]
    return len(roster), (large_roster_bytes - small_roster_bytes) / KIB / len(extra_rows)


# Output.


def protocol_code_sizes(names: Collection[str] = PROTOCOLS) -> dict[str, int]:
    """Returns the bytes of compiled files that each of these protocols adds, for those in the firmware."""
    base_paths = {file.path for file in compile_firmware((), is_complete=True)}
    return {
        name: sum(len(file.data) for file in compile_firmware((name,)) if file.path not in base_paths)
        for name in sorted(names)
        if PROTOCOLS[name].source is None
    }


def format_needs_table(needs: Sequence[HeapNeed], roster_size: int, board_kib: float) -> str:
    """Formats the measurements for host/brownout/hardware/flashing/heap_needs.py."""
    rows = "\n".join(f'    "{" ".join(need.protocols)}": ({need.files_kib}, {need.frozen_kib}),' for need in needs)
    size_rows = "\n".join(f'    "{name}": {size},' for name, size in protocol_code_sizes().items())
    files_factor = max(need.used_bytes / need.compiled_bytes for need in needs)
    frozen_factor = max(need.used_frozen_bytes / need.compiled_bytes for need in needs)
    return f"""\
# Protocols -> KiB, with the firmware as files and frozen into the image.
NEEDS = {{
{rows}
}}
# Protocol -> bytes of compiled files that it brings, and bytes of heap for each, as files and frozen.
SIZES = {{
{size_rows}
}}
FACTORS = ({files_factor:.2f}, {frozen_factor:.2f})
# The roster that was measured with, and KiB for each further board.
ROSTER = {roster_size}
BOARD_KIB = {board_kib:.2f}
"""


def write_needs_file(needs: Sequence[HeapNeed], roster_size: int, board_kib: float) -> None:
    """Writes the measurements into heap_needs.py."""
    table = format_needs_table(needs, roster_size, board_kib)
    NEEDS_FILE.write_text(
        TABLE_PATTERN.sub(lambda _old: table, NEEDS_FILE.read_text(encoding="utf-8")), encoding="utf-8"
    )


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--only", nargs="+", metavar="CAMPAIGN", help="measure these, and write nothing")
    parser.add_argument("--minutes", type=float, help="measure an ESP32 for so long, and write nothing")
    options = parser.parse_args(arguments)
    if options.minutes:
        used_bytes = measure_retained_heap(60 * options.minutes)
        print(f"in use in {options.minutes:g} minutes of a campaign of three: {used_bytes / KIB:.1f} KiB")
        return
    needs = []
    names = options.only or list(campaigns_by_protocol_set().values())
    if not options.only:
        print(
            f"in use in a campaign of three: {measure_retained_heap() / KIB:.1f} KiB, the default protocols from files",
            flush=True,
        )
    for name in names:
        needs.append(need := measure_heap_need(name))
        print(f"{name}: {', '.join(need.protocols)}: {need.files_kib} KiB, frozen {need.frozen_kib}", flush=True)
    if not options.only:
        write_needs_file(needs, *measure_heap_per_board(names[0]))


if __name__ == "__main__":
    main()
