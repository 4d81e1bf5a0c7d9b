"""Writes down every few seconds how far a run on real boards has got, so that another process can resume it."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from ..history.checkpoint import Checkpoint, read_boot_id, write_checkpoint
from ..history.folder import RunFolder
from ..history.types import Gap
from ..util.clock import Task
from .faults.testbed import ObservedBoards
from .survey import RunSurvey

INTERVAL_S = 2.0


class CheckpointWriter:
    """The task that writes the checkpoints.

    campaign_s: reads the campaign's clock.
    is_synced: each checkpoint reaches the disk, together with all that it describes.
    """

    def __init__(
        self,
        record: RunFolder,
        testbed: ObservedBoards,
        survey: RunSurvey,
        campaign_s: Callable[[], float],
        is_synced: bool,
    ) -> None:
        self._record, self._testbed, self._survey, self._campaign_s = record, testbed, survey, campaign_s
        self._is_synced = is_synced
        self._lock, self._stop = testbed.clock.condition(), testbed.clock.signal()
        self._task: Task | None = None
        self._end: Checkpoint | None = None

    def start(self) -> None:
        self._task = self._testbed.clock.start(self._keep_writing, "checkpoints")

    def _keep_writing(self) -> None:
        try:
            self.write()
            while not self._stop.wait(INTERVAL_S):
                self.write()
        except OSError as error:
            self._record.note_error(error)

    def _mark_present(self) -> Checkpoint:
        return Checkpoint(self._testbed.now_ns(), time.time(), self._campaign_s(), self._record.operation_count)

    def write(self) -> None:
        with self._lock:
            present = self._mark_present()
            facts, gaps = self._survey.describe_so_far(), self._survey.list_gaps()
            self._record.flush()
            self._record.confirm()
            boot_id = "" if self._is_synced else read_boot_id()
            write_checkpoint(self._record.path, replace(present, facts=facts, gaps=gaps, unsynced_in_boot=boot_id))

    def stop(self) -> None:
        """The break begins now. What follows, such as the healing of faults before their time, is not judged."""
        self._end = self._end or self._mark_present()
        self._stop.set()

    def write_last(self, facts: dict[str, Any], gaps: list[Gap]) -> None:
        """Call it after `stop`, once the clients have ended.

        After an error of the disk it raises that. The break then begins at the last checkpoint before the error.
        """
        if self._task is None or self._end is None:
            return
        self._task.join()
        self._record.flush()
        self._record.confirm()
        write_checkpoint(self._record.path, replace(self._end, facts=facts, gaps=gaps))
