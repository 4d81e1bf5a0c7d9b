"""The daemon of a bench, which keeps it running until it is asked to stop."""

from __future__ import annotations

from collections.abc import Callable

from .. import daemon
from .bare import BareBench
from .machines import ANSWER_WITHIN_S as ANSWER_WITHIN_S
from .machines import BROWN_OUT_S as BROWN_OUT_S
from .machines import HUB as HUB
from .machines import MAX_REQUEST_BYTES as MAX_REQUEST_BYTES
from .machines import SAGS_AFTER_S as SAGS_AFTER_S
from .machines import VERSION as VERSION
from .machines import Bench as Bench
from .settings import Settings


def serve(settings: Settings, progress: Callable[[str], None]) -> None:
    """Runs a bench in this process until it is asked to stop. Raises LabError if it cannot start."""
    daemon.serve(settings, progress, BareBench if settings.bare else Bench)
