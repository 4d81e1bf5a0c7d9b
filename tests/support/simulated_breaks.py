"""Runs the product's own runner on simulated boards that outlive it, and on a disk that is slow or fails.

def scenario(bench):
    bench.disk.fail_at("history.jsonl", "write", 7, POWER_CUT)
    bench.run_until_break(resume=True)
    return bench.run(resume=True)

result = drive_bench(tmp_path, NIGHT, seed, scenario)
"""

import errno
import io
import os
import shutil
import sys
import threading
from collections import Counter
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

from brownout import runner
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.planner import plan
from brownout.errors import RigError, UsageError
from brownout.execution.cluster_state import ClusterState
from brownout.hardware.transport.telemetry import Telemetry
from brownout.history.runs import list_run_folders
from brownout.labs.kinds import LabKind
from brownout.labs.simulated.testbed import SimTestbed
from night_bench import cut_unsynced_ends
from sim_runner import SIM_RIG

# How a disk fails. When it is full, a write is cut short and all later ones fail. An error strikes only once.
FULL, ERROR, POWER_CUT = "full", "error", "power cut"


class LastingPlace(type(SIM_RIG.place)):
    """It tells the runner that its boards are real."""

    is_wired = True
    lab_name = "lasting"


LASTING_RIG = replace(SIM_RIG, place=LastingPlace(**vars(SIM_RIG.place)))


class LastingTestbed(SimTestbed):
    """Its boards outlive a session. while_off: is called while a resume has them switched off."""

    resumption = None
    connect_clients = None  # replaces `connect`

    def __init__(self, run_plan):
        super().__init__(run_plan, SIM_RIG)
        self.world.traced, self.while_off = False, lambda: None

    @property
    def connect(self):
        return self.connect_clients or super().connect

    def drive(self, function):
        function()

    def continue_after(self, resumption):
        self.resumption, resumption.restart_ns = resumption, self.now_ns()

    def __enter__(self):
        if self.resumption is not None:
            self.heal()
            self.power.off(self.names)
            self.clock.sleep(1.0)
            self.while_off()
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


