"""Disables or slows Python's cyclic garbage collector while many long-lived objects are created."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager

SELDOM = 50_000


@contextmanager
def without_collector() -> Iterator[None]:
    """Disables the collector, which would otherwise scan all loaded data repeatedly and find nothing to free."""
    was_on = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_on:
            gc.enable()


@contextmanager
def seldom_collected() -> Iterator[None]:
    """Collects after SELDOM new objects instead of 700, for long work that keeps most of what it makes."""
    young, middle, old = gc.get_threshold()
    if young:
        gc.set_threshold(max(young, SELDOM), middle, old)
    try:
        yield
    finally:
        gc.set_threshold(young, middle, old)
