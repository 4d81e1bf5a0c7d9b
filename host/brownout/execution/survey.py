"""Collects what a run's manifest says of crashes, mishaps and surroundings: now and then, and at the end."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import asdict
from typing import Any

from ..history.types import Gap
from .faults.testbed import ObservedBoards
from .mishap_watch import MishapWatch
from .request_gate import RequestGate
from .resumption import Resumption

SURVEY_INTERVAL_S = 5.0  # asking the lab about its own delays takes a command on the gateway


class RunSurvey:
    """The entries cover the whole run, also the time before a break. last_facts: returns the testbed's final ones."""

    def __init__(self, testbed: ObservedBoards, watch: MishapWatch, last_facts: Callable[[], dict[str, Any]]) -> None:
        self._testbed, self._watch, self._last_facts = testbed, watch, last_facts
        self.resumption: Resumption | None = None
        self.gate: RequestGate | None = None
        self.surveyed_ns = 0  # when the lab was last asked
        self._surroundings: dict[str, Any] = {}
        self._next_survey_s = 0.0

    def describe_so_far(self) -> dict[str, Any]:
        now_ns = self._testbed.now_ns()
        is_due = time.monotonic() >= self._next_survey_s or self._testbed.rig.place.imports_firmware
        # A stall of the host is over once anybody can look, and is told at once. A gateway that is away is not asked.
        if (is_due or self._watch.last_stall_ns() > self.surveyed_ns) and not self._watch.is_gateway_away:
            self._next_survey_s = time.monotonic() + SURVEY_INTERVAL_S
            self._surroundings, self.surveyed_ns = self._testbed.describe_surroundings(), now_ns
        return self._complete(self._surroundings)

    def describe_end(self) -> dict[str, Any]:
        facts = {"ended_ns": self._testbed.now_ns(), "surroundings": [], **self._last_facts()}
        return self._complete(facts | self._testbed.telemetry.malformed_summary())

    def _complete(self, testbed_facts: dict[str, Any]) -> dict[str, Any]:
        facts = self._watch.add_to_facts(testbed_facts) | self._testbed.telemetry.repeated_boots_summary()
        if self.gate is not None:
            facts = self.gate.add_to_facts(facts)
        if self.resumption is not None:
            facts = self.resumption.add_earlier_facts(facts)
        return facts | {"crashes": self.list_crashes()}

    def list_crashes(self) -> list[dict[str, Any]]:
        earlier_crashes = self.resumption.crashes if self.resumption else ()
        return [*earlier_crashes, *map(asdict, self._testbed.crashes)]

    def list_gaps(self) -> list[Gap]:
        earlier_gaps = self.resumption.checkpoint.gaps if self.resumption else ()
        return [*earlier_gaps, *self._testbed.telemetry.gaps()]
