"""Reads a MicroPython project as it was published, and works out what its author would have put on the board.

That is the folder with main.py, the settings that exist only as an example or not at all, and the packages of
micropython-lib that it imports. Must not change the project's files, or run them.
"""

from __future__ import annotations

import ast
import os
import re
import sys
import warnings
from codecs import BOM_UTF8
from collections.abc import Container, Iterable, Iterator, Mapping, MutableMapping
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path, PurePosixPath

from ....config.campaign.under_test import ESP32, PICO_W, is_index_url
from ....errors import RigError, UsageError
from ....history.folder import MANIFEST, PLAN
from . import library
from .settings import SETTINGS_MODULE, fill_in_macs, fill_in_wifi, make_up_settings

START_FILES = ("boot.py", "main.py")
BLOCK_BYTES = 4096
MAX_BYTES = 800 * 1024  # of a larger project, only what its code refers to goes onto the flash
FLASH_BYTES = 1024 * 1024  # of a virtual board's file system
MAX_NAMED_FILES = 3
MAX_ROLES = 3  # a folder with more programs is a collection, of which the user has to choose
COMMENT_LINE = re.compile(r"^[ \t]*#.*", re.MULTILINE)
_EXAMPLE = "(?:example|sample|template|dist|default)"
EXAMPLE_MARK = re.compile(rf"[._-]{_EXAMPLE}(?=\.\w+$|$)|(?<![^/]){_EXAMPLE}(?!\.\w+$)[._-]", re.IGNORECASE)
PICO_SIGNS = re.compile(r"""Pin\(\s*["'](?:LED|WL_GPIO)|ADC\(\s*4\s*\)|0xa11140|status\(\)\s*(?:[!=>]=|<)\s*3\b""")
ESP32_SIGNS = re.compile(r"\b(?:AIO)?ESPNow\(|ATTN_11DB|DEEPSLEEP_RESET")
SIGNS_BY_BOARD = {ESP32: (("esp", "esp32"), ESP32_SIGNS), PICO_W: (("rp2",), PICO_SIGNS)}  # its modules, and other code
SHARED_FOLDERS = (".", "lib", "libs", "common", "shared")
# Beside the roles' folders, a file with such a name is for a computer, and must not hide the board's module.
BUILT_IN_MODULES = sys.stdlib_module_names - {"secrets"} | {
    "machine",
    "network",
    "espnow",
    "esp",
    "esp32",
    "neopixel",
    "dht",
    "requests",
}
# Names that older images had, or that tutorials give a copy: old -> new.
RENAMED_MODULES = {"urequests": "requests", "ussl": "ssl", "ubluetooth": "bluetooth", "umqttsimple": "umqtt.simple"}


class _LazyFiles(MutableMapping[str, bytes]):
    """The files below a folder. Each is read only when it is asked for, since most may belong to something else."""

    def __init__(self, root: Path) -> None:
        self._entries: dict[str, Path | bytes] = {file.relative_to(root).as_posix(): file for file in _list_files(root)}

    def size_of(self, name: str) -> int:
        entry = self._entries[name]
        return entry.stat().st_size if isinstance(entry, Path) else len(entry)

    def __getitem__(self, name: str) -> bytes:
        entry = self._entries[name]
        if isinstance(entry, Path) and self.size_of(name) > FLASH_BYTES:
            raise UsageError(f"the program needs {entry}, which is larger than a board's flash")
        return entry.read_bytes() if isinstance(entry, Path) else entry

    def __setitem__(self, name: str, data: bytes) -> None:
        self._entries[name] = data

    def __delitem__(self, name: str) -> None:
        del self._entries[name]

    def __contains__(self, name: object) -> bool:
        return name in self._entries

    def __iter__(self) -> Iterator[str]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)


