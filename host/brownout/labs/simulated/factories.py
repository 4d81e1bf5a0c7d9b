"""The classes from which a simulated board is built."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from brownout_node.core.config import Config
from brownout_node.core.node import Node
from brownout_node.storage.journal import Journal

from .flash import SimFlash


@dataclass(frozen=True)
class BoardFactories:
    """The classes that a simulated board is built from. Recorders replace them with subclasses."""

    flash: Callable[[int, int], SimFlash] = SimFlash
    journal: Callable[[SimFlash], Journal] = Journal
    node: Callable[[Config, Journal, tuple[Any, ...], int], Node] = Node
