"""Makes the boards of a lab that run a user's MicroPython projects: their flash, their settings and their radios."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, TypeVar

from ....errors import RigError, UsageError
from ....labs.components import flash_image
from ....labs.components.broker import HOST
from ....labs.components.chip import ChipModel
from ....labs.components.process import LabError
from ..projects.connection import ANY_WIFI_NAME, Connection, fill_files, list_used_names, read_authority
from ..projects.output_threads import find_output_threads
from ..projects.project import START_FILES, Project, load_project
from .error_constants import fold_error_constants
from .program_board import ProgramBoard, describe_board
from .radio.links import DirectLinks

LARGE_MODULE_BYTES = 40 * 1024
Board = TypeVar("Board", bound=ProgramBoard)


def fill_template(text: str, values: Mapping[str, Any]) -> str:
    """Replaces each {name} that has a value, and leaves the others."""
    return re.sub(r"\{(\w+)\}", lambda match: str(values.get(match[1], match[0])), text)


def list_template_values(board: str, number: int, port: int) -> dict[str, Any]:
    return {"board": board, "number": number, "host": HOST, "port": port}


def _compile_if_large(name: str, data: bytes, folder: Path) -> tuple[str, bytes]:
    """Parsing takes twice the memory with 64 bits, so a module that a board can compile may not fit the heap here."""
    if len(data) < LARGE_MODULE_BYTES or not name.endswith(".py") or name in START_FILES:
        return name, data
    import mpy_cross  # imported late, since few projects need it

    source, target = folder / "module.py", folder / "module.mpy"
    source.write_bytes(data)
    if mpy_cross.run("-s", name, "-o", str(target), str(source), stderr=subprocess.DEVNULL).wait():
        return name, data  # the board will say what is wrong with it
    return f"{name.removesuffix('.py')}.mpy", target.read_bytes()


@lru_cache(maxsize=8)  # boards often have the same files, and a search makes the same boards for each seed
def _build_image(geometry: flash_image.Geometry, files: tuple[tuple[str, bytes], ...]) -> bytes:
    with TemporaryDirectory() as folder:
        path = Path(folder) / "flash.bin"
        flash_image.create(path, geometry, dict(_compile_if_large(name, data, Path(folder)) for name, data in files))
        return path.read_bytes()


def _list_output_threads(project: Project, settings: Mapping[str, Any]) -> list[str]:
    """None if the campaign observes a pin, since such a thread could drive it."""
    observed = settings.get("observed", {})
    if observed.get("pins"):
        return []
    entries = [*observed.get("expressions", ()), *settings["watched"].get("expressions", ())]
    expressions = tuple(text for _name, text, _used_names in entries)
    if any("machine" in text for text in expressions):
        return []
    sources = tuple(data for name, data in project.files.items() if name in project.modules)
    has_bytecode = any(name.endswith(".mpy") for name in project.modules)  # which cannot be read
    return [] if has_bytecode else find_output_threads(sources, expressions)


@dataclass(frozen=True)
class ProjectBoards:
    """The fields are those of the daemon's Settings."""

    program: Path | str
    library: str = ""
    board: str = ""
    files: Mapping[str, str] = field(default_factory=dict)
    roles: Mapping[str, Any] = field(default_factory=dict)
    watched: Mapping[str, Any] = field(default_factory=dict)
    certificate: str = ""

    def create(
        self,
        create_board: Callable[[str, ChipModel, Path, Path, dict[str, Any]], Board],
        model: ChipModel,
        flash_folder: Path,
        serial_folder: Path,
        ports: Mapping[str, int],
        links: DirectLinks,
        warn: Callable[[str], None],
    ) -> Iterator[Board]:
        """Yields the boards, switched off. ports: board -> its port at the proxy."""
        paths = {name: self.roles.get(name, {}).get("program") or self.program for name in ports}
        release = next((role.get("micropython", "") for role in self.roles.values()), "")  # it is the same for all
        try:
            projects = {path: load_project(Path(path), self.library, release) for path in dict.fromkeys(paths.values())}
        except (RigError, UsageError) as error:
            raise LabError(str(error)) from None
        notes = {note for one in projects.values() for note in (one.left_out_note, one.describe_byte_order_marks())}
        for note in sorted(notes - {""}):
            warn(f"warning: {note}")
        for number, (name, port) in enumerate(ports.items(), 1):
            project = projects[paths[name]]
            connection = Connection(
                name, number, HOST, port, tls=bool(self.certificate), authority=read_authority(self.certificate)
            )
            templates = {**self.files, **self.roles.get(name, {}).get("files", {})}
            own_files = fill_files(templates, connection)
            files = {**project.files, **own_files}
            image = flash_folder / f"{name}.bin"
            kind = self.board or project.guess_board()
            is_assumed = not (self.board or project.find_board())
            settings = describe_board(
                project, kind, number, port, has_tls=bool(self.certificate), is_kind_assumed=is_assumed, release=release
            )
            if "wifi_name" in list_used_names(templates.values()):
                settings["wifi_names"] = list(dict.fromkeys([ANY_WIFI_NAME, *settings["wifi_names"]]))
            if heap_kib := self.roles.get(name, {}).get("heap_kib"):
                settings["free_bytes"] = 1024 * heap_kib
            if web_answer := self.roles.get(name, {}).get("web_answer"):
                settings["web_answer"] = web_answer
            settings = links.complete_settings(name, settings | {"watched": self.watched})
            if observed := self.roles.get(name, {}).get("observed"):
                settings["observed"] = observed
            settings["output_threads"] = _list_output_threads(project, settings)
            files = fold_error_constants(files, settings["error_constants"], settings["chip"]["missing_errors"])
            image.write_bytes(_build_image(model.geometry, tuple(files.items())))
            board = create_board(name, model, image, serial_folder / name, settings)
            board.project_files = set(project.files)
            links.air.own_names.update(self.roles.get(name, {}).get("own_networks", ()))
            links.add_board(board, "\n".join([project.source, *(own_files[path].decode() for path in templates)]))
            yield board
