"""The part of a session that the user's rules need: `until` may end the campaign, and metrics are taken at its end."""

from __future__ import annotations

from functools import cached_property
from typing import Any

from .base_session import BaseSession
from .start_and_end import StartAndEnd


class RuledSession(BaseSession):
    """A session on a testbed that has a `state_observer`, which may be None."""

    testbed: Any

    @cached_property
    def _start_and_end(self) -> StartAndEnd:
        return StartAndEnd(self.plan, self.testbed, self.testbed.state_observer, self.watch.equipment_log)

    def on_campaign_tick(self) -> None:
        self._start_and_end.announce_start()

    def should_end_early(self) -> bool:
        elapsed_s, injector = self._campaign_clock.elapsed_s(), self.injector
        if not self._start_and_end.is_over(lambda: not injector.lasting and injector.join(0)):
            return False
        self.manifest["ended_early"] = True
        self.manifest["not_begun"] = [fault.id for fault in injector.faults if fault.at_s > elapsed_s]
        injector.abort()
        return True
