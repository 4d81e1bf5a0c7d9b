"""Tells one state of Brownout's measuring code from another, which its version does not between two releases."""

from __future__ import annotations

import hashlib
from functools import cache
from pathlib import Path

MEASURING_FOLDERS = ("checkers", "execution", "history", "labs/simulated", "measuring", "verdicts")


@cache
def hash_measuring_code() -> str:
    """An upgrade of Brownout may correct a figure, and old values must not be mixed with new ones."""
    package = Path(__file__).parents[2]
    paths = (path for folder in MEASURING_FOLDERS for path in sorted((package / folder).rglob("*.py")))
    return hashlib.sha256(b"".join(hashlib.sha256(path.read_bytes()).digest() for path in paths)).hexdigest()