@dataclass
class Project:
    """files: path on the board -> contents. modules: those that the start files import, directly or not.

    notes: what was added or assumed, for the user. left_out_note: the one that names files which do not fit.
    """

    files: MutableMapping[str, bytes]
    modules: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    left_out_note: str = ""
    left_out_files: list[str] = field(default_factory=list)
    name: str = ""  # of its folder, and of the file that starts it
    unfilled_files: list[str] = field(default_factory=list)  # settings that are only an example, or made up
    release: str = ""  # of the MicroPython whose packages it gets; empty: the newest

    @property
    def source(self) -> str:
        """Without the lines that are only a comment."""
        return COMMENT_LINE.sub("", "\n".join(self.files[name].decode(errors="replace") for name in self.modules))

    @property
    def _own_modules(self) -> list[str]:
        """Without the libraries that have code for every board."""
        return [name for name in self.modules if not re.search(rb"\bplatform\b", self.files[name])]

    @property
    def _own_code(self) -> str:
        return "\n".join(self.files[name].decode(errors="replace") for name in self._own_modules)

    def describe_byte_order_marks(self) -> str:
        """Empty if no module has one. Editors do not show the mark, and the board's error does not name it."""
        if not (names := [name for name in self.modules if self.files[name].startswith(BOM_UTF8)]):
            return ""
        return (
            f"MicroPython rejects the byte order mark at the start of {', '.join(names)}; save as UTF-8 without that"
            " mark (BOM)"
        )

    def list_boards(self) -> list[str]:
        """The kinds of which its code has signs. The likelier is first: one whose module it cannot do without."""
        code = COMMENT_LINE.sub("", self._own_code)
        imports = [entry for name in self._own_modules for entry in _find_imports(name, self.files[name])]
        imported = {module for module, _is_optional in imports}
        boards = [
            board
            for board, (modules, signs) in SIGNS_BY_BOARD.items()
            if imported.intersection(modules) or signs.search(code)
        ]
        needed = {module for module, is_optional in imports if not is_optional}
        return boards[::-1] if "rp2" in needed and needed.isdisjoint(("esp", "esp32", "espnow")) else boards

    def find_board(self) -> str:
        """The kind that its code needs. Empty if it could run on either."""
        return next(iter(self.list_boards()), "")

    def guess_board(self) -> str:
        """Where the code does not tell, this goes by the README, the comments and the name, which may be wrong."""
        readme = b"".join(data for name, data in self.files.items() if name.lower().startswith("readme"))
        words = (readme + os.fsencode(self.name) + self._own_code.encode()).lower()
        suggests_pico = PICO_SIGNS.search(self._own_code) or (b"pico" in words and b"esp32" not in words)
        return self.find_board() or (PICO_W if suggests_pico else ESP32)


def list_roles(path: Path) -> list[Path]:
    """The folders below this one that have a main.py each, if it has none itself; otherwise only the path."""
    if path.is_file() or any((path / name).is_file() for name in START_FILES):
        return [path]
    folders = sorted({file.parent for file in _list_files(path) if file.name == "main.py"})
    folders = folders or sorted({file.parent for file in _list_files(path) if file.name == "boot.py"})
    return folders if 1 < len(folders) <= MAX_ROLES else [path]


def _list_shared_files(root: Path) -> dict[str, Path]:
    """For one of several roles: the modules, packages and settings beside their folders, by name on a board."""
    parent = root.resolve().parent
    starts = [*parent.glob("*/main.py")] or [*parent.glob("*/boot.py")]
    if (parent / "main.py").exists() or not 1 < len(starts) <= MAX_ROLES:
        return {}
    files = [file for folder in SHARED_FOLDERS for file in sorted((parent / folder).glob("*")) if file.is_file()]
    named = {file.name: file for file in files}
    # On a board, a package would hide a module of the same name that the role has.
    own_names = {
        path.stem for path in (*root.glob("*"), *root.glob("lib/*"), *files) if path.suffix in ("", ".py", ".mpy")
    }
    for folder in (parent / name for name in SHARED_FOLDERS):
        members = (file for file in folder.glob("*/*.py") if file.parent.name not in own_names)
        named |= {file.relative_to(folder).as_posix(): file for file in members}
    # A file itself wins over its example.
    shared = {EXAMPLE_MARK.sub("", name): file for name, file in named.items()} | named
    return {name: file for name, file in shared.items() if re.split(r"/|\.py$", name)[0] not in BUILT_IN_MODULES}


def find_start(path: Path) -> tuple[Path, str]:
    """Returns the folder that is the board's root, and the file in it that is to run as main.py, if it is another."""
    if path.is_file() and path.suffix == ".py":
        root = path.absolute().parent
        while (root / "__init__.py").is_file():
            root = root.parent
        return root, path.absolute().relative_to(root).as_posix()
    if any((path / name).is_file() for name in START_FILES):
        return path, ""
    folders = sorted({file.parent for file in _list_files(path) if file.name == "main.py"})
    if len(folders) == 1:
        return folders[0], ""
    choices = folders or [file for file in _list_files(path) if file.suffix == ".py"]
    advice = f"; name what to run, such as {' or '.join(map(str, choices[:3]))}" if choices else ""
    raise UsageError(f"{path} has {'more than one' if folders else 'no'} main.py, which a board needs to start{advice}")


def load_project(path: Path, library_source: str = "", release: str = "") -> Project:
    """Raises RigError if a package that it needs cannot be had."""
    root, entry = find_start(path)
    files = _LazyFiles(root)
    project = Project(files, name=f"{root.resolve().name}/{entry}", release=release)
    if entry:
        project.files["main.py"] = project.files[entry]
    elif root != path:
        project.notes.append(f"the board gets the folder {root}")
        others = [file.parent for file in _list_files(path) if file.name == "boot.py" and root not in file.parents]
        project.notes += (f"no board runs {other}; to test it too, repeat --program" for other in others[:MAX_ROLES])
    examples = {EXAMPLE_MARK.sub("", name): name for name in project.files if EXAMPLE_MARK.search(name)}
    shared = _list_shared_files(root)
    _follow_imports(project, examples, shared, library_source)
    _add_data_files(project, examples, shared)
    _keep_what_fits(project, {name: files.size_of(name) + BLOCK_BYTES for name in files})
    return project


