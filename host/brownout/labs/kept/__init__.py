"""A persistent ("kept") virtual lab, which `brownout lab up` starts and leaves running."""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from pathlib import Path

from ...config.rig.boards import BoardSpec
from ...config.rig.file import LabConfig, Rig
from ...errors import RigError
from ...util.disk_cache import state_folder
from ...util.operating_system import require_linux
from ...util.toml_keys import PATH, RIG_FILE, Key, TableKeys
from ...util.toml_reader import TomlTable


@dataclass(frozen=True)
class PersistentLabSpec(LabConfig):
    table_header = "[lab]"
    rung = "virtual"

    directory: Path

    @classmethod
    def read(cls, document: TomlTable, rig: Rig) -> Rig:
        require_linux("a virtual lab")
        directory = Path(LAB_KEYS.read(document.get_table("lab")).get("directory") or default_lab_directory())
        return replace(rig, place=cls(directory), boards=_read_lab_boards(directory))


def default_lab_directory() -> Path:
    """The default folder of `brownout lab up`."""
    return state_folder() / "lab"


def _read_lab_boards(directory: Path) -> tuple[BoardSpec, ...]:
    """The boards listed in the running lab's lab.json."""
    path = directory / "lab.json"
    try:
        state = json.loads(path.read_text(encoding="utf-8"))
        entries = state["boards"]
        names = list(entries)
        return tuple(
            BoardSpec(
                name=name,
                port=str(directory / "serial" / name),
                mesh="serial" if entries[name].get("serial_only") else "mqtt",
            )
            for name in names
        )
    except FileNotFoundError:
        raise RigError(f"no lab is running in {directory}; start one: brownout lab up") from None
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise RigError(f"{path} cannot be read ({error}); stop the lab and start it again: brownout lab down") from None


LAB_KEYS = TableKeys(RIG_FILE, "[lab]", "The running virtual boards of `brownout lab up`.", {
    "directory": Key(PATH, "the `--directory` of that command, if it had one", None),
})  # fmt: skip
PLACE = PersistentLabSpec
