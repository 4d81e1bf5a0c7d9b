"""Lists import cycles between files, including type-only imports, and project modules imported under an alias.

    python tools/import_cycles.py              checks the host, the emulated chip and the virtual lab
    python tools/import_cycles.py PACKAGE...   checks these packages

Prints nothing and exits with 0 if there are none. Each line about a cycle lists a group of files that all reach each
other, with the imports between them. The tool must not import the code that it checks.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import grimp

SOURCES = ("host", "testbed", "tests", "tools")
PACKAGES = ("brownout", "brownout_chip", "brownout_virtual")
OTHER_NAME = re.compile(r"^ *(from|import) ([^(\n]*|[^(\n]*\([^)]*) as ", re.MULTILINE)


def knots(graph: grimp.ImportGraph) -> list[list[str]]:
    """Groups of modules that all reach each other."""
    reached = {module: graph.find_upstream_modules(module) for module in graph.modules}
    groups = {
        frozenset({module, *(other for other in others if module in reached[other])})
        for module, others in reached.items()
    }
    return sorted(sorted(group) for group in groups if len(group) > 1)


def renamed(modules: set[str], file: Path, package: Sequence[str]) -> Iterator[str]:
    """Finds aliases such as `from ..history import folder as store`, which send readers to a nonexistent module."""
    text = file.read_text(encoding="utf-8")
    if OTHER_NAME.search(text) is None:
        return  # parsing every file would take most of this tool's time
    for node in ast.walk(ast.parse(text)):
        if not isinstance(node, ast.Import | ast.ImportFrom):
            continue
        above = package[: len(package) - node.level + 1] if isinstance(node, ast.ImportFrom) and node.level else ()
        place = [*above, *filter(None, [getattr(node, "module", None)])]
        for name in node.names:
            if name.asname not in (None, name.name) and ".".join([*place, name.name]) in modules:
                yield f"{file}:{node.lineno}: {name.name} is called {name.asname} here; call it by its name"


def main(packages: Sequence[str]) -> int:
    graph = grimp.build_graph(*packages, cache_dir=None)
    tied = knots(graph)
    for group in tied:
        imports = {module: graph.find_modules_directly_imported_by(module) for module in group}
        ways = [f"{module} -> {', '.join(sorted(others & set(group)))}" for module, others in imports.items()]
        print("; ".join(ways))
    called = []
    for root in SOURCES:
        for file in Path(root).rglob("*.py"):
            called += renamed(set(graph.modules), file, file.relative_to(root).parent.parts)
    print(*called, sep="\n", end="\n" if called else "")
    return 1 if tied or called else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or PACKAGES))
