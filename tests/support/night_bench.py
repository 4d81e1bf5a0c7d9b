"""The tutorial's mock bench, for tests that break its host or the host's network during a run."""

import json
import os
import subprocess
import time
from contextlib import contextmanager

from brownout.history.finding_kinds import Remedy
from campaign_process import fault_records
from cli_runner import BROWNOUT_ARGV
from namespace_bench import NamespaceBench
from tutorial_bench import set_up_as_in_tutorial

# Like `soak`, but short enough that one break touches a large share of its faults.
SHORT_NIGHT = """
fault = [
    { kind = "cut", select = ["b2"], at_s = 2, for_s = 2 },
    { kind = "split", shape = "halves", at_s = 8, for_s = 3 },
    { kind = "cut", select = ["b4"], at_s = 15, for_s = 2 },
    { kind = "split", shape = "halves", at_s = 21, for_s = 3 },
]
[campaign]
name = "night"
duration_s = 26
voters = 5
[workload]
operations_per_s = 1.5
rumours_per_s = 1
[checks]
unjudged_faults_percent = 50
"""


@contextmanager
def tutorial_bench(folder):
    boards = ["b1", "b2", "b3", "b4", "b5"]
    with NamespaceBench(folder, {"east": boards}, bare=True, heap="esp32", instant=False) as bench:
        bench.rig = set_up_as_in_tutorial(folder)
        yield bench


class Night:
    """One `brownout run` on a bench, which may be started again and again. Leaving the context kills it."""

    def __init__(self, bench, folder, *arguments):
        self.bench, self.runs, self._log = bench, folder / "runs", folder / "night.log"
        self._arguments = ["run", *arguments, "--rig", bench.rig.source, "--plain", "--out", self.runs]
        self.process = None

    def __enter__(self):
        return self

    def __exit__(self, *_error):
        if self.process is not None:
            self.kill()

    def start(self, *options, environment=None):
        command = [*BROWNOUT_ARGV, *map(str, [*self._arguments, *options])]
        if (env_file := self.bench.folder / "env").exists():
            command = ["sh", "-c", '. "$0"; exec "$@"', env_file, *command]
        with self._log.open("a") as log:
            self._output_from = log.tell()
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | (environment or {}))
        return self

    @property
    def output(self):
        """Of the latest start."""
        return self._log.read_bytes()[self._output_from :].decode()

    @property
    def folder(self):
        (folder,) = self.runs.iterdir()
        return folder

    def wait_until(self, condition):
        while not condition():
            assert self.process.poll() is None, self.output
            time.sleep(0.1)

    def wait_for_fault(self, fault, stage):
        self.wait_until(lambda: any((one["id"], one["stage"]) == (fault, stage) for one in fault_records(self.runs)))

    def kill(self):
        self.process.kill()
        self.process.wait()

    def wait_for_verdict(self):
        assert self.process.wait() in (0, 1, 3) and "Traceback" not in self.output, self.output
        return json.loads((self.folder / "verdict.json").read_text())


def list_doubts(document):
    """Why a run is not valid, leaving out what a busy machine explains."""
    checks = (check for check in document["checks"] if check["verdict"] != "valid")
    return {check["name"]: check["detail"] for check in checks if check.get("remedy") != Remedy.FREE_THE_HOST}
