"""Checks that the firmware uses only what MicroPython provides, by running mypy with each port's stubs from PyPI.

The stubs of different ports share file names, so each set is installed into `.venv/stubs/PORT` on first use. The check
looks for modules, names and arguments that MicroPython lacks. The firmware itself has no type annotations, and errors
inside the stubs are ignored.

    python tools/lint_firmware.py [PORT ..]     exit code 0: nothing found; 1: found; 2: the stubs cannot be installed
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from brownout import resources

ROOT = Path(__file__).resolve().parent.parent
PORTS = {  # port -> its own files
    "unix": ("unix.py",),
    "esp32": ("esp32.py", "chip.py", "esp_memory.py"),
    "rp2": ("rp2.py", "chip.py"),
}
FIRMWARE = Path(sys.prefix) / "stubs" / "firmware"
VERSION = "~=1.29.0"
# Error codes that need annotations or result from untyped code. The rest check that names exist and calls are valid.
OFF = "var-annotated union-attr assignment index has-type misc arg-type import-untyped operator list-item"

CONFIG = """[mypy]
python_version = 3.11
platform = linux
custom_typeshed_dir = {stubs}
mypy_path = {firmware}:{stubs}
explicit_package_bases = true
no_site_packages = true
check_untyped_defs = true
warn_unused_ignores = true
disable_error_code = {off}

[mypy-brownout_rom,pathlib]
ignore_missing_imports = true

[mypy-brownout_node.core.config]
disable_error_code = attr-defined
"""


def stubs_of(port: str) -> Path:
    """Returns the folder of a port's stubs, installing them on first use."""
    folder = Path(sys.prefix) / "stubs" / port
    if not (folder / "stdlib").is_dir():
        packages = [f"micropython-{port}-stubs{VERSION}", f"micropython-stdlib-stubs{VERSION}"]
        uv = [sys.executable, "-m", "uv", "--quiet", "pip", "install", "--python", sys.executable]
        command = [*uv, "--no-deps", "--target", str(folder), *packages]
        if subprocess.run(command).returncode != 0:
            print(f"lint_firmware: no stubs for {port}: uv could not install {' '.join(packages)}", file=sys.stderr)
            sys.exit(2)
    return folder


def lay_out() -> None:
    """Copies the firmware into the layout that it has on boards; in the source, each protocol has its own folder."""
    shutil.rmtree(FIRMWARE, ignore_errors=True)
    files = resources.frozen_release()["sources"](ROOT / "firmware", ROOT / "firmware/brownout_node")
    for name, path in files.items():
        (FIRMWARE / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(path, FIRMWARE / name)


def files_of(port: str) -> list[str]:
    """Returns the firmware files for this port: all except those of other ports."""
    others = {name for names in PORTS.values() for name in names} - set(PORTS[port])
    return [
        str(path) for path in sorted(FIRMWARE.rglob("*.py")) if path.parent.name != "ports" or path.name not in others
    ]


def lint(port: str) -> bool:
    """True if nothing was found."""
    stubs = stubs_of(port)
    with tempfile.TemporaryDirectory() as folder:
        config = Path(folder) / "mypy.ini"
        codes = ", ".join(OFF.split())
        config.write_text(CONFIG.format(stubs=stubs, firmware=FIRMWARE, off=codes), encoding="utf-8")
        cache = str(Path(sys.prefix) / "stubs" / f".cache-{port}")
        command = [sys.executable, "-m", "mypy", "--config-file", str(config), "--cache-dir", cache, *files_of(port)]
        done = subprocess.run(command, cwd=FIRMWARE.parent, capture_output=True, encoding="utf-8", errors="replace")
    found = [line for line in done.stdout.splitlines() if line.startswith("firmware") and ": error:" in line]
    if "checked" not in done.stdout and not done.stdout.startswith("Success"):
        found.append(f"mypy did not finish: {done.stdout}{done.stderr}")
    print("\n".join([f"firmware against the stubs of {port}: {len(found) or 'nothing'} found", *found]))
    return not found


def main(arguments: list[str]) -> int:
    unknown = set(arguments) - set(PORTS)
    if unknown:
        print(f"lint_firmware: {', '.join(sorted(unknown))}: not a port; allowed: {', '.join(PORTS)}", file=sys.stderr)
        return 2
    lay_out()
    found = [lint(port) for port in arguments or PORTS]
    return 0 if all(found) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
