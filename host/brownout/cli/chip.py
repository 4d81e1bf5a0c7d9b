"""brownout chip: makes flash images, and writes them to chips."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ..errors import RigError, UsageError
from ..util.outputs import write_output
from .common import FILE, FOLDER, NEW_FILE, current_command_name, find_local_rig_files, json_option, plain_option
from .printing import echo_line, print_result, rich_console
from .progress import LiveProgress

if TYPE_CHECKING:
    from ..hardware.flashing.chip_image import ImageResult


@click.group()
def chip() -> None:
    """Write images to chips.

    An image can hold MicroPython itself, a file system, or a journal: the area of flash in which Brownout's firmware
    keeps its data.
    """


@chip.command()
@click.argument("image", type=FILE)
@click.argument("boards", nargs=-1, required=True, metavar="BOARD=PORT...")
@click.option(
    "--chip",
    "family",
    required=True,
    help="The boards' chip: esp32, esp32s2, esp32s3, esp32c3, esp32c6, rp2040 or rp2350.",
)
@click.option(
    "--offset",
    help="Where to write: a flash offset on an ESP32, such as 0x200000, or a memory address on a Pico, whose flash "
    "begins at 0x10000000. By default, where the chip's firmware starts, and IMAGE has to be firmware for that "
    "chip; a .uf2 file has its own addresses.",
)
@click.option(
    "--jobs",
    type=click.IntRange(1, 64),
    default=8,
    show_default=True,
    help="Number of boards written in parallel. Picos are written one after the other.",
)
@click.option("--no-reset", is_flag=True, help="The boards are already in their boot loaders; leave them there.")
@click.option(
    "--done",
    "record",
    type=NEW_FILE,
    help="A file in which to record the boards that have been written, so that you can resume. Boards that it lists "
    "with the same image are skipped.",
)
@plain_option
@json_option
def write(
    image: Path, boards: tuple[str, ...], family: str, offset: str | None, jobs: int, no_reset: bool,
    record: Path | None, as_json: bool,
) -> None:  # fmt: skip
    """Write IMAGE to boards and verify it.

    BOARD is a name for the board in the output. For an ESP32, PORT is its serial port, and esptool writes the image.
    For a Pico, PORT is its USB serial number or its path in /dev/serial/by-id, and picotool writes the image.

    By default, the command first puts the boards into their boot loaders. If a Pico's firmware does not allow that,
    hold its BOOTSEL button while you power it up.

    An image for more flash than an ESP32 has is refused. After writing MicroPython, the command waits for the prompt
    and names the release. If a board is not seen to start, it says why, and exits with code 4.

    If IMAGE is MicroPython for an ESP32, and other firmware has left data where MicroPython keeps its files, the start
    of that data is erased, since MicroPython would not start. If a rig file in this folder lists one of the ports, the
    command needs that rig's lock.
    """
    from dataclasses import asdict

    from ..hardware.flashing.board_output import join_problems
    from ..hardware.flashing.boot_images import require_boot_image
    from ..hardware.flashing.chip_image import RP2_CHIPS, ImageResult, ImageTarget, WrittenImages, write_images

    flash_offset = None if offset is None else _parse_int_option("--offset", offset, "0x200000")
    targets = []
    for argument in boards:
        name, _, port = argument.partition("=")
        if not name or not port or port.startswith("-"):
            raise UsageError(f"{argument!r}: expected BOARD=PORT, such as b1=/dev/serial/by-id/usb-...")
        if family in RP2_CHIPS and port.startswith("/"):
            serial_match = re.search(r"_([0-9A-Za-z]+)-if\d\d$", port)
            if serial_match is None:
                raise UsageError(
                    f"{argument!r}: a Pico is named by its USB serial number, such as {name}=E66038B713596F29"
                )
            port = serial_match[1]
        targets.append(ImageTarget(name, port, family, image, flash_offset, not no_reset))
    with _lock_rigs_with_ports([target.port for target in targets]), LiveProgress() as progress:
        if flash_offset is None:
            require_boot_image(image, family)
        results = write_images(targets, jobs=jobs, progress=progress, written=WrittenImages(record) if record else None)
    # A Pico that the record lists is not contacted, so its path is the only sign of it.
    for index, argument in enumerate(boards):
        name, _, port = argument.partition("=")
        if family in RP2_CHIPS and results[index].skipped and port.startswith("/") and not Path(port).exists():
            results[index] = ImageResult(name, f"board {name}: {port} does not exist; is the board plugged in?")
    skipped_text = "has it already" + (", by the record; it was not asked" if family in RP2_CHIPS else "")
    rows = (f"{result.board:12} {_describe_result(result, skipped_text)}" for result in results)
    print_result(as_json, [asdict(result) for result in results], rows)
    _warn_of_old_release(results, family)
    errors = [result.error for result in results if result.error]
    if errors:
        raise RigError(join_problems(errors), definite=False)


def _describe_result(result: ImageResult, skipped_text: str) -> str:
    if result.error:  # one that quotes the board is printed only once, as the command's error
        outcome = "failed" if "\n" in result.error else result.error
    else:
        outcome = skipped_text if result.skipped else "written and verified"
    cleared_text = "remains of other firmware erased" if result.cleared else ""
    release_text = f"{result.release} runs" if result.release else ""
    return "; ".join(filter(None, (outcome, cleared_text, release_text, result.note)))


def _warn_of_old_release(results: Sequence[ImageResult], family: str) -> None:
    from ..config.rig.boards import load_board_models
    from ..hardware.flashing.install_advice import DOWNLOADS_URL
    from ..hardware.flashing.releases import describe_old_release

    images = " or ".join(model.image for model in load_board_models() if model.chip == family)
    for release in dict.fromkeys(result.release for result in results):
        if warning := describe_old_release(release, f"Download a newer {images} from {DOWNLOADS_URL}"):
            echo_line(f"warning: {warning}", err=True)


@contextmanager
def _lock_rigs_with_ports(ports: Sequence[str]) -> Iterator[None]:
    """Locks each rig of this folder that has one of these ports, or Picos with these serial numbers."""
    from ..config.rig.file import load_rig
    from ..labs.kinds import lab_kind_for

    def is_among_ports(port: str) -> bool:
        return any(
            Path(port).resolve() == Path(other).resolve() or f"_{other}-".lower() in port.lower() for other in ports
        )

    with ExitStack() as stack:
        for rig_file in {Path(name).resolve() for name in find_local_rig_files()}:
            try:
                rig = load_rig(str(rig_file))
            except UsageError:  # no command can be using it
                continue
            if any(is_among_ports(board.port) for board in rig.boards):
                stack.enter_context(lab_kind_for(rig.in_use()).lock_boards(current_command_name()))
        yield


def _parse_int_option(option: str, text: str, example: str) -> int:
    try:
        return int(text, 0)
    except ValueError:
        raise UsageError(f"{option}: {text!r} is not a number such as {example}") from None


@chip.command()
@click.argument("image", type=FILE)
@click.option("--out", "target", type=NEW_FILE, required=True, help="The new image, for `brownout chip write`.")
def journal(image: Path, target: Path) -> None:
    """Add a journal partition to IMAGE.

    The journal is the area of flash in which Brownout's firmware keeps its data. IMAGE is a stock MicroPython image for
    an ESP32. The new image has an empty file system, so writing it erases a board's files and journal. Run `brownout
    flash` afterwards.
    """
    from ..hardware.flashing.partitions import add_journal_partition

    partitioned_image = add_journal_partition(image.read_bytes(), str(image))
    write_output(target, partitioned_image.image)
    for partition in partitioned_image.partitions:
        size_text = "the rest of the flash" if partition.size is None else f"{partition.size >> 10} KiB"
        rich_console().print(f"{partition.name:12} {partition.offset:#10x}  {size_text}")
    if partitioned_image.changed:
        rich_console().print(
            f"written   {target}; it erases a board's files, so run `brownout flash` afterwards", highlight=False
        )
    else:
        rich_console().print(f"{image} already has a journal; {target} is an unchanged copy")


@chip.command()
@click.argument("image", type=FILE)
@click.option(
    "--drive",
    type=FOLDER,
    help="The mount point of the board's drive. By default, the image goes to each drive of the right chip that is "
    "found under /media, /run/media or /mnt.",
)
def uf2(image: Path, drive: Path | None) -> None:
    """Copy a UF2 IMAGE to boards in BOOTSEL mode.

    A Pico that is powered up with its BOOTSEL button held appears as a USB drive. The command checks that IMAGE is a
    well-formed UF2 file for that chip, copies it, and waits for the board to restart. It does not read the flash back.
    """
    from ..hardware.flashing.uf2 import MOUNT_ROOTS, copy_to_drive, find_uf2_drives, validate_uf2

    chip_name = validate_uf2(image.read_bytes(), str(image))
    target_drives = (
        [drive]
        if drive
        else [path for path, drive_chip in find_uf2_drives(MOUNT_ROOTS).items() if drive_chip == chip_name]
    )
    if not target_drives:
        raise RigError(
            f"no drive of an {chip_name} is mounted; hold BOOTSEL while powering the board on, or use --drive"
        )
    for path in target_drives:
        rich_console().print(f"{path}: {copy_to_drive(image, path)} blocks, and the board has started")


@chip.command()
@click.argument("image", type=FILE)
@click.option("--chip", "family", type=click.Choice(["rp2040", "rp2350"]), required=True, help="The target chip.")
@click.option("--address", required=True, help="The flash address, such as 0x10100000.")
@click.option("--out", "target", type=NEW_FILE, required=True, help="The UF2 file to write.")
def pack(image: Path, family: str, address: str, target: Path) -> None:
    """Convert IMAGE to a UF2 file.

    UF2 is the format that a Pico accepts on its USB drive. IMAGE is raw flash content: a file system from `brownout
    flash --as-image`, for example.
    """
    from ..hardware.flashing.uf2 import PAYLOAD_BYTES, encode_uf2

    flash_address = _parse_int_option("--address", address, "0x10100000")
    if flash_address % PAYLOAD_BYTES or not 0x10000000 <= flash_address < 0x12000000:
        raise UsageError(f"--address: {address} is not a page boundary in the flash, which begins at 0x10000000")
    write_output(target, encode_uf2(image.read_bytes(), flash_address, family))
    rich_console().print(f"written   {target}")
