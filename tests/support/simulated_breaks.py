"""Kills the host of a simulated run, and resumes the run on the same boards with the product's own session.

At its death the host's folder is copied without the unsynced ends of its files, and the next session gets that copy.
"""

import os
import shutil
from contextlib import suppress
from unittest.mock import patch

from brownout.errors import RigError
from brownout.execution.cluster_state import ClusterState
from brownout.execution.resumption import Resumption
from brownout.execution.session import RunSession
from brownout.hardware.transport.telemetry import Telemetry
from brownout.history.checkpoint import RESUME_FOLDER
from brownout.history.folder import RunFolder
from brownout.history.reopening import mend_tentatively
from brownout.labs.simulated.testbed import SimTestbed
from night_bench import cut_unsynced_ends
from sim_runner import SIM_RIG


class HostDeathError(Exception):
    pass


class LastingTestbed(SimTestbed):
    """Its boards outlive a session. while_off: is called with it while a resume has them switched off."""

    resumption = None

    def __init__(self, run_plan, while_off):
        super().__init__(run_plan, SIM_RIG)
        self.world.traced, self._while_off = False, while_off

    def drive(self, function):
        function()

    def continue_after(self, resumption):
        self.resumption, resumption.restart_ns = resumption, self.now_ns()

    def __enter__(self):
        if self.resumption is not None:
            self.heal()
            self.power.off(self.names)
            self.clock.sleep(1.0)
            self._while_off(self)
            self.telemetry = self.world.telemetry = Telemetry(self.rig.bed, self.now_ns)
            self.cluster_state = ClusterState(self.clock)
            self.telemetry.subscribe(self.cluster_state.on_events)
            self.power.on(self.names)
        return super().__enter__()

    def __exit__(self, *_error):
        pass

    def last_facts(self):
        return {}

    def describe_surroundings(self):
        return {}


class MortalSession(RunSession):
    """It dies at its first request for which `is_fatal(operation)`, after that has been recorded and sent."""

    is_dead = False

    def _on_operation_invoke(self, operation):
        super()._on_operation_invoke(operation)
        if not self.is_dead and self.is_fatal(operation):
            self.is_dead = True
            self.on_death()
            self.injector.abort()
            self.workload.loop.task._closed.set()
            self.workload.loop.task._timers.clear()

    def raise_background_error(self):
        if self.is_dead:
            raise HostDeathError
        super().raise_background_error()


def simulate_break(run_plan, out, random, is_fatal, while_off=lambda _testbed: None):
    """Returns the folder of the resumed run."""
    testbed, rig, synced_sizes = LastingTestbed(run_plan, while_off), SIM_RIG.in_use(), {}
    first, second = RunFolder.create(out, "", 0, name="killed"), RunFolder(out / "resumed")
    first.syncs_requests = second.syncs_requests = True
    first.write_plan(run_plan.to_document())
    (first.path / RESUME_FOLDER).mkdir()

    def note_sync(descriptor):
        about = os.fstat(descriptor)
        synced_sizes[about.st_ino] = about.st_size

    def copy_what_survives():
        first.flush()
        shutil.copytree(first.path, second.path)
        sizes = {
            (second.path / path.name).stat().st_ino: synced_sizes.get(path.stat().st_ino, 0)
            for path in first.path.glob("*.jsonl")
        }
        cut_unsynced_ends(second.path, sizes, random)

    def run_both():
        mortal = MortalSession(run_plan, rig, first, testbed)
        mortal.is_fatal, mortal.on_death = is_fatal, copy_what_survives
        with suppress(HostDeathError, RigError):
            mortal.run()
        testbed.clock.sleep(random.choice((0.1, 5)))
        with mend_tentatively(second.path) as keep_changes:
            session = RunSession(run_plan, rig, second, testbed)
            session.resume(Resumption(second.path), keep_changes)
            session.run()
        first.close()

    with patch("os.fsync", note_sync):
        SimTestbed.drive(testbed, run_both)
    return second.path
