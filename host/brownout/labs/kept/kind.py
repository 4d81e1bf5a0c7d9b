"""A persistent virtual lab. One user at a time locks it, and leaves it running afterwards."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import TYPE_CHECKING

from ..cluster_file import write_campaign_cluster
from ..flashed import FlashedLabKind
from ..kinds import DoctorCheck, RunSetup
from ..lab import Lab, LabSetup
from ..lock import current_holder, lock_lab
from ..virtual.kind import VirtualKind
from ..virtual.lab import VirtualLab

if TYPE_CHECKING:
    from ...execution.replica_testbed import ReplicaTestbed


class PersistentKind(FlashedLabKind):
    def create_testbed(self, run: RunSetup) -> ReplicaTestbed:
        from ...execution.session import cluster_id_for_seed

        if not self.lock_holder():  # otherwise the run is refused, and flashes nothing
            write_campaign_cluster(self.spec.directory, cluster_id_for_seed(run.plan.seed))
        return super().create_testbed(run)

    @contextmanager
    def open_lab(self, holder: str, setup: LabSetup | None = None, *, read_only: bool = False) -> Iterator[Lab]:
        lab = VirtualLab.attach(self.spec.directory)
        if read_only:
            yield lab
            return
        with lock_lab(self.spec.directory, holder, is_manual=setup is None):
            yield lab

    def lock_boards(self, holder: str) -> AbstractContextManager[None]:
        return lock_lab(self.spec.directory, holder, is_manual=True)

    def lock_holder(self) -> str:
        return current_holder(self.spec.directory)

    def doctor_checks(self) -> Iterator[DoctorCheck]:
        from .. import doctor

        yield from VirtualKind(self.rig).doctor_checks()
        yield "lab", partial(doctor.check_lab, self.spec.directory)
        yield from super().doctor_checks()


KIND = PersistentKind
