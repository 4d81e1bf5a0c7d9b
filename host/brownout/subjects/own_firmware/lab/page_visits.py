"""Keeps visiting the pages and ports that show virtual or simulated MicroPython boards at work."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from ....config.campaign.under_test import HTTP, PORT
from ....errors import RigError, UsageError
from ....util.clock import Signal
from .health import HealthCheckMixin
from .requests import fill_placeholders

VISIT_PAUSE_S = 1.0
MIN_TIMEOUT_S, MAX_TIMEOUT_S = 3.0, 60.0
USUAL_MAX_TIMEOUT_S = 15.0
VISIT_COMMAND_TIMEOUT_S = MAX_TIMEOUT_S + 5


def start_visits(testbed: HealthCheckMixin, ask_lab: Callable[..., Any], stop_signal: Signal) -> None:
    """The lab knows each board's address, so only the port and the path of a sign matter."""
    observer, every_s = testbed.observer, testbed.under_test.every_s
    # A visit that an outage has swallowed must leave the board time to answer the next one.
    longest_s = min(max(USUAL_MAX_TIMEOUT_S, testbed.under_test.back_within_s / 2), MAX_TIMEOUT_S)
    timeout_ms = round(1000 * min(max(MIN_TIMEOUT_S, every_s), longest_s))

    def keep_visiting(board: str, sign_name: str, port: int, path: str) -> None:
        while not stop_signal.wait(min(VISIT_PAUSE_S, every_s / 2)):
            with suppress(RigError):  # the run notices a lab that has gone
                if error := ask_lab("visit", board, str(port), str(timeout_ms), *filter(None, [path]))["error"]:
                    observer.probe_errors[board] = f"port {port}: {error}"
                else:
                    observer.probe_errors.pop(board, None)
                    observer.record_probe_answer(board, sign_name)

    for number, board in enumerate(testbed.names, 1):
        for sign_name, (kind, text) in testbed.under_test.health_checks(board).items():
            if kind in (PORT, HTTP):
                endpoint = fill_placeholders(text, {"board": board, "name": board, "number": number})
                testbed.clock.start(partial(keep_visiting, board, sign_name, *_split(kind, endpoint)), "visits a board")


def _split(kind: str, endpoint: str) -> tuple[int, str]:
    """Returns the port, and the path if there is a page to ask for."""
    try:
        url = urlsplit(endpoint if kind == HTTP else f"//{endpoint}")
        port = url.port or (443 if url.scheme == "https" else 80)
    except ValueError:
        raise UsageError(
            f"[under_test]: {endpoint} has no port number; give the one at which the board listens"
        ) from None
    return port, ((url.path or "/") + (url.query and f"?{url.query}") if kind == HTTP else "")
