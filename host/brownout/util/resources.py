"""Finds what ships with Brownout: firmware, protocols, rigs, board models and campaigns. Must not read them."""

from __future__ import annotations

import runpy
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from ..errors import RigError

_PACKAGE_FOLDER = Path(__file__).resolve().parents[1]
_BUNDLED_FOLDER = _PACKAGE_FOLDER / "subjects" / "bundled"


def firmware_directory() -> Path:
    """The folder with boot.py, main.py, manifest.py and package.json: in this package, or in the checkout around it."""
    for candidate in (_PACKAGE_FOLDER / "_firmware", _PACKAGE_FOLDER.parent.parent / "firmware"):
        if candidate.is_dir():
            return candidate
    raise RigError("the firmware is missing from this installation of brownout; reinstall it")


def firmware_package_directory() -> Path:
    """The folder of `brownout_node`, the package that runs on boards."""
    spec = find_spec("brownout_node")
    if spec is None or not spec.submodule_search_locations:
        raise RigError("the package brownout_node, the firmware, is not installed; install brownout again")
    return Path(next(iter(spec.submodule_search_locations)))


def entry_scripts_directory() -> Path:
    """The folder with the boot.py and main.py for `brownout_node`: its parent if both are there, else the default."""
    parent = firmware_package_directory().parent
    return parent if (parent / "boot.py").is_file() and (parent / "main.py").is_file() else firmware_directory()


def protocol_folders() -> list[Path]:
    """The folders of the protocols that boards load on request. Each has code, a check, campaigns, tests and a page."""
    return sorted(
        path for path in (firmware_directory() / "protocols").iterdir() if (path / f"{path.name}.py").exists()
    )


@cache
def frozen_release_definitions() -> dict[str, Any]:
    """The definitions in firmware/frozen/release.py, a script that MicroPython's build also runs."""
    return runpy.run_path(str(firmware_directory() / "frozen" / "release.py"))


def firmware_files(package: Path) -> dict[str, Path]:
    """Maps path on the board to local file, for each module of the firmware. package: its `brownout_node` folder."""
    modules: dict[str, str] = frozen_release_definitions()["modules"](str(package))
    return {name: Path(path) for name, path in sorted(modules.items())}


def rigs_directory() -> Path:
    return _BUNDLED_FOLDER / "rigs"


def board_models_directory() -> Path:
    return _BUNDLED_FOLDER / "models"


def campaigns_directory() -> Path:
    return _BUNDLED_FOLDER / "campaigns"


def bundled_campaigns() -> dict[str, Path]:
    """Maps name to file for all campaigns, including those in protocols' folders."""
    files = [file for folder in (campaigns_directory(), *protocol_folders()) for file in folder.glob("*.toml")]
    return {file.stem: file for file in sorted(files, key=lambda file: file.stem)}


def sample_node_programs() -> dict[str, Path]:
    """Maps file name to path for the sample registers in several languages, from which users can start a program."""
    return {file.name: file for file in sorted((_BUNDLED_FOLDER / "nodes").iterdir())}


def example_protocols() -> dict[str, Path]:
    """Maps name to folder for the example protocols."""
    return {file.parent.name: file.parent for file in sorted((_BUNDLED_FOLDER / "examples").glob("*/*.toml"))}


def protocols_with_bugs(collection: str) -> dict[str, Path]:
    """Maps name to folder for the protocols with which the search is measured. collection: a folder of bundled/."""
    return {file.parent.name: file.parent for file in sorted((_BUNDLED_FOLDER / collection).glob("*/bugs.toml"))}


def bundled_outage_campaigns() -> dict[str, Path]:
    """Maps name to file for the campaigns that test users' own firmware. Each comes with example firmware."""
    return {file.stem: file for file in sorted((_BUNDLED_FOLDER / "outages").glob("*.toml"))}


def bundled_studies() -> dict[str, Path]:
    """Maps name to file for the campaigns with a [sweep] table that reproduce published results."""
    return {file.stem: file for file in sorted((_BUNDLED_FOLDER / "studies").glob("*.toml"))}


def toml_names_in(directory: Path) -> list[str]:
    """Names of the TOML documents in one of these folders, sorted."""
    return sorted(path.stem for path in directory.glob("*.toml"))
