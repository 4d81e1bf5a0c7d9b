"""Disables or slows Python's cyclic garbage collector while many long-lived objects are created."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager

RELAXED_GC_THRESHOLD = 50_000


@contextmanager
def disable_gc() -> Iterator[None]:
    """Disables the collector, which would otherwise scan all loaded data repeatedly and find nothing to free."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@contextmanager
def raise_gc_threshold(object_count: int = RELAXED_GC_THRESHOLD) -> Iterator[None]:
    """Collects after so many new objects, not 700, for long work that keeps most of what it makes."""
    young, middle, old = gc.get_threshold()
    if young:
        gc.set_threshold(max(young, object_count), middle, old)
    try:
        yield
    finally:
        gc.set_threshold(young, middle, old)
