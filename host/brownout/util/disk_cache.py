"""A disk cache for files that are slow to build and can be rebuilt at any time.

Each file is written atomically and is named after all of its inputs. Must not depend on what the files contain.
"""

from __future__ import annotations

import os
import tempfile
from pathlib import Path


def cache_folder(kind: str) -> Path:
    """Returns the folder in the user's cache for files of this kind."""
    base = os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache")
    return Path(base) / "brownout" / kind


def state_folder() -> Path:
    """Returns the folder for the user's files that cannot be rebuilt, and so must not be in the cache."""
    base = os.environ.get("XDG_STATE_HOME") or str(Path.home() / ".local" / "state")
    return Path(base) / "brownout"


def store_in_cache(file: Path, data: bytes) -> None:
    """Stores a file in the cache. Write errors are ignored, because the next caller can rebuild the file."""
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile(dir=file.parent, delete=False) as draft:
            draft.write(data)
        Path(draft.name).replace(file)
    except OSError:
        return