def _keep_what_fits(project: Project, sizes: Mapping[str, int]) -> None:
    """Reads the files that go onto the flash, and names the largest of the others."""
    flash_names = {name for name, size in sizes.items() if size <= FLASH_BYTES}
    if sum(sizes[name] for name in flash_names) > MAX_BYTES:
        source = project.source
        mentioned = {
            name for name in flash_names if PurePosixPath(name).name in source or name.lower().startswith("readme.md")
        }
        flash_names = set(project.modules)
        free_bytes = FLASH_BYTES - sum(sizes[name] for name in flash_names)
        # Other projects below the folder may have files of the same names, so the nearest come first.
        for name in sorted(mentioned - flash_names, key=lambda name: (name.count("/"), sizes[name], name)):
            if sizes[name] <= free_bytes:
                flash_names.add(name)
                free_bytes -= sizes[name]
    # The order decides the layout of the flash, which has to be the same for a run's copy of the project.
    project.files = {name: project.files[name] for name in sorted({*flash_names, *project.modules})}
    if left_out := sorted(sizes.keys() - project.files.keys(), key=lambda name: (-sizes[name], name)):
        project.left_out_files = left_out
        others = f" and {len(left_out) - MAX_NAMED_FILES} more" if len(left_out) > MAX_NAMED_FILES else ""
        project.left_out_note = f"a board's flash has no room for {', '.join(left_out[:MAX_NAMED_FILES])}{others}"
        project.notes.append(project.left_out_note)


def _list_files(folder: Path) -> list[Path]:
    """Leaves out hidden folders, virtual environments, and runs, lest one run change the flash of the next."""
    files: list[Path] = []
    for parent, folders, names in os.walk(folder):
        # A run copies its project before it has written its manifest.
        is_run = PLAN in names and (MANIFEST in names or "serial" in folders)
        is_foreign = (is_run or "pyvenv.cfg" in names) and parent != str(folder)
        folders[:] = [name for name in folders if not (is_foreign or name.startswith(".") or name == "__pycache__")]
        files += () if is_foreign else (Path(parent, name) for name in names)
    return sorted(filter(Path.is_file, files))


def _add_data_files(project: Project, examples: Mapping[str, str], shared: Mapping[str, Path]) -> None:
    """Adds the missing files that the code names, from their examples or from beside the roles' folders."""
    source = project.source
    for name, example in examples.items():
        if name not in project.files and not name.endswith(".py") and PurePosixPath(name).name in source:
            _copy_example(project, example, name, project.files[example])
    for name, file in shared.items():
        if name not in project.files and name.endswith(".json") and name in source:
            _copy_shared_file(project, file, name)


def _copy_example(project: Project, example: str, name: str, data: bytes) -> None:
    project.files[name] = fill_in_wifi(fill_in_macs(data))
    project.unfilled_files.append(name)
    change = "" if project.files[name] == data else ", with its blanks filled in"
    project.notes.append(f"the project has no {name}, so the board gets {example} under that name{change}")


def _copy_shared_file(project: Project, file: Path, name: str) -> None:
    if file.name == PurePosixPath(name).name:
        project.files[name] = file.read_bytes()
        project.notes.append(f"{name.removesuffix('.py')} is from {file.parent}")
    else:
        _copy_example(project, str(file), name, file.read_bytes())


def _list_module_files(module: str) -> list[str]:
    """Where a board looks for this module, in that order."""
    stem = module.replace(".", "/")
    return [f"{folder}{stem}{end}" for folder in ("", "lib/") for end in ("/__init__.py", ".py", ".mpy")]


def _find_module(files: Container[str], module: str) -> str:
    return next((name for name in _list_module_files(module) if name in files), "")


def _follow_imports(
    project: Project, examples: Mapping[str, str], shared: Mapping[str, Path], library_source: str
) -> None:
    """Fills `modules`, and adds the files that an import would otherwise miss."""
    project.modules = [name for name in START_FILES if name in project.files]
    missing_modules = []
    for importer in project.modules:  # which grows
        for module, is_optional in _find_imports(importer, project.files[importer]):
            if not _find_module(project.files, module):
                _supply_module(project, module, examples, shared, library_source, is_optional=is_optional)
            name = _find_module(project.files, module)
            if name and name not in project.modules:
                project.modules.append(name)
            elif not (name or is_optional):
                missing_modules.append(module)
    _add_made_up_settings(project, dict.fromkeys(missing_modules))


