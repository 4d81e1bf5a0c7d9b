"""The boot ROM and the stand-ins as bytecode. Compiling them would be the larger part of each simulated boot."""

from __future__ import annotations

import hashlib
import tempfile
from contextlib import suppress
from functools import cache
from importlib.metadata import version
from pathlib import Path

from .....labs.components.flash_image import ROM
from .....util.disk_cache import cache_folder
from .....util.micropython import run_mpy_cross

ROM_LINK = ".rom"  # in the folder of the flash files; tracebacks show the simulator's frames under this name
STAND_IN_FOLDER = "lib"  # boards find it at /rom

_temporary_folders: list[tempfile.TemporaryDirectory[str]] = []  # they last as long as this process


def find_compiled_rom() -> Path:
    """A folder like the ROM's. It is made when it is first needed, and kept in the user's cache."""
    folder = cache_folder("simulated-rom") / _hash_inputs()
    if folder.exists():
        return folder
    try:
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as drafts:
            draft = _compile_into(Path(drafts))
            with suppress(OSError):  # another process was quicker
                draft.rename(folder)
    except OSError:
        return _compile_without_cache()
    return folder


@cache
def _compile_without_cache() -> Path:
    _temporary_folders.append(tempfile.TemporaryDirectory(prefix="brownout-rom-"))
    return _compile_into(Path(_temporary_folders[-1].name))


def _list_sources() -> list[Path]:
    return sorted(path.relative_to(ROM) for path in ROM.rglob("*.py"))


@cache
def _hash_inputs() -> str:
    digest = hashlib.sha256(version("mpy-cross").encode())
    for name in _list_sources():
        digest.update(bytes(name) + (ROM / name).read_bytes())
    return digest.hexdigest()[:16]


def _compile_into(parent: Path) -> Path:
    folder = parent / "rom"
    for name in _list_sources():
        # Tracebacks show the names under which a board would have found the sources.
        is_stand_in = name.parts[0] == STAND_IN_FOLDER
        shown_name = f"/rom/{name.relative_to(STAND_IN_FOLDER)}" if is_stand_in else f"{ROM_LINK}/{name}"
        target = (folder / name).with_suffix(".mpy")
        target.parent.mkdir(parents=True, exist_ok=True)
        run_mpy_cross("-s", shown_name, "-o", str(target), str(ROM / name), check=True)
    return folder
