"""Gets packages of micropython-lib: from a folder that the user names, or by `mip` into the user's cache.

They are the real ones, since their bugs are part of a project's behaviour. `requests`, `ssl`, `mip` and `asyncio` are
frozen into the boards' interpreter. Must not run any of their code.
"""

from __future__ import annotations

import hashlib
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

from ....config.campaign.under_test import NEWEST_RELEASE, is_index_url
from ....errors import RigError
from ....util.disk_cache import cache_folder
from ....util.interpreter import require_interpreter

# Module -> its version in MicroPython 1.30. First those of the stock images, then those that projects often install.
VERSIONS = {
    "umqtt.simple": "1.8.1",
    "umqtt.robust": "1.0.3",
    "ntptime": "0.2.2",
    "aioble": "0.6.3",
    "aioespnow": "0.1.0",
    "upysh": "0.6.1",
    "ssd1306": "0.1.0",
    "sdcard": "0.2.1",
    "logging": "0.6.2",
    "hmac": "3.4.4",
    "datetime": "4.1.0",
}
# Those that differ in 1.29, which stand for all earlier releases. They raise other errors for a short answer.
EARLIER_VERSIONS = {"umqtt.simple": "1.8.0", "ntptime": "0.2.0", "aioble": "0.6.2", "sdcard": "0.2.0"}
INSTALL_TIMEOUT_S = 60.0
OTHER_FOLDERS = {"unix-ffi", "tests", "examples"}  # of a checkout; they have modules of the same names


def find_version(module: str, release: str = "") -> str:
    """The version that belongs to this release of MicroPython, by default the newest."""
    is_earlier = release not in ("", NEWEST_RELEASE)
    return EARLIER_VERSIONS.get(module, VERSIONS[module]) if is_earlier else VERSIONS[module]


def read_package(module: str, source: str = "", release: str = "") -> dict[str, bytes]:
    """Returns a package's files by their paths below lib/. source: a folder, or the URL of an index for `mip`."""
    is_folder = bool(source) and not is_index_url(source)
    folder = Path(source) if is_folder else _install_into_cache(module, find_version(module, release), source)
    if files := _read_module(folder, module):
        return files
    raise RigError(f"the project imports {module}, which is not in {folder}")


def _read_module(folder: Path, module: str) -> dict[str, bytes]:
    """Finds it in a checkout of micropython-lib, or in a folder like a board's lib/."""
    stem = module.replace(".", "/")
    for name in (f"{stem}.py", f"{stem}/__init__.py", f"{stem}.mpy"):
        found = [path for path in folder.rglob(name) if OTHER_FOLDERS.isdisjoint(path.relative_to(folder).parts)]
        if path := min(found, key=lambda path: len(path.parts), default=None):
            paths = sorted(path.parent.glob("*.py")) if path.stem == "__init__" else [path]
            return {str(Path(name).with_name(path.name)): path.read_bytes() for path in paths}
    return {}


def _install_into_cache(module: str, version: str, index: str) -> Path:
    package = f"{module}@{version}"
    index_suffix = index and f"-{hashlib.sha256(index.rstrip('/').encode()).hexdigest()[:12]}"
    folder = cache_folder("micropython-lib") / (package + index_suffix)
    if folder.is_dir():
        return folder
    micropython = require_interpreter().path
    folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder.parent) as scratch:
        draft = Path(scratch, "lib")
        # Debian's build lacks the command `-m mip`, but has the module.
        call = f"mip.install({module!r}, {index or None!r}, {str(draft)!r}, {version!r}, mpy=False)"
        try:
            command = [micropython, "-c", f"import mip; {call}"]
            result = subprocess.run(
                command, capture_output=True, encoding="utf-8", timeout=INSTALL_TIMEOUT_S, check=False, cwd=scratch
            )
            last_line = (result.stdout + result.stderr).strip().rpartition("\n")[2]
        except subprocess.TimeoutExpired:
            last_line = f"no answer in {INSTALL_TIMEOUT_S:g} s"
        if last_line != "Done":  # its exit code is 0 even after a failure
            raise RigError(
                f"the project imports {module}, and `mip` could not get {package}: {last_line}; name a checkout of"
                " micropython-lib with --library, or with `library` in [under_test]"
            )
        with suppress(OSError):  # another run was quicker
            draft.rename(folder)
    return folder
