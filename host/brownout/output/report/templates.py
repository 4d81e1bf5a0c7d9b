"""Loads the templates of all pages. Caches them compiled, since compiling takes as long as simulating a short run.

Must not know what is on a page.
"""

from __future__ import annotations

import contextlib
import hashlib
import marshal
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from types import CodeType

import jinja2
from jinja2.bccache import Bucket, bc_magic
from markupsafe import Markup, escape

from ...util import disk_cache

TEMPLATE_FOLDER = Path(__file__).parent


class TemplateBytecodeCache(jinja2.BytecodeCache):
    """Caches compiled templates in memory and on disk, keyed by name, source, and this package's Python code."""

    def __init__(self) -> None:
        self._code_objects: dict[tuple[str, str], CodeType] = {}

    def load_bytecode(self, bucket: Bucket) -> None:
        cache_key = (bucket.key, bucket.checksum)
        if cache_key not in self._code_objects:
            with contextlib.suppress(OSError, EOFError, ValueError, TypeError):  # missing or corrupt
                self._code_objects[cache_key] = marshal.loads(_cache_path(*cache_key).read_bytes())
        bucket.code = self._code_objects.get(cache_key)

    def dump_bytecode(self, bucket: Bucket) -> None:
        assert bucket.code is not None
        self._code_objects[bucket.key, bucket.checksum] = bucket.code
        disk_cache.store_in_cache(_cache_path(bucket.key, bucket.checksum), marshal.dumps(bucket.code))


def _cache_path(key: str, checksum: str) -> Path:
    return (
        disk_cache.cache_folder("templates")
        / hashlib.sha256(bc_magic + f"{_package_source_hash()}{key}{checksum}".encode()).hexdigest()
    )


@cache
def _package_source_hash() -> str:
    """A hash of this package's code, since our filters compute a page's constant parts at compile time."""
    return hashlib.sha256(b"".join(path.read_bytes() for path in sorted(TEMPLATE_FOLDER.glob("*.py")))).hexdigest()


_BYTECODE_CACHE = TemplateBytecodeCache()


def create_environment(folders: Sequence[Path] = (TEMPLATE_FOLDER,)) -> jinja2.Environment:
    """Returns a new environment, since pages add their own filters. `part` includes a CSS or JS file verbatim."""
    loader = jinja2.FileSystemLoader(folders)
    environment = jinja2.Environment(
        loader=loader,
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        bytecode_cache=_BYTECODE_CACHE,
    )
    environment.filters["link_faults"] = escape  # only the report of a run has sections to link to
    environment.globals["part"] = lambda name: Markup(loader.get_source(environment, name)[0])
    return environment
