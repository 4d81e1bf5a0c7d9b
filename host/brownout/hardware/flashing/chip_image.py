"""Writes and verifies images on many boards at once, with esptool for the ESP32 family and picotool for RP2 boards.

    write_images([ImageTarget("b1", "/dev/serial/by-id/...", "esp32", Path("firmware.bin"))])

Each board gets its own process of the tool, so that a hung port does not hold up the others; only picotool
runs for one board at a time. WrittenImages records which boards have which image, so that an interrupted batch can be
resumed. A board is started only after verification, because MicroPython creates a file system when it first starts.
Then it is watched until it runs. Must not touch flash that the image does not cover, except for remains of other
firmware where MicroPython looks for its file system.
"""

from __future__ import annotations

import hashlib
import json
import sys
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from mpremote.transport import TransportError

from ...contracts import Progress, quiet
from ...errors import RigError, UsageError
from ...util.atomic_write import write_text
from . import esptool_session
from .board_port import PortSharedError, find_port_by_serial_number
from .esptool_session import REPORT_PREFIX, SLOW_BAUD_RATE, WriteRequest
from .first_start import BoardConsole, StartResult, watch_start
from .partitions import ESP32_IMAGE_OFFSETS as ESP32_IMAGE_OFFSETS
from .partitions import is_micropython_image
from .prompt import BoardPrompt, UnresponsiveError
from .tool_errors import explain_tool_failure
from .tool_process import MAX_SILENCE_S, ToolResult, run_while_it_progresses
from .tool_process import RP2_CHIPS as RP2_CHIPS

PORTS_FOLDER = Path("/dev/serial/by-id")  # port names in this folder include the USB serial number
NO_DEVICE_EXIT_CODE = 249  # picotool's exit code if no board is in its boot loader
BOOT_LOADER_TIMEOUT_S = 15.0
POLL_INTERVAL_S = 0.5
# picotool claims every Pico that is in its boot loader before it compares serial numbers, and holds them until it ends.
_PICOTOOL_LOCK = threading.Lock()


@dataclass(frozen=True)
class ImageTarget:
    """A board and the image to write to it.

    port: a path or socket://HOST:PORT; for an RP2 board, its USB serial number.
    offset: the image's address in flash, if it is not the chip's default.
    reset: put the board into its boot loader and restart it afterwards (by DTR and RTS, at MicroPython's prompt, or
        over USB). If False, the board must already be in its boot loader, and stays there.
    """

    board: str
    port: str
    chip: str
    image: Path
    offset: int | None = None
    reset: bool = False


@dataclass(frozen=True)
class ImageResult:
    board: str
    error: str | None = None
    skipped: bool = False  # the board already had this image
    cleared: bool = False  # remains of other firmware were erased
    release: str = ""  # of the MicroPython that has given its prompt afterwards
    note: str = ""  # why the board was not seen to run, or a crash that it has survived