class WatchedFile:
    """A file whose writes the disk may cut short."""

    def __init__(self, file, disk, path):
        self._file, self._disk, self._path = file, disk, path

    def __getattr__(self, name):
        return getattr(self._file, name)

    def __enter__(self):
        return self

    def __exit__(self, *_error):
        self._file.close()

    def write(self, data):
        self._disk.begin_step(self._path, "write", lambda: self._file.write(data[: len(data) // 2]))
        return self._file.write(data)


class SimulatedDisk:
    """The disk that holds a folder of runs.

    step_counts: (file, "write" or "sync") -> how often that has happened. Files that replace others count as "draft".
    sync_s: returns how much simulated time the next sync takes.
    """

    def __init__(self, runs, clock, random):
        self.step_counts, self.sync_s, self.has_failed = Counter(), lambda: 0.0, False
        self.syncs_folders, self.loses_all_unsynced = True, False
        self._runs, self._clock, self._random = runs, clock, random
        self._survivor = runs.with_name("what survives")
        self._failure, self._is_broken = None, False
        self._synced_sizes = {}  # by inode
        self._open, self._thread = io.open, threading.current_thread()

    def fail_at(self, file, step, number, how):
        self._failure = (file, step, number, how)

    def fail_next(self, how):
        """At the next request that is recorded."""
        self.fail_at("history.jsonl", "write", self.step_counts["history.jsonl", "write"] + 1, how)

    def repair(self):
        """Frees its space, or starts its computer again."""
        self._failure, self._is_broken = None, False
        if self._survivor.exists():
            shutil.rmtree(self._runs)
            self._survivor.rename(self._runs)

    def open(self, file, mode="r", *arguments, **options):
        opened = self._open(file, mode, *arguments, **options)
        is_watched = not isinstance(file, int) and Path(file).is_relative_to(self._runs) and set(mode) & set("wa")
        return WatchedFile(opened, self, Path(file)) if is_watched else opened

    def fsync(self, descriptor):
        path, about = Path(f"/proc/self/fd/{descriptor}").readlink(), os.fstat(descriptor)
        if not path.is_relative_to(self._runs):
            return
        if path.is_dir() and not self.syncs_folders:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        if threading.current_thread() is self._thread and (sync_s := self.sync_s()):
            self._clock.sleep(sync_s)
        self.begin_step(path, "sync", lambda: None)
        self._synced_sizes[about.st_ino] = about.st_size

    def begin_step(self, path, step, do_half):
        name = "draft" if path.name.startswith(".") else "folder" if path.is_dir() else path.name
        self.step_counts[name, step] += 1
        if self._failure and self._failure[:3] == (name, step, self.step_counts[name, step]):
            how = self._failure[3]
            self.has_failed, self._is_broken = True, how != ERROR
            do_half()
            if how == POWER_CUT:
                self._copy_what_survives()
            if how == ERROR:
                raise OSError(errno.EIO, os.strerror(errno.EIO))
        if self._is_broken:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _copy_what_survives(self):
        """The host's process goes on for a moment, but it can record nothing more, and its folder is thrown away."""
        shutil.copytree(self._runs, self._survivor)
        for folder in self._survivor.iterdir():
            originals = {path: self._runs / folder.name / path.name for path in folder.glob("*.jsonl")}
            sizes = {
                copy.stat().st_ino: self._synced_sizes.get(original.stat().st_ino, 0)
                for copy, original in originals.items()
            }
            cut_unsynced_ends(folder, sizes, self._random)
            for copy in originals if self.loses_all_unsynced else ():
                os.truncate(copy, sizes[copy.stat().st_ino])


class SimulatedBench:
    """Boards, a disk, and a user who gives commands. notes: all that the runs have reported."""

    def __init__(self, folder, text, seed):
        self.campaign_file, self.runs, self.seed = folder / "night.toml", folder.resolve() / "runs", seed
        self.campaign_file.write_text(text)
        self.testbed = LastingTestbed(plan(load_campaign(str(self.campaign_file)), SIM_RIG, seed))
        self.disk = SimulatedDisk(self.runs, self.testbed.clock, Random(seed))
        self.notes = []

    @property
    def folder(self):
        return list_run_folders(self.runs)[0]

    def run(self, campaign=None, **options):
        campaign = campaign or load_campaign(str(self.campaign_file))
        options.setdefault("progress", lambda text, *_counts: self.notes.append(text))
        return runner.run(campaign, LASTING_RIG, self.seed, self.runs, **options)

    def run_until_break(self, **options):
        """Returns the error that has ended the run, or None if it has come to its end."""
        try:
            self.run(**options)
        except (RigError, UsageError) as error:
            return error
        finally:
            self.disk.repair()
            self.testbed.clock.sleep(Random(self.seed).choice((0.1, 5)))
        return None

    def break_when(self, is_due, how=POWER_CUT):
        """Has the disk fail at the next request once `is_due()`."""

        def wait_and_break():
            while not is_due():
                self.testbed.clock.sleep(0.005)
            self.disk.fail_next(how)

        self.testbed.clock.start(wait_and_break, "breaks the disk")

    def break_at(self, at_s, how=POWER_CUT):
        self.break_when(lambda: self.testbed.now_ns() > at_s * 1e9, how)


def drive_bench(folder, text, seed, scenario):
    """Calls `scenario(bench)` in simulated time, and returns its result."""
    bench, results = SimulatedBench(folder, text, seed), []

    class LastingKind(LabKind):
        def create_testbed(self, _run):
            return bench.testbed

    with ExitStack() as stack:
        stack.enter_context(patch("os.fsync", bench.disk.fsync))
        stack.enter_context(patch("io.open", bench.disk.open))
        sys.modules["brownout.labs.lasting.kind"] = SimpleNamespace(KIND=LastingKind)
        stack.callback(sys.modules.pop, "brownout.labs.lasting.kind")
        SimTestbed.drive(bench.testbed, lambda: results.append(scenario(bench)))
    return results[0]
