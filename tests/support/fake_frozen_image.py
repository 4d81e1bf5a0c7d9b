"""What an image with the firmware frozen in has, as files under a path that boards take for frozen: for tests only."""

from __future__ import annotations

import runpy
from collections.abc import Mapping
from hashlib import sha256
from pathlib import Path

from brownout.config.rig.boards import load_board_model
from brownout.hardware.flashing.build import ENTRY_FILES, FirmwareFile, build_firmware
from brownout.util import resources

FROZEN_PATH = ".frozen_image"


def frozen_image_files(source: Path | None = None, folder: str = FROZEN_PATH) -> tuple[FirmwareFile, ...]:
    """The package, compiled whole as a build of MicroPython does it, and the module that names it."""
    firmware_directory = resources.firmware_directory()
    release = runpy.run_path(str(firmware_directory / "frozen" / "release.py"))
    package = resources.firmware_package_directory() if source is None else source / "brownout_node"
    module_path = Path(release["write_module"](source or firmware_directory, package)) / release["NAME"]
    data_by_path: Mapping[str, bytes] = {
        file.path: file.data
        for file in build_firmware(load_board_model("virtual"), source, unstripped=True).files
        if file.path not in ENTRY_FILES
    } | {module_path.name: module_path.read_bytes()}
    return tuple(
        FirmwareFile(f"{folder}/{name}", data, sha256(data).hexdigest()) for name, data in data_by_path.items()
    )
