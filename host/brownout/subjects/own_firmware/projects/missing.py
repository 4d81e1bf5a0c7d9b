"""Tells from the console of a project that does not start whether it lacks a module or a file, and how to supply it."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from itertools import chain, takewhile
from pathlib import Path

from ....history.consoles.tracebacks import FRAME, Frame, list_frames
from .project import Project, find_start, load_project, parse_source
from .settings import make_up_json

MAX_LEVELS_ABOVE = 3  # an example may lie this deep in its library's repository
MISSING_MODULE = re.compile(r"no module named '([\w.]+)'")
COMPUTER_MODULES = {"subprocess", "multiprocessing", "tkinter", "sqlite3", "serial", "flask", "paho", "numpy", "RPi"}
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

    # The search ends at the latest exception, since the program has got over any earlier one.
    for index, line in reversed([*enumerate(lines)]):
        ends_traceback = index > 0 and lines[index - 1].startswith('  File "') and not line.startswith(" ")
        if match := MISSING_MODULE.search(line):
            return _explain_missing_module(root, match[1], load_project(path, library_source))
        if REFUSED_PEER.search(line):
            return PLACEHOLDER_ADVICE
        if line.startswith(OLD_ESPNOW_ERROR):
            return OLD_ESPNOW_ADVICE
        if line.startswith(("SyntaxError", "NameError")):  # before a comment, the mark is taken for a name
            return load_project(path, library_source).describe_byte_order_marks()
        if "ENOENT" in line:
            frames = list_frames(takewhile(FRAME.match, reversed(lines[:index])))
            return _explain_missing_files(root, load_project(path, library_source), frames)
        if ends_traceback or re.match(r"\w*(?:Error|Exception)\b", line):  # it failed for another reason
            break
    return ""


def _explain_missing_module(root: Path, module: str, project: Project) -> str:
    if module == "btree":
        return "the project imports btree, which a Pico W lacks; give --board esp32"
    if module in COMPUTER_MODULES:
        return f"a program imports {module}, so it is for a computer; name only the boards' programs with --program"
    if match := re.search(rf"^\s*(?:from|import) +({re.escape(module)}\.[\w.]+)", project.source, re.MULTILINE):
        module = match[1]  # the error names only the first part that is missing
    elif match := re.search(r"^\s*from +lib +import +(\w+)", project.source, re.MULTILINE):
        module = f"lib.{match[1]}" if module == "lib" else module
    package, _, rest = module.partition(".")
    if rest and (root / f"{package}.py").is_file():
        return f"the project imports {module}, but its own {package}.py hides that package; rename or remove that file"
    folder = root if rest and (package == "lib" or (root / package).is_dir()) else root / "lib"
    file = folder / f"{module.replace('.', '/')}.py"
    neighbours = (path for depth in range(3) for path in sorted(root.resolve().parent.glob("*/" * depth + file.name)))
    above = filter(Path.is_file, (parent / file.name for parent in root.resolve().parents[:MAX_LEVELS_ABOVE]))
    origin = next(chain(neighbours, above), "that module from where the project's author did")
    return (
        f"the project imports {module}, which neither it nor a virtual board has; get {origin}, and save it as {file}"
    )


def _explain_missing_files(root: Path, project: Project, frames: Sequence[Frame]) -> str:
    """frames: of the error, the innermost first. If one of their lines names a missing file, no other is meant."""
    texts = [*(_read_line(project, frame) for frame in frames), project.source]
    missing = (
        {name: suffix for name, suffix in FILE_NAME.findall(text) if name not in project.files} for text in texts
    )
    suffixes = next(filter(None, missing), {})
    if certificates := [name for name, suffix in suffixes.items() if suffix in CERTIFICATE_SUFFIXES]:
        return (
            f"the project lacks a certificate or key: put {', '.join(certificates)} into {root}. An empty file will"
            " do, since a virtual board does not encrypt unless you give --certificate and --key"
        )
    names_text = f", probably {' or '.join(suffixes)}" if suffixes else ""
    advice = f"the project opens a file that it does not contain{names_text}; put that into {root}"
    return advice + "".join(_suggest_contents(project, name) for name in suffixes if name.endswith(".json"))


def _read_line(project: Project, frame: Frame) -> str:
    lines = project.files.get(frame.file.lstrip("/"), b"").splitlines()
    return b"".join(lines[frame.line - 1 : frame.line]).decode(errors="replace")


def _suggest_contents(project: Project, file: str) -> str:
    readers = (project.files[name] for name in project.modules if file.encode() in project.files[name])
    document = next(filter(None, map(make_up_json, map(parse_source, readers))), None)
    return f". For {file}, this may do: {json.dumps(document)}" if document else ""
