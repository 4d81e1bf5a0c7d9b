"""Sends a campaign's `ask` to the boards, from their first boot on, since an answer may be their only sign of work."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from ....config.campaign.under_test import PeriodicRequest
from ....config.campaign.workload import WorkloadPlan
from ....util.clock import Signal, Task

GOLDEN_RATIO = 1.618034  # its multiples spread evenly over the fractions
MAX_LATENESS = 0.5  # of the period; see subjects/own_firmware/checks/answers.py for why the intervals are uneven
Publish = Callable[[str, str, bool], None]  # topic, text, retain


def request_lateness(number: int) -> float:
    """By how much of the period this request comes after its time."""
    return MAX_LATENESS * ((number - 1) * GOLDEN_RATIO % 1)


class PeriodicRequester:
    """Stands in for the workload of a run. testbed: one with HealthCheckMixin."""

    plan = WorkloadPlan(clients=0, operations_per_s=0.0, mix={}, rumours_per_s=0.0)  # it has no clients

    def __init__(self, testbed: Any, request: PeriodicRequest | None) -> None:
        self._testbed = testbed
        self._request = request
        self.stop_signal: Signal = testbed.clock.signal()
        self._task: Task | None = None
        self._publish: Publish | None = None

    def start(self, _connect: object = None) -> None:
        """Does nothing if it has begun already."""
        if self._request is None or self._task is not None:
            return
        if self._request.topic:
            self._publish = self._testbed.open_publisher()
        self._task = self._testbed.clock.start(self._send_requests, "asks boards")

    def _send_requests(self) -> None:
        assert self._request is not None
        number, previous_lateness = self._testbed.observer.earlier_request_count + 1, 0.0
        while True:
            lateness = request_lateness(number)
            if self.stop_signal.wait(self._request.every_s * (1 + lateness - previous_lateness)):
                return
            for board in self._testbed.names:
                self._send_request(self._request, board, number)
            number, previous_lateness = number + 1, lateness

    def _send_request(self, request: PeriodicRequest, board: str, number: int) -> None:
        values = {"board": board, "count": number}
        text = fill_placeholders(request.text, values)
        self._testbed.observer.record_sent_request(board, text, number)
        if self._publish is None:
            self._testbed.send_console_line(board, text)
        else:
            topic = fill_placeholders(self._testbed.under_test.topic_for_board(board, request.topic), values)
            self._publish(topic, text, request.retain)

    def stop(self) -> None:
        self.stop_signal.set()

    def close(self) -> None:
        self.stop()
        if self._task is not None:
            self._task.join(5.0)


def fill_placeholders(text: str, values: Mapping[str, Any]) -> str:
    """Replaces each {name} in the text with its value. Other braces are left unchanged."""
    for name, value in values.items():
        text = text.replace("{" + name + "}", str(value))
    return text
