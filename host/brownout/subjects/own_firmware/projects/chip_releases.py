"""Finds what a project uses that the newest MicroPython has dropped. Such code often waits in an error handler.

The boards show it only if a run gets there, and only with that release. No verdict may rest on this; it gives notes.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Sequence

from .chip_table import LAST_RELEASE_OF_OLD_NAMES, ChipTraits, find_chip
from .project import START_FILES, Project, parse_source

RELEASE_KEY = "micropython"  # in a manifest and a verdict: the release that the boards imitated
DROPPED_USES_KEY = "dropped_uses"  # in a manifest: what `describe_dropped_uses` has said
ERRNO_MODULES = ("errno", "uerrno")


def describe_dropped_uses(project: Project, platform: str) -> list[str]:
    """Returns a sentence for each name that works on this chip up to some release, and not in the newest."""
    older, newest = find_chip(platform, LAST_RELEASE_OF_OLD_NAMES), find_chip(platform)
    sentences: dict[str, str] = {}
    for place, use in _find_dropped_uses(project, older, newest):
        sentence = f"{place} uses {use}, which works only up to MicroPython {older.release}"
        sentences.setdefault(use, f"{sentence}; `micropython` in [under_test] names the boards' release")
    return list(sentences.values())


def list_keyword_calls(project: Project, chip: ChipTraits) -> dict[str, str]:
    """Those of the chip's `positional_only` whose keyword the project passes. Guarding the others would cost stack."""
    if "asyncio" not in project.source:
        return {}
    calls = [node for _file, node in _iter_nodes(project, _list_keyword_patterns(chip)) if isinstance(node, ast.Call)]
    keywords = {keyword.arg for call in calls for keyword in call.keywords}
    return {function: keyword for function, keyword in chip.positional_only.items() if keyword in keywords}


def _list_keyword_patterns(chip: ChipTraits) -> list[str]:
    return [rf"[(,]\s*{keyword}\s*=" for keyword in set(chip.positional_only.values())]


def _iter_nodes(project: Project, patterns: Sequence[str], files: Sequence[str] = ()) -> Iterator[tuple[str, ast.AST]]:
    """Parsing takes time, so it is left to these files, and to the modules in which one of the patterns occurs."""
    for name in project.modules:
        has_match = any(re.search(pattern.encode(), project.files[name]) for pattern in patterns)
        if name.endswith(".py") and (name in files or has_match):
            yield from ((name, node) for node in ast.walk(parse_source(project.files[name])))


def _find_dropped_uses(project: Project, older: ChipTraits, newest: ChipTraits) -> Iterator[tuple[str, str]]:
    """Yields each place, such as `main.py:7`, with what is used there."""
    lost_errors = set(newest.missing_errors) - set(older.missing_errors)
    # Only boot.py and main.py run among the globals that the image has left, and they share their own.
    lost_globals = set(older.boot_imports) - set(newest.boot_imports)
    patterns = [*lost_errors, *_list_keyword_patterns(newest)]
    nodes = list(_iter_nodes(project, patterns, START_FILES if lost_globals else ()))
    for file, node in nodes:
        if file in START_FILES:
            lost_globals -= _list_bound_names(node, lost_globals)
    for file, node in nodes:
        match node:
            case ast.Name(name, ast.Load()) if file in START_FILES and name in lost_globals:
                yield f"{file}:{node.lineno}", f"`{name}` without importing it"
            case ast.Attribute(ast.Name(module), name) if module in ERRNO_MODULES and name in lost_errors:
                yield f"{file}:{node.lineno}", f"`errno.{name}`"
            case ast.ImportFrom(module, names) if module in ERRNO_MODULES:
                lost_names = sorted(lost_errors.intersection(alias.name for alias in names))
                yield from ((f"{file}:{node.lineno}", f"`errno.{name}`") for name in lost_names)
            case ast.Call(ast.Attribute(ast.Name("asyncio" | "uasyncio"), function), _, keywords):
                keyword = newest.positional_only.get(function)
                if keyword is not None and any(passed.arg == keyword for passed in keywords):
                    yield f"{file}:{node.lineno}", f"`asyncio.{function}({keyword}=...)`"


def _list_bound_names(node: ast.AST, candidates: set[str]) -> set[str]:
    """The names that this node defines. After `from ... import *`, any of the candidates may be among them."""
    match node:
        case ast.ImportFrom(module, [ast.alias("*")]) if module not in candidates:
            return set(candidates)
        case ast.alias(name, other_name):
            return {other_name or name.partition(".")[0]}
        case ast.Name(name, ast.Store()) | ast.arg(name):
            return {name}
    return set()
