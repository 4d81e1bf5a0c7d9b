"""The owner of a run's record while the run goes on: of its phase, its syncs, its checkpoints and its reopening.

    RunRecord      any record, such as one in memory
    FolderRecord   one in a run's folder, which a later process may take over if the boards are real

A session says what has happened and which phase begins. What that means for the disk is decided here. Must not judge.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Protocol

from ..errors import CannotResumeError
from ..history.checkpoint import CHECKPOINT, OVER, RESUME_FOLDER, Checkpoint, sync_run_folder, write_checkpoint
from ..history.folder import RunFolder
from ..history.manifest_rules import RunPhase
from ..history.reopening import mend_tentatively, undo_closing
from ..history.types import BoardEvent, FaultRecord, FaultStage, Gap, Operation
from .checkpoints import CheckpointWriter
from .faults.testbed import ObservedBoards
from .request_gate import RequestGate
from .resumption import ResumableTestbed, Resumption
from .survey import RunSurvey


class RunRecorder(Protocol):
    """Where a run is recorded: history.folder.RunFolder, or the in-memory one of labs.simulated.runs."""

    def write_plan(self, plan: Mapping[str, Any]) -> Any: ...

    def write_manifest(self, manifest: Mapping[str, Any]) -> Any: ...

    def append_events(self, events: Sequence[BoardEvent]) -> None: ...

    def append_fault(self, record: FaultRecord) -> None: ...

    def append_operation_invoke(self, operation: Operation) -> Any: ...

    def append_operation_complete(self, operation: Operation) -> None: ...

    def confirm(self) -> None:
        """Raises OSError if something that was appended could not be written."""

    def finish(self, manifest: Mapping[str, Any], gaps: Iterable[Gap] = ()) -> None: ...


class RunRecord:
    """A record that ends with its process.

    phase: the furthest that the run has reached.
    resumption: set if this process continues the record of an earlier one.
    is_open: false as long as a resume may be refused. Until then, nothing may change the record.
    """

    def __init__(self, recorder: RunRecorder) -> None:
        self.phase = RunPhase.STARTING
        self.resumption: Resumption | None = None
        self.is_open = True
        self.faults: list[FaultRecord] = []  # those that this process has recorded
        self._recorder = recorder

    @staticmethod
    def of(record: RunRecord | RunRecorder) -> RunRecord:
        """The owner of a record that may have none yet. Only the runner makes records that can be resumed."""
        if isinstance(record, RunFolder):
            return FolderRecord(record, has_lasting_faults=True, is_resumable=False, syncs_requests=False)
        return record if isinstance(record, RunRecord) else RunRecord(record)

    def write_plan(self, plan: Mapping[str, Any]) -> None:
        self._recorder.write_plan(plan)

    def write_manifest(self, manifest: Mapping[str, Any]) -> None:
        if self.is_open:
            self._recorder.write_manifest(manifest)

    def append_events(self, events: Sequence[BoardEvent]) -> None:
        self._recorder.append_events(events)

    def append_fault(self, record: FaultRecord) -> None:
        self.faults.append(record)
        self._recorder.append_fault(record)

    def append_operation_invoke(self, operation: Operation) -> None:
        self._recorder.append_operation_invoke(operation)

    def append_operation_complete(self, operation: Operation) -> None:
        self._recorder.append_operation_complete(operation)

    def confirm(self) -> None:
        """Raises OSError if any part of the record could not be written."""
        self._recorder.confirm()

    def create_gate(self, testbed: ObservedBoards) -> RequestGate | None:
        """What the clients have to ask before they send a request. None if recording it cannot fail."""
        return None

    # The phases, in their order.

    def reopen(self, manifest: Mapping[str, Any]) -> None:
        """Makes the record of a resumed run ready for more, once its boards have been found unchanged."""

    def prepare_campaign(self) -> None:
        """Does the slow work that would otherwise hold up the first requests and faults."""

    def begin_campaign(
        self, manifest: Mapping[str, Any], testbed: ObservedBoards, survey: RunSurvey, campaign_s: Callable[[], float]
    ) -> None:
        """campaign_s: reads the campaign's clock."""
        self.phase = max(self.phase, RunPhase.CAMPAIGN)

    def end_faults(self) -> None:
        self.phase = RunPhase.HEALED

    def begin_examination(self, manifest: Mapping[str, Any]) -> None:
        self.phase = RunPhase.EXAMINATION
        self.write_manifest(manifest)

    def begin_break(self) -> None:
        """What follows, such as the healing of faults before their time, will not be judged if the run is resumed."""

    def sum_up(self, facts: dict[str, Any], gaps: list[Gap]) -> None:
        """Call it after `begin_break`, once the clients have ended. facts: the last entries for the manifest."""

    def finish(self, manifest: Mapping[str, Any], gaps: Iterable[Gap] = ()) -> None:
        if self.is_open:
            self._recorder.finish(manifest, gaps)


