"""Writes out the firmware, or an example protocol as shipped or with one of its known bugs. Must not run them."""

from __future__ import annotations

import shutil
import tomllib
from pathlib import Path
from typing import Any

from ...errors import UsageError
from ...protocols.skeleton import create_new_folder
from ...util import resources

FIRMWARE_EXAMPLE = "firmware"
BUGS_FILE = "bugs.toml"  # in the folder of an example that has known bugs


def read_example_bugs(name: str) -> dict[str, dict[str, Any]]:
    """Returns an example's bugs by name. A bug's `change` is a list of (old text, new text)."""
    path = resources.example_protocols()[name] / BUGS_FILE
    document = tomllib.loads(path.read_text(encoding="utf-8")) if path.exists() else {"bug": []}
    return {bug["name"]: bug for bug in document["bug"]}


def create_example(name: str, folder: Path, bug: str | None = None) -> list[Path]:
    """Writes an example into a new folder and returns its files. Raises UsageError for an unknown example or bug."""
    if name not in resources.example_protocols():
        allowed = ", ".join([*resources.example_protocols(), FIRMWARE_EXAMPLE])
        raise UsageError(f"{name!r}: no such example; allowed: {allowed}")
    bugs = read_example_bugs(name)
    if bug is not None and bug not in bugs:
        raise UsageError(f"--bug: {bug!r}; allowed: {', '.join(bugs) or f'none for {name}'}")
    create_new_folder(folder)
    written_paths = []
    for file in sorted(resources.example_protocols()[name].glob("*.*")):
        text = file.read_text(encoding="utf-8")
        if bug is not None and file.name == f"{name}.py":
            text = apply_text_replacements(text, bugs[bug]["change"])
        written_paths.append(folder / file.name)
        written_paths[-1].write_text(text, encoding="utf-8")
    return written_paths


def copy_firmware(folder: Path, bug: str | None = None) -> None:
    """Writes the files that boards run into a new folder, laid out as `--firmware` expects them."""
    if bug is not None:
        raise UsageError(f"--bug: {bug!r}; allowed: none for {FIRMWARE_EXAMPLE}")
    create_new_folder(folder)
    package = resources.firmware_package_directory()
    targets = {resources.entry_scripts_directory() / name: folder / name for name in ("boot.py", "main.py")}
    for name_on_board, path in resources.firmware_files(package).items():
        is_optional = not path.is_relative_to(package)
        targets[path] = folder / (Path("protocols", path.parent.name, path.name) if is_optional else name_on_board)
    for path, target in targets.items():
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, target)


def apply_text_replacements(text: str, changes: list[list[str]]) -> str:
    """Applies the changes to the text. Raises ValueError unless each old text occurs exactly once."""
    for old, new in changes:
        if text.count(old) != 1:
            raise ValueError(f"the text to replace occurs {text.count(old)} times, not once: {old!r}")
        text = text.replace(old, new)
    return text
