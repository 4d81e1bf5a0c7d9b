"""The daemon of a bench, which keeps it running until it is asked to stop."""

from __future__ import annotations

from collections.abc import Callable

from .. import daemon
from .bare import BareBench
from .machines import Bench
from .settings import Settings


def serve(settings: Settings, progress: Callable[[str], None]) -> None:
    """Runs a bench in this process until it is asked to stop. Raises LabError if it cannot start."""
    daemon.serve(settings, progress, BareBench if settings.bare else Bench)