class WrittenImages:
    """Records which boards have which image, in a file next to the rig. A board is recorded only after verification.

    hardware_id: the board's MAC or USB serial number, which reveals a swapped board; empty if it does not answer.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._lock = threading.Lock()
        try:
            self._digests: dict[str, str] = json.loads(path.read_text(encoding="utf-8")) if path.exists() else {}
            if not isinstance(self._digests, dict):
                raise ValueError("not a JSON object")
        except (OSError, ValueError) as error:
            raise RigError(f"{path} cannot be read ({error}); delete it to write every board again") from None

    @staticmethod
    def image_digest(target: ImageTarget) -> str:
        header = f"{target.chip} {target.offset} ".encode()
        return hashlib.sha256(header + target.image.read_bytes()).hexdigest()

    def find_board_with_image(self, target: ImageTarget) -> str | None:
        """The hardware id of the board of this name that got this image; None if none did."""
        digest, _, recorded_id = self._digests.get(_image_record_key(target), "").partition(" ")
        return recorded_id if digest == self.image_digest(target) else None

    def has_image(self, target: ImageTarget, hardware_id: str = "") -> bool:
        recorded_id = self.find_board_with_image(target)
        return recorded_id is not None and hardware_id in ("", recorded_id)

    def remove_entry(self, target: ImageTarget) -> None:
        self._update_and_save_entry(target, None)

    def record_image(self, target: ImageTarget, hardware_id: str = "") -> None:
        self._update_and_save_entry(target, f"{self.image_digest(target)} {hardware_id}".strip())

    def _update_and_save_entry(self, target: ImageTarget, digest: str | None) -> None:
        with self._lock:
            self._digests.pop(_image_record_key(target), None)
            if digest is not None:
                self._digests[_image_record_key(target)] = digest
            write_text(self.path, json.dumps(self._digests, indent=2, sort_keys=True) + "\n")


def _image_record_key(target: ImageTarget) -> str:
    return f"{target.board} {'image' if target.offset is None else hex(target.offset)}"


def write_images(
    targets: Sequence[ImageTarget],
    *,
    jobs: int = 8,
    progress: Progress = quiet,
    written: WrittenImages | None = None,
    ports_folder: Path = PORTS_FOLDER,
) -> list[ImageResult]:
    """Writes and verifies all images. Returns one result per target, in order, with any failure in its `error`.

    ports_folder: the folder where an RP2 board that runs MicroPython is found by its USB serial number.
    """
    for target in targets:
        if target.chip not in (*ESP32_IMAGE_OFFSETS, *RP2_CHIPS):
            raise UsageError(
                f"board {target.board}: unknown chip {target.chip!r}; allowed:"
                f" {', '.join((*ESP32_IMAGE_OFFSETS, *RP2_CHIPS))}"
            )
        if not target.image.is_file():
            raise UsageError(f"board {target.board}: no image {target.image}")
    progress("writing images", 0, len(targets))
    with ThreadPoolExecutor(max(1, min(jobs, len(targets)))) as pool:
        futures = [pool.submit(_write_image_if_changed, target, written, ports_folder, progress) for target in targets]
        for finished_count, _future in enumerate(as_completed(futures), 1):
            progress("writing images", finished_count, len(targets))
    return [future.result() for future in futures]


def picotool_command(target: ImageTarget) -> list[str]:
    """Returns the picotool command (https://github.com/raspberrypi/picotool) that loads and verifies; `-x` restarts.

    `-f` forces a program built with the Raspberry Pi SDK into the boot loader. It leaves a board already there alone.
    """
    file_type = "uf2" if target.image.suffix == ".uf2" else "bin"
    offset_args = [] if target.offset is None else ["-o", hex(target.offset)]
    # MicroPython reports the serial number in lower case, the boot loader in upper case; picotool is case-sensitive.
    board_args = ["--ser", target.port.upper(), *(["-f"] if target.reset else [])]
    load_args = ["load", "-v", *(["-x"] if target.reset else [])]
    return ["picotool", *load_args, str(target.image.absolute()), "-t", file_type, *offset_args, *board_args]


def enter_boot_loader(target: ImageTarget, ports_folder: Path = PORTS_FOLDER) -> bool:
    """Sends an RP2 board from MicroPython into its boot loader. Returns False if no port has its serial number.

    picotool cannot do this, because MicroPython lacks the USB interface that picotool uses for it.
    """
    port = _find_rp2_port(target, ports_folder)
    if not port:
        return False
    # The port disappears as the board restarts. Other firmware gives no prompt, but picotool may be able to force it.
    with suppress(OSError, TransportError, UnresponsiveError):
        try:
            with BoardPrompt(target.board, port) as prompt:
                prompt.start_program("import machine\nmachine.bootloader()")
        except PortSharedError as error:
            raise RigError(f"board {target.board} at {port}: {error}") from error
    return True


def _find_rp2_port(target: ImageTarget, ports_folder: Path) -> str:
    """Returns "" if no port has the board's serial number."""
    links = [str(path) for path in ports_folder.glob("*") if f"_{target.port}-".lower() in path.name.lower()]
    return links[0] if links else find_port_by_serial_number(target.port)  # without udev, there are no links


def _write_image_if_changed(
    target: ImageTarget, written_images: WrittenImages | None, ports_folder: Path, progress: Progress
) -> ImageResult:
    known_id = None if written_images is None else written_images.find_board_with_image(target)
    if written_images is not None and known_id is None:
        written_images.remove_entry(target)  # from now on the board may hold a partial image
    if target.chip in RP2_CHIPS:
        hardware_id = target.port.upper()
        is_same_board = written_images is not None and written_images.has_image(target, hardware_id)
        # The serial number names the chip itself, so the record holds for it wherever it is now.
        result = ImageResult(target.board, skipped=True) if is_same_board else _write_rp2(target, ports_folder)
    else:
        result, hardware_id = _write_esp32(target, known_id or "", progress)
        if known_id is not None and not hardware_id:  # it does not answer; nothing was written, so its entry stays
            return result
    if written_images is not None and result.error is None:
        written_images.record_image(target, hardware_id)
    elif written_images is not None:
        written_images.remove_entry(target)
    return result


def _write_rp2(target: ImageTarget, ports_folder: Path) -> ImageResult:
    try:
        is_restarting = target.reset and enter_boot_loader(target, ports_folder)
        _run_picotool(target, BOOT_LOADER_TIMEOUT_S if is_restarting else 0.0)
    except RigError as error:
        return ImageResult(target.board, str(error))
    # Other firmware need not have a serial port.
    if not target.reset or target.offset is not None or not is_micropython_image(target.image.read_bytes()):
        return ImageResult(target.board)
    console = BoardConsole(lambda: _find_rp2_port(target, ports_folder))
    start = watch_start(console, target.chip, target.port, is_micropython=True, tell_user=lambda _text: None)
    return _add_start(ImageResult(target.board), target, start)


def _run_picotool(target: ImageTarget, retry_for_s: float) -> None:
    """Retries for up to `retry_for_s` while no board has appeared in the boot loader."""
    try:
        while True:
            # The time that other boards take does not count.
            with _PICOTOOL_LOCK:
                start_s = time.monotonic()
                result = run_while_it_progresses(picotool_command(target))
                retry_for_s -= time.monotonic() - start_s + POLL_INTERVAL_S
            if result.exit_code != NO_DEVICE_EXIT_CODE or retry_for_s < 0:
                break
            time.sleep(POLL_INTERVAL_S)
    except OSError as error:
        raise RigError(f"board {target.board}: cannot run picotool ({error})") from None
    if result.exit_code:
        raise RigError(_describe_tool_failure(target, "load", result))


def _write_esp32(target: ImageTarget, skip_mac: str, progress: Progress) -> tuple[ImageResult, str]:
    """Returns the result and the chip's MAC address, which is empty if it did not answer."""
    offset = ESP32_IMAGE_OFFSETS[target.chip] if target.offset is None else target.offset
    request = WriteRequest(target.port, target.chip, str(target.image.absolute()), offset, target.reset, skip_mac)
    facts: dict[str, Any] = {}
    tool_result = _run_esptool(target, request, facts, progress)
    if tool_result.exit_code and facts.get("is_fast"):
        progress(f"{target.board}: failed at {request.baud_rate} baud; trying again at {SLOW_BAUD_RATE}", 1, 1)
        tool_result = _run_esptool(target, replace(request, baud_rate=SLOW_BAUD_RATE), facts, progress)
    error = _describe_tool_failure(target, facts["step"], tool_result) if tool_result.exit_code else None
    result = ImageResult(target.board, error, "skipped" in facts, "cleared" in facts)
    return _add_start(result, target, StartResult(**facts.get("start", {}))), facts.get("mac", "")


def _run_esptool(target: ImageTarget, request: WriteRequest, facts: dict[str, Any], progress: Progress) -> ToolResult:
    """Runs esptool_session.py, and adds what it reports to `facts`."""

    def take_report(line: str) -> bool:
        if not line.startswith(REPORT_PREFIX):
            return False
        report = json.loads(line.removeprefix(REPORT_PREFIX))
        facts.update(report)
        if report.get("step") == "write-flash":  # from here on, nobody needs to hold BOOT
            progress(f"{target.board}: the writing begins", 1, 1)
        if "request" in report:
            progress(f"{target.board}: {report['request']}", 1, 1)
        return True

    facts["step"] = "connect"
    argv = [sys.executable, "-P", "-u", "-m", esptool_session.__name__, json.dumps(asdict(request))]
    return run_while_it_progresses(argv, take_report)


def _describe_tool_failure(target: ImageTarget, step: str, result: ToolResult) -> str:
    reason = f"no progress for {MAX_SILENCE_S:.0f} s" if result.has_stalled else explain_tool_failure(result.output, "")
    return f"board {target.board} at {target.port}: {step}: {reason}"


def _add_start(result: ImageResult, target: ImageTarget, start: StartResult) -> ImageResult:
    if start.problem:
        return replace(
            result, error=f"board {target.board} at {target.port}: written and verified, but {start.problem}"
        )
    return replace(result, release=start.release, note=start.note)
