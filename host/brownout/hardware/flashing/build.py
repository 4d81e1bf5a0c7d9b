"""Builds the files for a board: the brownout_node modules that it needs, compiled, and boot.py and main.py as text.

A board needs every module that main.py imports, directly or indirectly. Modules are stripped, then compiled by
mpy-cross. The results are cached by content in the user's cache folder. Must not talk to a board.
"""

from __future__ import annotations

import hashlib
import os
import re
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import cache, cached_property, lru_cache, partial
from pathlib import Path

import cbor2

from ...config.rig.boards import BoardModel
from ...errors import UsageError
from ...history.gc_tuning import disable_gc
from ...protocols.hooks import board_source
from ...protocols.registry import DEFAULT_PROTOCOLS
from ...util import disk_cache, resources
from ...util.micropython import run_mpy_cross
from . import imports, syntax
from .dead_code import remove_dead_code
from .flash_program import WRITE_FILES_CODE
from .imports import PACKAGE
from .inlining import inline_functions
from .ownership import CONFIG_FILE, append_hash_line, encode_board_config
from .short_names import shorten_names
from .strip_schema import strip_schemas

COMPILER_FLAGS = ("-O0",)  # keeps the asserts of users' protocols, which the simulator runs too, and line numbers
NO_LINE_NUMBERS_FLAGS = ("-O3",)  # this also drops asserts, so it is only for modules that do not match DEBUG_CODE
DEBUG_CODE = re.compile(rb"\b(assert|__debug__)\b")
# A function with this comment above it is compiled to machine code, if the model names its chip's architecture.
NATIVE_MARKER = re.compile(rb"^( *)# (native|viper)\n", re.MULTILINE)
ENTRY_FILES = ("boot.py", "main.py")
# the package in which main.py looks for the user's protocols if the firmware is frozen
CUSTOM_PACKAGE = "brownout_node_own"
COMPILE_WORKER_COUNT = os.cpu_count() or 1


@dataclass(frozen=True)
class FirmwareFile:
    """One file as it is stored on the board. `path` has no leading slash."""

    path: str
    data: bytes
    sha256: str

    @classmethod
    def of(cls, path: str, data: bytes) -> FirmwareFile:
        return cls(path, data, hashlib.sha256(data).hexdigest())


@dataclass(frozen=True)
class Firmware:
    """Everything that a board of one model needs, sorted by path."""

    files: tuple[FirmwareFile, ...]
    compiler: str
    release: str = ""  # VERSION+HASH of the sources, in the form in which an image reports its frozen firmware
    custom_files: tuple[FirmwareFile, ...] = ()  # the user's own protocols, built for use with frozen firmware
    # Builds the same firmware with nothing stripped or renamed, for boards that run it from ROMFS.
    build_unstripped: Callable[[], Firmware] | None = field(default=None, compare=False, repr=False)
    # Builds it without the line numbers of tracebacks, and with fewer functions, for boards that are short of memory.
    build_without_line_numbers: Callable[[], Firmware] | None = field(default=None, compare=False, repr=False)

    @property
    def files_with_frozen_image(self) -> tuple[FirmwareFile, ...]:
        """The files that a board still needs if its image has this firmware frozen in."""
        return (*self.custom_files, *(file for file in self.files if not file.path.endswith((".py", ".mpy"))))

    @property
    def uses_bluetooth(self) -> bool:
        """Whether a module names a library for it, as only the user's do. Compiled modules keep those names."""
        return any(name in file.data for file in self.files for name in (b"bluetooth", b"aioble"))

    def without_line_numbers(self) -> Firmware:
        """Returns this firmware with modules that take less heap. Files that were added to it, such as keys, stay."""
        if self.build_without_line_numbers is None:
            return self
        rebuilt_files = {file.path: file for file in self.build_without_line_numbers().files}
        return replace(self, files=tuple(rebuilt_files.get(file.path, file) for file in self.files))

    @cached_property
    def hashes(self) -> dict[str, str]:
        """Maps each path to the first 8 bytes of the file's SHA-256 in hex, as in a board's `file` events."""
        return {file.path: file.sha256[:16] for file in self.files}

    @cached_property
    def hash(self) -> str:
        """The firmware's hash in a board's boot event: SHA-256 over the sorted paths and hashes of all files."""
        digest = hashlib.sha256()
        for path in sorted(self.hashes):
            digest.update(path.encode() + b"\0" + bytes.fromhex(self.hashes[path]))
        return digest.hexdigest()[:16]


def build_config_file(config: Mapping[str, object]) -> FirmwareFile:
    """Returns a board's config.json. The same configuration always gives the same bytes."""
    data = encode_board_config(config)
    return FirmwareFile(CONFIG_FILE, data, hashlib.sha256(data).hexdigest())


