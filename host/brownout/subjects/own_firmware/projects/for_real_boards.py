"""Works out which files of a project go onto a real board. They are the simulator's, without what it has made up.

Must not talk to a board.
"""

from __future__ import annotations

import ast
import os
import posixpath
import re
from collections.abc import Mapping
from functools import cached_property
from pathlib import Path, PurePosixPath

from ....config.campaign.under_test import UnderTest
from ....config.rig.file import Rig
from ....errors import UsageError
from ....hardware.flashing.project_install import OWN_NAMES
from ....hardware.flashing.project_record import BoardProject, digest_of
from ....history.stand_ins import TABLE_SUFFIX
from ....labs.bench import BenchSpec
from .project import Project, find_start, load_project, parse_source
from .settings import SETTINGS_MODULE, make_up_settings

# Such files stay behind if the project is too large for a virtual board, and its code does not name them.
DOCUMENT_SUFFIXES = (
    *(".md", ".pdf", ".png", ".jpg", ".jpeg", ".gif", ".svg", ".webp", ".mp4", ".mov"),
    *(".stl", ".step", ".3mf", ".fzz", ".zip", ".uf2"),
)
MQTT_LIBRARY = re.compile(
    rb"^class MQTT(?:Client|_base)\b", re.MULTILINE
)  # it can speak TLS, but only if it is told to
MAX_FLASH_BYTES = 16 * 1024 * 1024
TLS_WORD = re.compile(r"(?i)(?<![a-z])(?:u?ssl|tls)(?![a-z])")
TEXT_STAND_IN = re.compile(rb"XX[a-z]{4}XX")


def identify_project(program: str) -> str:
    return digest_of(os.fsencode(Path(program).resolve()))


def _list_rig_paths(rig: Rig) -> list[Path]:
    """The keys and passwords of all boards and gateways, and the records beside the rig file."""
    if not rig.place.is_wired:
        return []
    source = Path(rig.source)
    paths = [source, *source.parent.glob(f"{source.stem}.*.json"), *source.parent.glob(f"{source.stem}.lock*")]
    paths += [Path(name) for spec in rig.gateways.values() for name in (spec.key, spec.known_hosts) if name]
    if isinstance(rig.place, BenchSpec) and rig.place.broker.ca:
        folder = Path(rig.place.broker.ca).parent
        paths += [folder, Path(rig.place.broker.passwords)]
        paths += [path for pattern in ("ca.*", "server.*", "owner-*.sh") for path in folder.glob(pattern)]
    return [path.resolve() for path in paths]


class RealProject:
    """One role's program. Raises UsageError or RigError if it cannot be loaded."""

    def __init__(self, program: str, under_test: UnderTest, rig: Rig) -> None:
        self._program, self._under_test = program, under_test
        self._project: Project = load_project(Path(program), under_test.library, under_test.micropython)
        self._root = find_start(Path(program))[0].resolve()
        self._rig_paths = [path for path in _list_rig_paths(rig) if self._root in path.parents]
        self._trees = {name: parse_source(self._project.files[name]) for name in self._project.modules}

    @cached_property
    def made_up_files(self) -> list[str]:
        """A run's copy of a project has those too, among its own."""
        names = list(self._project.unfilled_files)
        for name in self._trees.keys() - set(names):
            path, data = PurePosixPath(name), self._project.files[name]
            if data and SETTINGS_MODULE.fullmatch(path.stem):
                importers = [tree for other, tree in self._trees.items() if other != name]
                names += [name] if data == make_up_settings(".".join(path.with_suffix("").parts), importers) else []
        return sorted(names)

    @cached_property
    def _further_sizes(self) -> dict[str, int]:
        source = self._project.source
        return {
            name: (self._root / name).stat().st_size
            for name in self._project.left_out_files
            if not name.lower().endswith(DOCUMENT_SUFFIXES) or posixpath.basename(name) in source
        }

    @property
    def _is_too_large(self) -> bool:
        return sum(self._further_sizes.values()) > MAX_FLASH_BYTES

    @cached_property
    def files(self) -> dict[str, bytes]:
        files = dict(self._project.files)
        source = self._project.source

        # What the flash of a virtual board cannot hold may fit onto a real one.
        if not self._is_too_large:
            files |= {name: (self._root / name).read_bytes() for name in self._further_sizes}

        def belongs_to_host(name: str) -> bool:
            """The folder of a project may also be the one from which Brownout is run."""
            if name.endswith((".toml", TABLE_SUFFIX)) and posixpath.basename(name) not in source:
                return True
            return name.split("/")[0] in OWN_NAMES or any(map((self._root / name).is_relative_to, self._rig_paths))

        unwanted = {*self.made_up_files, *(name for name in files if name not in self._trees and belongs_to_host(name))}
        return {name: data for name, data in files.items() if name not in unwanted}

    @cached_property
    def _texts(self) -> set[str]:
        """Those that stand in its code, except for the names of files that it executes."""
        nodes = [node for tree in self._trees.values() for node in ast.walk(tree)]
        calls = (
            node for node in nodes if isinstance(node, ast.Call) and ast.unparse(node.func) in ("exec", "execfile")
        )
        executed = {part for call in calls for part in ast.walk(call)}
        constants = (node for node in nodes if isinstance(node, ast.Constant) and node not in executed)
        return {node.value for node in constants if isinstance(node.value, str)}

    def can_speak_tls(self, templates: Mapping[str, str]) -> bool:
        """It errs towards yes."""
        texts = list(templates.values())
        for name in self._trees:
            data = self._project.files[name]
            if name in ("main.py", "boot.py") or not MQTT_LIBRARY.search(data):
                texts.append(data.decode(errors="replace"))
        return any(map(TLS_WORD.search, texts))

    def require_installable(self) -> None:
        """Raises UsageError if no board may get this project."""
        if self._is_too_large:
            largest = max(self._further_sizes, key=self._further_sizes.__getitem__)
            raise UsageError(f"{self._program} does not fit on any board; move files such as {largest} out of it")
        if names := [name for name in self._trees if TEXT_STAND_IN.search(self.files.get(name, b""))]:
            raise UsageError(
                f"{self._program} is a run's copy of a project, with stand-ins for the secrets in {names[0]}; for real"
                " boards, let `program` in [under_test] name the project itself"
            )

    def for_board(self, own_files: Mapping[str, bytes]) -> BoardProject:
        """own_files: the board's `files` of the campaign, filled in."""
        own_files = {posixpath.normpath(name).lstrip("/"): data for name, data in own_files.items()}
        own_modules = set(self._trees) & set(self.files) - set(own_files)
        return BoardProject(
            id=identify_project(self._program),
            files={**self.files, **own_files},
            campaign_ids=[identify_project(program) for program in self._under_test.all_programs],
            modules=sorted(name for name in own_modules if name == "main.py" or (self._root / name).is_file()),
            lacking=[name for name in self.made_up_files if name not in own_files],
            named_files={text.removeprefix("./").lstrip("/") for text in self._texts},
        )
