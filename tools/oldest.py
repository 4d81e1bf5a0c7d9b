"""Runs the link proxy's tests under the oldest Python that pyproject.toml allows: `make oldest`.

    python tools/oldest.py [FOLDER]

asyncio's handling of paused connections changed during Python 3.11, and Debian 12 ships the older behaviour. This uses
the distribution's own Python from /usr/bin or FOLDER, in an environment with only the packages that these tests import.
If the current one is the oldest, a newer `python3` on the PATH is used, so that both behaviours are tested. Without
either, it says so and exits. In CI that is a failure, unless the current one is itself the oldest supported minor
version. It must not install anything outside that environment.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
ENVIRONMENT = ROOT / ".venv-oldest"
PYTHON = ENVIRONMENT / "bin" / "python"
INSTALLED_FILE = ENVIRONMENT / "installed.txt"  # that Python's version, and the packages
PACKAGES = ("cbor2", "hypothesis", "paho-mqtt", "pyserial", "pytest", "pytest-timeout")
TESTS = (
    "tests/unit/hardware/gateway/test_proxy.py",
    "tests/unit/hardware/gateway/test_link_rules.py",
    "tests/unit/virtual/test_virtual_sites.py",
    "tests/system/test_serial_hub.py",
)
IMPORT_FOLDERS = ("host", "firmware", "testbed", "tests/support")
PYTHON_NAME = re.compile(r"python3(\.\d+)?")
Version = tuple[int, ...]


def min_supported_version() -> Version:
    """Returns the oldest minor version that the project supports."""
    return tuple(int(part) for part in PROJECT["requires-python"].removeprefix(">=").split("."))


def format_version(version: Version) -> str:
    return ".".join(map(str, version))


def query_python_version(python: Path) -> Version | None:
    script = "import sys, venv; print(*sys.version_info[:3])"
    result = subprocess.run(
        [python, "-c", script], capture_output=True, encoding="utf-8", errors="replace", check=False
    )
    return tuple(map(int, result.stdout.split())) if result.returncode == 0 else None


def find_oldest_python(folder: Path, min_version: Version) -> tuple[Version, Path] | None:
    """Returns the oldest supported Python in a folder."""
    candidates = [
        (query_python_version(path), path)
        for path in sorted(folder.glob("python3*"))
        if PYTHON_NAME.fullmatch(path.name)
    ]
    return min(
        ((version, path) for version, path in candidates if version is not None and version >= min_version),
        default=None,
    )


def choose_other_python(oldest: tuple[Version, Path] | None, current_version: Version) -> tuple[Version, Path] | None:
    """Returns the oldest Python if the other tests do not use it, and otherwise a newer one from the PATH."""
    if oldest is None or oldest[0] > current_version:
        return None
    if oldest[0] < current_version:
        return oldest
    if found := shutil.which("python3"):
        version = query_python_version(Path(found))
        if version is not None and version > current_version:
            return version, Path(found)
    return None


def required_packages() -> list[str]:
    """Returns the packages with their version bounds from pyproject.toml."""
    lines = [*PROJECT["dependencies"], *PROJECT["optional-dependencies"]["test"]]
    return [line for line in lines if re.split(r"[<>=]", line)[0] in PACKAGES]


def create_environment(python: Path, version: Version) -> None:
    """Creates the environment unless it is up to date. uv installs the packages, as Debian's Python has no pip."""
    expected_contents = "\n".join([format_version(version), *required_packages()])
    if INSTALLED_FILE.exists() and INSTALLED_FILE.read_text(encoding="utf-8") == expected_contents:
        return
    print(f"installing the tools of these tests into {ENVIRONMENT.name} ...", flush=True)
    subprocess.run([python, "-m", "venv", "--clear", "--without-pip", ENVIRONMENT], check=True)
    uv = [sys.executable, "-m", "uv", "--quiet", "pip", "install", "--python", PYTHON]
    subprocess.run([*uv, *required_packages()], check=True)
    INSTALLED_FILE.write_text(expected_contents, encoding="utf-8")


def main(folder: Path) -> int:
    min_version, current_version = min_supported_version(), sys.version_info[:3]
    oldest = find_oldest_python(folder, min_version)
    other = choose_other_python(oldest, current_version)
    if other is None:
        oldest_description = (
            f"Python {format_version(oldest[0])} is the oldest" if oldest else "there is no such Python"
        )
        print(
            f"make oldest: not run. In {folder} {oldest_description} from {format_version(min_version)} on,"
            f" and `make test` uses {format_version(current_version)}:"
            " the links' proxy is tested under that alone. A machine with Debian 12 has an older one."
        )
        return 1 if os.environ.get("CI") and current_version[:2] != min_version else 0
    version, python = other
    print(f"make oldest: the tests of the links' proxy under Python {format_version(version)} ({python})", flush=True)
    create_environment(python, version)
    paths = os.pathsep.join(str(ROOT / folder) for folder in IMPORT_FOLDERS)
    command = [PYTHON, "-m", "pytest", "-p", "no:cacheprovider", *TESTS]
    return subprocess.run(command, cwd=ROOT, env={**os.environ, "PYTHONPATH": paths}, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(Path(*sys.argv[1:2] or ["/usr/bin"])))