def build_firmware(
    model: BoardModel,
    source: Path | None = None,
    custom_protocols: Mapping[str, str] | None = None,
    protocols: Sequence[str] = DEFAULT_PROTOCOLS,
    unstripped: bool = False,
    line_numbers: bool = True,
) -> Firmware:
    """Builds firmware for boards of one model.

    source: a folder laid out like `firmware/`, to use instead of the bundled one.
    custom_protocols: protocols from outside that folder, as file name -> source text.
    unstripped: strip nothing, so that other scripts on the board can use the modules.
    line_numbers: whether tracebacks show them. Custom protocols keep theirs in any case.
    """
    package = resources.firmware_package_directory() if source is None else source / "brownout_node"
    entry_directory = resources.entry_scripts_directory() if source is None else source
    compiler = compiler_version()
    entry_sources = tuple(_read_source(entry_directory / name) for name in ENTRY_FILES)
    modules = [(name, path, _read_source(path)) for name, path in _module_paths_for_model(package, model).items()]
    custom_sources = {
        f"{package.name}/core/{name}": board_source(name, text).encode()
        for name, text in (custom_protocols or {}).items()
    }
    modules += [(name, Path(Path(name).name), text) for name, text in custom_sources.items()]
    dynamic_imports = (model.platform, *model.ports, *protocols)
    needed_paths = imports.reachable_modules({name: text for name, _, text in modules}, entry_sources, dynamic_imports)
    modules = [module for module in modules if module[0] in needed_paths]
    sources: Mapping[str, bytes] = {name: text for name, _, text in modules}
    relocated_modules = _relocate_custom_protocols(
        {name: text for name, text in sources.items() if name in custom_sources}
    )
    if not unstripped:
        # Inlining would lose the line numbers, and the comments that ask for machine code.
        inlined_paths = () if line_numbers or model.architecture else sorted(sources.keys() - custom_sources.keys())
        sources = _strip_modules_cached(
            tuple(sorted(sources.items())), (*entry_sources, WRITE_FILES_CODE.encode()), tuple(inlined_paths)
        )
    jobs = [
        (name.removesuffix(".py") + ".mpy", path, sources[name], line_numbers or name in custom_sources)
        for name, path, _ in modules
    ]
    jobs += [(*module, True) for module in relocated_modules]
    with ThreadPoolExecutor(COMPILE_WORKER_COUNT) as pool:
        files = list(pool.map(lambda job: _compile_module_cached(model, compiler, unstripped, *job), jobs))
    custom_files = tuple(files[len(modules) :])
    files[len(modules) :] = [
        _make_firmware_file(name, append_hash_line(text)) for name, text in zip(ENTRY_FILES, entry_sources, strict=True)
    ]
    files.sort(key=lambda file: file.path)
    build_again = partial(build_firmware, model, source, custom_protocols, protocols)
    return Firmware(
        tuple(files),
        compiler,
        compute_release_id(entry_directory, package),
        custom_files,
        build_unstripped=partial(build_again, unstripped=True),
        build_without_line_numbers=partial(build_again, line_numbers=False),
    )


def compute_release_id(entry_directory: Path, package: Path) -> str:
    """Returns VERSION+HASH of these sources, as frozen/release.py computes it for an image with frozen firmware."""
    release_functions = resources.frozen_release_definitions()
    version = release_functions["version"](resources.firmware_directory())
    fingerprint = release_functions["fingerprint"](entry_directory, package)
    return f"{version}+{fingerprint.hex()}"


def _relocate_custom_protocols(custom_sources: Mapping[str, bytes]) -> list[tuple[str, Path, bytes]]:
    """Moves the user's protocols into a separate package, since a `brownout_node` folder would hide the frozen one.

    Frozen modules keep all their names, so nothing is renamed or removed here.
    """
    stems = {Path(name).stem for name in custom_sources}
    return [
        (
            f"{CUSTOM_PACKAGE}/{Path(name).stem}.mpy",
            Path(name),
            imports.make_imports_absolute(name, text, stems, CUSTOM_PACKAGE),
        )
        for name, text in sorted(custom_sources.items())
    ]


