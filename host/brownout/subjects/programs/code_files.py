"""Lists the code that a program may import from its folder, so that a study notices when it changes.

Data files are left out; data_files.py finds those that a program reads. Must not read the files' contents.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

from ...history.folder import MANIFEST, PLAN
from ...history.study_folder import is_study_folder

CODE_SUFFIXES = (
    *(".py", ".js", ".mjs", ".cjs", ".ts", ".rb", ".lua", ".pl", ".pm", ".php", ".sh", ".tcl", ".jl", ".clj", ".cljc"),
    *(".ex", ".exs", ".erl", ".beam", ".go", ".rs", ".c", ".h", ".java", ".class", ".jar", ".so", ".dll", ".wasm"),
)
LOCK_FILES = ("package-lock.json", "yarn.lock", "uv.lock", "poetry.lock", "requirements.txt", "Gemfile.lock", "go.sum")
GENERATED_FOLDERS = ("__pycache__", "node_modules", "target")
MAX_ENTRIES = 2000  # code files and folders; the list is made again after every run


class CodeFiles(NamedTuple):
    paths: list[Path]
    folders: list[Path]  # the folder and its subfolders; none if there is too much below it to look at


def list_code_files(folder: Path) -> CodeFiles:
    paths: list[Path] = []
    folders: list[Path] = []
    for parent, subfolders, names in os.walk(folder):
        folders.append(Path(parent))
        paths += [Path(parent, name) for name in sorted(names) if name.endswith(CODE_SUFFIXES) or name in LOCK_FILES]
        subfolders[:] = sorted(name for name in subfolders if not _is_generated(Path(parent, name)))
        if len(folders) + len(paths) > MAX_ENTRIES:
            return CodeFiles([path for path in paths if path.parent == folder], [])
    return CodeFiles(paths, folders)


def _is_generated(folder: Path) -> bool:
    """Whether it is hidden, or holds installed packages, a build or Brownout's own results."""
    if folder.name.startswith(".") or folder.name in GENERATED_FOLDERS or not os.access(folder, os.R_OK | os.X_OK):
        return True
    is_run = (folder / MANIFEST).exists() and (folder / PLAN).exists()
    return is_run or is_study_folder(folder) or (folder / "pyvenv.cfg").exists()
