"""Describes all files below a folder, so that a test can tell whether anything has changed."""

from __future__ import annotations

import hashlib
from pathlib import Path


def describe_tree(root: Path) -> dict[str, tuple[int, int, str]]:
    """Relative path -> (kind and permissions, owner, digest of the content or target of the link)."""
    tree = {}
    for path in root.rglob("*"):
        is_plain = path.is_file() and not path.is_symlink()
        content = hashlib.sha256(path.read_bytes()).hexdigest() if is_plain else ""
        status = path.lstat()
        tree[str(path.relative_to(root))] = (status.st_mode, status.st_uid, content or str(path.resolve()))
    return tree