@lru_cache(maxsize=32)
def _strip_modules_cached(
    modules: tuple[tuple[str, bytes], ...], entry_sources: tuple[bytes, ...], inlined_paths: tuple[str, ...]
) -> Mapping[str, bytes]:
    """Strips modules and shortens names; returns path -> text. This takes two seconds, so it is cached on disk."""
    key_parts = [
        _read_stripper_source(),
        *(part for name, text in modules for part in (name.encode(), text)),
        *entry_sources,
        " ".join(inlined_paths).encode(),
    ]
    cache_path = (
        _cache_folder()
        / f"{hashlib.sha256(b''.join(hashlib.sha256(part).digest() for part in key_parts)).hexdigest()}.cbor"
    )
    try:
        return dict(cbor2.loads(cache_path.read_bytes()))
    except (OSError, TypeError, ValueError, cbor2.CBORDecodeError):
        stripped = _strip_modules(modules, entry_sources, inlined_paths)
    disk_cache.store_in_cache(cache_path, cbor2.dumps(stripped))
    return stripped


@disable_gc()  # syntax trees consist of many objects, none of which is garbage until the end
def _strip_modules(
    modules: Iterable[tuple[str, bytes]], entry_sources: Sequence[bytes], inlined_paths: Sequence[str]
) -> dict[str, bytes]:
    try:
        stripped = remove_dead_code(strip_schemas(dict(modules), entry_sources), entry_sources)
        return shorten_names(inline_functions(stripped, inlined_paths, entry_sources), entry_sources)
    except SyntaxError:
        return dict(modules)  # the compiler will report the error, with file and line
    finally:
        syntax.clear_tree_cache()


@cache
def _read_stripper_source() -> bytes:
    """Returns the source of the code that strips modules, so that a change to that code invalidates the cache."""
    module_names = ("short_names", "strip_schema", "syntax", "dead_code", "inlining", "interned_names")
    return b"".join(Path(__file__).with_name(f"{name}.py").read_bytes() for name in module_names)


def _make_firmware_file(path: str, data: bytes) -> FirmwareFile:
    return FirmwareFile(path, data, hashlib.sha256(data).hexdigest())


def _module_paths_for_model(package: Path, model: BoardModel) -> dict[str, Path]:
    """Maps paths on the board to source files, for all modules except the ports of other platforms."""
    source_paths = resources.firmware_files(package)
    ports_folder = f"{PACKAGE}/ports/"
    port_path = f"{ports_folder}{model.platform}.py"
    if (package / "ports").is_dir() and port_path not in source_paths:
        raise UsageError(f"{package / 'ports'}: no {model.platform}.py, which a board of model {model.name!r} needs")
    port_sources = {name: _read_source(path) for name, path in source_paths.items() if name.startswith(ports_folder)}
    needed_paths = imports.reachable_modules(
        port_sources, (b"from brownout_node import ports",), (model.platform, *model.ports)
    )
    return {name: path for name, path in source_paths.items() if name not in port_sources or name in needed_paths}


def _read_source(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise UsageError(f"{path}: cannot be read: {error.strerror}") from None


def compiler_version() -> str:
    return run_mpy_cross("--version", check=True).stdout.strip()


def _cache_folder() -> Path:
    return disk_cache.cache_folder("mpy")


def _compile_module_cached(
    model: BoardModel,
    compiler_version_text: str,
    unstripped: bool,
    board_path: str,
    source_path: Path,
    source: bytes,
    line_numbers: bool = True,
) -> FirmwareFile:
    # Tracebacks call a stripped module NAME.mpy: that string is already on the heap, and NAME.py would add another.
    flags: tuple[str, ...] = (
        *(COMPILER_FLAGS if line_numbers or DEBUG_CODE.search(source) else NO_LINE_NUMBERS_FLAGS),
        "-s",
        board_path.removesuffix(".mpy") + ".py" if unstripped else board_path,
    )
    if model.architecture and NATIVE_MARKER.search(source):
        flags = (*flags, f"-march={model.architecture}")
        source = NATIVE_MARKER.sub(rb"\1@micropython.\2\n", source)
    key = hashlib.sha256("\0".join((compiler_version_text, board_path, *flags, "")).encode() + source).hexdigest()
    cache_path = _cache_folder() / f"{key}.mpy"
    try:
        data = cache_path.read_bytes()
    except OSError:
        data = _compile_source(source_path, source, flags)
        disk_cache.store_in_cache(cache_path, data)
    return _make_firmware_file(board_path, data)


def _compile_source(path: Path, source: bytes, flags: tuple[str, ...]) -> bytes:
    """Compiles `source`. Errors name `path`, the file that it came from."""
    with tempfile.TemporaryDirectory(prefix="brownout-mpy-") as folder:
        source_copy, output_path = Path(folder) / "module.py", Path(folder) / "module.mpy"
        source_copy.write_bytes(source)
        result = run_mpy_cross(*flags, "-o", str(output_path), str(source_copy))
        if result.returncode:
            message = (result.stderr.strip() or result.stdout.strip()).replace(str(source_copy), str(path))
            raise UsageError(f"{path}: does not compile for MicroPython: {message}")
        return output_path.read_bytes()
