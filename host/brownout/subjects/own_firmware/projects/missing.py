"""Tells from the console of a project that does not start whether it lacks a module or a file, and how to supply it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from .project import Project, find_start, load_project

MISSING_MODULE = re.compile(r"no module named '([\w.]+)'")
FILE_NAME = re.compile(r"""["'](?:\.?/)?([\w./-]*\w\.(der|pem|crt|cer|key|json|txt|cfg|conf|ini|dat|bin))["']""")
CERTIFICATE_SUFFIXES = ("der", "pem", "crt", "cer", "key")
REFUSED_PEER = re.compile(r"^ValueError: invalid buffer length|^OSError.*ESP_ERR_ESPNOW_(?:NOT_FOUND|EXIST)")
PLACEHOLDER_ADVICE = (
    "ESP-NOW refused a peer. If its MAC is a placeholder, replace that by any MAC of a single device, such as"
    r" b'\x02\x00\x00\x00\x00\x01'; `new outage` then gives it to the other board"
)
OLD_ESPNOW_ERROR = "ImportError: can't import name espnow"
OLD_ESPNOW_ADVICE = (
    "the project is for an ESP-NOW from before MicroPython 1.21. Replace `from esp import espnow` by `import espnow`,"
    " and its `init()` by `active(True)`"
)


def explain_missing_part(path: Path, library_source: str, lines: Sequence[str]) -> str:
    """Returns an empty string if these lines show no such thing."""
    root = find_start(path)[0]
    for line in reversed(lines):
        if match := MISSING_MODULE.search(line):
            return _explain_missing_module(root, match[1], load_project(path, library_source))
        if REFUSED_PEER.search(line):
            return PLACEHOLDER_ADVICE
        if line.startswith(OLD_ESPNOW_ERROR):
            return OLD_ESPNOW_ADVICE
        if "ENOENT" in line:
            return _explain_missing_files(root, load_project(path, library_source))
        if re.match(r"\w*(?:Error|Exception)\b", line):  # it failed for another reason
            break
    return ""


def _explain_missing_module(root: Path, module: str, project: Project) -> str:
    if module == "btree":  # it is written in C, so the user cannot add it
        return "the project imports btree, which a virtual board lacks; test this program on a real board"
    if match := re.search(rf"^\s*(?:from|import) +({re.escape(module)}\.[\w.]+)", project.source, re.MULTILINE):
        module = match[1]  # the error names only the first part that is missing
    package, _, rest = module.partition(".")
    if rest and (root / f"{package}.py").is_file():
        return f"the project imports {module}, but its own {package}.py hides that package; rename or remove that file"
    folder = root if rest and (root / package).is_dir() else root / "lib"
    return (
        f"the project imports {module}, which neither it nor a virtual board has; get that module from where the"
        f" project's author did, and save it as {folder / module.replace('.', '/')}.py"
    )


def _explain_missing_files(root: Path, project: Project) -> str:
    suffixes = {name: suffix for name, suffix in FILE_NAME.findall(project.source) if name not in project.files}
    if certificates := [name for name, suffix in suffixes.items() if suffix in CERTIFICATE_SUFFIXES]:
        return (
            f"the project lacks a certificate or key: put {', '.join(certificates)} into {root}. An empty file will"
            " do, since a virtual board does not encrypt unless you give --certificate and --key"
        )
    names_text = f", probably {' or '.join(suffixes)}" if suffixes else ""
    return f"the project opens a file that it does not contain{names_text}; put that into {root}"
