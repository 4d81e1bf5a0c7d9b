"""Executes a user's check file as Python would import it, but anew each time."""

from __future__ import annotations

import ast
import sys
from functools import lru_cache
from types import CodeType, ModuleType
from typing import Any

from ..errors import UsageError
from .registry import execute_source

EVALUATOR_NAME = "__evaluate_annotation__"


def execute_check_file(file: str, source: str) -> dict[str, Any]:
    """Returns the names of a new module of that file. Raises UsageError."""
    name = f"brownout_own_{file.removesuffix('.py')}"
    module = ModuleType(name)
    setattr(module, EVALUATOR_NAME, _evaluate_annotation)
    sys.modules[name] = module  # `dataclass` and others look a class's module up there
    try:
        execute_source(file, source, module, _compile_check_file)
    except UsageError as error:
        if isinstance(error.__cause__, ModuleNotFoundError):
            raise UsageError(f"{error}; a check is one file, and can import only installed packages") from error
        raise
    return vars(module)


@lru_cache(64)
def list_imported_names(source: str) -> list[str]:
    """The names that the file takes over from other modules. What they stand for is not made anew with the file."""
    statements = (node for node in ast.parse(source).body if isinstance(node, ast.ImportFrom))
    return [alias.asname or alias.name for statement in statements for alias in statement.names]


@lru_cache(64)
def _compile_check_file(file: str, source: str) -> CodeType:
    """Annotations are evaluated as usual, except that one which fails stays text. Existing files rely on that."""
    tree = ast.parse(source, file)
    if "annotations" not in list_imported_names(source):
        for node in list(ast.walk(tree)):
            for field in ("annotation", "returns"):
                if annotation := getattr(node, field, None):
                    call = ast.Call(ast.Name(EVALUATOR_NAME, ast.Load()), [ast.Constant(ast.unparse(annotation))], [])
                    setattr(node, field, ast.copy_location(call, annotation))
    return compile(ast.fix_missing_locations(tree), file, "exec", dont_inherit=True, optimize=0)


def _evaluate_annotation(text: str) -> object:
    frame = sys._getframe(1)
    try:
        return eval(text, frame.f_globals, frame.f_locals)
    except Exception:
        return text
