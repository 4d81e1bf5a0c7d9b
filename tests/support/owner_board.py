"""A virtual board that holds its owner's files."""

from collections.abc import Mapping
from pathlib import Path

from brownout.labs.components.flash_image import Geometry, create, read_files
from virtual_lab_helpers import start_lab

OWNER_FILES = {
    "boot.py": b"print('mine')\n",
    "main.py": b"print('thermostat, three weeks of work')\n",
    "config.json": b'{"target": 21.5, "board": 1, "cluster": 7}\n',
    "log.csv": b"1,2\n",
}


class OwnerBoard:
    """b1 of a lab, with the files that a test wants there."""

    def __init__(self, folder: Path) -> None:
        self.lab = start_lab(folder, "b1")
        self.flash_image = self.lab.directory / "flash" / "b1.bin"

    def load_files(self, files: Mapping[str, bytes]) -> None:
        self.lab.labctl_json("power", "off", "b1")
        create(self.flash_image, Geometry(), files)
        self.lab.labctl_json("power", "on", "b1")

    def read_image(self) -> bytes:
        return self.flash_image.read_bytes()

    def load_image(self, image: bytes) -> None:
        self.lab.labctl_json("power", "off", "b1")
        self.flash_image.write_bytes(image)
        self.lab.labctl_json("power", "on", "b1")

    @property
    def files(self) -> dict[str, bytes]:
        """What is on its flash, once its power is off."""
        self.lab.labctl_json("power", "off", "b1")
        files = read_files(self.flash_image, Geometry())
        self.lab.labctl_json("power", "on", "b1")
        return files

    @property
    def write_count(self) -> int:
        """Programs and erases of its flash so far."""
        counters = self.lab.labctl_json("power", "state", "b1")["b1"]["flash"]
        return int(counters["programs"] + counters["erases"])