def _supply_module(
    project: Project,
    module: str,
    examples: Mapping[str, str],
    shared: Mapping[str, Path],
    library_source: str,
    *,
    is_optional: bool,
) -> None:
    """Adds a module that the project lacks, if there is a place to take it from."""
    if name := _find_module(examples, module):
        _copy_example(project, examples[name], name, project.files[examples[name]])
    elif module in RENAMED_MODULES and not (is_optional and RENAMED_MODULES[module] in library.VERSIONS):
        project.files[f"lib/{module}.py"] = f"from {RENAMED_MODULES[module]} import *\n".encode()
    elif (package := module.removeprefix("lib.")) in library.VERSIONS:  # some name the folder in which mip puts it
        _add_package(project, package, library_source, is_optional=is_optional)
    elif not is_optional and (name := _find_module(shared, module)):
        _copy_shared_file(project, shared[name], name)


def _add_made_up_settings(project: Project, missing_modules: Iterable[str]) -> None:
    for module in missing_modules:
        path = PurePosixPath(module.replace(".", "/"))
        if not SETTINGS_MODULE.fullmatch(path.name) or _has_folder(project, str(path)):
            continue
        if "." in module and not _is_plain_folder(project, str(path.parent)):
            continue
        text = make_up_settings(module, [parse_source(project.files[name]) for name in project.modules])
        if text is not None:
            project.files[f"{path}.py"] = text
            project.modules.append(f"{path}.py")
            project.unfilled_files.append(f"{path}.py")
            values = ", ".join(text.decode().splitlines()) or "an empty file"
            project.notes.append(f"the project has no {path}.py, so the board gets a made-up one: {values}")


def _is_plain_folder(project: Project, folder: str) -> bool:
    """Whether whatever is imported from it has to be a file."""
    return _has_folder(project, folder) and not project.files.get(f"{folder}/__init__.py", b"").strip()


def _has_folder(project: Project, folder: str) -> bool:
    return any(name.startswith(f"{folder}/") for name in project.files)


def _add_package(project: Project, module: str, source: str, *, is_optional: bool) -> None:
    try:
        files = library.read_package(module, source, project.release)
    except RigError as error:
        if not is_optional:
            raise
        project.notes.append(str(error))
        return
    # A package cannot be spread over two folders, and the project may have a part of it.
    is_in_root = any(name.startswith(f"{module.partition('.')[0]}/") for name in project.files) and "." in module
    project.files.update({name if is_in_root else f"lib/{name}": data for name, data in files.items()})
    is_folder = source and not is_index_url(source)
    origin = source if is_folder else f"micropython-lib, {library.find_version(module, project.release)}"
    project.notes.append(f"{module} is from {origin}")


def parse_source(source: bytes) -> ast.Module:
    try:
        with warnings.catch_warnings(action="ignore"):
            return ast.parse(source)
    except (SyntaxError, ValueError):  # the board will say so, if it is true there too
        return ast.parse("")


def _gets_by_without_module(handler: ast.ExceptHandler) -> bool:
    return "ImportError" in ast.dump(handler) and not any(isinstance(node, ast.Raise) for node in ast.walk(handler))


def _find_module_run_by_name(node: ast.AST) -> str:
    match node:
        case ast.Call(ast.Name("__import__"), [ast.Constant(str(module))]):
            return module
        case ast.Call(ast.Name("exec" | "execfile"), [argument, *_]):
            texts = (str(part.value) for part in ast.walk(argument) if isinstance(part, ast.Constant))
            file = next((text for text in texts if text.endswith(".py")), "")
            return file.removesuffix(".py").lstrip("./").replace("/", ".")
    return ""


@lru_cache(maxsize=512)  # a search loads the project anew for each seed
def _find_imports(name: str, source: bytes) -> tuple[tuple[str, bool], ...]:
    return tuple(_iter_imports(name, source))


def _iter_imports(name: str, source: bytes) -> Iterator[tuple[str, bool]]:
    """Yields what may be a module that this file imports, and whether it is prepared for an ImportError."""
    tree = parse_source(source)
    guarded = {
        node
        for block in ast.walk(tree)
        if isinstance(block, ast.Try) and any(map(_gets_by_without_module, block.handlers))
        for node in block.body
    }
    package = PurePosixPath(name.removeprefix("lib/")).parts
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            modules = [alias.name.split(".") for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            base = [*(package[: -node.level] if node.level else ()), *(node.module.split(".") if node.module else ())]
            modules = [[*base, alias.name] for alias in node.names]
        elif module := _find_module_run_by_name(node):
            modules = [module.split(".")]
        else:
            continue
        for parts in modules:
            for length in range(1, len(parts) + 1):
                yield ".".join(parts[:length]), node in guarded