class FolderRecord(RunRecord):
    """A record in a run's folder.

    has_lasting_faults: the rig outlives this process, so each fault is synced before it is applied.
    is_resumable: the boards outlive it with all that they have stored, so the record gets checkpoints.
    syncs_requests: the run is to outlive a power cut of this computer, so each request is synced before it is sent.
    """

    def __init__(
        self, folder: RunFolder, *, has_lasting_faults: bool, is_resumable: bool, syncs_requests: bool
    ) -> None:
        super().__init__(folder)
        self.folder, self.path = folder, folder.path
        self._has_lasting_faults = has_lasting_faults
        self._is_resumable = is_resumable
        self._syncs_requests = syncs_requests
        self._has_begun = False
        self._checkpoints: CheckpointWriter | None = None
        self._on_reopened: list[Callable[[], None]] = []

    def append_fault(self, record: FaultRecord) -> None:
        """On real boards, raises OSError in place of a fault that a resume would know nothing of."""
        # Healing after a crash needs only the first stage. Syncing the others would make the fault last longer.
        is_first_stage = record.stage is FaultStage.PLANNED
        self.faults.append(record)
        self.folder.append_fault(record, sync=is_first_stage and self._has_lasting_faults)
        if is_first_stage and self._is_resumable:
            self.confirm()

    def flush(self) -> None:
        """Waits until a reader of the folder finds all that was appended."""
        self.folder.flush()

    def create_gate(self, testbed: ObservedBoards) -> RequestGate:
        sync = self.folder.sync_operations if self._syncs_requests else None
        return RequestGate(testbed.clock, testbed.now_ns, self.confirm, sync)

    # The life of the folder.

    def create(self) -> None:
        """Prepares the folder of a new run."""
        if self._is_resumable:
            (self.path / RESUME_FOLDER).mkdir()

    @property
    def is_over(self) -> bool:
        """Whether the run no longer needs its boards, and lacks only its verdict and report."""
        return (self.path / OVER).exists()

    @contextmanager
    def take_over(self) -> Iterator[Resumption]:
        """Reads what an earlier process has left. Unless `reopen` is called, the folder ends up as it was."""
        with mend_tentatively(self.path) as keep_changes:
            self.resumption, self.is_open = Resumption(self.path), False
            self._on_reopened.append(keep_changes)
            yield self.resumption

    def hand_over_to(self, testbed: object, on_reopened: Callable[[], None]) -> None:
        """Has the testbed go on with the boards as they are. on_reopened: called once the resume is certain."""
        assert self.resumption is not None
        if not isinstance(testbed, ResumableTestbed):
            raise CannotResumeError("only real boards keep their state without their host")
        testbed.continue_after(self.resumption)
        self._on_reopened.append(on_reopened)

    @contextmanager
    def keep_if_unfinished(self) -> Iterator[None]:
        """Surrounds the session. Afterwards, the folder says whether anything is left for a resume to do."""
        self._has_begun = True
        try:
            yield
        finally:
            if not self._has_checkpoint:
                shutil.rmtree(self.path / RESUME_FOLDER, ignore_errors=True)
        if self._has_checkpoint:
            (self.path / OVER).touch()

    @property
    def _has_checkpoint(self) -> bool:
        return (self.path / CHECKPOINT).exists()

    @property
    def has_broken_off(self) -> bool:
        """Whether this process has worked on the run, and leaves something for a resume to do."""
        return self._has_begun and self.is_open and self._has_checkpoint

    def write_checkpoint(self, checkpoint: Checkpoint) -> None:
        """For a run that consists of further runs, and so has no campaign of its own."""
        if self._is_resumable:
            write_checkpoint(self.path, checkpoint)

    # The phases.

    def reopen(self, manifest: Mapping[str, Any]) -> None:
        resumption = self.resumption
        assert resumption is not None
        for callback in self._on_reopened:
            callback()
        # The manifest comes first, since a closed one has the checksums of the files that change now.
        self.folder.write_manifest(manifest)
        undo_closing(self.path)
        self.folder.take_over_operations(resumption.operation_count, resumption.unanswered, resumption.last_ns)
        self.phase, self.is_open = resumption.phase, True

    def prepare_campaign(self) -> None:
        if self._syncs_requests:
            self.folder.create_line_files()  # Syncing a line is of use only if its file's name is on the disk.
            sync_run_folder(self.path)

    def begin_campaign(
        self, manifest: Mapping[str, Any], testbed: ObservedBoards, survey: RunSurvey, campaign_s: Callable[[], float]
    ) -> None:
        super().begin_campaign(manifest, testbed, survey, campaign_s)
        if self._is_resumable:
            self.write_manifest(manifest)
            self._checkpoints = CheckpointWriter(self.folder, testbed, survey, campaign_s, self._syncs_requests)
            self._checkpoints.start()

    def begin_examination(self, manifest: Mapping[str, Any]) -> None:
        # The checkpoint comes first, so that a break in the examination leaves the time before it alone.
        if self._checkpoints is not None:
            self._checkpoints.write()
        super().begin_examination(manifest)

    def begin_break(self) -> None:
        if self._checkpoints is not None:
            self._checkpoints.stop()

    def sum_up(self, facts: dict[str, Any], gaps: list[Gap]) -> None:
        if self._checkpoints is not None:
            self._checkpoints.write_last(facts, gaps)
