"""Tells which files of a recording play the same part, although their names are numbered or random."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from .judge import line_shape
from .target import Operation

MIN_RANDOM_NAMES = 16


def find_file_roles(operations: Sequence[Operation]) -> dict[str, str]:
    """Returns a text for each path. It is the same for `log.1` and `log.2`, and for all that are renamed to `state`.

    A name also counts as random if it is one among many of its length.
    """
    counts = Counter(operation.path for operation in operations)
    shapes = {path: line_shape(path) for path in counts}
    counts_by_shape = Counter(shapes[operation.path] for operation in operations)
    rare_paths = [path for path in counts if MIN_RANDOM_NAMES * counts_by_shape[shapes[path]] <= len(operations)]
    crowds = Counter(length for length, _ in {(len(path), shapes[path]) for path in rare_paths})
    roles = shapes | {path: "?" * len(path) for path in rare_paths if crowds[len(path)] >= MIN_RANDOM_NAMES}
    return roles | {op.old_path: f"the next {roles[op.path]}" for op in operations if op.old_path}
