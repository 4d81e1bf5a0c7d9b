"""A simulated testbed that writes a flight recording, as real boards do.

The recording goes straight into the run's folder, not through telemetry. So recording does not change the run, and a
seed that failed in a search fails here too. Searches must not use this class, because recording takes time.
"""

from __future__ import annotations

from collections.abc import Mapping
from copy import copy
from functools import partial
from pathlib import Path
from typing import Any

from brownout_node.core.config import Config
from brownout_node.core.errors import JournalError
from brownout_node.core.node import Node
from brownout_node.storage.journal import Journal

from ...config.campaign.planner import Plan
from ...config.rig.file import Rig
from ...execution.recording.tap import RecordedSimNode, RecordingWriter
from ...execution.recording.transcript import TranscriptWriter
from ...protocols.programs.exit_reason import LineListener
from .factories import BoardFactories
from .network import NetworkNoise
from .testbed import SimTestbed


class _UnreadableJournalError(Exception):
    """The recorder could not read a value, which the board itself may never need."""


class _UnnoticedRecorder(RecordedSimNode):
    """At a boot the recorder reads the whole journal. A search does not, so the reads must leave no trace."""

    def snapshot(self, stored: Journal, entropy: int) -> Any:
        try:
            return super().snapshot(copy(stored), entropy)  # a failed read marks a journal as failed
        except JournalError as error:
            raise _UnreadableJournalError from error


class RecordedSimTestbed(SimTestbed):
    """directory: the run's folder."""

    def __init__(self, plan: Plan, rig: Rig, directory: Path, noise: NetworkNoise | None = None) -> None:
        self.recording_writer = RecordingWriter(directory, lambda: self.engine.now_ns, by_events=False)
        self.transcript = (
            TranscriptWriter(directory, lambda: self.engine.now_ns) if plan.subject.has_transcript else None
        )
        super().__init__(plan, rig, noise=noise, factories=self._recording_factories)

    def _recording_factories(self, config: Mapping[str, Any]) -> BoardFactories:
        self.recording_writer.add_board(config)
        listener = self.transcript.listener_for_board(config["name"]) if self.transcript else None
        return BoardFactories(node=partial(self._create_node, listener))

    def _create_node(
        self, listener: LineListener | None, config: Config, stored: Journal, about: tuple[Any, ...], entropy: int
    ) -> Node:
        """If the recorder cannot read the journal, the boot goes on unrecorded, as it does in a search."""
        try:
            return _UnnoticedRecorder(self.recording_writer, config, stored, about, entropy, listener)
        except _UnreadableJournalError:
            return Node(config, stored, about, entropy)

    def _release_resources(self) -> None:
        self.recording_writer.close()
        if self.transcript is not None:
            self.transcript.close()
